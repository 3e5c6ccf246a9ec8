//! When an operation ends, and with which replies.

use super::*;
use crate::base::ReleasedBy;

const CLIENT: ReplyTo = ReplyTo { worker: 0, owner: Owner::Retry, slot: 0 };

struct UntilError;

impl Continuation for UntilError {
    fn is_decided_by(&self, reply: &[u8]) -> bool {
        reply.starts_with(b"-")
    }
}

fn begin(parts: usize) -> (Operations<UntilError>, SlabId) {
    let mut table = Operations::default();
    let key = table.begin(CLIENT, Version::Resp2, UntilError, parts);
    (table, key)
}

fn bytes(reply: &str) -> Delivery {
    Delivery::Bytes(reply.into())
}

#[track_caller]
fn check_replies(table: &mut Operations<UntilError>, key: SlabId, expected: &[&[u8]]) {
    assert_eq!(table.remove(key).expect("it runs").take_replies(), expected);
    assert!(!table.needs_timer());
}

#[test]
fn each_part_counts_once_and_after_its_commits() {
    let (mut table, key) = begin(2);
    assert!(!table.collect(key, 1, bytes("b")));
    assert!(!table.collect(key, 1, bytes("again")));
    table.gate_part(key, 0, b"a".to_vec(), 2);
    assert!(!table.collect(key, 0, Delivery::Released(ReleasedBy::Disk)));
    assert!(table.collect(key, 0, Delivery::Released(ReleasedBy::Disk)));
    check_replies(&mut table, key, &[b"a", b"b"]);
}

#[test]
fn a_deciding_reply_ends_it_without_uncommitted_replies() {
    let (mut table, key) = begin(3);
    table.gate_part(key, 0, b"a".to_vec(), 1);
    assert!(table.collect(key, 1, bytes("-no")));
    check_replies(&mut table, key, &[b"", b"-no", b""]);
    assert!(!table.collect(key, 2, bytes("late")));
}

#[test]
fn a_lost_query_is_due_again_until_its_node_restarts() {
    let (mut table, key) = begin(2);
    let targets = [1, 2].map(|node| Target::new(NodeId(node), Some(1)));
    table.address(key, targets.into(), Some(Repeat { query: Query::KeyCounts, until: Mono(1) }));
    assert_eq!(table.repeating(), [key]);
    for (part, reply) in [(0, "a"), (1, "")] {
        table.get_mut(key).expect("it runs").mark_sent(part);
        assert!(!table.collect(key, part, bytes(reply)));
    }
    let operation = table.get_mut(key).expect("it runs");
    operation.skip_failed(|_| Some(1));
    assert_eq!(operation.unsent(), [(1, NodeId(2))]);
    operation.skip_failed(|_| Some(2));
    assert!(operation.is_complete() && operation.targets[1].is_gone() && !operation.targets[0].is_gone());
    check_replies(&mut table, key, &[b"a", b""]);
}
