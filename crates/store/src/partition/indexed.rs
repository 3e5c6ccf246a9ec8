//! What search indexes need of a partition: which of their keys have changed, and a place to count their memory.
//!
//! A write only notes its key. The index reads the key later, so no writer waits for an index.

use super::Partition;
use effect::Effect;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use stdx::PartitionId;

/// Beyond so many changed keys, and this share of all, the index reads the whole partition again.
const CHANGED_MAX: usize = 512;
const CHANGED_SHARE: u64 = 4;

/// The keys of one index. All partitions of a node share it.
#[derive(Debug)]
pub struct IndexedKeys {
    /// Their database.
    pub db: u8,
    /// They begin with one of these.
    pub prefixes: Vec<String>,
    /// The partitions that have [`IndexChanges`].
    pub changed: Mutex<Vec<PartitionId>>,
}

impl IndexedKeys {
    /// Whether a key of that database is among them.
    pub fn has(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
    }
}

/// Which keys may have changed.
#[derive(Debug)]
pub enum IndexChanges {
    /// These.
    Keys(BTreeSet<Box<[u8]>>),
    /// Any.
    All,
}

/// A partition's part of one index.
#[derive(Debug)]
pub(super) struct Indexed {
    keys: Arc<IndexedKeys>,
    partition: PartitionId,
    changes: Option<IndexChanges>,
    /// Its keys and memory as last reported, and the mean for a key.
    documents: i64,
    bytes: i64,
    key_bytes: i64,
    /// Keys that have been added, less those removed: before the changes were taken, and since. They count with the
    /// mean, or eviction would go on until the index has caught up.
    taken_keys: i64,
    new_keys: i64,
}

impl Indexed {
    pub(super) fn database(&self) -> u8 {
        self.keys.db
    }

    fn changes(&mut self) -> &mut IndexChanges {
        self.changes.get_or_insert_with(|| {
            self.keys.changed.lock().push(self.partition);
            IndexChanges::Keys(BTreeSet::new())
        })
    }

    fn note(&mut self, key: &[u8], keys_len: u64) {
        match self.changes() {
            IndexChanges::Keys(keys) if keys.len() < CHANGED_MAX.max((keys_len / CHANGED_SHARE) as usize) => {
                _ = keys.insert(key.into());
            }
            changes => *changes = IndexChanges::All,
        }
    }

    fn bytes(&self) -> u64 {
        (self.bytes + (self.taken_keys + self.new_keys) * self.key_bytes).max(0) as u64
    }
}

impl Partition {
    /// Notes changes for these indexes from now on. For a new one, all keys count as changed.
    pub fn set_indexes(&mut self, id: PartitionId, all: &[Arc<IndexedKeys>]) {
        self.indexed.retain(|it| all.iter().any(|keys| Arc::ptr_eq(keys, &it.keys)));
        for keys in all {
            if self.indexed_mut(keys).is_none() {
                let mut new = Indexed {
                    keys: Arc::clone(keys),
                    partition: id,
                    changes: None,
                    documents: 0,
                    bytes: 0,
                    key_bytes: 0,
                    taken_keys: 0,
                    new_keys: 0,
                };
                *new.changes() = IndexChanges::All;
                self.indexed.push(new);
            }
        }
        self.refresh_write_path();
    }

    /// What has changed since the last call.
    pub fn take_index_changes(&mut self, keys: &Arc<IndexedKeys>) -> Option<IndexChanges> {
        let indexed = self.indexed_mut(keys)?;
        indexed.taken_keys += std::mem::take(&mut indexed.new_keys);
        indexed.changes.take()
    }

    /// The index has so much memory for this partition's `documents`. It has worked through the changes that it took,
    /// except for new keys if it `is_scanning`.
    pub fn set_index_bytes(
        &mut self,
        keys: &Arc<IndexedKeys>,
        bytes: i64,
        documents: i64,
        is_scanning: bool,
    ) {
        // Keys of other types may have the prefix too.
        let candidates = if keys.has(b"") { self.len(keys.db) as i64 } else { 0 };
        if let Some(indexed) = self.indexed_mut(keys) {
            let left = if is_scanning { indexed.taken_keys - (documents - indexed.documents) } else { 0 };
            (indexed.documents, indexed.bytes, indexed.taken_keys) = (documents, bytes, left.max(0));
            indexed.key_bytes = bytes / documents.max(candidates).max(1);
        }
    }

    /// The memory of the indexes of one database, or of all.
    #[inline]
    pub(super) fn search_bytes(&self, db: Option<u8>) -> u64 {
        self.indexed.iter().filter(|it| db.is_none_or(|db| it.keys.db == db)).map(Indexed::bytes).sum()
    }

    #[inline(never)]
    pub(super) fn note_for_indexes(&mut self, db: u8, key: &[u8], len_before: u64) {
        let len = self.len(db);
        for indexed in self.indexed.iter_mut().filter(|it| it.keys.db == db && it.keys.has(key)) {
            indexed.note(key, len);
            indexed.new_keys += len as i64 - len_before as i64;
        }
    }

    /// All keys of a database have been replaced.
    pub(super) fn reset_indexes(&mut self, db: u8) {
        for indexed in self.indexed.iter_mut().filter(|it| it.keys.db == db) {
            *indexed.changes() = IndexChanges::All;
            (indexed.documents, indexed.bytes, indexed.taken_keys, indexed.new_keys) = (0, 0, 0, 0);
        }
    }

    /// An invalidation hides keys long before it changes them.
    #[cold]
    pub(super) fn note_hidden_for_indexes(&mut self, invalidation: &Effect<'_>) {
        let (db, mut all) = (invalidation.db(), std::mem::take(&mut self.indexed));
        let is_concerned = |keys: &IndexedKeys| match *invalidation {
            Effect::RemovePrefix { prefix, .. } => {
                keys.has(prefix) || keys.prefixes.iter().any(|it| it.as_bytes().starts_with(prefix))
            }
            _ => true,
        };
        for indexed in
            all.iter_mut().filter(|it| it.keys.db == db && self.len(db) > 0 && is_concerned(&it.keys))
        {
            let Some(mut keys) = self.keys_hit_among(invalidation, CHANGED_MAX as u64) else {
                *indexed.changes() = IndexChanges::All;
                continue;
            };
            keys.retain(|key| indexed.keys.has(key));
            keys.into_iter().for_each(|key| indexed.note(key, self.len(db)));
        }
        self.indexed = all;
    }

    fn indexed_mut(&mut self, keys: &Arc<IndexedKeys>) -> Option<&mut Indexed> {
        self.indexed.iter_mut().find(|it| Arc::ptr_eq(keys, &it.keys))
    }
}
