//! A sum that many threads change and every request reads.

use crossbeam_utils::CachePadded;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::Relaxed;

/// Threads beyond so many share their batches.
const BATCHES: usize = 64;

/// Each thread collects its changes in a batch, since a write to the sum takes its cache line from all others.
pub(crate) struct BatchedSum {
    /// Negative while a batch holds an increase that has been undone.
    sum: CachePadded<AtomicI64>,
    batches: Box<[CachePadded<AtomicI64>]>,
}

impl BatchedSum {
    pub(crate) fn new() -> BatchedSum {
        BatchedSum {
            batches: (0..BATCHES).map(|_| CachePadded::default()).collect(),
            ..BatchedSum::unbatched()
        }
    }

    /// One that takes no memory for batches.
    pub(crate) fn unbatched() -> BatchedSum {
        BatchedSum { sum: CachePadded::default(), batches: Box::default() }
    }

    /// The sum without what is in batches.
    #[inline]
    pub(crate) fn get(&self) -> u64 {
        self.sum.load(Relaxed).max(0).cast_unsigned()
    }

    /// Adds a change. It stays in the thread's batch until that is more than `batch_max` away from 0.
    #[inline]
    pub(crate) fn add(&self, mut change: i64, batch_max: u64) {
        if batch_max > 0
            && let Some(batch) = self.batches.get(stdx::allocator::own_place() % BATCHES)
        {
            if (batch.fetch_add(change, Relaxed) + change).unsigned_abs() <= batch_max {
                return;
            }
            change = batch.swap(0, Relaxed);
        }
        self.sum.fetch_add(change, Relaxed);
    }

    /// Adds the batches of all threads.
    pub(crate) fn flush(&self) {
        for batch in self.batches.iter().filter(|batch| batch.load(Relaxed) != 0) {
            self.sum.fetch_add(batch.swap(0, Relaxed), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sum_lags_by_one_batch_at_most_and_is_never_negative() {
        let sum = BatchedSum::new();
        sum.add(60, 100);
        assert_eq!(sum.get(), 0);
        sum.add(60, 100);
        assert_eq!(sum.get(), 120);
        std::thread::scope(|scope| _ = scope.spawn(|| sum.add(90, 100)));
        sum.add(-200, 0);
        assert_eq!(sum.get(), 0);
        sum.flush();
        assert_eq!(sum.get(), 10);
    }
}
