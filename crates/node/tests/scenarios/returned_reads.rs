//! Reads that were sent to a failed primary, and then run on their client's node.

use crate::harness::{Cluster, Setup, fails_with};
use std::time::Duration;

/// The client is disconnected if its unread replies ever pass 4 MB.
fn read_through_a_failover(value_bytes: usize) {
    let mut cluster =
        Cluster::settled(Setup { replica_reads: false, output_bytes_max: 4 << 20, ..Setup::default() });
    let mut keys = (0..1_000).map(|number| format!("k{number}"));
    let key = keys.find(|key| cluster.primary_of(key) == 2 && cluster.replicas_of(key) == [0]).unwrap();
    let client = cluster.connect(0);
    cluster.check(client, &format!("SET {key} {}", "v".repeat(value_bytes)), "OK");
    cluster.nodes[2].paused = true;
    (0..100).for_each(|_| cluster.send(client, &format!("GET {key}")));
    cluster.run(Duration::from_millis(20));
    cluster.fail_over(2);
    for _ in 0..100 {
        // Each partition that is taken over reports a change.
        (0..100).for_each(|_| cluster.nodes[0].shared.changed());
        cluster.round();
    }
    for _ in 0..100 {
        assert!(!cluster.is_closed(client));
        assert_eq!(cluster.wait(client).as_bytes().map(<[u8]>::len), Some(value_bytes));
    }
}

#[test]
fn they_are_answered_only_as_fast_as_the_client_reads() {
    read_through_a_failover(60_000);
    read_through_a_failover(500_000);
    assert!(fails_with("answer-all-deferred-reads-at-once", || read_through_a_failover(60_000)));
}
