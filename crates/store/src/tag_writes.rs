//! Whether any key of a node has got a tag between two moments, at a cost that does not grow with partitions.
//!
//! Tags share counters by their hashes, so a write may be reported that was of another tag. A reading makes
//! its counter odd, and only the next write changes it: the writers of a common tag share no cache line.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};

/// If 300 other tags are written between two readings, one pair in a hundred differs for nothing.
const COUNTERS: usize = 32_768;

/// The counters of all partitions of a node. They take no memory before the first reading.
#[derive(Debug, Default)]
pub struct TagWrites {
    counters: OnceLock<Box<[AtomicU32]>>,
    /// It is added to each of them.
    of_all: AtomicU32,
}

impl TagWrites {
    /// Equal in two calls only if no key has got the tag of this hash between them.
    pub fn version(&self, hash: u64) -> u32 {
        let counters = self.counters.get_or_init(|| (0..COUNTERS).map(|_| AtomicU32::new(0)).collect());
        (counters[hash as usize % COUNTERS].fetch_or(1, SeqCst) | 1).wrapping_add(self.of_all.load(SeqCst))
    }

    /// Keys with any tags have come.
    pub(crate) fn note_all(&self) {
        self.of_all.fetch_add(2, SeqCst);
    }

    /// A key gets the tags of these hashes, under its partition's lock.
    pub(crate) fn note(&self, hashes: impl Iterator<Item = u64>) {
        let Some(counters) = self.counters.get() else { return };
        for counter in hashes.map(|hash| &counters[hash as usize % COUNTERS]) {
            if counter.load(SeqCst) % 2 == 1 {
                counter.fetch_add(1, SeqCst);
            }
        }
    }
}
