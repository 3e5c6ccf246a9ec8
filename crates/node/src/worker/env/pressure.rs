//! Whether memory in transit is over its budget, as this worker has seen it last.

use crate::worker::env::{CHOKE_BYTES, Env};

/// Divisor of the budget that limits one connection's unparsed input.
const INPUT_SHARE: u64 = 64;
/// Between their checks, the workers together transfer at most this share of the free budget.
const UNCHECKED_SHARE: u64 = 8;
/// A connection's limit under memory pressure, on each of unsent replies, open requests and unparsed input.
pub(crate) const OVER_BUDGET_BYTES: usize = 32 * 1024;

impl Env {
    /// Checks whether transit memory is over budget.
    pub(crate) fn refresh_pressure(&mut self) -> bool {
        let budget = self.memory.usage.transit_budget();
        let transit = if budget == u64::MAX { 0 } else { self.memory.usage.transit_bytes() };
        self.is_over_budget = transit > budget;
        if let workers @ 2.. = self.node.config.workers as u64 {
            let share = budget.saturating_sub(transit) / (UNCHECKED_SHARE * workers);
            self.pressure_due_at = self.node.stats.of(self.index).traffic_bytes() + share;
        }
        let share = usize::try_from(budget / INPUT_SHARE).unwrap_or(usize::MAX);
        self.input_bytes_max =
            if self.is_over_budget { OVER_BUDGET_BYTES } else { share.clamp(OVER_BUDGET_BYTES, CHOKE_BYTES) };
        self.is_over_budget
    }

    /// Like `refresh_pressure`, which reads the allocation counter of every thread. One of several workers
    /// does that only when its traffic may have used up its share of the budget.
    #[inline]
    pub(crate) fn refresh_pressure_if_due(&mut self) -> bool {
        self.node.stats.of(self.index).traffic_bytes() >= self.pressure_due_at && self.refresh_pressure()
    }
}
