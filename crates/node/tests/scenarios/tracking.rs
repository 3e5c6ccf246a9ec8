//! CLIENT TRACKING: a client of any node gets invalidations, wherever the key is and is changed from.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// Connects a tracking client.
fn tracker(cluster: &mut Cluster, node: usize, options: &str) -> ClientId {
    let client = cluster.connect(node);
    cluster.call(client, "HELLO 3");
    cluster.check(client, &format!("CLIENT TRACKING ON{options}"), "OK");
    client
}

/// The invalidations that a client has received since the last call, in order.
fn told(cluster: &mut Cluster, client: ClientId) -> Vec<String> {
    cluster.run(Duration::from_millis(10));
    let messages = std::iter::from_fn(|| cluster.reply(client));
    messages.map(|value| text(&value).replace("[\"invalidate\" ", "").replace("]]", "]")).collect()
}

#[test]
fn a_change_through_any_node_reaches_a_client_of_any_other() {
    for seed in 0..4 {
        let workers = 1 + (seed % 2) as usize;
        let mut cluster = Cluster::settled(Setup { seed, workers, ..Setup::default() });
        for owner in 0..3 {
            let (key, other) = (cluster.key_on(owner, "key"), cluster.key_on((owner + 1) % 3, "other"));
            let names = format!("[\"{key}\"]");
            let client = tracker(&mut cluster, (owner + 1 + seed as usize % 2) % 3, "");
            let writer = cluster.connect((owner + 2) % 3);
            for command in [
                format!("SET {key} v"),
                format!("APPEND {key} w"),
                format!("EXPIRE {key} 100"),
                format!("RENAME {key} {other}"),
                format!("RENAME {other} {key}"),
                format!("MSET {other} 1 {key} 2"),
                format!("DEL {key}"),
                format!("SETRANGE {key} 1 x"),
                format!("SUNIONSTORE {key} {other}x {other}y"),
                format!("BITOP NOT {key} {other}"),
            ] {
                cluster.call(client, &format!("TYPE {key}"));
                assert_eq!(told(&mut cluster, client), Vec::<String>::new(), "before {command}");
                assert_ne!(text(&cluster.call(writer, &command)).chars().next(), Some('-'), "{command}");
                assert_eq!(
                    told(&mut cluster, client),
                    std::slice::from_ref(&names),
                    "{command} (seed {seed})"
                );
                cluster.call(writer, &format!("SET {key} again"));
                assert_eq!(told(&mut cluster, client), Vec::<String>::new(), "it was told already");
                cluster.call(writer, &format!("SET {other} again"));
            }
        }
    }
}

#[test]
fn undeclared_keys_that_a_script_reads_are_tracked() {
    let mut cluster = Cluster::settled(Setup::default());
    for (asked, declared, read) in (0..27).map(|it| (it % 3, it / 3 % 3, it / 9)) {
        let (declared, read) = (cluster.key_on(declared, "declared"), cluster.key_on(read, "read"));
        let (client, writer) = (tracker(&mut cluster, asked, ""), cluster.connect(0));
        let script = format!("EVAL return(redis.call('get',ARGV[1])) 1 {declared} {read}");
        for commands in [&[&script[..]][..], &["MULTI", &script, "EXEC"], &["MULTI", &script, "PING", "EXEC"]]
        {
            commands.iter().for_each(|command| drop(cluster.call(client, command)));
            cluster.check(writer, &format!("SET {read} v"), "OK");
            assert_eq!(told(&mut cluster, client), [format!("[\"{read}\"]")], "{commands:?} at {asked}");
        }
    }
}

#[test]
fn client_tracking_and_caching_in_a_multi_apply_to_the_reads_after_them() {
    let mut cluster = Cluster::settled(Setup::default());
    let keys = [cluster.key_on(1, "before"), cluster.key_on(2, "after"), cluster.key_on(0, "later")];
    let [before, after, later] = &keys;
    let writer = cluster.connect(1);
    for (client, command, tracked) in [
        (cluster.connect(0), "TRACKING ON", &[after, later][..]),
        (tracker(&mut cluster, 0, " OPTIN"), "CACHING YES", &[after]),
        (tracker(&mut cluster, 0, " OPTOUT"), "CACHING NO", &[before, later]),
    ] {
        for line in [
            "HELLO 3",
            "MULTI",
            &format!("EXISTS {before}"),
            &format!("CLIENT {command}"),
            &format!("EXISTS {after}"),
            "EXEC",
            &format!("EXISTS {later}"),
        ] {
            cluster.call(client, line);
        }
        assert_eq!(told(&mut cluster, client), Vec::<String>::new(), "{command}");
        for key in &keys {
            cluster.check(writer, &format!("SET {key} v"), "OK");
            let expected: Vec<_> =
                tracked.contains(&key).then(|| format!("[\"{key}\"]")).into_iter().collect();
            assert_eq!(told(&mut cluster, client), expected, "{command}");
        }
    }
}

#[test]
fn a_transaction_invalidates_its_writer_no_later_than_it_replies() {
    let mut cluster = Cluster::settled(Setup::default());
    let [a, b, c] = [0, 1, 2].map(|node| cluster.key_on(node, "key"));
    let script = "EVAL redis.call('set',KEYS[1],1);redis.call('set',KEYS[2],1) 2";
    for options in ["", " BCAST"] {
        let client = tracker(&mut cluster, 0, options);
        for (first, second) in [(&a, &b), (&b, &c)] {
            for command in [
                format!("MSET {first} 1 {second} 2"),
                format!("{script} {first} {second}"),
                format!("DEL {first} {second}"),
            ] {
                cluster.call(client, &format!("MGET {first} {second}"));
                cluster.send(client, &command);
                let mut invalidated = String::new();
                while let push @ protocol::Value::Push(_) = cluster.wait(client) {
                    invalidated += &text(&push);
                }
                // As in Redis, they may follow the reply in the same write.
                invalidated.extend(std::iter::from_fn(|| cluster.reply(client)).map(|push| text(&push)));
                let is_named = |key: &String| invalidated.contains(&format!("\"{key}\""));
                assert!(is_named(first) && is_named(second), "{command}{options}: {invalidated}");
                assert_eq!(told(&mut cluster, client), Vec::<String>::new(), "once is enough");
            }
        }
    }
}

#[test]
fn noloop_suppresses_invalidations_of_the_clients_own_script() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = tracker(&mut cluster, 0, " NOLOOP");
    for node in 0..3 {
        let key = cluster.key_on(node, "key");
        cluster.call(client, &format!("GET {key}"));
        cluster.check(client, &format!("EVAL return(redis.call('incr',KEYS[1])) 1 {key}"), "(1)");
        assert_eq!(told(&mut cluster, client), Vec::<String>::new(), "at {node}");
    }
}

#[test]
fn scripts_transactions_expiry_and_flushes_invalidate() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, writer) = (tracker(&mut cluster, 0, ""), cluster.connect(1));
    for owner in 0..3 {
        let key = cluster.key_on(owner, "key");
        let names = [format!("[\"{key}\"]")];
        cluster.call(client, &format!("GET {key}"));
        cluster
            .send_words(writer, &[b"EVAL", b"return redis.call('set', KEYS[1], '1')", b"1", key.as_bytes()]);
        assert_eq!(text(&cluster.wait(writer)), "OK");
        assert_eq!(told(&mut cluster, client), names);
        // What a transaction reads is remembered too.
        for (command, reply) in [("MULTI", "OK"), (&format!("GET {key}"), "QUEUED"), ("EXEC", "[\"1\"]")] {
            cluster.check(client, command, reply);
        }
        for command in ["MULTI", &format!("INCR {key}"), &format!("PEXPIRE {key} 20"), "EXEC"] {
            cluster.call(writer, command);
        }
        assert_eq!(told(&mut cluster, client), names);
        cluster.check(client, &format!("GET {key}"), "\"2\"");
        cluster.run(Duration::from_millis(120));
        assert_eq!(told(&mut cluster, client), names, "it has expired");
        cluster.check(client, &format!("GET {key}"), "nil");
        cluster.check(writer, &format!("SET {key} 3"), "OK");
        assert_eq!(told(&mut cluster, client), names);
    }
    cluster.check(writer, "FLUSHALL", "OK");
    assert_eq!(told(&mut cluster, client), ["nil]"], "one message for all partitions");
    let figures = text(&cluster.call(client, "INFO stats"));
    assert!(figures.contains("tracking_total_keys:0\r\n"), "{figures}");
}

#[test]
fn a_message_never_overtakes_the_reply_that_it_is_about() {
    for seed in 0..40 {
        let mut cluster = Cluster::settled(Setup { seed, workers: 2, ..Setup::default() });
        let key = cluster.key_on(2, "key");
        let (client, writer) = (tracker(&mut cluster, 0, ""), cluster.connect(1));
        let mut number = 0;
        for _ in 0..30 {
            cluster.send(client, &format!("GET {key}"));
            number += 1;
            cluster.check(writer, &format!("SET {key} {number}"), "OK");
            cluster.run(Duration::from_millis(5));
            let mut copy = None;
            while let Some(value) = cluster.reply(client) {
                let line = text(&value);
                copy = if line.contains("invalidate") { None } else { Some(line) };
            }
            let expected = format!("\"{number}\"");
            assert!(
                copy.as_ref().is_none_or(|copy| *copy == expected),
                "{copy:?}, not {number} (seed {seed})"
            );
        }
    }
}

#[test]
fn modes() {
    for workers in [1, 2] {
        let mut cluster = Cluster::settled(Setup { workers, ..Setup::default() });
        let keys: Vec<String> = (0..3).map(|owner| cluster.key_on(owner, "key")).collect();
        let writer = cluster.connect(1);
        let client = tracker(&mut cluster, 0, " OPTIN");
        for key in &keys {
            cluster.call(client, &format!("GET {key}"));
            cluster.call(writer, &format!("SET {key} 1"));
            assert_eq!(told(&mut cluster, client), Vec::<String>::new());
            cluster.check(client, "CLIENT CACHING YES", "OK");
            cluster.call(client, &format!("GET {key}"));
            cluster.call(writer, &format!("SET {key} 2"));
            assert_eq!(told(&mut cluster, client), [format!("[\"{key}\"]")]);
        }
        let own = tracker(&mut cluster, 0, " NOLOOP");
        for key in &keys {
            cluster.call(own, &format!("GET {key}"));
            cluster.call(own, &format!("SET {key} 3"));
            cluster.call(own, &format!("MSET {} 4", keys.join(" 4 ")));
            assert_eq!(told(&mut cluster, own), Vec::<String>::new(), "its own change");
            cluster.call(writer, &format!("SET {key} 5"));
            assert_eq!(told(&mut cluster, own), [format!("[\"{key}\"]")], "it had the value all the time");
        }
        let all = tracker(&mut cluster, 2, " BCAST PREFIX ke PREFIX other");
        cluster.check(all, "CLIENT TRACKINGINFO", "Map([(Bulk([102, 108, 97, 103, 115]), Set([Bulk([111, 110]), Bulk([98, 99, 97, 115, 116])])), (Bulk([114, 101, 100, 105, 114, 101, 99, 116]), Integer(0)), (Bulk([112, 114, 101, 102, 105, 120, 101, 115]), Array([Bulk([107, 101]), Bulk([111, 116, 104, 101, 114])]))])");
        cluster.call(writer, "SET nokey 1");
        cluster.call(writer, &format!("SET {} 1", keys[0]));
        assert_eq!(told(&mut cluster, all), [format!("[\"{}\"]", keys[0])]);
        cluster.check(all, "RESET", "RESET");
        cluster.call(writer, &format!("SET {} 1", keys[0]));
        assert_eq!(told(&mut cluster, all), Vec::<String>::new());
    }
}

#[test]
fn invalidations_are_redirected_to_another_connection() {
    let mut cluster = Cluster::settled(Setup::default());
    let (writer, client, subscriber) = (cluster.connect(1), cluster.connect(0), cluster.connect(0));
    let id = text(&cluster.call(subscriber, "CLIENT ID")).replace(['(', ')'], "");
    cluster.check(
        subscriber,
        "SUBSCRIBE __redis__:invalidate",
        "[\"subscribe\" \"__redis__:invalidate\" (1)]",
    );
    cluster.check(client, &format!("CLIENT TRACKING ON REDIRECT {id}"), "OK");
    cluster.check(client, "CLIENT GETREDIR", &format!("({id})"));
    for owner in 0..3 {
        let key = cluster.key_on(owner, "key");
        cluster.call(client, &format!("GET {key}"));
        cluster.call(writer, &format!("SET {key} 1"));
        let message = format!("[\"message\" \"__redis__:invalidate\" [\"{key}\"]");
        assert_eq!(told(&mut cluster, subscriber), [message]);
        cluster.call(client, &format!("GET {key}"));
    }
    cluster.check(writer, "FLUSHALL", "OK");
    assert_eq!(told(&mut cluster, subscriber), ["[\"message\" \"__redis__:invalidate\" nil]"]);
    assert_eq!(told(&mut cluster, client), Vec::<String>::new());
    cluster.close(subscriber);
    cluster.call(client, "HELLO 3");
    cluster.call(client, "GET key");
    cluster.call(writer, "SET key 1");
    assert_eq!(told(&mut cluster, client), [format!("[\"tracking-redir-broken\" ({id})]")]);
    let line = text(&cluster.call(client, "CLIENT INFO"));
    assert!(line.contains("flags=tR ") && line.contains(&format!("redir={id} ")), "{line}");
}

#[test]
fn a_lost_link_and_a_new_primary_invalidate() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(1, "key");
    let names = [format!("[\"{key}\"]")];
    let client = tracker(&mut cluster, 0, "");
    cluster.call(client, &format!("GET {key}"));
    let now = cluster.now();
    cluster.net.break_links(0, 1, now, &mut cluster.random);
    cluster.run(Duration::from_millis(50));
    assert_eq!(told(&mut cluster, client), names);
    cluster.call(client, &format!("GET {key}"));
    assert_eq!(told(&mut cluster, client), Vec::<String>::new());
    cluster.control.fails_over = true;
    cluster.nodes[1].paused = true;
    cluster.until("a new primary", |cluster| cluster.primary_of(&key) != 1);
    assert_eq!(told(&mut cluster, client), names);
}

#[test]
fn a_read_after_the_clients_own_write_may_be_cached() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, workers: 3, ..Setup::default() });
    let client = tracker(&mut cluster, 0, "");
    for key in (0..50).map(|number| format!("key-{number}")) {
        cluster.check(client, &format!("SET {key} v"), "OK");
        cluster.check(client, &format!("GET {key}"), "\"v\"");
        assert_eq!(told(&mut cluster, client), Vec::<String>::new(), "{key}");
        cluster.check(client, &format!("DEL {key}"), "(1)");
        assert_eq!(told(&mut cluster, client), [format!("[\"{key}\"]")]);
    }
}

#[test]
fn a_flush_without_keys_and_every_change_of_a_cached_reply_invalidate() {
    let mut cluster = Cluster::settled(Setup::default());
    let writer = cluster.connect(1);
    let clients = [0, 1, 2].map(|node| tracker(&mut cluster, node, ""));
    for line in ["FLUSHDB", "FLUSHALL", "XADD s 1 f v", "XGROUP CREATE s g 0", "SWAPDB 0 1"] {
        for client in clients {
            cluster.call(client, "XINFO GROUPS s");
        }
        assert!(!cluster.call(writer, line).is_error(), "{line}");
        for client in clients {
            assert_eq!(told(&mut cluster, client).len(), 1, "{line}");
        }
    }
}
