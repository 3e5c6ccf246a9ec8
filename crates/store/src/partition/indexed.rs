//! What search indexes need of a partition: which of their keys have changed, and a place to count their memory.
//!
//! A write only notes its key. The index reads the key later, so no writer waits for an index.

mod prefixes;

pub use self::prefixes::IndexTable;
use super::Partition;
use crate::Locator;
use effect::Effect;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use stdx::PartitionId;

/// Beyond so many changed keys, and this share of all, the index reads the whole partition again.
const CHANGED_MAX: usize = 512;
const CHANGED_SHARE: u64 = 4;

/// The keys of one index. All partitions of a node share it.
#[derive(Debug)]
pub struct IndexedKeys {
    /// That of the index.
    pub id: u64,
    /// Their database.
    pub db: u8,
    /// They begin with one of these.
    pub prefixes: Vec<String>,
    /// They are JSON documents, or else hashes.
    pub is_json: bool,
    /// The partitions that have [`IndexChanges`].
    pub changed: Mutex<Vec<PartitionId>>,
    /// Told when those get their first.
    pub news: Arc<IndexNews>,
}

/// The indexes of a node that may have work.
#[derive(Debug, Default)]
pub struct IndexNews {
    /// Their ids.
    pub ids: Mutex<BTreeSet<u64>>,
    /// Set with each [`IndexNews::add`].
    pub is_fresh: AtomicBool,
}

impl IndexNews {
    /// Adds one.
    pub fn add(&self, id: u64) {
        self.ids.lock().insert(id);
        self.is_fresh.store(true, Relaxed);
    }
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

/// A partition's parts of all indexes.
#[derive(Debug, Default)]
pub(super) struct Indexes {
    /// With the id of the partition; `None` without indexes.
    table: Option<(Arc<IndexTable>, PartitionId)>,
    /// By id. An index that has neither keys nor changes here has none.
    all: BTreeMap<u64, Indexed>,
    /// Their memory for each database that has had any.
    pub(super) bytes: Vec<(u8, u64)>,
}

/// A key that is about to change, and may be in an index: its [`Partition::is_json`].
#[derive(Clone, Copy)]
pub(super) struct Covered(Option<bool>);

impl Indexes {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.table.is_none()
    }

    /// A string is in no index, so it matters only where it may replace a document.
    #[inline(always)]
    pub(super) fn may_concern(&self, effect: &Effect<'_>) -> bool {
        !self.is_empty() && !(matches!(effect, Effect::SetString { .. }) && self.all.is_empty())
    }

    /// Changes one, which may be new, and counts its memory again.
    fn change<T>(
        &mut self,
        keys: &Arc<IndexedKeys>,
        partition: PartitionId,
        change: impl FnOnce(&mut Indexed) -> T,
    ) -> T {
        let indexed = self.all.entry(keys.id).or_insert_with(|| {
            let (changes, documents, bytes, key_bytes, taken_keys, new_keys) = Default::default();
            Indexed {
                keys: Arc::clone(keys),
                partition,
                changes,
                documents,
                bytes,
                key_bytes,
                taken_keys,
                new_keys,
            }
        });
        let (before, result, after) = (indexed.bytes(), change(indexed), indexed.bytes());
        self.recount(keys.db, before, after);
        result
    }

    fn recount(&mut self, db: u8, before: u64, after: u64) {
        match self.bytes.iter_mut().find(|it| it.0 == db) {
            Some((_, sum)) => *sum = *sum - before + after,
            None => self.bytes.push((db, after)),
        }
    }

    /// `None` once the index has been dropped.
    fn partition_for(&self, keys: &IndexedKeys) -> Option<PartitionId> {
        self.table.as_ref().filter(|(table, _)| table.has(keys.id)).map(|it| it.1)
    }
}

/// A partition's part of one index.
#[derive(Debug)]
struct Indexed {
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
    fn changes(&mut self) -> &mut IndexChanges {
        self.changes.get_or_insert_with(|| {
            let mut changed = self.keys.changed.lock();
            changed.push(self.partition);
            if changed.len() == 1 {
                self.keys.news.add(self.keys.id);
            }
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
    /// Notes changes for the indexes of this table from now on. For the `added` ones, all keys count as changed.
    pub fn set_indexes(&mut self, id: PartitionId, table: &Arc<IndexTable>, added: &[Arc<IndexedKeys>]) {
        let dropped: Vec<_> = self.indexed.all.extract_if(.., |id, _| !table.has(*id)).collect();
        dropped.into_iter().for_each(|(_, it)| self.indexed.recount(it.keys.db, it.bytes(), 0));
        self.indexed.table = (!table.indexes().is_empty()).then(|| (Arc::clone(table), id));
        added.iter().for_each(|keys| self.reset_index(keys, id));
    }

    /// What has changed since the last call.
    pub fn take_index_changes(&mut self, keys: &Arc<IndexedKeys>) -> Option<IndexChanges> {
        let indexed = self.indexed.all.get_mut(&keys.id)?;
        indexed.taken_keys += std::mem::take(&mut indexed.new_keys);
        indexed.changes.take()
    }

    /// About how many keys have changed for any one index; `None` if it has to read them all.
    pub fn index_changes_len(&self) -> Option<usize> {
        self.indexed.all.values().try_fold(0, |most, indexed| match &indexed.changes {
            Some(IndexChanges::Keys(keys)) => Some(keys.len().max(most)),
            changes => changes.is_none().then_some(most),
        })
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
        let Some(partition) = self.indexed.partition_for(keys) else { return };
        let is_unused = self.indexed.change(keys, partition, |indexed| {
            let left = if is_scanning { indexed.taken_keys - (documents - indexed.documents) } else { 0 };
            (indexed.documents, indexed.bytes, indexed.taken_keys) = (documents, bytes, left.max(0));
            indexed.key_bytes = bytes / documents.max(1);
            !is_scanning && documents == 0 && indexed.changes.is_none() && indexed.bytes() == 0
        });
        if is_unused {
            self.indexed.all.remove(&keys.id);
        }
    }

    /// The memory of the indexes of one database, or of all.
    #[inline]
    pub(super) fn search_bytes(&self, db: Option<u8>) -> u64 {
        self.indexed.bytes.iter().filter(|it| db.is_none_or(|db| it.0 == db)).map(|it| it.1).sum()
    }

    /// `None` if no index has a prefix that begins like the key.
    #[inline]
    pub(super) fn covered(&self, db: u8, key: &[u8], at: Locator) -> Option<Covered> {
        self.indexed.table.as_ref()?.0.may_have(key).then(|| Covered(self.is_json(db, key, at)))
    }

    /// After the change.
    #[inline(never)]
    pub(super) fn note_for_indexes(&mut self, db: u8, key: &[u8], at: Locator, Covered(before): Covered) {
        let after = self.is_json(db, key, at);
        let Some((table, partition)) = self.indexed.table.take_if(|_| before.or(after).is_some()) else {
            return;
        };
        let len = self.len(db);
        for keys in table.indexes_of(db, key).filter(|keys| [before, after].contains(&Some(keys.is_json))) {
            self.indexed.change(keys, partition, |indexed| {
                indexed.note(key, len);
                indexed.new_keys +=
                    i64::from(after == Some(keys.is_json)) - i64::from(before == Some(keys.is_json));
            });
        }
        self.indexed.table = Some((table, partition));
    }

    /// Whether a stored key is a JSON document or a hash; `None` if it is neither.
    #[inline(never)]
    fn is_json(&self, db: u8, key: &[u8], at: Locator) -> Option<bool> {
        let database = self.database(db)?;
        let record = database.table().find(at, key).filter(|record| record.string().is_none())?;
        match crate::EntryRef::new(database, record, stdx::Wall(0)).type_name() {
            "hash" => Some(false),
            name => (name == "ReJSON-RL").then_some(true),
        }
    }

    /// All keys of a database have been replaced.
    pub(super) fn reset_indexes(&mut self, db: u8) {
        let Some((table, partition)) = self.indexed.table.clone() else { return };
        table
            .indexes()
            .iter()
            .filter(|keys| keys.db == db)
            .for_each(|keys| self.reset_index(keys, partition));
    }

    fn reset_index(&mut self, keys: &Arc<IndexedKeys>, partition: PartitionId) {
        if self.len(keys.db) > 0 || self.indexed.all.contains_key(&keys.id) {
            self.indexed.change(keys, partition, |indexed| {
                *indexed.changes() = IndexChanges::All;
                (indexed.documents, indexed.bytes, indexed.taken_keys, indexed.new_keys) = (0, 0, 0, 0);
            });
        }
    }

    /// An invalidation hides keys long before it changes them.
    #[cold]
    pub(super) fn note_hidden_for_indexes(&mut self, invalidation: &Effect<'_>) {
        let (db, mut all) = (invalidation.db(), std::mem::take(&mut self.indexed.all));
        let is_concerned = |keys: &IndexedKeys| match *invalidation {
            Effect::RemovePrefix { prefix, .. } => {
                keys.has(prefix) || keys.prefixes.iter().any(|it| it.as_bytes().starts_with(prefix))
            }
            _ => true,
        };
        for indexed in
            all.values_mut().filter(|it| it.keys.db == db && self.len(db) > 0 && is_concerned(&it.keys))
        {
            let Some(mut keys) = self.keys_hit_among(invalidation, CHANGED_MAX as u64) else {
                *indexed.changes() = IndexChanges::All;
                continue;
            };
            keys.retain(|key| indexed.keys.has(key));
            keys.into_iter().for_each(|key| indexed.note(key, self.len(db)));
        }
        self.indexed.all = all;
    }
}
