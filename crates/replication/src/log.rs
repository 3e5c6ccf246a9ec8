//! The recent records of a partition, kept until every peer has them.
//!
//! They are stored contiguously in wire format: a write copies its effects into the log once, and peers are
//! sent slices of it. A record needs no allocation of its own.

use crate::Records;
use crate::records::put_record;
use std::collections::VecDeque;
use stdx::limits::QUEUE_KEPT_MAX;
use stdx::{Epoch, Seq, planted};

/// Capacity that an empty log retains; small, because there is one log per partition.
pub(crate) const RETAINED_BYTES_MAX: usize = 4 * 1024;

/// A run of consecutive records: `base` is the sequence just before the first one kept.
#[derive(Debug, Default)]
pub struct Log {
    base: Seq,
    /// Encoded records; those before `head` are dropped already.
    bytes: Vec<u8>,
    head: usize,
    /// Offset of `bytes[0]` from the first byte ever logged.
    gone: u64,
    /// Per record kept, in counter order: its epoch, and its end offset from the first byte ever logged.
    entries: VecDeque<Entry>,
}

const LONG_RECORD_BYTES: usize = 1024 * 1024;

#[derive(Clone, Copy, Debug)]
struct Entry {
    epoch: Epoch,
    end: u64,
}

impl Log {
    /// An empty log that continues after `base`.
    pub fn starting_after(base: Seq) -> Log {
        Log { base, ..Log::default() }
    }

    /// Sequence of the newest record, kept or not.
    pub fn last(&self) -> Seq {
        match self.entries.back() {
            Some(entry) => Seq { epoch: entry.epoch, counter: self.base.counter + self.entries.len() as u64 },
            None => self.base,
        }
    }

    /// Counter just before the oldest record kept.
    pub fn base_counter(&self) -> u64 {
        self.base.counter
    }

    /// Bytes of records kept.
    pub fn bytes(&self) -> usize {
        self.bytes.len() - self.head
    }

    /// Appends the next record.
    pub fn push(&mut self, seq: Seq, effects: &[u8]) {
        debug_assert_eq!(seq.counter, self.last().counter + 1, "a log has no gaps");
        if effects.len() > LONG_RECORD_BYTES {
            self.make_room(crate::records::RECORD_HEADER_BYTES + effects.len());
        }
        put_record(&mut self.bytes, seq, effects);
        self.entries.push_back(Entry { epoch: seq.epoch, end: self.gone + self.bytes.len() as u64 });
    }

    /// Like [`Log::push`]. The buffer becomes the log's, if that copies less.
    pub(crate) fn push_owned(&mut self, seq: Seq, mut effects: Vec<u8>) {
        let header = crate::records::header(seq, effects.len());
        prepend(&mut effects, &header);
        self.push_encoded(seq, effects);
    }

    /// The same for an already encoded record.
    pub(crate) fn push_encoded(&mut self, seq: Seq, mut record: Vec<u8>) {
        debug_assert_eq!(seq.counter, self.last().counter + 1, "a log has no gaps");
        if self.bytes() < record.len() {
            prepend(&mut record, &self.bytes[self.head..]);
            self.gone += std::mem::take(&mut self.head) as u64;
            self.bytes = record;
        } else {
            self.make_room(record.len());
            self.bytes.extend_from_slice(&record);
        }
        self.entries.push_back(Entry { epoch: seq.epoch, end: self.gone + self.bytes.len() as u64 });
    }

    /// Lets `write` add about `more` bytes of effects to the newest record, if that is kept.
    #[inline]
    pub(crate) fn extend_last(&mut self, more: usize, write: impl FnOnce(&mut Vec<u8>)) {
        let mut entries = self.entries.iter_mut().rev();
        let Some(newest) = entries.next() else { return };
        let start = entries.next().map_or(self.head, |before| (before.end - self.gone) as usize);
        crate::records::reserve(&mut self.bytes, more);
        write(&mut self.bytes);
        crate::records::correct_length(&mut self.bytes[start..]);
        newest.end = self.gone + self.bytes.len() as u64;
    }

    /// Makes space for a long record, growing by a quarter at least: doubling would waste too much memory.
    #[cold]
    fn make_room(&mut self, bytes: usize) {
        if self.bytes.capacity() - self.bytes.len() < bytes {
            self.gone += self.head as u64;
            self.bytes.drain(..std::mem::take(&mut self.head));
            self.bytes.reserve_exact(bytes.max(self.bytes.len() / 4));
        }
    }

    /// Drops the oldest records up to `counter` while the log exceeds [`crate::LOG_BYTES_MAX`], but never the
    /// newest: however large it is, peers that keep up get it.
    #[inline]
    pub(crate) fn limit(&mut self, counter: u64) {
        if self.bytes() > crate::LOG_BYTES_MAX {
            self.trim_above(counter.min(self.last().counter - 1), crate::LOG_BYTES_MAX);
        }
    }

    /// Advances to `seq` without keeping its record, which no peer will need.
    pub fn skip_to(&mut self, seq: Seq) {
        debug_assert!(seq.counter > self.last().counter, "a log only advances");
        if self.entries.is_empty() {
            self.base = seq;
        } else {
            *self = Log::starting_after(seq);
        }
    }

    /// Drops records up to and including `counter`.
    pub fn trim(&mut self, counter: u64) {
        self.trim_above(counter, 0);
    }

    /// Like [`Log::trim`], but only while more than `bytes` bytes of records are kept.
    pub(crate) fn trim_above(&mut self, counter: u64, bytes: usize) {
        while self.base.counter < counter && !self.entries.is_empty() && (bytes == 0 || self.bytes() > bytes)
        {
            self.pop();
        }
        self.tidy();
    }

    /// Whether a follower whose last record is `seq` holds a prefix of this log and can resume from it.
    pub fn continues(&self, seq: Seq) -> bool {
        if seq == self.base || (seq.counter > self.last().counter && planted("keep-what-was-not-agreed")) {
            return true;
        }
        let Some(index) = seq.counter.checked_sub(self.base.counter + 1) else { return false };
        let entry = usize::try_from(index).ok().and_then(|index| self.entries.get(index));
        entry.is_some_and(|entry| entry.epoch == seq.epoch || planted("compare-logs-by-counter"))
    }

    /// Records after `counter`, oldest first; `None` if some of them are no longer kept.
    pub fn after(&self, counter: u64) -> Option<Records<'_>> {
        self.some_after(counter, usize::MAX).map(|(records, _)| records)
    }

    /// Like [`Log::after`], limited to `bytes_max` bytes but at least one record; with the last one's
    /// counter.
    pub(crate) fn some_after(&self, counter: u64, bytes_max: usize) -> Option<(Records<'_>, u64)> {
        let skip = usize::try_from(counter.checked_sub(self.base.counter)?).ok()?;
        if skip > self.entries.len() {
            return None;
        }
        let start = if skip == 0 { self.gone + self.head as u64 } else { self.entries[skip - 1].end };
        let all = self.entries.len() - skip;
        let fits = |entry: &Entry| entry.end - start <= bytes_max as u64;
        // Nearly always all of them fit.
        let count = match self.entries.back() {
            Some(newest) if !fits(newest) => {
                self.entries.range(skip..).take_while(|entry| fits(entry)).count().max(all.min(1))
            }
            _ => all,
        };
        let end = if count == 0 { start } else { self.entries[skip + count - 1].end };
        let place = |at: u64| usize::try_from(at - self.gone).expect("within what is kept");
        Some((Records::encoded(&self.bytes[place(start)..place(end)]), counter + count as u64))
    }

    fn pop(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.head = usize::try_from(entry.end - self.gone).expect("within what is kept");
            self.base = Seq { epoch: entry.epoch, counter: self.base.counter + 1 };
        }
    }

    /// Compacts the buffer when that moves fewer bytes than it frees.
    fn tidy(&mut self) {
        debug_assert!(self.entries.is_empty() == (self.bytes() == 0), "bytes are kept only for records");
        debug_assert!(
            self.entries.back().is_none_or(|newest| newest.end == self.gone + self.bytes.len() as u64),
            "the newest record ends the buffer"
        );
        if self.head == self.bytes.len() {
            self.gone += self.head as u64;
            self.bytes.clear();
            self.entries.shrink_to(QUEUE_KEPT_MAX);
            self.bytes.shrink_to(RETAINED_BYTES_MAX);
            self.head = 0;
        } else if self.head > self.bytes.len() / 2 && self.head > RETAINED_BYTES_MAX {
            self.gone += self.head as u64;
            self.bytes.drain(..self.head);
            self.head = 0;
            // A follower keeps a small last record, but must not keep the capacity of an earlier large one.
            let needed = self.bytes.len().max(RETAINED_BYTES_MAX);
            if self.bytes.capacity() > 4 * needed {
                self.bytes.shrink_to(2 * needed);
                self.entries.shrink_to(QUEUE_KEPT_MAX.max(2 * self.entries.len()));
            }
        }
    }
}

fn prepend(bytes: &mut Vec<u8>, first: &[u8]) {
    /// Room for [`Log::extend_last`], which would otherwise copy a long record.
    const SPARE_BYTES: usize = 256;
    bytes.reserve_exact(first.len() + SPARE_BYTES);
    bytes.splice(..0, first.iter().copied());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::RECORD_HEADER_BYTES;

    fn seq(epoch: u64, counter: u64) -> Seq {
        Seq { epoch: Epoch(epoch), counter }
    }

    fn counters(records: Option<Records<'_>>) -> Option<Vec<u64>> {
        Some(records?.iter().map(|(seq, _)| seq.counter).collect())
    }

    #[test]
    fn long_records_take_the_room_of_dropped_ones() {
        let (mut log, effects) = (Log::default(), vec![7; 2 * LONG_RECORD_BYTES]);
        for counter in 1..20 {
            log.push(seq(1, counter), &effects);
            assert!(log.bytes.capacity() <= 3 * (effects.len() + RECORD_HEADER_BYTES), "record {counter}");
            assert_eq!(counters(log.after(counter - 1)), Some(vec![counter]));
            log.trim(counter.saturating_sub(2));
        }
    }

    #[test]
    fn continues_only_from_its_own_history() {
        let mut log = Log::default();
        for counter in 1..=5 {
            log.push(seq(1, counter), b"0123456789");
        }
        log.trim(2);
        assert_eq!((log.base_counter(), log.bytes()), (2, 3 * (10 + RECORD_HEADER_BYTES)));
        assert!(log.continues(seq(1, 2)));
        assert!(log.continues(seq(1, 5)));
        assert!(!log.continues(seq(2, 5)), "another epoch wrote another record 5");
        assert!(!log.continues(seq(1, 6)), "beyond the end");
        assert!(!log.continues(seq(1, 1)), "no longer kept");
        assert_eq!(counters(log.after(3)), Some(vec![4, 5]));
        assert_eq!(counters(log.after(5)), Some(vec![]));
        assert!(log.after(1).is_none() && log.after(6).is_none());
    }

    #[test]
    fn the_room_of_a_large_record_goes_with_it() {
        let mut log = Log::default();
        log.push(seq(1, 1), &vec![0; 1 << 20]);
        log.push(seq(1, 2), b"small");
        log.trim(1);
        assert_eq!(counters(log.after(1)), Some(vec![2]));
        assert!(log.bytes.capacity() <= 2 * RETAINED_BYTES_MAX, "{}", log.bytes.capacity());
    }

    /// Compares with a plain list of records, while the buffer is compacted at random times.
    #[test]
    fn keeps_what_it_should_through_every_compaction() {
        let mut random = stdx::Random::seeded(7);
        let mut log = Log::starting_after(seq(1, 100));
        let mut model: Vec<(Seq, Vec<u8>)> = Vec::new();
        let mut last = seq(1, 100);
        for _ in 0..20_000 {
            if random.chance(0.6) {
                let epoch = last.epoch.0 + u64::from(random.chance(0.05));
                last = seq(epoch, last.counter + 1);
                let effects = vec![last.counter as u8; random.below(300) as usize];
                if random.chance(0.1) {
                    log.push_owned(last, effects.clone());
                } else {
                    log.push(last, &effects);
                }
                model.push((last, effects));
            } else {
                let counter = last.counter.saturating_sub(random.below(60));
                log.trim(counter);
                model.retain(|(seq, _)| seq.counter > counter);
            }
            assert_eq!(log.last(), last);
            let from = log.base_counter() + random.below(model.len() as u64 + 1);
            let kept: Vec<_> = log.after(from).expect("kept").iter().map(|(s, e)| (s, e.to_vec())).collect();
            let expected = model.iter().filter(|(seq, _)| seq.counter > from);
            assert!(kept.iter().eq(expected), "after {from}");
            let (some, newest) = log.some_after(from, 1_000).expect("kept");
            assert!(some.len_bytes() <= 1_000 && (kept.is_empty() || newest > from));
            assert_eq!(some.iter().count() as u64, newest - from);
            assert!(log.bytes.capacity() < 200_000, "room is given back");
        }
    }

    #[test]
    fn planted_bugs_are_caught() {
        assert!(stdx::planted::fails_with("compare-logs-by-counter", continues_only_from_its_own_history));
        assert!(stdx::planted::fails_with("keep-what-was-not-agreed", continues_only_from_its_own_history));
    }
}
