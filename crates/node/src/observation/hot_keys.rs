//! Hot keys: every worker counts a sample of the keys that its clients access.
//!
//! The algorithm is Space-Saving (Metwally, Agrawal, El Abbadi, 2005): a key without a counter takes over the
//! smallest, whose count becomes its error. Only the count beyond the error is reported, so a key that is
//! seen once does not look hot. Counts decay to about a third in ten seconds, and so measure a rate.

use crate::observation::Telemetry;
use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::Mono;
use stdx::hash::{hash64, mix64};

/// Keys that a worker counts at one time.
const COUNTERS: usize = 128;
/// Longer keys are not counted.
const KEY_BYTES_MAX: usize = 1_024;
/// Time in which a count decays to 1/e.
const FADING: Duration = Duration::from_secs(10);
/// Counts decay in steps of at least this long.
const FADING_STEP: Duration = Duration::from_millis(100);

struct Counter {
    hash: u64,
    key: Box<[u8]>,
    count: f64,
    error: f64,
}

/// One worker's counters.
#[derive(Default)]
pub(crate) struct HotKeys {
    counters: Vec<Counter>,
    faded_at: Mono,
}

impl HotKeys {
    /// Counts a sampled access to `key` that stands for `commands` commands.
    pub(crate) fn add(&mut self, key: &[u8], commands: f64, now: Mono) {
        self.fade(now);
        self.count(key, commands);
    }

    /// Adds `weight` to the count of `key`, without decay.
    pub(super) fn count(&mut self, key: &[u8], weight: f64) {
        if key.len() > KEY_BYTES_MAX {
            return;
        }
        let hash = hash64(0, key);
        let mut counters = self.counters.iter_mut();
        if let Some(counter) = counters.find(|counter| counter.hash == hash && *counter.key == *key) {
            counter.count += weight;
            return;
        }
        let mut counter = Counter { hash, key: key.into(), count: weight, error: 0.0 };
        if self.counters.len() < COUNTERS {
            return self.counters.push(counter);
        }
        let least = self.counters.iter_mut().min_by(|a, b| a.count.total_cmp(&b.count));
        let least = least.expect("all counters are in use");
        (counter.count, counter.error) = (least.count + weight, least.count);
        *least = counter;
    }

    /// The keys, each with a lower bound on its accesses per second.
    pub(crate) fn rates(&mut self, now: Mono) -> impl Iterator<Item = (&[u8], f64)> {
        self.fade(now);
        self.counters
            .iter()
            .map(|counter| (&*counter.key, (counter.count - counter.error) / FADING.as_secs_f64()))
    }

    /// The `most` keys with the greatest counts, each with a lower bound on its count.
    pub(super) fn greatest(&self, most: usize) -> Vec<(Vec<u8>, u64)> {
        let mut keys: Vec<_> =
            self.counters.iter().map(|it| (it.key.to_vec(), (it.count - it.error).round() as u64)).collect();
        keys.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        keys.truncate(most);
        keys
    }

    fn fade(&mut self, now: Mono) {
        let elapsed = now.since(self.faded_at);
        if elapsed < FADING_STEP {
            return;
        }
        self.faded_at = now;
        let left = (-elapsed.as_secs_f64() / FADING.as_secs_f64()).exp();
        for counter in &mut self.counters {
            counter.count *= left;
            counter.error *= left;
        }
    }
}

/// Sampling interval for reads outside the workers.
const READS_PER_SAMPLE: u64 = 64;

impl Telemetry {
    /// Samples a read by a caller outside the workers.
    pub(crate) fn sample_outside(&self, key: &[u8], now: Mono) {
        let read = self.reads_outside.fetch_add(1, Ordering::Relaxed);
        // Not every 64th: a client that repeats a pattern would always be sampled at the same point.
        if mix64(read).is_multiple_of(READS_PER_SAMPLE)
            && let Some(outside) = self.hot_keys.last()
        {
            outside.lock().add(key, READS_PER_SAMPLE as f64, now);
        }
    }

    /// The keys that clients of all workers ask for most.
    pub(crate) fn hot_keys(&self, count: usize) -> Vec<(Vec<u8>, u64)> {
        let now = self.node.clock.mono();
        let mut rates: HashMap<Vec<u8>, f64> = HashMap::new();
        for worker in &self.hot_keys {
            for (key, rate) in worker.lock().rates(now) {
                *rates.entry(key.to_vec()).or_default() += rate;
            }
        }
        let mut keys: Vec<(Vec<u8>, u64)> = rates
            .into_iter()
            .map(|(key, rate)| (key, rate.round() as u64))
            .filter(|(_, rate)| *rate > 0)
            .collect();
        keys.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
        keys.truncate(count);
        keys
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Random;

    #[test]
    fn hot_keys_stand_out_of_any_number_of_others() {
        let mut hot = HotKeys::default();
        let mut random = Random::seeded(1);
        let mut now = Mono(1);
        for _ in 0..60_000 {
            now = now + Duration::from_millis(1);
            // At 1,000 samples a second, two keys get 10% and 5%; the rest spread over a million keys.
            let key = match random.below(10) {
                0 => "first".to_owned(),
                1 if random.below(2) == 0 => "second".to_owned(),
                _ => format!("other:{}", random.below(1_000_000)),
            };
            hot.add(key.as_bytes(), 1.0, now);
        }
        let mut rates: Vec<(Vec<u8>, f64)> = hot.rates(now).map(|(key, rate)| (key.to_vec(), rate)).collect();
        rates.sort_by(|a, b| b.1.total_cmp(&a.1));
        assert_eq!((&rates[0].0[..], &rates[1].0[..]), (&b"first"[..], &b"second"[..]));
        assert!((70.0..120.0).contains(&rates[0].1) && (30.0..65.0).contains(&rates[1].1), "{rates:?}");
        assert!(rates[2].1 < 10.0, "{:?}", rates[2]);
        let later = hot.rates(now + Duration::from_secs(60)).map(|(_, rate)| rate).fold(0.0, f64::max);
        assert!(later < 1.0, "{later}");
    }
}
