//! Rule 11: without a quorum commands are refused at once; stale reads are served only if enabled.

use crate::harness::client::{code, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// A cluster with `key` set whose nodes have all lost the Raft group, and given their leases up.
fn without_quorum(stale_reads: bool, seed: u64) -> (Cluster, String) {
    let mut cluster = Cluster::settled(Setup { seed, stale_reads, ..Setup::default() });
    let key = cluster.key_on(0, "k");
    let client = cluster.connect(0);
    cluster.check(client, &format!("SET {key} old"), "OK");
    cluster.nodes.iter_mut().for_each(|node| node.isolated = true);
    cluster.run(Duration::from_millis(1_100));
    cluster.nodes.iter().for_each(|node| node.shared.set_cut_off(true));
    (cluster, key)
}

#[test]
fn rule_11_without_a_quorum_every_node_refuses_at_once() {
    let (mut cluster, key) = without_quorum(false, 1);
    for asked in 0..3 {
        let client = cluster.connect(asked);
        let commands =
            ["GET K", "SET K new", "MGET K other", "DEL K", "EVAL return(1) 1 K", "BLPOP list 0", "DBSIZE"];
        for command in commands {
            let before = cluster.now();
            let reply = cluster.call(client, &command.replace('K', &key));
            assert_eq!(code(&reply), "CLUSTERDOWN", "{command} at node {asked}");
            let took = cluster.now().since(before);
            assert!(took < Duration::from_millis(100), "{command} at node {asked} took {took:?}");
        }
    }
    // A quorum again: what is asked now is answered, and nothing that was refused has happened.
    cluster.nodes.iter_mut().for_each(|node| node.isolated = false);
    cluster.run(Duration::from_millis(300));
    cluster.nodes.iter().for_each(|node| node.shared.set_cut_off(false));
    let client = cluster.connect(1);
    cluster.check(client, &format!("GET {key}"), "\"old\"");
}

#[test]
fn rule_11_every_node_answers_stale_reads_if_enabled() {
    for seed in 0..10 {
        let (mut cluster, key) = without_quorum(true, seed);
        for asked in 0..3 {
            let client = cluster.connect(asked);
            assert_eq!(text(&cluster.call(client, &format!("GET {key}"))), "\"old\"", "node {asked}");
            assert_eq!(text(&cluster.call(client, &format!("EXISTS {key}"))), "(1)", "node {asked}");
            for command in ["SET K new", "GETEX K EX 9", "EVAL return(1) 1 K", "DBSIZE"] {
                let reply = cluster.call(client, &command.replace('K', &key));
                assert_eq!(code(&reply), "CLUSTERDOWN", "{command} at node {asked}");
            }
        }
        // The primary is gone for good: its replica has a copy still.
        cluster.nodes[0].paused = true;
        let replica = cluster.replicas_of(&key)[0];
        let client = cluster.connect(replica);
        assert_eq!(text(&cluster.call(client, &format!("GET {key}"))), "\"old\"");
        let info = text(&cluster.call(client, "INFO hypercache"));
        assert!(info.contains("quorum:lost") && !info.contains("stale_reads:0"), "{info}");
    }
}

#[test]
fn a_node_that_stays_cut_off_closes_the_clients_that_need_the_cluster() {
    for stale_reads in [false, true] {
        let (mut cluster, _) = without_quorum(stale_reads, 1);
        let clients =
            ["GET k", "SET k v", "EVAL return(1) 1 k", "SUBSCRIBE news", "INFO", "PING"].map(|command| {
                let client = cluster.connect(0);
                cluster.call(client, command);
                client
            });
        assert_eq!(clients.map(|it| cluster.is_closed(it)), [false; 6]);
        cluster.run(Duration::from_secs(8));
        let closes = !stale_reads;
        assert_eq!(clients.map(|it| cluster.is_closed(it)), [closes, closes, closes, closes, false, false]);
    }
}
