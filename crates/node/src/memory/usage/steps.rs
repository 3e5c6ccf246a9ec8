//! How exactly partitions report their size. Several workers would contend for an exact sum, so they report
//! in steps; but no write is refused on an inexact one.

use super::Usage;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// At most this share of the smallest limit is unreported: half in partitions, and half in the workers' batches.
const UNREPORTED_SHARE: u64 = 1_024;
/// The same of `maxmemory` in a cache, which may be so far above it anyway.
const CACHE_UNREPORTED_SHARE: u64 = crate::memory::eviction::EXCESS_SHARE;
const STEP_BYTES_MAX: u64 = 16 * 1024;
const BATCH_BYTES_MAX: u64 = 64 * 1024;

impl Usage {
    /// `is_tight` says whether a store is near its limit.
    pub(crate) fn choose_counting_step(&self, is_tight: impl Fn(u8) -> bool) {
        if self.node.config.workers == 1 {
            return;
        }
        let stores = Arc::clone(self.node.map().stores());
        // What is unreported looks like memory in transit, whose budget is a share of `maxmemory` by default.
        let transit = self.transit_limit.load(Relaxed).saturating_mul(super::BUDGET_SHARE);
        let share = if self.data.evicts.load(Relaxed) { CACHE_UNREPORTED_SHARE } else { UNREPORTED_SHARE };
        let limits = stores.iter().map(|store| (store.rules.maxmemory, UNREPORTED_SHARE));
        let limits = limits.chain([(self.limit(), share), (transit, share)]).filter(|(limit, _)| *limit > 0);
        let unreported = limits.map(|(limit, share)| limit / share).min().unwrap_or(u64::MAX);
        let step = match stores.iter().any(|store| is_tight(store.db)) {
            true => 0,
            false => unreported / 2 / u64::from(self.node.partition_locks().len().max(1)),
        };
        let batch = unreported / 2 / self.node.config.workers as u64;
        self.data.batch_bytes.store(batch.min(BATCH_BYTES_MAX), Relaxed);
        self.data.step_bytes.store(step.min(STEP_BYTES_MAX), Relaxed);
    }

    /// Counts every byte until the next survey.
    pub(crate) fn count_exactly(&self) {
        let step_bytes = &self.data.step_bytes;
        if step_bytes.load(Relaxed) > 0 && step_bytes.swap(0, Relaxed) > 0 {
            // One that is locked for long reports with its next change.
            let partition_locks = self.node.partition_locks();
            partition_locks
                .iter()
                .filter_map(|handle| handle.state.try_lock())
                .for_each(|mut state| state.recount_data());
            self.data.bytes.flush();
        }
    }
}
