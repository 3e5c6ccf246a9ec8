//! Look-ups of many keys at once, in partitions that do not change meanwhile.
//!
//! A look-up is two cache misses in a row: slot, then record. Here the misses of a batch overlap, as with
//! [`Partition::prefetch_place`] and [`Partition::prefetch_entry`]. But a partition may change between those
//! calls, so each of them, and the look-up itself, has to find the slot again. A batch borrows its partitions
//! and keeps what it found from one pass to the next (group prefetching: Chen et al., "Improving Hash Join
//! Performance through Prefetching", 2004).

use crate::key_record::{KeyRecord, Object};
use crate::segment::{Segment, mark_of};
use crate::{EntryRef, Partition, Reader};

/// Keys whose misses overlap: more than a CPU keeps in flight, and few enough for its L1 cache.
const BATCH_KEYS_MAX: usize = 32;

/// A key to look up.
#[derive(Clone, Copy, Debug)]
pub struct Wanted<'p> {
    /// The key's partition.
    pub partition: &'p Partition,
    /// Its name.
    pub key: &'p [u8],
    /// See [`Partition::hash`].
    pub hash: u64,
}

/// Visits the entries of keys of one database in order, each as [`Partition::look_up`] gives it.
#[inline(always)]
pub fn get_many<'p>(
    mut keys: impl Iterator<Item = Wanted<'p>>,
    reader: Reader,
    mut visit: impl FnMut(Option<EntryRef<'p>>),
) {
    loop {
        let mut batch: [Option<Wanted<'p>>; BATCH_KEYS_MAX] = [None; BATCH_KEYS_MAX];
        let mut homes: [Option<(&Segment<Object>, u32)>; BATCH_KEYS_MAX] = [None; BATCH_KEYS_MAX];
        let mut records: [Option<&KeyRecord>; BATCH_KEYS_MAX] = [None; BATCH_KEYS_MAX];
        let mut len = 0;
        while len < BATCH_KEYS_MAX
            && let Some(wanted) = keys.next()
        {
            let mark = mark_of(wanted.hash);
            homes[len] =
                wanted.partition.database(reader.db).map(|database| (database.table().segment(mark), mark));
            batch[len] = Some(wanted);
            len += 1;
        }
        // Prefetch loops do nothing else: the shorter they are, the more address translations overlap.
        for (segment, mark) in homes[..len].iter().flatten() {
            segment.prefetch_home(*mark);
        }
        for (record, home) in records.iter_mut().zip(&homes[..len]) {
            *record = home.and_then(|(segment, mark)| segment.record_if_any(segment.prefetch_record(mark)?));
        }
        for ((wanted, home), record) in batch[..len].iter().flatten().zip(&homes).zip(&records) {
            let record =
                record.filter(|record| record.has_key(wanted.key)).or_else(|| search(*home, wanted.key));
            let found = wanted.partition.database(reader.db).zip(record);
            wanted.partition.resolve(reader, wanted.hash, found, &mut visit);
        }
        if len < BATCH_KEYS_MAX {
            return;
        }
    }
}

/// Slow path: the first slot with a matching tag held another key.
#[inline(never)]
fn search<'p>(home: Option<(&'p Segment<Object>, u32)>, key: &[u8]) -> Option<&'p KeyRecord> {
    let (segment, mark) = home?;
    segment.record(segment.find(mark, key)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use effect::Effect;
    use stdx::Wall;

    const BEGIN: Wall = Wall(1_000);
    const NOW: Wall = Wall(9_000);

    #[test]
    fn a_batch_finds_and_touches_what_single_look_ups_do() {
        let count = if cfg!(miri) { 40 } else { 20_000 };
        let keys: Vec<Vec<u8>> = (0..count).map(|number| format!("key:{number}").into_bytes()).collect();
        // The last partition has no database at all.
        let mut partitions = [7, 7, 7].map(Partition::new);
        for (number, key) in keys.iter().enumerate().filter(|(number, _)| number % 3 < 2 && number % 5 > 0) {
            let value = &key.repeat(if number % 37 == 1 { 1_000 } else { 1 });
            let expire_at = (number % 7 == 0).then_some(NOW);
            let partition = &mut partitions[number % 3];
            partition.apply(&Effect::SetString { db: 1, key, value, expire_at }, partition.hash(key), BEGIN);
        }
        let wanted = keys.iter().zip(partitions.iter().cycle());
        let wanted = wanted.map(|(key, partition)| Wanted { partition, key, hash: partition.hash(key) });
        for (len, touch) in [(0, false), (BATCH_KEYS_MAX, false), (count, false), (2 * count, true)] {
            // Values are still borrowed when their keys are used again.
            let (wanted, mut found) = (wanted.clone().cycle().take(len), Vec::new());
            get_many(wanted.clone(), Reader { db: 1, touch, now: NOW }, |entry| {
                found.push(entry.map(|it| (it.plain(), it)));
            });
            assert_eq!(found.len(), len);
            for (Wanted { partition, key, hash }, found) in wanted.zip(found) {
                let expected = partition.peek(1, key, hash, NOW);
                assert_eq!(found.map(|(value, _)| value), expected.map(|entry| entry.plain()));
                assert!(found.is_none_or(|(_, entry)| entry.idle_seconds(NOW) == if touch { 0 } else { 8 }));
            }
        }
    }
}
