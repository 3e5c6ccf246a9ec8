//! When a pass of `activedefrag` begins, and how fast it goes. All workers share it.

use crate::base::platform::Fragmentation;
use std::time::Duration;
use stdx::heap::Evacuation;
use stdx::{Mono, PartitionId};
use store::{DefragCursor, Selection};

/// Fragmentation is measured again before a writer this fast can have used up the room below the limit.
const WRITTEN_BYTES_PER_MS: u64 = 2 << 20;
const LOOK_PERIOD_MIN: Duration = Duration::from_millis(2);
/// The same while the process does not grow: a measurement takes a system call.
const STEADY_LOOK_PERIOD_MIN: Duration = Duration::from_millis(6);
pub(crate) const LOOK_PERIOD_MAX: Duration = Duration::from_secs(1);
/// At the limit, this share of it is worth a pass (far above it, half as much), but at least the minimum:
/// the data heap gains a span at a time.
const MARGIN_SHARE: u64 = 32;
const MARGIN_BYTES_MIN: u64 = 4 << 20;
/// A pass that gains less than this share of the threshold is not repeated for the same holes.
const FRUITFUL_SHARE: u64 = 16;
/// Work per step, as [`store::Partition::defragment`] counts it, and the pause after it: about 0.1 ms per ms.
const STEP_BYTES: usize = 512 * 1024;
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// So many margins above the limit, steps have no pause, and double with each further third of a margin.
const URGENT_MARGINS: u64 = 3;
const DOUBLINGS_PER_MARGIN: u64 = 3;
const DOUBLINGS_MAX: u64 = 5;
/// The program alone takes a small node that far above its limit. So waste that took this long to reach the threshold is
/// removed with pauses, unless the process grows meanwhile by more than the copies take.
const SLOW_PERIOD: Duration = Duration::from_secs(1);
const COPIES_BYTES: u64 = 4 << 20;

/// Where a node's defragmentation is.
#[derive(Default)]
pub(crate) struct Defrag {
    pub(crate) pass: Option<Pass>,
    /// Passes that have ended.
    pub(crate) passes: u64,
    pub(crate) look_at: Mono,
    /// What passes cannot reclaim, in the data heap and elsewhere: the least seen since the last one.
    stubborn_heap_bytes: u64,
    stubborn_other_bytes: u64,
    threshold_bytes: u64,
    /// At the last look.
    resident_bytes: u64,
    /// How often steps are doubled, if memory is short.
    urgency: Option<u64>,
    /// Waste that starts a pass from then on has come slowly.
    slow_from: Mono,
    /// Up to this resident size the passes for such waste are not urgent. 0 once it is passed.
    unhurried_bytes: u64,
}

/// A walk over all partitions.
pub(crate) struct Pass {
    pub(crate) partition: PartitionId,
    pub(crate) cursor: DefragCursor,
    pub(crate) selection: Selection,
    pub(crate) step_at: Mono,
    /// Large values were on their way meanwhile, so it may have missed some.
    pub(crate) is_disturbed: bool,
    evacuation: Evacuation,
}

impl Defrag {
    pub(crate) fn is_under_way(&self) -> bool {
        self.pass.is_some()
    }

    /// Whether resident memory is well above the limit.
    pub(crate) fn is_urgent(&self) -> bool {
        self.urgency.is_some()
    }

    /// The work of a step, and the pause after it.
    pub(crate) fn pace(&self) -> (usize, Duration) {
        self.urgency.map_or((STEP_BYTES, STEP_PAUSE), |doublings| (STEP_BYTES << doublings, Duration::ZERO))
    }

    /// Sets the pace, and begins a pass if there is something new to gain.
    pub(crate) fn look(&mut self, now: Mono, fragmentation: Option<Fragmentation>) {
        (self.look_at, self.urgency) = (now + LOOK_PERIOD_MAX, None);
        let Some(seen) = fragmentation else { return self.pass = None };
        self.threshold_bytes = seen.threshold_bytes;
        if seen.limit_bytes > 0 {
            self.heed_limit(now, seen.resident_bytes, seen.limit_bytes);
        }
        self.stubborn_heap_bytes = self.stubborn_heap_bytes.min(seen.heap_bytes);
        self.stubborn_other_bytes = self.stubborn_other_bytes.min(seen.other_bytes);
        let heap = seen.heap_bytes - self.stubborn_heap_bytes;
        let other = seen.other_bytes - self.stubborn_other_bytes;
        if self.pass.is_none() && heap + other >= self.threshold_bytes {
            (self.stubborn_heap_bytes, self.stubborn_other_bytes) = (seen.heap_bytes, seen.other_bytes);
            if now >= self.slow_from {
                let is_little = heap + other < 2 * self.threshold_bytes;
                self.unhurried_bytes = if is_little { seen.resident_bytes + COPIES_BYTES } else { 0 };
            }
            let is_worthwhile = seen.heap_bytes >= self.threshold_bytes / FRUITFUL_SHARE;
            self.pass = Some(Pass {
                partition: PartitionId(0),
                cursor: DefragCursor::default(),
                selection: seen.selection,
                step_at: now,
                is_disturbed: false,
                evacuation: if is_worthwhile { Evacuation::begin() } else { Evacuation::default() },
            });
        }
        if seen.resident_bytes <= self.unhurried_bytes {
            self.urgency = None;
        } else {
            self.unhurried_bytes = 0;
        }
    }

    /// Ends the pass. The next may begin at once.
    pub(crate) fn finish(&mut self, now: Mono) {
        if self.pass.take().is_some_and(|pass| {
            pass.is_disturbed || pass.evacuation.gained_bytes() > self.threshold_bytes / FRUITFUL_SHARE
        }) {
            self.stubborn_heap_bytes = 0;
        }
        (self.passes, self.look_at, self.slow_from) = (self.passes + 1, now, now + SLOW_PERIOD);
    }

    fn heed_limit(&mut self, now: Mono, resident: u64, limit: u64) {
        let margin = (limit / MARGIN_SHARE).max(MARGIN_BYTES_MIN);
        let room = limit.saturating_sub(resident) + margin;
        let is_steady =
            std::mem::replace(&mut self.resident_bytes, resident) == resident && self.pass.is_none();
        let period_min = if is_steady { STEADY_LOOK_PERIOD_MIN } else { LOOK_PERIOD_MIN };
        self.look_at =
            now + Duration::from_millis(room / WRITTEN_BYTES_PER_MS).clamp(period_min, LOOK_PERIOD_MAX);
        if let Some(above) = resident.checked_sub(limit) {
            self.urgency = above
                .checked_sub(URGENT_MARGINS * margin)
                .map(|it| (it * DOUBLINGS_PER_MARGIN / margin).min(DOUBLINGS_MAX));
            let worth = if self.urgency == Some(DOUBLINGS_MAX) { margin / 2 } else { margin };
            self.threshold_bytes = self.threshold_bytes.min(worth.max(MARGIN_BYTES_MIN));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Looks at a node with a limit of 200 MB and a threshold of 20; all sizes in MB.
    fn begins(defrag: &mut Defrag, resident: u64, other: u64) -> bool {
        let seen = Fragmentation {
            heap_bytes: 0,
            other_bytes: other << 20,
            threshold_bytes: 20 << 20,
            resident_bytes: resident << 20,
            limit_bytes: 200 << 20,
            selection: Selection::All,
        };
        defrag.look(Mono(0), Some(seen));
        defrag.is_under_way()
    }

    #[test]
    fn a_pass_begins_sooner_at_the_limit_and_only_for_new_waste() {
        let defrag = &mut Defrag::default();
        assert!(!begins(defrag, 100, 19) && !begins(defrag, 206, 6) && begins(defrag, 207, 7));
        defrag.finish(Mono(0));
        assert!(!begins(defrag, 213, 13) && !begins(defrag, 203, 3) && begins(defrag, 210, 10));
        defrag.look(Mono(0), None);
        assert!(!defrag.is_under_way(), "it was switched off");
    }

    #[test]
    fn slow_waste_is_removed_with_pauses_until_the_process_grows() {
        let defrag = &mut Defrag::default();
        assert!(begins(defrag, 225, 7) && !defrag.is_urgent());
        assert!(begins(defrag, 229, 7) && !defrag.is_urgent());
        assert!(begins(defrag, 230, 7) && defrag.is_urgent());
        defrag.finish(Mono(0));
        assert!(begins(defrag, 225, 14) && defrag.is_urgent(), "this waste has come quickly");
    }

    #[test]
    fn a_process_that_does_not_grow_is_looked_at_less_often() {
        let defrag = &mut Defrag::default();
        let periods = [205, 205, 206].map(|resident| {
            assert!(!begins(defrag, resident, 0));
            defrag.look_at.since(Mono(0)).as_millis()
        });
        assert_eq!(periods, [3, 6, 3]);
    }

    #[test]
    fn steps_grow_with_the_excess_up_to_a_bound() {
        let paces = [218, 219, 223, 900].map(|resident| {
            let mut defrag = Defrag::default();
            assert!(begins(&mut defrag, resident, 50));
            let (bytes, pause) = defrag.pace();
            (bytes / STEP_BYTES, pause.as_millis())
        });
        assert_eq!(paces, [(1, 1), (1, 0), (4, 0), (32, 0)]);
    }
}
