//! Commands without keys keep their place in a MULTI.

use super::{keys, outcome, send};
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use crate::scenarios::messages::payloads;
use protocol::Value;
use std::time::Duration;

const ONE_NODE: (usize, u8) = (1, 1);
const THREE_NODES: (usize, u8) = (3, 2);

fn exec(cluster: &mut Cluster, client: ClientId, commands: &[&str]) -> Value {
    let commands: Vec<String> = commands.iter().map(|command| (*command).to_owned()).collect();
    send(cluster, client, &commands);
    outcome(cluster, client, &commands)
}

fn replies(cluster: &mut Cluster, client: ClientId, commands: &[&str]) -> Vec<Value> {
    match exec(cluster, client, commands) {
        Value::Array(replies) => replies,
        other => panic!("{commands:?}: {}", text(&other)),
    }
}

#[test]
fn messages_keep_their_place_among_those_of_scripts() {
    for ((nodes, copies), is_upgrading) in [(ONE_NODE, false), (THREE_NODES, false), (THREE_NODES, true)] {
        let mut cluster = Cluster::settled(Setup { nodes, copies, is_upgrading, ..Setup::default() });
        let (near, far) = (cluster.key_on(0, "near"), cluster.key_on(nodes - 1, "far"));
        let (client, subscriber) = (cluster.connect(0), cluster.connect(nodes / 2));
        cluster.call(subscriber, "SUBSCRIBE c");
        for keys in ["0".to_owned(), format!("1 {near}"), format!("1 {far}"), format!("2 {near} {far}")] {
            let script = format!("EVAL return(redis.call('publish','c','second')) {keys}");
            for between in ["PING", "CLIENT GETNAME"] {
                let replies =
                    replies(&mut cluster, client, &["PUBLISH c first", &script, between, "PUBLISH c third"]);
                assert_eq!([0, 1, 3].map(|at| text(&replies[at])), ["(1)"; 3]);
                assert_eq!(payloads(&mut cluster, subscriber), ["first", "second", "third"], "{keys}");
            }
        }
    }
}

#[test]
fn an_aborted_transaction_runs_no_command_without_keys() {
    let mut cluster = Cluster::settled(Setup::default());
    let [_, b, c] = keys(&cluster);
    let (client, subscriber) = (cluster.connect(0), cluster.connect(1));
    cluster.call(subscriber, "SUBSCRIBE c");
    for first in ["PING", "CLIENT SETNAME changed"] {
        cluster.check(client, &format!("WATCH {b}"), "OK");
        cluster.check(client, &format!("SET {b} 1"), "OK");
        assert_eq!(text(&exec(&mut cluster, client, &[first, "PUBLISH c x", &format!("SET {c} 1")])), "nil");
        cluster.check(client, "CLIENT GETNAME", "nil");
        assert!(payloads(&mut cluster, subscriber).is_empty());
    }
}

#[test]
fn hello_applies_to_the_commands_after_it() {
    let mut cluster = Cluster::settled(Setup::default());
    for key in keys(&cluster) {
        let (client, read) = (cluster.connect(0), format!("HGETALL {key}"));
        cluster.check(client, &format!("HSET {key} f v"), "(1)");
        let replies =
            replies(&mut cluster, client, &[&read, "HELLO 3", &read, "HELLO 9", &read, "HELLO 2", &read]);
        assert_eq!([0, 2, 4, 6].map(|at| matches!(replies[at], Value::Map(_))), [false, true, true, false]);
    }
}

#[test]
fn info_sees_the_writes_before_it_only() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
    let client = cluster.connect(0);
    let replies = replies(&mut cluster, client, &["SET a 1", "INFO keyspace", "SET b 1", "INFO keyspace"]);
    assert!(text(&replies[1]).contains("db0:keys=1,"), "{}", text(&replies[1]));
    assert!(text(&replies[3]).contains("db0:keys=2,"), "{}", text(&replies[3]));
}

#[test]
fn a_change_of_the_user_applies_to_the_commands_after_it() {
    let mut cluster = Cluster::settled(Setup::default());
    let [_, b, _] = keys(&cluster);
    let client = cluster.connect(0);
    cluster.check(client, "ACL SETUSER reader on >pw ~* +get +eval +ping", "OK");
    let (incr, script) = (format!("INCR {b}"), format!("EVAL return(redis.call('incr',KEYS[1])) 1 {b}"));
    let commands = [&incr, "AUTH reader pw", &incr, &script, &format!("GET {b}"), "ECHO x"];
    let replies: Vec<String> = replies(&mut cluster, client, &commands).iter().map(text).collect();
    let expected = ["(1)", "OK", "-NOPERM", "-ERR ACL failure", "\"1\"", "-NOPERM"];
    assert!(replies.iter().zip(expected).all(|(reply, start)| reply.starts_with(start)), "{replies:?}");
}

#[test]
fn no_client_gets_between_the_commands_around_a_pause() {
    let mut cluster = Cluster::settled(Setup::default());
    let [a, b, _] = keys(&cluster);
    let (client, other) = (cluster.connect(0), cluster.connect(1));
    // CLIENT LIST waits for the third node.
    cluster.net.stall(2, 0, true);
    let commands = [format!("INCR {a}"), "CLIENT LIST".to_owned(), format!("INCR {b}")];
    send(&mut cluster, client, &commands);
    cluster.run(Duration::from_millis(50));
    cluster.send(other, &format!("INCR {b}"));
    cluster.run(Duration::from_millis(50));
    assert_eq!(cluster.reply(other), None);
    cluster.net.stall(2, 0, false);
    let reply = text(&outcome(&mut cluster, client, &commands));
    assert!(reply.starts_with("[(1) ") && reply.ends_with(" (1)]"), "{reply}");
    assert_eq!(text(&cluster.wait(other)), "(2)");
}

#[test]
fn a_failure_after_a_pause_is_reported_for_each_keyed_command() {
    let mut cluster = Cluster::settled(Setup::default());
    let [_, b, _] = keys(&cluster);
    let client = cluster.connect(0);
    cluster.net.stall(2, 0, true);
    let commands = ["CLIENT SETNAME changed".to_owned(), "CLIENT LIST".to_owned(), format!("INCR {b}")];
    send(&mut cluster, client, &commands);
    cluster.run(Duration::from_millis(50));
    cluster.net.stall(1, 0, true);
    let reply = text(&outcome(&mut cluster, client, &commands));
    assert!(reply.starts_with("[OK ") && reply.contains(" -INDOUBT "), "{reply}");
}

#[test]
fn a_change_of_a_store_moves_no_other_command() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, subscriber) = (cluster.connect(0), cluster.connect(1));
    cluster.call(subscriber, "SUBSCRIBE c");
    let script = "EVAL return(redis.call('publish','c','second')) 1 k";
    let commands =
        ["STORE CREATE s", "STORE INFO s", "ECHO a", "PUBLISH c first", script, "STORE SET s TTL 9"];
    let created = replies(&mut cluster, client, &commands);
    assert_eq!([0, 2, 3, 4, 5].map(|at| text(&created[at])), ["OK", "\"a\"", "(1)", "(1)", "OK"]);
    assert!(!created[1].is_error(), "{created:?}");
    assert_eq!(payloads(&mut cluster, subscriber), ["first", "second"]);
    cluster.check(client, "SELECT s", "OK");
    let dropped = exec(&mut cluster, client, &["INCR n", "STORE DROP s", "CLIENT GETNAME", "INCR n"]);
    assert_eq!(text(&dropped), "[(1) OK nil (2)]");
}
