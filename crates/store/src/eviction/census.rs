//! In which partition to look for a victim, under the policies that keep nothing per key.
//!
//! A hash tag can put most keys, or all that expire soon, into one partition, so a uniform choice of
//! partition would be unfair to the others. Querying all of them per victim is too slow, so results are
//! cached.

use crate::eviction::entries::{Entries, Facts};
use crate::eviction::token::Token;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use stdx::{PartitionId, Random, Wall};

/// For how many victims, and for how long, the cached results are valid.
const USES_MAX: u64 = 256;
const AGE_MS_MAX: u64 = 100;
/// A small cache is recounted once 1/N of its keys may have been evicted.
const TURNOVER_SHARE: u64 = 8;
/// Mean keys per partition from which sampling within one partition is as good as sampling across several.
const SAMPLED_TOGETHER_MIN: u64 = 32;
/// Partitions examined for one victim: usually two, more while bounds are out of date.
const ASKED_MAX: usize = 8;

/// How long cached results stay valid.
#[derive(Debug, Default)]
struct Validity {
    taken: Wall,
    uses_left: u64,
}

impl Validity {
    /// Counts a use; false if there is none left.
    fn spend(&mut self, now: Wall) -> bool {
        let is_valid = self.uses_left > 0 && now.0.abs_diff(self.taken.0) <= AGE_MS_MAX;
        self.uses_left = self.uses_left.saturating_sub(1);
        is_valid
    }
}

/// How many keys the partitions have.
#[derive(Debug, Default)]
pub(crate) struct Census {
    /// For each partition, its keys and those of all before it.
    sums: Vec<u64>,
    validity: Validity,
}

impl Census {
    pub(crate) fn bytes(&self) -> usize {
        self.sums.capacity() * size_of::<u64>()
    }

    /// Visits about `count` keys, each about equally likely; at least one if there is any.
    pub(crate) fn sample(
        &mut self,
        entries: &mut impl Entries,
        count: usize,
        random: &mut Random,
        mut visit: impl FnMut(Token, Facts),
    ) {
        if self.validity.spend(entries.now()) && self.draw(entries, count, random, &mut visit) {
            return;
        }
        let mut sum = 0;
        self.sums.clear();
        self.sums.extend((0..entries.partitions()).map(|id| {
            sum += entries.keys_in(PartitionId(id));
            sum
        }));
        self.validity = Validity { taken: entries.now(), uses_left: USES_MAX.min(sum / TURNOVER_SHARE) };
        self.draw(entries, count, random, &mut visit);
    }

    /// Samples partitions, weighted by their cached sizes; false if no key was found.
    fn draw(
        &self,
        entries: &mut impl Entries,
        count: usize,
        random: &mut Random,
        visit: &mut impl FnMut(Token, Facts),
    ) -> bool {
        let Some(&keys) = self.sums.last().filter(|keys| **keys > 0) else { return false };
        let together = if keys >= SAMPLED_TOGETHER_MIN * self.sums.len() as u64 { count } else { 1 };
        let mut has_met = false;
        for _ in 0..count / together {
            let nth = random.below(keys);
            let id = PartitionId(self.sums.partition_point(|sum| *sum <= nth) as u16);
            entries.sample(id, together, random, |token, facts| {
                has_met = true;
                visit(token, facts);
            });
        }
        has_met
    }
}

/// The partitions in the order of their next expiry times.
#[derive(Debug, Default)]
pub(crate) struct Soonest {
    /// Each with a lower bound on its expiry times, as of its last query.
    bounds: BinaryHeap<Reverse<(Wall, PartitionId)>>,
    validity: Validity,
}

impl Soonest {
    pub(crate) fn bytes(&self) -> usize {
        self.bounds.capacity() * size_of::<(Wall, PartitionId)>()
    }

    /// The key that expires first, ignoring TTLs set since the partitions were last queried.
    pub(crate) fn victim(&mut self, entries: &mut impl Entries) -> Option<Token> {
        if self.validity.spend(entries.now())
            && let Some(victim) = self.first(entries)
        {
            return Some(victim);
        }
        let ids = (0..entries.partitions()).map(PartitionId);
        self.bounds.clear();
        self.bounds.extend(ids.filter_map(|id| Some(Reverse((entries.next_deadline(id)?, id)))));
        let uses_left = USES_MAX.min(self.bounds.len() as u64);
        self.validity = Validity { taken: entries.now(), uses_left };
        self.first(entries)
    }

    /// Leaves a partition out for a while: nothing can be evicted from it now.
    pub(crate) fn pass_over(&mut self, partition: PartitionId) {
        self.bounds.retain(|Reverse((_, id))| *id != partition);
    }

    fn first(&mut self, entries: &mut impl Entries) -> Option<Token> {
        let mut best: Option<(Wall, Token)> = None;
        for _ in 0..ASKED_MAX {
            let Some(&Reverse((bound, id))) = self.bounds.peek() else { break };
            if best.is_some_and(|(at, _)| at <= bound) {
                break;
            }
            self.bounds.pop();
            let theirs = entries.soonest(id);
            self.bounds.extend(theirs.map(|(at, _)| Reverse((at, id))));
            best = best.into_iter().chain(theirs).min_by_key(|(at, _)| *at);
        }
        best.map(|(_, token)| token)
    }
}
