//! A table: extendible hashing over segments.
//!
//! The first bits of a mark choose a segment through the directory. A full segment is split by its next bit,
//! so growth touches only one segment (plus four bytes per segment when the directory doubles). Segments are
//! never merged: sparse ones shrink, and an empty table is dropped as a whole.
//!
//! A *position* is a place in the order of marks, 0 to [`POSITIONS`]. It names the same place through every
//! growth and split, because a record's mark never changes: that is the cursor of SCAN and of snapshots.

use crate::Locator;
use crate::defrag::Mover;
use crate::memory::slice_bytes;
use crate::record::{Payload, Record};
use crate::segment::{MARK_BITS, SEGMENT_SLOTS_MAX, Segment, TAG_BITS, mark_of};
use std::convert::Infallible;
use std::ops::{ControlFlow, Range};
use stdx::Random;

/// One past the last position.
pub const POSITIONS: u64 = 1 << MARK_BITS;

/// The cursor from which a scan meets the key with this hash first.
pub fn scan_position(hash: u64) -> u64 {
    crate::segment::mark_of(hash).into()
}
/// Most bits of the directory: a mark's other bits are the tag. Beyond fifty million keys of one database in
/// one partition, segments grow instead.
const DEPTH_MAX: u32 = MARK_BITS - TAG_BITS;
/// A split that leaves less than this share on one side does not help: the marks are not random there.
const SPLIT_SHARE: usize = 16;
/// Up to this depth a lopsided split is made anyway: keys that arrive in mark order, as from a snapshot,
/// would otherwise crowd at the lower end of ever larger segments. A directory of that depth takes 16 KiB.
const LOPSIDED_DEPTH_MAX: u32 = 12;
/// Random probes for a record before falling back to a walk.
const RANDOM_TRIES_MAX: usize = 100;
/// Homes walked in search of a record that is accepted.
const RANDOM_WALK_MAX: usize = 16 * 1024;

/// The fewest segments, and entries of the directory, that fill whole cache lines. The allocator aligns such blocks.
const LINE_SEGMENTS: usize = 8;
const LINE_ENTRIES: usize = 16;
const _: () = assert!((LINE_SEGMENTS * size_of::<Segment<Infallible>>()).is_multiple_of(64));

/// All records of one database, or of one large set or hash.
// What a look-up needs comes first, within one cache line.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Table<O: Payload> {
    /// A power of two of entries; none while there is one segment.
    directory: Vec<u32>,
    segments: Vec<Segment<O>>,
    len: u64,
    /// Of the segments' slots, and of the two vectors.
    bytes: usize,
}

impl<O: Payload> Table<O> {
    pub(crate) fn new() -> Table<O> {
        Table::of(Segment::new(0))
    }

    /// One for as few as one record.
    pub(crate) fn smallest() -> Table<O> {
        Table::of(Segment::smallest())
    }

    fn of(segment: Segment<O>) -> Table<O> {
        let mut table =
            Table { directory: Vec::new(), bytes: segment.bytes(), segments: vec![segment], len: 0 };
        table.bytes += table.index_bytes();
        table
    }

    /// Makes the index share no cache line with other memory. Every request to a partition reads the index
    /// of its keys, and every new key writes it, while other workers do the same in other partitions.
    pub(crate) fn pad(&mut self) {
        self.bytes -= self.index_bytes();
        self.segments.reserve_exact(LINE_SEGMENTS.saturating_sub(self.segments.len()));
        self.directory.reserve_exact(LINE_ENTRIES.saturating_sub(self.directory.len()));
        self.bytes += self.index_bytes();
    }

    fn index_bytes(&self) -> usize {
        slice_bytes::<u32>(self.directory.capacity()) + slice_bytes::<Segment<O>>(self.segments.capacity())
    }

    /// The bits of a mark that choose an entry of the directory.
    fn depth(&self) -> u32 {
        self.directory.len().max(1).ilog2()
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// Memory of the table without what its records point to.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether it ever grew beyond one segment: then freeing it is work.
    pub(crate) fn is_big(&self) -> bool {
        self.segments.len() > 1
    }

    #[inline(always)]
    pub(crate) fn find(&self, at: Locator, key: &[u8]) -> Option<&Record<O>> {
        let (index, slot) = at.guess();
        if let Some(record) = self.at(index, slot, key) {
            return Some(record);
        }
        let (index, slot) = self.search(at.mark(), key)?;
        self.segments[index].record(slot)
    }

    #[inline(always)]
    pub(crate) fn find_mut(&mut self, at: Locator, key: &[u8]) -> Option<&mut Record<O>> {
        let (index, slot) = at.guess();
        // Looked up twice to satisfy the borrow checker; the compiler merges the two.
        if self.at(index, slot, key).is_some() {
            return self.segments.get_mut(index)?.record_mut_if_any(slot);
        }
        let (index, slot) = self.search(at.mark(), key)?;
        self.segments[index].record_mut(slot)
    }

    /// The record of a key, if it is in this slot of this segment.
    #[inline(always)]
    fn at(&self, index: usize, slot: usize, key: &[u8]) -> Option<&Record<O>> {
        self.segments.get(index)?.record_if_any(slot).filter(|record| record.has_key(key))
    }

    #[inline(never)]
    fn search(&self, mark: u32, key: &[u8]) -> Option<(usize, usize)> {
        let index = self.index(mark);
        Some((index, self.segments[index].find(mark, key)?))
    }

    /// Adds a record with a new key. `mark_of_key` rehashes other keys for a split.
    pub(crate) fn insert(&mut self, mark: u32, record: Record<O>, mark_of_key: impl Fn(&[u8]) -> u32) {
        loop {
            let index = self.index(mark);
            if self.segments[index].has_room() {
                self.len += 1;
                if self.segments[index].insert(mark, record) {
                    self.relieve(mark, &mark_of_key);
                }
                return;
            }
            self.bytes -= self.segments[index].bytes();
            if self.segments[index].slots() >= SEGMENT_SLOTS_MAX && self.is_worth_splitting(index) {
                self.split(mark, &mark_of_key);
            } else {
                self.segments[index].grow();
            }
            self.bytes += self.segments[index].bytes();
        }
    }

    /// Makes room where records crowd together. Usually they arrive in mark order, as from a snapshot, so the
    /// segment is split early: otherwise each insert would probe past all its records.
    fn relieve(&mut self, mark: u32, mark_of_key: &impl Fn(&[u8]) -> u32) {
        let mut index = self.index(mark);
        let will_split =
            |segment: &Segment<O>| segment.depth() < LOPSIDED_DEPTH_MAX && segment.will_overflow();
        if !will_split(&self.segments[index]) {
            if self.segments[index].slots() < SEGMENT_SLOTS_MAX {
                self.bytes -= self.segments[index].bytes();
                self.segments[index].grow();
                self.bytes += self.segments[index].bytes();
            }
            return;
        }
        while will_split(&self.segments[index]) {
            self.bytes -= self.segments[index].bytes();
            self.split(mark, mark_of_key);
            self.bytes += self.segments[index].bytes();
            index = self.index(mark);
        }
    }

    pub(crate) fn remove(&mut self, mark: u32, key: &[u8]) -> Option<Record<O>> {
        let index = self.index(mark);
        let segment = &mut self.segments[index];
        let slot = segment.find(mark, key)?;
        self.bytes -= segment.bytes();
        let record = segment.remove(slot);
        segment.shrink_if_sparse();
        self.bytes += segment.bytes();
        self.len -= 1;
        record
    }

    /// The records of the home that `position` falls into, and the position after that home.
    pub(crate) fn home_at(&self, position: u64) -> (impl Iterator<Item = &Record<O>>, u64) {
        debug_assert!(position < POSITIONS);
        let mark = position as u32;
        let segment = self.segment(mark);
        let home = segment.home_of(mark);
        let range = POSITIONS >> segment.depth();
        let start = position & !(range - 1);
        // All of an empty segment is one step.
        let next = if segment.len() == 0 { range } else { segment.first_of_home(home + 1) };
        (segment.at_home(home), start + next)
    }

    /// Visits the records of the homes that these positions fall into, to the end of a segment or of the home
    /// in which `visit` breaks. Returns the next position.
    pub(crate) fn walk(
        &self,
        positions: Range<u64>,
        visit: impl FnMut(&Record<O>) -> ControlFlow<()>,
    ) -> u64 {
        debug_assert!(positions.start < POSITIONS);
        let segment = self.segment(positions.start as u32);
        let range = POSITIONS >> segment.depth();
        let start = positions.start & !(range - 1);
        let last = positions.end.clamp(positions.start + 1, start + range) - 1;
        let homes = segment.home_of(positions.start as u32)..segment.home_of(last as u32) + 1;
        start + segment.first_of_home(segment.walk(homes, visit))
    }

    /// Relocates its own memory, and visits the records to relocate those.
    pub(crate) fn relocate(&mut self, mover: &mut Mover, visit: &mut dyn FnMut(&mut Mover, &mut Record<O>)) {
        mover.vec(&mut self.directory);
        mover.vec(&mut self.segments);
        mover.each(self.segments.len(), |mover, index| self.segments[index].relocate(mover, visit));
    }

    /// The records that match this mark in the bits that the table keeps: usually one.
    pub(crate) fn with_tag_of(&self, mark: u32) -> impl Iterator<Item = &Record<O>> {
        self.segment(mark).with_tag_of(mark)
    }

    /// A record whose mark may be this one and which is accepted.
    pub(crate) fn find_where(
        &mut self,
        mark: u32,
        accept: impl Fn(&Record<O>) -> bool,
    ) -> Option<&mut Record<O>> {
        let index = self.index(mark);
        let slot = self.segments[index].find_where(mark, accept)?;
        self.segments[index].record_mut(slot)
    }

    /// A record that is accepted, each about equally likely; `None` if none is met in bounded time.
    pub(crate) fn random(
        &self,
        random: &mut Random,
        accept: impl Fn(&Record<O>) -> bool,
    ) -> Option<&Record<O>> {
        // A random mark picks a segment in proportion to its records; then pick a random slot in it.
        for _ in 0..RANDOM_TRIES_MAX {
            let segment = self.segment(random.next_u64() as u32);
            let tries = if segment.len() == 0 { 0 } else { RANDOM_TRIES_MAX };
            let slot = (0..tries).find_map(|_| segment.record(random.below(segment.slots() as u64) as usize));
            if let Some(record) = slot.filter(|record| accept(record)) {
                return Some(record);
            }
        }
        let mut position = random.below(POSITIONS);
        for _ in 0..RANDOM_WALK_MAX {
            let (mut records, next) = self.home_at(position);
            if let Some(record) = records.find(|record| accept(record)) {
                return Some(record);
            }
            position = next % POSITIONS;
        }
        // Only a few of many are left: take the first.
        let left = self.segments.iter().filter(|segment| segment.len() > 0).flat_map(Segment::iter);
        left.take(RANDOM_WALK_MAX).find(|record| accept(record))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Record<O>> {
        self.segments.iter().flat_map(Segment::iter)
    }

    /// Prefetches a key's home slot and returns its location.
    #[inline(always)]
    pub(crate) fn prefetch_home(&self, hash: u64) -> Locator {
        let mark = mark_of(hash);
        let index = self.number(mark);
        Locator::guessed(hash, index, self.segments[index as usize].prefetch_home(mark))
    }

    /// Prefetches the record after `prefetch_home`, and returns its location.
    #[inline(always)]
    pub(crate) fn prefetch_record(&self, at: Locator) -> Locator {
        let (index, home) = at.guess();
        let segment = self.segments.get(index);
        match segment.and_then(|segment| segment.prefetch_from(home, at.mark())) {
            Some(slot) => at.moved_to(slot),
            // Drop the guess: the look-up would take a cache miss on another key's record in the home slot.
            None => at.hash().into(),
        }
    }

    /// The segment that a mark belongs to.
    #[inline]
    pub(crate) fn segment(&self, mark: u32) -> &Segment<O> {
        &self.segments[self.index(mark)]
    }

    #[inline]
    fn index(&self, mark: u32) -> usize {
        self.number(mark) as usize
    }

    #[inline]
    fn number(&self, mark: u32) -> u32 {
        let entry = (mark as usize * self.directory.len()) >> MARK_BITS;
        self.directory.get(entry).copied().unwrap_or(0)
    }

    fn is_worth_splitting(&self, index: usize) -> bool {
        let segment = &self.segments[index];
        let is_even = || {
            let upper = segment.upper_len();
            upper.min(segment.len() - upper) * SPLIT_SHARE >= segment.len()
        };
        segment.depth() < LOPSIDED_DEPTH_MAX || segment.depth() < DEPTH_MAX && is_even()
    }

    /// Splits the segment that `mark` belongs to; the caller accounts for that segment's bytes.
    fn split(&mut self, mark: u32, mark_of_key: impl Fn(&[u8]) -> u32) {
        let index = self.index(mark);
        let depth = self.segments[index].depth();
        self.bytes -= self.index_bytes();
        if depth == self.depth() {
            let len = 2 << depth;
            let mut doubled = Vec::with_capacity(self.directory.capacity().max(len));
            doubled.extend((0..len).map(|entry| self.directory.get(entry / 2).copied().unwrap_or(0)));
            self.directory = doubled;
        }
        let upper = self.segments[index].split(mark_of_key);
        self.bytes += upper.bytes();
        let upper_index = u32::try_from(self.segments.len()).expect("there are fewer segments than marks");
        // The directory is in the order of prefixes, so a segment's entries are neighbours: the second half
        // of them is the new segment's.
        let entries = 1usize << (self.depth() - depth);
        let first = (u64::from(mark) >> (MARK_BITS - depth)) as usize * entries;
        self.directory[first + entries / 2..first + entries].fill(upper_index);
        self.segments.push(upper);
        self.bytes += self.index_bytes();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Access;
    use crate::record::MemberRecord;
    use crate::string::StringRef;
    use stdx::hash::hash64;

    type Table = super::Table<Infallible>;

    fn record(key: &[u8]) -> MemberRecord {
        MemberRecord::new(key, StringRef::of(b"1"), None, Access::new(0))
    }

    fn key(i: u32) -> [u8; 4] {
        i.to_le_bytes()
    }

    fn at(i: u32) -> Locator {
        Locator::from(hash64(3, &key(i)))
    }

    fn mark(i: u32) -> u32 {
        mark_of_key(&key(i))
    }

    fn mark_of_key(key: &[u8]) -> u32 {
        mark_of(hash64(3, key))
    }

    fn filled(count: u32) -> Table {
        let mut table = Table::new();
        (0..count).for_each(|i| table.insert(mark(i), record(&key(i)), mark_of_key));
        table
    }

    fn recount_bytes(table: &Table) -> usize {
        table.segments.iter().map(Segment::bytes).sum()
    }

    #[test]
    fn records_survive_splits() {
        let mut table = filled(1_000);
        assert!(table.is_big());
        assert!((0..1_000).all(|i| table.find_mut(at(i), &key(i)).is_some()));
        assert!((0..1_000).all(|i| table.remove(mark(i), &key(i)).is_some()));
        assert_eq!((table.len(), table.iter().count()), (0, 0));
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn grows_by_splits_and_counts_its_memory() {
        let mut table = filled(50_000);
        assert!(table.segments.len() > 50 && table.depth() >= 6);
        assert!(table.segments.iter().all(|segment| segment.slots() <= SEGMENT_SLOTS_MAX));
        assert!((0..50_000).all(|i| table.find(at(i), &key(i)).is_some()));
        assert!(table.find(at(50_000), &key(50_000)).is_none());
        assert_eq!((table.len(), table.iter().count()), (50_000, 50_000));
        assert_eq!(table.bytes - table.index_bytes(), recount_bytes(&table));
        let slots: usize = table.segments.iter().map(Segment::slots).sum();
        assert!((50_000.0 / slots as f64) > 0.7, "{slots} slots");
        let full_bytes = table.bytes();
        assert!((0..50_000).all(|i| table.remove(mark(i), &key(i)).is_some()));
        assert_eq!((table.len(), table.iter().count()), (0, 0));
        assert_eq!(table.bytes - table.index_bytes(), recount_bytes(&table));
        assert!(table.bytes() * 10 < full_bytes);
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn warming_up_finds_nearly_every_key_and_misleads_about_none() {
        let prefetch_key =
            |table: &Table, i: u32| table.prefetch_record(table.prefetch_home(hash64(3, &key(i))));
        let mut table = filled(20_000);
        let seen = |i: &u32| {
            let (index, slot) = prefetch_key(&table, *i).guess();
            let record = table.segments.get(index).and_then(|segment| segment.record_if_any(slot));
            record.is_some_and(|record| record.has_key(&key(*i)))
        };
        let count = (0..20_000).filter(seen).count();
        assert!(count > 19_800, "{count}");
        let prefetched: Vec<Locator> = (0..20_000).map(|i| prefetch_key(&table, i)).collect();
        (20_000..40_000).for_each(|i| table.insert(mark(i), record(&key(i)), mark_of_key));
        assert!((0..20_000).step_by(2).all(|i| table.remove(mark(i), &key(i)).is_some()));
        for (i, at) in (0..).zip(prefetched) {
            let found = table.find(at, &key(i)).map(MemberRecord::key);
            assert_eq!(found, (i % 2 == 1).then_some(&key(i)[..]));
        }
        assert!(table.find(prefetch_key(&table, 40_000), &key(40_000)).is_none());
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn a_walk_by_position_meets_every_record_once() {
        let table = filled(20_000);
        let (mut position, mut met) = (0, 0);
        while position < POSITIONS {
            let (records, next) = table.home_at(position);
            met += records.count();
            assert!(next > position);
            position = next;
        }
        assert_eq!(met, 20_000);
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn keys_in_the_order_of_their_marks_do_not_crowd() {
        let mut keys: Vec<u32> = (0..50_000).collect();
        keys.sort_by_key(|&i| mark(i));
        let mut table = Table::new();
        keys.iter().for_each(|&i| table.insert(mark(i), record(&key(i)), mark_of_key));
        assert!(table.segments.iter().all(|segment| segment.slots() <= SEGMENT_SLOTS_MAX));
        assert!(table.directory.len() <= 256, "{}", table.directory.len());
        let random = filled(50_000);
        assert_eq!(table.bytes - table.index_bytes(), recount_bytes(&table));
        assert_eq!(random.bytes - random.index_bytes(), recount_bytes(&random));
        assert!(table.bytes() * 4 < random.bytes() * 5, "{} {}", table.bytes(), random.bytes());
        assert!(keys.iter().all(|&i| table.find(at(i), &key(i)).is_some()));
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn colliding_marks_do_not_blow_up_the_directory() {
        // The lower half of the keys is made to collide in all bits.
        let mark = |i: u32| if i < 5_000 { 0x1234_5678 } else { mark(i) };
        let mark_of_key = |key: &[u8]| mark(u32::from_le_bytes(*key.first_chunk().expect("four bytes")));
        let mut table = Table::new();
        (0..5_000).for_each(|i| table.insert(mark(i), record(&key(i)), mark_of_key));
        assert!(table.directory.len() <= 1 << LOPSIDED_DEPTH_MAX);
        assert_eq!(table.with_tag_of(0x1234_5678).count(), 5_000);
        (5_000..10_000).for_each(|i| table.insert(mark(i), record(&key(i)), mark_of_key));
        assert!(table.directory.len() <= 1 << LOPSIDED_DEPTH_MAX, "{}", table.directory.len());
        assert!(
            (0..10_000)
                .all(|i| table.find(Locator::from(u64::from(mark(i)) << MARK_BITS), &key(i)).is_some())
        );
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn random_records_are_about_uniform() {
        let table = filled(3_000);
        let mut random = Random::seeded(9);
        let mut met = vec![0u32; 3_000];
        for _ in 0..300_000 {
            let record = table.random(&mut random, |_| true).expect("the table is not empty");
            met[u32::from_le_bytes(record.key().try_into().expect("four bytes")) as usize] += 1;
        }
        // 100 expected of each.
        assert!(met.iter().all(|&n| (30..260).contains(&n)), "{:?} {:?}", met.iter().min(), met.iter().max());
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn random_finds_the_last_record_of_a_sparse_table() {
        let mut table = filled(50_000);
        (1..50_000).for_each(|i| assert!(table.remove(mark(i), &key(i)).is_some()));
        let mut random = Random::seeded(1);
        assert!(
            (0..100)
                .all(|_| table.random(&mut random, |_| true).is_some_and(|record| record.key() == key(0)))
        );
        assert!(table.random(&mut random, |_| false).is_none());
    }
}
