//! What to propose next so that the owners of every partition become those that the ring wants.
//!
//! Pure functions of the map. The Raft leader proposes the result of [`plan`] whenever the map changes. The
//! primary proposes promotions and hand-overs: only it knows whether a learner has caught up, and can pause
//! its clients for the cut-over. Every step is a compare-and-set, so proposing a plan twice is harmless.
//! The primary also drops replicas: see [`is_left_to_primary`].
//!
//! A move is made of these steps: add a learner, promote it, hand the primary over if it moves, drop the
//! member that is not wanted any more. A copy is given up only when every wanted one is in sync.

#[cfg(test)]
mod tests;

use crate::ring::{self, RingMember};
use crate::{Assignment, ClusterMap, LastCopyPolicy, Member, MemberState, PartitionChange, PartitionOp};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};
use stdx::{Epoch, NodeId, PartitionId};

/// Limits on the changes in progress at once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PlanLimits {
    /// Partitions one node may be catching up with at the same time.
    pub learners_per_node_max: usize,
    /// Changes in one proposal.
    pub changes_max: usize,
}

impl Default for PlanLimits {
    fn default() -> PlanLimits {
        PlanLimits { learners_per_node_max: 16, changes_max: 1_024 }
    }
}

/// Owners of every partition, the wanted primary first.
type Owners = Arc<Vec<Vec<NodeId>>>;

/// The partitions that one node is catching up with.
#[derive(Default)]
struct Learning {
    count: usize,
    by_primary: BTreeMap<NodeId, usize>,
}

/// The inputs that determine the owners.
#[derive(PartialEq)]
struct Question {
    members: Vec<RingMember>,
    homes: Vec<Vec<NodeId>>,
    partitions: u16,
    copies: u8,
}

/// This process's most recent inputs and results, newest first. A member's restart causes the same
/// computation twice, and with many members it takes seconds.
static ANSWERED: Mutex<VecDeque<(Question, Owners)>> = Mutex::new(VecDeque::new());
const ANSWERED_MAX: usize = 4;

/// The ring's ordered owners of every partition over [`ClusterMap::holders`]. Prefer [`ClusterMap::desired`],
/// which caches the result in the map.
pub fn desired_owners(map: &ClusterMap) -> Owners {
    if map.is_placed_by_bytes() {
        return Arc::new(crate::balance::owners_at_home(map));
    }
    let mut owners = ring_owners(map);
    let homes = map.store_homes();
    if homes.len() > 1 {
        spread_stores(&homes, Arc::<Vec<_>>::make_mut(&mut owners));
    }
    owners
}

/// Evens out the `together` stores over the primaries. Partitions swap owners, so every node keeps its share.
fn spread_stores(homes: &[usize], owners: &mut [Vec<NodeId>]) {
    for home in homes.iter().rev() {
        let mut stores = BTreeMap::<_, usize>::new();
        homes
            .iter()
            .filter(|other| *other != home)
            .for_each(|other| *stores.entry(owners[*other].first()).or_default() += 1);
        let beside = |at: &usize| stores.get(&owners[*at].first()).copied().unwrap_or(0);
        let copies_to_move =
            |at: &usize| owners[*at].iter().filter(|node| !owners[*home].contains(node)).count();
        let better = (0..owners.len()).filter(|at| beside(at) < beside(home) && !homes.contains(at));
        if let Some(at) = better.min_by_key(|at| (beside(at), copies_to_move(at))) {
            owners.swap(*home, at);
        }
    }
}

fn ring_owners(map: &ClusterMap) -> Owners {
    let ring_member =
        |member: &Member| RingMember { node: member.node, zone: member.zone.clone(), weight: member.weight };
    let question = Question {
        members: map.holders().into_iter().map(ring_member).collect(),
        homes: map.homes.clone(),
        partitions: map.partitions,
        copies: map.replication_factor,
    };
    let answered = || ANSWERED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((_, owners)) = answered().iter().find(|(asked, _)| *asked == question) {
        return Arc::clone(owners);
    }
    let copies = usize::from(question.copies);
    let owners = ring::owners_after(&question.homes, &question.members, question.partitions, copies);
    let owners = Arc::new(owners);
    let mut answered = answered();
    answered.push_front((question, Arc::clone(&owners)));
    answered.truncate(ANSWERED_MAX);
    owners
}

/// Whether the leader should record the current placement as the homes: the map is settled, every member is
/// up, and the homes name other members or another number of copies. Only then, so that the ring does not
/// feed back on itself.
pub fn has_new_homes(map: &ClusterMap) -> bool {
    let at_home: BTreeSet<NodeId> = map.homes.iter().flatten().copied().collect();
    let holds = |node: &NodeId| map.partitions_of(*node).next().is_some();
    map.members.values().all(|member| member.state == MemberState::Up)
        && (map.members.keys().filter(|node| holds(node)).ne(at_home.iter())
            || map.homes.iter().zip(&map.assignments).any(|(home, held)| home.len() != held.in_sync.len()))
        && !map.has_full_disks()
        && !map.is_placed_by_bytes()
        && is_settled(map)
}

/// The leader's next proposal: at most one change per partition, starting with those that restore a missing
/// copy. Empty once the map is settled, or while the rest depends on primaries or on members that are down.
pub fn plan(map: &ClusterMap, limits: PlanLimits) -> Vec<PartitionChange> {
    let desired = map.desired();
    let copies_wanted = |wanted: &Vec<NodeId>| wanted.len();
    let mut order: Vec<(usize, PartitionId, &Assignment, &Vec<NodeId>)> = map
        .iter()
        .zip(desired.iter())
        .filter(|(_, wanted)| !wanted.is_empty())
        .map(|((partition, assignment), wanted)| {
            let missing = copies_wanted(wanted).saturating_sub(assignment.in_sync.len());
            (missing, partition, assignment, wanted)
        })
        .collect();
    order.sort_by_key(|(missing, partition, ..)| (std::cmp::Reverse(*missing), *partition));
    let mut learning = learner_counts(map);
    let mut changes = Vec::new();
    for (_, partition, assignment, wanted) in order {
        if changes.len() == limits.changes_max {
            break;
        }
        if let Some(op) = next_step(map, assignment, wanted, limits, &mut learning) {
            changes.push(PartitionChange { partition, expected: assignment.epoch, op });
        }
    }
    changes
}

fn next_step(
    map: &ClusterMap,
    assignment: &Assignment,
    wanted: &[NodeId],
    limits: PlanLimits,
    learning: &mut BTreeMap<NodeId, Learning>,
) -> Option<PartitionOp> {
    let first = *wanted.first()?;
    let Some(primary) = assignment.primary else {
        let begins_empty = !assignment.is_lost || map.last_copy_policy() == LastCopyPolicy::Empty;
        return begins_empty.then_some(PartitionOp::Assign { primary: first });
    };
    if !map.is_alive(primary) {
        // The last copy is on a member that is down: only its return, or an operator, can do anything.
        return None;
    }
    if assignment.slow.is_some() {
        return replacement(map, assignment, limits, learning).map(PartitionOp::AddLearner);
    }
    if let Some(surplus) =
        assignment.learners.iter().find(|node| !wanted.contains(node) || map.has_full_disk(**node))
    {
        return Some(PartitionOp::RemoveLearner(*surplus));
    }
    for node in wanted {
        if assignment.in_sync.contains(node) || assignment.learners.contains(node) || map.has_full_disk(*node)
        {
            continue;
        }
        let Learning { count, by_primary } = learning.entry(*node).or_default();
        let from_primary = by_primary.entry(primary).or_default();
        // A primary that cannot reach the node must leave some places to those that can.
        let from_one_max = limits.learners_per_node_max - limits.learners_per_node_max / 8;
        if *count < limits.learners_per_node_max && *from_primary < from_one_max {
            *count += 1;
            *from_primary += 1;
            return Some(PartitionOp::AddLearner(*node));
        }
    }
    surplus_replica(assignment, wanted).map(PartitionOp::DropInSync)
}

/// A replica that is to be dropped, because all `wanted` owners are in sync and it is none of them.
pub fn surplus_replica(assignment: &Assignment, wanted: &[NodeId]) -> Option<NodeId> {
    let is_complete = !wanted.is_empty() && wanted.iter().all(|node| assignment.in_sync.contains(node));
    assignment.replicas().find(|node| is_complete && assignment.slow.is_none() && !wanted.contains(node))
}

/// Whether the leader leaves a planned change to the primary, which alone knows when read leases have ended.
pub fn is_left_to_primary(change: &PartitionChange) -> bool {
    matches!(change.op, PartitionOp::DropInSync(_))
}

/// The member that is to take the place of a slow replica, unless there is a learner already.
fn replacement(
    map: &ClusterMap,
    assignment: &Assignment,
    limits: PlanLimits,
    learning: &mut BTreeMap<NodeId, Learning>,
) -> Option<NodeId> {
    if !assignment.learners.is_empty() {
        return None;
    }
    let zone = assignment.primary.and_then(|node| map.member(node)).and_then(|member| member.zone.as_ref());
    let learns = |member: &Member| learning.get(&member.node).map_or(0, |it| it.count);
    let mut candidates = map.holders();
    candidates.retain(|member| {
        !assignment.in_sync.contains(&member.node)
            && !map.has_full_disk(member.node)
            && learns(member) < limits.learners_per_node_max
    });
    let node =
        candidates.into_iter().min_by_key(|member| (member.zone.as_ref() == zone, learns(member)))?.node;
    learning.entry(node).or_default().count += 1;
    Some(node)
}

fn learner_counts(map: &ClusterMap) -> BTreeMap<NodeId, Learning> {
    let mut counts = BTreeMap::<NodeId, Learning>::new();
    for assignment in &map.assignments {
        for (node, primary) in assignment.learners.iter().zip(assignment.primary.iter().cycle()) {
            let learning = counts.entry(*node).or_default();
            learning.count += 1;
            *learning.by_primary.entry(*primary).or_default() += 1;
        }
    }
    counts
}

/// Partitions that `me` is primary of and should hand over now, with their epoch and the new primary: those
/// whose wanted primary is another member that is up and in sync.
pub fn wanted_hand_overs(map: &ClusterMap, me: NodeId) -> Vec<(PartitionId, Epoch, NodeId)> {
    map.iter()
        .zip(map.desired().iter())
        .filter(|((_, assignment), _)| assignment.primary == Some(me))
        .filter_map(|((partition, assignment), wanted)| {
            let to = *wanted.first()?;
            let can_take = to != me && assignment.in_sync.contains(&to) && map.may_hold(to);
            can_take.then_some((partition, assignment.epoch, to))
        })
        .collect()
}

/// Like [`wanted_hand_overs`], for a member about to stop: every partition that has a replica goes to the
/// next owner in ring order. If two of three nodes stop at once, their partitions thus end up on the third.
/// While the ring is not computed, any replica will do.
pub fn hand_overs_at_stop(map: &ClusterMap, me: NodeId) -> Vec<(PartitionId, Epoch, NodeId)> {
    map.iter()
        .zip(map.known_desired().unwrap_or_default().iter().chain(std::iter::repeat(&Vec::new())))
        .filter(|((_, assignment), _)| assignment.primary == Some(me))
        .filter_map(|((partition, assignment), wanted)| {
            let can_take =
                |to: &&NodeId| **to != me && assignment.in_sync.contains(*to) && map.may_hold(**to);
            let own = wanted.iter().position(|node| *node == me).unwrap_or_default();
            let (before, next) = wanted.split_at(own);
            let to = next.iter().chain(before).chain(&assignment.in_sync).find(can_take)?;
            Some((partition, assignment.epoch, *to))
        })
        .collect()
}

/// Whether every partition is exactly where the ring wants it.
pub fn is_settled(map: &ClusterMap) -> bool {
    map.is_bootstrapped() && !map.awaits_placement() && misplaced(map) == 0
}

/// How many partitions are not, or not yet, exactly where the ring wants them.
pub fn misplaced(map: &ClusterMap) -> usize {
    count_misplaced(map, &map.desired())
}

/// Like [`misplaced`], but `None` instead of computing the ring.
pub fn known_misplaced(map: &ClusterMap) -> Option<usize> {
    map.expected_owners().map(|owners| count_misplaced(map, owners))
}

/// Like [`is_settled`], but false instead of computing the ring.
pub fn is_known_settled(map: &ClusterMap) -> bool {
    map.is_bootstrapped() && !map.awaits_placement() && known_misplaced(map) == Some(0)
}

fn count_misplaced(map: &ClusterMap, desired: &[Vec<NodeId>]) -> usize {
    let is_in_place = |assignment: &Assignment, wanted: &[NodeId]| {
        assignment.primary.is_some()
            && assignment.primary == wanted.first().copied()
            && assignment.learners.is_empty()
            && assignment.slow.is_none()
            && assignment.in_sync.len() == wanted.len()
            && wanted.iter().all(|node| assignment.in_sync.contains(node))
    };
    map.iter()
        .zip(desired.iter())
        .filter(|((_, assignment), wanted)| !is_in_place(assignment, wanted))
        .count()
}

/// Whether `node` holds nothing any more, so that it can be forgotten without loss.
pub fn drained(map: &ClusterMap, node: NodeId) -> bool {
    map.partitions_of(node).next().is_none()
}
