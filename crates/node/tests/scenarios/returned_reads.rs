//! Reads that were sent to a failed primary, and then run on their client's node.

use crate::harness::{Cluster, Setup, fails_with};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A key that node 0 takes over when node 2 fails.
fn inherited_key(cluster: &Cluster) -> String {
    let mut keys = (0..1_000).map(|number| format!("k{number}"));
    keys.find(|key| cluster.primary_of(key) == 2 && cluster.replicas_of(key) == [0]).unwrap()
}

/// The client is disconnected if its unread replies ever pass 4 MB.
fn read_through_a_failover(value_bytes: usize) {
    let mut cluster =
        Cluster::settled(Setup { replica_reads: false, output_bytes_max: 4 << 20, ..Setup::default() });
    let key = inherited_key(&cluster);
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

/// Large replies throttle the client, and its last read then waits for a paused node.
fn leave_while_throttled() {
    let mut cluster = Cluster::settled(Setup { replica_reads: false, workers: 1, ..Setup::default() });
    let (key, client) = (inherited_key(&cluster), cluster.connect(0));
    let mut keys = (0..1_000).map(|number| format!("k{number}"));
    let far = keys.find(|key| cluster.primary_of(key) == 2 && cluster.replicas_of(key) == [1]).unwrap();
    cluster.check(client, &format!("SET {key} {}", "v".repeat(500_000)), "OK");
    cluster.nodes[2].paused = true;
    for key in [&key, &key, &far] {
        cluster.send(client, &format!("GET {key}"));
    }
    cluster.run(Duration::from_millis(20));
    cluster.fail_over(2);
    cluster.nodes[1].paused = true;
    cluster.wait(client);
    cluster.send(client, &format!("SET {key} last"));
    cluster.until("the write has arrived", |cluster| cluster.has_arrived(client));
    cluster.close(client);
    cluster.run(Duration::from_millis(100));
    assert!(!cluster.nodes[0].workers[0].has_unfinished(), "the worker cannot sleep");

    cluster.nodes[1].paused = false;
    cluster.run(Duration::from_millis(200));
    let other = cluster.connect(0);
    assert_eq!(cluster.call(other, &format!("STRLEN {key}")).as_integer(), Some(4));
}

#[test]
fn a_client_that_has_left_lets_its_worker_sleep_and_its_commands_still_run() {
    leave_while_throttled();
    assert!(fails_with("resume-a-departed-client-in-every-turn", leave_while_throttled));
}

fn many_clients_read_without_room() {
    const VALUE_BYTES: usize = 500_000;
    let mut cluster = Cluster::settled(Setup {
        replica_reads: false,
        workers: 1,
        transit_bytes_max: 1 << 20,
        ..Setup::default()
    });
    let key = inherited_key(&cluster);
    let mut clients: Vec<_> = (0..60).map(|_| cluster.connect(0)).collect();
    cluster.check(clients[0], &format!("SET {key} {}", "v".repeat(VALUE_BYTES)), "OK");
    cluster.nodes[2].paused = true;
    for client in &clients {
        cluster.send(*client, &format!("GET {key}"));
    }
    cluster.run(Duration::from_millis(20));
    cluster.fail_over(2);
    cluster.until("all are answered", |cluster| {
        // What stays allocated comes to count as overhead.
        cluster.nodes[0].allocated.fetch_add(1 << 30, Relaxed);
        let waiting = clients.len();
        clients.retain(|client| {
            let reply = cluster.reply(*client);
            reply.inspect(|reply| assert_eq!(reply.as_bytes().map(<[u8]>::len), Some(VALUE_BYTES))).is_none()
        });
        // A worker has up to three turns in a round.
        assert!(waiting - clients.len() <= 3, "{} replies at once", waiting - clients.len());
        clients.is_empty()
    });
}

#[test]
fn their_clients_take_turns_while_memory_is_short() {
    many_clients_read_without_room();
    assert!(fails_with("answer-deferred-reads-without-room", many_clients_read_without_room));
}
