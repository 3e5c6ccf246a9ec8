//! Transactions whose keys have different primaries are atomic for every client, on any node.

mod derived_keys;
mod keyless;
mod watch;

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, id};
use cluster::map::{MapCommand, PartitionOp};
use std::time::Duration;
use stdx::planted::fails_with;

/// Of `return redis.call('get', KEYS[1])`.
const GET_DIGEST: &str = "4e6d8fc8bb01276962cce5371fa795a7763657ae";

/// Sends a transaction as one pipeline.
fn send(cluster: &mut Cluster, client: ClientId, commands: &[String]) {
    cluster.send(client, "MULTI");
    commands.iter().for_each(|command| cluster.send(client, command));
    cluster.send(client, "EXEC");
}

/// Waits for what EXEC answers.
fn outcome(cluster: &mut Cluster, client: ClientId, commands: &[String]) -> protocol::Value {
    assert_eq!(text(&cluster.wait(client)), "OK");
    for command in commands {
        assert_eq!(text(&cluster.wait(client)), "QUEUED", "{command}");
    }
    cluster.wait(client)
}

fn check(cluster: &mut Cluster, client: ClientId, lines: &[(String, &str)]) {
    let commands: Vec<String> = lines.iter().map(|(command, _)| command.clone()).collect();
    send(cluster, client, &commands);
    let expected: Vec<&str> = lines.iter().map(|(_, reply)| *reply).collect();
    let reply = text(&outcome(cluster, client, &commands));
    assert_eq!(reply, format!("[{}]", expected.join(" ")), "seed {}", cluster.setup.seed);
}

fn keys(cluster: &Cluster) -> [String; 3] {
    [0, 1, 2].map(|node| cluster.key_on(node, "key"))
}

#[test]
fn replies_come_in_the_order_of_the_commands() {
    for seed in 0..4 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let [a, b, c] = keys(&cluster);
        for node in 0..3 {
            let client = cluster.connect(node);
            check(
                &mut cluster,
                client,
                &[
                    (format!("RPUSH {a} 1 2"), "(2)"),
                    ("PING".to_owned(), "PONG"),
                    (format!("SET {b} text"), "OK"),
                    (
                        format!("LPOP {b}"),
                        "-WRONGTYPE Operation against a key holding the wrong kind of value",
                    ),
                    (format!("RPOPLPUSH {a} {c}"), "\"2\""),
                    (format!("BLPOP {c} 0"), &format!("[\"{c}\" \"2\"]")),
                    (format!("BLPOP {c} 0"), "nil"),
                    (format!("EXISTS {a} {b} {c}"), "(2)"),
                    (format!("SORT {a} BY nosort GET {b}"), "[nil]"),
                    ("DBSIZE".to_owned(), "(2)"),
                    (format!("DEL {a} {b} {c}"), "(2)"),
                ],
            );
            cluster.check(client, &format!("MGET {a} {b} {c}"), "[nil nil nil]");
        }
    }
}

#[test]
fn keyspace_commands_run_in_order() {
    for nodes in [1, 3] {
        let mut cluster = Cluster::settled(Setup { nodes, ..Setup::default() });
        let (a, b) = (cluster.key_on(0, "first"), cluster.key_on(nodes - 1, "last"));
        for node in 0..nodes {
            let client = cluster.connect(node);
            cluster.check(client, &format!("SET {a} old"), "OK");
            let commands = [
                (format!("GET {a}"), "\"old\""),
                ("FLUSHDB".to_owned(), "OK"),
                ("RANDOMKEY".to_owned(), "nil"),
                (format!("SET {b} new"), "OK"),
                ("DBSIZE".to_owned(), "(1)"),
                ("KEYS *".to_owned(), &format!("[\"{b}\"]")),
                ("SWAPDB 0 1".to_owned(), "OK"),
                (format!("GET {b}"), "nil"),
                ("SWAPDB 0 99".to_owned(), "-ERR DB index is out of range"),
                ("SWAPDB 1 0".to_owned(), "OK"),
                (format!("GET {b}"), "\"new\""),
            ];
            check(&mut cluster, client, &commands);
            cluster.check(client, &format!("MGET {a} {b}"), "[nil \"new\"]");
            if nodes == 1 {
                let found = format!("[\"0\" [\"{b}\"]]");
                check(&mut cluster, client, &[("SCAN 0 COUNT 100000".to_owned(), &found)]);
            }
        }
    }
}

#[test]
fn a_command_that_lacks_an_argument_fails_alone() {
    let mut cluster = Cluster::settled(Setup::default());
    let [a, b, _] = keys(&cluster);
    let client = cluster.connect(2);
    cluster.check(client, &format!("MSET {a} 1 {b}"), "-ERR wrong number of arguments for 'mset' command");
    let uneven = "-ERR wrong number of arguments for 'mset' command";
    let late = "-ERR timeout is not a float or out of range";
    check(
        &mut cluster,
        client,
        &[
            (format!("MSET {a} 1 {b}"), uneven),
            (format!("BLMOVE {a} {b} LEFT LEFT soon"), late),
            (format!("SET {a} 1"), "OK"),
        ],
    );
}

#[test]
fn reading_a_stream_does_not_abort_a_watch() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(1, "stream");
    let (client, other) = (cluster.connect(0), cluster.connect(2));
    cluster.check(client, &format!("XADD {key} 1-1 a b"), "\"1-1\"");
    cluster.check(client, &format!("XGROUP CREATE {key} group 0"), "OK");
    for (command, expected) in [("XGROUP CREATECONSUMER KEY group me", "[(1)]"), ("XADD KEY 2-1 a b", "nil")]
    {
        cluster.check(client, &format!("WATCH {key}"), "OK");
        cluster.call(other, &command.replace("KEY", &key));
        let commands = [format!("XLEN {key}")];
        send(&mut cluster, client, &commands);
        assert_eq!(text(&outcome(&mut cluster, client, &commands)), expected, "{command}");
    }
}

#[test]
fn removing_an_already_expired_key_does_not_abort_a_watch() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(1, "over");
    let client = cluster.connect(0);
    for (commands, expected) in
        [(&["SUNIONSTORE KEY none"][..], "[PONG]"), (&["SADD KEY a", "DEL KEY"], "nil")]
    {
        cluster.check(client, &format!("SET {key} x PX 1"), "OK");
        cluster.run(Duration::from_millis(2));
        cluster.check(client, &format!("WATCH {key}"), "OK");
        for command in commands {
            cluster.call(client, &command.replace("KEY", &key));
        }
        send(&mut cluster, client, &["PING".to_owned()]);
        assert_eq!(text(&outcome(&mut cluster, client, &["PING".to_owned()])), expected);
    }
}

#[test]
fn scripts_run_among_the_commands() {
    let mut cluster = Cluster::settled(Setup::default());
    let [a, b, _] = keys(&cluster);
    let client = cluster.connect(2);
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, &format!("SET {a} 7"), "QUEUED");
    cluster.send_words(client, &[b"EVAL", b"return redis.call('incr', KEYS[1])", b"1", a.as_bytes()]);
    assert_eq!(text(&cluster.wait(client)), "QUEUED");
    cluster.check(client, &format!("SET {b} 1"), "QUEUED");
    cluster.send_words(client, &[b"EVAL", b"return 'no key'", b"0"]);
    assert_eq!(text(&cluster.wait(client)), "QUEUED");
    let both = b"return redis.call('get', KEYS[1]) + redis.call('get', KEYS[2])";
    cluster.send_words(client, &[b"EVAL", both, b"2", a.as_bytes(), b.as_bytes()]);
    assert_eq!(text(&cluster.wait(client)), "QUEUED");
    cluster.check(client, "EXEC", "[OK (8) OK \"no key\" (9)]");
    // Known by its digest to the node that was asked only.
    cluster.send_words(client, &[b"EVAL", b"return redis.call('get', KEYS[1])", b"1", a.as_bytes()]);
    assert_eq!(text(&cluster.wait(client)), "\"8\"");
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, &format!("EVALSHA {GET_DIGEST} 1 {a}"), "QUEUED");
    cluster.check(client, "EXEC", "[\"8\"]");
}

#[test]
fn later_pipelined_commands_run_after_exec() {
    let mut cluster = Cluster::settled(Setup::default());
    let [a, b, _] = keys(&cluster);
    for node in 0..3 {
        let client = cluster.connect(node);
        let commands = [format!("SET {a} {node}"), format!("SET {b} {node}")];
        send(&mut cluster, client, &commands);
        cluster.send(client, &format!("GET {a}"));
        cluster.send(client, &format!("GET {b}"));
        assert_eq!(text(&outcome(&mut cluster, client, &commands)), "[OK OK]");
        for _ in 0..2 {
            assert_eq!(text(&cluster.wait(client)), format!("\"{node}\""));
        }
    }
}

#[test]
fn a_watched_key_on_any_primary_decides() {
    for seed in 0..4 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let keys = keys(&cluster);
        let other = cluster.connect(0);
        for node in 0..3 {
            let client = cluster.connect(node);
            let commands = keys.each_ref().map(|key| format!("SET {key} mine"));
            for changed in &keys {
                cluster.check(client, &format!("WATCH {}", keys.join(" ")), "OK");
                cluster.check(other, &format!("SET {changed} theirs"), "OK");
                send(&mut cluster, client, &commands);
                assert_eq!(text(&outcome(&mut cluster, client, &commands)), "nil");
                cluster.check(client, &format!("GET {changed}"), "\"theirs\"");
            }
            cluster.check(client, &format!("WATCH {}", keys.join(" ")), "OK");
            send(&mut cluster, client, &commands);
            assert_eq!(text(&outcome(&mut cluster, client, &commands)), "[OK OK OK]");
            cluster.check(client, &format!("DEL {}", keys.join(" ")), "(3)");
        }
    }
}

/// Moves amounts between accounts on all nodes, while others read them all and change some alone.
#[test]
fn transactions_are_isolated_and_do_not_deadlock() {
    for seed in 0..12 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let accounts = keys(&cluster);
        let clients: Vec<ClientId> = (0..12).map(|number| cluster.connect(number % 3)).collect();
        let alone = cluster.connect(1);
        let all = accounts.each_ref().map(|key| format!("GET {key}"));
        for _ in 0..15 {
            let mut asked = Vec::new();
            for (number, client) in clients.iter().enumerate() {
                let from = cluster.random.below(3) as usize;
                let moved = [
                    format!("DECRBY {} 5", accounts[from]),
                    format!("INCRBY {} 5", accounts[(from + 1) % 3]),
                ];
                let commands = if number % 2 == 0 { all.to_vec() } else { moved.to_vec() };
                send(&mut cluster, *client, &commands);
                asked.push((*client, commands));
            }
            cluster.send(alone, &format!("APPEND {}:x y", accounts[2]));
            for (client, commands) in asked {
                let reply = outcome(&mut cluster, client, &commands);
                let protocol::Value::Array(values) = reply else { panic!("{} (seed {seed})", text(&reply)) };
                if commands.len() == 3 {
                    let amount = |value: &protocol::Value| value.as_bytes().and_then(protocol::parse_i64);
                    let sum: i64 = values.iter().filter_map(amount).sum();
                    assert_eq!(sum, 0, "seed {seed}: {values:?}");
                }
            }
            assert!(text(&cluster.wait(alone)).starts_with('('), "seed {seed}");
        }
    }
}

#[test]
fn transactions_continue_while_partitions_move() {
    for seed in 0..6 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        cluster.control.plans = true;
        cluster.control.coordinates = true;
        let [a, b, c] = keys(&cluster);
        let clients = [0, 1, 2].map(|node| cluster.connect(node));
        let commands = [&a, &b, &c].map(|key| format!("INCR {key}"));
        for round in 1..=10 {
            for client in clients {
                send(&mut cluster, client, &commands);
            }
            // The coordinators hand over all that a node has which leaves.
            if round == 2 {
                cluster.commit(&MapCommand::Leave { node: id(seed as usize % 3) });
            }
            for client in clients {
                let reply = outcome(&mut cluster, client, &commands);
                assert!(matches!(reply, protocol::Value::Array(_)), "seed {seed}: {}", text(&reply));
            }
            for key in [&a, &b, &c] {
                cluster.check(clients[0], &format!("GET {key}"), &format!("\"{}\"", 3 * round));
            }
        }
    }
}

#[test]
fn a_node_that_fails_leaves_nothing_locked() {
    for seed in 0..12 {
        let mut cluster = Cluster::settled(Setup { seed, copies: 3, ..Setup::default() });
        let [a, b, c] = keys(&cluster);
        let (client, other) = (cluster.connect(0), cluster.connect(1));
        let commands = [&a, &b, &c].map(|key| format!("SET {key} x"));
        send(&mut cluster, client, &commands);
        let head_start = cluster.random.below(1500);
        cluster.run(Duration::from_micros(head_start));
        cluster.nodes[0].paused = true;
        cluster.fail_over(0);
        cluster.deliver_map(1);
        for key in [&a, &b, &c] {
            let reply = text(&cluster.call(other, &format!("SET {key} y")));
            assert_eq!(reply, "OK", "{key} {head_start} seed {seed}");
        }
        // The other way round: one of the primaries fails, not the node that was asked.
        cluster.nodes[0].paused = false;
        cluster.take_back(0);
        let commands = [&b, &c].map(|key| format!("SET {key} z"));
        send(&mut cluster, other, &commands);
        cluster.run(Duration::from_micros(head_start));
        cluster.nodes[2].paused = true;
        cluster.fail_over(2);
        cluster.deliver_map(1);
        let reply = outcome(&mut cluster, other, &commands);
        let known = ["[OK OK]", "-INDOUBT", "-TRYAGAIN", "-CLUSTERDOWN"];
        assert!(known.iter().any(|known| text(&reply).starts_with(known)), "seed {seed}: {}", text(&reply));
        // What the first node had reserved before it was stopped, or after it went on, ends by itself.
        cluster.run(Duration::from_secs(2));
        for key in [&b, &c] {
            let reply = text(&cluster.call(other, &format!("SET {key} y")));
            assert_eq!(reply, "OK", "after the second failure: {key} {head_start} seed {seed}");
        }
    }
}

#[test]
fn a_watched_key_that_has_changed_and_changed_back_ends_the_transaction_wherever_it_has_moved() {
    for changes_first in [true, false] {
        let mut cluster = Cluster::settled(Setup::default());
        // This handover does not drain, so the former primary may keep a record and have to be synced again.
        cluster.control.coordinates = true;
        let (client, other, key) = (cluster.connect(0), cluster.connect(1), cluster.key_on(0, "k"));
        cluster.check(client, &format!("WATCH {key}"), "OK");
        for changes in [changes_first, !changes_first] {
            if changes {
                cluster.check(other, &format!("SET {key} 1"), "OK");
                cluster.check(client, &format!("GET {key}"), "\"1\"");
                cluster.check(other, &format!("DEL {key}"), "(1)");
            } else {
                let to = id(cluster.replicas_of(&key)[0]);
                cluster.change(&key, PartitionOp::HandOver { to });
                (0..3).for_each(|node| cluster.deliver_map(node));
            }
        }
        cluster.check(client, "MULTI", "OK");
        cluster.check(client, &format!("SET {key} 2"), "QUEUED");
        cluster.check(client, "EXEC", "nil");
    }
}

/// Watching a changed key again must not hide the change from an earlier watcher.
#[test]
fn a_watch_is_not_renewed_by_others() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
    let (watcher, writer) = (cluster.connect(0), cluster.connect(0));
    cluster.check(watcher, "SET {t}k 0", "OK");
    cluster.check(watcher, "WATCH {t}k", "OK");
    cluster.check(writer, "SET {t}k 1", "OK");
    for first in [0, 600] {
        let many: Vec<String> = (first..first + 600).map(|number| format!("{{t}}{number}")).collect();
        cluster.check(writer, &format!("WATCH {}", many.join(" ")), "OK");
    }
    cluster.check(writer, "WATCH {t}k", "OK");
    cluster.check(watcher, "MULTI", "OK");
    cluster.check(watcher, "SET {t}k 2", "QUEUED");
    cluster.check(watcher, "EXEC", "nil");
}

#[test]
fn a_transaction_whose_participants_do_not_answer_is_in_doubt_and_whole() {
    let mut cluster = Cluster::settled(Setup::default());
    let [a, b, c] = keys(&cluster);
    let client = cluster.connect(0);
    for other in [1, 2] {
        cluster.net.stall(other, 0, true);
    }
    let commands = [&a, &b, &c].map(|key| format!("SET {key} 1"));
    send(&mut cluster, client, &commands);
    cluster.send(client, "ECHO next");
    let refused = text(&outcome(&mut cluster, client, &commands));
    assert!(refused.starts_with("-INDOUBT "), "{refused}");
    assert_eq!(text(&cluster.wait(client)), "\"next\"");
    for other in [1, 2] {
        cluster.net.stall(other, 0, false);
    }
    let found = text(&cluster.call(client, &format!("EXISTS {a} {b} {c}")));
    assert!(["(0)", "(3)"].contains(&found.as_str()), "{found}");
}

#[test]
fn a_pause_of_writes_holds_transactions_that_write() {
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, ..Setup::default() });
    let (writer, reader, other) = (cluster.connect(0), cluster.connect(0), cluster.connect(0));
    for (client, command) in [(writer, "SET k 1"), (reader, "GET k")] {
        cluster.check(client, "MULTI", "OK");
        cluster.check(client, command, "QUEUED");
    }
    cluster.check(other, "CLIENT PAUSE 1000 WRITE", "OK");
    cluster.send(writer, "EXEC");
    cluster.check(reader, "EXEC", "[nil]");
    cluster.run(Duration::from_millis(500));
    assert_eq!(cluster.reply(writer), None);
    assert_eq!(text(&cluster.wait(writer)), "[OK]");
}

#[test]
fn planted_bugs_are_caught() {
    assert!(fails_with("skip-the-watch", a_watched_key_on_any_primary_decides));
    assert!(fails_with(
        "forget-what-was-watched",
        a_watched_key_that_has_changed_and_changed_back_ends_the_transaction_wherever_it_has_moved
    ));
}
