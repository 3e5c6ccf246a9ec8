//! The databases of a partition. Those that were never written cost neither memory nor time.
//!
//! Totals are kept, so that a write costs the same beside hundreds of stores. Only one database is *open* for changes
//! at a time; the sums cover all others.

use crate::database::Database;
use crate::defrag::{DefragCursor, Mover, Relocate, Relocated, Selection};
use stdx::limits::DATABASES_DEFAULT;
use stdx::{DatabaseSet, Wall};

type Slot = Option<Box<Database>>;

impl super::Partition {
    /// Moves blocks from `at` on, for about as long as copying `budget` bytes takes. Returns what it moved,
    /// and where to resume unless it has finished.
    pub fn defragment(
        &mut self,
        at: DefragCursor,
        budget: usize,
        selection: Selection,
    ) -> (Relocated, Option<DefragCursor>) {
        let mut mover = Mover::new(at, budget, selection);
        mover.each(2, |mover, part| match part {
            0 => self.staged.iter_mut().for_each(|staged| staged.relocate_databases(mover)),
            _ => self.relocate_databases(mover),
        });
        mover.finish()
    }

    fn relocate_databases(&mut self, mover: &mut Mover) {
        mover.walk(|mover, position| {
            let db = self.used_databases().find(|db| u128::from(*db) >= *position)?;
            *position = db.into();
            if let Some(database) = self.databases.get_mut(db) {
                database.relocate(mover);
            }
            Some(*position + 1)
        });
    }

    /// Frees the tables that have no key. No undo log may hold changes.
    pub fn free_empty_tables(&mut self) {
        for db in self.used_databases() {
            if self.len(db) == 0 {
                self.databases.take(db);
            }
        }
    }
}

/// The default databases lie in the partition itself.
#[derive(Debug, Default)]
#[repr(C)]
pub(super) struct Databases {
    open: u8,
    low: [Slot; DATABASES_DEFAULT as usize],
    /// The others, up to the last that was ever allocated.
    high: Vec<Slot>,
    /// Those that were ever allocated, and those that were open since [`Databases::take_changed`].
    used: DatabaseSet,
    changed: DatabaseSet,
    /// Of all but the open one: memory, keys, and a lower bound on [`Database::next_due`].
    closed_bytes: usize,
    closed_len: u64,
    closed_due: Option<Wall>,
}

impl Databases {
    #[inline]
    pub(super) fn get(&self, db: u8) -> Option<&Database> {
        match self.low.get(usize::from(db)) {
            Some(slot) => slot.as_deref(),
            None => self.high.get(usize::from(db) - self.low.len())?.as_deref(),
        }
    }

    #[inline]
    pub(super) fn get_mut(&mut self, db: u8) -> Option<&mut Database> {
        self.slot(db)?.as_deref_mut()
    }

    #[inline]
    pub(super) fn get_or_create(&mut self, db: u8, hash_seed: u64) -> &mut Database {
        if self.get(db).is_none() {
            return self.create(db, hash_seed);
        }
        self.get_mut(db).expect("it was just seen")
    }

    #[cold]
    fn create(&mut self, db: u8, hash_seed: u64) -> &mut Database {
        self.insert(db, Box::new(Database::new(hash_seed)))
    }

    pub(super) fn insert(&mut self, db: u8, database: Box<Database>) -> &mut Database {
        self.used.insert(db);
        let high_len = (usize::from(db) + 1).saturating_sub(self.low.len());
        if high_len > self.high.len() {
            self.high.reserve_exact(high_len - self.high.len());
            self.high.resize_with(high_len, || None);
        }
        self.slot(db).expect("it was just made").insert(database)
    }

    pub(super) fn take(&mut self, db: u8) -> Slot {
        self.slot(db)?.take()
    }

    pub(super) fn used(&self) -> DatabaseSet {
        self.used
    }

    /// Those that are allocated.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Database> {
        self.used.iter().filter_map(|db| self.get(db))
    }

    /// The memory of all.
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.closed_bytes + self.get(self.open).map_or(0, Database::bytes)
    }

    /// Their keys.
    #[inline]
    pub(super) fn len(&self) -> u64 {
        self.closed_len + self.get(self.open).map_or(0, |it| it.table().len())
    }

    /// A lower bound on the expiry times of their keys and hash fields.
    #[inline]
    pub(super) fn next_due(&self) -> Option<Wall> {
        self.closed_due.into_iter().chain(self.get(self.open).and_then(Database::next_due)).min()
    }

    /// Raises that bound to those of the databases.
    pub(super) fn renew_due(&mut self) {
        let closed = self.used.iter().filter(|db| *db != self.open);
        self.closed_due = closed.filter_map(|db| self.get(db)?.next_due()).min();
    }

    /// Those that may have changed since the last call.
    pub(super) fn take_changed(&mut self) -> DatabaseSet {
        self.changed.insert(self.open);
        std::mem::take(&mut self.changed)
    }

    #[inline]
    fn slot(&mut self, db: u8) -> Option<&mut Slot> {
        if db != self.open {
            self.reopen(db);
        }
        match usize::from(db).checked_sub(self.low.len()) {
            None => self.low.get_mut(usize::from(db)),
            Some(at) => self.high.get_mut(at),
        }
    }

    #[cold]
    fn reopen(&mut self, db: u8) {
        let (bytes, len) = self.get(db).map_or((0, 0), |it| (it.bytes(), it.table().len()));
        (self.closed_bytes, self.closed_len, self.closed_due) =
            (self.bytes() - bytes, self.len() - len, self.next_due());
        self.changed.insert(self.open);
        self.open = db;
    }
}
