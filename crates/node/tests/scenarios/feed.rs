//! The stream of a Redis replica, through a failover and the moves after it.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, fails_with};
use std::collections::BTreeMap;
use std::time::Duration;

fn transfer(cluster: &mut Cluster, clients: &[ClientId]) {
    for round in 1..30 {
        for (at, client) in clients.iter().enumerate() {
            let lines =
                format!("MULTI;DECRBY a{} {round};INCRBY a{} {round};EXEC", (round + at) % 9, round * at % 9);
            lines.split(';').for_each(|line| cluster.send(*client, line));
        }
        for client in clients {
            assert!(text(&[(); 4].map(|()| cluster.wait(*client))[3]).starts_with('['));
        }
        cluster.run(Duration::from_millis(round as u64 % 7));
    }
}

fn follow(seed: u64) {
    let cluster = &mut Cluster::settled(Setup { seed, ..Setup::default() });
    let replica = cluster.connect(0);
    cluster.check(replica, "REPLCONF capa eof", "OK");
    cluster.take_bytes(replica);
    cluster.send(replica, "PSYNC ? -1");
    cluster.run(Duration::from_millis(300));
    assert!(cluster.take_bytes(replica).trim_ascii_start().starts_with(b"+FULLRESYNC"));
    let clients = [0, 0, 1, 1].map(|node| cluster.connect(node));
    // With an even seed it is still loading, so all must come from the backlogs of new copies.
    if seed % 2 == 1 {
        cluster.send(replica, "REPLCONF ACK 0");
    }
    transfer(cluster, &clients);
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    transfer(cluster, &clients);
    cluster.nodes[2].paused = false;
    (cluster.control.plans, cluster.control.coordinates) = (true, true);
    cluster.take_back(2);
    transfer(cluster, &clients);
    cluster.until_settled();
    cluster.send(replica, "REPLCONF ACK 0");
    cluster.run(Duration::from_millis(500));

    let (stream, mut accounts) = (cluster.take_bytes(replica), BTreeMap::new());
    let mut rest = &stream[..];
    while let Some((command, len)) = protocol::decode(rest).unwrap() {
        match text(&command).replace(['[', ']', '"'], "").split(' ').collect::<Vec<_>>()[..] {
            ["SET", key, value] => _ = accounts.insert(key.to_owned(), value.parse::<i64>().unwrap()),
            ["EXEC"] => assert_eq!(accounts.values().sum::<i64>(), 0, "seed {seed}"),
            _ => {}
        }
        rest = &rest[len..];
    }
    assert_eq!(accounts.len(), 9);
    accounts
        .iter()
        .for_each(|(key, value)| cluster.check(clients[0], &format!("GET {key}"), &format!("\"{value}\"")));
    cluster.send(replica, &format!("REPLCONF ACK {}", stream.len()));
    cluster.until("the backlogs are empty", |it| {
        it.nodes.iter().all(|node| node.shared.site_info().backlog_bytes == 0)
    });
}

#[test]
fn a_replica_gets_every_transaction_once_and_whole() {
    (0..6).for_each(follow);
    assert!(fails_with("feed-a-transaction-in-pieces", || (0..6).for_each(follow)));
}
