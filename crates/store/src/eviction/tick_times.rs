//! When the ticks of an access clock began. Ticks mean nothing on another node, or after a restart; seconds do.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use super::ring::SPAN_MAX;
use super::token::TICKS;
use crate::access::Access;

/// A new clock gets a past in which each tick began a third earlier than the next: a few weeks in all.
const PAST_GROWTH_SHARE: u32 = 3;

/// The wall clock's second for each tick that an entry can tell apart.
#[derive(Debug, Default)]
pub(super) struct TickTimes(OnceLock<Box<[AtomicU32]>>);

impl TickTimes {
    /// The clock has moved from one tick to another.
    pub(super) fn note(&self, from: u32, to: u32, seconds: u32) {
        let times = self.with_past(seconds);
        // Of two threads that tick at once, one may have moved it back.
        let ticks = Some(to.wrapping_sub(from)).filter(|ticks| *ticks < TICKS).unwrap_or(0);
        (0..ticks).for_each(|age| times[slot(to, age)].store(seconds, Relaxed));
    }

    pub(super) fn began(&self, tick: u8) -> u32 {
        self.0.get().map_or(0, |times| times[usize::from(tick)].load(Relaxed))
    }

    /// The tick of a key's last use. Within one second, keys that were read count as the newer ones.
    pub(super) fn tick_of(&self, access: Access, tick: u32, seconds: u32) -> u8 {
        let times = self.with_past(seconds);
        let used_before = seconds.saturating_sub(access.idle_seconds(seconds)) + u32::from(access.was_read());
        let age = (0..SPAN_MAX).find(|age| times[slot(tick, *age)].load(Relaxed) < used_before);
        slot(tick, age.unwrap_or(SPAN_MAX)) as u8
    }

    fn with_past(&self, seconds: u32) -> &[AtomicU32] {
        self.0.get_or_init(|| {
            let times: Box<[AtomicU32]> = (0..TICKS).map(|_| AtomicU32::new(0)).collect();
            let mut ago = 0;
            for age in 0..SPAN_MAX {
                times[slot(0, age)].store(seconds.saturating_sub(ago), Relaxed);
                ago += 1 + ago / PAST_GROWTH_SHARE;
            }
            times
        })
    }
}

fn slot(tick: u32, age: u32) -> usize {
    (tick.wrapping_sub(age) % TICKS) as usize
}
