//! What a script has changed, kept as it was before: one that turns out to need keys of other nodes, or to take long, leaves no trace and
//! begins anew in another way.

use super::Reached;
use crate::partition::State;
use effect::{Cause, Effect, RecordBuilder};
use std::collections::BTreeSet;
use stdx::{PartitionId, Wall};

/// Most memory of a value that is kept: encoding it must cost no more than running the script.
pub(super) const VALUE_BYTES_MAX: u64 = 16 * 1024;
/// The same at a node that is alone, where it is hardly ever needed, and must not be felt.
pub(super) const VALUE_BYTES_ALONE_MAX: u64 = 1024;
/// Most memory of all of them.
const BYTES_MAX: u64 = 1024 * 1024;

/// Values as they were before a script has changed them.
#[derive(Default)]
pub(super) struct Undo {
    /// Their keys, by database and hash.
    kept: BTreeSet<(u8, u64)>,
    /// What removes each key, and sets it again if it was there.
    effects: RecordBuilder,
    bytes: u64,
}

impl Undo {
    /// Keeps the value of a key that is about to be changed; false if it takes more than `bytes_max`, or all of them too much.
    pub(super) fn keep(&mut self, state: &State, db: u8, key: &[u8], bytes_max: u64) -> bool {
        let hash = state.store.hash(key);
        if self.kept.contains(&(db, hash)) {
            return true;
        }
        // Also one whose time is over: the others still have it, and are to be told.
        let entry = state.store.peek(db, key, hash, Wall(0));
        let bytes = entry.map_or(0, |entry| entry.memory_bytes());
        self.bytes += bytes + key.len() as u64;
        if bytes > bytes_max || self.bytes > BYTES_MAX {
            return false;
        }
        self.effects.push(&Effect::Remove { db, key, cause: Cause::Deleted });
        if let Some(entry) = entry {
            entry.with_effect(db, &mut |effect| self.effects.push(&effect));
        }
        self.kept.insert((db, hash))
    }

    /// Gives every key the value that it had. The partitions, of so many, are still locked, and nothing of what the script did was logged.
    pub(super) fn take_back(self, reached: &mut Reached<'_>, partitions: u16, now: Wall) {
        for effect in effect::decode(self.effects.bytes()) {
            let effect = effect.expect("it was encoded above");
            let key = effect.key().expect("it removes or sets a key");
            if let Some(State { store, .. }) = reached.one(PartitionId::of_key(key, partitions)) {
                store.apply(&effect, store.hash(key), now);
            }
        }
        for (_, state) in reached.all() {
            state.record.clear();
            state.touched.clear();
        }
    }
}
