//! When tags were last invalidated. A value's tags are not known before its fill, so an invalidation cannot
//! void the right leases at once; it is remembered while there are any.

use super::Place;
use std::collections::BTreeMap;

/// The latest invalidations of this many tags are always remembered; up to twice as many may be.
pub(super) const TAGS_MAX: usize = 2_048;

/// Sequence numbers of invalidations, by database and hash of the tag.
#[derive(Debug, Default)]
pub(super) struct InvalidatedTags {
    latest: BTreeMap<Place, u64>,
    /// Any tag may have been invalidated at this number.
    forgotten: u64,
}

impl InvalidatedTags {
    /// A number after which the tag has not been invalidated.
    pub(super) fn latest(&self, tag: Place) -> u64 {
        self.latest.get(&tag).copied().unwrap_or(self.forgotten)
    }

    pub(super) fn add(&mut self, tag: Place, sequence: u64) {
        self.latest.insert(tag, sequence);
        if self.latest.len() == 2 * TAGS_MAX {
            let mut sequences: Vec<u64> = self.latest.values().copied().collect();
            self.forget_up_to(*sequences.select_nth_unstable(TAGS_MAX - 1).1);
        }
    }

    pub(super) fn forget_up_to(&mut self, sequence: u64) {
        self.latest.retain(|_, latest| *latest > sequence);
        self.forgotten = sequence;
    }

    pub(super) fn forget_all(&mut self) {
        self.forgotten = std::mem::take(&mut self.latest).into_values().max().unwrap_or(self.forgotten);
    }
}
