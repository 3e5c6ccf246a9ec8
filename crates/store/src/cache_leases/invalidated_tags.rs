//! When tags were last invalidated. A value's tags are not known before its fill, so an invalidation cannot
//! void the right leases at once; it is remembered while there are any.
//!
//! An invalidation reaches each partition at its own moment, so each keeps its latest ones. Older ones are kept
//! once for the node, with the last of those moments.

use super::Place;
use std::collections::BTreeMap;

/// The latest invalidations of this many tags are always remembered; up to twice as many may be.
pub(super) const NODE_TAGS_MAX: usize = 65_536;
pub(super) const PARTITION_TAGS_MAX: usize = 256;

/// Sequence numbers of invalidations, by database and hash of the tag.
type Generation = BTreeMap<Place, u64>;

/// The invalidations of a partition, or of a node.
#[derive(Debug, Default)]
pub(super) struct InvalidatedTags {
    recent: Generation,
    former: Generation,
    /// Any tag may have been invalidated at this number.
    forgotten: u64,
}

impl InvalidatedTags {
    /// A number after which the tag has not been invalidated, as far as this table knows.
    pub(super) fn latest(&self, tag: Place) -> u64 {
        [&self.recent, &self.former]
            .into_iter()
            .filter_map(|it| it.get(&tag).copied())
            .fold(self.forgotten, u64::max)
    }

    /// Returns the invalidations that no longer fit, if any.
    #[must_use]
    pub(super) fn add(&mut self, tag: Place, sequence: u64, tags_max: usize) -> Option<Generation> {
        let latest = self.recent.entry(tag).or_default();
        *latest = sequence.max(*latest);
        (self.recent.len() >= tags_max)
            .then(|| std::mem::replace(&mut self.former, std::mem::take(&mut self.recent)))
    }

    /// Takes the older invalidations of a partition.
    pub(super) fn take_over(&mut self, older: impl IntoIterator<Item = (Place, u64)>) {
        for (tag, sequence) in older {
            if let Some(dropped) = self.add(tag, sequence, NODE_TAGS_MAX) {
                self.forgotten = dropped.into_values().fold(self.forgotten, u64::max);
            }
        }
    }

    /// Forgets all; none is later than `sequence`.
    pub(super) fn forget_up_to(&mut self, sequence: u64) {
        *self = InvalidatedTags { forgotten: sequence, ..InvalidatedTags::default() };
    }

    pub(super) fn forget_all(&mut self) {
        self.forget_up_to(
            self.recent.values().chain(self.former.values()).copied().fold(self.forgotten, u64::max),
        );
    }
}
