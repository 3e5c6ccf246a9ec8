//! Two holders of one partition return after an outage.

use super::*;
use crate::leader::leader_term::tests::member;
use cluster::MapCommand;
use stdx::planted::fails_with;

const ONE: NodeId = NodeId(1);
const TWO: NodeId = NodeId(2);
const PARTITION: PartitionId = PartitionId(0);

struct Outage {
    map: ClusterMap,
    returning: Returning,
    now: Mono,
    /// The node that renews its lease.
    heard: Option<NodeId>,
}

impl Outage {
    fn new() -> Outage {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 1, 2));
        for node in [ONE, TWO] {
            map.apply(&MapCommand::Register { member: member(node) });
        }
        map.assignments[0].in_sync = vec![ONE, TWO];
        map.assignments[0].primary = Some(ONE);
        Outage { map, returning: Returning::default(), now: Mono::default(), heard: None }
    }

    fn fail_over(&mut self) {
        self.map.apply(&MapCommand::NodesDown(vec![(ONE, 1), (TWO, 1)]));
    }

    /// The node asks with a copy that ends at `last`, or without any, and registers if it may.
    fn ask(&mut self, node: NodeId, last: Option<Seq>) -> bool {
        let recovered = last.map(|_| (PARTITION, self.map.assignments[0].born)).into_iter().collect();
        let back = Member { incarnation: 2, recovered, ..member(node) };
        let heard = self.heard;
        loop {
            // No member that is out of sync has a copy.
            self.returning.accept_last_copies(node);
            match self.returning.ask(&self.map, &back, self.now, |node| Some(node) == heard) {
                Admission::After(_) => unreachable!("`ask` proposes nothing"),
                Admission::Granted(recovered) => {
                    self.map.apply(&MapCommand::Register { member: Member { recovered, ..back } });
                    return true;
                }
                Admission::Deferred { needs_positions: false, .. } => return false,
                Admission::Deferred { .. } => {
                    self.returning
                        .note_positions(&back, last.map(|last| (PARTITION, last)).into_iter().collect());
                }
            }
        }
    }

    fn in_sync(&self) -> &[NodeId] {
        &self.map.assignments[0].in_sync
    }
}

fn at(epoch: u64, counter: u64) -> Option<Seq> {
    Some(Seq { epoch: Epoch(epoch), counter })
}

#[test]
fn a_copy_is_given_up_once_another_holder_is_there() {
    let mut outage = Outage::new();
    assert!(!outage.ask(ONE, at(1, 5)), "the other may never return");
    assert!(outage.returning.has_successor(&member(ONE), outage.now));
    outage.now = outage.now + ASKS_WITHIN;
    assert!(!outage.ask(TWO, at(1, 5)), "the first asked long ago");
    assert!(outage.ask(ONE, at(1, 5)), "both are back");
    assert_eq!(outage.in_sync(), [TWO]);

    let mut outage = Outage { heard: Some(TWO), ..Outage::new() };
    assert!(outage.ask(ONE, at(1, 5)), "the other serves");
    assert!(Outage::new().ask(ONE, None), "it has nothing to give up");
}

#[test]
fn the_newest_copy_wins_in_any_order() {
    for (best, worse) in [(at(1, 9), at(1, 5)), (at(2, 6), at(1, 9)), (at(1, 1), at(0, 0)), (at(1, 9), None)]
    {
        for is_failed_over in [false, true] {
            for order in [[ONE, TWO], [TWO, ONE]] {
                let mut outage = Outage::new();
                if is_failed_over {
                    outage.fail_over();
                }
                let born = outage.map.assignments[0].born;
                for node in order.repeat(2) {
                    outage.ask(node, if node == ONE { best } else { worse });
                }
                assert_eq!(outage.in_sync(), [ONE], "{best:?} {worse:?} {is_failed_over} {order:?}");
                assert!(outage.map.members.values().all(|member| member.incarnation == 2));
                assert_eq!(outage.map.assignments[0].born, born);
            }
        }
    }
}

#[test]
fn a_renewal_of_an_ended_process_does_not_count() {
    let mut outage = Outage::new();
    assert!(!outage.ask(TWO, at(1, 5)));
    outage.heard = Some(TWO);
    assert!(!outage.ask(ONE, at(1, 9)));
}

#[test]
fn an_absent_holder_is_waited_for_longer_while_it_loads() {
    for (is_loading, limit) in [(false, LATE_START_MAX), (true, LOADING_MAX)] {
        let mut outage = Outage::new();
        outage.fail_over();
        while !outage.ask(ONE, at(1, 5)) {
            outage.now = outage.now + Duration::from_millis(500);
            if is_loading {
                outage.returning.note_loading(TWO, outage.now);
            }
        }
        assert_eq!(outage.now.since(Mono::default()), limit);
        assert_eq!(outage.in_sync(), [ONE]);
    }
}

#[test]
fn two_equal_copies_are_not_given_up_for_each_other() {
    let mut outage = Outage::new();
    outage.map.apply(&MapCommand::Register { member: member(NodeId(3)) });
    outage.map.assignments[0].in_sync.push(NodeId(3));
    let committed = outage.map.clone();
    assert!(!outage.ask(ONE, at(1, 9)));
    assert!(outage.ask(TWO, at(1, 9)));
    outage.map = committed;
    assert!(!outage.ask(ONE, at(1, 9)), "only the third copy would be left, and its disk may be lost");
}

#[test]
fn a_partition_that_an_old_directory_lacks_is_looked_for_elsewhere() {
    let mut map = Outage::new().map;
    map.assignments[0].in_sync = vec![ONE];
    let with_other_data = Member { recovered: vec![(PartitionId(1), Epoch(1))], ..member(ONE) };
    assert_eq!(last_copies(&map, &with_other_data), [PARTITION]);
    assert_eq!(last_copies(&map, &member(ONE)), [], "it has lost everything");
}

#[test]
fn planted_bugs_are_caught() {
    assert!(fails_with("trust-the-shorter-log", the_newest_copy_wins_in_any_order));
}

#[test]
fn nothing_goes_back_behind_a_node_that_has_just_registered() {
    let mut outage = Outage::new();
    let recovered = vec![(PARTITION, outage.map.assignments[0].born)];
    let second = Member { incarnation: 2, recovered, ..member(TWO) };
    assert!(!outage.ask(TWO, at(1, 5)));
    let end = LogEnd {
        sealed: 10,
        settled: 0,
        newest: 20,
        is_whole: false,
        last_transaction: 20,
        has_kept_power: true,
    };
    outage.returning.note_log_end(TWO, Some(end));
    outage.now = outage.now + LATE_START_MAX;
    assert!(!outage.ask(TWO, at(1, 5)));
    let verdict =
        |outage: &mut Outage| outage.returning.await_rewind(&outage.map, &second, outage.now, |_| false);
    assert!(matches!(verdict(&mut outage), Some(Admission::After(_))), "the first node is not back");
    assert!(outage.ask(ONE, at(1, 5)));
    // As if it had continued with another partition.
    outage.map.assignments[0].in_sync = vec![ONE, TWO];
    assert_eq!(verdict(&mut outage), None);
}
