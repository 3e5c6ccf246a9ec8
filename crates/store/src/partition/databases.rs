//! The databases of a partition. Those that were never written cost neither memory nor time.

use crate::database::Database;
use crate::defrag::{DefragCursor, Mover, Relocate, Relocated, Selection};
use stdx::DatabaseSet;
use stdx::limits::DATABASES_DEFAULT;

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

/// The default databases are found by index, and the others by binary search.
#[derive(Debug, Default)]
#[repr(C)]
pub(super) struct Databases {
    low: [Slot; DATABASES_DEFAULT as usize],
    /// No slot of `low` from this one on was ever filled.
    low_end: u8,
    /// Sorted by number.
    high: Vec<(u8, Slot)>,
    /// Those that were ever allocated.
    used: DatabaseSet,
}

impl Databases {
    #[inline]
    pub(super) fn get(&self, db: u8) -> Option<&Database> {
        match self.low.get(usize::from(db)) {
            Some(slot) => slot.as_deref(),
            None => self.high[self.search(db).ok()?].1.as_deref(),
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
        if usize::from(db) < self.low.len() {
            self.low_end = self.low_end.max(db + 1);
        } else if let Err(at) = self.search(db) {
            self.high.insert(at, (db, None));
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
    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = &Database> {
        let low = self.low.iter().take(usize::from(self.low_end));
        low.chain(self.high.iter().map(|(_, slot)| slot)).filter_map(Option::as_deref)
    }

    #[inline]
    fn slot(&mut self, db: u8) -> Option<&mut Slot> {
        if usize::from(db) < self.low.len() {
            return self.low.get_mut(usize::from(db));
        }
        let at = self.search(db).ok()?;
        Some(&mut self.high[at].1)
    }

    #[cold]
    fn search(&self, db: u8) -> Result<usize, usize> {
        self.high.binary_search_by_key(&db, |(number, _)| *number)
    }
}
