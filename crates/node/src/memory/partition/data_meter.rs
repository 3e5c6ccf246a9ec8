//! Counts the bytes of all partitions as they change, and those of each store with an eviction policy.

use crate::cuts::clock::CutClock;
use crate::memory::partition::batched_sum::BatchedSum;
use crate::partition::{Role, State};
use crate::transaction::id::TransactionId;
use crate::transaction::partition::branch_size::Total;
use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use stdx::DatabaseSet;
use stdx::limits::DATABASES_MAX;
use store::Partition;
use store::eviction::{Policy, Scope};

/// Shares of `maxmemory`: see [`DataMeter::excess_bytes_max`] and [`DataMeter::uncounted_bytes_max`].
const EXCESS_SHARE: u64 = 4;
const UNEVICTED_SHARE: u64 = 16;
/// Writes that pass the check of the limit together seldom exceed it by this share, or by the second while they evict.
const EXCEEDED_SHARE: u64 = 256;
const EVICTING_EXCEEDED_SHARE: u64 = 64;
/// A script or MULTI may exceed any limit by so much.
const OVERDRAFT_BYTES_MIN: u64 = 4 * 1024 * 1024;

/// Keys that one evictor chooses among.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Pool {
    /// Those under the node's `maxmemory-policy`.
    Node,
    /// Those of a database with a policy of its own.
    Store(u8),
    /// Those of any policy whose replica is short of memory.
    Replicated,
}

/// Bytes of keys and values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct PoolUsage {
    pub(crate) used: u64,
    /// About how many of them their policy may evict.
    pub(crate) evictable: u64,
}

impl PoolUsage {
    fn of(store: &Partition, db: u8, policy: Policy) -> PoolUsage {
        let used = store.data_bytes(db);
        let evictable = match policy {
            Policy::NoEviction => 0,
            Policy::Evict(Scope::Volatile, _) => used / store.len(db).max(1) * store.expires_len(db),
            Policy::Evict(Scope::All, _) => used,
        };
        PoolUsage { used, evictable }
    }

    pub(crate) fn plus(self, other: PoolUsage) -> PoolUsage {
        PoolUsage { used: self.used + other.used, evictable: self.evictable + other.evictable }
    }

    pub(crate) fn minus(self, other: PoolUsage) -> PoolUsage {
        PoolUsage {
            used: self.used.saturating_sub(other.used),
            evictable: self.evictable.saturating_sub(other.evictable),
        }
    }
}

/// The pool and the policy of every database, by its number.
pub(crate) type Policies = [(Pool, Policy); DATABASES_MAX as usize];

/// What a partition has added to the pools.
pub(crate) struct Pooled {
    policies: Arc<Policies>,
    /// By database, in ascending order.
    counted: Vec<(u8, PoolUsage)>,
    /// Those whose count may be off, and the role that it was made for.
    inexact: DatabaseSet,
    is_primary: bool,
}

/// The bytes of all partitions.
pub(crate) struct DataMeter {
    /// Whether changes are counted as they happen: only a node with a limit or with pools pays for that.
    pub(crate) is_on: AtomicBool,
    /// Whether the credit of some replica may be used up.
    pub(crate) lacks_credit: AtomicBool,
    /// Whether copies carry access data: a policy evicts, and all nodes can read that.
    pub(crate) copies_uses: AtomicBool,
    /// A partition has keys again that the evictor does not know.
    pub(crate) needs_enrolment: AtomicBool,
    /// Whether all nodes know the effects of values in parts.
    pub(crate) knows_parts: AtomicBool,
    /// The present cut, whether all partitions mark their records with it, and the latest mark.
    pub(crate) clock: CutClock,
    pub(crate) marks_cuts: AtomicBool,
    pub(crate) last_mark: AtomicU64,
    /// `maxmemory`, and whether any policy evicts.
    pub(crate) limit: AtomicU64,
    pub(crate) evicts: AtomicBool,
    /// The overhead, and what else counted against the limit beside the data, at the last survey.
    pub(crate) other_bytes: AtomicU64,
    /// About what the cold values that are still plain would free, if room were needed.
    pub(crate) reducible_bytes: CachePadded<AtomicU64>,
    /// What transactions have reserved for their workspaces.
    pub(crate) workspace_bytes: AtomicU64,
    /// The sizes of the large ones.
    pub(crate) transactions: Mutex<BTreeMap<TransactionId, Total>>,
    /// Staged bytes that are not among `bytes`.
    pub(crate) uncounted_bytes: AtomicU64,
    /// A partition reports once its size has changed by this much, so that workers rarely write here.
    pub(crate) step_bytes: AtomicU64,
    /// And a thread adds such reports to `bytes` once they come to this much.
    pub(crate) batch_bytes: AtomicU64,
    pub(crate) bytes: BatchedSum,
    /// Used and evictable bytes in the partitions that this node is primary of.
    pools: Box<[[AtomicU64; 2]]>,
}

impl DataMeter {
    /// The meter of a node.
    pub(crate) fn new() -> DataMeter {
        let pools = (0..=DATABASES_MAX).map(|_| Default::default()).collect();
        DataMeter { bytes: BatchedSum::new(), pools, ..DataMeter::unused() }
    }

    /// For a partition that belongs to no node yet.
    pub(crate) fn unused() -> DataMeter {
        DataMeter {
            is_on: AtomicBool::new(false),
            lacks_credit: AtomicBool::new(false),
            copies_uses: AtomicBool::new(false),
            needs_enrolment: AtomicBool::new(false),
            knows_parts: AtomicBool::new(false),
            clock: CutClock::default(),
            marks_cuts: AtomicBool::new(false),
            last_mark: AtomicU64::new(0),
            limit: AtomicU64::new(0),
            evicts: AtomicBool::new(false),
            other_bytes: AtomicU64::new(0),
            reducible_bytes: CachePadded::default(),
            workspace_bytes: AtomicU64::new(0),
            transactions: Mutex::default(),
            uncounted_bytes: AtomicU64::new(0),
            step_bytes: AtomicU64::new(0),
            batch_bytes: AtomicU64::new(0),
            bytes: BatchedSum::unbatched(),
            pools: Box::default(),
        }
    }

    /// How far what a command frees at its end may exceed `maxmemory`.
    pub(crate) fn excess_bytes_max(&self) -> u64 {
        self.limit.load(Relaxed) / EXCESS_SHARE
    }

    /// For so much of that no key is evicted, and no other write refused.
    pub(crate) fn uncounted_bytes_max(&self) -> u64 {
        if self.evicts.load(Relaxed) {
            self.limit.load(Relaxed) / UNEVICTED_SHARE
        } else {
            self.excess_bytes_max()
        }
    }

    fn counters(&self, pool: Pool) -> &[AtomicU64; 2] {
        match pool {
            Pool::Node | Pool::Replicated => &self.pools[usize::from(DATABASES_MAX)],
            Pool::Store(db) => &self.pools[usize::from(db)],
        }
    }

    /// What this node is primary of in a pool. Counted only while some store has a policy.
    pub(crate) fn usage(&self, pool: Pool) -> PoolUsage {
        let [used, evictable] = self.counters(pool);
        PoolUsage { used: used.load(Relaxed), evictable: evictable.load(Relaxed) }
    }

    fn replace(&self, pool: Pool, before: PoolUsage, after: PoolUsage) {
        if before != after {
            let [used, evictable] = self.counters(pool);
            used.fetch_add(after.used.wrapping_sub(before.used), Relaxed);
            evictable.fetch_add(after.evictable.wrapping_sub(before.evictable), Relaxed);
        }
    }
}

impl store::Room for DataMeter {
    fn is_overdrawn(&self) -> bool {
        let limit = self.limit.load(Relaxed);
        limit > 0 && self.bytes.get() > limit + self.excess_bytes_max().max(OVERDRAFT_BYTES_MIN)
    }

    fn is_exceeded(&self) -> bool {
        let limit = self.limit.load(Relaxed);
        let margin = if self.evicts() { limit / EVICTING_EXCEEDED_SHARE } else { limit / EXCEEDED_SHARE };
        limit > 0 && self.bytes.get() + self.other_bytes.load(Relaxed) > limit + margin
    }

    fn expect_enrolment(&self) {
        self.needs_enrolment.store(true, Relaxed);
    }

    fn evicts(&self) -> bool {
        self.evicts.load(Relaxed)
    }

    fn allows(&self, from: u64, to: u64) -> bool {
        let freed = from + self.reducible_bytes.load(Relaxed);
        let others = if self.evicts() { 0 } else { self.bytes.get().saturating_sub(freed) };
        !(1..others + to).contains(&self.limit.load(Relaxed))
    }
}

impl State {
    /// The store may have changed.
    #[inline]
    pub(crate) fn count_data(&mut self) {
        if self.meter.is_on.load(Relaxed) {
            self.count_changes(self.meter.step_bytes.load(Relaxed));
        }
    }

    /// Reports the exact size.
    pub(crate) fn recount_data(&mut self) {
        self.count_changes(0);
    }

    #[inline(never)]
    fn count_changes(&mut self, step_bytes: u64) {
        // Tombstones are in transit: no key is evicted for them.
        let bytes = self.store.memory_bytes()
            - if self.store.has_invalidations() { self.store.tombstone_bytes() } else { 0 }
            - if self.store.has_staged() || self.uncounted_bytes > 0 { self.recount_staged() } else { 0 };
        if bytes.abs_diff(self.counted_bytes) > step_bytes {
            let before = std::mem::replace(&mut self.counted_bytes, bytes);
            let batch_bytes = if step_bytes == 0 { 0 } else { self.meter.batch_bytes.load(Relaxed) };
            self.meter.bytes.add(bytes.wrapping_sub(before).cast_signed(), batch_bytes);
            for credit in &self.credits {
                if credit.spend(bytes.wrapping_sub(before)) && !self.meter.lacks_credit.load(Relaxed) {
                    self.meter.lacks_credit.store(true, Relaxed);
                }
            }
        }
        if self.pooled.is_some() {
            self.recount_pools(step_bytes);
        }
    }

    /// How much of the staged values is in transit too. Mostly their commands end by freeing as much.
    #[cold]
    fn recount_staged(&mut self) -> u64 {
        let of_others = self.meter.uncounted_bytes.load(Relaxed) - self.uncounted_bytes;
        let bytes = self.store.staged_bytes().min(self.meter.uncounted_bytes_max().saturating_sub(of_others));
        let before = std::mem::replace(&mut self.uncounted_bytes, bytes);
        self.meter.uncounted_bytes.fetch_add(bytes.wrapping_sub(before), Relaxed);
        bytes
    }

    #[inline(never)]
    fn recount_pools(&mut self, step_bytes: u64) {
        let Some(Pooled { policies, counted, inexact, is_primary }) = self.pooled.as_deref_mut() else {
            return;
        };
        let was_primary = std::mem::replace(is_primary, matches!(self.role, Role::Primary(_)));
        let mut due = self.store.take_changed_databases();
        if was_primary != *is_primary {
            due = self.store.used_databases().collect();
        } else if step_bytes == 0 {
            std::mem::take(inexact).iter().for_each(|db| due.insert(db));
        }
        for db in due.iter() {
            let at = counted.binary_search_by_key(&db, |(db, _)| *db).unwrap_or_else(|at| {
                counted.insert(at, (db, PoolUsage::default()));
                at
            });
            let (pool, policy) = policies[usize::from(db)];
            let usage =
                if *is_primary { PoolUsage::of(&self.store, db, policy) } else { PoolUsage::default() };
            if !*is_primary || usage.used.abs_diff(counted[at].1.used) >= step_bytes {
                self.meter.replace(pool, std::mem::replace(&mut counted[at].1, usage), usage);
            } else {
                inexact.insert(db);
            }
        }
    }

    /// Counts by these pools from now on; `None` if no store has a policy.
    pub(crate) fn set_policies(&mut self, policies: Option<Arc<Policies>>) {
        if let Some(before) = self.pooled.take() {
            for (db, usage) in &before.counted {
                self.meter.replace(before.policies[usize::from(*db)].0, *usage, PoolUsage::default());
            }
        }
        self.pooled = policies.map(|policies| {
            Box::new(Pooled {
                policies,
                counted: Vec::new(),
                inexact: self.store.used_databases().collect(),
                is_primary: false,
            })
        });
        self.recount_data();
    }

    /// About how much of the partition may be evicted on a node with this policy.
    pub(crate) fn evictable_bytes(&self, policy: Policy) -> u64 {
        let of = |db| {
            let PoolUsage { used, evictable } = PoolUsage::of(&self.store, db, self.policy_of(db, policy));
            let is_mixed = matches!(self.policy_of(db, policy), Policy::Evict(Scope::Volatile, _))
                && (1..self.store.len(db)).contains(&self.store.expires_len(db));
            is_mixed.then(|| self.sampled_expiring_bytes(db)).flatten().unwrap_or(evictable).min(used)
        };
        self.store.used_databases().map(of).sum()
    }

    /// The mean of all keys would count most of a long queue beside a cache as evictable.
    fn sampled_expiring_bytes(&self, db: u8) -> Option<u64> {
        const SAMPLES: usize = 8;
        let (mut bytes, mut keys) = (0, 0);
        let random = &mut stdx::Random::seeded(0);
        self.store.sample(
            stdx::PartitionId(0),
            [db].into_iter().collect(),
            SAMPLES,
            random,
            stdx::Wall(0),
            |_, facts| {
                if facts.expires {
                    bytes += facts.bytes;
                    keys += 1;
                }
            },
        );
        Some(bytes.checked_div(keys)? * self.store.expires_len(db))
    }

    /// The policy of a database on a node with this one.
    pub(crate) fn policy_of(&self, db: u8, of_node: Policy) -> Policy {
        self.pooled.as_ref().map_or(of_node, |pooled| pooled.policies[usize::from(db)].1)
    }
}
