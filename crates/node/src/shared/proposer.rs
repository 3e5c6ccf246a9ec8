//! The map changes that a primary proposes: promoting learners that have caught up, handing partitions over
//! to the ring's choice, and dropping in-sync replicas that have stopped confirming or are not wanted.
//!
//! Slow is not failed. Such a replica is dropped only while another remains. The last one is reported as
//! slow, and writes wait until it recovers, a learner replaces it, or the leader declares it failed.
//!
//! Sans-I/O: the control plane calls [`Proposer::next`], proposes the changes through Raft and reports
//! with [`Proposer::resolved`]. Every change is a compare-and-set on its partition's epoch, so one whose
//! answer was lost can be applied only until the map shows a higher epoch. Until then its precautions stay in
//! force (a promoted learner is required, commands for a partition being handed over are deferred), and an
//! `Assert` is proposed to raise the epoch.

use crate::base::ReleasedBy;
use crate::partition::readers::{GRANT_LAG_MAX, HONOURED};
use crate::shared::Shared;
use cluster::{Applied, Assignment, ClusterMap, PartitionChange, PartitionOp, SlowReplica, planner};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Epoch, MapVersion, Mono, NodeId, PartitionId, planted};

/// Partitions handed over in one batch; their commands are deferred for one Raft commit.
const HAND_OVERS_PER_BATCH: usize = 16;
/// Pause between batches of hand-overs, so that clients are not delayed twice in a row for long.
const HAND_OVER_PERIOD: Duration = Duration::from_millis(20);
/// Longest a prepared change may wait to be proposed before it is abandoned.
const DRAIN_MAX: Duration = Duration::from_millis(50);
/// Longest that a promotion waits for the disks of the cluster.
const DISKS_MAX: Duration = Duration::from_secs(1);
/// Pause after an abandoned hand-over: its clients were delayed for nothing, and soon would be again.
const GIVEN_UP_PERIOD: Duration = Duration::from_millis(500);
/// An in-sync replica that confirms nothing for this long while records are unconfirmed is slow.
const LAG_MAX: Duration = Duration::from_millis(1_500);
const _: () = assert!(
    GRANT_LAG_MAX.as_millis() + HONOURED.as_millis() < LAG_MAX.as_millis(),
    "the read lease of a slow replica must not delay its removal"
);
/// A replica that stays slow this long is given up. A node with a stuck worker drops its lease sooner.
const SLOW_MAX: Duration = Duration::from_secs(10);
/// A worker that has been in one turn for longer reads no acknowledgements.
const LONG_TURN: Duration = Duration::from_millis(500);
/// A full standby gives up so many replicas at a time, and then waits until the credits show what that has freed.
const SHED_REPLICAS_MAX: usize = 4;
const SHED_PERIOD: Duration = Duration::from_millis(100);
/// How often the map is looked through for promotions and lagging replicas.
const LOOK_PERIOD: Duration = Duration::from_millis(20);

/// A change that has been prepared and whose outcome is not known.
#[derive(Clone, Copy, Debug)]
struct Pending {
    expected: Epoch,
    op: PartitionOp,
    /// What a learner has to have confirmed before its promotion is proposed.
    barrier: u64,
    /// It takes the place of a slow replica, whose confirmation is not waited for.
    replaces: bool,
    proposed: bool,
    since: Mono,
    /// Of a prepared promotion: the cut that all disks must have first.
    cut: Option<u64>,
}

/// The proposals of one node for the partitions it is primary of.
pub struct Proposer {
    shared: Arc<Shared>,
    pending: BTreeMap<PartitionId, Pending>,
    /// [`DRAIN_MAX`], plus the time that replicas and transactions spend on the network.
    drain_max: Duration,
    outstanding: bool,
    /// Map version of the last batch's answer: nothing new is proposed before this node has seen it.
    answered_at: MapVersion,
    asked_at: Mono,
    looked_at: Mono,
    /// No hand-over starts before this time.
    hand_over_from: Mono,
    /// No silent replica is blamed before this time: without a lease, or with a busy worker, this node was
    /// the unresponsive one, and may have to leave its partitions to that very replica.
    drop_from: Mono,
    /// No replica is given up for memory before this time.
    shed_from: Mono,
    /// Replicas that the map calls slow: since when, and what they had confirmed then.
    slow: BTreeMap<PartitionId, (Mono, u64)>,
}

impl Proposer {
    /// A proposer with nothing to do.
    pub fn new(shared: Arc<Shared>) -> Proposer {
        let now = shared.node.clock.mono();
        Proposer {
            shared,
            pending: BTreeMap::new(),
            drain_max: DRAIN_MAX,
            outstanding: false,
            answered_at: MapVersion(0),
            asked_at: now,
            looked_at: now,
            hand_over_from: now + HAND_OVER_PERIOD,
            drop_from: now,
            shed_from: now,
            slow: BTreeMap::new(),
        }
    }

    /// Allows for this round trip to other nodes.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.drain_max = DRAIN_MAX + round_trip * 3;
    }

    /// Changes to propose now; empty if there is nothing, or a batch is still outstanding.
    pub fn next(&mut self, now: Mono) -> Vec<PartitionChange> {
        let map = self.shared.node.map();
        let is_absent = !self.shared.node.may_serve(now) || self.shared.node.longest_turn(now) > LONG_TURN;
        // Calls are frequent, unless the process was paused or this thread waited for a long command.
        if (is_absent || now.since(self.asked_at) > LAG_MAX) && !planted("drop-without-lease") {
            self.drop_from = now + LAG_MAX;
            self.slow.values_mut().for_each(|(since, _)| *since = now);
        }
        self.asked_at = now;
        self.forget_decided(&map);
        if self.outstanding || !map.is_bootstrapped() || map.version < self.answered_at {
            return Vec::new();
        }
        if now.since(self.looked_at) >= LOOK_PERIOD {
            self.looked_at = now;
            if !self.shared.node.serving.is_stopping() {
                self.look(&map, now);
            }
            self.prepare_hand_overs(&map, now);
        }
        let mut changes = Vec::new();
        let ids: Vec<PartitionId> = self.pending.keys().copied().collect();
        for partition in ids {
            let Some(mut pending) = self.pending.get(&partition).copied() else { continue };
            if pending.proposed && planted("assume-it-failed") {
                self.pending.remove(&partition);
                self.undo(partition, &pending, now);
            } else if pending.proposed {
                // Its answer was lost. Raising the epoch settles whether it was applied.
                changes.push(PartitionChange {
                    partition,
                    expected: pending.expected,
                    op: PartitionOp::Assert,
                });
            } else if self.is_prepared(partition, &pending) {
                if self.awaits_disks(&mut pending, now) {
                    self.pending.insert(partition, pending);
                    continue;
                }
                pending.proposed = true;
                if matches!(pending.op, PartitionOp::HandOver { .. }) && planted("delete-the-source-early") {
                    self.shared.restore_nothing(partition);
                }
                changes.push(PartitionChange { partition, expected: pending.expected, op: pending.op });
                self.pending.insert(partition, pending);
            } else if now.since(pending.since) > self.drain_max {
                self.pending.remove(&partition);
                self.undo(partition, &pending, now);
            }
        }
        debug_assert!(
            changes.iter().all(|it| {
                map.assignment(it.partition).is_some_and(|held| {
                    held.epoch == it.expected && held.primary == Some(self.shared.node.me())
                })
            }),
            "a node proposes changes only as the primary of the current epoch"
        );
        self.outstanding = !changes.is_empty();
        changes
    }

    /// The batch was answered, or its answer was lost (`Err`).
    pub fn resolved(&mut self, result: Result<Applied, ()>) {
        self.outstanding = false;
        // The map itself settles each change (`forget_decided`); a refusal means that it has moved on.
        if let Ok(applied) = result {
            self.answered_at = self.answered_at.max(applied.version);
        }
    }

    /// Drops what the map has decided: its epoch has moved beyond the expected one.
    fn forget_decided(&mut self, map: &ClusterMap) {
        let decided: Vec<PartitionId> = self
            .pending
            .iter()
            .filter(|(id, pending)| {
                map.assignment(**id).is_none_or(|assignment| assignment.epoch > pending.expected)
            })
            .map(|(id, _)| *id)
            .collect();
        // `apply_map` has already ended the hand-over and set the required peers from the new map.
        for partition in decided {
            self.pending.remove(&partition);
        }
    }

    /// Looks for learners to promote and replicas that hold writes up.
    fn look(&mut self, map: &ClusterMap, now: Mono) {
        let me = self.shared.node.me();
        self.slow.retain(|id, _| {
            map.assignment(*id).is_some_and(|it| it.slow.is_some() && it.primary == Some(me))
        });
        let shed = self.replicas_to_shed(map, now);
        for handle in self.shared.node.partition_locks().iter() {
            let Some(assignment) = map.assignment(handle.id) else { continue };
            if assignment.primary != Some(me) || self.pending.contains_key(&handle.id) {
                continue;
            }
            let mut state = handle.state.lock();
            if state.epoch != assignment.epoch {
                continue;
            }
            if state.is_stopped() {
                drop(state);
                self.abandon_stopped(map, handle.id, assignment, now);
                continue;
            }
            let Some(primary) = state.primary() else { continue };
            // Stalled replicas first: a promotion waits for them too, and would time out and retry forever.
            let relief = diverged(primary)
                .or_else(|| self.out_of_space(map, assignment, now))
                .or_else(|| shed.get(&handle.id).copied())
                .map(PartitionOp::DropInSync)
                .or_else(|| self.relief(handle.id, assignment, primary, now));
            let op = relief
                .or_else(|| primary.promotable().find(|node| map.may_hold(*node)).map(PartitionOp::Promote))
                .or_else(|| surplus(map, handle.id, assignment).filter(|_| self.shared.node.may_serve(now)));
            let change = match op {
                Some(op) if self.breaks_read_leases(map, assignment, op) && !state.end_read_leases(now) => {
                    None
                }
                Some(PartitionOp::Promote(learner)) => {
                    op.zip(state.primary().and_then(|it| it.require(learner)))
                }
                _ => op.zip(Some(0)),
            };
            if let Some((op, barrier)) = change {
                let expected = assignment.epoch;
                let replaces = assignment.slow.is_some();
                self.pending.insert(
                    handle.id,
                    Pending { expected, op, barrier, replaces, proposed: false, since: now, cut: None },
                );
            }
        }
    }

    /// A standby cannot evict, and its source has every key too. So it gives up replicas rather than refuse its link.
    fn replicas_to_shed(&mut self, map: &ClusterMap, now: Mono) -> BTreeMap<PartitionId, NodeId> {
        let shared = &self.shared;
        if !(shared.node.is_standby() && shared.memory.credits.are_low() && shared.node.may_serve(now))
            || now < self.shed_from
        {
            return BTreeMap::new();
        }
        self.shed_from = now + SHED_PERIOD;
        let is_full = |node: &NodeId| shared.memory.credits.is_refused_by(std::iter::once(*node));
        let led = map.iter().filter(|(_, it)| it.primary == Some(shared.node.me()) && it.slow.is_none());
        led.filter_map(|(id, it)| Some((id, it.replicas().find(is_full)?))).take(SHED_REPLICAS_MAX).collect()
    }

    /// A replica with a full disk that can take no more writes. Until then it stays unless it is replaced, since the
    /// next disk may be about to fill too.
    fn out_of_space(&self, map: &ClusterMap, assignment: &Assignment, now: Mono) -> Option<NodeId> {
        let is_out = |node: &NodeId| {
            map.config_of(*node)
                .is_some_and(|it| it.is_log_overflowing || it.has_full_disk && assignment.slow.is_some())
        };
        assignment
            .replicas()
            .find(is_out)
            .filter(|_| !self.shared.node.shortcuts.cannot_persist() && self.shared.node.may_serve(now))
    }

    /// Hands a stopped partition over to a replica, which has all that was acknowledged.
    fn abandon_stopped(&mut self, map: &ClusterMap, id: PartitionId, assignment: &Assignment, now: Mono) {
        let can_take_over = |node: &NodeId| assignment.in_sync.contains(node) && map.may_hold(*node);
        if let Some(to) = self.shared.report_stopped(id).filter(can_take_over) {
            let expected = assignment.epoch;
            let op = PartitionOp::HandOver { to };
            self.pending.insert(
                id,
                Pending { expected, op, barrier: 0, replaces: false, proposed: false, since: now, cut: None },
            );
        }
    }

    /// Whether writes could be confirmed without one of the present replicas after this change.
    fn breaks_read_leases(&self, map: &ClusterMap, assignment: &Assignment, op: PartitionOp) -> bool {
        match op {
            PartitionOp::DropInSync(_) => true,
            PartitionOp::Promote(node) => {
                assignment.slow.is_some() || !self.shared.read_leases.waits_for_in_sync(map, node)
            }
            _ => false,
        }
    }

    /// The change to propose for a replica that has stopped confirming, or has recovered.
    fn relief(
        &mut self,
        id: PartitionId,
        assignment: &Assignment,
        primary: &replication::Primary,
        now: Mono,
    ) -> Option<PartitionOp> {
        let Some(slow) = assignment.slow else {
            let node = lagging(primary, now).filter(|_| now >= self.drop_from)?;
            let is_waited_for = assignment.replicas().count() == 1 && !planted("drop-the-slow-replica");
            return Some(match is_waited_for {
                true => PartitionOp::ReportReplica(Some(SlowReplica { node, is_given_up: false })),
                false => PartitionOp::DropInSync(node),
            });
        };
        let peer = primary.peers().iter().find(|peer| peer.node == slow.node)?;
        let (since, acked) = *self.slow.entry(id).or_insert((now, peer.acked));
        if peer.acked > acked || primary.has_received(slow.node, primary.last().counter) {
            self.slow.remove(&id);
            return Some(PartitionOp::ReportReplica(None));
        }
        let is_due = !slow.is_given_up && now.since(since) > SLOW_MAX;
        is_due.then_some(PartitionOp::ReportReplica(Some(SlowReplica { is_given_up: true, ..slow })))
    }

    fn prepare_hand_overs(&mut self, map: &ClusterMap, now: Mono) {
        let busy = self.pending.values().any(|pending| matches!(pending.op, PartitionOp::HandOver { .. }));
        let is_stopping = self.shared.node.serving.is_stopping();
        if !is_stopping && (busy || now < self.hand_over_from) {
            return;
        }
        let partition_locks = self.shared.node.partition_locks();
        let me = self.shared.node.me();
        let (wanted, taken_max) = match is_stopping {
            true => (planner::hand_overs_at_stop(map, me), usize::MAX),
            false if map.has_full_disk(me) => (planner::hand_overs_at_stop(map, me), usize::MAX),
            false if map.known_desired().is_none() => return,
            false => (planner::wanted_hand_overs(map, me), HAND_OVERS_PER_BATCH),
        };
        let awaits_indexes = taken_max == HAND_OVERS_PER_BATCH
            && !map.stores().indexes().is_empty()
            && !planted("hand-over-before-indexing")
            && map.feature_level() >= cluster::FeatureLevel::V0_3;
        let mut taken = 0;
        for (partition, expected, to) in wanted {
            if taken == taken_max {
                break;
            }
            let Some(handle) = partition_locks.get(partition) else { continue };
            if self.pending.contains_key(&partition) || !is_stopping && map.has_full_disk(to) {
                continue;
            }
            if awaits_indexes && !self.shared.indexes.handovers.is_indexed_at(to, partition, now) {
                continue;
            }
            let mut state = handle.state.lock();
            // The ring still wants partitions at a node that has given them up in order to stop.
            let takes_it = |peer: &replication::Peer| {
                peer.node == to
                    && peer.stage == replication::Stage::Streaming
                    && (is_stopping || !peer.stopping)
            };
            let is_ready = state.epoch == expected
                && state.branches.open.iter().all(|branch| now.since(branch.opened_at) < self.drain_max)
                && state.primary().is_some_and(|primary| primary.peers().iter().any(takes_it));
            // No command is to wait for that record, so the hand-over then begins in the next step.
            if is_ready && !state.log_latest_uses(now, self.shared.node.clock.wall()) {
                state.set_handing_over(!planted("serve-during-a-hand-over"));
                let op = PartitionOp::HandOver { to };
                let pending = Pending {
                    expected,
                    op,
                    barrier: 0,
                    replaces: false,
                    proposed: false,
                    since: now,
                    cut: None,
                };
                self.pending.insert(partition, pending);
                taken += 1;
            }
        }
        if taken > 0 {
            self.hand_over_from = now + HAND_OVER_PERIOD;
        }
    }

    /// A new copy cannot go back beyond its sync, so no power loss may need that once the old one is dropped.
    fn awaits_disks(&self, pending: &mut Pending, now: Mono) -> bool {
        matches!(pending.op, PartitionOp::Promote(_))
            && !pending.replaces
            && now.since(pending.since) < DISKS_MAX
            && !self
                .shared
                .cuts
                .is_cut_durable(*pending.cut.get_or_insert_with(|| self.shared.cuts.sync_cut()))
    }

    /// A hand-over is ready once transactions have ended and all required replicas have confirmed all writes;
    /// a promotion, once they and the learner have confirmed all writes from before it became required.
    fn is_prepared(&self, partition: PartitionId, pending: &Pending) -> bool {
        let partition_locks = self.shared.node.partition_locks();
        let Some(handle) = partition_locks.get(partition) else { return false };
        let mut state = handle.state.lock();
        if state.is_stopped() {
            // There is nothing to drain. Any other change was prepared before it stopped, and times out.
            return matches!(pending.op, PartitionOp::HandOver { .. });
        }
        let is_drained = state.branches.open.is_empty();
        state.primary().is_some_and(|primary| match pending.op {
            PartitionOp::HandOver { .. } => is_drained && primary.committed() == primary.last().counter,
            PartitionOp::Promote(node) if pending.replaces => primary.has_received(node, pending.barrier),
            PartitionOp::Promote(node) => primary.has_confirmed(node, pending.barrier),
            _ => true,
        })
    }

    fn undo(&mut self, partition: PartitionId, pending: &Pending, now: Mono) {
        let partition_locks = self.shared.node.partition_locks();
        let Some(handle) = partition_locks.get(partition) else { return };
        let mut released = Vec::new();
        let mut state = handle.state.lock();
        match pending.op {
            PartitionOp::HandOver { .. } => {
                state.set_handing_over(false);
                self.hand_over_from = now + GIVEN_UP_PERIOD;
            }
            PartitionOp::Promote(node) => state.unrequire(node, &mut released),
            _ => {}
        }
        drop(state);
        self.shared.node.release(released, ReleasedBy::Cluster);
        self.shared.node.changed();
    }
}

/// The change that drops a replica which the ring does not want.
fn surplus(map: &ClusterMap, partition: PartitionId, assignment: &Assignment) -> Option<PartitionOp> {
    // A save in progress may have read the partition only from the nodes that had it at first.
    if map.saves().running().is_some() {
        return None;
    }
    let node = planner::surplus_replica(assignment, map.known_desired()?.get(usize::from(partition.0))?)?;
    (!map.has_full_disk(node) || assignment.replicas().count() > 1).then_some(PartitionOp::DropInSync(node))
}

/// An in-sync replica that cannot resume: it has records of the previous primary that this one lacks.
fn diverged(primary: &replication::Primary) -> Option<NodeId> {
    let mut in_sync = primary.peers().iter().filter(|peer| peer.in_sync);
    in_sync.find(|peer| peer.stage == replication::Stage::Diverged).map(|peer| peer.node)
}

/// An in-sync replica that is to blame for writes that wait too long.
fn lagging(primary: &replication::Primary, now: Mono) -> Option<NodeId> {
    let last = primary.last().counter;
    let mut in_sync = primary.peers().iter().filter(|peer| peer.in_sync);
    in_sync.find(|peer| peer.acked < last && now.since(peer.progress_at) > LAG_MAX).map(|peer| peer.node)
}
