//! Lazy free: data that may be slow to free is handed out, to be dropped where no lock is held.

use crate::database::Database;
use crate::key_record::{KeyRecord, value_of};
use crate::remains::Remains;
use crate::{ValueRef, json};

/// Freeing this many allocations takes a few hundred microseconds.
const SLOW_ALLOCATIONS: u64 = 2_000;
/// The threshold for flushed keys. It is lower because all other partitions are flushed at the same time.
const FLUSHED_KEYS_FEW: u64 = 32;

/// What changes left behind that may take long to free. Drop it where no lock is held.
#[derive(Debug, Default)]
#[must_use = "garbage is handed out to be dropped where no lock is held"]
pub struct Garbage {
    removed: Vec<Removed>,
    pub(crate) remains: Vec<Remains>,
}

/// Whole keys that are no longer part of the content.
#[derive(Debug)]
enum Removed {
    Database(Box<Database>),
    /// A large record that was removed or replaced.
    Record(KeyRecord),
}

impl Garbage {
    /// Whether there is nothing to free.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.removed.is_empty() && self.remains.is_empty()
    }

    /// Whether dropping it is worth another thread, counting about one allocation per record or element.
    pub fn is_slow_to_free(&self) -> bool {
        let flushed = self.flushed_keys();
        let values: usize = self.records().map(allocations_of).sum();
        let parts: usize = self.remains.iter().map(|part| part.allocations()).sum();
        flushed > FLUSHED_KEYS_FEW || flushed + (values + parts) as u64 > SLOW_ALLOCATIONS
    }

    /// The keys of flushed databases, and the values or parts of values beside them.
    pub fn objects(&self) -> u64 {
        self.flushed_keys() + (self.records().count() + self.remains.len()) as u64
    }

    /// Memory that dropping it frees.
    pub fn memory_bytes(&self) -> u64 {
        let removed = self.removed.iter().map(|removed| match removed {
            Removed::Database(database) => database.bytes(),
            Removed::Record(record) => record.bytes(),
        });
        removed.chain(self.remains.iter().map(|part| part.memory_bytes())).sum::<usize>() as u64
    }

    pub(crate) fn append(&mut self, mut other: Garbage) {
        self.removed.append(&mut other.removed);
        self.remains.append(&mut other.remains);
    }

    pub(crate) fn discard_database(&mut self, database: Option<Box<Database>>) {
        self.removed.extend(database.map(Removed::Database));
    }

    /// Keeps a large record; a packed one is freed at once.
    #[inline]
    pub(crate) fn discard_record(&mut self, record: Option<KeyRecord>) {
        if let Some(record) = record
            && record.is_large()
        {
            self.removed.push(Removed::Record(record));
        }
    }

    /// Takes back the large record that was just discarded.
    pub(crate) fn take_last_record(&mut self) -> KeyRecord {
        let Some(Removed::Record(record)) = self.removed.pop() else {
            unreachable!("a large record that is replaced or removed is the newest garbage");
        };
        record
    }

    fn flushed_keys(&self) -> u64 {
        let keys = self.removed.iter().map(|removed| match removed {
            Removed::Database(database) => database.table().len(),
            Removed::Record(_) => 0,
        });
        keys.sum()
    }

    fn records(&self) -> impl Iterator<Item = &KeyRecord> {
        self.removed.iter().filter_map(|removed| match removed {
            Removed::Record(record) => Some(record),
            Removed::Database(_) => None,
        })
    }
}

/// Roughly how many allocations a large record has.
fn allocations_of(record: &KeyRecord) -> usize {
    if record.frame().is_some() {
        return 1;
    }
    match value_of(record) {
        ValueRef::Json(_) => record.bytes() / json::CHUNK_BYTES,
        value => value.elements_len().unwrap_or(1),
    }
}
