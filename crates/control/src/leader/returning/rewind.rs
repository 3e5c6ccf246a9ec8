//! After an outage of all nodes, none registers before the leader has chosen the cut to which they go back.

use super::{Admission, Asker, Returning};
use cluster::map::{MapCommand, VoidCuts};
use cluster::raft::{LATE_START_MAX, LOADING_MAX};
use cluster::{ClusterMap, FeatureLevel, Member};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Mono, NodeId};

/// A node that is not back may have so many more cuts than those that are: five seconds.
const UNSEEN_CUTS_MAX: u64 = 250;
/// The last seals of processes that have ended together are at most so many cuts apart.
const SEAL_SPREAD_MAX: u64 = 5;

impl Returning {
    /// What has to happen first for a member that has just asked, if anything.
    pub(in crate::leader) fn await_rewind(
        &mut self,
        map: &ClusterMap,
        member: &Member,
        now: Mono,
        is_heard: impl Fn(NodeId) -> bool,
    ) -> Option<Admission> {
        let asker = self.successor(map.member(member.node)?, now).filter(|it| !it.copies.is_empty())?;
        let holders: BTreeSet<NodeId> =
            map.assignments.iter().flat_map(|it| it.in_sync.iter().copied()).collect();
        let back: BTreeMap<NodeId, &Asker> = holders
            .iter()
            .filter_map(|node| Some((*node, self.successor(map.member(*node)?, now)?)))
            .collect();
        let absent: BTreeSet<NodeId> =
            holders.iter().copied().filter(|node| !back.contains_key(node)).collect();
        let has_lost_nothing =
            |it: &Asker| it.positions.is_some() && it.log_end.is_none_or(|end| end.is_whole);
        // A node that has just registered serves before its first renewal is heard, and can no longer go back.
        let serves =
            |node: &NodeId| is_heard(*node) || self.askers.get(node).is_some_and(|it| it.is_registering(now));
        if map.feature_level() < FeatureLevel::V0_2
            || holders.len() < 2
            || has_lost_nothing(asker)
            || absent.iter().any(serves)
        {
            return None;
        }
        let is_loading = |node| self.loading_at.get(node).is_some_and(|at| now.since(*at) < LATE_START_MAX);
        let patience = if absent.iter().any(is_loading) { LOADING_MAX } else { LATE_START_MAX };
        let is_untold = |it: &&Asker| {
            it.positions.is_none() && !it.copies.is_empty() && now.since(it.since) < LATE_START_MAX
        };
        let first = if back.values().any(is_untold) || !absent.is_empty() && now.since(asker.since) < patience
        {
            Admission::Deferred { needs_positions: asker.positions.is_none(), absent }
        } else {
            Admission::After(Box::new(choose_cut(map, &back)?))
        };
        self.askers.get_mut(&member.node)?.granted_at = None;
        Some(first)
    }
}

/// The last cut that some copy of every partition has. `None` if that is decided, or one node has stopped cleanly.
fn choose_cut(map: &ClusterMap, back: &BTreeMap<NodeId, &Asker>) -> Option<MapCommand> {
    let ends = || back.values().filter_map(|it| it.log_end);
    let newest = ends().map(|it| it.newest).max()?;
    if ends().any(|it| it.is_whole) || map.void_cuts().last().is_some_and(|it| newest <= it.through) {
        return None;
    }
    let complete = map.iter().filter_map(|(partition, held)| {
        let copies = held
            .in_sync
            .iter()
            .filter_map(|node| back.get(node))
            .filter(|it| it.copies.contains(&(partition, held.born)));
        copies.filter_map(|it| Some(it.log_end?.sealed)).max()
    });
    // A partition that ends before that was down earlier, or comes from an old disk.
    let settled = ends().map(|it| it.settled).max()?;
    let complete: Vec<u64> = complete.filter(|cut| *cut >= settled).collect();
    let after = complete.iter().copied().min()?;
    let is_partial = complete.len() < map.assignments.len() && map.feature_level() >= FeatureLevel::V0_3;
    // Going back would then lose more than the crash has, and make no transaction whole.
    let is_sound = ends()
        .all(|it| it.has_kept_power && it.last_transaction <= after && it.sealed <= after + SEAL_SPREAD_MAX);
    let after = if is_sound { newest } else { after };
    Some(MapCommand::Rewind {
        void: VoidCuts { after, through: newest + UNSEEN_CUTS_MAX },
        newest,
        is_partial,
    })
}
