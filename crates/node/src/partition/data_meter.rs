//! Counts the bytes of all partitions as they change.

use crate::partition::State;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The bytes of all partitions.
#[derive(Default)]
pub(crate) struct DataMeter {
    /// Whether every change is counted at once: only a node with a limit pays for that.
    pub(crate) is_on: AtomicBool,
    pub(crate) bytes: AtomicU64,
}

impl State {
    /// The store may have changed.
    #[inline]
    pub(crate) fn count_data(&mut self) {
        if self.meter.is_on.load(Relaxed) {
            self.recount_data();
        }
    }

    #[inline(never)]
    pub(crate) fn recount_data(&mut self) {
        let bytes = self.store.memory_bytes();
        if bytes != self.counted_bytes {
            let before = std::mem::replace(&mut self.counted_bytes, bytes);
            self.meter.bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
        }
    }
}
