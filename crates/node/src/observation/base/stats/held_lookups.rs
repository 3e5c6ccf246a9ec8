//! Hits and misses that count only if their attempt is the last.

use crate::base::LookupCounts;
use crate::observation::base::stats::Stats;
use smallvec::SmallVec;

/// By database.
#[derive(Default)]
pub(crate) struct HeldLookups(SmallVec<(u8, LookupCounts), 1>);

impl HeldLookups {
    pub(crate) fn add(&mut self, db: u8, counts: LookupCounts) {
        match self.0.iter_mut().find(|(other, _)| *other == db) {
            Some((_, sum)) => {
                sum.hits += counts.hits;
                sum.misses += counts.misses;
            }
            None => self.0.push((db, counts)),
        }
    }

    /// Moves those of `other` here.
    pub(crate) fn append(&mut self, other: &mut HeldLookups) {
        while let Some((db, counts)) = other.0.pop() {
            self.add(db, counts);
        }
    }

    /// Moves them to the statistics.
    pub(crate) fn count_in(&mut self, stats: &Stats) {
        while let Some((db, counts)) = self.0.pop() {
            stats.looked_up(db, counts);
        }
    }
}
