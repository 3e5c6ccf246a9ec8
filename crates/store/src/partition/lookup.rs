//! The look-up of a key. However a read finds the record, alone or in a [batch](super::batch),
//! [`Partition::resolve`] decides what it gets.

use super::Partition;
use crate::access::{Moment, seconds_of};
use crate::database::Database;
use crate::key_record::KeyRecord;
use crate::{EntryRef, Locator};
use stdx::Wall;

/// What the look-ups of one client have in common.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    /// The database that it has selected.
    pub db: u8,
    /// Whether a look-up counts as a use of the key.
    pub touch: bool,
    /// The time of its commands.
    pub now: Wall,
}

impl Partition {
    /// Looks a key up. One that has expired or was invalidated is not there.
    #[inline(always)]
    pub fn look_up(&self, reader: Reader, key: &[u8], at: Locator) -> Option<EntryRef<'_>> {
        let found =
            self.database(reader.db).and_then(|database| Some((database, database.table().find(at, key)?)));
        self.resolve(reader, at.hash(), found, |entry| entry)
    }

    /// [`Partition::look_up`], counting the use.
    #[inline(always)]
    pub fn get(&self, db: u8, key: &[u8], at: impl Into<Locator>, now: Wall) -> Option<EntryRef<'_>> {
        self.look_up(Reader { db, touch: true, now }, key, at.into())
    }

    /// [`Partition::look_up`], without counting the use.
    #[inline]
    pub fn peek(&self, db: u8, key: &[u8], at: impl Into<Locator>, now: Wall) -> Option<EntryRef<'_>> {
        self.look_up(Reader { db, touch: false, now }, key, at.into())
    }

    /// Turns what the table has for a key into a hit or a miss, and passes that to `answer`.
    #[inline(always)]
    pub(super) fn resolve<'p, T>(
        &'p self,
        reader: Reader,
        hash: u64,
        found: Option<(&'p Database, &'p KeyRecord)>,
        answer: impl FnOnce(Option<EntryRef<'p>>) -> T,
    ) -> T {
        let Reader { db, touch, now } = reader;
        let found = found.filter(|(_, record)| self.shows(db, record, now));
        let answered = answer(found.map(|(database, record)| EntryRef::new(database, record, now)));
        // Done last: reading a whole header right after a partial write to it is slow.
        if touch {
            self.note_use(db, hash, found.map(|(_, record)| record), now);
        }
        answered
    }

    /// How many look-ups have counted as a use. It wraps around.
    pub fn look_ups(&self) -> u32 {
        self.look_ups.get()
    }

    /// Whether a key has expired or was invalidated, but has not been removed yet.
    pub fn is_overdue(&self, db: u8, key: &[u8], at: Locator, now: Wall) -> bool {
        let record = self.database(db).and_then(|database| database.table().find(at, key));
        record.is_some_and(|record| !self.shows(db, record, now))
    }

    /// First prefetch stage for an upcoming look-up: prefetches the key's home slot and returns its location.
    #[inline(always)]
    pub fn prefetch_place(&self, db: u8, hash: u64) -> Locator {
        match self.database(db) {
            Some(database) => database.table().prefetch_home(hash),
            None => hash.into(),
        }
    }

    /// Second stage, some time later, with the result of the first: prefetches the record and locates it.
    #[inline(always)]
    pub fn prefetch_entry(&self, db: u8, place: Locator) -> Locator {
        match self.database(db) {
            Some(database) => database.table().prefetch_record(place),
            None => place,
        }
    }

    /// Records a read of a key; `record` is `None` on a miss.
    #[inline(always)]
    pub(super) fn note_use(&self, db: u8, hash: u64, record: Option<&KeyRecord>, now: Wall) {
        self.look_ups.set(self.look_ups.get().wrapping_add(1));
        let moment = match self.hooks.of(db) {
            None => Moment::plain(seconds_of(now)),
            Some(hooks) => hooks.read_at(db, hash, record.is_some(), seconds_of(now)),
        };
        if let Some(record) = record {
            // The hash is random enough; the counter makes uses of one key differ.
            let noise = ((self.next_noise() ^ hash).wrapping_mul(0xbf58_476d_1ce4_e5b9) >> 32) as u32;
            record.set_access(record.access().touched(moment, noise));
        }
    }
}
