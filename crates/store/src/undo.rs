//! The undo log of a partition: for each change, what it takes to restore the state before it.
//!
//! A rollback is exact, because replicas never see the undone effects and later effects must give the same
//! result on both sides. What an inverse holds depends on the value:
//!
//! | change | inverse |
//! |---|---|
//! | of a packed or compressed value | a copy of the value |
//! | a large value is replaced or removed, a database is flushed | the value or the database itself, moved |
//! | within a large value | the bytes, members, elements, entries or slots that change |
//!
//! A saved whole value restores its key whatever came later, so further changes need no inverse. The log uses
//! that where copies would add up: a script that changes one hash a million times keeps one copy.
//!
//! Not restored: the layout and spare capacity of tables and list chunks; access data; transaction records.
//! Replicas differ in layout and access data anyway.

use crate::Garbage;
use crate::cache_leases::LeaseUndo;
use crate::collection::CollectionUndo;
use crate::database::{Database, SavedAttributes};
use crate::filter::FilterUndo;
use crate::key_record::KeyRecord;
use crate::labels::Retired;
use crate::record::SpliceUndo;
use std::collections::BTreeMap;
use std::ops::Range;
use stdx::Wall;

/// A smaller value is copied at each change, which costs less than remembering that it has been.
const REMEMBERED_BYTES_MIN: usize = 128;
/// But one is remembered for every so many entries, so that a loop over a counter does not fill the log.
const ENTRIES_PER_REMEMBERED: usize = 8;
/// What a partition keeps of its log for the next script or transaction.
const KEPT_BYTES_MAX: usize = 512;

/// A partition's inverses, oldest first: see [`crate::Partition::begin_undo`]. A new one allocates nothing.
#[derive(Default, Debug)]
pub struct Undo {
    pub(crate) entries: Vec<Entry>,
    /// The keys of all entries, one after another.
    pub(crate) keys: Vec<u8>,
    /// Entries that hold a whole value, by database and hash of the key.
    whole: BTreeMap<(u8, u64), usize>,
    pub(crate) cache_leases: Option<Box<LeaseUndo>>,
}

/// The inverse of one change, and where it applies.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) db: u8,
    pub(crate) hash: u64,
    /// In [`Undo::keys`].
    pub(crate) key: Range<usize>,
    pub(crate) inverse: Inverse,
}

/// What was there before a change.
#[derive(Debug)]
pub(crate) enum Inverse {
    /// The whole database.
    Database(Option<Box<Database>>),
    /// The whole value with its expiry time but without attributes, or no key.
    Key(Option<KeyRecord>),
    /// The same, of a compressed value.
    Compressed(crate::database::SavedValue),
    /// The key's value was staged under this name.
    Installed(Box<[u8]>),
    /// The database was swapped with this one.
    Swap(u8),
    /// A standby's position.
    Position(Box<[u8]>),
    Deadline(Option<Wall>),
    Splice(SpliceUndo),
    Collection(CollectionUndo),
    Filter(FilterUndo),
    Attributes(SavedAttributes),
    /// The state of the label with this id.
    Retired(u32, Option<Retired>),
    /// The newest tombstone was not there.
    Tombstone,
    /// Up to which serial number tombstones spared the key.
    Written(Option<u64>),
}

impl Undo {
    /// Whether there is no content to roll back.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn push(&mut self, db: u8, key: &[u8], hash: u64, inverse: Inverse) {
        let is_remembered = match &inverse {
            Inverse::Key(Some(record)) => {
                record.bytes() >= REMEMBERED_BYTES_MIN
                    || self.entries.len() / ENTRIES_PER_REMEMBERED > self.whole.len()
            }
            Inverse::Compressed(_) => true,
            _ => false,
        };
        if is_remembered {
            self.whole.insert((db, hash), self.entries.len());
        }
        let start = self.keys.len();
        self.keys.extend_from_slice(key);
        self.entries.push(Entry { db, hash, key: start..self.keys.len(), inverse });
    }

    /// Pushes an inverse that needs all keys as they are now, so that later changes need their own again.
    pub(crate) fn push_barrier(&mut self, db: u8, inverse: Inverse) {
        self.whole.clear();
        self.push(db, &[], 0, inverse);
    }

    /// A rollback stages that value again, so it needs the inverses of the key's later changes.
    pub(crate) fn push_installed(&mut self, db: u8, key: &[u8], hash: u64, name: &[u8]) {
        self.whole.remove(&(db, hash));
        self.push(db, key, hash, Inverse::Installed(name.into()));
    }

    /// Whether an entry restores this key whatever happens to it from now on.
    pub(crate) fn covers(&self, db: u8, key: &[u8], hash: u64) -> bool {
        self.whole.get(&(db, hash)).is_some_and(|&index| self.keys[self.entries[index].key.clone()] == *key)
    }

    /// Frees what is small, and hands on what may take long to free. Keeps the buffers of a short log.
    pub(crate) fn clear(&mut self, garbage: &mut Garbage) {
        for entry in self.entries.drain(..) {
            match entry.inverse {
                Inverse::Database(database) => garbage.discard_database(database),
                Inverse::Key(record) => garbage.discard_record(record),
                Inverse::Deadline(_)
                | Inverse::Compressed(_)
                | Inverse::Attributes(_)
                | Inverse::Retired(..)
                | Inverse::Tombstone
                | Inverse::Position(_)
                | Inverse::Swap(_)
                | Inverse::Installed(_)
                | Inverse::Written(_)
                | Inverse::Splice(_) => {}
                Inverse::Collection(undo) => undo.discard(&mut garbage.remains),
                Inverse::Filter(undo) => undo.discard(&mut garbage.remains),
            }
        }
        self.keys.clear();
        if size_of::<Entry>() * self.entries.capacity() + self.keys.capacity() > KEPT_BYTES_MAX
            || !self.whole.is_empty()
        {
            *self = Undo::default();
        }
    }
}
