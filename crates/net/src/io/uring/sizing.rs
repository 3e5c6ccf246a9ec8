//! How large the buffers are that the kernel gets to receive into.
//!
//! The kernel uses them in turn. Without pipelining, each command lands on a page untouched for hundreds of
//! commands, and evicts other pages and lines from the CPU caches. So every buffer has a small twin, all of
//! them contiguous, which replaces it while all input is short.

use std::time::Duration;
use stdx::Mono;

/// Buffers that the kernel may fill before any is given back; a power of two.
pub(super) const BUFFERS_COUNT: u16 = 256;
const LARGE_BYTES: usize = 16 * 1024;
/// An odd number of cache lines, so that their starts are spread over all sets of a cache.
const SMALL_BYTES: usize = 7 * 64;
/// Total size of all buffers and their twins.
pub(super) const MEMORY_BYTES: usize = BUFFERS_COUNT as usize * (LARGE_BYTES + SMALL_BYTES);
/// Short receives in a row after which small buffers are given. Something long that comes then is cut into at
/// most [`BUFFERS_COUNT`] pieces more, which is little beside these.
const SHORT_RECEIVES_MIN: u32 = 4_096;
/// A ring with fewer receives than this in a period is idle.
const BUSY_RECEIVES_MIN: u64 = 32;
const IDLE_PERIOD: Duration = Duration::from_millis(200);

/// How much of a large buffer each of `rings` uses: 4 MB for all their buffers, but 1 MB for each ring.
pub(super) fn used_bytes_max(rings: usize) -> usize {
    LARGE_BYTES / rings.next_power_of_two().min(4)
}

/// A buffer's number as the kernel knows it; those of the twins follow those of the large ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct BufferId(pub(super) u16);

impl BufferId {
    /// Where it begins, and its length, in bytes: within [`MEMORY_BYTES`] whatever the number.
    pub(super) fn extent(self) -> (usize, usize) {
        let index = usize::from(self.0 % BUFFERS_COUNT);
        match self.0 < BUFFERS_COUNT {
            true => (index * LARGE_BYTES, LARGE_BYTES),
            false => (usize::from(BUFFERS_COUNT) * LARGE_BYTES + index * SMALL_BYTES, SMALL_BYTES),
        }
    }
}

/// Chooses between buffers and their twins by what has arrived lately.
#[derive(Default)]
pub(super) struct Sizing {
    short_receives: u32,
    /// Receives since the buffers' pages were released.
    receives: u64,
    /// When the current period began, and `receives` then.
    period: (Mono, u64),
}

impl Sizing {
    /// What the kernel gets for a buffer in which `len` bytes have arrived: the same, or its twin.
    pub(super) fn successor(&mut self, used: BufferId, len: usize) -> BufferId {
        self.short_receives = if len < SMALL_BYTES { self.short_receives.saturating_add(1) } else { 0 };
        self.receives += 1;
        let first = if self.short_receives < SHORT_RECEIVES_MIN { 0 } else { BUFFERS_COUNT };
        BufferId(first + used.0 % BUFFERS_COUNT)
    }

    /// True once after the buffers were used and a whole period has then been idle.
    pub(super) fn has_become_idle(&mut self, now: Mono) -> bool {
        let (began, before) = self.period;
        if now.since(began) < IDLE_PERIOD {
            return false;
        }
        let is_idle = before >= BUSY_RECEIVES_MIN && self.receives - before < BUSY_RECEIVES_MIN;
        if is_idle {
            self.receives = 0;
        }
        self.period = (now, self.receives);
        is_idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_released_once_after_each_burst() {
        let (mut sizing, mut now) = (Sizing::default(), Mono(0));
        let released = [0, 100, 100, 1, 0, 100, 0].map(|receives| {
            (0..receives).for_each(|_| _ = sizing.successor(BufferId(0), 1));
            assert!(!sizing.has_become_idle(now));
            now = now + IDLE_PERIOD;
            sizing.has_become_idle(now)
        });
        assert_eq!(released, [false, false, false, true, false, false, true]);
    }

    #[test]
    fn buffers_lie_side_by_side() {
        let end = (0..2 * BUFFERS_COUNT).fold(0, |end, number| {
            let (start, len) = BufferId(number).extent();
            assert_eq!(start, end, "{number}");
            start + len
        });
        assert_eq!(end, MEMORY_BYTES);
        let (start, len) = BufferId(u16::MAX).extent();
        assert!(start + len <= MEMORY_BYTES);
    }

    #[test]
    fn buffers_are_small_until_one_is_full() {
        let (mut sizing, large, small) = (Sizing::default(), BufferId(7), BufferId(BUFFERS_COUNT + 7));
        (1..SHORT_RECEIVES_MIN).for_each(|_| assert_eq!(sizing.successor(large, SMALL_BYTES - 1), large));
        assert_eq!(sizing.successor(large, 1), small);
        assert_eq!(sizing.successor(small, 1), small);
        assert_eq!(sizing.successor(small, SMALL_BYTES), large);
        assert_eq!(sizing.successor(small, 1), large);
    }
}
