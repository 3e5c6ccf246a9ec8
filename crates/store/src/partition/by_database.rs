//! What the rules of a store need of one database: its size, its default TTL, and its keys as effects.

use super::Partition;
use super::hash_range::{place, place_of};
use crate::table::POSITIONS;
use effect::RecordBuilder;
use stdx::stores::Stores;
use stdx::{Cursor, DatabaseSet, Wall};

impl Partition {
    /// Memory of a database's keys and values. Spare capacity of its tables is left out: eviction cannot
    /// free that, and it depends on the number of partitions.
    pub fn data_bytes(&self, db: u8) -> u64 {
        self.bytes_without_indexes(db) + self.search_bytes(Some(db))
    }

    /// The part of [`Partition::data_bytes`] that compression has an effect on.
    pub fn bytes_without_indexes(&self, db: u8) -> u64 {
        self.database(db).map_or(0, |database| database.data_bytes())
    }

    /// The databases whose [`Partition::data_bytes`] may have changed since the last call.
    pub fn take_changed_databases(&mut self) -> DatabaseSet {
        let mut changed = self.databases.take_changed();
        self.indexed.bytes.iter().for_each(|(db, _)| changed.insert(*db));
        changed
    }

    /// Remembers the TTLs of these stores for commands to look up. [`Partition::apply`] ignores them.
    pub fn set_default_ttls(&mut self, stores: &Stores, are_marked: bool) {
        self.marks_default_ttls = are_marked;
        let ttls = stores.iter().map(|store| (store.db, store.rules.ttl_seconds));
        self.default_ttls = ttls.filter(|(_, seconds)| *seconds > 0).collect();
        self.has_default_ttls = !self.default_ttls.is_empty();
    }

    /// Whether any database has a default TTL.
    #[inline(always)]
    pub fn has_default_ttls(&self) -> bool {
        self.has_default_ttls
    }

    /// Whether keys that get one are marked by an attribute, which all nodes have to know.
    pub fn marks_default_ttls(&self) -> bool {
        self.marks_default_ttls
    }

    /// When a key expires that is written now without a TTL.
    pub fn default_deadline(&self, db: u8, now: Wall) -> Option<Wall> {
        let (_, seconds) = self.default_ttls.iter().find(|(other, _)| *other == db)?;
        Some(Wall(now.0.saturating_add(seconds.saturating_mul(1_000)).min(i64::MAX.unsigned_abs())))
    }

    /// Pushes about `bytes_max` of a database's keys, each whole, from position `from` (at first 0).
    /// Returns where to resume, if anywhere.
    pub fn copy_database(&self, db: u8, from: u64, bytes_max: usize, out: &mut RecordBuilder) -> Option<u64> {
        let (from, end) = (place(db, from), place(db, POSITIONS));
        let to = self.hash_range(from, end, usize::MAX, bytes_max, 0).to;
        self.snapshot_range(from, to, out);
        (to < end).then_some(to % POSITIONS)
    }

    /// The position of a key in the order of [`Partition::copy_database`].
    pub fn position_of(&self, key: &[u8]) -> u64 {
        place_of(0, self.hash(key))
    }

    /// Moves a cursor of [`Partition::copy_piece`] past these databases, if it is in one of them.
    pub fn skip_databases(&self, mut cursor: Cursor, skipped: DatabaseSet) -> Cursor {
        cursor.part = cursor.part.filter(|part| !skipped.contains(part.db));
        while cursor.part.is_none()
            && let Some((db, ..)) = self.database_from(cursor.place).filter(|(db, ..)| skipped.contains(*db))
        {
            cursor.place = place(db, POSITIONS);
        }
        cursor
    }
}
