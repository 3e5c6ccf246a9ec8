//! `CLIENT PAUSE`, and how a node learns of one that it has missed.
//!
//! PAUSE and UNPAUSE go to the nodes that are alive at the time. A node that starts or returns therefore holds
//! back commands on data until the others have reported their pauses (`worker::route::pause`). Reports can
//! cross a later UNPAUSE or come from a node that has missed one, so each says how long ago its node saw the
//! last PAUSE and UNPAUSE, and the later command wins. Ages need no common clock.

use super::ClientRegistry;
use crate::base::SlabId;
use crate::shared::shortcuts::Reason;
use cluster::{ClusterMap, FeatureLevel};
use commands::host::Pause;
use protocol::Value;
use std::collections::HashSet;
use std::time::Duration;
use stdx::Mono;

/// Microseconds on this node's monotonic clock; negative before the clock's start.
type Micros = i64;

/// A pause in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Paused {
    until: Mono,
    what: Pause,
    /// When the last PAUSE came.
    asked_at: Micros,
}

/// Whose clients a PAUSE or UNPAUSE is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PauseScope {
    /// A cluster client sees this node as one shard.
    Node,
    Cluster,
}

/// When, and with which map, a node started or returned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Return {
    pub(crate) at: Mono,
    pub(crate) map_version: u64,
}

/// The pauses of a node.
#[derive(Default)]
pub(crate) struct Pauses {
    of_node: Option<Paused>,
    of_cluster: Option<Paused>,
    /// When the last UNPAUSE for the cluster came.
    unpaused_at: Option<Micros>,
    /// Until the others have reported.
    returned: Option<Return>,
    /// The cluster's pause came from a report, so deferred commands may have been admitted during it.
    is_reported: bool,
    /// Connections whose commands are held back, by worker.
    pub(crate) clients: HashSet<(u16, SlabId)>,
}

impl Pauses {
    /// What is held back now.
    pub(crate) fn in_force(&self, now: Mono) -> Option<Pause> {
        let pauses = self.of_node.iter().chain(&self.of_cluster);
        pauses.filter(|paused| paused.until > now).map(|paused| paused.what).max()
    }

    /// Since when the cluster may have a pause that this node does not know of.
    pub(crate) fn unknown_since(&self) -> Option<Return> {
        self.returned
    }

    /// Whether commands may have been admitted in ignorance of the pause.
    pub(crate) fn was_missed(&self) -> bool {
        self.returned.is_some() || (self.is_reported && self.of_cluster.is_some())
    }

    /// The answer to [`crate::wire::query::Query::Pause`]: the age of the last UNPAUSE or -1 and, during a
    /// pause, the age of the last PAUSE, the time left, and 1 for ALL. Times are in microseconds.
    pub(crate) fn report(&self, now: Mono) -> Value {
        let age = |at: Micros| (micros(now) - at).max(0);
        let mut numbers = vec![self.unpaused_at.map_or(-1, age)];
        if let Some(Paused { until, what, asked_at }) = self.of_cluster.filter(|it| it.until > now) {
            numbers.extend([age(asked_at), micros(until) - micros(now), i64::from(what == Pause::All)]);
        }
        Value::Array(numbers.into_iter().map(Value::Integer).collect())
    }

    /// Takes another node's report. Ages count back from `requested_at`, so that a command in the report never
    /// seems later than one that followed it here.
    fn take_report(&mut self, report: &Value, requested_at: Mono, now: Mono) {
        let Value::Array(items) = report else { return };
        let numbers: Vec<i64> = items.iter().map_while(Value::as_integer).collect();
        let time_of = |age: i64| micros(requested_at).saturating_sub(age);
        if let Some(at) = numbers.first().filter(|age| **age >= 0).map(|age| time_of(*age)) {
            self.unpaused_at = self.unpaused_at.max(Some(at));
            self.of_cluster.take_if(|paused| paused.asked_at < at);
        }
        if let [_, age, left, is_all] = numbers[..]
            && let Ok(left) = u64::try_from(left)
            && self.unpaused_at <= Some(time_of(age))
        {
            let what = if is_all == 1 { Pause::All } else { Pause::Write };
            let paused = Paused { until: now + Duration::from_micros(left), what, asked_at: time_of(age) };
            self.is_reported |= self.of_cluster.is_none();
            extend(&mut self.of_cluster, paused, now);
        }
    }

    fn begin(&mut self, scope: PauseScope, until: Mono, what: Pause, now: Mono) {
        let present = if scope == PauseScope::Node { &mut self.of_node } else { &mut self.of_cluster };
        extend(present, Paused { until, what, asked_at: micros(now) }, now);
    }

    fn end(&mut self, scope: PauseScope, now: Mono) {
        (self.of_node, self.of_cluster) = (None, None);
        if scope == PauseScope::Cluster {
            self.unpaused_at = Some(micros(now));
        }
    }
}

/// A pause in force only becomes longer and stricter.
fn extend(present: &mut Option<Paused>, new: Paused, now: Mono) {
    let old = present.filter(|it| it.until > now).unwrap_or(new);
    let until = old.until.max(new.until);
    let what = old.what.max(new.what);
    *present = Some(Paused { until, what, asked_at: old.asked_at.max(new.asked_at) });
}

fn micros(time: Mono) -> Micros {
    (time.0 / 1_000) as Micros
}

impl ClientRegistry {
    /// Begins a `CLIENT PAUSE`, or extends the time or mode of the current one.
    pub(crate) fn pause(&self, scope: PauseScope, until: Mono, what: Pause, now: Mono) {
        self.change_pauses(|pauses| pauses.begin(scope, until, what, now));
    }

    /// Ends a `CLIENT PAUSE`.
    pub(crate) fn unpause(&self, scope: PauseScope, now: Mono) {
        self.change_pauses(|pauses| pauses.end(scope, now));
    }

    /// Ends the pauses that have expired.
    pub(crate) fn end_pause(&self, now: Mono) {
        if self.node.is_paused() {
            self.change_pauses(|pauses| {
                pauses.of_node.take_if(|paused| paused.until <= now);
                pauses.of_cluster.take_if(|paused| paused.until <= now);
            });
        }
    }

    /// Holds commands back if `map`, which no worker routes by yet, is the first or has this node alive again.
    pub(in crate::shared) fn note_return(&self, before: &ClusterMap, map: &ClusterMap) {
        let incarnation =
            |map: &ClusterMap| map.member(self.node.me()).filter(|it| it.is_alive()).map(|it| it.incarnation);
        let has_returned = incarnation(map).is_some_and(|own| incarnation(before) != Some(own));
        if (has_returned || !before.is_bootstrapped())
            && map.feature_level() >= FeatureLevel::V0_2
            && map.partners_of(self.node.me()).next().is_some()
        {
            let returned = Return { at: self.node.clock.mono(), map_version: map.version.0 };
            self.change_pauses(|pauses| pauses.returned = Some(returned));
        }
    }

    /// Takes the reports that were requested at `requested_at`. If they `suffice`, a node that had returned by
    /// then knows the cluster's pause.
    pub(crate) fn take_pause_reports<'a>(
        &self,
        reports: impl Iterator<Item = &'a Value>,
        requested_at: Mono,
        suffice: bool,
    ) {
        let now = self.node.clock.mono();
        self.change_pauses(|pauses| {
            reports.for_each(|report| pauses.take_report(report, requested_at, now));
            pauses.returned.take_if(|returned| suffice && returned.at <= requested_at);
        });
    }

    fn change_pauses(&self, change: impl FnOnce(&mut Pauses)) {
        let state = |pauses: &Pauses| (pauses.of_node, pauses.of_cluster, pauses.returned);
        let mut pauses = self.pauses.lock();
        let before = state(&pauses);
        change(&mut pauses);
        if state(&pauses) == before {
            return;
        }
        pauses.is_reported &= pauses.of_cluster.is_some();
        // Every waiting command is tried again, and then notes its connection anew.
        pauses.clients.clear();
        self.node.shortcuts.set(Reason::Paused, state(&pauses) != (None, None, None));
        drop(pauses);
        self.node.changed();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn the_later_command_wins_whatever_the_clocks_and_the_order_of_reports() {
        for (paused_at, unpaused_at, expected) in [(910, 920, None), (920, 910, Some(Pause::All))] {
            let mut paused = Pauses::default();
            let mut unpaused = Pauses::default();
            paused.begin(PauseScope::Cluster, at(1_000), Pause::All, at(paused_at));
            unpaused.end(PauseScope::Cluster, at(unpaused_at));
            let reports = [paused.report(at(930)), unpaused.report(at(930))];
            for order in [[0, 1], [1, 0]] {
                let mut started = Pauses::default();
                order.into_iter().for_each(|index| started.take_report(&reports[index], at(1), at(1)));
                assert_eq!([70, 71].map(|now| started.in_force(at(now))), [expected, None]);
            }
        }
    }

    #[test]
    fn a_report_that_crosses_an_unpause_pauses_no_client() {
        let mut other = Pauses::default();
        let mut own = Pauses::default();
        other.begin(PauseScope::Cluster, at(100), Pause::Write, at(10));
        own.end(PauseScope::Cluster, at(12));
        own.take_report(&other.report(at(11)), at(11), at(20));
        assert_eq!(own.in_force(at(20)), None);
    }

    #[test]
    fn the_pause_of_one_shard_is_not_passed_on() {
        let mut other = Pauses::default();
        let mut own = Pauses::default();
        other.begin(PauseScope::Node, at(100), Pause::Write, at(10));
        own.take_report(&other.report(at(11)), at(11), at(11));
        assert_eq!([other, own].map(|it| it.in_force(at(11))), [Some(Pause::Write), None]);
    }
}
