//! When a value last left a partition for another key, as by RENAME or COPY. An invalidation that visits the
//! partitions one by one may have missed it.
//!
//! A time here may be too late, but is never earlier than the end of the transaction that moved the value.

use crate::partition::State;
use std::time::Duration;
use stdx::Mono;

/// The last export of any value, and of one with attributes.
#[derive(Default)]
pub(crate) struct ExportTimes {
    any: Mono,
    tagged: Mono,
}

impl State {
    /// Gives the latest exports their time, unless a transaction is open. `now` has to read the clock.
    pub(crate) fn stamp_exports(&mut self, now: impl FnOnce() -> Mono) {
        if self.branches.open.is_empty()
            && let Some(has_attributes) = self.store.take_exports()
        {
            self.export_times.any = now();
            if has_attributes {
                self.export_times.tagged = self.export_times.any;
            }
        }
    }

    /// A lower bound on the time since the last export.
    pub(crate) fn unexported_for(&mut self, only_tagged: bool, now: Mono) -> Duration {
        if !self.branches.open.is_empty() {
            return Duration::ZERO;
        }
        self.stamp_exports(|| now);
        now.since(if only_tagged { self.export_times.tagged } else { self.export_times.any })
    }
}
