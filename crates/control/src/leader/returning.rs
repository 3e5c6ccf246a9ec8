//! Processes that ask to be registered after a restart, with what they have on their disks.
//!
//! A member that registers again gives up its copies where others are in sync. But the map may list as alive
//! members that died with it: after a power failure all of them, until that is detected. So a node that has
//! kept its copies waits until another holder of each has renewed its lease, has also returned with it, or
//! has been failed over. That preserves the last copy.

use cluster::{ClusterMap, Member};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Epoch, Mono, NodeId, PartitionId};

/// A waiting node repeats its request well within this time.
const ASKS_WITHIN: Duration = Duration::from_secs(1);

/// The nodes that have asked to register.
#[derive(Default)]
pub(super) struct Returning(BTreeMap<NodeId, Asker>);

struct Asker {
    member: Member,
    /// When it asked last.
    at: Mono,
    /// It has to wait.
    waits: bool,
}

impl Returning {
    /// Whether a newer incarnation is waiting: the registered one has then ended and can be failed over.
    pub(super) fn has_successor(&self, known: &Member, now: Mono) -> bool {
        let asker = self.0.get(&known.node).filter(|asker| asker.waits && now.since(asker.at) < ASKS_WITHIN);
        asker.is_some_and(|asker| asker.member.incarnation > known.incarnation)
    }

    /// Whether `member` may give up the copies it shares with others. `is_heard`: whether a node serves.
    pub(super) fn ask(
        &mut self,
        map: &ClusterMap,
        member: &Member,
        now: Mono,
        is_heard: impl Fn(NodeId) -> bool,
    ) -> bool {
        let may_register = self.may_register(map, member, now, is_heard);
        self.0.insert(member.node, Asker { member: member.clone(), at: now, waits: !may_register });
        may_register
    }

    fn may_register(
        &self,
        map: &ClusterMap,
        member: &Member,
        now: Mono,
        is_heard: impl Fn(NodeId) -> bool,
    ) -> bool {
        let is_new = |known: &Member| known.incarnation < member.incarnation;
        if !map.member(member.node).is_some_and(|known| known.is_alive() && is_new(known)) {
            return true;
        }
        let has = |member: &Member, partition: PartitionId, born: Epoch| {
            member.recovered.contains(&(partition, born))
        };
        let mut kept = map.iter().filter(|(partition, assignment)| {
            assignment.in_sync.contains(&member.node) && has(member, *partition, assignment.born)
        });
        kept.all(|(partition, assignment)| {
            let is_alive = |node: &NodeId| map.member(*node).is_some_and(Member::is_alive);
            let mut others =
                assignment.in_sync.iter().filter(|node| **node != member.node && is_alive(node)).peekable();
            let is_last = others.peek().is_none();
            is_last
                || others.any(|node| {
                    let asker = self.0.get(node).filter(|asker| now.since(asker.at) < ASKS_WITHIN);
                    is_heard(*node) || asker.is_some_and(|it| has(&it.member, partition, assignment.born))
                })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::leader_term::tests::member;
    use cluster::MapCommand;

    #[test]
    fn a_copy_is_given_up_once_another_holder_is_there() {
        let [one, two] = [1, 2].map(|node| member(NodeId(node)));
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::Bootstrap { cluster_id: 1, partitions: 1, replication_factor: 2 });
        for member in [&one, &two] {
            map.apply(&MapCommand::Register { member: member.clone() });
        }
        map.assignments[0].in_sync = vec![one.node, two.node];
        let recovered = vec![(PartitionId(0), map.assignments[0].born)];
        let back =
            |member: &Member| Member { incarnation: 2, recovered: recovered.clone(), ..member.clone() };
        let (mut returning, nobody, later) = (Returning::default(), |_| false, Mono::default() + ASKS_WITHIN);
        let mut ask = |map: &ClusterMap, member: &Member, now, is_heard: fn(NodeId) -> bool| {
            let may = returning.ask(map, member, now, is_heard);
            (may, returning.has_successor(map.member(member.node).expect("registered"), now))
        };
        assert_eq!(
            ask(&map, &back(&one), Mono::default(), nobody),
            (false, true),
            "the other may never return"
        );
        assert_eq!(ask(&map, &back(&one), Mono::default(), |node| node == NodeId(2)), (true, false));
        let forgetful = Member { recovered: Vec::new(), ..back(&one) };
        assert_eq!(
            ask(&map, &forgetful, Mono::default(), nobody),
            (true, false),
            "it has nothing to give up"
        );
        assert_eq!(
            ask(&map, &back(&two), Mono::default(), nobody),
            (false, true),
            "nor would the other have it"
        );
        assert_eq!(ask(&map, &back(&one), Mono::default(), nobody), (true, false), "both are back");
        assert_eq!(ask(&map, &back(&one), later, nobody), (false, true), "that was long ago");
        map.apply(&MapCommand::NodesDown(vec![(one.node, 1), (two.node, 1)]));
        assert_eq!(ask(&map, &back(&one), later, nobody), (true, false), "it goes on alone");
    }
}
