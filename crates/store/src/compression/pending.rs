//! What partitions leave to their node: a reader cannot change a record, and a long value would hold the lock.

use super::Reuse;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use stdx::PartitionId;

/// Most values that wait. Further hot ones are found by their next reads, and long ones by the next pass.
const HOT_MAX: usize = 256;
const LONG_MAX: usize = 4_096;

/// A value of a node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ValueId {
    /// Its partition.
    pub partition: PartitionId,
    pub(crate) db: u8,
    /// That of its key.
    pub(crate) hash: u64,
}

/// The values that are to change their form. No other lock is taken while one of these is held.
#[derive(Debug, Default)]
pub struct Pending {
    /// Compressed values that readers have found hot.
    hot: Mutex<BTreeMap<ValueId, Reuse>>,
    /// The databases of partitions in which readers have left plain copies.
    copies: Mutex<BTreeSet<(PartitionId, u8)>>,
    /// Long values that are to be compressed, with their sizes.
    long: Mutex<BTreeMap<ValueId, u64>>,
    long_bytes: AtomicU64,
    has_news: AtomicBool,
    is_in_use: AtomicBool,
}

impl Pending {
    /// Whether a hot value, a plain copy or a first long value has come since [`Pending::take_hot`].
    #[inline]
    pub fn has_news(&self) -> bool {
        self.has_news.load(Relaxed)
    }

    /// The values for [`crate::Partition::make_plain`].
    pub fn take_hot(&self) -> BTreeMap<ValueId, Reuse> {
        self.has_news.store(false, Relaxed);
        std::mem::take(&mut self.hot.lock())
    }

    /// Where [`crate::Partition::free_plain_copies`] has work. Call it after [`Pending::take_hot`].
    pub fn take_copies(&self) -> BTreeSet<(PartitionId, u8)> {
        std::mem::take(&mut self.copies.lock())
    }

    /// The size of the long values that wait.
    #[inline]
    pub fn long_bytes(&self) -> u64 {
        self.long_bytes.load(Relaxed)
    }

    /// One of them, for [`crate::Partition::copy_long`].
    pub fn take_long(&self) -> Option<ValueId> {
        let mut long = self.long.lock();
        let (id, bytes) = long.pop_first()?;
        self.long_bytes.fetch_sub(bytes, Relaxed);
        Some(id)
    }

    /// Whether a value was written since the last call, or a hot one has found no room.
    pub fn take_use(&self) -> bool {
        self.is_in_use.load(Relaxed) && self.is_in_use.swap(false, Relaxed)
    }

    /// Makes the next [`Pending::take_use`] true.
    #[inline]
    pub fn note_use(&self) {
        // All workers read this cache line.
        if !self.is_in_use.load(Relaxed) {
            self.is_in_use.store(true, Relaxed);
        }
    }

    pub(crate) fn push_hot(&self, id: ValueId, reuse: Reuse) {
        let mut hot = self.hot.lock();
        if hot.len() < HOT_MAX {
            hot.insert(id, reuse);
            self.has_news.store(true, Relaxed);
        }
    }

    pub(crate) fn push_copies(&self, partition: PartitionId, db: u8) {
        self.copies.lock().insert((partition, db));
        self.has_news.store(true, Relaxed);
    }

    pub(crate) fn push_long(&self, id: ValueId, bytes: u64) {
        let mut long = self.long.lock();
        if long.is_empty() {
            self.has_news.store(true, Relaxed);
        }
        if long.len() < LONG_MAX && !long.contains_key(&id) {
            long.insert(id, bytes);
            self.long_bytes.fetch_add(bytes, Relaxed);
        }
    }
}
