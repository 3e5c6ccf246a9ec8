//! Participants resolve the transactions of coordinators that have gone silent.
//!
//! An unprepared branch is rolled back: without its prepare record nothing can have committed. For a prepared
//! one, the primary asks every participant, itself included, for its [vote](crate::transaction::votes).

use crate::base::{Counter, Owner, TransactionId};
use crate::partition::State;
use crate::transaction::message::{Header, Kind, encode_outcome};
use crate::transaction::partition::branch::Branch;
use crate::transaction::votes::{Resolution, resolve};
use crate::transaction::worker::{TransactionRunner, Transactions};
use crate::wire::Route;
use crate::worker::env::Env;
use crate::worker::fan_out::then::{Recovery, Then};
use crate::worker::request::{Routes, new_meta};
use protocol::Version;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, PartitionId, planted};

/// An unprepared branch is rolled back when its coordinator has been silent for this long.
const RUNNING_SILENCE_MAX: Duration = Duration::from_secs(3);
/// For a prepared branch, the participants are queried after this long. That never undoes a decision.
const PREPARED_SILENCE_MAX: Duration = Duration::from_secs(1);
/// Age of an outcome record at which the participants are asked whether it is still needed.
const OUTCOME_AGE_MAX: Duration = Duration::from_secs(2);
/// Most transactions whose outcomes one worker asks about at a time.
const OUTCOMES_ASKED_MAX: usize = 1_024;

#[derive(Default)]
struct Found {
    silent: Vec<(TransactionId, Route)>,
    recoveries: BTreeMap<TransactionId, Recovery>,
}

impl TransactionRunner<'_> {
    /// Finds orphaned branches and outcome records in the partitions that this worker replicates.
    pub(super) fn sweep_branches(&mut self) {
        let shared = Arc::clone(&self.env.shared);
        let partition_locks = Arc::clone(&self.env.partition_locks);
        let mut found = Found::default();
        for id in shared.transactions.active_partitions(self.env.index) {
            let Some(mut state) = partition_locks.get(id).and_then(|handle| handle.state.try_lock()) else {
                continue;
            };
            self.transactions.sweep(self.env, &mut state, id, &mut found);
            if state.branches.open.is_empty() && state.branches.outcomes.is_empty() {
                // One command on all partitions would otherwise cost a full cache half a megabyte for good.
                state.branches.outcomes.shrink_to_fit();
                state.branches.open.shrink_to_fit();
                state.branches.locks.shrink_to_fit();
                shared.transactions.note_idle(id);
            }
        }
        let meta = new_meta(self.env, 0, Version::Resp2);
        let discarded_reply = self.env.discarded_reply();
        for (id, route) in found.silent {
            self.env.stat(Counter::TransactionRecoveries, 1);
            self.local().executor(&meta, discarded_reply, |executor| executor.abort(id, &[route], true));
        }
        found.recoveries.into_values().for_each(|recovery| self.ask_participants(recovery));
    }

    fn ask_participants(&mut self, mut recovery: Recovery) {
        recovery.participants.sort_unstable();
        let id = recovery.id;
        let shares = routes_by_primary(self.env, recovery.participants.iter().copied());
        // Partitions without a primary form one more part, which gives no vote.
        let then = Then::Recovery(Box::new(recovery));
        let op = self.fan_outs.begin(self.env.discarded_reply(), Version::Resp2, then, shares.len());
        self.transactions.recovering.insert(id);
        for (part, (node, routes)) in (0..).zip(shares) {
            let reply_to = self.env.reply_to(Owner::FanOut(op), part);
            match node {
                Some(node) => {
                    self.send_message(node, routes, Header::of(Kind::Query, id).message(), reply_to);
                }
                None => {
                    self.queues.deliveries.push_back((reply_to, crate::base::Delivery::Bytes(Vec::new())));
                }
            }
        }
    }

    /// The participants have answered, or will not.
    pub(crate) fn recovery_ended(&mut self, recovery: Box<Recovery>, responses: &[Vec<u8>]) {
        match resolve(recovery.is_undecided, responses) {
            Resolution::Publish(publication) => self.republish(recovery, publication),
            resolution => self.end_recovery(&recovery, resolution),
        }
    }

    pub(super) fn end_recovery(&mut self, recovery: &Recovery, resolution: Resolution<'_>) {
        let Recovery { id, routes, .. } = recovery;
        self.transactions.recovering.remove(id);
        let meta = new_meta(self.env, 0, Version::Resp2);
        let discarded_reply = self.env.discarded_reply();
        match resolution {
            Resolution::AskAgain | Resolution::Publish(_) => {}
            Resolution::Forget => {
                self.transactions.forgettable.extend(routes.iter().map(|route| (route.partition, *id)));
            }
            Resolution::Commit => {
                self.env.stat(Counter::TransactionRecoveries, 1);
                // A partition that has a new primary by now is recovered by that primary.
                self.local().executor(&meta, discarded_reply, |executor| executor.commit(*id, routes, false));
            }
            Resolution::Abort => {
                self.env.stat(Counter::TransactionRecoveries, 1);
                self.local().executor(&meta, discarded_reply, |executor| executor.abort(*id, routes, false));
            }
        }
    }

    /// Has the primaries remove the outcome records that no participant needs any more.
    pub(super) fn send_forgettable(&mut self) {
        let mut outcomes = std::mem::take(&mut self.transactions.forgettable);
        outcomes.sort_unstable_by_key(|(partition, _)| *partition);
        let partitions = outcomes.chunk_by(|a, b| a.0 == b.0).map(|of_one| of_one[0].0);
        for (node, routes) in routes_by_primary(self.env, partitions) {
            let Some(node) = node else { continue };
            let mut argv = Header::of(Kind::Forget, TransactionId::default()).message();
            let theirs =
                outcomes.iter().filter(|(partition, _)| self.env.routing.primary(*partition) == Some(node));
            theirs.for_each(|(partition, id)| argv.push(&encode_outcome(*partition, *id)));
            self.send_message(node, routes, argv, self.env.discarded_reply());
        }
    }
}

impl Transactions {
    fn sweep(&self, env: &Env, state: &mut State, partition: PartitionId, found: &mut Found) {
        // Without its record no one could be asked, and the branch would keep its locks for ever.
        let is_orphan = |it: &&Branch| it.is_prepared && silence_of(it, env.now) >= PREPARED_SILENCE_MAX;
        let orphans: Vec<_> = state.branches.open.iter().filter(is_orphan).map(|it| it.id).collect();
        if orphans.into_iter().any(|id| state.recorded_participants(id).is_err()) {
            return;
        }
        let State { branches, store, .. } = state;
        branches.outcomes.retain(|(id, _)| store.transaction(id.to_bytes()).is_some());
        let route = Route { partition, primary_epoch: state.primary_epoch };
        let recovering = &self.recovering;
        let mut ask = |id: TransactionId, is_undecided: bool| {
            let has_room = is_undecided || recovering.len() + found.recoveries.len() < OUTCOMES_ASKED_MAX;
            if let Some(participants) =
                state.participants_of(id).filter(|_| has_room && !recovering.contains(&id))
            {
                let new = || Recovery { id, routes: Routes::new(), is_undecided, participants };
                let recovery = found.recoveries.entry(id).or_insert_with(new);
                recovery.routes.push(route);
                recovery.is_undecided |= is_undecided;
            }
        };
        for branch in &state.branches.open {
            let silence = silence_of(branch, env.now);
            match branch.is_prepared {
                true if silence < PREPARED_SILENCE_MAX => {}
                true if !planted("abort-a-prepare-alone") => ask(branch.id, true),
                false if silence < RUNNING_SILENCE_MAX => {}
                _ => found.silent.push((branch.id, route)),
            }
        }
        let old = state.branches.outcomes.iter().take_while(|(_, at)| env.now.since(*at) >= OUTCOME_AGE_MAX);
        old.for_each(|(id, _)| ask(*id, false));
    }
}

/// `partitions` must be in ascending order.
pub(super) fn routes_by_primary(
    env: &Env,
    partitions: impl Iterator<Item = PartitionId>,
) -> BTreeMap<Option<NodeId>, Routes> {
    let mut shares: BTreeMap<Option<NodeId>, Routes> = BTreeMap::new();
    for partition in partitions {
        shares.entry(env.routing.primary(partition)).or_default().push(env.routing.route(partition));
    }
    shares
}

/// For how long a branch has not heard from its coordinator.
fn silence_of(branch: &Branch, now: Mono) -> Duration {
    branch.heard_at.map_or(Duration::MAX, |at| now.since(at))
}
