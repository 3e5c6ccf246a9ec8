//! A subscriber gets each message once and in order, or is disconnected.

mod transactions;

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, fails_with};
use cluster::{FeatureLevel, MapCommand};
use std::time::Duration;

const A_WHILE: Duration = Duration::from_millis(300);

fn subscriber(cluster: &mut Cluster, node: usize) -> ClientId {
    let client = cluster.connect(node);
    cluster.call(client, "SUBSCRIBE news");
    client
}

/// The payloads of the messages that a subscriber has got since the last call.
pub(crate) fn payloads(cluster: &mut Cluster, subscriber: ClientId) -> Vec<String> {
    cluster.run(Duration::from_millis(10));
    let payload = |message: protocol::Value| text(&message).rsplit('"').nth(1).map(str::to_owned);
    std::iter::from_fn(|| cluster.reply(subscriber)).filter_map(payload).collect()
}

#[test]
fn the_scripts_of_one_client_publish_in_order() {
    let script = "EVAL redis.call('incr',KEYS[#KEYS]);redis.call('publish','news',ARGV[1])";
    let mut cluster = Cluster::settled(Setup::default());
    let [a, b, c] = [0, 1, 2].map(|node| cluster.key_on(node, "key"));
    let subscribers = [0, 1, 2].map(|node| subscriber(&mut cluster, node));
    let publisher = cluster.connect(0);
    // On the client's node, on two others, as a transaction, and without a script.
    let ways = [
        format!("{script} 1 {a}"),
        format!("{script} 1 {b}"),
        format!("{script} 1 {c}"),
        format!("{script} 2 {b} {c}"),
        "PUBLISH news".to_owned(),
    ];
    for (first, second) in ways.iter().flat_map(|first| ways.iter().map(move |second| (first, second))) {
        // The first message is late at one node.
        let slow = cluster.random.below(3) as usize;
        let from = ways[1..3].iter().position(|way| way == first).map_or(0, |at| at + 1);
        cluster.send(publisher, &format!("{first} 1"));
        cluster.send(publisher, &format!("{second} 2"));
        cluster.net.stall(from, slow, true);
        cluster.run(Duration::from_millis(10));
        cluster.net.stall(from, slow, false);
        (0..2).for_each(|_| drop(cluster.wait(publisher)));
        for subscriber in subscribers {
            assert_eq!(payloads(&mut cluster, subscriber), ["1", "2"], "{first}, {second}");
        }
    }
}

#[test]
fn the_subscribers_of_one_node_get_messages_in_one_order() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, workers: 4, ..Setup::default() });
    let subscribers: Vec<ClientId> = (0..8).map(|_| subscriber(&mut cluster, 0)).collect();
    for number in 0..16 {
        let publisher = cluster.connect(0);
        cluster.send(publisher, &format!("PUBLISH news {number}"));
    }
    let first = payloads(&mut cluster, subscribers[0]);
    assert_eq!(first.len(), 16);
    for subscriber in &subscribers[1..] {
        assert_eq!(payloads(&mut cluster, *subscriber), first);
    }
}

#[test]
fn a_message_does_not_come_twice_when_another_node_loses_it() {
    let mut cluster = Cluster::settled(Setup::default());
    let (subscriber, publisher) = (subscriber(&mut cluster, 0), cluster.connect(0));
    let now = cluster.now();
    (0..2).for_each(|node| cluster.net.sever(node, 2, now, &mut cluster.random));
    cluster.run(5 * A_WHILE);
    cluster.call(publisher, "PUBLISH news once");
    cluster.run(A_WHILE);
    assert_eq!(std::iter::from_fn(|| cluster.reply(subscriber)).count(), 1);
}

#[test]
fn a_subscriber_whose_node_has_missed_a_message_is_disconnected() {
    let test = || {
        let mut cluster = Cluster::settled(Setup::default());
        let [near, far] = [0, 2].map(|node| subscriber(&mut cluster, node));
        cluster.nodes[2].paused = true;
        cluster.fail_over(2);
        cluster.run(A_WHILE);
        let publisher = cluster.connect(0);
        cluster.check(publisher, "PUBLISH news missed", "(1)");
        cluster.nodes[2].paused = false;
        cluster.take_back(2);
        cluster.run(5 * A_WHILE);
        assert_eq!([near, far].map(|client| cluster.is_closed(client)), [false, true]);
    };
    test();
    assert!(fails_with("keep-who-has-missed-messages", test));
}

/// A node stops for good, and the others learn that.
fn fail(cluster: &mut Cluster, node: usize) {
    cluster.nodes[node].paused = true;
    let round_max = std::mem::replace(&mut cluster.round_max, Duration::from_millis(10));
    cluster.fail_over(node);
    cluster.run(A_WHILE);
    cluster.round_max = round_max;
}

fn subscribers<const N: usize>(cluster: &mut Cluster, node: usize, commands: [&str; N]) -> [ClientId; N] {
    commands.map(|command| {
        let client = cluster.connect(node);
        cluster.call(client, command);
        client
    })
}

#[test]
fn a_gap_is_reported_although_the_publishers_node_fails() {
    let mut cluster = Cluster::settled(Setup::default());
    let [missed, other] = subscribers(&mut cluster, 2, ["SUBSCRIBE news", "SUBSCRIBE other"]);
    let (served, publisher) = (subscriber(&mut cluster, 1), cluster.connect(0));
    cluster.check(publisher, "PUBLISH other arrives", "(1)");
    let now = cluster.now();
    cluster.net.sever(0, 2, now, &mut cluster.random);
    cluster.check(publisher, "PUBLISH news missed", "(1)");
    fail(&mut cluster, 0);
    assert_eq!([missed, other, served].map(|client| cluster.is_closed(client)), [true, false, false]);
}

#[test]
fn a_message_that_no_other_node_knows_of_is_in_doubt() {
    let mut cluster = Cluster::settled(Setup::default());
    let (publisher, now) = (cluster.connect(0), cluster.now());
    (1..3).for_each(|node| cluster.net.sever(0, node, now, &mut cluster.random));
    cluster.round_max = Duration::from_millis(10);
    let reply = text(&cluster.call(publisher, "PUBLISH news lost"));
    assert!(reply.starts_with("-INDOUBT "), "{reply}");
}

/// A cluster whose records have no messages yet.
fn of_previous_level() -> Cluster {
    let mut cluster = Cluster::settled(Setup { is_upgrading: true, ..Setup::default() });
    let members = cluster.control.map.incarnations();
    cluster.commit(&MapCommand::RaiseFeatureLevel { level: FeatureLevel::V0_2, members });
    cluster.run(A_WHILE);
    cluster
}

#[test]
fn during_an_upgrade_subscribers_are_disconnected_if_a_committed_message_is_lost() {
    for is_transaction in [false, true] {
        let mut cluster = of_previous_level();
        let on = |cluster: &Cluster, primary, replica| {
            let mut keys = (0..).map(|number| format!("key{number}"));
            keys.find(|key| cluster.primary_of(key) == primary && cluster.replicas_of(key) == [replica])
        };
        let [missed, other] = subscribers(&mut cluster, 2, ["SUBSCRIBE news", "SUBSCRIBE other"]);
        let (publisher, reader) = (cluster.connect(0), cluster.connect(1));
        cluster.check(publisher, "EVAL return(redis.call('publish','other','arrives')) 0", "(1)");
        cluster.run(A_WHILE / 2);
        let keys = match is_transaction {
            true => [cluster.key_on(1, "a"), cluster.key_on(2, "b")],
            false => [0; 2].map(|_| on(&cluster, 0, 1).expect("the ring has such a partition")),
        };
        if is_transaction {
            // Both participants prepare, and the coordinator never hears of it.
            cluster.net.stall(1, 0, true);
        } else {
            cluster.net.stall(0, 2, true);
        }
        let script = "redis.call('set',KEYS[1],1);redis.call('set',KEYS[2],1);redis.call('publish','news',1)";
        cluster.send(publisher, &format!("EVAL {script} 2 {} {}", keys[0], keys[1]));
        cluster.run(A_WHILE / 2);
        fail(&mut cluster, 0);
        cluster.check(reader, &format!("MGET {} {}", keys[0], keys[1]), "[\"1\" \"1\"]");
        assert!(payloads(&mut cluster, missed).is_empty());
        assert_eq!([missed, other].map(|client| cluster.is_closed(client)), [true, false]);
    }
}

#[test]
fn during_an_upgrade_subscribers_are_disconnected_if_a_transaction_with_messages_is_in_doubt() {
    let mut cluster = of_previous_level();
    let subscribers = [0, 2].map(|node| subscriber(&mut cluster, node));
    let (publisher, [a, b]) = (cluster.connect(0), [1, 2].map(|node| cluster.key_on(node, "key")));
    cluster.net.stall(1, 0, true);
    cluster.round_max = Duration::from_millis(10);
    for command in ["MULTI", "PUBLISH news lost", &format!("MSET {a} 1 {b} 1")] {
        cluster.call(publisher, command);
    }
    let reply = text(&cluster.call(publisher, "EXEC"));
    assert!(reply.starts_with("-INDOUBT "), "{reply}");
    cluster.run(A_WHILE);
    assert_eq!(subscribers.map(|client| cluster.is_closed(client)), [true, true]);
}

#[test]
fn the_failure_of_a_primary_disconnects_the_subscribers_of_events() {
    let mut cluster = Cluster::settled(Setup::default());
    let operator = cluster.connect(1);
    cluster.check(operator, "CONFIG SET notify-keyspace-events KEA", "OK");
    let commands = [
        "SUBSCRIBE __keyevent@0__:set",
        "PSUBSCRIBE __key*",
        "PSUBSCRIBE *",
        "SUBSCRIBE news",
        "PSUBSCRIBE n*",
    ];
    let clients = subscribers(&mut cluster, 1, commands);
    fail(&mut cluster, 0);
    assert_eq!(clients.map(|client| cluster.is_closed(client)), [true, true, true, false, false]);
}
