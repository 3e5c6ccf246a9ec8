//! Role changes: what a new assignment does to a partition's data, log and waiting replies.

use super::read_lease::ReadLease;
use super::readers::Readers;
use super::stop::Violation;
use crate::partition::completions::Completions;
use crate::partition::{Kept, Role, RoleChange, State, note_uncommitted};
use cluster::{Assignment, Role as MapRole};
use replication::{Follower, FollowerStage, Log, Primary};
use std::sync::atomic::Ordering::Relaxed;
use stdx::{Epoch, Mono, NodeId, Wall, planted};

impl State {
    /// Applies a new assignment; called for every partition whose epoch has changed. With `keep`, complete
    /// data is retained when the role ends, for a later role. A node that `is_alone` in its cluster keeps no
    /// backlog: no follower could reconnect.
    pub(crate) fn assign(
        &mut self,
        me: NodeId,
        assignment: &Assignment,
        keep: bool,
        is_alone: bool,
        now: Mono,
        wall: Wall,
    ) -> RoleChange {
        debug_assert!(assignment.epoch >= self.epoch, "assignments are applied in order");
        debug_assert!(
            assignment.primary_epoch() >= self.primary_epoch,
            "a deposed primary never returns in its old epoch"
        );
        let mut change = RoleChange::default();
        let role = assignment.role_of(me);
        let new_primary_epoch = assignment.primary_epoch() != self.primary_epoch;
        let had_data = self.is_whole().is_some();
        let begins = assignment.born != self.born;
        // The partition has restarted empty elsewhere: older data would bring back keys that clients saw gone.
        let void = begins && (self.primary_epoch != Epoch(0) || self.unowned.is_some());
        self.epoch = assignment.epoch;
        self.primary_epoch = assignment.primary_epoch();
        self.born = assignment.born;
        self.read_lease = ReadLease::default();
        if new_primary_epoch || role != self.map_role() {
            self.leave_role(role, void || (role == MapRole::None && !keep), assignment, &mut change);
            self.restart_cache_leases(assignment, is_alone, now, wall);
            if self.primary().is_some() {
                self.change_times.note(commands::context::TOUCHED_ALL);
                self.recover_branches(now, wall);
            }
        } else if role == MapRole::None && !keep {
            change.garbage = self.drop_unowned();
            return change;
        }
        // The journal must not restore data that has just been dropped.
        if let Some(Kept { journal, partition, .. }) = &self.kept {
            match self.role {
                Role::None if had_data && self.unowned.is_none() => journal.dropped(*partition),
                Role::None => {}
                _ if begins || !had_data || change.garbage.is_some() => {
                    journal.emptied(*partition, self.born, self.last());
                    self.unpersisted.start_over(self.kept.as_ref(), self.born);
                }
                _ => {}
            }
        }
        self.adopt_partial_copy(now);
        self.completions.complete_for(now);
        if let Role::Primary(primary) = &mut self.role {
            let others: Vec<NodeId> = assignment.in_sync.iter().copied().filter(|node| *node != me).collect();
            let backlog_bytes =
                self.kept.as_ref().map_or(0, |kept| kept.backlog_bytes(self.meter.limit.load(Relaxed)));
            primary.keep_backlog(if is_alone { 0 } else { backlog_bytes });
            let was_in_sync = |node: &NodeId| primary.peers().iter().any(|it| it.node == *node && it.in_sync);
            let has_promoted = !new_primary_epoch && !others.iter().all(was_in_sync);
            primary.set_peers(assignment.epoch, &others, &assignment.learners, now);
            change.to_replicate = primary.has_peers();
            if has_promoted {
                self.log_for_new_replica(now);
            }
            change.garbage = change.garbage.or(self.unstage_orphans(now));
            self.settle(&mut change.released);
        }
        self.end_abandoned_snapshots();
        // A hand-over is proposed for one epoch, so any new epoch has decided it.
        self.set_handing_over(false);
        change
    }

    /// Logs what a sync does not copy.
    fn log_for_new_replica(&mut self, now: Mono) {
        self.log_all_watches(now);
        self.log_all_completions(now);
        self.log_backlog(now);
    }

    /// Starts a journal for data that is already here, as if that were empty. A snapshot has to follow.
    pub(crate) fn begin_journal(&mut self, kept: Kept) {
        if self.kept.is_some() {
            return;
        }
        if let Some(is_whole) = self.is_whole() {
            let last = self.unowned.unwrap_or_else(|| self.last());
            match is_whole {
                true => kept.journal.emptied(kept.partition, self.born, last),
                false => kept.journal.copy_begun(kept.partition, self.born, last),
            }
            self.unpersisted.mark(Some(&kept), self.born);
        }
        if let (Role::Primary(primary), true) = (&mut self.role, kept.journal.confirms()) {
            primary.require_disk();
            primary.durable(primary.last().counter);
        }
        self.kept = Some(kept);
    }

    /// Fits the backlog, if there is one, to a new `maxmemory`.
    pub(crate) fn resize_backlog(&mut self, maxmemory: u64) {
        if let (Role::Primary(primary), Some(kept)) = (&mut self.role, &self.kept)
            && primary.has_backlog()
        {
            primary.keep_backlog(kept.backlog_bytes(maxmemory));
        }
    }

    /// What the map calls the role held; an in-sync replica and a learner are both followers here.
    fn map_role(&self) -> MapRole {
        match self.role {
            Role::None => MapRole::None,
            Role::Primary(_) | Role::Stopped(_) => MapRole::Primary,
            Role::Follower { .. } => MapRole::InSync,
        }
    }

    fn leave_role(&mut self, next: MapRole, void: bool, to: &Assignment, change: &mut RoleChange) {
        if let (Role::Follower { follower, primary }, MapRole::InSync | MapRole::Learner) = (&self.role, next)
            && follower.primary_epoch() == to.primary_epoch()
            && Some(*primary) == to.primary
        {
            return;
        }
        self.drop_branches();
        self.completions.drop_unlogged();
        if void || next == MapRole::None || matches!(self.role, Role::None) {
            self.completions = Completions::default();
        }
        let mut had_data = true;
        let (mut log, mut stage) = match std::mem::replace(&mut self.role, Role::None) {
            Role::None => {
                had_data = self.unowned.is_some();
                (self.unowned.take().map(Log::starting_after).unwrap_or_default(), FollowerStage::Usable)
            }
            Role::Primary(primary) => (primary.into_log(), FollowerStage::Usable),
            Role::Follower { follower, .. } => follower.into_parts(),
            Role::Stopped(stopped) => (stopped.log, FollowerStage::Syncing),
        };
        // The next primary may or may not have these writes, so their clients are told neither.
        change.unconfirmed.extend(self.waiters.drain(..).map(|waiter| (waiter.reply_to, waiter.wrote)));
        *self.running_invalidations = Default::default();
        self.wake_all_blocked(&mut change.woken);
        self.uncommitted.clear();
        self.awaited.clear();
        self.open_cuts.clear();
        self.readers = Readers::default();
        // A tail goes on in any role, as the journal does, for as long as the data stays.
        self.copying.take_if(|it| it.tail.is_none() || void || stage == FollowerStage::Syncing);
        if void || next == MapRole::None {
            self.watches.clear();
            self.backlog = None;
        }
        if void || (next == MapRole::None && stage == FollowerStage::Syncing) {
            self.store.clear();
            self.unpersisted.start_over(None, self.born);
            change.garbage = Some(self.store.take_garbage());
            (log, stage) = (Log::default(), FollowerStage::Usable);
        } else if next == MapRole::None && had_data {
            self.unowned = Some(log.last());
        }
        self.role = match next {
            MapRole::None => Role::None,
            MapRole::Primary => {
                let mut primary = Primary::new(to.primary_epoch(), log);
                if let Some(kept) = &self.kept
                    && kept.journal.confirms()
                    && !planted("acknowledge-before-the-disk")
                {
                    // Inherited records may not be on this disk yet, so they wait for it like new ones.
                    primary.require_disk();
                    kept.awaits();
                    self.awaited.push_back((kept.journal.position(), primary.last().counter));
                }
                note_uncommitted(&primary, &self.store, &mut self.uncommitted);
                Role::Primary(primary)
            }
            MapRole::InSync | MapRole::Learner => Role::Follower {
                follower: Follower::new(to.primary_epoch(), log, stage),
                primary: to.primary.expect("a partition with followers has a primary"),
            },
        };
        if next == MapRole::Primary && stage == FollowerStage::Syncing {
            // To serve would spread the gaps to the replicas, which may be complete.
            self.stop(Violation::IncompleteCopy);
        }
    }
}
