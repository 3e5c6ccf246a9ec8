//! Samples client commands at a fixed rate, whatever the load, to find hot keys.

use crate::worker::env::Env;
use commands::{Args, Command};
use std::time::Duration;
use stdx::{Mono, Random};

/// Samples taken in a second, about.
const SAMPLES_PER_SECOND: u64 = 4_000;
/// The sampling interval is recomputed after this many samples, or after `PERIOD`.
const SAMPLES_MAX: u64 = 500;
const PERIOD: Duration = Duration::from_millis(100);
const PASSED_OVER_MAX: u64 = 100_000;

/// Chooses the commands to sample.
#[derive(Debug, Default)]
pub(crate) struct Sampler {
    /// Commands to skip before the next sample, and the average interval.
    left: usize,
    every: u64,
    /// Commands since the last sample: the weight of the next one.
    passed: u64,
    taken: u64,
    since: Mono,
}

impl Sampler {
    /// Counts `ran` commands; returns the index of the one to sample, if any.
    #[inline]
    pub(super) fn pass(&mut self, ran: usize) -> Option<usize> {
        self.passed += ran as u64;
        let at = self.left;
        if ran <= at {
            self.left = at - ran;
            return None;
        }
        Some(at)
    }

    /// Schedules the next sample; returns the weight of the current one.
    fn advance(&mut self, now: Mono, random: &mut Random) -> u64 {
        self.taken += 1;
        let elapsed = now.since(self.since);
        if self.taken >= SAMPLES_MAX || elapsed >= PERIOD {
            let wanted = (elapsed.as_micros() as u64).max(1_000) * SAMPLES_PER_SECOND / 1_000_000;
            self.every = (self.every.max(1) * self.taken / wanted.max(1)).min(PASSED_OVER_MAX);
            (self.taken, self.since) = (0, now);
        }
        // Randomized, or a client that repeats a pattern would always be sampled at the same point of it.
        self.left = random.below(2 * self.every.max(1) - 1) as usize;
        std::mem::take(&mut self.passed)
    }

    #[cold]
    pub(super) fn take_sample(&mut self, env: &mut Env, command: &Command, args: Args<'_>) {
        let stands_for = self.advance(env.now, &mut env.random);
        if let Some(key) = command.key_positions(args).next().and_then(|index| args.get(index)) {
            env.shared.telemetry.hot_keys[env.index].lock().add(key, stands_for as f64, env.now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Number and total weight of the samples in the tenth second, for commands in batches of `run`.
    fn samples(commands_per_second: u64, run: usize) -> (u64, u64) {
        let mut sampler = Sampler::default();
        let mut random = Random::seeded(1);
        let mut now = Mono(1);
        let mut taken = 0;
        let mut stood_for = 0;
        let pause = Duration::from_nanos(1_000_000_000 * run as u64 / commands_per_second);
        for _ in 0..10 * commands_per_second / run as u64 {
            now = now + pause;
            if sampler.pass(run).is_some() {
                let commands = sampler.advance(now, &mut random);
                if now > Mono(9_000_000_000) {
                    taken += 1;
                    stood_for += commands;
                }
            }
        }
        (taken, stood_for)
    }

    #[test]
    fn there_are_as_many_samples_however_much_there_is_to_do() {
        for (rate, run) in [(1_000_000, 64), (1_000_000, 1), (100_000, 16)] {
            let (taken, stood_for) = samples(rate, run);
            assert!((1_000..10_000).contains(&taken), "{rate}: {taken}");
            assert!(stood_for.abs_diff(rate) < rate / 10, "{rate}: {stood_for}");
        }
        let (taken, stood_for) = samples(100, 1);
        assert!(taken == stood_for && taken >= 100, "all of a few: {taken}");
    }
}
