//! SWAPDB: two databases exchange their numbers, and no key is touched.

use super::Partition;
use crate::undo::Inverse;
use stdx::DatabaseSet;

impl Partition {
    /// Says which databases commands may swap by [`effect::Effect::Swap`]: none, or two that are both among these or
    /// both not. [`Partition::apply`] ignores it.
    pub fn allow_swaps(&mut self, within_or_without: Option<DatabaseSet>) {
        self.swappable = within_or_without;
    }

    /// Whether commands may swap these two that way.
    pub fn may_swap(&self, db: u8, other: u8) -> bool {
        self.swappable.is_some_and(|some| some.contains(db) == some.contains(other))
    }

    /// Applies one of a pair of effects.
    #[cold]
    pub(super) fn apply_swap(&mut self, db: u8, other: u8) {
        if db < other {
            if self.is_recording {
                self.undo.push_barrier(db, Inverse::Swap(other));
            }
            self.swap(db, other);
        }
    }

    /// To every observer, all keys of both are new.
    pub(super) fn swap(&mut self, first: u8, second: u8) {
        for db in [first, second] {
            self.copy_on_flush(db);
            self.outgoing.end_in(db);
        }
        let moved = [(second, self.databases.take(first)), (first, self.databases.take(second))];
        for (db, database) in moved {
            if let Some(database) = database {
                self.databases.insert(db, database);
            }
            self.reset_indexes(db);
            self.enrol_again(db);
        }
        self.swap_compressed(first, second);
        self.probes = None;
        self.tag_writes.note_all();
        self.refresh_write_path();
    }
}
