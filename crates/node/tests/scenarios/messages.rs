//! A subscriber gets each message once and in order, or is disconnected.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, fails_with};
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
    let test = || {
        let mut cluster = Cluster::settled(Setup::default());
        let (subscriber, publisher) = (subscriber(&mut cluster, 0), cluster.connect(0));
        let now = cluster.now();
        // The message is passed to the second node, which gives it back.
        (0..2).for_each(|node| cluster.net.sever(node, 2, now, &mut cluster.random));
        cluster.run(5 * A_WHILE);
        cluster.call(publisher, "PUBLISH news once");
        cluster.run(A_WHILE);
        assert_eq!(std::iter::from_fn(|| cluster.reply(subscriber)).count(), 1);
    };
    test();
    assert!(fails_with("publish-again-at-home", test));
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
