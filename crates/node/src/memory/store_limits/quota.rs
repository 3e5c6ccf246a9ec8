//! One node's part of a store's `MAXMEMORY`: how far it may grow, and how much it has to evict.

use crate::memory::compression::Compression;
use crate::memory::partition::data_meter::PoolUsage;

/// Between rounds, all primaries together may exceed the limit by this share of it.
const SLACK_SHARE: u64 = 50;
/// A primary keeps this share of an even part of the limit, however much the others are written to.
const RESERVE_SHARE: u64 = 4;
/// Between rounds, a primary evicts up to this share of what it can spare; more is divided among all.
const OWN_EXCESS_SHARE: u64 = 16;
/// Eviction goes this much further than needed, so that the next writes take the fast path.
const MARGIN_SHARE: u64 = 512;
const MARGIN_BYTES_MAX: u64 = 8 * 1024;

/// What has to happen before a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// Nothing.
    Go,
    /// This node evicts down to so many bytes.
    Evict(u64),
    /// A round has to end.
    Wait,
    /// It is refused.
    Full,
}

/// What a node knows of one store with a limit.
#[derive(Default, Debug)]
pub(super) struct Quota {
    pub(super) name: String,
    pub(super) limit: u64,
    /// Nodes that may be primary of its keys; at least 1.
    pub(super) primaries: u64,
    /// What the other nodes use, and how much of that they can evict above their reserves.
    pub(super) others: PoolUsage,
    pub(super) others_spare: u64,
    /// What they use besides, and are expected to free by compression.
    pub(super) others_shrinking: u64,
    /// What all nodes used when their figures were first known.
    pub(super) first_total: Option<u64>,
    /// All other nodes count on at least this many bytes here.
    pub(super) acknowledged: u64,
    /// The lowest usage that was reported since the last round began.
    pub(super) told: PoolUsage,
    /// Bytes down to which this node is evicting for its part of an excess.
    pub(super) target: Option<u64>,
    /// Bytes that it may still evict for its own writes before the next round.
    pub(super) allowance: u64,
}

impl Quota {
    /// The share of the limit that all primaries use.
    pub(super) fn fill(&self, own: PoolUsage) -> f64 {
        (self.others.used + self.others_shrinking + own.used) as f64 / self.limit as f64
    }

    /// Takes each other primary's usage, and whether it can still compress. If the store is so full that it will,
    /// it counts with no more than an even part, so that nobody evicts or refuses for the rest.
    pub(super) fn count_others(
        &mut self,
        others: impl Iterator<Item = (PoolUsage, bool)> + Clone,
        own: PoolUsage,
    ) {
        self.others = others.clone().fold(PoolUsage::default(), |sum, (usage, _)| sum.plus(usage));
        self.others_spare = others.clone().map(|(usage, _)| self.spare(usage)).sum();
        self.others_shrinking = 0;
        if Compression::is_needed_at(self.fill(own)) {
            let compressible = others.filter_map(|(usage, can_compress)| can_compress.then_some(usage.used));
            self.others_shrinking = compressible
                .map(|used| used - Compression::expected(used, self.limit / self.primaries))
                .sum();
            self.others.used -= self.others_shrinking;
        }
    }

    /// What the others leave of the limit.
    fn room(&self) -> u64 {
        self.limit.saturating_sub(self.others.used)
    }

    /// How much every primary may add at the same time without a round. The others may fail to compress, so what they
    /// are expected to free counts as free only as far as it was already above the limit.
    fn window(&self) -> u64 {
        let inherited = self.first_total.map_or(u64::MAX, |total| total.saturating_sub(self.limit));
        let used = self.acknowledged + self.others.used + self.others_shrinking.saturating_sub(inherited);
        self.limit.saturating_add(self.limit / SLACK_SHARE).saturating_sub(used) / self.primaries
    }

    fn cap(&self) -> u64 {
        if self.primaries == 1 { self.limit } else { self.acknowledged + self.window() }
    }

    fn with_margin(&self, bytes: u64) -> u64 {
        bytes.saturating_sub((self.limit / MARGIN_SHARE / self.primaries).min(MARGIN_BYTES_MAX))
    }

    fn spare(&self, usage: PoolUsage) -> u64 {
        usage.evictable.saturating_sub(self.limit / self.primaries / RESERVE_SHARE)
    }

    pub(super) fn is_full(&self, own: PoolUsage) -> bool {
        own.evictable == 0 && self.others.evictable == 0 && own.used >= self.room()
    }

    /// Below this usage the verdict is [`Verdict::Go`].
    pub(super) fn threshold(&self) -> u64 {
        match self.target {
            Some(_) => 0,
            None if self.others.evictable == 0 => self.cap().min(self.room()),
            None => self.cap(),
        }
    }

    /// `may_wait`: the other nodes answer.
    pub(super) fn verdict(&mut self, own: PoolUsage, may_wait: bool) -> Verdict {
        self.target = self.target.filter(|target| own.used > *target && own.evictable > 0);
        let cap = self.cap();
        if let Some(target) = self.target {
            return Verdict::Evict(target);
        } else if self.is_full(own) {
            return Verdict::Full;
        } else if own.used <= cap {
            return Verdict::Go;
        }
        let is_own_excess = cap >= self.room() && own.used - cap <= self.allowance;
        if may_wait && self.primaries > 1 && !is_own_excess {
            Verdict::Wait
        } else if own.evictable > 0 {
            let target = self.with_margin(cap);
            (self.target, self.allowance) = (Some(target), self.allowance.saturating_sub(own.used - target));
            Verdict::Evict(target)
        } else {
            Verdict::Go
        }
    }

    /// The usage once the target is reached. The others must not evict for the difference again.
    pub(super) fn settled(&self, own: PoolUsage) -> PoolUsage {
        let owed = self.target.map_or(0, |target| own.used.saturating_sub(target)).min(own.evictable);
        // Until it is done, the store must not look as if nothing could be evicted.
        PoolUsage { used: own.used - owed.min(own.used), evictable: (own.evictable - owed).max(owed.min(1)) }
    }

    /// The usage to report. A node that hears of less than before may take the difference.
    pub(super) fn report(&mut self, own: PoolUsage) -> PoolUsage {
        let usage = self.settled(own);
        self.acknowledged = self.acknowledged.min(usage.used);
        self.told.used = self.told.used.min(usage.used);
        usage
    }

    /// This node's part of what the cluster has above the limit, in proportion to what each can spare.
    fn share_of_excess(&self, own: PoolUsage) -> u64 {
        let excess = (own.used + self.others.used).saturating_sub(self.limit);
        let (mine, theirs) = match self.spare(own) + self.others_spare >= excess {
            true => (self.spare(own), self.others_spare),
            false => (own.evictable, self.others.evictable),
        };
        let share = (u128::from(excess) * u128::from(mine)).div_ceil(u128::from(mine + theirs).max(1));
        u64::try_from(share).unwrap_or(excess).min(mine)
    }

    /// Takes on this node's part of the excess; once for each round, when the figures are fresh.
    pub(super) fn take_share(&mut self, own: PoolUsage) {
        let own = self.settled(own);
        self.allowance = self.spare(own) / OWN_EXCESS_SHARE;
        if let share @ 1.. = self.share_of_excess(own) {
            let target = self.with_margin(own.used.saturating_sub(share));
            (self.target, self.acknowledged) = (Some(target), self.acknowledged.min(target));
        }
    }

    /// Whether a round is needed now, given what all nodes were sent last; if `is_due`, any change counts.
    pub(super) fn wants_round(&self, own: PoolUsage, sent: PoolUsage, is_due: bool) -> bool {
        let own = self.settled(own);
        let step = self.limit / SLACK_SHARE / self.primaries / 2;
        let is_urgent = own.used.abs_diff(sent.used) > step.max(self.window() / 2)
            || self.share_of_excess(own) > step / self.primaries;
        (is_urgent && self.primaries > 1)
            || self.is_full(own) != self.is_full(sent)
            || (is_due && (own != sent || own != self.told || self.share_of_excess(own) > 0))
    }
}
