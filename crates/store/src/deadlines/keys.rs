//! From a ticket of the expiry index to its key.

use crate::key_record::{KeyRecord, Object};
use crate::segment::mark_of;
use crate::table::Table;
use stdx::Wall;
use stdx::hash::hash64;

/// The keys as the expiry index sees them.
#[derive(Clone, Copy)]
pub(crate) struct Keys<'a> {
    pub(crate) table: &'a Table<Object>,
    pub(crate) hash_seed: u64,
}

impl<'a> Keys<'a> {
    /// The records with this mark whose ticket is in `start..end`, with their expiry times and hashes. There
    /// is one, unless marks collide.
    pub(crate) fn with_mark(
        self,
        mark: u32,
        start: (Wall, u32),
        end: Option<(Wall, u32)>,
    ) -> impl Iterator<Item = (&'a KeyRecord, Wall, u64)> {
        self.table.with_tag_of(mark).filter_map(move |record| {
            let at = record.due_at()?;
            if (at, mark) < start || end.is_some_and(|end| (at, mark) >= end) {
                return None;
            }
            let hash = hash64(self.hash_seed, record.key());
            (mark_of(hash) == mark).then_some((record, at, hash))
        })
    }

    /// Prefetches the records of these marks.
    pub(crate) fn prefetch(self, marks: &[u32]) {
        for &mark in marks {
            self.table.segment(mark).prefetch_home(mark);
        }
        for &mark in marks {
            self.table.segment(mark).prefetch_record(mark);
        }
    }

    /// Every key with a TTL, with its expiry time and hash.
    pub(crate) fn all(self) -> impl Iterator<Item = (&'a KeyRecord, Wall, u64)> {
        self.table.iter().filter_map(move |it| Some((it, it.due_at()?, hash64(self.hash_seed, it.key()))))
    }

    /// The tickets that an index should hold.
    pub(crate) fn tickets(self) -> impl Iterator<Item = (Wall, u32)> {
        self.all().map(|(_, at, hash)| (at, mark_of(hash)))
    }
}
