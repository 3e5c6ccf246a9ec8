//! Whether a partition's present data descends from a copy of it (`docs/internals/design/0035-lineage.md`).
//!
//! A failover or a move continues with a copy that has every acknowledged write, so it leaves no trace here.
//! Two things do. A partition that begins empty gets a new `born` epoch. One that continues from a copy which
//! an absent node may be ahead of gets a [`Branch`], by which that node finds out when it returns.

use serde::{Deserialize, Serialize};
use std::num::NonZeroU64;
use stdx::{Epoch, PartitionId, Seq, planted};

use super::{ClusterMap, FeatureLevel};

/// Branches kept for one partition. The oldest two are merged beyond that, which takes more copies for lost.
const BRANCHES_MAX: usize = 4;

/// What a process knows about the copies on its disk when it registers. From [`FeatureLevel::V0_3`] on.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Restart {
    /// The node has a snapshot after which it went on serving.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_behind: bool,
    /// Where those copies end that no second copy has confirmed. The leader fills this in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<(PartitionId, Seq)>,
    /// The last cut in its log, if a crash may have taken acknowledged writes from the end of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crashed_in: Option<NonZeroU64>,
}

impl Restart {
    pub(super) fn is_plain(&self) -> bool {
        *self == Restart::default()
    }
}

/// A point at which a partition continued from one copy, although another may have had more.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Branch {
    /// The primary epoch in which it continued.
    epoch: Epoch,
    /// Where that copy ended.
    end: Seq,
}

impl Branch {
    /// Whether a copy with this end has records that the partition has continued without.
    fn cuts_off(self, end: Seq) -> bool {
        end > self.end && end.epoch < self.epoch
    }
}

impl ClusterMap {
    /// A number that grows whenever a partition begins empty, or continues from a copy that may lack
    /// acknowledged writes. Failovers, moves, clean restarts, flushes and rewinds to a cut leave it as it is.
    /// Below [`FeatureLevel::V0_3`] it shows only partitions that begin empty.
    pub fn history(&self) -> u64 {
        self.assignments.iter().fold(self.setbacks, |sum, assignment| sum.saturating_add(assignment.born.0))
    }

    /// Whether the partition has all acknowledged writes of a copy that began in `born` and ends with `last`.
    pub fn descends_from(&self, partition: PartitionId, born: Epoch, last: Seq) -> bool {
        self.assignment(partition).is_some_and(|assignment| assignment.born == born)
            && !self.branches_of(partition).iter().any(|branch| branch.cuts_off(last))
    }

    /// Whether [`ClusterMap::descends_from`] answers for this partition as it does in the map `before`.
    pub fn has_same_lineage(&self, before: &ClusterMap, partition: PartitionId) -> bool {
        let born = |map: &ClusterMap| map.assignment(partition).map(|assignment| assignment.born);
        born(self) == born(before) && self.branches_of(partition) == before.branches_of(partition)
    }

    fn branches_of(&self, partition: PartitionId) -> &[Branch] {
        self.branches.get(&partition).map_or(&[], Vec::as_slice)
    }

    /// Whether a partition that continues from a restarted node's disk may lack writes that the others have outlasted.
    pub(super) fn is_set_back_by(&self, restart: &Restart) -> bool {
        // After a crash of all nodes, the other partitions have gone back too.
        let is_rewound = |cut| self.void_cuts().last().is_some_and(|void| cut <= void.through);
        restart.is_behind
            || restart.crashed_in.is_some_and(|cut| !is_rewound(cut.get()))
                && !planted("overlook-a-lost-log-tail")
    }

    /// Makes [`ClusterMap::history`] grow by `steps`.
    pub(super) fn note_setback(&mut self, steps: u64) {
        if self.feature_level >= FeatureLevel::V0_3 {
            self.setbacks += steps;
        }
    }

    /// Notes that the partition has just continued from a copy with this end.
    pub(super) fn note_branch(&mut self, partition: PartitionId, end: Seq) {
        if self.feature_level < FeatureLevel::V0_3 || planted("forget-the-branch") {
            return;
        }
        let epoch = self.assignments[usize::from(partition.0)].epoch;
        let branches = self.branches.entry(partition).or_default();
        // A copy that was cut off earlier is the partition's own again.
        branches.retain(|branch| !branch.cuts_off(end));
        branches.push(Branch { epoch, end });
        if branches.len() > BRANCHES_MAX {
            let oldest = branches.remove(0);
            branches[0].end = branches[0].end.min(oldest.end);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{done, member, with_in_sync};
    use super::*;
    use crate::{MapCommand, Member, MemberConfig, PartitionOp};
    use stdx::NodeId;

    const PARTITION: PartitionId = PartitionId(0);

    fn fail(map: &mut ClusterMap, nodes: &[u64]) {
        let named = nodes.iter().map(|node| (NodeId(*node), map.members[&NodeId(*node)].incarnation));
        map.apply(&MapCommand::NodesDown(named.collect()));
    }

    /// Both holders fail, and the first returns with its copy.
    fn restart_alone(map: &mut ClusterMap, restart: Restart) {
        fail(map, &[1, 2]);
        let incarnation = map.members[&NodeId(1)].incarnation + 1;
        let recovered = vec![(PARTITION, map.assignments[0].born)];
        map.apply(&MapCommand::Register { member: Member { recovered, restart, ..member(1, incarnation) } });
        assert_eq!(map.assignments[0].in_sync, [NodeId(1)]);
    }

    fn rewind(map: &mut ClusterMap, is_partial: bool) {
        let void = crate::map::VoidCuts { after: 5, through: 9 };
        map.apply(&MapCommand::Rewind { void, newest: 8, is_partial });
    }

    fn unconfirmed(epoch: Epoch, counter: u64) -> Restart {
        Restart { unconfirmed: vec![(PARTITION, Seq { epoch, counter })], ..Restart::default() }
    }

    fn descends(map: &ClusterMap, epoch: Epoch, counter: u64) -> bool {
        map.descends_from(PARTITION, map.assignments[0].born, Seq { epoch, counter })
    }

    #[test]
    fn the_history_stays_through_moves_failovers_and_clean_restarts() {
        let mut map = with_in_sync(3, &[2, 3]);
        let history = map.history();
        done(&mut map, 0, PartitionOp::HandOver { to: NodeId(3) });
        fail(&mut map, &[3]);
        restart_alone(&mut map, Restart::default());
        rewind(&mut map, false);
        restart_alone(&mut map, Restart { crashed_in: NonZeroU64::new(8), ..Restart::default() });
        assert_eq!(map.history(), history);
    }

    #[test]
    fn the_history_grows_whenever_acknowledged_writes_may_be_gone() {
        let losses: [fn(&mut ClusterMap); 7] = [
            |map| {
                let config = MemberConfig { set_aside: vec!["a".to_owned()], ..MemberConfig::default() };
                map.apply(&MapCommand::ReportConfig { node: NodeId(2), config, hash_key: 1 });
            },
            |map| drop(map.apply(&MapCommand::Register { member: member(1, 2) })),
            |map| restart_alone(map, Restart { is_behind: true, ..Restart::default() }),
            |map| restart_alone(map, Restart { crashed_in: NonZeroU64::new(8), ..Restart::default() }),
            |map| rewind(map, true),
            |map| {
                fail(map, &[1]);
                done(map, 0, PartitionOp::Adopt { primary: NodeId(2), incarnation: 1, end: None });
            },
            ClusterMap::begin_anew,
        ];
        for (case, lose) in losses.into_iter().enumerate() {
            let mut map = with_in_sync(2, &[]);
            let history = map.history();
            lose(&mut map);
            assert!(map.history() > history, "case {case}");
        }
    }

    #[test]
    fn an_older_level_records_nothing_and_raising_it_keeps_the_history() {
        let mut map = with_in_sync(2, &[2]);
        map.feature_level = FeatureLevel::V0_2;
        let (history, reign) = (map.history(), map.assignments[0].reign);
        restart_alone(&mut map, Restart { is_behind: true, ..unconfirmed(reign, 5) });
        assert!(descends(&map, reign, 6));
        map.apply(&MapCommand::RaiseFeatureLevel { level: FeatureLevel::V0_3, members: map.incarnations() });
        assert_eq!((map.feature_level(), map.history()), (FeatureLevel::V0_3, history));
    }

    #[test]
    fn a_copy_beyond_a_branch_is_no_ancestor_however_many_follow() {
        let mut map = with_in_sync(2, &[2]);
        let first = map.assignments[0].reign;
        for outage in 0..2 * BRANCHES_MAX as u64 {
            let reign = map.assignments[0].reign;
            restart_alone(&mut map, unconfirmed(reign, 5 + outage));
            assert!(descends(&map, first, 5) && !descends(&map, first, 6), "outage {outage}");
            assert!(descends(&map, map.assignments[0].reign, 100), "outage {outage}");
        }
        assert_eq!(map.branches_of(PARTITION).len(), BRANCHES_MAX);
        assert!(!map.descends_from(PARTITION, Epoch(1), Seq { epoch: first, counter: 1 }));
    }

    #[test]
    fn a_map_without_branches_is_caught() {
        let test = a_copy_beyond_a_branch_is_no_ancestor_however_many_follow;
        assert!(stdx::planted::fails_with("forget-the-branch", test));
    }

    #[test]
    fn a_copy_that_is_adopted_after_all_is_an_ancestor_again() {
        let mut map = with_in_sync(2, &[2]);
        let first = map.assignments[0].reign;
        restart_alone(&mut map, unconfirmed(first, 5));
        let second = map.assignments[0].reign;
        map.apply(&MapCommand::Register { member: member(2, 2) });
        fail(&mut map, &[1]);
        done(
            &mut map,
            0,
            PartitionOp::Adopt {
                primary: NodeId(2),
                incarnation: 2,
                end: Some(Seq { epoch: first, counter: 9 }),
            },
        );
        assert!(descends(&map, first, 9) && !descends(&map, second, 6));
    }
}
