//! Which nodes have delayed requests, which prefixes have cost rounds, and the round trip to each peer.

use crate::base::Cause;
use crate::observation::base::stats::{AllStats, BUCKETS, Counter, bucket_of, distribution};
use cluster::ClusterMap;
use commands::latency::{Delay, PrefixCost, RequestsInfo, Spikes};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::prefix_rules::PrefixRule;
use stdx::{Mono, NodeId};

/// Most prefixes that are counted.
const PREFIXES_MAX: usize = 32;

/// The evidence of `LATENCY DOCTOR`. It has an entry for each member and phase at most.
#[derive(Default)]
pub(crate) struct Delays {
    by_cause: BTreeMap<Cause, Series>,
    by_prefix: Vec<PrefixCost>,
    stalls: Series,
    round_trips: BTreeMap<NodeId, RoundTrips>,
}

#[derive(Default)]
struct Series {
    spikes: Spikes,
    last_at: Mono,
}

struct RoundTrips {
    buckets: [u64; BUCKETS],
    nanos: u64,
}

impl Series {
    fn add(&mut self, count: u64, nanos: u64, now: Mono) {
        self.spikes.count += count;
        self.spikes.total += Duration::from_nanos(nanos.saturating_mul(count));
        self.spikes.worst = self.spikes.worst.max(Duration::from_nanos(nanos));
        self.last_at = now;
    }

    fn as_of(&self, now: Mono) -> Spikes {
        Spikes { age: now.since(self.last_at), ..self.spikes }
    }
}

impl Delays {
    /// Notes requests that were delayed by `nanos` each.
    pub(crate) fn add(&mut self, cause: Cause, requests: u64, nanos: u64, now: Mono) {
        self.by_cause.entry(cause).or_default().add(requests, nanos, now);
    }

    /// Notes a worker's stall. A pause of the process stalls all workers, and counts once.
    pub(crate) fn add_stall(&mut self, began: Mono, now: Mono) {
        if began >= self.stalls.last_at {
            self.stalls.add(1, now.0 - began.0, now);
        }
    }

    pub(crate) fn add_round_trip(&mut self, peer: NodeId, nanos: u64) {
        let trips = self.round_trips.entry(peer).or_insert(RoundTrips { buckets: [0; BUCKETS], nanos: 0 });
        trips.buckets[bucket_of(nanos)] += 1;
        trips.nanos += nanos;
    }

    /// Notes rounds that this rule would have saved. A new rule takes the place of the one with the fewest.
    pub(crate) fn add_rounds(&mut self, rule: PrefixRule, rounds: u64) {
        if let Some(known) = self.by_prefix.iter_mut().find(|it| it.rule == rule) {
            known.rounds += rounds;
        } else {
            self.by_prefix.truncate(PREFIXES_MAX - 1);
            self.by_prefix.push(PrefixCost { rule, rounds });
        }
        self.by_prefix.sort_by_key(|it| Reverse(it.rounds));
    }

    pub(crate) fn clear(&mut self) {
        *self = Delays::default();
    }

    /// Forgets the nodes that have left the cluster.
    pub(crate) fn keep_members(&mut self, map: &ClusterMap) {
        self.by_cause.retain(|cause, _| cause.node.is_none_or(|node| map.member(node).is_some()));
        self.round_trips.retain(|node, _| map.member(*node).is_some());
    }

    /// `# Requests` of INFO on the node `me`.
    pub(crate) fn info(&self, stats: &AllStats, map: &ClusterMap, me: NodeId, now: Mono) -> RequestsInfo {
        let delays = self.by_cause.iter().filter_map(|(cause, series)| {
            let node = match cause.location(me) {
                Some(node) => map.member(node)?.name.clone(),
                None => String::new(),
            };
            Some(Delay { node, phase: cause.phase, spikes: series.as_of(now) })
        });
        let mut delays: Vec<Delay> = delays.collect();
        delays.sort_by_key(|delay| Reverse(delay.spikes.total));
        let round_trips = self.round_trips.iter().filter_map(|(node, trips)| {
            Some((map.member(*node)?.name.clone(), distribution(&trips.buckets, trips.nanos)))
        });
        let rules = map.stores().prefix_rules();
        let is_missing =
            |it: &&PrefixCost| rules.parts_of(&it.rule.prefix).is_none_or(|parts| parts > it.rule.parts);
        let totals = stats.latencies();
        RequestsInfo {
            executed: stats.total(Counter::Executed),
            latency: distribution(&totals.buckets, totals.phase_nanos.into_iter().fold(0, u64::wrapping_add)),
            phase_nanos: totals.phase_nanos,
            round_trips: round_trips.collect(),
            delays,
            prefixes: self.by_prefix.iter().filter(is_missing).cloned().collect(),
            stalls: self.stalls.as_of(now),
        }
    }
}
