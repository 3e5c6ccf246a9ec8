//! Rule 12: any node accepts any command and answers as one server would.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::collections::BTreeSet;
use std::time::Duration;
use store::eviction::Policy;

/// Runs a script on one node alone and on every node of a cluster, and compares every reply.
fn same_everywhere(script: &[&str]) {
    let mut alone = Cluster::settled(Setup { nodes: 1, copies: 1, workers: 1, ..Setup::default() });
    let client = alone.connect(0);
    let expected: Vec<String> = script.iter().map(|command| text(&alone.call(client, command))).collect();
    for seed in 0..3 {
        let mut cluster =
            Cluster::settled(Setup { seed, workers: 1 + (seed % 2) as usize, ..Setup::default() });
        for node in 0..3 {
            let client = cluster.connect(node);
            for (command, expected) in script.iter().zip(&expected) {
                cluster.check(client, command, expected);
            }
            cluster.check(client, "FLUSHALL", "OK");
        }
    }
}

#[test]
fn rule_12_commands_on_keys_answer_alike() {
    same_everywhere(&[
        "SET a 1",
        "GET a",
        "GET missing",
        "INCR a",
        "INCR b",
        "APPEND text hello",
        "APPEND text world",
        "GET text",
        "INCR text",
        "MSET k1 v1 k2 v2 k3 v3 k4 v4 k5 v5",
        "MGET k1 k2 missing k3 k4 k5 k1",
        "EXISTS k1 k2 k3 k4 k5 k1 missing",
        "DEL k1 k2 missing",
        "MGET k1 k2 k3",
        "SET k1 x NX",
        "SET k1 y NX",
        "STRLEN text",
        "EXPIRE k3 100",
        "PERSIST k3",
        "DBSIZE",
        "SELECT 1",
        "DBSIZE",
        "GET a",
        "SET a other",
        "SELECT 0",
        "GET a",
        "NOSUCH command",
        "GET",
        "SCAN nonsense",
        "SCAN 18446744073709551615",
    ]);
}

#[test]
fn rule_12_filters_answer_alike() {
    same_everywhere(&[
        "CF.ADD cuckoo apple",
        "CF.ADDNX cuckoo apple",
        "CF.INSERT cuckoo ITEMS pear plum pear",
        "CF.MEXISTS cuckoo apple pear fig",
        "CF.COUNT cuckoo pear",
        "CF.DEL cuckoo pear",
        "CF.INFO cuckoo",
        "CF.SCANDUMP cuckoo 0",
        "BF.RESERVE bloom 0.01 3 EXPANSION 2",
        "BF.MADD bloom a b c d e f a",
        "BF.MEXISTS bloom a g",
        "BF.INFO bloom",
        "BF.SCANDUMP bloom 1",
        "BF.ADD cuckoo a",
        "GET bloom",
        "SET bloom string",
        "BF.ADD bloom a",
        "MULTI",
        "CF.ADD {t}f apple",
        "BF.ADD {t}g apple",
        "CF.EXISTS {t}f apple",
        "EXEC",
        "WATCH {t}f",
        "CF.ADDNX {t}f apple",
        "MULTI",
        "PING",
        "EXEC",
        "WATCH {t}f",
        "CF.ADD {t}f apple",
        "MULTI",
        "PING",
        "EXEC",
        "TYPE {t}f",
        "DUMP {t}f",
        "RENAME {t}f {t}h",
        "CF.COUNT {t}h apple",
        "DBSIZE",
    ]);
}

#[test]
fn rule_12_transactions_answer_alike() {
    same_everywhere(&[
        "MULTI",
        "SET {t}a 1",
        "INCR {t}a",
        "GET {t}b",
        "PING",
        "EXEC",
        "MULTI",
        "INCR {t}a",
        "DISCARD",
        "GET {t}a",
        "MULTI",
        "NOSUCH x",
        "EXEC",
        "EXEC",
        "WATCH {t}a",
        "MULTI",
        "INCR {t}a",
        "EXEC",
        "WATCH {t}a",
        "SET {t}a 7",
        "MULTI",
        "INCR {t}a",
        "EXEC",
        "GET {t}a",
        "WATCH {t}a",
        "SET {t}a 8",
        "UNWATCH",
        "MULTI",
        "INCR {t}a",
        "EXEC",
        "MULTI",
        "EXEC",
    ]);
}

#[test]
fn rule_12_an_exec_with_arguments_ends_the_transaction() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, "SET a 1", "QUEUED");
    let refused = "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command";
    cluster.check(client, "EXEC now", refused);
    cluster.check(client, "GET a", "nil");
    cluster.check(client, "EXEC", "-ERR EXEC without MULTI");
}

#[test]
fn rule_12_a_transaction_of_commands_without_keys_is_answered() {
    let mut cluster = Cluster::settled(Setup::default());
    for node in 0..3 {
        let client = cluster.connect(node);
        cluster.check(client, "MULTI", "OK");
        cluster.check(client, "SINTERCARD 0 a", "QUEUED");
        cluster.check(client, "PING", "QUEUED");
        cluster.check(client, "EXEC", "[-ERR numkeys should be greater than 0 PONG]");
    }
}

#[test]
fn rule_12_removing_an_already_expired_key_does_not_abort_a_watch() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for (pause_ms, expected) in [(0, "nil"), (21, "[PONG]")] {
        cluster.check(client, "SET k v PX 20", "OK");
        cluster.run(Duration::from_millis(pause_ms));
        cluster.check(client, "WATCH k", "OK");
        cluster.run(Duration::from_millis(200));
        cluster.check(client, "MULTI", "OK");
        cluster.check(client, "PING", "QUEUED");
        cluster.check(client, "EXEC", expected);
    }
}

#[test]
fn rule_12_select_in_a_transaction_applies_to_later_commands() {
    let mut cluster = Cluster::settled(Setup::default());
    for node in 0..3 {
        let client = cluster.connect(node);
        let script = ["MULTI", "SELECT 2", "EXEC", "SET k two", "SELECT 1", "SET k one", "SELECT 2", "GET k"];
        script.iter().for_each(|command| cluster.send(client, command));
        let expected = ["OK", "QUEUED", "[OK]", "OK", "OK", "OK", "OK", "\"two\""];
        let mut replies = Vec::new();
        cluster.until("all replies", |cluster| {
            while let Some(reply) = cluster.reply(client) {
                replies.push(text(&reply));
            }
            replies.len() == expected.len()
        });
        assert_eq!(replies, expected);
    }
}

#[test]
fn rule_12_writes_after_a_flush_in_a_transaction_stay() {
    let mut cluster = Cluster::settled(Setup::default());
    for node in 0..3 {
        let client = cluster.connect(node);
        let script = ["MULTI", "FLUSHDB", "EXEC", "SET a 1", "SET b 2", "SET c 3", "DBSIZE"];
        script.iter().for_each(|command| cluster.send(client, command));
        for expected in ["OK", "QUEUED", "[OK]", "OK", "OK", "OK", "(3)"] {
            assert_eq!(text(&cluster.wait(client)), expected);
        }
    }
}

/// All keys that SCAN finds, sorted, and in how many steps; each step goes to another node.
fn walk(cluster: &mut Cluster, clients: &[ClientId], count: usize) -> (Vec<String>, usize) {
    let (mut cursor, mut seen, mut steps) = ("0".to_owned(), Vec::new(), 0);
    loop {
        let reply = cluster.call(clients[steps % clients.len()], &format!("SCAN {cursor} COUNT {count}"));
        let protocol::Value::Array(parts) = reply else { panic!("an array: {reply:?}") };
        let [next, protocol::Value::Array(items)] = &parts[..] else { panic!("two parts") };
        seen.extend(items.iter().map(|item| text(item).trim_matches('"').to_owned()));
        cursor = text(next).trim_matches('"').to_owned();
        steps += 1;
        if cursor == "0" {
            seen.sort();
            return (seen, steps);
        }
    }
}

#[test]
fn rule_12_whole_keyspace_from_any_node() {
    let mut cluster = Cluster::settled(Setup::default());
    let clients: Vec<_> = (0..3).map(|node| cluster.connect(node)).collect();
    let keys: BTreeSet<String> = (0..200).map(|number| format!("key:{number}")).collect();
    for (number, key) in keys.iter().enumerate() {
        cluster.check(clients[number % 3], &format!("SET {key} v"), "OK");
    }
    for &client in &clients {
        cluster.check(client, "DBSIZE", "(200)");
        let listed = cluster.call(client, "KEYS *");
        let protocol::Value::Array(items) = listed else { panic!("an array") };
        let listed: BTreeSet<String> = items
            .iter()
            .map(|item| String::from_utf8_lossy(item.as_bytes().expect("a key")).into())
            .collect();
        assert_eq!(listed, keys);
        let random = text(&cluster.call(client, "RANDOMKEY"));
        assert!(keys.contains(random.trim_matches('"')), "{random}");
    }
    for (count, most) in [(1, 400), (7, 80), (50, 12), (1_000, 1)] {
        let (seen, steps) = walk(&mut cluster, &clients, count);
        assert!(seen.iter().eq(&keys), "with COUNT {count}: {seen:?}");
        assert!(steps <= most, "{steps} steps with COUNT {count}");
    }
    cluster.check(clients[1], "FLUSHALL", "OK");
    cluster.check(clients[2], "DBSIZE", "(0)");
    cluster.check(clients[0], "RANDOMKEY", "nil");
}

#[test]
fn rule_12_publish_reaches_subscribers_on_every_node() {
    let mut cluster = Cluster::settled(Setup::default());
    let subscribers: Vec<_> = (0..3).map(|node| cluster.connect(node)).collect();
    for &client in &subscribers {
        cluster.check(client, "SUBSCRIBE news", "[\"subscribe\" \"news\" (1)]");
    }
    let pattern = cluster.connect(1);
    cluster.check(pattern, "PSUBSCRIBE n*", "[\"psubscribe\" \"n*\" (1)]");
    let publisher = cluster.connect(2);
    for number in 0..10 {
        cluster.check(publisher, &format!("PUBLISH news m{number}"), "(4)");
    }
    for number in 0..10 {
        for &client in &subscribers {
            assert_eq!(text(&cluster.wait(client)), format!("[\"message\" \"news\" \"m{number}\"]"));
        }
        assert_eq!(text(&cluster.wait(pattern)), format!("[\"pmessage\" \"n*\" \"news\" \"m{number}\"]"));
    }
    cluster.check(publisher, "PUBLISH other x", "(0)");
}

#[test]
fn rule_12_watch_and_exec_over_a_forwarded_primary() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(0, "w");
    let (watcher, writer) = (cluster.connect(1), cluster.connect(2));
    cluster.check(watcher, &format!("WATCH {key}"), "OK");
    cluster.check(writer, &format!("SET {key} theirs"), "OK");
    cluster.check(watcher, "MULTI", "OK");
    cluster.check(watcher, &format!("SET {key} mine"), "QUEUED");
    cluster.check(watcher, "EXEC", "nil");
    cluster.check(watcher, &format!("GET {key}"), "\"theirs\"");
    // All in one pipeline: the token has to be there before EXEC goes out.
    for command in [&format!("WATCH {key}"), "MULTI", &format!("APPEND {key} !"), "EXEC"] {
        cluster.send(watcher, command);
    }
    let replies: Vec<String> = (0..4).map(|_| text(&cluster.wait(watcher))).collect();
    assert_eq!(replies, ["OK", "OK", "QUEUED", "[(7)]"]);
    cluster.check(writer, &format!("GET {key}"), "\"theirs!\"");
}

#[test]
fn a_primary_enforces_its_maxmemory_on_forwarded_writes() {
    let oom = "OOM command not allowed when used memory > 'maxmemory'.";
    let mut cluster =
        Cluster::settled(Setup { limited: Some((1, 1, Policy::NoEviction)), ..Setup::default() });
    let client = cluster.connect(0);
    let first = cluster.key_on(1, "first");
    cluster.check(client, &format!("SET {first} x"), "OK");
    for command in [format!("SET {first} y"), format!("APPEND {first} y"), format!("SET {first} y EX 10")] {
        let reply = text(&cluster.call(client, &command));
        assert!(reply.contains(oom), "{command}: {reply}");
    }
    cluster.check(client, &format!("GET {first}"), "\"x\"");
    cluster.check(client, &format!("DEL {first}"), "(1)");
}

#[test]
fn a_primary_evicts_for_forwarded_writes() {
    let policy = Policy::parse("allkeys-lru").expect("one of Redis's");
    let setup = Setup { copies: 1, limited: Some((1, 64 * 1024, policy)), ..Setup::default() };
    let mut cluster = Cluster::settled(setup);
    let client = cluster.connect(0);
    let value = "v".repeat(1_000);
    for number in 0..300 {
        let key = cluster.key_on(1, &format!("key{number}:"));
        cluster.check(client, &format!("SET {key} {value}"), "OK");
    }
    let held = cluster.nodes[1].shared.keys_held();
    assert!((20..70).contains(&held), "{held}");
}

/// A full destination is detected before anything is popped, and a decided change is completed there.
#[test]
fn nothing_is_lost_on_the_way_to_or_from_a_full_node() {
    let oom = "OOM command not allowed when used memory > 'maxmemory'.";
    let mut cluster =
        Cluster::settled(Setup { limited: Some((1, 1, Policy::NoEviction)), ..Setup::default() });
    let client = cluster.connect(0);
    let (own, full, kept) = (cluster.key_on(0, "own"), cluster.key_on(1, "full"), cluster.key_on(1, "kept"));
    cluster.check(client, &format!("SET {kept} v"), "OK");
    cluster.check(client, &format!("RPUSH {own} 1 2 3"), "(3)");
    for command in ["RPOPLPUSH $own $full", "LMOVE $own $full LEFT LEFT", "BLMOVE $own $full LEFT LEFT 0.1"] {
        let command = command.replace("$own", &own).replace("$full", &full);
        let reply = text(&cluster.call(client, &command));
        assert!(reply.contains(oom), "{command}: {reply}");
        cluster.check(client, &format!("LRANGE {own} 0 -1"), "[\"1\" \"2\" \"3\"]");
        cluster.check(client, &format!("EXISTS {full}"), "(0)");
    }
    cluster.check(client, &format!("DEL {own}"), "(1)");
    cluster.check(client, &format!("SADD {own} 1 2"), "(2)");
    // Redis does not refuse it either: it needs no more memory than it frees.
    cluster.check(client, &format!("SMOVE {own} {full} 1"), "(1)");
    cluster.check(client, &format!("SMEMBERS {own}"), "[\"2\"]");
    cluster.check(client, &format!("SMEMBERS {full}"), "[\"1\"]");
    cluster.check(client, &format!("RENAME {kept} {own}"), "OK");
    cluster.check(client, &format!("GET {own}"), "\"v\"");
    cluster.check(client, &format!("EXISTS {kept}"), "(0)");
}

/// A message in flight is dropped: the client would take it for the reply to its next command.
#[test]
fn an_unsubscribed_client_gets_no_message() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, workers: 1, copies: 1, ..Setup::default() });
    let (publisher, subscriber) = (cluster.connect(0), cluster.connect(0));
    for round in 0..50 {
        cluster.check(subscriber, "SUBSCRIBE news", "[\"subscribe\" \"news\" (1)]");
        cluster.send(publisher, "PUBLISH news x");
        cluster.send(subscriber, "UNSUBSCRIBE news");
        cluster.send(subscriber, "ECHO next");
        let mut replies = vec![text(&cluster.wait(subscriber))];
        while !replies.last().is_some_and(|last| last.contains("unsubscribe")) {
            replies.push(text(&cluster.wait(subscriber)));
        }
        assert_eq!(text(&cluster.wait(subscriber)), "\"next\"", "round {round}, after {replies:?}");
        cluster.wait(publisher);
    }
}

#[test]
fn an_unauthenticated_client_cannot_accumulate_replies() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
    let (owner, friend) = (cluster.connect(0), cluster.connect(0));
    cluster.check(owner, "ACL SETUSER default resetpass >secret", "OK");
    let stranger = cluster.connect(0);
    assert!(text(&cluster.call(stranger, "GET k")).starts_with("-NOAUTH "));
    for client in [stranger, friend] {
        (0..5_000).for_each(|_| cluster.send(client, "PING"));
    }
    cluster.run(Duration::from_millis(100));
    assert!(cluster.is_closed(stranger) && !cluster.is_closed(friend));
}

/// Replies of RESP2 are known by their order alone.
#[test]
fn a_message_does_not_overtake_replies() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(1, "k");
    let (publisher, subscriber) = (cluster.connect(0), cluster.connect(0));
    for round in 0..50 {
        cluster.send(subscriber, &format!("SET {key} {round}"));
        cluster.send(subscriber, "SUBSCRIBE news");
        for _ in 0..3 {
            cluster.send(publisher, "PUBLISH news x");
        }
        assert_eq!(text(&cluster.wait(subscriber)), "OK", "round {round}");
        assert_eq!(text(&cluster.wait(subscriber)), "[\"subscribe\" \"news\" (1)]", "round {round}");
        cluster.send(subscriber, "UNSUBSCRIBE news");
        while !text(&cluster.wait(subscriber)).contains("unsubscribe") {}
        (0..3).for_each(|_| drop(cluster.wait(publisher)));
    }
}
