//! Measures what a node holds, and how cold the keys are that it could evict.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use cluster::balance::{MemoryReport, SPARE_SHARE, Size};
use cluster::map::Role;
use stdx::{Mono, NodeId, PartitionId, Random};
use store::eviction::{Policy, Rule, Scope};

use super::SILENCE_MAX;
use super::shares::Held;
use crate::base::Limits;
use crate::memory::credit::Credits;
use crate::memory::wire::Victims;
use crate::shared::routing::Routing;

/// Longest wait for a partition: a script may hold it, and the next survey comes soon.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);
/// For so long after a new limit, compression may hold the locks that a measurement of the overhead needs.
const FIRST_PASS_MAX: Duration = Duration::from_secs(10);
/// The idle time of victims is the mean of the oldest few in a sample of keys.
const SAMPLES: u64 = 64;
const OLDEST: usize = 4;
/// The next sample is taken after this share of that time, at the latest after the second.
const SAMPLE_PAUSE_SHARE: u32 = 64;
const SAMPLE_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Replicas whose partitions are sampled at one time, in turn.
const SAMPLED_REPLICAS_MAX: usize = 4;
/// Less than this share of a node's evictable bytes would take too long to find in its one order of victims.
const NEGLIGIBLE_SHARE: u64 = 512;

/// What may be evicted from a partition.
#[derive(Clone, Copy)]
struct Evictable {
    id: PartitionId,
    bytes: u64,
    keys: u64,
    inserts: u64,
}

impl Credits {
    /// What placement needs to know of this node; `None` without a limit.
    pub(crate) fn memory_report(&self) -> Option<MemoryReport> {
        let limits = Some(self.node.limits()).filter(|limits| limits.memory_bytes_max > 0)?;
        let (now, last) = (self.node.clock.mono(), &mut *self.last_report.lock());
        // It looks at every database of every partition.
        if last.as_ref().is_none_or(|(at, _)| !self.node.is_at_rest(*at)) {
            *last = Some((now, self.measure_memory(&limits)));
        }
        let (_, report) = last.clone()?;
        Some(MemoryReport { limit: limits.memory_bytes_max, overhead: self.overhead_bytes(), ..report })
    }

    fn overhead_bytes(&self) -> u64 {
        // Until each node has told its overhead from what is in transit, the last to do so would look the emptiest.
        let is_unmeasured = self.compression.is_running()
            && self.node.clock.mono().since(Mono(self.limit_set_at.load(Relaxed))) < FIRST_PASS_MAX;
        let used = self.usage.kept_bytes() + if is_unmeasured { self.usage.transit_bytes() } else { 0 };
        used.saturating_sub(self.usage.data.bytes.get())
    }

    fn measure_memory(&self, limits: &Limits) -> MemoryReport {
        let locks = self.node.partition_locks();
        let size = |id: &PartitionId| {
            let state = locks.get(*id)?.state.lock();
            // Placement goes by the size that a partition would shrink to.
            let bytes =
                state.store.memory_bytes().saturating_sub(self.compression.reducible_bytes(&state.store));
            let share = bytes as f64 / state.store.memory_bytes().max(1) as f64;
            Some((
                *id,
                Size { bytes, evictable: (state.evictable_bytes(limits.eviction) as f64 * share) as u64 },
            ))
        };
        let requests = |id: &PartitionId| {
            let state = &mut *locks.get(*id)?.state.lock();
            let writes = state.primary()?.last().counter as u32;
            Some((*id, writes.wrapping_add(state.store.look_ups())))
        };
        MemoryReport {
            requests: self.node.routing().held.iter().filter_map(requests).collect(),
            limit: limits.memory_bytes_max,
            overhead: self.overhead_bytes(),
            partitions: self.node.routing().held.iter().filter_map(size).collect(),
        }
    }

    /// Renews the figures that credits rest on. Runs twenty times a second.
    pub(crate) fn survey_victims(&self, routing: &Routing, limits: &Limits, now: Mono) {
        let limit = limits.memory_bytes_max;
        self.of_replicas.write().retain(|_, account| {
            if limit == 0 {
                account.credit.grant(u64::MAX, u64::MAX);
            }
            Arc::strong_count(&account.credit) > 1
        });
        if limit > 0 && routing.has_partners() {
            self.measure_holdings(routing, limits.eviction, now);
        }
        self.review();
        self.descend(self.usage.kept_bytes(), limit);

        let holdings = &mut *self.holdings.lock();
        holdings.of_primaries.retain(|_, (_, asked_at)| now.since(*asked_at) < SILENCE_MAX);
        self.set_leeways(holdings, routing.me, limit);
        if holdings.of_primaries.is_empty() {
            self.renew_above.store(0, Relaxed);
        } else {
            self.expect_growth(self.usage.kept_bytes(), limit);
        }
    }

    /// `None`, and the last figures stand, if a partition is locked.
    fn measure_holdings(&self, routing: &Routing, policy: Policy, now: Mono) -> Option<()> {
        let locks = self.node.partition_locks();
        let stale = routing
            .awaited()
            .iter()
            .map(|id| Some(locks.get(*id)?.state.try_lock_for(LOCK_TIMEOUT)?.store.memory_bytes()));
        let stale_bytes = stale.sum::<Option<u64>>()?;
        let held = routing.held.iter().filter(|_| self.usage.data.evicts.load(Relaxed));
        let mut own: Vec<Evictable> = held.map(|id| self.evictable_in(*id, policy)).collect::<Option<_>>()?;
        self.evictable_bytes.store(own.iter().map(|it| it.bytes).sum(), Relaxed);
        let by_primary = by_primary(routing, &own);
        let unevictable_bytes =
            self.usage.kept_bytes().saturating_sub(by_primary.values().map(|it| it.bytes).sum());
        own.retain(|it| routing.primary(it.id) == Some(routing.me));
        let mut random = Random::seeded(now.0);
        let known_ms = Some(self.holdings.lock()).filter(|it| now < it.sample_at).map(|it| it.own.idle_ms);
        let idle_ms = known_ms.or_else(|| self.idle_ms(&own, policy, &mut random))?;
        let of_all = Victims { idle_ms, ..sum(&own) };
        let samples = {
            let holdings = &mut *self.holdings.lock();
            (holdings.own, holdings.stale_bytes) = (of_all, stale_bytes);
            let is_full = self.usage.kept_bytes() > self.usage.limit() - self.usage.limit() / SPARE_SHARE;
            holdings.shares.update(routing.version(), &by_primary, is_full);
            holdings.unevictable_bytes = unevictable_bytes;
            holdings.evicts_oldest = matches!(policy, Policy::NoEviction | Policy::Evict(_, Rule::Lru));
            if known_ms.is_none() {
                holdings.sample_at =
                    now + SAMPLE_PAUSE_MAX.min(Duration::from_millis(idle_ms) / SAMPLE_PAUSE_SHARE);
                holdings.samples += 1;
            }
            holdings.samples
        };

        let replicas: Vec<NodeId> = self.of_replicas.read().keys().copied().collect();
        let turns = replicas.len().div_ceil(SAMPLED_REPLICAS_MAX);
        for (number, replica) in replicas.into_iter().enumerate() {
            let theirs: Vec<Evictable> = own
                .iter()
                .copied()
                .filter(|it| routing.map.role_of(replica, it.id) == Role::InSync)
                .collect();
            let idle_ms = if known_ms.is_none() && number % turns == samples % turns {
                self.idle_ms(&theirs, policy, &mut random)
            } else {
                None
            };
            let victims = Some(sum(&theirs))
                .filter(|it| it.bytes > of_all.bytes / NEGLIGIBLE_SHARE)
                .unwrap_or_default();
            if let Some(account) = self.of_replicas.write().get_mut(&replica) {
                account.victims = Victims { idle_ms: idle_ms.unwrap_or(account.victims.idle_ms), ..victims };
                account.used_then = account.credit.used();
                account.credit.can_evict.store(victims.bytes > 0, Relaxed);
            }
        }
        Some(())
    }

    fn evictable_in(&self, id: PartitionId, policy: Policy) -> Option<Evictable> {
        let locks = self.node.partition_locks();
        let state = locks.get(id)?.state.try_lock_for(LOCK_TIMEOUT)?;
        let keys = state.store.lens().map(|(db, all, expiring)| match state.policy_of(db, policy) {
            Policy::NoEviction => 0,
            Policy::Evict(Scope::Volatile, _) => expiring,
            Policy::Evict(Scope::All, _) => all,
        });
        let evicting =
            state.store.used_databases().filter(|db| state.policy_of(*db, policy) != Policy::NoEviction);
        let inserts = evicting.map(|db| state.store.inserts(db)).sum();
        Some(Evictable { id, bytes: state.evictable_bytes(policy), keys: keys.sum(), inserts })
    }

    /// The same measure under every policy, since their own ranks cannot be compared between nodes or stores.
    fn idle_ms(&self, partitions: &[Evictable], policy: Policy, random: &mut Random) -> Option<u64> {
        let (locks, wall) = (self.node.partition_locks(), self.node.clock.wall());
        let stride = (partitions.iter().map(|it| it.keys).sum::<u64>() / SAMPLES).max(1);
        let mut passed = random.below(stride);
        let mut idle = Vec::new();
        for Evictable { id, keys, .. } in partitions {
            passed += keys;
            while passed >= stride {
                passed -= stride;
                let state = locks.get(*id)?.state.try_lock_for(LOCK_TIMEOUT)?;
                let databases = state
                    .store
                    .used_databases()
                    .filter(|db| state.policy_of(*db, policy) != Policy::NoEviction)
                    .collect();
                state.store.sample(*id, databases, 1, random, wall, |token, facts| {
                    if facts.expires
                        || matches!(state.policy_of(token.db(), policy), Policy::Evict(Scope::All, _))
                    {
                        idle.push(u64::from(facts.idle_seconds) * 1_000 + wall.0 % 1_000);
                    }
                });
            }
        }
        idle.sort_unstable();
        Some(idle.iter().rev().take(OLDEST).sum::<u64>() / idle.len().clamp(1, OLDEST) as u64)
    }
}

fn sum(partitions: &[Evictable]) -> Victims {
    Victims { bytes: partitions.iter().filter(|it| it.keys > 0).map(|it| it.bytes).sum(), idle_ms: 0 }
}

/// Leaves out copies that are being synced: their keys are not new.
fn by_primary(routing: &Routing, partitions: &[Evictable]) -> BTreeMap<NodeId, Held> {
    let mut all: BTreeMap<NodeId, Held> = BTreeMap::new();
    for it in partitions.iter().filter(|it| routing.map.role_of(routing.me, it.id) != Role::Learner) {
        let Some(primary) = routing.primary(it.id) else { continue };
        let held = all.entry(primary).or_default();
        held.bytes += if it.keys > 0 { it.bytes } else { 0 };
        held.keys += it.keys;
        held.inserts += it.inserts;
    }
    all
}
