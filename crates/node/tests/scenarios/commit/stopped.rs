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
            TransactionRecord::new(participants, Some(b"")).encode(&mut record);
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

#[test]
fn an_effect_that_the_store_refuses_is_neither_acknowledged_nor_replicated() {
    for request in [
        "BF.RESERVE @ 0.01 100",
        "BF.MADD @ a b",
        "EVAL redis.pcall('BF.ADD',KEYS[1],'a') 1 @",
        "EVAL redis.call('SET',KEYS[2],1)redis.call('BF.ADD',KEYS[1],'a') 2 @ %",
    ] {
        let (mut cluster, key, replica) = with_key(Setup { keeps: true, ..Setup::default() });
        let (client, other) = (cluster.connect(0), cluster.key_on(replica, "other"));
        let filter = format!("{{{key}}}filter");
        cluster.check(client, &format!("SET {key} kept"), "OK");
        stdx::planted::plant(Some("refuse-a-new-filter"));
        let reply = cluster.call(client, &request.replace('@', &filter).replace('%', &other));
        stdx::planted::plant(None);
        assert!(["INDOUBT", "TRYAGAIN"].contains(&code(&reply).as_str()), "{request}: {reply:?}");
        assert!(!cluster.nodes[0].book.as_ref().expect("it keeps").mentions(&filter), "{request}");
        cluster.control.coordinates = true;
        cluster.until("the replica takes over", |cluster| cluster.primary_of(&key) == replica);
        cluster.check(client, &format!("EXISTS {filter} {other}"), "(0)");
        cluster.check(client, &format!("GET {key}"), "\"kept\"");
    }
}
