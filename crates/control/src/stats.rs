//! Node metrics for display: computed from the counters every second, and fetched from peers.
//!
//! Peers are polled only while their metrics are being read, so an unwatched cluster exchanges none.

mod requests;

pub use self::requests::RequestStats;
use node::stats::percentile_ns;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use super::core::Core;
use super::plane::Sample;
use super::rpc::{Answer, Request};

/// How often the metrics are recomputed.
const PERIOD: Duration = Duration::from_secs(1);
/// How long peers are polled after the metrics were last read.
const INTEREST: Duration = Duration::from_secs(10);
/// Longest wait for another node's metrics.
const PATIENCE: Duration = Duration::from_millis(500);
/// Metrics older than this are not shown.
const STALE_AFTER: Duration = Duration::from_secs(5);

/// A node's current metrics.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct NodeStats {
    /// Commands per second.
    pub ops_per_second: f64,
    /// Share of reads in the last second that found their key; of all reads so far if there were none.
    pub hit_ratio: f64,
    /// Reads per second, the weight of `hit_ratio`.
    pub lookups_per_second: Option<f64>,
    /// Reads so far.
    pub lookups: Option<u64>,
    /// Bytes in use beyond those at the start: what `maxmemory` limits.
    pub memory_used_bytes: Option<u64>,
    /// Bytes that compression saves.
    pub memory_saved_bytes: Option<u64>,
    /// `maxmemory`; 0 for no limit.
    pub memory_max_bytes: Option<u64>,
    /// Keys it is primary of.
    pub keys: u64,
    /// Bytes of data held.
    pub memory_bytes: u64,
    /// Execution time of commands in the last second, in microseconds; 0 without commands.
    pub latency_us: Percentiles,
    /// Clients connected.
    pub connections: u64,
    /// Bytes per second that clients have sent.
    pub input_bytes_per_second: f64,
    /// Bytes per second that were sent to clients.
    pub output_bytes_per_second: f64,
    /// Requests with their waits. Release 0.1.0 does not report them.
    pub requests: Option<RequestStats>,
    /// Its release; nor that.
    pub version: Option<String>,
}

/// Two percentiles of a distribution.
#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Percentiles {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
}

impl Percentiles {
    fn of(buckets: &[u64]) -> Percentiles {
        let micros = |share| percentile_ns(buckets, share) as f64 / 1_000.0;
        Percentiles { p50: micros(0.5), p99: micros(0.99) }
    }
}

/// The latest metrics of all nodes.
#[derive(Default)]
pub(super) struct Board(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    own: NodeStats,
    others: BTreeMap<NodeId, (Mono, NodeStats)>,
    looked_at: Option<Mono>,
}

impl Board {
    /// This node's metrics.
    pub(super) fn own(&self) -> NodeStats {
        self.0.lock().own.clone()
    }

    /// The known metrics of all nodes; keeps the polling active.
    pub(super) fn all(&self, me: NodeId, now: Mono) -> BTreeMap<NodeId, NodeStats> {
        let mut inner = self.0.lock();
        inner.looked_at = Some(now);
        inner.others.retain(|_, (at, _)| now.since(*at) < STALE_AFTER);
        let others = inner.others.iter().map(|(node, (_, stats))| (*node, stats.clone()));
        others.chain([(me, inner.own.clone())]).collect()
    }

    fn is_watched(&self, now: Mono) -> bool {
        self.0.lock().looked_at.is_some_and(|at| now.since(at) < INTEREST)
    }
}

/// Keeps the board up to date.
pub(super) async fn run(core: Arc<Core>) {
    let mut ticks = interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let read = || core.off_thread(|plane| (plane.sample(), plane.requests(), plane.errors_and_evictions()));
    let (mut before, mut requests_before, mut counts_before) = read().await;
    let mut at = core.clock.mono();
    loop {
        ticks.tick().await;
        let now = core.clock.mono();
        // A sample looks at every database of every partition.
        let is_unchanged = core.plane.is_at_rest(at) && !core.board.is_watched(now);
        let (sample, requests_now, counts) = if is_unchanged {
            (before.clone(), requests_before.clone(), counts_before)
        } else {
            read().await
        };
        let elapsed = now.since(at);
        if elapsed >= PERIOD / 2 {
            let both = requests_before.as_ref().zip(requests_now.as_ref());
            let [errors_per_second, evictions_per_second] =
                [0, 1].map(|at| grown(counts_before[at], counts[at]) as f64 / elapsed.as_secs_f64());
            let requests = both.map(|(before, now)| RequestStats {
                errors_per_second,
                evictions_per_second,
                ..requests::difference(before, now, elapsed)
            });
            core.board.0.lock().own = NodeStats { requests, ..difference(&before, &sample, elapsed) };
            (before, requests_before, counts_before, at) = (sample, requests_now, counts, now);
        }
        if core.board.is_watched(now) {
            fetch(&core).await;
        }
    }
}

async fn fetch(core: &Arc<Core>) {
    let map = core.raft.map();
    let mut asked = JoinSet::new();
    for member in map.members.values().filter(|member| member.is_alive() && member.node != core.me.node) {
        let answered = core.peers.ask(core.target_of(member.node, member.http), &Request::Stats, PATIENCE);
        let node = member.node;
        asked.spawn(async move { (node, answered.await) });
    }
    while let Some(answered) = asked.join_next().await {
        if let Ok((node, Ok(Answer::Stats(stats)))) = answered {
            core.board.0.lock().others.insert(node, (core.clock.mono(), *stats));
        }
    }
}

/// Counters go back when they are reset.
fn grown(then: u64, now: u64) -> u64 {
    now.checked_sub(then).unwrap_or(now)
}

fn difference(before: &Sample, now: &Sample, elapsed: Duration) -> NodeStats {
    let ratio = |hits: u64, misses: u64| hits as f64 / (hits + misses) as f64;
    let (hits, misses) = (grown(before.hits, now.hits), grown(before.misses, now.misses));
    let hit_ratio = match (hits + misses, now.hits + now.misses) {
        (0, 0) => 0.0,
        (0, _) => ratio(now.hits, now.misses),
        _ => ratio(hits, misses),
    };
    let latency: Vec<u64> = if before.latency.len() == now.latency.len() {
        before.latency.iter().zip(&now.latency).map(|(then, now)| grown(*then, *now)).collect()
    } else {
        now.latency.clone()
    };
    let per_second = |then, now| grown(then, now) as f64 / elapsed.as_secs_f64();
    NodeStats {
        ops_per_second: per_second(before.commands, now.commands),
        input_bytes_per_second: per_second(before.input_bytes, now.input_bytes),
        output_bytes_per_second: per_second(before.output_bytes, now.output_bytes),
        hit_ratio,
        lookups_per_second: Some(per_second(0, hits + misses)),
        lookups: Some(now.hits + now.misses),
        memory_used_bytes: Some(now.memory_used_bytes),
        memory_saved_bytes: Some(now.memory_saved_bytes),
        memory_max_bytes: Some(now.memory_max_bytes),
        keys: now.keys,
        memory_bytes: now.memory_bytes,
        latency_us: Percentiles::of(&latency),
        requests: None,
        version: Some(env!("CARGO_PKG_VERSION").to_owned()),
        connections: now.connections,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_those_of_the_last_interval() {
        let sample = |commands, hits, misses| Sample { commands, hits, misses, keys: 5, ..Sample::default() };
        let (before, now) = (sample(1_000, 10, 10), sample(1_500, 40, 20));
        let stats = difference(&before, &now, Duration::from_millis(500));
        assert_eq!((stats.ops_per_second, stats.hit_ratio, stats.keys), (1_000.0, 0.75, 5));
        assert_eq!((stats.lookups_per_second, stats.lookups), (Some(80.0), Some(60)));
        let idle = difference(&now, &now, Duration::from_secs(1));
        assert_eq!((idle.ops_per_second, idle.hit_ratio), (0.0, 40.0 / 60.0));
        let reset = difference(&now, &sample(100, 0, 0), Duration::from_secs(1));
        assert_eq!((reset.ops_per_second, reset.hit_ratio), (100.0, 0.0));
    }
}
