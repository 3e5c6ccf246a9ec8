//! A broken invariant stops its partition, and does not reach other copies.

use super::{A_WHILE, with_key};
use crate::harness::client::code;
use crate::harness::{Cluster, Setup, id};
use cluster::map::PartitionOp;
use effect::{Effect, RecordBuilder, TransactionRecord};

/// Overwrites a transaction's record in the memory of one node, in the partition of `key`.
fn damage(cluster: &Cluster, node: usize, key: &str, record: &Effect<'_>) {
    let mut effects = RecordBuilder::new();
    effects.push(record);
    let shared = &cluster.nodes[node].shared;
    assert!(shared.restore(cluster.partition_of(key), effects.bytes(), cluster.clock.wall()));
}

#[test]
fn a_new_primary_with_a_corrupt_record_stops_that_partition_and_replicates_nothing() {
    for has_header in [false, true] {
        let (mut cluster, key, replica) = with_key(Setup { keeps: true, ..Setup::default() });
        let (client, other) = (cluster.connect(0), cluster.key_on(replica, "other"));
        cluster.check(client, &format!("SET {key} kept"), "OK");
        let mut record = Vec::new();
        if has_header {
            let participants = vec![cluster.partition_of(&key)];
            TransactionRecord { participants, prepared: Some(b"") }.encode(&mut record);
        }
        record.extend_from_slice(b"\xffrubbish");
        damage(&cluster, replica, &key, &Effect::Transaction { id: [7; 16], record: &record });
        cluster.change(&key, PartitionOp::HandOver { to: id(replica) });
        cluster.run(A_WHILE);
        assert_eq!(code(&cluster.call(client, &format!("SET {key} new"))), "CLUSTERDOWN");
        cluster.check(client, &format!("SET {other} served"), "OK");
        assert!(!cluster.nodes[0].book.as_ref().expect("it keeps").mentions("rubbish"));
        cluster.change(&key, PartitionOp::HandOver { to: id(0) });
        cluster.check(client, &format!("GET {key}"), "\"kept\"");
    }
}

#[test]
fn a_primary_that_cannot_commit_leaves_the_transaction_to_its_replica_and_is_synced_anew() {
    let (mut cluster, key, replica) = with_key(Setup { keeps: true, ..Setup::default() });
    let (client, other) = (cluster.connect(0), cluster.key_on(replica, "other"));
    cluster.check(client, &format!("MGET {key} {other}"), "[nil nil]");
    cluster.send(client, &format!("MSET {key} 1 {other} 1"));
    let prepared =
        |cluster: &Cluster| cluster.nodes[0].book.as_ref()?.last_transaction(cluster.partition_of(&key));
    cluster.until("node 0 prepares", |cluster| prepared(cluster).is_some());
    let transaction = prepared(&cluster).expect("it has prepared");
    damage(&cluster, 0, &key, &Effect::Transaction { id: transaction, record: b"\xff" });
    assert_eq!(code(&cluster.wait(client)), "");
    cluster.control.coordinates = true;
    cluster.until("the replica takes over", |cluster| cluster.primary_of(&key) == replica);
    cluster.control.plans = true;
    cluster.until_settled();
    assert_eq!(cluster.primary_of(&key), 0);
    cluster.check(client, &format!("MGET {key} {other}"), "[\"1\" \"1\"]");
}
