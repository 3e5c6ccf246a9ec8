//! A segment: an open-addressing table of bounded size that keeps records in the order of their home slots.
//!
//! A *mark* is the upper half of a key's hash. The records of a segment share its first `depth` bits; the
//! next 16 bits are a record's *tag*, kept in the slot beside its address. The tag, taken as a fraction,
//! gives the home slot: a higher tag never has a lower home. A record is at or after its home, after all
//! records of lower homes and before all of higher ones, with no unused slot in between (linear probing, kept
//! in order as in Robin Hood hashing). So SCAN can walk in hash order statelessly, across growth and splits.
//!
//! Homes follow from tags alone, so only a split reads records other than the one asked for. A look-up skips
//! the others (among a thousand records, one percent share a tag) and stops at the first that is nearer to
//! its home; removal and growth only move slots. A split needs one more bit of every hash, so it rehashes the
//! keys, prefetching the records.

use crate::defrag::Mover;
use crate::record::{MemberRecord, Payload, Record, WINDOW_SLOTS};
use std::ops::{ControlFlow, Range};
use stdx::heap::Array;
use stdx::prefetch::prefetch_address;

/// Slots of a segment before it is split: bounds the work of one split or growth.
pub(crate) const SEGMENT_SLOTS_MAX: usize = 896;
/// Records that a segment of the maximum size holds.
const SEGMENT_LEN_MAX: usize = SEGMENT_SLOTS_MAX / 8 * 7;
/// A database has a table in every partition, and with many stores most of those have a key or two.
const SEGMENT_SLOTS_MIN: usize = 1;
/// The allowed slot counts; above them, four per doubling. There are few because each step moves all slots.
const SIZES: [usize; 12] =
    [SEGMENT_SLOTS_MIN, 2, 4, WINDOW_SLOTS, 16, 32, 64, 128, 256, 448, 640, SEGMENT_SLOTS_MAX];
/// Memory of one slot.
pub(crate) const SLOT_BYTES: usize = size_of::<Option<MemberRecord>>();
/// Prefetch distance of splits and walks, in slots.
const SLOTS_AHEAD: usize = 16;
/// Slots whose records [`Segment::walk`] prefetches at once.
const WALK_SLOTS: usize = 64;
/// The displacement that one in ten thousand records reaches in a full segment with random homes. More means
/// that records arrive in mark order and crowd at one end, where only more slots can spread them.
const CROWD_STEPS: usize = 32;
/// Windows, starting with its home's, that most likely contain a record. A window is a cache line of slots.
const WINDOWS_MAX: usize = 2;
/// Slots past the home that its prefetch also covers.
const NEAR_HOME: usize = 3;

pub(crate) const MARK_BITS: u32 = 32;
pub(crate) const TAG_BITS: u32 = 16;

/// The mark of a hash.
#[inline]
pub(crate) fn mark_of(hash: u64) -> u32 {
    (hash >> MARK_BITS) as u32
}

/// Records whose marks share the first `depth` bits.
#[derive(Debug)]
#[repr(C, align(8))]
pub(crate) struct Segment<O: Payload> {
    slots: Array<Option<Record<O>>>,
    /// The count of records, above [`DEPTH_BITS`] for the depth.
    len_and_depth: u32,
}

const DEPTH_BITS: u32 = MARK_BITS.ilog2();
const _: () = assert!(size_of::<Segment<std::convert::Infallible>>() == 16, "every table has one at least");

impl<O: Payload> Segment<O> {
    pub(crate) fn new(depth: u32) -> Segment<O> {
        Segment::with_slots(depth, WINDOW_SLOTS)
    }

    /// The first segment of a table that may never get a second record.
    pub(crate) fn smallest() -> Segment<O> {
        Segment::with_slots(0, SEGMENT_SLOTS_MIN)
    }

    /// Bits of the mark that all records here share.
    pub(crate) fn depth(&self) -> u32 {
        self.len_and_depth % (1 << DEPTH_BITS)
    }

    pub(crate) fn len(&self) -> usize {
        (self.len_and_depth >> DEPTH_BITS) as usize
    }

    pub(crate) fn slots(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.slots.memory_bytes()
    }

    /// Whether one more record leaves an eighth of the slots unused: beyond, probing gets long. Fewer than eight
    /// slots may all be used.
    pub(crate) fn has_room(&self) -> bool {
        self.len() < self.slots() - self.slots() / 8
    }

    #[inline]
    pub(crate) fn find(&self, mark: u32, key: &[u8]) -> Option<usize> {
        let tag = self.tag(mark);
        let mut slot = self.home(tag);
        let mut steps = 0;
        loop {
            let record = self.slots[slot].as_ref()?;
            let here = record.tag();
            if here == tag && record.has_key(key) {
                return Some(slot);
            }
            if self.displacement(here, slot) < steps {
                return None;
            }
            slot = self.after(slot);
            steps += 1;
        }
    }

    /// Prefetches the home slot of a mark, where [`Segment::find`] will begin.
    #[inline(always)]
    pub(crate) fn prefetch_home(&self, mark: u32) -> usize {
        let home = self.home(self.tag(mark));
        let first = std::ptr::from_ref(&self.slots[home]);
        prefetch_address(first.cast());
        // Also the next line if the home is near the end of its own: most records are this close to home.
        prefetch_address(first.wrapping_add(NEAR_HOME).cast());
        home
    }

    /// Prefetches the record that `find` will most likely return, and returns its slot.
    ///
    /// Compares a whole window at once, including slots before the home, which never have this tag. The
    /// displacement is random, so a loop with an early exit would mispredict for every other key.
    #[inline]
    pub(crate) fn prefetch_record(&self, mark: u32) -> Option<usize> {
        self.prefetch_from(self.home(self.tag(mark)), mark)
    }

    /// Like `prefetch_record`, given the home slot.
    #[inline(always)]
    pub(crate) fn prefetch_from(&self, home: usize, mark: u32) -> Option<usize> {
        let tag = self.tag(mark);
        // Hardly any record is further from home; the look-up itself probes all the way, and wraps around.
        let mut start = (home & !(WINDOW_SLOTS - 1)).min(self.slots.len().wrapping_sub(WINDOW_SLOTS));
        for _ in 0..WINDOWS_MAX {
            let window = self.slots.get(start..)?.first_chunk::<WINDOW_SLOTS>()?;
            let found = Record::tagged(window, tag);
            if found != 0 {
                let slot = start + found.trailing_zeros() as usize;
                self.record_if_any(slot)?.prefetch();
                return Some(slot);
            }
            start += WINDOW_SLOTS;
        }
        None
    }

    /// The record in `slot`, if one is there.
    #[inline]
    pub(crate) fn record(&self, slot: usize) -> Option<&Record<O>> {
        self.slots[slot].as_ref()
    }

    /// Like `record`, but `slot` may be out of range.
    #[inline]
    pub(crate) fn record_if_any(&self, slot: usize) -> Option<&Record<O>> {
        self.slots.get(slot)?.as_ref()
    }

    /// Like `record_mut`, but `slot` may be out of range.
    #[inline]
    pub(crate) fn record_mut_if_any(&mut self, slot: usize) -> Option<&mut Record<O>> {
        self.slots.get_mut(slot)?.as_mut()
    }

    #[inline]
    pub(crate) fn record_mut(&mut self, slot: usize) -> Option<&mut Record<O>> {
        self.slots[slot].as_mut()
    }

    /// Adds a record with a new key; the caller has made room. Returns whether records are crowding here.
    pub(crate) fn insert(&mut self, mark: u32, mut record: Record<O>) -> bool {
        debug_assert!(self.len() < self.slots());
        record.set_tag(self.tag(mark));
        self.insert_tagged(record) > CROWD_STEPS
    }

    /// Whether the segment will overflow if records with higher marks keep arriving at the same density.
    pub(crate) fn will_overflow(&self) -> bool {
        let is_low =
            |record: &Record<O>| (usize::from(record.tag()) + 1) * SEGMENT_LEN_MAX < self.len() << TAG_BITS;
        // The highest are at the end: where marks are random the first look settles it.
        self.slots.iter().rev().flatten().all(is_low)
    }

    /// Takes the record out of `slot` and moves back those behind it that are not at home.
    pub(crate) fn remove(&mut self, slot: usize) -> Option<Record<O>> {
        let removed = self.slots[slot].take()?;
        self.len_and_depth -= 1 << DEPTH_BITS;
        let mut gap = slot;
        let mut next = self.after(gap);
        while let Some(record) = &self.slots[next]
            && self.displacement(record.tag(), next) > 0
        {
            self.slots.swap(gap, next);
            gap = next;
            next = self.after(next);
        }
        Some(removed)
    }

    /// Moves all records into the next larger size.
    pub(crate) fn grow(&mut self) {
        self.rebuild(slots_from(self.slots() + 1));
    }

    /// Gives slots back if hardly any is used.
    pub(crate) fn shrink_if_sparse(&mut self) {
        if self.slots() > 2 * WINDOW_SLOTS && self.len() * 8 < self.slots() {
            self.rebuild(slots_for(self.len()));
        }
    }

    /// How many records have the bit after the shared prefix set: those that a split would move.
    pub(crate) fn upper_len(&self) -> usize {
        self.iter().filter(|record| is_upper(record.tag())).count()
    }

    /// Keeps the records whose next bit is zero and moves the rest to a new segment. `mark_of_key` rehashes.
    pub(crate) fn split(&mut self, mark_of_key: impl Fn(&[u8]) -> u32) -> Segment<O> {
        let upper_len = self.upper_len();
        let mut upper = Segment::with_slots(self.depth() + 1, slots_for(upper_len));
        let mut lower = Segment::with_slots(self.depth() + 1, slots_for(self.len() - upper_len));
        for slot in 0..self.slots() {
            if let Some(Some(ahead)) = self.slots.get(slot + SLOTS_AHEAD) {
                ahead.prefetch();
            }
            if let Some(record) = self.slots[slot].take() {
                let mark = mark_of_key(record.key());
                let half = if is_upper(record.tag()) { &mut upper } else { &mut lower };
                half.insert(mark, record);
            }
        }
        *self = lower;
        upper
    }

    /// The home slot of a mark or a position within this segment's range.
    pub(crate) fn home_of(&self, mark: u32) -> usize {
        self.home(self.tag(mark))
    }

    /// The lowest mark whose home is `home`, less the shared prefix; for the slot after the last, all marks.
    pub(crate) fn first_of_home(&self, home: usize) -> u64 {
        let tag = ((home as u64) << TAG_BITS).div_ceil(self.slots() as u64);
        tag << (MARK_BITS - TAG_BITS - self.depth())
    }

    /// The records whose home is `home`. Prefetches one that a walk from home to home will soon reach.
    pub(crate) fn at_home(&self, home: usize) -> impl Iterator<Item = &Record<O>> {
        if let Some(Some(ahead)) = self.slots.get(home + SLOTS_AHEAD) {
            ahead.prefetch();
        }
        self.probe(home).filter(move |record| self.home(record.tag()) == home)
    }

    /// Visits these homes' records in order, finishing the home where `visit` breaks; returns the next home.
    pub(crate) fn walk(
        &self,
        homes: Range<usize>,
        mut visit: impl FnMut(&Record<O>) -> ControlFlow<()>,
    ) -> usize {
        let Range { start, mut end } = homes;
        // Records of the last homes may have wrapped into the first slots, so `at` counts past the end.
        for at in start..2 * self.slots() {
            let slot = if at < self.slots() { at } else { at - self.slots() };
            if (at - start).is_multiple_of(WALK_SLOTS) {
                let len = end.saturating_sub(at).min(WALK_SLOTS);
                self.slots[slot..].iter().take(len).flatten().for_each(Record::prefetch);
            }
            let record = self.slots[slot].as_ref();
            let steps = record.map_or(0, |record| self.displacement(record.tag(), slot));
            let Some(home) = at.checked_sub(steps).filter(|home| *home >= start) else { continue };
            if home >= end {
                break;
            }
            if record.is_some_and(|record| visit(record).is_break()) {
                end = home + 1;
            }
        }
        end
    }

    /// The records with this mark's tag: usually one.
    #[inline]
    pub(crate) fn with_tag_of(&self, mark: u32) -> impl Iterator<Item = &Record<O>> {
        let tag = self.tag(mark);
        self.probe(self.home(tag)).filter(move |record| record.tag() == tag)
    }

    /// The slot of a record whose tag is that of this mark and which is accepted.
    pub(crate) fn find_where(&self, mark: u32, accept: impl Fn(&Record<O>) -> bool) -> Option<usize> {
        let tag = self.tag(mark);
        let home = self.home(tag);
        let steps = self.probe(home).position(|record| record.tag() == tag && accept(record))?;
        Some((home + steps) % self.slots())
    }

    /// All records, with prefetching.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Record<O>> {
        self.slots.iter().enumerate().filter_map(|(slot, record)| {
            if let Some(Some(ahead)) = self.slots.get(slot + SLOTS_AHEAD) {
                ahead.prefetch();
            }
            record.as_ref()
        })
    }

    /// Relocates the slots, and visits the records to relocate those.
    pub(crate) fn relocate(&mut self, mover: &mut Mover, visit: &mut dyn FnMut(&mut Mover, &mut Record<O>)) {
        mover.array(&mut self.slots);
        // A position is a slot and the tag seen there: a large value may shift while it is being relocated.
        mover.walk(|mover, position| {
            let mut slot = (*position >> TAG_BITS) as usize;
            let tag = *position as u16;
            let has_tag = |slot: &usize| self.record_if_any(*slot).is_some_and(|it| it.tag() == tag);
            if mover.is_resuming() && !has_tag(&slot) {
                slot = (0..self.slots()).find(has_tag).unwrap_or(slot);
            }
            if let Some(ahead) = self.record_if_any(slot + SLOTS_AHEAD) {
                ahead.prefetch();
            }
            if let Some(record) = self.slots.get_mut(slot)? {
                *position = (slot as u128) << TAG_BITS | u128::from(record.tag());
                visit(mover, record);
            }
            Some((slot as u128 + 1) << TAG_BITS)
        });
    }

    /// The probe sequence of a home: up to an unused slot or a record of a higher home.
    #[inline]
    fn probe(&self, home: usize) -> impl Iterator<Item = &Record<O>> {
        let mut slot = home;
        let mut steps = 0;
        std::iter::from_fn(move || {
            let record = self.slots[slot].as_ref()?;
            if self.displacement(record.tag(), slot) < steps {
                return None;
            }
            slot = self.after(slot);
            steps += 1;
            Some(record)
        })
    }

    fn with_slots(depth: u32, slots: usize) -> Segment<O> {
        Segment { slots: Array::new(slots), len_and_depth: depth }
    }

    fn rebuild(&mut self, slots: usize) {
        let mut rebuilt = Segment::with_slots(self.depth(), slots);
        self.slots.iter_mut().filter_map(Option::take).for_each(|record| {
            rebuilt.insert_tagged(record);
        });
        *self = rebuilt;
    }

    /// Inserts a record last in its home, shifting higher homes by one slot. Returns its displacement.
    fn insert_tagged(&mut self, record: Record<O>) -> usize {
        let mut slot = self.home(record.tag());
        let mut steps = 0;
        while let Some(here) = &self.slots[slot]
            && self.displacement(here.tag(), slot) >= steps
        {
            slot = self.after(slot);
            steps += 1;
        }
        let mut displaced = self.slots[slot].replace(record);
        while displaced.is_some() {
            slot = self.after(slot);
            std::mem::swap(&mut self.slots[slot], &mut displaced);
        }
        self.len_and_depth += 1 << DEPTH_BITS;
        steps
    }

    #[inline]
    fn tag(&self, mark: u32) -> u16 {
        ((mark << self.depth()) >> (MARK_BITS - TAG_BITS)) as u16
    }

    #[inline]
    fn home(&self, tag: u16) -> usize {
        (usize::from(tag) * self.slots.len()) >> TAG_BITS
    }

    /// Steps from the home of a tag to the slot that it stands in.
    #[inline]
    fn displacement(&self, tag: u16, slot: usize) -> usize {
        let home = self.home(tag);
        if slot >= home { slot - home } else { slot + self.slots.len() - home }
    }

    #[inline]
    fn after(&self, slot: usize) -> usize {
        if slot + 1 == self.slots.len() { 0 } else { slot + 1 }
    }
}

/// Whether the first bit after the shared prefix is set.
fn is_upper(tag: u16) -> bool {
    tag >> (TAG_BITS - 1) == 1
}

/// Slots that give `len` records a load of about 3/4, or up to 7/8 if that fits the maximum size.
fn slots_for(len: usize) -> usize {
    let wanted = (len * 5 / 4).max(WINDOW_SLOTS);
    let fit = len <= SEGMENT_LEN_MAX;
    slots_from(if fit { wanted.min(SEGMENT_SLOTS_MAX) } else { wanted })
}

/// The smallest allowed segment size of at least `slots`.
fn slots_from(slots: usize) -> usize {
    match SIZES.into_iter().find(|&size| size >= slots) {
        Some(size) => size,
        None => slots.next_multiple_of(1 << (slots.ilog2() - 2)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::Access;
    use crate::string::StringRef;
    use std::convert::Infallible;
    use stdx::Random;

    type Segment = super::Segment<Infallible>;

    /// A key that encodes its own mark, in place of a hash.
    fn key(mark: u32, number: u32) -> [u8; 8] {
        let [a, b, c, d] = mark.to_le_bytes();
        let [e, f, g, h] = number.to_le_bytes();
        [a, b, c, d, e, f, g, h]
    }

    fn mark_of_key(key: &[u8]) -> u32 {
        u32::from_le_bytes(*key.first_chunk().expect("eight bytes"))
    }

    fn record(key: &[u8]) -> MemberRecord {
        MemberRecord::new(key, StringRef::of(b"v"), None, Access::new(0))
    }

    /// Every record is found, reachable from its home and in home order, and the counts agree.
    #[track_caller]
    fn check(segment: &Segment, keys: &[[u8; 8]]) {
        assert_eq!(segment.len(), keys.len());
        assert_eq!(segment.iter().count(), keys.len());
        for key in keys {
            let mark = mark_of_key(key);
            let slot = segment.find(mark, key).expect("it was inserted");
            assert_eq!(segment.record(slot).expect("found").key(), key);
            assert_eq!(segment.with_tag_of(mark).filter(|record| record.key() == key).count(), 1);
            assert_eq!(segment.find(mark, b"no such key"), None);
        }
        for slot in 0..segment.slots() {
            let after = segment.after(slot);
            let of =
                |slot: usize| segment.record(slot).map(|record| segment.displacement(record.tag(), slot));
            if let Some(displacement) = of(after).filter(|&displacement| displacement > 0) {
                assert!(of(slot).is_some_and(|former| displacement <= former + 1), "out of order at {slot}");
            }
        }
        let by_home: usize = (0..segment.slots()).map(|home| segment.at_home(home).count()).sum();
        assert_eq!(by_home, keys.len());
        let in_order: Vec<Vec<u8>> = (0..segment.slots())
            .flat_map(|home| segment.at_home(home))
            .map(|record| record.key().to_vec())
            .collect();
        for (homes, records) in [(1, usize::MAX), (7, 3), (usize::MAX, 5), (usize::MAX, usize::MAX)] {
            let (mut home, mut walked) = (0, Vec::new());
            while home < segment.slots() {
                home = segment.walk(home..home.saturating_add(homes).min(segment.slots()), |record| {
                    walked.push(record.key().to_vec());
                    if walked.len() % records == 0 {
                        ControlFlow::Break(())
                    } else {
                        ControlFlow::Continue(())
                    }
                });
            }
            assert_eq!(walked, in_order);
        }
    }

    #[test]
    fn records_stay_reachable_through_growth_removal_and_split() {
        let (seeds, steps) = if cfg!(miri) { (2, 200) } else { (20, 600) };
        for seed in 0..seeds {
            let mut random = Random::seeded(seed);
            let mut segment = Segment::new(0);
            let mut keys: Vec<[u8; 8]> = Vec::new();
            // Few distinct marks near both ends make long clusters that wrap around.
            let crowded = seed % 2 == 0;
            for step in 0..steps {
                if random.below(3) > 0 {
                    let mark = random.next_u64() as u32;
                    let mark = if crowded { mark | 0xfffc_0000 } else { mark };
                    if !segment.has_room() {
                        segment.grow();
                    }
                    let key = key(mark, step);
                    segment.insert(mark, record(&key));
                    keys.push(key);
                } else if !keys.is_empty() {
                    let key = keys.swap_remove(random.below(keys.len() as u64) as usize);
                    let slot = segment.find(mark_of_key(&key), &key).expect("it was inserted");
                    assert_eq!(segment.remove(slot).expect("found").key(), key);
                    segment.shrink_if_sparse();
                }
            }
            check(&segment, &keys);
            let upper = segment.split(mark_of_key);
            let (high, low): (Vec<_>, Vec<_>) = keys.into_iter().partition(|key| mark_of_key(key) >> 31 == 1);
            check(&segment, &low);
            check(&upper, &high);
        }
    }

    /// No unused slot ends a probe there.
    #[test]
    fn the_smallest_segments_work_with_every_slot_used() {
        for seed in 0..if cfg!(miri) { 4 } else { 500 } {
            let mut random = Random::seeded(seed);
            let mut segment = Segment::smallest();
            let mut keys = Vec::new();
            for step in 0..20 {
                if keys.len() == 4 || !keys.is_empty() && random.below(3) == 0 {
                    let key: [u8; 8] = keys.swap_remove(random.below(keys.len() as u64) as usize);
                    let slot = segment.find(mark_of_key(&key), &key).expect("it was inserted");
                    assert_eq!(segment.remove(slot).expect("found").key(), key);
                }
                if !segment.has_room() {
                    assert_eq!(segment.len(), segment.slots());
                    segment.grow();
                }
                // Few marks, so that some segments hold one tag alone.
                let mark = (random.below(4) as u32) << 30;
                keys.push(key(mark, step));
                segment.insert(mark, record(&key(mark, step)));
                check(&segment, &keys);
            }
        }
    }

    #[test]
    fn homes_follow_the_order_of_marks() {
        for (depth, slots) in [(0, 8), (0, 13), (3, 896), (16, 896), (16, 3000), (5, 100_000)] {
            let segment = Segment::with_slots(depth, slots);
            let marks = 1u64 << (MARK_BITS - depth);
            let homes = if cfg!(miri) { slots.min(20) } else { slots };
            for home in 0..homes {
                let (first, next) = (segment.first_of_home(home), segment.first_of_home(home + 1));
                assert!(first <= next && next <= marks);
                if first < next {
                    assert_eq!(segment.home_of(first as u32), home);
                    assert_eq!(segment.home_of((next - 1) as u32), home);
                }
            }
            assert_eq!((segment.first_of_home(0), segment.first_of_home(slots)), (0, marks));
        }
    }

    #[test]
    fn slots_take_at_most_a_cache_line_more() {
        let mut segment = Segment::smallest();
        while segment.slots() < SEGMENT_SLOTS_MAX {
            assert!(segment.slots() >= WINDOW_SLOTS || segment.bytes() == segment.slots() * SLOT_BYTES);
            segment.grow();
            assert!(cfg!(miri) || segment.bytes() - segment.slots() * SLOT_BYTES <= 65);
        }
        assert_eq!(segment.slots(), SEGMENT_SLOTS_MAX);
    }
}
