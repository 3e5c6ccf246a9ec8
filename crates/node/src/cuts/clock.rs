//! The number of the present cut (`docs/internals/design/0031-cuts.md`).
//!
//! It is a hybrid logical clock: it follows the wall clock and the messages of other nodes forwards, and otherwise the
//! monotonic clock. It stands at 0 until something needs cuts.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::time::Duration;
use stdx::{Mono, Wall};

/// The time from one cut to the next.
pub const CUT_PERIOD: Duration = Duration::from_millis(20);
const PERIOD_US: u64 = CUT_PERIOD.as_micros() as u64;

#[derive(Default)]
pub(crate) struct CutClock {
    number: AtomicU64,
    /// What the cluster's time is ahead of the monotonic clock.
    offset_us: AtomicU64,
}

impl CutClock {
    #[inline(always)]
    pub(crate) fn get(&self) -> u64 {
        self.number.load(Acquire)
    }

    /// Advances it, if it runs.
    #[inline(always)]
    pub(crate) fn tick(&self, now: Mono, wall: Wall) {
        if self.get() > 0 {
            self.advance(now, wall);
        }
    }

    /// Starts or advances it.
    #[inline(never)]
    pub(crate) fn advance(&self, now: Mono, wall: Wall) -> u64 {
        let by_time = (now.0 / 1_000 + self.offset_us.load(Relaxed)) / PERIOD_US;
        self.observe(by_time.max(wall.0 * 1_000 / PERIOD_US), now);
        self.get()
    }

    /// Some node has reached this cut.
    pub(crate) fn observe(&self, cut: u64, now: Mono) {
        if cut > self.get() {
            self.offset_us.fetch_max(cut.saturating_mul(PERIOD_US).saturating_sub(now.0 / 1_000), Relaxed);
            self.number.fetch_max(cut, AcqRel);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_goes_on_from_a_cut_far_ahead_of_the_wall_clock() {
        let (clock, wall) = (CutClock::default(), Wall(20_000));
        clock.tick(Mono(0), wall);
        assert_eq!((clock.get(), clock.advance(Mono(0), wall)), (0, 1_000));
        clock.observe(5_000, Mono(0));
        assert_eq!(clock.advance(Mono(0) + 3 * CUT_PERIOD, wall), 5_003);
    }
}
