//! The latency that a node's clients got in the last second.

use super::Percentiles;
use commands::latency::{Distribution, Phase, RequestsInfo};
use node::stats::{BUCKETS, bucket_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// A node's requests in the last second.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct RequestStats {
    /// Requests per second that ran on it, wherever their clients are connected.
    pub executed_per_second: f64,
    /// Error replies per second.
    pub errors_per_second: f64,
    /// Keys that it has evicted, per second.
    pub evictions_per_second: f64,
    /// From arrival to reply, in microseconds; 0 without requests.
    pub latency_us: Percentiles,
    /// Microseconds that its clients' requests spent in each phase, in all.
    pub phases_us: BTreeMap<String, u64>,
    /// Microseconds of their long waits, by the node that caused them.
    pub delays_us: BTreeMap<String, u64>,
    /// Rounds of its transactions that a prefix rule would have saved, by the command that sets the rule.
    #[serde(default)]
    pub avoidable_rounds: BTreeMap<String, u64>,
    /// The longest round trip to each peer that was probed, in microseconds.
    pub round_trips_us: BTreeMap<String, f64>,
}

pub(super) fn difference(before: &RequestsInfo, now: &RequestsInfo, elapsed: Duration) -> RequestStats {
    let phases = Phase::ALL.into_iter().zip(before.phase_nanos.into_iter().zip(now.phase_nanos));
    let mut delays_us = BTreeMap::new();
    for delay in now.delays.iter().filter(|delay| !delay.node.is_empty()) {
        let earlier = before.delays.iter().find(|it| it.node == delay.node && it.phase == delay.phase);
        let added = delay.spikes.total.saturating_sub(earlier.map_or(Duration::ZERO, |it| it.spikes.total));
        if !added.is_zero() {
            *delays_us.entry(delay.node.clone()).or_default() += added.as_micros() as u64;
        }
    }
    let round_trips = now.round_trips.iter().filter_map(|(peer, trips)| {
        let (_, earlier) = before.round_trips.iter().find(|(name, _)| name == peer)?;
        (trips.count != earlier.count).then(|| (peer.clone(), percentiles_between(earlier, trips).p99))
    });
    let avoidable_rounds = now.prefixes.iter().map(|cost| {
        let earlier = before.prefixes.iter().find(|it| it.rule == cost.rule);
        (cost.command(), super::grown(earlier.map_or(0, |it| it.rounds), cost.rounds))
    });
    RequestStats {
        avoidable_rounds: avoidable_rounds.filter(|(_, rounds)| *rounds > 0).collect(),
        executed_per_second: super::grown(before.executed, now.executed) as f64 / elapsed.as_secs_f64(),
        latency_us: percentiles_between(&before.latency, &now.latency),
        phases_us: phases
            .map(|(phase, (then, now))| (phase.name().to_owned(), super::grown(then, now) / 1_000))
            .collect(),
        delays_us,
        round_trips_us: round_trips.collect(),
        ..RequestStats::default()
    }
}

fn percentiles_between(before: &Distribution, now: &Distribution) -> Percentiles {
    let mut buckets = [0; BUCKETS];
    for (bound, count) in &now.buckets {
        let earlier = before.buckets.iter().find(|(other, _)| other == bound);
        buckets[bucket_of(bound - 1)] = super::grown(earlier.map_or(0, |(_, count)| *count), *count);
    }
    Percentiles::of(&buckets)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requests_of_the_interval_count() {
        let info = |executed, buckets: &[(u64, u64)]| RequestsInfo {
            executed,
            latency: Distribution { buckets: buckets.to_vec(), ..Distribution::default() },
            ..RequestsInfo::default()
        };
        let before = info(1_000, &[(1_024, 1_000)]);
        let stats = difference(&before, &info(1_004, &[(1_024, 1_003), (4_096, 1)]), Duration::from_secs(2));
        assert_eq!(
            (stats.executed_per_second, stats.latency_us),
            (2.0, Percentiles { p50: 1.024, p99: 4.096 })
        );
    }
}
