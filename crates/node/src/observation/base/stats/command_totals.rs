//! The statistics of one command over all workers.

use super::{bound_of, percentiles_us};
use commands::info::CommandStats;

#[derive(Clone, Debug, Default)]
pub(super) struct CommandTotals {
    pub(super) calls: u64,
    pub(super) calls_for_peers: u64,
    pub(super) nanos: u64,
    pub(super) rejected: u64,
    pub(super) failed: u64,
    pub(super) refused: u64,
    pub(super) buckets: Vec<u64>,
}

impl CommandTotals {
    pub(super) fn subtract(&mut self, base: &CommandTotals) {
        self.calls -= base.calls;
        self.calls_for_peers -= base.calls_for_peers;
        self.nanos -= base.nanos;
        self.rejected -= base.rejected;
        self.failed -= base.failed;
        self.refused -= base.refused;
        self.buckets.iter_mut().zip(&base.buckets).for_each(|(now, then)| *now -= then);
    }

    pub(super) fn reject_refused(&mut self) {
        let mut refused = std::mem::take(&mut self.refused);
        self.rejected += refused;
        // A reset may have come between a call and its refusal.
        self.calls = self.calls.saturating_sub(refused);

        // They did not run, so theirs are the shortest times.
        for bucket in &mut self.buckets {
            let taken = refused.min(*bucket);
            *bucket -= taken;
            refused -= taken;
        }
    }

    pub(super) fn describe(&self, name: &'static str) -> CommandStats {
        let mut histogram: Vec<(u64, u64)> = Vec::new();
        let mut cumulative = 0;
        let mut bound_us = 1u64;
        for (bucket, count) in self.buckets.iter().enumerate().filter(|(_, count)| **count > 0) {
            cumulative += count;
            while bound_us * 1_000 < bound_of(bucket) {
                bound_us *= 2;
            }
            match histogram.last_mut() {
                Some((bound, total)) if *bound == bound_us => *total = cumulative,
                _ => histogram.push((bound_us, cumulative)),
            }
        }
        CommandStats {
            name,
            calls: self.calls,
            calls_for_peers: self.calls_for_peers,
            usec: self.nanos / 1_000,
            rejected_calls: self.rejected,
            failed_calls: self.failed,
            percentiles_us: percentiles_us(&self.buckets),
            histogram,
        }
    }
}
