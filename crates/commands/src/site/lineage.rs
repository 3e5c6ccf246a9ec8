//! Which history a cluster's keys belong to, so that a standby can tell a descendant from a stranger.

use super::Site;
use serde::{Deserialize, Serialize};

/// A stretch of a cluster's life in which it has lost no acknowledged write. Later cuts descend from earlier ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Timeline {
    /// The id of the cluster.
    pub cluster: u64,
    /// Grows when the cluster loses keys, or replaces them with a stranger's.
    pub history: u64,
}

/// What a standby's keys are a copy of.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Origin {
    /// The source's timeline. After a planned switch, and until the link is up, it is the cluster's own.
    pub timeline: Timeline,
    /// The source's term.
    pub term: u64,
    /// The keys have reached at least this cut. Their stored position says more.
    pub cut: u64,
}

/// Where a promoted standby has left the timeline of its source.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Branch {
    /// The source, and the last of its cuts that the standby had.
    pub from: Origin,
    /// The standby's own history then; `None` if it lacked keys.
    pub history: Option<u64>,
    /// The standby has fetched all that the source had when the promotion began.
    pub is_drained: bool,
    /// The source did not answer, or had lost its keys. It must not take writes again.
    pub is_takeover: bool,
    /// If the source had stopped its writes: the standby's own cut from which the source can follow without a copy.
    pub first_cut: Option<u64>,
}

/// What a cluster tells another about its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lineage {
    /// Its present timeline.
    pub timeline: Timeline,
    /// How often it has been promoted.
    pub term: u64,
    /// Its last promotion.
    pub branch: Option<Branch>,
}

impl Lineage {
    /// Whether these keys descend from those that a timeline had at a cut.
    pub fn descends_from(&self, timeline: Timeline, cut: u64) -> bool {
        self.timeline == timeline
            || self.branch.is_some_and(|it| {
                self.has_all_followed_keys() && it.from.timeline == timeline && cut <= it.from.cut
            })
    }

    /// Whether this cluster was complete when it was promoted, and has lost no keys since.
    pub(super) fn has_all_followed_keys(&self) -> bool {
        self.branch.is_some_and(|it| it.history == Some(self.timeline.history))
    }

    /// Whether this cluster was promoted in the place of `other`.
    pub fn has_replaced(&self, other: &Lineage) -> bool {
        self.branch_from(other).is_some_and(|it| it.is_takeover)
    }

    /// Whether this cluster was the standby of `other`, and was promoted without fetching its last writes.
    pub fn lacks_writes_of(&self, other: &Lineage) -> bool {
        self.branch_from(other).is_some_and(|it| !it.is_drained)
    }

    /// A later promotion of `other` is an operator's word that it goes its own way.
    fn branch_from(&self, other: &Lineage) -> Option<Branch> {
        self.branch
            .filter(|it| it.from.timeline.cluster == other.timeline.cluster && it.from.term >= other.term)
    }

    /// What a copy of these keys records.
    pub fn origin(&self) -> Origin {
        Origin { timeline: self.timeline, term: self.term, cut: 0 }
    }
}

impl Site {
    /// The lineage of the cluster with this id, whose map has this history.
    pub fn lineage(&self, cluster: u64, map_history: u64) -> Lineage {
        let history = map_history.wrapping_add(self.replacements);
        Lineage { timeline: Timeline { cluster, history }, term: self.term, branch: self.branch }
    }
}
