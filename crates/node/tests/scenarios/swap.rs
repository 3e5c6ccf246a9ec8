//! SWAPDB exchanges two labels, and everything that knew the keys by the old ones follows.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use node::stats::Counter;
use std::time::Duration;
use store::eviction::Policy;

const LIMIT: u64 = 1_000_000;

fn write(cluster: &mut Cluster, client: ClientId, numbers: std::ops::Range<u64>) {
    let value = "v".repeat(500);
    numbers.for_each(|number| cluster.check(client, &format!("SET key{number} {value}"), "OK"));
}

fn total(cluster: &Cluster, counter: Counter) -> u64 {
    cluster.nodes.iter().map(|node| node.shared.stats().total(counter)).sum()
}

#[test]
fn a_nearly_full_cache_loses_no_key_and_later_evicts_the_swapped_ones() {
    let limited = Some((0, LIMIT, Policy::parse("allkeys-lru").expect("one of ours")));
    let mut cluster = Cluster::settled(Setup { limited, others_limit: LIMIT, ..Setup::default() });
    let client = cluster.connect(0);
    write(&mut cluster, client, 0..2_200);
    let fullest = |cluster: &Cluster| cluster.nodes.iter().map(|node| node.shared.data_bytes()).max();
    let before = fullest(&cluster);
    assert!(before > Some(LIMIT * 8 / 10), "{before:?}");
    cluster.check(client, "SWAPDB 5 0", "OK");
    cluster.check(client, "DBSIZE", "(0)");
    cluster.check(client, "SELECT 5", "OK");
    cluster.check(client, "DBSIZE", "(2200)");
    assert_eq!((fullest(&cluster), total(&cluster, Counter::Evicted)), (before, 0));

    cluster.check(client, "SELECT 0", "OK");
    write(&mut cluster, client, 0..6_000);
    cluster.check(client, "SELECT 5", "OK");
    cluster.check(client, "DBSIZE", "(0)");
}

#[test]
fn blocked_clients_and_watches_see_both_databases() {
    let mut cluster = Cluster::settled(Setup::default());
    let [writer, blocked, watcher] = [0, 1, 2].map(|node| cluster.connect(node));
    cluster.check(writer, "RPUSH list a b", "(2)");
    cluster.check(blocked, "SELECT 1", "OK");
    cluster.send(blocked, "BLPOP list 0");
    cluster.check(watcher, "WATCH list", "OK");
    cluster.run(Duration::from_millis(20));
    cluster.check(writer, "SWAPDB 0 1", "OK");
    assert_eq!(text(&cluster.wait(blocked)), r#"["list" "a"]"#);
    cluster.check(writer, "SWAPDB 1 0", "OK");
    cluster.check(watcher, "MULTI", "OK");
    cluster.check(watcher, "EXEC", "nil");
    cluster.check(writer, "LRANGE list 0 -1", r#"["b"]"#);
}

#[test]
fn a_redis_replica_gets_the_swap_between_the_writes_around_it() {
    let cluster = &mut Cluster::settled(Setup::default());
    let [replica, client] = [0, 1].map(|node| cluster.connect(node));
    cluster.check(replica, "REPLCONF capa eof", "OK");
    cluster.take_bytes(replica);
    cluster.send(replica, "PSYNC ? -1");
    cluster.run(Duration::from_millis(300));
    cluster.send(replica, "REPLCONF ACK 0");
    cluster.run(Duration::from_millis(300));
    cluster.take_bytes(replica);
    for line in ["MULTI", "SET a 1", "SWAPDB 2 0", "SET a 2", "EXEC"] {
        cluster.call(client, line);
    }
    cluster.run(Duration::from_millis(300));
    let (stream, mut commands) = (cluster.take_bytes(replica), Vec::new());
    let mut rest = &stream[..];
    while let Some((command, len)) = protocol::decode(rest).unwrap() {
        commands.push(text(&command).replace(['[', ']', '"'], ""));
        rest = &rest[len..];
    }
    commands.retain(|command| command != "PING");
    assert_eq!(commands, ["MULTI", "SELECT 0", "SET a 1", "SWAPDB 0 2", "SET a 2", "EXEC"]);
}
