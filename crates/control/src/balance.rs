//! The leader measures the nodes' memory, and proposes what [`cluster::balance`] makes of it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::balance::{Capacity, Measured, MemoryReport, Requests, back_to_ring};
use cluster::map::{ClusterMap, MapCommand};
use cluster::{FeatureLevel, planner};
use stdx::{Mono, NodeId, planted};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::core::Core;
use crate::rpc::{Answer, Request};

/// Time between measurements, for each so many members.
const PERIOD: Duration = Duration::from_millis(250);
const MEMBERS_PER_PERIOD: usize = 16;
/// The same for a node that does not lead, or is alone.
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// What a leader at rest adds to that.
const REST_PAUSE: Duration = Duration::from_secs(2);
/// Longest wait for a report.
const PATIENCE: Duration = Duration::from_secs(1);
/// A capacity is shown for so many periods.
const SHOWN_PERIODS: u32 = 20;
/// Pause after a placement: while every node is half empty, and while partitions are still moving.
const ROOMY_PAUSE: Duration = Duration::from_secs(30);
const MOVING_PAUSE: Duration = Duration::from_secs(3);
/// For how long a full cache must be uneven. That doubles with each placement, up to so many times: where values
/// are large, chance keeps it uneven.
const CACHE_DELAY: Duration = Duration::from_secs(3);
const DOUBLINGS_MAX: u32 = 6;
/// Nothing is placed for so long while a member is down, which may only be restarting.
const DOWN_PAUSE: Duration = Duration::from_secs(60);

enum Reports {
    Some(BTreeMap<NodeId, MemoryReport>),
    /// A holder has no limit.
    Unlimited,
}

/// What a leader remembers between measurements.
#[derive(Default)]
struct Balancer {
    measure_at: Mono,
    holders: Vec<NodeId>,
    /// The last placement for these holders.
    placed_at: Option<Mono>,
    down_since: Option<Mono>,
    uneven_since: Option<Mono>,
    doublings: u32,
    requests: Requests,
    capacity: Option<Capacity>,
}

/// Runs for as long as the node does.
pub(super) async fn run(core: Arc<Core>) {
    let mut placed = core.placed.subscribe();
    let mut balancer = Balancer::default();
    loop {
        let map = core.raft.map();
        let leads = core.raft.leadership().is_some() && map.feature_level() >= FeatureLevel::V0_2;
        if !leads {
            balancer = Balancer::default();
        } else if map.known_desired().is_some() {
            balancer.step(&core, Arc::clone(&map)).await;
        }
        let period = if leads && map.members.len() > 1 { PERIOD } else { IDLE_PERIOD };
        let _elapsed = timeout(core.until_next(period), placed.changed()).await;
    }
}

impl Balancer {
    async fn step(&mut self, core: &Core, map: Arc<ClusterMap>) {
        let now = core.clock.mono();
        let holders: Vec<NodeId> = map.holders().iter().map(|member| member.node).collect();
        let has_newcomer =
            holders.iter().any(|node| !self.holders.contains(node)) && !self.holders.is_empty();
        if self.holders != holders {
            // The ring is about to give a small newcomer more than it can hold, so this does not wait.
            (self.holders, self.placed_at, self.doublings) = (holders, None, 0);
        } else if now < self.measure_at || self.can_rest(core, now) {
            return;
        }
        self.measure_at = now + period(&map) - PERIOD / 10;
        self.down_since =
            self.down_since.or(Some(now)).filter(|_| map.members.values().any(|it| !it.is_alive()));
        let may_place = has_newcomer || self.down_since.is_none_or(|since| now.since(since) >= DOWN_PAUSE);

        let command = match gather(core, &map, self.capacity.take()).await {
            Reports::Unlimited => back_to_ring(&map),
            Reports::Some(reports) => {
                let Some(measured) = Measured::new(&map, &reports) else { return };
                self.capacity = Some(measured.capacity());
                let pause = match (measured.is_half_full(), planner::is_known_settled(&map)) {
                    (false, _) => ROOMY_PAUSE,
                    (true, false) => MOVING_PAUSE,
                    (true, true) => Duration::ZERO,
                };
                let must_wait = !may_place
                    || self.placed_at.is_some_and(|at| now.since(at) < pause)
                    || map.unavailable().next().is_some();
                if must_wait && !map.awaits_placement() || planted("place-by-count") {
                    return;
                }
                let by_requests =
                    self.requests.rebalance(&measured, now).filter(|_| planner::is_known_settled(&map));
                let may_wait = measured.is_full_cache() && planner::is_known_settled(&map) && !has_newcomer;
                let command = core.off_thread(move |_| Measured::new(&map, &reports)?.rebalance()).await;
                self.uneven_since = self.uneven_since.or(Some(now)).filter(|_| command.is_some());
                if let (None, Some(command)) = (&command, by_requests) {
                    return self.propose(core, command, "requests").await;
                }
                if self
                    .uneven_since
                    .take_if(|since| !may_wait || now.since(*since) >= CACHE_DELAY * (1 << self.doublings))
                    .is_none()
                {
                    return;
                }
                self.doublings = DOUBLINGS_MAX.min(self.doublings + u32::from(may_wait));
                command
            }
        };
        if let Some(command) = command {
            self.propose(core, command, "memory").await;
        }
    }

    /// Whether a measurement can wait, since no write has reached this holder since the last one.
    fn can_rest(&self, core: &Core, now: Mono) -> bool {
        self.holders.contains(&core.me.node)
            && self.uneven_since.is_none()
            && now < self.measure_at + REST_PAUSE
            && core.plane.is_at_rest(self.measure_at - PERIOD)
    }

    async fn propose(&mut self, core: &Core, command: MapCommand, uneven: &str) {
        match core.raft.propose(command).await {
            Ok(applied) if applied.refused.is_none() => {
                self.placed_at = Some(core.clock.mono());
                tracing::info!("partitions move to even out the nodes' {uneven}");
            }
            outcome => tracing::debug!(?outcome, "placement not committed"),
        }
    }
}

fn period(map: &ClusterMap) -> Duration {
    PERIOD * map.members.len().div_ceil(MEMBERS_PER_PERIOD).max(1) as u32
}

/// Asks the live data nodes. Those that do not answer are left out.
async fn gather(core: &Core, map: &ClusterMap, capacity: Option<Capacity>) -> Reports {
    let holders: Vec<NodeId> = map.holders().iter().map(|member| member.node).collect();
    let mut reports = BTreeMap::new();
    match report(core, capacity).await {
        Some(own) => reports.extend([(core.me.node, own)]),
        None if holders.contains(&core.me.node) => return Reports::Unlimited,
        None => {}
    }
    let mut asked = JoinSet::new();
    for member in map.members.values().filter(|it| it.is_alive() && it.node != core.me.node) {
        let answered =
            core.peers.ask(core.target_of(member.node, member.http), &Request::Memory(capacity), PATIENCE);
        let node = member.node;
        asked.spawn(async move { (node, answered.await) });
    }
    for (node, answer) in asked.join_all().await {
        match answer {
            Ok(Answer::Memory(Some(report))) => reports.extend([(node, report)]),
            Ok(Answer::Memory(None)) if holders.contains(&node) => return Reports::Unlimited,
            Ok(Answer::Memory(None)) => {}
            other => tracing::debug!(?other, "a node has not reported its memory"),
        }
    }
    Reports::Some(reports)
}

/// Answers [`Request::Memory`].
pub(super) async fn report(core: &Core, capacity: Option<Capacity>) -> Option<MemoryReport> {
    if let Some(capacity) = capacity {
        *core.capacity.lock() = Some((capacity, core.clock.mono()));
    }
    if core.plane.has_memory_limit() { core.off_thread(|plane| plane.memory_report()).await } else { None }
}

pub(super) fn capacity(core: &Core) -> Option<Capacity> {
    let (capacity, at) = (*core.capacity.lock())?;
    (core.clock.mono().since(at) < period(&core.raft.map()) * SHOWN_PERIODS).then_some(capacity)
}

/// See [`Measured::excess_without`]; `None` if that is not known, or the node is no holder anyway.
pub(super) async fn excess_without(core: &Core, map: &ClusterMap, node: NodeId) -> Option<u64> {
    if map.feature_level() < FeatureLevel::V0_2 || map.holders().iter().all(|member| member.node != node) {
        return None;
    }
    let Reports::Some(reports) = gather(core, map, None).await else { return None };
    Some(Measured::new(map, &reports)?.excess_without(node))
}
