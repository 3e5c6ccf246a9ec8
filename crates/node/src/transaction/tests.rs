//! The commit protocol, message by message.

mod nodes;

use self::nodes::Nodes;
use super::coordinator::Decision;
use super::message::Refused;
use super::votes::{Resolution, resolve};
use std::time::Duration;
use stdx::planted::guards_against;

const WRITES: &[&str] = &["SET a 1", "SET b 2"];
const READS: &[&str] = &["GET a", "GET b"];
const PREPARED: Decision = Decision::Commit { is_prepared: true };
const LOST: Vec<u8> = Vec::new();

#[test]
fn prepared_keys_stay_locked_until_their_commit() {
    guards_against(
        &["release-before-commit", "run-a-command-through-locks", "abort-a-prepare-alone"],
        || {
            let nodes = Nodes::new(false);
            let mut writer = nodes.begin(1, WRITES);
            assert_eq!(writer.round(true), PREPARED);
            writer.commit(0);
            writer.abort(1, true);
            assert_eq!(nodes.values(), ["1", "locked"]);
            writer.commit(1);
            assert_eq!(nodes.values(), ["1", "2"]);
        },
    );
}

#[test]
fn an_open_attempt_is_in_no_copy_and_an_aborted_one_leaves_nothing() {
    guards_against(&["abort-without-undo", "copy-what-is-not-committed"], || {
        let nodes = Nodes::new(false);
        let copy = || nodes.0[1].copy_partition(stdx::PartitionId::of_key(b"a", 4)).unwrap();
        let (before, mut writer) = (copy(), nodes.begin(1, WRITES));
        assert_eq!(writer.round(false), Decision::Plan);
        assert_eq!(copy(), before);
        (0..2).for_each(|at| writer.abort(at, false));
        assert_eq!(nodes.values(), ["nil", "nil"]);
    });
}

#[test]
fn two_replicated_partitions_of_one_node_prepare_and_await_their_replicas() {
    guards_against(&["commit-without-prepare", "acknowledge-an-unconfirmed-prepare"], || {
        let nodes = Nodes::new(true);
        let mut writer = nodes.begin(1, &["SET b 1", "SET c 2"]);
        assert_eq!((writer.round(true), writer.gates), (PREPARED, 2));
    });
}

#[test]
fn participants_commit_what_all_have_prepared_without_the_coordinator() {
    guards_against(
        &["abort-what-is-in-doubt", "commit-without-all-votes", "forget-the-outcome-at-once"],
        || {
            let nodes = Nodes::new(false);
            let mut writer = nodes.begin(1, WRITES);
            writer.send(true);
            let [first, _] = [0, 1].map(|at| writer.deliver(at).unwrap());
            assert_eq!(writer.receive(&[first, LOST]), Decision::Abandon);
            assert_eq!(resolve(true, &[writer.vote(0), LOST]), Resolution::AskAgain);
            for at in 0..2 {
                let votes = [writer.vote(0), writer.vote(1)];
                assert_eq!(
                    [resolve(true, &votes), resolve(false, &votes)],
                    [Resolution::Commit, Resolution::AskAgain]
                );
                writer.commit(at);
            }
            assert_eq!(resolve(false, &[writer.vote(0), writer.vote(1)]), Resolution::Forget);
            assert_eq!(nodes.values(), ["1", "2"]);
        },
    );
}

#[test]
fn a_step_that_arrives_after_the_vote_is_refused() {
    guards_against(&["prepare-behind-the-fence"], || {
        let nodes = Nodes::new(false);
        let mut writer = nodes.begin(1, WRITES);
        writer.send(true);
        let first = writer.deliver(0).unwrap();
        assert_eq!(resolve(true, &[writer.vote(0), writer.vote(1)]), Resolution::Abort);
        let late = writer.deliver(1).unwrap();
        assert_eq!(writer.receive(&[first, late]), Decision::Abort(Refused::Unavailable));
    });
}

#[test]
fn of_two_readers_that_write_the_older_waits_and_the_younger_restarts() {
    guards_against(&["share-an-exclusive-lock"], || {
        let nodes = Nodes::new(false);
        let [mut older, mut younger] = [1, 2].map(|age| {
            let mut transaction = nodes.begin(age, &["GET a"]);
            assert_eq!(transaction.round(false), Decision::Plan);
            transaction.plan(&format!("SET a {age}"));
            transaction
        });
        older.send(true);
        assert_eq!(older.deliver(0), None);
        assert!(matches!(younger.round(true), Decision::Abort(Refused::Conflict(_))));
        younger.abort(0, false);
        let response = older.deliver(0).unwrap();
        assert_eq!(older.receive(&[response]), Decision::Commit { is_prepared: false });
        assert_eq!(nodes.values(), ["1", "nil"]);
    });
}

#[test]
fn a_reader_keeps_each_lock_until_it_has_all() {
    guards_against(&["skip-validation"], || {
        let nodes = Nodes::new(false);
        let mut reader = nodes.begin(1, READS);
        reader.send(true);
        reader.deliver(0).unwrap();
        assert!(matches!(nodes.begin(2, WRITES).round(true), Decision::Abort(Refused::Conflict(_))));
    });
}

#[test]
fn a_read_without_locks_counts_only_on_quiet_keys() {
    guards_against(&["read-through-locks", "trust-an-unlocked-read"], || {
        let nodes = Nodes::new(false);
        let read = || {
            let mut reader = nodes.begin(2, READS);
            reader.coordinator.is_unlocked = true;
            reader.round(true)
        };
        // Times of changes are kept from the first such read on.
        read();
        nodes.pass(Duration::from_millis(100));
        assert_eq!(read(), Decision::Plan);
        let mut writer = nodes.begin(1, WRITES);
        writer.round(true);
        nodes.pass(Duration::from_millis(100));
        assert_eq!(read(), Decision::Abort(Refused::NeedsLocks));
        (0..2).for_each(|at| writer.commit(at));
        assert_eq!(read(), Decision::Abort(Refused::NeedsLocks));
    });
}
