//! One database of a partition: its table, its expiry index, and the memory count of its records.
//!
//! The three change together, and only here. Data that is slow to free is returned to the caller.

mod attributes;
mod compressed;
mod compression;
mod extras;

pub(crate) use self::attributes::{LATEST, SavedAttributes};
use self::compressed::CompressedValues;
pub(crate) use self::compressed::SavedValue;
pub(crate) use self::compression::{RECODE_COST, Recoder, VISIT_COST, Written};
use self::extras::Extras;
use crate::access::{Access, Moment};
use crate::collection::Change;
use crate::deadlines::{Deadlines, Keys, SEARCHED_KEYS_MAX};
use crate::defrag::{Mover, Relocate};
use crate::eviction::Token;
use crate::hash::ExpiringHash;
use crate::key_record::{self, KeyRecord, Object, expiring_hash, filter_mut, next_field_deadline};
use crate::labels::Labels;
use crate::memory::allocation_bytes;
use crate::remains::Remains;
use crate::segment::mark_of;
use crate::table::Table;
use crate::{Filter, FilterTotals, Locator, StringRef};
use effect::{INVALIDATED, Kind};
use stdx::Wall;
use stdx::hash::hash64;

const _: () = assert!(size_of::<Database>() == 128, "a node may have tens of thousands");

/// Keys, values and expiry times of one database.
// The table starts on a cache line.
#[derive(Debug)]
#[repr(C, align(64))]
pub(crate) struct Database {
    table: Table<Object>,
    hash_seed: u64,
    record_bytes: usize,
    compressed: Option<Box<CompressedValues>>,
    deadlines: Deadlines,
    labels: Option<Box<Labels>>,
    extras: Extras,
    /// Keys that have been added since the last flush, modulo its range.
    pub(crate) inserts: u32,
    /// Writes under a compressor that the node does not know of yet.
    pub(crate) writes: u16,
    /// Values in a row that did not compress, and beyond their limit the writes since the last attempt.
    failures: u8,
}

impl Database {
    /// An empty one whose keys are hashed under `hash_seed`.
    pub(crate) fn new(hash_seed: u64) -> Database {
        Database {
            table: Table::smallest(),
            hash_seed,
            record_bytes: 0,
            deadlines: Deadlines::default(),
            labels: None,
            extras: Extras::default(),
            inserts: 0,
            compressed: None,
            writes: 0,
            failures: 0,
        }
    }

    #[inline]
    pub(crate) fn table(&self) -> &Table<Object> {
        &self.table
    }

    pub(crate) fn deadlines(&self) -> &Deadlines {
        &self.deadlines
    }

    pub(crate) fn filters(&self) -> FilterTotals {
        self.extras.get().map(|it| it.filters).unwrap_or_default()
    }

    /// The sum of the expiry times, in milliseconds.
    pub(crate) fn expiry_time_sum(&self) -> u128 {
        self.deadlines.sum(Keys { table: &self.table, hash_seed: self.hash_seed })
    }

    /// A lower bound on the expiry times of its keys and hash fields; `None` if none has one.
    #[inline]
    pub(crate) fn next_due(&self) -> Option<Wall> {
        match (self.deadlines.bound(), self.extras.get().and_then(|it| it.field_deadlines.first())) {
            (Some(keys), Some(fields)) => Some(keys.min(fields)),
            (keys, fields) => keys.or(fields),
        }
    }

    /// Only for updating access data.
    #[inline(always)]
    pub(crate) fn find_mut(&mut self, at: Locator, key: &[u8]) -> Option<&mut KeyRecord> {
        self.table.find_mut(at, key)
    }

    /// The record that a token leads to, and the hash of its key.
    pub(crate) fn find_token(&self, token: Token) -> Option<(&KeyRecord, u64)> {
        let mut records = self.table.with_tag_of(token.mark());
        records.find_map(|record| {
            let hash = hash64(self.hash_seed, record.key());
            token.is_of(hash).then_some((record, hash))
        })
    }

    /// Like `find_token`, only for updating access data.
    pub(crate) fn find_token_mut(&mut self, token: Token) -> Option<&mut KeyRecord> {
        let hash_seed = self.hash_seed;
        self.table.find_where(token.mark(), |record| token.is_of(hash64(hash_seed, record.key())))
    }

    /// Total memory, including the struct itself.
    pub(crate) fn bytes(&self) -> usize {
        allocation_bytes(size_of::<Database>())
            + self.table.bytes()
            + self.deadlines.bytes()
            + self.record_bytes
            + self.labels().map_or(0, Labels::bytes)
            + self.extras.bytes()
    }

    /// Memory of the records, with their tags, their slots and their tickets in the expiry index.
    pub(crate) fn data_bytes(&self) -> u64 {
        let slot = crate::segment::SLOT_BYTES as u64;
        let ticket = crate::deadlines::TICKET_BYTES as u64;
        let labels = self.labels().filter(|_| self.table.len() > 0).map_or(0, Labels::bytes);
        (self.record_bytes + labels) as u64 + self.table.len() * slot + self.deadlines.len() * ticket
    }

    /// Sets a whole value; returns the old record if its allocation could not be reused.
    #[inline]
    pub(crate) fn set(
        &mut self,
        at: Locator,
        key: &[u8],
        value: &[u8],
        expire_at: Option<Wall>,
        now: Moment,
    ) -> Option<KeyRecord> {
        let value = StringRef::of(value);
        let Some(record) = self.table.find_mut(at, key) else {
            self.insert(at.mark(), KeyRecord::new(key, value, expire_at, Access::begun(now)));
            return None;
        };
        let deadline = record.due_at();
        let expired_at = record.expire_at();
        record.set_access(record.access().at(now));
        if let Some(values) = &mut self.compressed {
            // A compressed hash may be overwritten in place.
            if record.frame().is_some() {
                self.extras.remove_record(record);
            }
            values.remove(record);
        }
        let former = record.set(value, expire_at);
        if let Some(former) = &former {
            self.record_bytes = self.record_bytes - former.bytes() + record.bytes();
            self.extras.remove_record(former);
            self.unlabel(at.mark(), former);
        }
        self.move_deadline(at.mark(), deadline, expire_at);
        self.count_invalidated(expired_at, expire_at);
        former
    }

    /// Overwrites part of a value; a missing key counts as empty.
    pub(crate) fn splice(&mut self, at: Locator, key: &[u8], offset: usize, part: &[u8], now: Moment) {
        self.decompress(at, key);
        let Some(record) = self.table.find_mut(at, key) else {
            let mut record = KeyRecord::new(key, StringRef::raw(b""), None, Access::begun(now));
            record.splice(offset, part);
            self.insert(at.mark(), record);
            return;
        };
        let bytes = record.bytes();
        record.set_access(record.access().at(now));
        record.splice(offset, part);
        self.record_bytes = self.record_bytes - bytes + record.bytes();
    }

    /// Sets a non-string value to the record that `make` builds from the access data; returns the old one.
    pub(crate) fn set_record(
        &mut self,
        at: Locator,
        key: &[u8],
        now: Moment,
        make: impl FnOnce(Access) -> KeyRecord,
    ) -> Option<KeyRecord> {
        let Some(record) = self.table.find_mut(at, key) else {
            let record = make(Access::begun(now));
            self.extras.add_record(&record);
            self.insert(at.mark(), record);
            return None;
        };
        let deadline = record.due_at();
        let expired_at = record.expire_at();
        let new = make(record.access().at(now));
        let expire_at = new.expire_at();
        let former = record.replace(new);
        self.extras.remove_record(&former);
        self.extras.add_record(record);
        self.record_bytes = self.record_bytes - former.bytes() + record.bytes();
        self.move_deadline(at.mark(), deadline, expire_at);
        self.count_invalidated(expired_at, expire_at);
        self.unlabel(at.mark(), &former);
        self.uncount(&former);
        Some(former)
    }

    /// Changes a collection; one of another kind is left as it is, and a missing one is created if the change
    /// adds to it. Data to be freed goes to `remains`.
    pub(crate) fn change_collection(
        &mut self,
        at: Locator,
        key: &[u8],
        kind: Kind,
        change: Change<'_>,
        now: Moment,
        remains: &mut Vec<Remains>,
    ) {
        self.decompress(at, key);
        let Some(record) = self.table.find_mut(at, key) else {
            if change.makes(kind) {
                let mut record = KeyRecord::of_packed(key, kind, &[], None, Access::begun(now));
                key_record::change_collection(&mut record, kind, change, self.hash_seed, remains);
                self.insert(at.mark(), record);
            }
            return;
        };
        let bytes = record.bytes();
        let due = next_field_deadline(record);
        record.set_access(record.access().at(now));
        key_record::change_collection(record, kind, change, self.hash_seed, remains);
        if next_field_deadline(record) != due {
            self.extras.change(|it| it.field_deadlines.change(key, due, next_field_deadline(record)));
        }
        self.record_bytes = self.record_bytes - bytes + record.bytes();
    }

    /// Changes a filter; `None` if the key holds none.
    pub(crate) fn change_filter<T>(
        &mut self,
        at: Locator,
        key: &[u8],
        now: Moment,
        change: impl FnOnce(&mut Filter) -> T,
    ) -> Option<T> {
        let record = self.table.find_mut(at, key)?;
        let bytes = record.bytes();
        let filter = filter_mut(record)?;
        let changed = self.extras.change(|extras| {
            extras.filters.remove(filter);
            let changed = change(filter);
            extras.filters.add(filter);
            changed
        });
        record.set_access(record.access().at(now));
        self.record_bytes = self.record_bytes - bytes + record.bytes();
        Some(changed)
    }

    /// Changes a value of any kind, but not its expiry time; `None` if the key is missing.
    pub(crate) fn change_record<T>(
        &mut self,
        at: Locator,
        key: &[u8],
        change: impl FnOnce(&mut KeyRecord) -> T,
    ) -> Option<T> {
        self.decompress(at, key);
        let record = self.table.find_mut(at, key)?;
        let bytes = record.bytes();
        self.extras.remove_record(record);
        let changed = change(record);
        self.extras.add_record(record);
        self.record_bytes = self.record_bytes - bytes + record.bytes();
        Some(changed)
    }

    /// Changes a key's expiry time; a missing key stays missing.
    pub(crate) fn expire_at(&mut self, at: Locator, key: &[u8], to: Option<Wall>) {
        let Some(record) = self.table.find_mut(at, key) else { return };
        let bytes = record.bytes();
        let deadline = record.due_at();
        let from = record.expire_at();
        record.set_default_ttl(false);
        record.set_expire_at(to);
        let due_at = record.due_at();
        self.record_bytes = self.record_bytes - bytes + record.bytes();
        self.move_deadline(at.mark(), deadline, due_at);
        self.count_invalidated(from, to);
    }

    pub(crate) fn remove(&mut self, mark: u32, key: &[u8]) -> Option<KeyRecord> {
        let record = self.table.remove(mark, key)?;
        self.record_bytes -= record.bytes();
        self.extras.remove_record(&record);
        self.move_deadline(mark, record.due_at(), None);
        self.count_invalidated(record.expire_at(), None);
        self.unlabel(mark, &record);
        self.uncount(&record);
        Some(record)
    }

    /// The earliest expiry time, and the hash of the key that has it.
    pub(crate) fn soonest(&mut self) -> Option<(Wall, u64)> {
        self.deadlines.soonest(Keys { table: &self.table, hash_seed: self.hash_seed })
    }

    /// Visits up to `budget` expired keys with their hashes, roughly the earliest first; returns the count.
    pub(crate) fn due(&mut self, now: Wall, budget: usize, visit: &mut dyn FnMut(&[u8], u64)) -> usize {
        let keys = Keys { table: &self.table, hash_seed: self.hash_seed };
        self.deadlines.due(now, budget, keys, visit)
    }

    /// Hashes with expired fields, the earliest first: key, its hash, and the fields.
    pub(crate) fn due_fields(&self, now: Wall) -> impl Iterator<Item = (&[u8], u64, &ExpiringHash)> {
        self.extras.get().into_iter().flat_map(move |it| it.field_deadlines.due(now)).filter_map(|key| {
            let hash = hash64(self.hash_seed, key);
            let record = self.table.find(Locator::from(hash), key)?;
            Some((key, hash, expiring_hash(self.lend_plain(record))?))
        })
    }

    fn insert(&mut self, mark: u32, record: KeyRecord) {
        let hash_seed = self.hash_seed;
        let expire_at = record.expire_at();
        self.record_bytes += record.bytes();
        self.inserts = self.inserts.wrapping_add(1);
        if self.table.len() == SEARCHED_KEYS_MAX {
            self.outgrow();
        }
        self.table.insert(mark, record, |key| mark_of(hash64(hash_seed, key)));
        self.move_deadline(mark, None, expire_at);
        self.count_invalidated(None, expire_at);
    }

    /// Gives up what saves memory in a database of a few keys.
    #[cold]
    fn outgrow(&mut self) {
        self.table.pad();
        self.deadlines.allow_for_more(Keys { table: &self.table, hash_seed: self.hash_seed });
    }

    /// How many keys have been settled as invalidated, or marked stale.
    pub(crate) fn invalidated_len(&self) -> u64 {
        self.extras.get().map_or(0, |it| it.invalidated_len)
    }

    /// Notes that a key's expiry time has changed.
    #[inline]
    fn count_invalidated(&mut self, from: Option<Wall>, to: Option<Wall>) {
        if to == Some(INVALIDATED) {
            self.extras.change(|it| it.invalidated_len += 1);
        }
        if from == Some(INVALIDATED) {
            self.extras.change(|it| it.invalidated_len -= 1);
        }
    }

    #[inline]
    fn move_deadline(&mut self, mark: u32, from: Option<Wall>, to: Option<Wall>) {
        if from != to {
            let keys = Keys { table: &self.table, hash_seed: self.hash_seed };
            self.deadlines.change(mark, from, to, keys);
        }
    }

    /// Recounts, to verify [`bytes`](Self::bytes) and the expiry index.
    #[cfg(test)]
    pub(crate) fn check(&self) {
        assert_eq!(self.record_bytes, self.table.iter().map(KeyRecord::bytes).sum::<usize>());
        assert_eq!(self.table.len(), self.table.iter().count() as u64);
        let invalidated = self.table.iter().filter(|record| record.expire_at() == Some(INVALIDATED)).count();
        assert_eq!(self.invalidated_len(), invalidated as u64);
        let expiring = self.table.iter().filter(|record| record.expire_at().is_some()).count();
        assert_eq!(self.deadlines.len(), expiring as u64);
        self.deadlines.check(Keys { table: &self.table, hash_seed: self.hash_seed });
        let mut filters = FilterTotals::default();
        let mut compressed = crate::compression::CompressedTotals::default();
        self.table.iter().filter_map(KeyRecord::frame).for_each(|frame| compressed += frame.totals());
        assert_eq!(self.compressed_totals(), compressed);
        for record in self.table.iter().filter(|record| record.frame().is_none()) {
            if let crate::ValueRef::Filter(filter) = key_record::value_of(record) {
                filters.add(filter);
            }
        }
        assert_eq!(self.filters(), filters);
        self.extras.get().unwrap_or(&Default::default()).field_deadlines.check(self.table.iter());
    }
}

impl Relocate for Database {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.each(3, |mover, part| match part {
            0 => self
                .table
                .relocate(mover, &mut |mover, record| mover.key(|mover| drop(record.relocate(mover)))),
            1 => self.deadlines.relocate(mover),
            _ => self.labels.iter_mut().for_each(|labels| labels.relocate(mover)),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeSet, HashMap};
    use stdx::Random;

    const SEED: u64 = 5;

    fn locator(key: &[u8]) -> Locator {
        Locator::from(hash64(SEED, key))
    }

    fn mark(key: &[u8]) -> u32 {
        mark_of(hash64(SEED, key))
    }

    fn set(database: &mut Database, key: &[u8], at: Option<u64>) {
        assert!(
            !database
                .set(locator(key), key, b"v", at.map(Wall), Moment::plain(0))
                .is_some_and(|former| former.is_large())
        );
    }

    fn due(database: &mut Database, now: u64) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let count = database.due(Wall(now), usize::MAX, &mut |key, hash| {
            assert_eq!(hash, hash64(SEED, key));
            keys.push(key.to_vec());
        });
        assert_eq!(count, keys.len());
        keys.sort_unstable();
        keys
    }

    /// Two keys with one mark: among a few hundred thousand there is a pair.
    fn colliding() -> (Vec<u8>, Vec<u8>) {
        let mut met = HashMap::new();
        (0..1 << 20)
            .find_map(|i: u32| {
                let key = i.to_le_bytes().to_vec();
                met.insert(mark(&key), key.clone()).map(|other| (other, key))
            })
            .expect("a million keys have more than a hundred pairs")
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn colliding_marks_expire_each_at_its_own_time() {
        let (a, b) = colliding();
        let mut database = Database::new(SEED);
        for (key, at) in [(&a[..], Some(10)), (&b, Some(10)), (b"c", Some(30)), (b"d", None)] {
            set(&mut database, key, at);
            database.check();
        }
        assert!(due(&mut database, 9).is_empty());
        assert_eq!(due(&mut database, 29).len(), 2);
        assert_eq!(due(&mut database, 30).len(), 3);
        set(&mut database, &a, Some(25));
        database.check();
        assert_eq!(due(&mut database, 24), std::slice::from_ref(&b));
        assert_eq!(due(&mut database, 25).len(), 2);
        // The two keys' tickets may have swapped places.
        database.expire_at(locator(&a), &a, None);
        database.check();
        assert_eq!(due(&mut database, 24), std::slice::from_ref(&b));
        database.expire_at(locator(b"missing"), b"missing", Some(Wall(1)));
        assert_eq!(database.remove(mark(&b), &b).expect("set").key(), b);
        assert!(database.remove(mark(&b), &b).is_none());
        database.check();
        assert_eq!(due(&mut database, 30), [b"c"]);
    }

    /// Rising, falling, equal and random expiry times, set, moved and removed, until the last is gone.
    #[test]
    fn due_keys_are_found_in_every_order_of_deadlines() {
        let (keys, steps) = if cfg!(miri) { (220, 220) } else { (2_000, 12_000) };
        let patterns = if cfg!(miri) { 3..4 } else { 0..4 };
        for pattern in patterns {
            let mut random = Random::seeded(pattern);
            let mut database = Database::new(SEED);
            let mut model: HashMap<Vec<u8>, u64> = HashMap::new();
            for step in 0..steps {
                let key = (random.below(keys) as u32).to_le_bytes().to_vec();
                let at = match pattern {
                    0 => 1_000 + step,
                    1 => 100_000 - step,
                    2 => 7_000,
                    _ => random.below(20_000),
                };
                match random.below(6) {
                    0 => {
                        let _ = database.remove(mark(&key), &key);
                        model.remove(&key);
                    }
                    1 => {
                        database.expire_at(locator(&key), &key, None);
                        model.remove(&key);
                    }
                    _ => {
                        set(&mut database, &key, Some(at));
                        model.insert(key, at);
                    }
                }
                if step % 101 == 0 {
                    assert_eq!(database.soonest().map(|(at, _)| at.0), model.values().min().copied());
                }
                if step % (steps / 4) == 0 && cfg!(not(miri)) {
                    database.check();
                }
            }
            database.check();
            let mut times: Vec<u64> = model.values().copied().collect();
            times.sort_unstable();
            for now in [times[0], times[times.len() / 3], times[times.len() - 2], times[times.len() - 1]] {
                let expected: BTreeSet<_> =
                    model.iter().filter(|(_, at)| **at <= now).map(|(key, _)| key.clone()).collect();
                assert_eq!(due(&mut database, now), expected.iter().cloned().collect::<Vec<_>>());
                for key in &expected {
                    assert!(database.remove(mark(key), key).is_some());
                    model.remove(key);
                }
                database.check();
            }
            assert_eq!((database.deadlines().len(), database.deadlines().bytes()), (0, 0));
            assert_eq!(database.deadlines().bound(), None);
        }
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn a_ticket_takes_few_bytes() {
        let mut random = Random::seeded(1);
        for rising in [true, false] {
            let mut database = Database::new(SEED);
            for i in 0..20_000u32 {
                let at = if rising { u64::from(i / 3) } else { random.below(3_600_000) };
                set(&mut database, &i.to_le_bytes(), Some(at + 1));
            }
            database.check();
            let bytes = database.deadlines().bytes() as f64 / 20_000.0;
            assert!(bytes < 6.0, "{bytes} bytes a key");
            for i in 0..19_000u32 {
                assert!(database.remove(mark(&i.to_le_bytes()), &i.to_le_bytes()).is_some());
            }
            database.check();
            let bytes = database.deadlines().bytes() as f64 / 1_000.0;
            assert!(bytes < 12.0, "{bytes} bytes a key after most are gone");
        }
    }
}
