//! Defragmentation: every key is given new memory, and its former memory is freed.
//!
//! An allocator page serves one size class, so one surviving key keeps it from all others. Pages are filled
//! one at a time, so reallocated keys end up together and their old pages become free, with no need to know
//! which those are. Elements of large collections, filters and tables are not moved.

use crate::Partition;
use crate::key_record::KeyRecord;
use crate::raw::LargeValue;
use stdx::allocator::CLASSED_BYTES_MAX;

/// Cost of examining a slot, in bytes copied.
const SLOT_COST_BYTES: usize = 512;

/// Progress through a partition. Keys that change slots meanwhile may be skipped or moved twice.
#[derive(Clone, Copy, Default, Debug)]
pub struct DefragCursor {
    db: u8,
    segment: usize,
    slot: usize,
}

impl Partition {
    /// Moves keys from `at` on, for about as long as copying `bytes` takes; invisible to readers and the
    /// evictor. Returns the number of keys moved, and where to resume unless it has finished.
    pub fn defragment(&mut self, mut at: DefragCursor, bytes: usize) -> (u64, Option<DefragCursor>) {
        let (mut keys, mut cost) = (0, 0);
        while cost < bytes {
            cost += SLOT_COST_BYTES;
            let database = self.database_mut_if_any(at.db);
            at = match database.and_then(|database| database.table_mut().nth_segment_mut(at.segment)) {
                None => match self.used_databases().find(|db| *db > at.db) {
                    Some(db) => DefragCursor { db, segment: 0, slot: 0 },
                    None => return (keys, None),
                },
                Some(segment) if at.slot >= segment.slots() => {
                    DefragCursor { segment: at.segment + 1, slot: 0, ..at }
                }
                Some(segment) => {
                    if let Some(record) = segment.record_mut(at.slot) {
                        (keys, cost) = (keys + 1, cost + relocate(record));
                    }
                    DefragCursor { slot: at.slot + 1, ..at }
                }
            };
        }
        (keys, Some(at))
    }
}

/// Moves a record to new blocks of the same sizes; returns the bytes copied.
fn relocate(record: &mut KeyRecord) -> usize {
    let (kind, expire_at, access) = (record.kind(), record.expire_at(), record.access());
    let Some(large) = record.as_large_mut() else {
        return record
            .rebuild(KeyRecord::packed(record.key(), kind, record.stored(), expire_at, access))
            .bytes();
    };
    let (value, copied) = match std::mem::replace(&mut large.value, LargeValue::Bytes(Vec::new())) {
        // Longer values have pages of their own.
        LargeValue::Bytes(former) if former.capacity() <= CLASSED_BYTES_MAX => {
            let mut bytes = Vec::with_capacity(former.capacity());
            bytes.extend_from_slice(&former);
            (LargeValue::Bytes(bytes), former.len())
        }
        other => (other, 0),
    };
    record.rebuild(KeyRecord::large(record.key(), kind, value, expire_at, access));
    copied + record.key().len()
}
