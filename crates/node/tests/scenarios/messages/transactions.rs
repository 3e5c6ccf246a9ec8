//! The messages of a script or MULTI belong to its commit.

use super::{A_WHILE, fail, payloads, subscriber};
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, fails_with};
use protocol::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// Increments its keys, and publishes its argument. Replies as the MULTI below does.
const SCRIPT: &str = "local first = redis.call('INCR', KEYS[1]) \
    for at = 2, #KEYS do redis.call('INCR', KEYS[at]) end \
    redis.call('PUBLISH', 'news', ARGV[1]) return {first}";
/// Until then, the nodes expect more subscriptions on their new links.
const LINKS_ARE_OLD: Duration = Duration::from_millis(1_100);

/// Returns the number of replies.
fn send(cluster: &mut Cluster, client: ClientId, keys: &[String], payload: &str, is_script: bool) -> usize {
    if is_script {
        let count = keys.len().to_string();
        let words =
            ["EVAL", SCRIPT, &count].into_iter().chain(keys.iter().map(String::as_str)).chain([payload]);
        cluster.send_words(client, &words.map(str::as_bytes).collect::<Vec<_>>());
        return 1;
    }
    cluster.send(client, "MULTI");
    keys.iter().for_each(|key| cluster.send(client, &format!("INCR {key}")));
    cluster.send(client, &format!("PUBLISH news {payload}"));
    cluster.send(client, "EXEC");
    keys.len() + 3
}

/// The number that a transaction has drawn.
fn drawn(cluster: &mut Cluster, client: ClientId, replies: usize) -> i64 {
    match (0..replies).map(|_| cluster.wait(client)).last() {
        Some(Value::Array(items)) if let Value::Integer(number) = items[0] => number,
        other => panic!("{other:?}"),
    }
}

/// Six clients draw numbers, and each subscriber gets their messages in that order.
fn check_order(setup: Setup, keys: usize, is_script: bool) {
    let mut cluster = Cluster::settled(setup);
    let keys: Vec<String> =
        (0..keys).map(|at| cluster.key_on(at % setup.nodes, &format!("k{at}:"))).collect();
    let subscribers = [0, 1, 2].map(|node| subscriber(&mut cluster, node % setup.nodes));
    let publishers = [0, 1, 2, 3, 4, 5].map(|node| cluster.connect(node % setup.nodes));
    let mut by_number = BTreeMap::new();
    for turn in 0..20 {
        let payload = |at: usize| format!("{turn}.{at}");
        let sent: Vec<usize> =
            (0..6).map(|at| send(&mut cluster, publishers[at], &keys, &payload(at), is_script)).collect();
        by_number.extend((0..6).map(|at| (drawn(&mut cluster, publishers[at], sent[at]), payload(at))));
    }
    let expected: Vec<String> = by_number.into_values().collect();
    assert_eq!(expected.len(), 120);
    subscribers.into_iter().for_each(|it| assert_eq!(payloads(&mut cluster, it), expected));
}

#[test]
fn transactions_on_one_key_publish_in_their_order() {
    for (keys, is_script) in [(1, true), (1, false), (3, true), (3, false)] {
        check_order(Setup::default(), keys, is_script);
        check_order(Setup { nodes: 1, copies: 1, workers: 4, ..Setup::default() }, keys, is_script);
        check_order(Setup { waits_for_in_sync: false, ..Setup::default() }, keys, is_script);
    }
    assert!(fails_with("release-the-locks-before-publishing", || check_order(Setup::default(), 1, true)));
}

#[test]
fn on_a_single_node_a_message_is_queued_before_its_key_is_unlocked() {
    let test = || {
        let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
        let subscriber = subscriber(&mut cluster, 0);
        // Both workers run a script before the first of them ends its turn.
        for (worker, payload) in cluster.nodes[0].workers.iter_mut().zip(["first", "second"]) {
            worker.begin_turn();
            let key = worker.accept("client".into(), "node".into(), 0).unwrap();
            let mut bytes = Vec::new();
            protocol::encode_command(&mut bytes, &["EVAL", SCRIPT, "1", "k", payload]);
            worker.input(key).unwrap().extend(bytes);
            worker.process(key);
        }
        cluster.nodes[0].workers.iter_mut().rev().for_each(node::Worker::end_turn);
        assert_eq!(payloads(&mut cluster, subscriber), ["first", "second"]);
    };
    test();
    assert!(fails_with("queue-messages-after-the-locks", test));
}

/// Node 0 stops so many rounds after a transaction was sent, with its output to one node still under way.
fn check_failure(rounds: usize, nodes: &[usize], client_at: usize) {
    let mut cluster = Cluster::settled(Setup { seed: rounds as u64, ..Setup::default() });
    let keys: Vec<String> = nodes.iter().map(|node| cluster.key_on(*node, "key")).collect();
    let subscribers = [1, 2].map(|node| subscriber(&mut cluster, node));
    let (publisher, reader) = (cluster.connect(client_at), cluster.connect(1));
    send(&mut cluster, publisher, &keys, "once", true);
    (0..rounds).for_each(|_| cluster.round());
    cluster.net.stall(0, 1 + rounds % 2, true);
    fail(&mut cluster, 0);
    cluster.round_max = Duration::from_millis(5);
    if client_at != 0 {
        assert_eq!(drawn(&mut cluster, publisher, 1), 1);
    }
    cluster.run(12 * A_WHILE);
    let has_committed = text(&cluster.call(reader, &format!("GET {}", keys[0]))) != "nil";
    for subscriber in subscribers {
        assert_eq!(
            payloads(&mut cluster, subscriber),
            ["once"][..usize::from(has_committed)],
            "{rounds} rounds"
        );
        assert!(!cluster.is_closed(subscriber));
    }
}

#[test]
fn subscribers_stay_and_get_what_has_committed_whenever_the_coordinator_fails() {
    fn test(nodes: &[usize], client_at: usize) {
        (0..24).for_each(|rounds| check_failure(rounds, nodes, client_at));
    }
    test(&[0], 0);
    test(&[0], 1);
    test(&[1, 2], 0);
    assert!(fails_with("recover-without-messages", || test(&[1, 2], 0)));
    assert!(fails_with("show-messages-again", || test(&[1, 2], 0)));
}

#[test]
fn the_next_message_of_a_client_follows_those_that_are_recovered() {
    let test = || {
        let mut cluster = Cluster::settled(Setup { nodes: 4, partitions: 64, ..Setup::default() });
        let mut keys = (0..).map(|number| format!("key{number}"));
        let key = keys.find(|key| cluster.primary_of(key) == 0 && cluster.replicas_of(key) == [1]).unwrap();
        let (subscriber, publisher) = (subscriber(&mut cluster, 3), cluster.connect(2));
        send(&mut cluster, publisher, &[key], "first", true);
        cluster.send(publisher, "PUBLISH news second");
        (0..2).for_each(|node| cluster.net.stall(node, 3, true));
        cluster.run(A_WHILE / 10);
        fail(&mut cluster, 0);
        cluster.net.stall(1, 3, false);
        assert_eq!(drawn(&mut cluster, publisher, 1), 1);
        cluster.wait(publisher);
        cluster.run(A_WHILE);
        assert_eq!(payloads(&mut cluster, subscriber), ["first", "second"]);
    };
    test();
    assert!(fails_with("answer-ahead-of-recovered-messages", test));
}

#[test]
fn the_participants_publish_for_a_coordinator_that_is_in_doubt() {
    let mut cluster = Cluster::settled(Setup::default());
    let subscribers = [0, 2].map(|node| subscriber(&mut cluster, node));
    let (publisher, keys) = (cluster.connect(0), [1, 2].map(|node| cluster.key_on(node, "key")));
    cluster.net.stall(1, 0, true);
    cluster.round_max = Duration::from_millis(10);
    let replies = send(&mut cluster, publisher, &keys, "once", false);
    let reply = text(&(0..replies).map(|_| cluster.wait(publisher)).last().unwrap());
    assert!(reply.starts_with("-INDOUBT "), "{reply}");
    cluster.net.stall(1, 0, false);
    cluster.run(A_WHILE);
    for subscriber in subscribers {
        assert_eq!(payloads(&mut cluster, subscriber), ["once"]);
        assert!(!cluster.is_closed(subscriber));
    }
}

#[test]
fn a_script_whose_message_nobody_hears_runs_as_one_step() {
    let mut cluster = Cluster::settled(Setup::default());
    cluster.run(LINKS_ARE_OLD);
    let (publisher, operator, keys) = (cluster.connect(0), cluster.connect(1), [cluster.key_on(1, "key")]);
    let transactions = |cluster: &mut Cluster| {
        send(cluster, publisher, &keys, "hello", true);
        drawn(cluster, publisher, 1);
        let info = text(&cluster.call(operator, "INFO transactions"));
        info.lines().find_map(|line| line.strip_prefix("transactions:")?.parse::<u64>().ok()).expect(&info)
    };
    assert_eq!(transactions(&mut cluster), 0);
    let subscriber = subscriber(&mut cluster, 2);
    assert_eq!(transactions(&mut cluster), 1);
    assert_eq!(payloads(&mut cluster, subscriber), ["hello"]);
    cluster.call(subscriber, "UNSUBSCRIBE");
    // The first run finds out that the script needs none any more.
    assert_eq!([0; 2].map(|_| transactions(&mut cluster)), [2, 2]);
}

#[test]
fn a_subscription_is_confirmed_only_once_every_live_node_knows_it() {
    let mut cluster = Cluster::settled(Setup::default());
    let subscriber = cluster.connect(2);
    cluster.net.stall(2, 1, true);
    cluster.send(subscriber, "SUBSCRIBE news");
    cluster.run(3 * A_WHILE);
    assert_eq!(cluster.reply(subscriber), None);
    cluster.net.stall(2, 1, false);
    assert_eq!(text(&cluster.wait(subscriber)), "[\"subscribe\" \"news\" (1)]");
}
