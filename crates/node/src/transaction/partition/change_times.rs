//! When a partition's keys last changed, by hash bucket; this lets multi-node reads run without locks.
//!
//! A time here may be too late, which costs a reader another round, but never too early. A write's clock
//! reading may predate its command's arrival, so it only sets a bit; a later reading fills in the time.

use commands::context::TOUCHED_ALL;
use std::time::Duration;
use stdx::Mono;

const BUCKETS: usize = u64::BITS as usize;

/// The times of one partition.
#[derive(Default)]
pub(crate) struct ChangeTimes {
    /// Buckets that have changed and have no time yet.
    unstamped: u64,
    times: Option<Box<[Mono; BUCKETS]>>,
}

impl ChangeTimes {
    /// The key of this hash has changed, or all keys.
    #[inline(always)]
    pub(crate) fn note(&mut self, hash: u64) {
        self.unstamped |= if hash == TOUCHED_ALL { u64::MAX } else { 1 << (hash % BUCKETS as u64) };
    }

    /// Gives the latest changes their time. `now` has to read the clock after them.
    #[inline]
    pub(crate) fn stamp(&mut self, now: impl FnOnce() -> Mono) {
        if self.unstamped == 0 {
            return;
        }
        let now = now();
        let times = self.times.get_or_insert_with(|| Box::new([Mono(0); BUCKETS]));
        while self.unstamped != 0 {
            let time = &mut times[self.unstamped.trailing_zeros() as usize % BUCKETS];
            *time = now.max(*time);
            self.unstamped &= self.unstamped - 1;
        }
    }

    /// A lower bound on how long the key of this hash, or every key, has been unchanged.
    pub(crate) fn unchanged_for(&mut self, hash: u64, now: Mono) -> Duration {
        self.stamp(|| now);
        let Some(times) = &self.times else { return Duration::ZERO };
        let latest = match hash {
            TOUCHED_ALL => times.iter().copied().max().unwrap_or(now),
            _ => times[(hash % BUCKETS as u64) as usize],
        };
        now.since(latest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_counts_from_the_reading_after_it() {
        let mut times = ChangeTimes::default();
        times.note(TOUCHED_ALL);
        times.stamp(|| Mono(100));
        times.note(7);
        assert_eq!(times.unchanged_for(7, Mono(500)), Duration::ZERO);
        assert_eq!(times.unchanged_for(8, Mono(600)), Duration::from_nanos(500));
        assert_eq!(times.unchanged_for(7, Mono(600)), Duration::from_nanos(100));
        assert_eq!(times.unchanged_for(TOUCHED_ALL, Mono(600)), Duration::from_nanos(100));
    }
}
