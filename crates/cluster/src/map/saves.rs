//! Saves of a cluster without a log, as a two-phase commit (`docs/internals/design/0035-lineage.md`).
//!
//! Every living data node writes its part beside its snapshot, and reports it. The save is complete once all
//! have, with the same cut, and every partition that is served is in some part. Only then does a part replace a
//! snapshot. The map keeps which node has which partitions, so that a recovery knows whom to wait for.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use stdx::{NodeId, PartitionId, planted};

use super::{ClusterMap, LEAP, Refusal};

/// A step of a save. Each may be repeated. From [`FeatureLevel::V0_3`](super::FeatureLevel::V0_3) on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SaveCommand {
    /// Begins a save, unless another has begun since the proposer looked.
    Begin {
        /// The [`Saves::number`] that the proposer saw.
        after: u64,
    },
    /// A node has its part on disk.
    Written {
        /// The save.
        number: u64,
        /// The node.
        node: NodeId,
        /// The cut with which the part ends; `None` if the node has a log instead.
        cut: Option<u64>,
        /// The partitions that it has exactly as of that cut.
        partitions: BTreeSet<PartitionId>,
    },
    /// Gives a save up.
    Abort {
        /// The save.
        number: u64,
        /// Why.
        cause: SaveAbort,
    },
    /// The only member has a snapshot of all partitions, which it has saved by itself.
    SavedAlone {
        /// The member.
        node: NodeId,
    },
    /// A node no longer has its snapshot.
    Withdraw {
        /// The node.
        node: NodeId,
    },
}

/// Why a save did not complete.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum SaveAbort {
    /// A node or a partition has failed meanwhile, or the nodes have missed their common cut. Worth another try.
    Interrupted,
    /// A client has cancelled it.
    Cancelled,
    /// A node cannot write its part.
    Failed {
        /// That node.
        node: NodeId,
        /// Its error.
        reason: String,
    },
}

/// What one node has of a complete save.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SavePart {
    /// The save.
    pub number: u64,
    /// The partitions for which a recovery counts on it.
    pub partitions: BTreeSet<PartitionId>,
}

/// The save in progress, and the last complete one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Saves {
    /// The last save that has begun.
    number: u64,
    /// The last that is complete.
    completed: u64,
    /// Why the save `number` is not.
    aborted: Option<SaveAbort>,
    running: Option<Running>,
    /// A node that was down during the last save keeps its part of an earlier one.
    parts: BTreeMap<NodeId, SavePart>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
struct Running {
    /// The nodes that have not reported yet.
    awaited: BTreeSet<NodeId>,
    cut: Option<u64>,
    /// The partitions that are in a part, or in a log.
    covered: BTreeSet<PartitionId>,
    parts: BTreeMap<NodeId, SavePart>,
}

impl Saves {
    /// The number of the last save that has begun.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The number of the save in progress.
    pub fn running(&self) -> Option<u64> {
        self.running.as_ref().map(|_| self.number)
    }

    /// The nodes whose parts the save in progress lacks.
    pub fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.running.iter().flat_map(|it| it.awaited.iter().copied())
    }

    /// The number of the save in progress, if it lacks the part of `node`.
    pub fn awaiting(&self, node: NodeId) -> Option<u64> {
        self.running.as_ref().filter(|it| it.awaited.contains(&node)).map(|_| self.number)
    }

    /// How many saves in a row have not completed, before the last that has begun.
    pub fn failures(&self) -> u64 {
        (self.number - self.completed).saturating_sub(1)
    }

    /// Why the save `number` was given up, as long as no other has begun.
    pub fn abort_of(&self, number: u64) -> Option<&SaveAbort> {
        self.aborted.as_ref().filter(|_| number == self.number)
    }

    /// What `node` has of the last complete save that it took part in.
    pub fn part_of(&self, node: NodeId) -> Option<&SavePart> {
        self.parts.get(&node)
    }

    /// Whether any node has a part of a complete save.
    pub fn has_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    /// The nodes that have the partition as it was last saved. They may no longer be members.
    pub fn holders_of(&self, partition: PartitionId) -> impl Iterator<Item = NodeId> {
        self.parts.iter().filter(move |(_, it)| it.partitions.contains(&partition)).map(|(node, _)| *node)
    }

    pub(super) fn is_untouched(&self) -> bool {
        self.number == 0
    }

    /// Gives up the save in progress if it lacks the part of a node that `has_ended`.
    pub(super) fn interrupt_if(&mut self, has_ended: impl Fn(NodeId) -> bool) {
        if self.awaited().any(has_ended) {
            self.abort(SaveAbort::Interrupted);
        }
    }

    /// See [`ClusterMap::begin_anew`].
    pub(super) fn leap(&mut self) {
        self.abort(SaveAbort::Interrupted);
        self.number += LEAP;
    }

    fn abort(&mut self, cause: SaveAbort) {
        (self.running, self.aborted) = (None, Some(cause));
    }
}

impl ClusterMap {
    /// The saves of nodes without a log.
    pub fn saves(&self) -> &Saves {
        &self.saves
    }

    /// Whether a node that has a part of the last save is no longer a member.
    pub fn lacks_saved_part(&self) -> bool {
        self.saves.parts.iter().any(|(node, it)| self.member(*node).is_none() && !it.partitions.is_empty())
    }

    /// Whether a partition has got a copy on another node since the last save.
    pub fn has_moved_since_save(&self) -> bool {
        let is_saved = |id, node: &NodeId| self.saves.part_of(*node).map(|it| it.partitions.contains(&id));
        self.saves.has_parts()
            && self.iter().any(|(id, held)| held.in_sync.iter().any(|node| is_saved(id, node) != Some(true)))
    }

    /// Returns whether anything has changed.
    pub(super) fn change_saves(&mut self, command: &SaveCommand) -> Result<bool, Refusal> {
        match command {
            SaveCommand::Begin { after } if *after == self.saves.number && self.saves.running.is_none() => {
                let living = self.members.values().filter(|it| it.is_alive() && !it.is_witness());
                let awaited: BTreeSet<NodeId> = living.map(|it| it.node).collect();
                if awaited.is_empty() {
                    return Err(Refusal::NotServing);
                }
                (self.saves.number, self.saves.aborted) = (after + 1, None);
                self.saves.running = Some(Running { awaited, ..Running::default() });
            }
            SaveCommand::Written { number, node, cut, partitions }
                if self.saves.awaiting(*node) == Some(*number) =>
            {
                self.take_part(*node, *cut, partitions);
            }
            SaveCommand::Abort { number, cause } if self.saves.running() == Some(*number) => {
                self.saves.abort(cause.clone());
            }
            SaveCommand::SavedAlone { node } if self.is_sole_member(*node) => {
                let number = self.saves.number + 1;
                let part = SavePart { number, partitions: self.iter().map(|(id, _)| id).collect() };
                let parts = BTreeMap::from([(*node, part)]);
                self.saves = Saves { number, completed: number, parts, ..Saves::default() };
            }
            SaveCommand::Withdraw { node } => return Ok(self.saves.parts.remove(node).is_some()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn take_part(&mut self, node: NodeId, cut: Option<u64>, partitions: &BTreeSet<PartitionId>) {
        let Some(mut running) = self.saves.running.take() else { return };
        running.awaited.remove(&node);
        running.covered.extend(partitions);
        if let Some(cut) = cut {
            if *running.cut.get_or_insert(cut) != cut {
                return self.saves.abort(SaveAbort::Interrupted);
            }
            running
                .parts
                .insert(node, SavePart { number: self.saves.number, partitions: partitions.clone() });
        }
        if running.awaited.is_empty() || planted("complete-a-save-without-all-parts") {
            self.complete_save(running);
        } else {
            self.saves.running = Some(running);
        }
    }

    fn complete_save(&mut self, running: Running) {
        let Running { covered, mut parts, .. } = running;
        let unavailable: BTreeSet<PartitionId> = self.unavailable().collect();
        let is_missing = |id| !covered.contains(&id) && !unavailable.contains(&id);
        if self.iter().any(|(id, _)| is_missing(id)) && !planted("complete-a-save-without-a-partition") {
            return self.saves.abort(SaveAbort::Interrupted);
        }
        // A partition that nobody serves stays as it was last saved: its holders have carried it over.
        for (node, mut earlier) in std::mem::take(&mut self.saves.parts) {
            earlier.partitions.retain(|id| !covered.contains(id));
            match parts.get_mut(&node) {
                Some(part) => part.partitions.append(&mut earlier.partitions),
                None if self.members.contains_key(&node) => drop(parts.insert(node, earlier)),
                None => {}
            }
        }
        (self.saves.completed, self.saves.parts) = (self.saves.number, parts);
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{done, member, with_in_sync};
    use super::*;
    use crate::{LastCopyPolicy, MapCommand, PartitionOp};

    /// Partition 0 is on the nodes 1 and 2, and partition 1 on node 3 alone.
    fn cluster() -> ClusterMap {
        let mut map = with_in_sync(3, &[2]);
        done(&mut map, 1, PartitionOp::Assign { primary: NodeId(3) });
        map
    }

    fn begin(map: &mut ClusterMap) {
        map.apply(&MapCommand::Save(SaveCommand::Begin { after: map.saves.number }));
    }

    fn write(map: &mut ClusterMap, node: u64, cut: u64, partitions: &[u16]) {
        let (number, partitions) = (map.saves.number, partitions.iter().copied().map(PartitionId).collect());
        let written = SaveCommand::Written { number, node: NodeId(node), cut: Some(cut), partitions };
        map.apply(&MapCommand::Save(written));
    }

    fn saved_cluster() -> ClusterMap {
        let mut map = cluster();
        begin(&mut map);
        [(1, 0), (2, 0), (3, 1)].into_iter().for_each(|(node, id)| write(&mut map, node, 7, &[id]));
        map
    }

    fn holders(map: &ClusterMap, partition: u16) -> Vec<u64> {
        map.saves.holders_of(PartitionId(partition)).map(|node| node.0).collect()
    }

    /// Whether the first save still counts after a second, in which node 1 writes and then `rest` happens.
    fn keeps_the_first_save(rest: fn(&mut ClusterMap)) -> bool {
        let mut map = saved_cluster();
        let first = map.saves.parts.clone();
        begin(&mut map);
        write(&mut map, 3, 9, &[1]);
        write(&mut map, 1, 9, &[0]);
        rest(&mut map);
        map.saves.running().is_none() && map.saves.parts == first
    }

    #[test]
    fn a_complete_save_names_its_holders_and_keeps_lost_partitions_from_beginning_empty() {
        assert_eq!(cluster().last_copy_policy(), LastCopyPolicy::Empty);
        let mut map = saved_cluster();
        assert_eq!((holders(&map, 0), holders(&map, 1)), (vec![1, 2], vec![3]));
        assert!(!map.has_moved_since_save() && !map.lacks_saved_part());
        assert_eq!(map.apply(&MapCommand::Register { member: member(3, 2) }).data_lost, []);
        let text = serde_json::to_string(&map).expect("plain data");
        assert_eq!(serde_json::from_str::<ClusterMap>(&text).expect("a map"), map);
        (1..=3).for_each(|id| drop(map.apply(&MapCommand::Save(SaveCommand::Withdraw { node: NodeId(id) }))));
        assert_eq!(map.last_copy_policy(), LastCopyPolicy::Empty);
    }

    #[test]
    fn a_save_that_one_node_does_not_finish_replaces_nothing() {
        let ends: [fn(&mut ClusterMap); 4] = [
            |map| {
                let cause = SaveAbort::Failed { node: NodeId(2), reason: "no space".to_owned() };
                map.apply(&MapCommand::Save(SaveCommand::Abort { number: 2, cause }));
            },
            |map| drop(map.apply(&MapCommand::NodesDown(vec![(NodeId(2), 1)]))),
            |map| drop(map.apply(&MapCommand::Register { member: member(2, 2) })),
            |map| write(map, 2, 10, &[0]),
        ];
        assert!(ends.into_iter().all(keeps_the_first_save));
        assert!(!keeps_the_first_save(|map| write(map, 2, 9, &[0])));
    }

    #[test]
    fn a_save_needs_every_part_and_every_partition() {
        fn is_incomplete(parts: &[(u64, &[u16])]) {
            let mut map = cluster();
            begin(&mut map);
            parts.iter().for_each(|(node, partitions)| write(&mut map, *node, 7, partitions));
            assert!(!map.saves.has_parts());
        }
        let lacks_parts = || is_incomplete(&[(1, &[0, 1])]);
        let lacks_a_partition = || is_incomplete(&[(1, &[0]), (2, &[0]), (3, &[])]);
        lacks_parts();
        lacks_a_partition();
        assert!(stdx::planted::fails_with("complete-a-save-without-all-parts", lacks_parts));
        assert!(stdx::planted::fails_with("complete-a-save-without-a-partition", lacks_a_partition));
    }

    #[test]
    fn a_partition_that_is_down_stays_with_its_earlier_holder() {
        let mut map = saved_cluster();
        map.apply(&MapCommand::NodesDown(vec![(NodeId(2), 1), (NodeId(3), 1)]));
        begin(&mut map);
        write(&mut map, 1, 9, &[0]);
        assert_eq!((holders(&map, 0), holders(&map, 1)), (vec![1], vec![3]));
        assert_eq!([1, 3].map(|node| map.saves.parts[&NodeId(node)].number), [2, 1]);
        map.apply(&MapCommand::Forget { node: NodeId(3) });
        assert!(map.lacks_saved_part());
    }
}
