//! Many clients want the same keys of several nodes at once.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, id};
use cluster::map::PartitionOp;
use std::time::Duration;

#[test]
fn scripts_that_wait_long_in_line_all_run() {
    queue_up_scripts();
    assert!(crate::harness::fails_with("time-out-in-a-moving-line", queue_up_scripts));
}

/// After RANDOMKEY, each call waits for its reply.
fn queue_up_scripts() {
    let mut cluster =
        Cluster::settled(Setup { forward_timeout: Duration::from_millis(400), ..Setup::default() });
    let keys: Vec<String> = (0..3).map(|node| cluster.key_on(node, "counter")).collect();
    let script = b"redis.call('select', 1) redis.call('randomkey') redis.call('select', 0) for i = 1, 20 do for j = 1, 3 do redis.call('incr', KEYS[j]) end end return 1";
    let clients: Vec<_> = (0..30).map(|number| cluster.connect(number % 3)).collect();
    let words: Vec<&[u8]> =
        [&b"EVAL"[..], script, b"3"].into_iter().chain(keys.iter().map(String::as_bytes)).collect();
    clients.iter().for_each(|client| cluster.send_words(*client, &words));
    let replies: Vec<String> = clients.iter().map(|client| text(&cluster.wait(*client))).collect();
    let done = replies.iter().filter(|reply| *reply == "(1)").count();
    assert_eq!(done, clients.len(), "{replies:?}");
    for key in &keys {
        cluster.check(clients[0], &format!("GET {key}"), &format!("\"{}\"", 20 * done));
    }
}

fn transact(cluster: &mut Cluster, client: ClientId, keys: [&str; 2]) {
    cluster.send(client, "MULTI");
    keys.iter().for_each(|key| cluster.send(client, &format!("INCR {key}")));
    cluster.send(client, "EXEC");
}

fn outcome(cluster: &mut Cluster, client: ClientId) -> String {
    ["OK", "QUEUED", "QUEUED"].iter().for_each(|reply| assert_eq!(text(&cluster.wait(client)), *reply));
    text(&cluster.wait(client))
}

#[test]
fn transactions_on_the_same_keys_commit_together() {
    let mut cluster = Cluster::settled(Setup { workers: 1, ..Setup::default() });
    let (first, second) = (cluster.key_on(0, "k"), cluster.key_on(1, "k"));
    let clients: Vec<_> = (0..50).map(|_| cluster.connect(2)).collect();
    clients.iter().for_each(|client| transact(&mut cluster, *client, [&first, &second]));
    cluster.run(Duration::from_millis(10));
    let reader = cluster.connect(2);
    let seen: u32 =
        text(&cluster.call(reader, &format!("GET {first}"))).trim_matches('"').parse().expect("a count");
    assert_eq!(seen, 50, "one after the other they would take 50 round trips");
    clients.iter().for_each(|client| assert!(outcome(&mut cluster, *client).starts_with('[')));
}

/// The SET is given back after half of `forward_timeout`; the transaction's turn comes at about that moment.
#[test]
fn a_transaction_does_not_overtake_a_request_that_is_retried() {
    let setup =
        Setup { workers: 1, copies: 1, forward_timeout: Duration::from_millis(200), ..Setup::default() };
    let mut cluster = Cluster::settled(setup);
    let (first, second) = (cluster.key_on(0, "k"), cluster.key_on(1, "k"));
    let (slow, client) = (cluster.connect(2), cluster.connect(2));
    for stalled_ms in 90..115 {
        cluster.net.stall(2, 1, true);
        transact(&mut cluster, slow, [&first, &second]);
        cluster.run(Duration::from_millis(10));
        cluster.send(client, &format!("SET {first} 100"));
        transact(&mut cluster, client, [&first, &second]);
        cluster.run(Duration::from_millis(stalled_ms));
        cluster.net.stall(2, 1, false);
        assert_eq!(text(&cluster.wait(client)), "OK");
        let replies = [slow, client].map(|client| outcome(&mut cluster, client));
        assert!(replies[1].starts_with("[(101)"), "{stalled_ms} ms: {replies:?}");
    }
}

#[test]
fn an_idle_consumer_asks_nothing_of_the_node_of_its_destination() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, queue, taken) = (cluster.connect(2), cluster.key_on(0, "queue"), cluster.key_on(1, "taken"));
    cluster.net.stall(2, 1, true);
    let began = cluster.now();
    cluster.check(client, &format!("BLMOVE {queue} {taken} LEFT LEFT 0.05"), "nil");
    assert!(cluster.now().since(began) < Duration::from_millis(100));
}

#[test]
fn a_move_whose_keys_change_primary_is_not_overtaken() {
    let mut cluster = Cluster::settled(Setup { workers: 1, copies: 3, ..Setup::default() });
    let (client, from) = (cluster.connect(2), cluster.key_on(0, "from"));
    let mut others = (0..).map(|number| cluster.key_on(0, &format!("to{number}:")));
    let to = others.find(|key| cluster.partition_of(key) != cluster.partition_of(&from)).expect("endless");
    cluster.check(client, &format!("RPUSH {from} job"), "(1)");
    cluster.net.stall(2, 0, true);
    cluster.send(client, &format!("LMOVE {from} {to} LEFT LEFT"));
    cluster.send(client, &format!("DEL {from}"));
    cluster.run(Duration::from_millis(10));
    cluster.change(&from, PartitionOp::HandOver { to: id(1) });
    cluster.run(Duration::from_millis(50));
    cluster.net.stall(2, 0, false);
    assert_eq!([(); 2].map(|()| text(&cluster.wait(client))), ["\"job\"", "(0)"]);
}
