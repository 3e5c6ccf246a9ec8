//! WAIT and WAITAOF, for writes that ran on other nodes.

use super::{MOMENT, ask, block, multi, start};
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use node::Journal;

/// The replies to a command that asks for nothing: on its own, in a MULTI, and in a script.
fn without_waiting(cluster: &mut Cluster, client: ClientId, command: &str) -> [String; 3] {
    let (alone, all) = (ask(cluster, client, command), multi(cluster, client, &[command]));
    let in_script = ask(cluster, client, &format!("EVAL return(redis.call(unpack(ARGV))) 0 {command}"));
    [alone, all[1..all.len() - 1].to_owned(), in_script]
}

#[test]
fn connected_slaves_is_the_most_that_a_wait_gets() {
    for (copies, waits_for_in_sync) in [(2, true), (2, false), (3, true)] {
        let (mut cluster, [a, ..]) =
            start(Setup { copies, waits_for_in_sync, partitions: 64, ..Setup::default() });
        let (replicas, info) = (copies - 1, ask(&mut cluster, a, "INFO replication"));
        assert!(info.contains(&format!("connected_slaves:{replicas}\r\n")) && info.contains("slave1:"));
        cluster.check(a, "SET k v", "OK");
        cluster.check(a, &format!("WAIT {replicas} 0"), &format!("({replicas})"));
        block(&mut cluster, a, &format!("WAIT {copies} 200"));
        assert_eq!(text(&cluster.wait(a)), format!("({replicas})"));
    }
}

#[test]
fn a_wait_that_does_not_block_sees_the_lag_of_other_nodes() {
    let (mut cluster, clients) = start(Setup { waits_for_in_sync: false, ..Setup::default() });
    let key = cluster.key_on(0, "k");
    let replica = cluster.replicas_of(&key)[0];
    let client = clients[3 - replica];
    cluster.net.stall(0, replica, true);
    cluster.check(client, &format!("SET {key} v"), "OK");
    assert_eq!(without_waiting(&mut cluster, client, "WAIT 0 0"), ["(0)"; 3]);
    assert_eq!(multi(&mut cluster, client, &["WAIT 1 0"]), "[(0)]");
    cluster.net.stall(0, replica, false);
    cluster.run(MOMENT);
    assert_eq!(without_waiting(&mut cluster, client, "WAIT 0 0")[..2], ["(1)"; 2]);
}

#[test]
fn with_acks_insync_the_replies_have_confirmed_the_replicas() {
    let (mut cluster, [a, ..]) = start(Setup::default());
    cluster.check(a, "SET k v", "OK");
    assert_eq!(without_waiting(&mut cluster, a, "WAIT 0 0"), ["(1)"; 3]);
}

#[test]
fn a_missing_copy_is_waited_for() {
    let (mut cluster, [a, ..]) = start(Setup::default());
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    cluster.run(MOMENT);
    block(&mut cluster, a, "WAIT 1 0");
    (cluster.control.plans, cluster.control.coordinates) = (true, true);
    assert_eq!(text(&cluster.wait(a)), "(1)");
}

#[test]
fn with_acks_primary_a_forwarded_write_counts_once_its_replica_has_it() {
    for primary_fails in [false, true] {
        let (mut cluster, clients) = start(Setup { waits_for_in_sync: false, ..Setup::default() });
        let key = cluster.key_on(0, "k");
        let replica = cluster.replicas_of(&key)[0];
        let client = clients[3 - replica];
        cluster.net.stall(0, replica, true);
        cluster.check(client, &format!("SET {key} v"), "OK");
        cluster.check(client, "WAIT 1 50", "(0)");
        block(&mut cluster, client, "WAIT 1 0");
        if primary_fails {
            cluster.nodes[0].paused = true;
            cluster.fail_over(0);
        }
        cluster.net.stall(0, replica, false);
        assert_eq!(cluster.wait(client).as_integer(), Some(i64::from(!primary_fails)));
    }
}

#[test]
fn waitaof_waits_for_the_log_that_has_the_write() {
    let sync = |cluster: &Cluster, node: usize| {
        let node = &cluster.nodes[node];
        node.shared.journal_is_durable(node.book.as_ref().expect("it keeps one").position());
    };
    for waits_for_in_sync in [true, false] {
        let (mut cluster, [a, ..]) =
            start(Setup { keeps: true, waits_for_in_sync, partitions: 64, ..Setup::default() });
        cluster.check(a, &format!("SET {} v", cluster.key_on(1, "k")), "OK");
        cluster.run(MOMENT);
        [0, 2].into_iter().for_each(|node| sync(&cluster, node));
        cluster.check(a, "WAITAOF 1 0 50", "[(0) (0)]");
        assert_eq!(without_waiting(&mut cluster, a, "WAITAOF 0 0 0"), ["[(0) (0)]"; 3]);
        block(&mut cluster, a, "WAITAOF 1 1 0");
        cluster.run(cluster.setup.forward_timeout);
        sync(&cluster, 1);
        assert_eq!(text(&cluster.wait(a)), "[(1) (1)]");
        assert_eq!(without_waiting(&mut cluster, a, "WAITAOF 0 0 0")[..2], ["[(1) (0)]"; 2]);
    }
}
