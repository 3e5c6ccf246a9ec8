//! The decisions of a leader during one term: failover, planning, forgetting members. No I/O.
//!
//! A member is condemned when a primary gives it up as its replica, or when it neither renews its lease nor
//! answers this leader's probes. It gets no more leases, and its failure is proposed once they have expired.
//! If it asks for a lease before that, it is pardoned. The proposal waits while a successor is silent too:
//! that one may have restarted without its data, leaving the failed member with the last copy.

use super::returning::{Admission, Returning};
use super::stopping::{Presence, Stopping};
use cluster::lease::LeaseGranter;
use cluster::planner::{PlanLimits, drained, has_new_homes, is_left_to_primary, plan};
use cluster::{ClusterMap, FeatureLevel, Member, MemberState, PartitionChange};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use stdx::{MapVersion, Mono, NodeId, planted};

/// How late a renewal may be before its member is probed.
const PROBE_AFTER: Duration = Duration::from_millis(150);
/// How late a renewal may be before a member that also ignores probes is condemned. Well before its lease
/// expires, so that failover only has to wait for that.
const CONDEMN_AFTER: Duration = Duration::from_millis(350);
/// A member that answers probes is still condemned after this long, or this many missed renewals.
const STUBBORN_AFTER: Duration = Duration::from_secs(2);
const STUBBORN_RENEWALS: u32 = 4;
/// How long a leader that hears no member waits before it proposes their failure. It is likelier to be at
/// fault than all of them, and its proposal would be committed when it has been replaced or the fault mended.
const ALONE_PATIENCE: Duration = Duration::from_secs(3);
/// Time between probes of one member.
const PROBE_PERIOD: Duration = Duration::from_millis(100);
/// A gap this long between steps means that this process stalled, so missing replies prove nothing.
const STALL: Duration = Duration::from_millis(300);
/// How long a drained member stays, so that it learns that it is drained.
const FORGET_AFTER: Duration = Duration::from_millis(300);
/// Time between checks of the voters.
const RECONCILE_PERIOD: Duration = Duration::from_millis(200);
/// Time between attempts to raise the feature level.
const RAISE_PERIOD: Duration = Duration::from_millis(500);
/// How long a new cluster waits for the nodes that gossip knows, before it assigns its partitions without them.
const JOINS_WITHIN: Duration = Duration::from_millis(500);

/// What a leader has to do now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// Probe whether the member is alive.
    Probe {
        node: NodeId,
        http: SocketAddr,
        /// To be given back with the answer.
        asked: Mono,
    },
    /// Report that the member is condemned.
    Condemned(NodeId),
    /// Report that a replica is condemned because it is alive but confirms no writes.
    GivenUp(NodeId),
    /// Propose their failure, each with its incarnation, until the outcome is known.
    NodesDown(Vec<(NodeId, u64)>),
    /// Propose these changes.
    Plan(Vec<PartitionChange>),
    /// Propose to record the placement of this map version as the partitions' homes.
    Settle(MapVersion),
    /// Propose to remove a member that has left, was replaced, or has long been down.
    Forget(NodeId),
    /// Reconcile the voters; the map says how long each member has been down or silent.
    Reconcile(BTreeMap<NodeId, Duration>),
    /// Raise the feature level if every member supports a higher one.
    RaiseFeatureLevel,
}

/// What this leader has learnt about a silent member.
#[derive(Clone, Copy, Debug)]
struct Probe {
    since: Mono,
    asked: Mono,
    is_open: bool,
    has_failed: bool,
}

/// One term of leadership; dropped with it.
pub(in super::super) struct LeaderTerm {
    pub(super) term: u64,
    /// The incarnation of the leader's process.
    incarnation: u64,
    pub(super) granter: LeaseGranter,
    /// Whether the leader serves clients. If not, it is failed over like any other member, but keeps leading.
    pub(super) is_serving: bool,
    /// The current voters: a member is not forgotten until it has stopped voting.
    pub(super) voters: Vec<NodeId>,
    /// How long a member may be down before it is forgotten.
    pub(super) forget_after: Duration,
    /// Whether data is kept on disks, so that a member that is down may return with it.
    pub(super) keeps_log: bool,
    /// Whether no partition has had an owner yet, and gossip knows a node that is about to join.
    pub(super) expects_founder: bool,
    /// How often members renew their leases.
    renew: Duration,
    since: Mono,
    stepped_at: Mono,
    /// Each live member's incarnation, and since when this term has seen it alive.
    alive_since: BTreeMap<NodeId, (u64, Mono)>,
    probes: BTreeMap<NodeId, Probe>,
    pub(super) returning: Returning,
    pub(super) stopping: Stopping,
    /// The replica that a primary has given up: it is failed over although it asks for leases.
    given_up: Option<NodeId>,
    /// Failures that are proposed and whose outcome is not known.
    failing: BTreeSet<NodeId>,
    /// Since when all other members, of two or more, have been silent.
    alone_since: Option<Mono>,
    down_since: BTreeMap<NodeId, Mono>,
    drained_since: BTreeMap<NodeId, Mono>,
    /// The map for which there was nothing to plan.
    planned: Option<MapVersion>,
    planning: bool,
    forgetting: bool,
    reconciling: bool,
    reconcile_at: Mono,
    /// When to try to raise the feature level; `None` during an attempt.
    raise_at: Option<Mono>,
}

impl LeaderTerm {
    /// A term that began at `since`, led by this `incarnation`. The lease's length and renewal period, and
    /// `margin`, must be the same at every node.
    pub(super) fn new(
        term: u64,
        incarnation: u64,
        since: Mono,
        lease: Duration,
        renew: Duration,
        margin: Duration,
    ) -> LeaderTerm {
        LeaderTerm {
            term,
            incarnation,
            granter: LeaseGranter::new(since, lease, margin),
            is_serving: true,
            voters: Vec::new(),
            forget_after: Duration::MAX,
            keeps_log: true,
            expects_founder: false,
            renew,
            since,
            stepped_at: since,
            alive_since: BTreeMap::new(),
            probes: BTreeMap::new(),
            returning: Returning::default(),
            stopping: Stopping::default(),
            given_up: None,
            failing: BTreeSet::new(),
            alone_since: None,
            down_since: BTreeMap::new(),
            drained_since: BTreeMap::new(),
            planned: None,
            planning: false,
            forgetting: false,
            reconciling: false,
            reconcile_at: since,
            raise_at: Some(since),
        }
    }

    /// What to do at `now`, by the leader `me`'s latest map.
    pub(super) fn step(&mut self, map: &ClusterMap, me: NodeId, now: Mono) -> Vec<Action> {
        if now.since(self.stepped_at) > STALL {
            self.probes.clear();
        }
        self.stepped_at = now;
        self.note_members(map, now);
        let mut actions = Vec::new();
        self.detect_failures(map, me, now, &mut actions);
        self.condemn_given_up(map, now, &mut actions);
        self.fail_over(map, me, now, &mut actions);
        // Otherwise the first member would get all partitions, only to hand most of them over.
        let may_plan = !self.planning && (!self.expects_founder || now.since(self.since) >= JOINS_WITHIN);
        if may_plan && self.planned != Some(map.version) && map.known_desired().is_some() {
            let mut changes = plan(map, PlanLimits::default());
            changes.retain(|change| !is_left_to_primary(change));
            let is_done = changes.is_empty();
            let settles = is_done && has_new_homes(map);
            self.planning = settles || !is_done;
            if settles {
                actions.push(Action::Settle(map.version));
            } else if is_done {
                self.planned = Some(map.version);
            } else {
                actions.push(Action::Plan(changes));
            }
        }
        if !self.forgetting {
            // The leader itself goes once another leads: its voters are changed first.
            let gone =
                self.drained_since.iter().find(|(node, at)| **node != me && now.since(**at) >= FORGET_AFTER);
            if let Some(node) = gone.map(|(node, _)| *node).or_else(|| self.gone_for_good(map, now)) {
                self.forgetting = true;
                actions.push(Action::Forget(node));
            }
        }
        if !self.reconciling && now >= self.reconcile_at {
            self.reconciling = true;
            // Includes members that have not renewed in this term: only one known to be alive may get a vote.
            let alive = map.members.values().filter(|member| member.is_alive()).map(|member| member.node);
            let silent = alive
                .filter(|node| *node != me && !self.granter.has_heard(*node, now, self.renew + PROBE_AFTER))
                .map(|node| (node, self.granter.silent_for(node, now)));
            let down = self.down_since.iter().map(|(node, at)| (*node, now.since(*at)));
            actions.push(Action::Reconcile(silent.chain(down).collect()));
        }
        let may_raise =
            map.feature_level() < FeatureLevel::LATEST && map.members.values().all(Member::is_alive);
        if may_raise && self.raise_at.take_if(|at| now >= *at).is_some() {
            actions.push(Action::RaiseFeatureLevel);
        }
        actions
    }

    /// Handles a lease request: the member is alive after all, unless its failure is already proposed.
    /// Returns true if it had been condemned.
    pub(super) fn pardon(&mut self, member: &Member) -> bool {
        let pardoned = member.is_alive()
            && self.given_up != Some(member.node)
            && self.granter.is_condemned(member.node)
            && !self.failing.contains(&member.node);
        if pardoned {
            self.granter.pardon(member.node);
        }
        pardoned
    }

    /// Members that are not down, but whose renewal is overdue.
    pub(super) fn overdue(&self, map: &ClusterMap, now: Mono) -> Vec<NodeId> {
        self.silent(map, now, self.renew + CONDEMN_AFTER)
    }

    /// Whether a process that asks to register may do so now.
    pub(super) fn admission(&mut self, map: &ClusterMap, member: &Member, now: Mono) -> Admission {
        let is_heard = |node| self.granter.has_heard(node, now, self.renew + PROBE_AFTER);
        let admission = self.returning.ask(map, member, now, is_heard);
        self.returning.await_rewind(map, member, now, is_heard).unwrap_or(admission)
    }

    /// The probe sent at `asked` was answered, or was not in time.
    pub(super) fn probed(&mut self, node: NodeId, asked: Mono, answered: bool) {
        if let Some(probe) = self.probes.get_mut(&node).filter(|probe| probe.asked == asked) {
            probe.is_open = false;
            probe.has_failed = !answered;
        }
    }

    /// The outcome of the proposed failures is known. The map refuses the nodes leases until they register
    /// again, which they may have done by now; then they get leases again.
    pub(super) fn failure_decided(&mut self) {
        std::mem::take(&mut self.failing).into_iter().for_each(|node| self.granter.pardon(node));
    }

    /// The proposed plan was answered, or its answer was lost.
    pub(super) fn plan_resolved(&mut self) {
        self.planning = false;
    }

    /// The proposal to forget was answered, or its answer was lost.
    pub(super) fn forget_resolved(&mut self) {
        self.forgetting = false;
    }

    /// The voters were reconciled; repeats at once if something changed.
    pub(super) fn reconciled(&mut self, changed: bool, now: Mono) {
        self.reconciling = false;
        self.reconcile_at = if changed { now } else { now + RECONCILE_PERIOD };
    }

    /// The attempt to raise the feature level has ended, with or without success.
    pub(super) fn raise_resolved(&mut self, now: Mono) {
        self.raise_at = Some(now + RAISE_PERIOD);
    }

    /// A member that is down, has no vote, and either has a namesake in its place or has long been down. Last
    /// copies are given up only for a namesake, and only if they were in memory alone.
    fn gone_for_good(&self, map: &ClusterMap, now: Mono) -> Option<NodeId> {
        let has_saved = |id, node| map.saves().holders_of(id).any(|holder| holder == node);
        let is_gone = |member: &Member, since: Mono| match map.is_replaced(member) {
            true => !self.keeps_log || drained(map, member.node),
            false => {
                now.since(since) >= self.forget_after
                    && !map.draining.contains(&member.node)
                    && drained(map, member.node)
                    && !map.iter().any(|(id, it)| it.is_lost && has_saved(id, member.node))
            }
        };
        let mut down = self.down_since.iter().filter(|(node, _)| !self.voters.contains(node));
        down.find(|(node, since)| map.member(**node).is_some_and(|member| is_gone(member, **since)))
            .map(|(node, _)| *node)
    }

    fn note_members(&mut self, map: &ClusterMap, now: Mono) {
        self.granter.retain_members(map);
        let state = |node: &NodeId| map.member(*node).map(|member| member.state);
        self.down_since.retain(|node, _| state(node) == Some(MemberState::Down));
        self.drained_since.retain(|node, _| state(node) == Some(MemberState::Leaving));
        self.alive_since.retain(|node, (incarnation, _)| {
            map.member(*node).is_some_and(|member| member.is_alive() && member.incarnation == *incarnation)
        });
        for member in map.members.values().filter(|member| member.is_alive()) {
            let is_new = !self.alive_since.contains_key(&member.node);
            self.alive_since.entry(member.node).or_insert((member.incarnation, now));
            if is_new && !self.failing.contains(&member.node) {
                // The condemned process was an earlier incarnation.
                self.granter.pardon(member.node);
            }
        }
        for (node, member) in &map.members {
            match member.state {
                MemberState::Down => {
                    self.down_since.entry(*node).or_insert(now);
                    if !self.failing.contains(node) {
                        // The map denies it leases until it registers again; then it must get them.
                        self.granter.pardon(*node);
                    }
                }
                MemberState::Leaving if drained(map, *node) && !self.voters.contains(node) => {
                    self.drained_since.entry(*node).or_insert(now);
                }
                MemberState::Leaving | MemberState::Up => {}
            }
        }
    }

    /// Probes silent members and condemns those that do not answer.
    fn detect_failures(&mut self, map: &ClusterMap, me: NodeId, now: Mono, actions: &mut Vec<Action>) {
        let mut silent = self.silent(map, now, self.renew + PROBE_AFTER);
        let is_exempt = self.is_serving || map.is_sole_member(me);
        silent.retain(|node| (*node != me || !is_exempt) && !self.granter.is_condemned(*node));
        self.probes.retain(|node, _| silent.contains(node));
        for node in &silent {
            let Some(member) = map.member(*node) else { continue };
            let is_due = match self.probes.get(node) {
                None => true,
                Some(probe) => !probe.is_open && now.since(probe.asked) >= PROBE_PERIOD,
            };
            if is_due {
                let since = self.probes.get(node).map_or(now, |probe| probe.since);
                let has_failed = self.probes.get(node).is_some_and(|probe| probe.has_failed);
                self.probes.insert(*node, Probe { since, asked: now, is_open: true, has_failed });
                actions.push(Action::Probe { node: *node, http: member.http, asked: now });
            }
        }
        for member in map.members.values().filter(|member| member.is_alive()) {
            if self.returning.has_successor(member, now) && !self.granter.is_condemned(member.node) {
                self.granter.condemn(member.node);
            }
        }
        for node in self.silent(map, now, self.renew + CONDEMN_AFTER) {
            let Some(probe) = self.probes.get(&node) else { continue };
            if probe.has_failed
                || now.since(probe.since) >= STUBBORN_AFTER.max(self.renew * STUBBORN_RENEWALS)
            {
                self.granter.condemn(node);
                self.probes.remove(&node);
                actions.push(Action::Condemned(node));
            }
        }
    }

    /// Condemns a replica that its live primary has given up. One at a time: two may accuse each other.
    fn condemn_given_up(&mut self, map: &ClusterMap, now: Mono, actions: &mut Vec<Action>) {
        let is_heard = |node| self.granter.has_heard(node, now, self.renew + CONDEMN_AFTER);
        let reported = map.assignments.iter().filter(|assignment| assignment.primary.is_some_and(is_heard));
        self.given_up = reported
            .filter_map(|assignment| assignment.slow)
            .filter(|slow| slow.is_given_up)
            .map(|slow| slow.node)
            .max();
        if let Some(node) = self.given_up.filter(|node| !self.granter.is_condemned(*node)) {
            self.granter.condemn(node);
            actions.push(Action::GivenUp(node));
        }
    }

    /// Living members that have not renewed for `after`. What an earlier incarnation has not done, or one
    /// that was down, is not held against the present one.
    fn silent(&self, map: &ClusterMap, now: Mono, after: Duration) -> Vec<NodeId> {
        let mut silent = self.granter.overdue(map, now, after);
        silent.retain(|node| self.alive_since.get(node).is_some_and(|(_, since)| now.since(*since) >= after));
        silent
    }

    /// Members whose copies cannot be relied on now: they may be gone.
    fn silent_holders(&self, map: &ClusterMap, me: NodeId, now: Mono) -> Vec<NodeId> {
        let mut silent = self.silent(map, now, self.renew + PROBE_AFTER);
        // The leader may have been restarted a moment ago: until it has registered anew, the map counts on
        // copies that it has lost.
        let is_registered = map.member(me).is_some_and(|member| member.incarnation == self.incarnation);
        silent.retain(|node| *node != me || !is_registered || !self.is_serving);
        silent
    }

    /// Whether the quorum lasts only until members that are stopping have exited. A failover would then leave
    /// partitions to one disk, with no time to copy them.
    pub(super) fn is_quorum_ending(&self, map: &ClusterMap, now: Mono) -> bool {
        self.keeps_log && self.stopping.has_recent(now) && {
            let silent = self.overdue(map, now);
            let presence =
                Presence { map, voters: &self.voters, silent: &silent, led_for: now.since(self.since) };
            !self.stopping.leaves_a_quorum(&presence, now)
        }
    }

    /// Whether several other members are up, and none is heard, nor a new process in its place.
    fn is_alone(&self, map: &ClusterMap, me: NodeId, silent: &[NodeId], now: Mono) -> bool {
        let mut others = map.members.values().filter(|member| member.is_alive() && member.node != me);
        others.clone().count() > 1
            && others.all(|other| silent.contains(&other.node) && !self.returning.has_successor(other, now))
    }

    /// Proposes the failure of all members that have certainly stopped serving, in one command, so that two
    /// that share a partition do not each leave it to the other. The next command waits for its outcome.
    fn fail_over(&mut self, map: &ClusterMap, me: NodeId, now: Mono, actions: &mut Vec<Action>) {
        let silent = self.silent_holders(map, me, now);
        self.alone_since = self.is_alone(map, me, &silent, now).then(|| self.alone_since.unwrap_or(now));
        let may_be_at_fault = self.alone_since.is_some_and(|since| now.since(since) < ALONE_PATIENCE);
        if !self.failing.is_empty() || may_be_at_fault || self.is_quorum_ending(map, now) {
            return;
        }
        let mut failed: Vec<&Member> = map.members.values().filter(|member| member.is_alive()).collect();
        failed.retain(|member| self.granter.safe_to_fail_over(member.node, now));
        loop {
            let all: Vec<NodeId> = failed.iter().map(|member| member.node).collect();
            failed.retain(|member| has_heirs(map, member.node, &silent, &all));
            if failed.len() == all.len() {
                break;
            }
        }
        if !failed.is_empty() {
            self.failing.extend(failed.iter().map(|member| member.node));
            let named = failed.iter().map(|member| (member.node, member.incarnation));
            actions.push(Action::NodesDown(named.collect()));
        }
    }
}

/// Whether each partition of `node` goes to a responsive member, or has all its holders among the `failed`.
/// Failover waits for another silent holder to renew, register again, or certainly stop serving.
fn has_heirs(map: &ClusterMap, node: NodeId, silent: &[NodeId], failed: &[NodeId]) -> bool {
    let shared = map.iter().filter(|(_, assignment)| assignment.in_sync.contains(&node));
    shared.map(|(_, assignment)| &assignment.in_sync).all(|in_sync| {
        in_sync
            .iter()
            .any(|other| *other != node && (!silent.contains(other) || planted("fail-over-to-the-silent")))
            || in_sync.iter().all(|other| failed.contains(other))
    })
}

#[cfg(test)]
pub(super) mod tests;
