//! A write needs room at every copy (`docs/internals/design/0020-memory-in-a-cluster.md`).
//!
//! A node counts its replicas against `maxmemory`, but only their primaries can evict from them or refuse writes.
//! So it tells each primary how much those partitions may grow. One whose victims are colder than the node's own
//! gets a little less than is free, and a warmer one a little more. So the coldest keys go, whoever is their primary.
//! In a tie, each has its share.

mod shares;
mod survey;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use cluster::balance::MemoryReport;
use cluster::map::Assignment;
use parking_lot::{Mutex, RwLock};
use stdx::{Mono, NodeId, planted};

use self::shares::Shares;
use crate::memory::compression::Compression;
use crate::memory::partition::credit::Credit;
use crate::memory::usage::Usage;
use crate::memory::wire::{Message, Victims};
use crate::shared::local_node::LocalNode;

/// Divisor of the limit: by so much a primary with colder victims gets less credit, and one with warmer victims more.
const MARGIN_SHARE: u64 = 128;
/// How far a node goes above its limit while primaries evict for it, before it evicts much warmer keys, and before
/// it refuses writes.
const EVICTION_LEEWAY_SHARE: u64 = 40;
const REFUSAL_LEEWAY_SHARE: u64 = 25;
/// Credits are renewed early once the node has grown by this share of what was free, or at least of its limit.
const STEP_SHARE_OF_FREE: u64 = 4;
const STEP_SHARE_MIN: u64 = 256;
/// A primary that has not asked for so long is not counted on.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Even a node without keys needs so much.
const EMPTY_BYTES_MIN: u64 = 16 * 1024;
/// Idle times count as equal within this difference: they are measured at different moments.
const IDLE_TOLERANCE_MS: u64 = 150;
/// Times of use are whole seconds.
const IDLE_RESOLUTION_MS: u64 = 1_000;
/// Victims are much colder than others if they have been idle so many times as long.
const MUCH_COLDER_FACTOR: u64 = 4;
/// The share of a replica's victims that count as its cold ones.
const COLD_SHARE: u64 = 4;

/// A lowered limit comes into force in steps of this share of the excess. If every node evicted all its excess,
/// while the others shrink its replicas too, much more than that would go.
const DESCENT_SHARE: u64 = 8;

/// Both sides of the exchange.
pub(crate) struct Credits {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    compression: Arc<Compression>,
    /// As a primary. No partition is locked while this is.
    of_replicas: RwLock<BTreeMap<NodeId, Account>>,
    /// As a replica.
    holdings: Mutex<Holdings>,
    /// What placement was told last, and when.
    last_report: Mutex<Option<(Mono, MemoryReport)>>,
    /// The usage above which credits are renewed early; 0 if no primary asks.
    renew_above: AtomicU64,
    /// What stands in for a limit that was lowered, or 0.
    interim_limit: AtomicU64,
    /// When the limit was last changed.
    pub(super) limit_set_at: AtomicU64,
    /// The leeways in force, in bytes.
    pub(crate) eviction_leeway: AtomicU64,
    pub(crate) refusal_leeway: AtomicU64,
    /// The bytes of this node's copies that their primaries may evict.
    pub(crate) evictable_bytes: AtomicU64,
}

#[derive(Default)]
struct Account {
    credit: Arc<Credit>,
    victims: Victims,
    /// What was used of the credit when those were measured.
    used_then: u64,
}

/// What could make room on this node.
#[derive(Default)]
struct Holdings {
    own: Victims,
    of_primaries: BTreeMap<NodeId, (Victims, Mono)>,
    /// Data from before a restart that it does not replicate yet, and that no eviction shrinks.
    stale_bytes: u64,
    /// How often idle times have been sampled, and when that is due again.
    samples: usize,
    sample_at: Mono,
    shares: Shares,
    /// What no eviction can free.
    unevictable_bytes: u64,
    /// Whether the policy evicts the keys that have been idle longest.
    evicts_oldest: bool,
}

impl Holdings {
    /// `Greater` if a primary's victims should go before the node's own.
    ///
    /// Other policies than LRU keep some old keys on purpose. A node would have to evict most of what it has until
    /// those are gone, so only a large difference counts.
    fn compare(&self, victims: Victims) -> Ordering {
        if victims.bytes == 0 {
            return Ordering::Less;
        }
        if self.own.bytes == 0 {
            return Ordering::Greater;
        }
        let warmer = victims.idle_ms.min(self.own.idle_ms);
        let ties_up_to = if self.evicts_oldest {
            warmer
        } else {
            (warmer * MUCH_COLDER_FACTOR).max(warmer + IDLE_RESOLUTION_MS)
        };
        if victims.idle_ms.max(self.own.idle_ms) <= ties_up_to + IDLE_TOLERANCE_MS {
            Ordering::Equal
        } else {
            victims.idle_ms.cmp(&self.own.idle_ms)
        }
    }

    /// The evictable bytes that a primary should have here in a tie.
    fn share_of(&self, primary: NodeId, limit: u64) -> Option<u64> {
        self.shares.of(primary, limit.saturating_sub(self.unevictable_bytes))
    }

    /// By more than times of use may be off.
    fn are_clearly_colder(&self, victims: Victims) -> bool {
        self.compare(Victims { idle_ms: victims.idle_ms.saturating_sub(IDLE_RESOLUTION_MS), ..victims })
            .is_gt()
    }

    fn are_much_colder(&self, victims: Victims, me: NodeId, limit: u64) -> bool {
        match self.compare(victims) {
            Ordering::Greater => {
                self.own.bytes == 0 || victims.idle_ms / MUCH_COLDER_FACTOR > self.own.idle_ms
            }
            Ordering::Equal => Some(self.own.bytes * 2) < self.share_of(me, limit),
            Ordering::Less => false,
        }
    }
}

impl Credits {
    pub(crate) fn new(node: &Arc<LocalNode>, usage: &Arc<Usage>, compression: &Arc<Compression>) -> Credits {
        Credits {
            node: Arc::clone(node),
            usage: Arc::clone(usage),
            compression: Arc::clone(compression),
            of_replicas: RwLock::default(),
            holdings: Mutex::default(),
            last_report: Mutex::default(),
            renew_above: AtomicU64::default(),
            interim_limit: AtomicU64::default(),
            limit_set_at: AtomicU64::default(),
            eviction_leeway: AtomicU64::default(),
            refusal_leeway: AtomicU64::default(),
            evictable_bytes: AtomicU64::default(),
        }
    }

    /// The credits that a partition with this assignment draws on.
    pub(crate) fn of(&self, assignment: &Assignment, me: NodeId) -> Box<[Arc<Credit>]> {
        let replicas = assignment.replicas().filter(|_| assignment.primary == Some(me));
        replicas.map(|node| Arc::clone(&self.of_replicas.write().entry(node).or_default().credit)).collect()
    }

    /// The limit in force under this `maxmemory`.
    #[inline]
    pub(crate) fn limit_under(&self, maxmemory: u64) -> u64 {
        maxmemory.max(self.interim_limit.load(Relaxed))
    }

    /// Begins to lower the limit in steps from this usage; 0 ends that.
    pub(super) fn descend_from(&self, used: u64) {
        self.interim_limit.store(used, Relaxed);
    }

    /// Takes the next step once the last is done.
    fn descend(&self, used: u64, maxmemory: u64) {
        let interim = self.interim_limit.load(Relaxed);
        if interim > 0 && used <= interim + interim / REFUSAL_LEEWAY_SHARE {
            let excess = interim.min(used).saturating_sub(maxmemory);
            self.descend_from(if excess > maxmemory / MARGIN_SHARE {
                maxmemory + excess - excess.div_ceil(DESCENT_SHARE)
            } else {
                0
            });
        }
    }

    /// Forgets what the replicas have granted: a new limit is likely to be theirs too.
    pub(super) fn revoke(&self) {
        self.of_replicas.read().values().for_each(|account| account.credit.grant(u64::MAX, u64::MAX));
    }

    /// What to tell a replica.
    pub(crate) fn usage_at(&self, replica: NodeId) -> Option<(u64, Victims)> {
        let accounts = self.of_replicas.read();
        let &Account { ref credit, mut victims, used_then } = accounts.get(&replica)?;
        let used = credit.used();
        if victims.bytes > 0 {
            victims.bytes = (victims.bytes + used).saturating_sub(used_then).max(1);
        }
        Some((used, victims))
    }

    /// The greatest [`Credit::excess`].
    pub(crate) fn excess(&self) -> Option<i64> {
        self.of_replicas.read().values().filter_map(|account| account.credit.excess()).max()
    }

    /// Whether a replica needs so many of its few victims evicted that warm ones are among them.
    pub(super) fn need_warm_victims(&self) -> bool {
        self.of_replicas
            .read()
            .values()
            .any(|it| it.credit.excess() > Some((it.victims.bytes / COLD_SHARE).cast_signed()))
    }

    /// Whether some [`Credit::has_run_out`].
    #[cold]
    pub(crate) fn have_run_out(&self) -> bool {
        self.of_replicas.read().values().any(|account| account.credit.has_run_out())
    }

    /// Whether writes would be refused for lack of victims, although keys have come since those were counted.
    pub(super) fn refuse_by_old_survey(&self) -> bool {
        self.of_replicas.read().values().any(|it| it.credit.refuses() && it.credit.used() > it.used_then)
            && !planted("refuse-by-an-old-survey")
    }

    pub(crate) fn is_asked_by(&self, primary: NodeId) -> bool {
        self.holdings.lock().of_primaries.contains_key(&primary)
    }

    /// Whether this node has grown so much that its primaries should ask again; true once for each step.
    #[inline]
    pub(crate) fn has_grown(&self, used: u64, limit: u64) -> bool {
        let has_grown = (1..used).contains(&self.renew_above.load(Relaxed));
        if has_grown {
            self.expect_growth(used, limit);
        }
        has_grown
    }

    fn expect_growth(&self, used: u64, limit: u64) {
        self.renew_above.store(
            used + (limit.saturating_sub(used) / STEP_SHARE_OF_FREE).max(limit / STEP_SHARE_MIN),
            Relaxed,
        );
    }

    fn set_leeways(&self, holdings: &Holdings, me: NodeId, limit: u64) {
        let is_much_warmer =
            holdings.of_primaries.values().any(|(victims, _)| holdings.are_much_colder(*victims, me, limit));
        self.eviction_leeway.store(if is_much_warmer { limit / EVICTION_LEEWAY_SHARE } else { 0 }, Relaxed);
        let gets_room = holdings.of_primaries.values().any(|(victims, _)| victims.bytes > 0);
        self.refusal_leeway.store(if gets_room { limit / REFUSAL_LEEWAY_SHARE } else { 0 }, Relaxed);
    }

    /// As a replica: the answer to a primary that `uses` this much.
    pub(crate) fn grant(
        &self,
        primary: NodeId,
        uses: u64,
        victims: Option<Victims>,
        limit: u64,
        now: Mono,
    ) -> Message {
        if limit == 0 || planted("give-unlimited-credit") {
            return Message::MayUse { evict_above: u64::MAX, refuse_above: None };
        }
        let limit = self.limit_under(limit);
        let is_shrinking =
            self.compression.is_urgent_at(self.usage.kept_bytes()) && self.compression.compress_for(0, now);
        let holdings = &mut *self.holdings.lock();
        holdings.of_primaries.extend(victims.map(|victims| (primary, (victims, now))));
        self.set_leeways(holdings, self.node.me(), limit);
        let used = self.usage.kept_bytes().saturating_sub(holdings.stale_bytes);
        // It compresses as the records come. What that will free is an estimate, so a quarter of it is held back.
        let needed = used.saturating_sub(self.usage.reducible_bytes() / 4 * 3);
        let used = if is_shrinking { Compression::expected(needed, limit) } else { needed };
        let evicting = holdings.of_primaries.values().filter(|(victims, _)| victims.bytes > 0).count() as u64;
        let most =
            if evicting > 0 || holdings.own.bytes > 0 { limit + limit / REFUSAL_LEEWAY_SHARE } else { limit };
        // Each may use all that is free, since growth renews the credits. They share an excess.
        let bound = |aim: u64| {
            uses.saturating_add(aim.saturating_sub(used))
                .saturating_sub(used.saturating_sub(aim).div_ceil(evicting + 1))
        };
        // Asked for a few bytes, such a primary would evict a large value that is in use, and all colder keys before it.
        let has_large_keys = holdings.shares.key_bytes_of(primary) > limit / MARGIN_SHARE;
        let first = bound(limit - limit / MARGIN_SHARE);
        let last = bound(if has_large_keys { most } else { limit + limit / MARGIN_SHARE });
        let goes_first = |is_first| if is_first { first } else { last };
        let evict_above = match victims {
            // Release 0.1.0 says nothing of them.
            None => goes_first(holdings.own.bytes < limit / COLD_SHARE),
            // Most of what a primary would evict has no copy here then.
            Some(victims) if self.node.routing().is_under_replicated => {
                goes_first(holdings.are_much_colder(victims, self.node.me(), limit))
            }
            Some(victims) if has_large_keys => goes_first(holdings.are_clearly_colder(victims)),
            Some(victims) => match (holdings.compare(victims), holdings.share_of(primary, limit)) {
                (Ordering::Equal, Some(share)) => {
                    uses.saturating_add(share).saturating_sub(victims.bytes).clamp(first, last)
                }
                (order, _) => goes_first(order.is_gt()),
            },
        };
        Message::MayUse { evict_above, refuse_above: victims.map(|_| bound(most)) }
    }

    /// As a primary: takes the credit that a replica has granted.
    pub(crate) fn take(&self, replica: NodeId, evict_above: u64, refuse_above: u64) {
        if let Some(account) = self.of_replicas.read().get(&replica) {
            account.credit.grant(evict_above, refuse_above);
        }
        self.review();
    }

    /// Whether some replica may need evictions, or refuse writes.
    #[inline]
    pub(crate) fn are_low(&self) -> bool {
        self.usage.data.lacks_credit.load(Relaxed)
    }

    /// Brings [`Credits::are_low`] up to date.
    pub(crate) fn review(&self) {
        let lacks =
            self.of_replicas.read().values().any(|it| it.credit.needs_eviction() || it.credit.refuses());
        if lacks != self.are_low() {
            self.usage.data.lacks_credit.store(lacks, Relaxed);
        }
    }

    /// Whether a full node takes one of these for full too. After a CONFIG SET their credits do not tell yet, but
    /// even an empty node may exceed the new limit.
    pub(crate) fn may_be_full(&self, nodes: &[NodeId], now: Mono) -> bool {
        let is_new = now.since(Mono(self.limit_set_at.load(Relaxed))) < SILENCE_MAX;
        is_new && self.usage.limit() <= self.usage.overhead_bytes.load(Relaxed).max(EMPTY_BYTES_MIN)
            || self.is_refused_by(nodes.iter().copied())
    }

    /// Whether one of these replicas has no room for writes.
    pub(crate) fn is_refused_by(&self, mut replicas: impl Iterator<Item = NodeId>) -> bool {
        let accounts = self.of_replicas.read();
        replicas.any(|node| accounts.get(&node).is_some_and(|account| account.credit.refuses()))
    }
}
