//! The keys between which blocked clients of any node wait to move an element (`BLMOVE`).
//!
//! Only a push's reply waits for such a move. So a pipeline stops before a command on a destination while a write to a
//! source is unanswered. Keys are known by a few bits of their hash: a collision costs that wait and nothing else.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

const BUCKETS_PER_END: u16 = crate::wire::message::MOVER_BUCKETS / 2;

/// One end of a move.
#[derive(Clone, Copy)]
pub(crate) enum End {
    Source = 0,
    Destination = 1,
}

impl End {
    /// Nodes send these numbers to each other.
    pub(crate) fn bucket(self, key: &[u8]) -> u16 {
        stdx::crc16::crc16(key) % BUCKETS_PER_END + self as u16 * BUCKETS_PER_END
    }
}

/// For each bucket, how many workers of the cluster have a mover in it.
pub(crate) struct Movers {
    counts: Box<[AtomicU32]>,
    total: AtomicU32,
}

impl Default for Movers {
    fn default() -> Movers {
        let counts = (0..2 * BUCKETS_PER_END).map(|_| AtomicU32::new(0)).collect();
        Movers { counts, total: AtomicU32::new(0) }
    }
}

impl Movers {
    #[inline]
    pub(crate) fn any(&self) -> bool {
        self.total.load(Relaxed) > 0
    }

    pub(crate) fn has(&self, end: End, key: &[u8]) -> bool {
        self.counts[usize::from(end.bucket(key))].load(Relaxed) > 0
    }

    /// Adds to the `counted` buckets of one worker, or replaces them if these `are_all` that it has.
    pub(crate) fn update(&self, counted: &mut BTreeSet<u16>, buckets: &[u16], are_all: bool) {
        let buckets = buckets.iter().copied();
        for bucket in buckets.clone().filter(|bucket| counted.insert(*bucket)) {
            self.counts[usize::from(bucket)].fetch_add(1, Relaxed);
            self.total.fetch_add(1, Relaxed);
        }
        if are_all {
            let kept = BTreeSet::from_iter(buckets);
            for bucket in counted.difference(&kept) {
                self.counts[usize::from(*bucket)].fetch_sub(1, Relaxed);
                self.total.fetch_sub(1, Relaxed);
            }
            *counted = kept;
        }
    }
}
