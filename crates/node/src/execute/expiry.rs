//! A command that finds a key expired removes it, as in Redis, and its reply waits for that record.
//!
//! Otherwise the key would come back for a reader with an earlier time: a transaction that began before, another
//! worker, the next primary, or this one after its clock was set back. The removal is a write, so it waits for
//! every lock on the key. Fast paths leave such keys to the general path.

use crate::execute::Executor;
use crate::partition::expiry::Removal;
use crate::partition::{Refusal, State};
use commands::{Command, Flags, Merge, Run};
use stdx::{PartitionId, Wall, planted};

/// Most fields of a hash, or keys of a partition, that one command removes. Active expiry takes the rest.
const REMOVED_MAX: usize = 128;

impl Executor<'_> {
    /// Whether a command may find a key expired as of `wall`.
    pub(crate) fn may_expire(&self, wall: Wall) -> Result<(), Refusal> {
        if self.shared.read_leases.has_stepped_past(&self.shared.node, wall) {
            Err(Refusal::NotNow)
        } else {
            Ok(())
        }
    }

    /// Removes a key, or the fields of it, that have expired. No other transaction may have locked it.
    #[cold]
    pub(crate) fn expire_key(&mut self, id: PartitionId, state: &mut State, key: &[u8]) {
        let db = self.db;
        let wall = self.wall;
        self.remove(id, state, wall, |state, removal| state.remove_due(db, key, REMOVED_MAX, removal));
        if state.store.due_since(db, key, state.store.hash(key), wall).is_some() {
            state.branches.history.note_hidden(wall);
        }
    }

    /// Prepares a partition for a command that lists its keys as of `wall`.
    pub(crate) fn expire_listed(
        &mut self,
        id: PartitionId,
        state: &mut State,
        wall: Wall,
    ) -> Result<(), Refusal> {
        if state.store.may_have_due(self.db, wall) {
            self.may_expire(wall)?;
            self.remove(id, state, wall, |state, removal| {
                state.remove_due_keys(REMOVED_MAX, removal);
            });
        }
        if state.store.may_have_due(self.db, wall) {
            state.branches.history.note_hidden(wall);
        }
        Ok(())
    }

    fn remove(
        &mut self,
        id: PartitionId,
        state: &mut State,
        wall: Wall,
        remove: impl FnOnce(&mut State, &mut Removal<'_>),
    ) {
        // Nothing changes during CLIENT PAUSE, and the source of a standby may yet extend the TTL.
        if self.shared.node.is_paused()
            || self.shared.node.shortcuts.concern_site()
            || planted("keep-a-key-that-was-seen-expired")
        {
            return;
        }
        let is_alone = state.touched.is_empty() && !state.store.is_recording();
        let events = self.notes_events.then_some(&mut *self.events);
        remove(state, &mut Removal { wall, stats: self.stats, events });
        // In a record of its own, it leaves a read a read: one that can be repeated after a failure.
        if is_alone && state.conclude(self.now).is_some() {
            self.queue_replication(id, state);
            self.shared.node.free(state.store.take_garbage());
            state.wake_blocked(wall, self.woken);
            self.shared.node.events.note(self.events);
        }
    }
}

/// Whether a command on all keys shows which of them have expired. DBSIZE counts those too.
pub(crate) fn lists_keys(command: &Command) -> bool {
    let counts = matches!(command.run, Run::Partitions { merge: Merge::Sum, .. });
    let writes_everywhere = command.run.is_everywhere() && command.flags.has(Flags::WRITE);
    !counts && !writes_everywhere
}
