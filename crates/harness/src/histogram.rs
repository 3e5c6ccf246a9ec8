//! Percentiles of durations.

use std::time::Duration;

const SIGNIFICANT_DIGITS: u8 = 3;

/// Counts durations in nanoseconds.
pub struct Histogram(hdrhistogram::Histogram<u64>);

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram(hdrhistogram::Histogram::new(SIGNIFICANT_DIGITS).expect("at most five digits"))
    }
}

impl Histogram {
    /// Counts one duration.
    pub fn record(&mut self, took: Duration) {
        self.0.record(took.as_nanos() as u64).expect("the histogram grows");
    }

    /// Adds all of another histogram's counts.
    pub fn merge(&mut self, other: &Histogram) {
        self.0.add(&other.0).expect("the histogram grows");
    }

    /// The duration that `share` (0.0 to 1.0) of all counted ones do not exceed; zero when empty.
    pub fn quantile(&self, share: f64) -> Duration {
        Duration::from_nanos(self.0.value_at_quantile(share))
    }
}

/// The middle of a few measurements, the upper one for an even number; zero when there are none.
pub fn median(samples: &[f64]) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or_default()
}

/// The middle and the largest of a few durations, in seconds; zero when there are none.
pub fn middle_and_max(samples: &[Duration]) -> (f64, f64) {
    let seconds: Vec<f64> = samples.iter().map(Duration::as_secs_f64).collect();
    (median(&seconds), share_within(samples, 1.0))
}

/// What `share` (0.0 to 1.0) of a few durations do not exceed, in seconds; zero when there are none.
pub fn share_within(samples: &[Duration], share: f64) -> f64 {
    let mut sorted = samples.to_vec();
    sorted.sort();
    let rank = (sorted.len() as f64 * share).ceil() as usize;
    sorted.get(rank.saturating_sub(1)).map_or(0.0, Duration::as_secs_f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_of_few_samples_is_one_of_them() {
        let samples: Vec<Duration> = [3, 1, 4, 2].map(Duration::from_secs).to_vec();
        assert_eq!(
            [0.0, 0.5, 0.51, 0.99, 1.0].map(|share| share_within(&samples, share)),
            [1.0, 2.0, 3.0, 4.0, 4.0]
        );
        assert_eq!(share_within(&[], 0.5), 0.0);
    }

    #[test]
    fn quantiles_are_close() {
        let mut histogram = Histogram::default();
        (1..=1_000u64).for_each(|micros| histogram.record(Duration::from_micros(micros)));
        let p99 = histogram.quantile(0.99).as_secs_f64();
        assert!((0.000_990..0.001_006).contains(&p99), "{p99}");
        assert_eq!(histogram.quantile(1.0).as_micros(), 1_000);
    }
}
