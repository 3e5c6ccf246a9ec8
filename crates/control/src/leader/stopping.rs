//! Members that stop on purpose, one after the other or at the same moment.
//!
//! Each may go once others have a copy of all that it has. Two that hold the same partition would count on
//! each other, and it would end with them: so the leader lets one go and the other wait for new copies.

use cluster::{Assignment, ClusterMap, Member};
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// A member that may stop but is still running after this long is assumed to stay.
const GOES_WITHIN: Duration = Duration::from_secs(20);

/// The members allowed to stop, with incarnation and time.
#[derive(Default)]
pub(super) struct Stopping(BTreeMap<NodeId, (u64, Mono)>);

impl Stopping {
    /// Whether a member may stop now: it holds no last copy, or no other member could take one.
    pub(super) fn may_go(&mut self, map: &ClusterMap, node: NodeId, now: Mono) -> bool {
        let Some(member) = map.member(node) else { return true };
        self.0.retain(|_, (_, at)| now.since(*at) < GOES_WITHIN);
        let is_going =
            |other: &Member| self.0.get(&other.node).is_some_and(|(of, _)| *of == other.incarnation);
        let stays = |other: &NodeId| {
            *other != node && map.is_alive(*other) && map.member(*other).is_some_and(|other| !is_going(other))
        };
        let is_last = |held: &Assignment| held.in_sync.contains(&node) && !held.in_sync.iter().any(&stays);
        let takes = |other: &NodeId| stays(other) && map.may_hold(*other) && !map.draining.contains(other);
        let can_take = map.members.keys().any(takes);
        let may_go = !can_take || map.replication_factor < 2 || !map.assignments.iter().any(is_last);
        if may_go {
            self.0.insert(node, (member.incarnation, now));
        }
        may_go
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leader::leader_term::tests::member;
    use cluster::MapCommand;

    #[test]
    fn two_that_count_on_each_other_do_not_go_together() {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::Bootstrap { cluster_id: 1, partitions: 2, replication_factor: 2 });
        let [one, two, three, four] = [1, 2, 3, 4].map(NodeId);
        for node in [one, two, three, four] {
            map.apply(&MapCommand::Register { member: member(node) });
        }
        (map.assignments[0].in_sync, map.assignments[1].in_sync) = (vec![one, two], vec![two, three]);
        let (mut stopping, now) = (Stopping::default(), Mono::default());
        assert!(stopping.may_go(&map, one, now) && stopping.may_go(&map, one, now));
        assert!(!stopping.may_go(&map, two, now), "it has the last copy that stays");
        assert!(stopping.may_go(&map, three, now) && stopping.may_go(&map, four, now));
        assert!(stopping.may_go(&map, two, now), "there is nobody who could take it");
        let later = now + GOES_WITHIN;
        assert!(stopping.may_go(&map, two, later), "the first is still there");
        assert!(!stopping.may_go(&map, one, later));
        map.apply(&MapCommand::Register { member: Member { incarnation: 2, ..member(two) } });
        map.assignments[0].in_sync = vec![one, two];
        assert!(stopping.may_go(&map, one, later), "the other was started again");
    }
}
