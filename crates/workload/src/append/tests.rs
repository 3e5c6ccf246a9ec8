//! Every anomaly of the list-append checker, each on a history that has it and on one that nearly does.

use crate::Anomaly;
use crate::operation::handmade::history;
use crate::violation::Anomaly::*;

/// `R k` stands for a read of the list `k`, and `A k` for an append to it.
fn check(operations: &[&str], expected: &[Anomaly]) -> String {
    let spell = |text: &&str| {
        text.replace("R x", "LRANGE x 0 -1").replace("R y", "LRANGE y 0 -1").replace(" A ", " RPUSH ")
    };
    let operations: Vec<String> = operations.iter().map(spell).collect();
    let violations = super::check(&history(&operations.iter().map(String::as_str).collect::<Vec<_>>()));
    let found: Vec<Anomaly> = violations.iter().map(|violation| violation.anomaly).collect();
    assert_eq!(found, expected, "{operations:#?}\n{violations:#?}");
    violations.into_iter().map(|violation| violation.witness).collect()
}

#[test]
fn a_write_cycle_is_found() {
    let first = "1 5 A x 1 -> :1; A y 2 -> :2";
    let witness = check(&[first, "1 5 A x 3 -> :2; A y 4 -> :1", "6 7 R x -> [1 3]; R y -> [4 2]"], &[Cycle]);
    assert_eq!(witness.matches("ww:").count(), 2, "{witness}");
    check(
        &["1 5 A x 1 -> :1; A y 2 -> :1", "1 5 A x 3 -> :2; A y 4 -> :2", "6 7 R x -> [1 3]; R y -> [2 4]"],
        &[],
    );
}

#[test]
fn circular_information_flow_is_found() {
    let witness = check(&["1 5 A x 1 -> :1; R y -> [2]", "1 5 A y 2 -> :1; R x -> [1]"], &[Cycle]);
    assert_eq!(witness.matches("wr:").count(), 2, "{witness}");
}

#[test]
fn read_skew_and_write_skew_are_found() {
    let both = "1 5 A x 1 -> :1; A y 2 -> :1";
    let last = "6 7 R x -> [1]; R y -> [2]";
    let witness = check(&[both, "2 3 R x -> [1]; R y -> []", last], &[Cycle]);
    assert!(witness.contains("wr:") && witness.contains("rw:"), "{witness}");
    check(&[both, "2 3 R x -> []; R y -> []", last], &[]);
    // No read shows these appends.
    let witness = check(&["1 5 R x -> []; A y 2 -> :1", "1 5 R y -> []; A x 1 -> :1"], &[Cycle]);
    assert_eq!(witness.matches("rw:").count(), 2, "{witness}");
}

#[test]
fn a_stale_read_is_a_cycle_through_real_time() {
    let witness = check(&["1 2 A x 1 -> :1", "3 4 R x -> []", "5 6 R x -> [1]"], &[Cycle]);
    assert!(witness.contains("real time"), "{witness}");
    check(&["1 3 A x 1 -> :1", "3 4 R x -> []", "5 6 R x -> [1]"], &[]);
}

#[test]
fn a_transaction_in_doubt_happens_late_or_never_but_wholly() {
    let in_doubt = "1 ? A x 1; A y 2";
    let nothing = "3 4 R x -> []; R y -> []";
    check(&[in_doubt, nothing], &[]);
    check(&[in_doubt, nothing, "8 9 R x -> [1]; R y -> [2]"], &[]);
    check(&[in_doubt, nothing, "8 9 R x -> [1]; R y -> []"], &[HalfApplied]);
    check(&[in_doubt, "3 4 R x -> [1]", "8 9 R y -> []"], &[HalfApplied]);
    check(&[in_doubt, "3 4 R y -> []", "8 9 R x -> [1]"], &[]);
}

#[test]
fn watched_reads_count_only_if_the_transaction_took_effect() {
    let (watching, other) = ("1 ? R x -> []; A x 1", "2 3 A x 2 -> :1");
    check(&[watching, other, "8 9 R x -> [2]"], &[]);
    check(&[watching, other, "8 9 R x -> [2 1]"], &[Cycle]);
}

#[test]
fn anomalies_of_one_list_are_found() {
    check(&["1 2 A x 1 -> :1", "3 4 R x -> []"], &[LostAppend]);
    check(&["1 refused A x 1", "3 4 R x -> [1]"], &[AbortedRead]);
    check(&["1 5 A x 1 -> :1; A x 2 -> :2", "3 4 R x -> [1]", "6 7 R x -> [1 2]"], &[IntermediateRead]);
    check(&["1 ? A x 1", "3 4 R x -> [1 1]"], &[Duplicate]);
    check(&["1 ? A y 1", "3 4 R x -> [1]"], &[UnknownElement]);
    check(&["1 ? A x 1", "1 ? A x 2", "3 4 R x -> [1 2]", "3 4 R x -> [2 1]"], &[IncompatibleOrder]);
    check(&["1 2 A x 1 -> :2", "3 4 R x -> [1]"], &[IncompatibleOrder]);
    check(&["1 2 A x 1 -> :1; R x -> []"], &[Internal]);
    check(&["1 2 R x -> [1]; A x 1 -> :1"], &[Internal]);
    check(&["1 2 R x -> -WRONGTYPE"], &[UnexpectedReply]);
}
