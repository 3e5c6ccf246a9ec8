//! The end of an execution: its effects are logged, its reply waits for their commit, and the lease is checked.

use super::{Executed, Executor};
use crate::partition::{Locked, LockedState, State};
use smallvec::SmallVec;
use stdx::PartitionId;

impl Executor<'_> {
    /// Logs the writes and registers the reply with every partition whose commit it has to wait for. `seen`
    /// gives the counter of the newest uncommitted write that the command read.
    pub(crate) fn close(
        &mut self,
        states: &mut [LockedState<'_>],
        seen: impl Fn(PartitionId, &State) -> u64,
    ) -> Executed {
        let mut executed = Executed::default();
        if let [(id, state)] = states {
            let counter = self.log_writes(*id, state, &seen, &mut executed);
            self.await_commit(state, counter, &mut executed);
        } else {
            // A command on all partitions leaves most of them as they were, with nothing to wait for.
            let concerned =
                states.iter_mut().filter(|(_, state)| !state.touched.is_empty() || !state.is_settled());
            let mut order: SmallVec<_, 2> = concerned.map(|locked| (locked, 0)).collect();
            // Log a move at its destination first: a crash in between duplicates data instead of losing it.
            order.sort_by_cached_key(|((_, state), _)| state.only_loses());
            for ((id, state), counter) in &mut order {
                *counter = self.log_writes(*id, state, &seen, &mut executed);
            }
            for ((_, state), counter) in order {
                self.await_commit(state, counter, &mut executed);
            }
        }
        self.shared.node.events.note(self.events);
        executed
    }

    /// Logs the writes in one partition; returns the counter that the reply depends on there, or 0.
    #[inline]
    pub(super) fn log_writes(
        &mut self,
        id: PartitionId,
        state: &mut State,
        seen: &impl Fn(PartitionId, &State) -> u64,
        executed: &mut Executed,
    ) -> u64 {
        if state.check_effects().is_err() {
            executed.wrote = true;
            executed.lease_lost = true;
            executed.has_stopped = true;
            self.events.clear();
            return 0;
        }
        let Some(counter) = state.conclude(self.now) else {
            return if state.is_settled() { 0 } else { seen(id, state) };
        };
        executed.wrote = true;
        state.note_writer(id, self.reply_to);
        self.queue_replication(id, state);
        if state.store.has_garbage() {
            executed.garbage.push(state.store.take_garbage());
        }
        if !state.blocked.is_empty() {
            let before = self.woken.len();
            state.wake_blocked(self.wall, self.woken);
            executed.gates += state.blocked.await_moves(&self.woken[before..], self.reply_to);
        }
        // A new record is later than everything that the command read.
        counter
    }

    #[inline]
    pub(super) fn await_commit(&self, state: &mut State, counter: u64, executed: &mut Executed) {
        if self.waits_for_replicas && counter > 0 {
            executed.gates += u32::from(state.wait_for(counter, self.reply_to, executed.wrote));
        }
    }

    /// A partition has logged something: its replicas get it at the end of the turn.
    pub(crate) fn queue_replication(&mut self, id: PartitionId, state: &mut State) {
        let may_wait = self.defers_replication && state.invalidations.is_none() && !state.is_handing_over;
        if !may_wait && state.has_peers() && !std::mem::replace(&mut state.is_replication_queued, true) {
            self.to_replicate.push(id);
        }
    }

    /// Unlocks and checks the lease again.
    pub(crate) fn finish(&mut self, locked: Locked<'_>, mut executed: Executed) -> Executed {
        drop(locked);
        while let Some(garbage) = executed.garbage.pop() {
            self.shared.node.free(garbage);
        }
        let after = self.shared.node.clock.mono();
        executed.lease_lost |= !self.shared.node.may_still_serve(after);
        self.now = after;
        executed
    }
}
