//! The histogram of request latencies, and the time in each phase.

use super::{BUCKETS, add, bound_of, bucket_of, percentiles_us};
use commands::latency::{Distribution, Phase, PhaseNanos};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The latencies of one worker's requests.
#[derive(Debug)]
pub(crate) struct Latencies {
    buckets: [AtomicU64; BUCKETS],
    phase_nanos: [AtomicU64; Phase::ALL.len()],
}

impl Default for Latencies {
    fn default() -> Latencies {
        Latencies { buckets: [const { AtomicU64::new(0) }; BUCKETS], phase_nanos: Default::default() }
    }
}

impl Latencies {
    /// Counts requests that took `nanos` each.
    #[inline(always)]
    pub(crate) fn count(&self, requests: u64, nanos: u64) {
        add(&self.buckets[bucket_of(nanos)], requests);
    }

    /// Adds the `nanos` that each of these requests spent in a phase.
    #[inline(always)]
    pub(crate) fn spend(&self, requests: u64, phase: Phase, nanos: u64) {
        add(&self.phase_nanos[phase as usize], nanos.wrapping_mul(requests));
    }

    /// Counts a request that did not wait, in a set that several threads write.
    pub(super) fn count_shared(&self, nanos: u64) {
        self.buckets[bucket_of(nanos)].fetch_add(1, Relaxed);
        self.phase_nanos[Phase::Execution as usize].fetch_add(nanos, Relaxed);
    }
}

/// The sum of several workers' [`Latencies`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LatencyTotals {
    /// Requests, by [`bucket_of`] their latency.
    pub buckets: [u64; BUCKETS],
    /// Their time in each phase.
    pub phase_nanos: PhaseNanos,
}

impl Default for LatencyTotals {
    fn default() -> LatencyTotals {
        LatencyTotals { buckets: [0; BUCKETS], phase_nanos: PhaseNanos::default() }
    }
}

impl LatencyTotals {
    pub(super) fn of<'a>(workers: impl Iterator<Item = &'a Latencies>) -> LatencyTotals {
        let mut totals = LatencyTotals::default();
        for worker in workers {
            let sums = totals.buckets.iter_mut().chain(&mut totals.phase_nanos);
            for (sum, cell) in sums.zip(worker.buckets.iter().chain(&worker.phase_nanos)) {
                *sum = sum.wrapping_add(cell.load(Relaxed));
            }
        }
        totals
    }

    /// What has been added after `earlier` was read.
    #[must_use]
    pub fn since(&self, earlier: &LatencyTotals) -> LatencyTotals {
        LatencyTotals {
            buckets: std::array::from_fn(|at| self.buckets[at].wrapping_sub(earlier.buckets[at])),
            phase_nanos: std::array::from_fn(|at| self.phase_nanos[at].wrapping_sub(earlier.phase_nanos[at])),
        }
    }
}

/// Describes a histogram whose durations add up to `nanos`.
pub(crate) fn distribution(buckets: &[u64], nanos: u64) -> Distribution {
    let counted = buckets.iter().enumerate().filter(|(_, count)| **count > 0);
    Distribution {
        count: buckets.iter().sum(),
        nanos,
        percentiles_us: percentiles_us(buckets),
        buckets: counted.map(|(bucket, count)| (bound_of(bucket), *count)).collect(),
    }
}
