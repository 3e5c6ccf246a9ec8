//! Rules 13 to 16: transactions are isolated and atomic, take few round trips, and block only their keys.

use crate::harness::client::{ClientId, code, text};
use crate::harness::{Cluster, Setup, id};
use cluster::map::PartitionOp;
use std::time::Duration;
use stdx::planted::guards_against;
use store::eviction::Policy;

/// One way between two nodes, where round trips are counted: far longer than all else takes.
const DELAY: Duration = Duration::from_millis(20);
/// Takes 1 from the first key and adds it to the second, which it has not declared.
const TRANSFER: &str = "redis.call('decr',KEYS[1]);return(redis.call('incr',ARGV[1]))";

fn keys<const N: usize>(cluster: &Cluster) -> [String; N] {
    std::array::from_fn(|node| cluster.key_on(node, "key"))
}

/// Sends the commands as one pipeline.
fn send_all(cluster: &mut Cluster, client: ClientId, commands: &[String]) {
    commands.iter().for_each(|command| cluster.send(client, command));
}

/// The reply to the last of the commands.
fn call_all(cluster: &mut Cluster, client: ClientId, commands: &[String]) -> String {
    send_all(cluster, client, commands);
    commands.iter().map(|_| text(&cluster.wait(client))).last().expect("there is a command")
}

fn multi(commands: impl IntoIterator<Item = String>) -> Vec<String> {
    ["MULTI".to_owned()].into_iter().chain(commands).chain(["EXEC".to_owned()]).collect()
}

/// Locks and records of transactions on the nodes that run.
fn leftovers(cluster: &Cluster) -> u64 {
    let running = cluster.nodes.iter().filter(|node| !node.paused);
    running.map(|node| node.shared.info().transactions).map(|info| info.locks + info.records).sum()
}

/// Whole round trips until the reply to the last of the commands, which is given too.
fn round_trips(cluster: &mut Cluster, client: ClientId, commands: &[String]) -> (u128, String) {
    cluster.run(10 * DELAY);
    let began = cluster.now();
    let reply = call_all(cluster, client, commands);
    (cluster.now().since(began).as_micros() / (2 * DELAY).as_micros(), reply)
}

#[test]
fn rule_15_a_transaction_takes_two_round_trips_and_one_to_replicas_at_most() {
    for nodes in [3, 5, 7] {
        let mut cluster = Cluster::settled(Setup { nodes, partitions: 32, ..Setup::default() });
        cluster.net.fixed_delay = Some(DELAY);
        let keys: Vec<String> = (0..nodes).map(|node| cluster.key_on(node, "key")).collect();
        let (client, all) = (cluster.connect(0), keys.join(" "));
        let each = |command: &str| multi(keys.iter().map(|key| format!("{command} {key}")));
        let list = |one: &str| format!("[{}]", vec![one; nodes].join(" "));
        let mset = format!("MSET {} 1", keys.join(" 1 "));
        assert_eq!(round_trips(&mut cluster, client, &[mset]), (2, "OK".to_owned()));
        assert_eq!(round_trips(&mut cluster, client, &each("INCR")), (2, list("(2)")));
        assert_eq!(round_trips(&mut cluster, client, &[format!("MGET {all}")]), (1, list("\"2\"")));
        assert_eq!(round_trips(&mut cluster, client, &each("GET")), (1, list("\"2\"")));
        cluster.check(client, &format!("WATCH {all}"), "OK");
        assert_eq!(round_trips(&mut cluster, client, &each("INCR")), (3, list("(3)")));
        let rename = format!("RENAME {} {}", keys[1], keys[2]);
        assert_eq!(round_trips(&mut cluster, client, &[rename]), (3, "OK".to_owned()));
        cluster.until("all records are forgotten", |cluster| leftovers(cluster) == 0);
    }
}

/// Starts a transfer through node 2 and calls `fail` some turns later. Returns whether it took effect.
fn interrupt(
    setup: Setup,
    commands: &dyn Fn(&[String; 3]) -> Vec<String>,
    turns: u64,
    fail: &dyn Fn(&mut Cluster),
) -> bool {
    let mut cluster = Cluster::settled(setup);
    let (keys, client) = (keys(&cluster), cluster.connect(2));
    let commands = commands(&keys);
    send_all(&mut cluster, client, &commands);
    (0..turns).for_each(|_| cluster.round());
    let replies: Vec<_> = std::iter::from_fn(|| cluster.reply(client)).collect();
    let is_acknowledged = replies.len() == commands.len();
    fail(&mut cluster);
    (cluster.control.fails_over, cluster.control.coordinates) = (true, true);
    cluster.until("no lock and no record is left", |cluster| leftovers(cluster) == 0);
    let running = (0..3).find(|node| !cluster.nodes[*node].paused).expect("one has failed");
    let (reader, read) = (cluster.connect(running), format!("MGET {} {}", keys[0], keys[1]));
    let mut seen = String::new();
    cluster.until("the keys are served", |cluster| {
        seen = text(&cluster.call(reader, &read));
        seen.starts_with('[')
    });
    let is_done = seen == "[\"-1\" \"1\"]";
    assert!(
        is_done || (seen == "[nil nil]" && !is_acknowledged),
        "{seen} after {turns} turns of {commands:?}"
    );
    is_done
}

#[test]
fn rule_14_whichever_node_fails_whenever_a_transaction_happens_wholly_or_not_at_all() {
    let by_multi = |[a, b, _]: &[String; 3]| multi([format!("DECR {a}"), format!("INCR {b}")]);
    let by_script = |[a, b, _]: &[String; 3]| vec![format!("EVAL {TRANSFER} 1 {a} {b}")];
    for commands in [&by_multi as &dyn Fn(&[String; 3]) -> Vec<String>, &by_script] {
        for node in 0..3 {
            let fail = |cluster: &mut Cluster| {
                cluster.nodes[node].paused = true;
                let now = cluster.now();
                cluster.net.vanish(node, now, &mut cluster.random);
                cluster.round_max = Duration::from_millis(4);
                cluster.fail_over(node);
            };
            let setup = |seed| Setup { seed, workers: 1, ..Setup::default() };
            let outcomes: Vec<bool> =
                (0..60).step_by(3).map(|turns| interrupt(setup(turns), commands, turns, &fail)).collect();
            assert!(outcomes.contains(&true), "node {node}: none has lasted");
            assert!(node != 2 || outcomes.contains(&false), "the coordinator has never failed in time");
        }
    }
}

#[test]
fn rule_14_a_write_to_two_partitions_of_one_primary_is_not_torn_by_its_failure() {
    let mut cluster = Cluster::settled(Setup { workers: 1, ..Setup::default() });
    let first = cluster.key_on(0, "a");
    let mut others = (0..).map(|number| cluster.key_on(0, &format!("b{number}:")));
    let second = others.find(|key| cluster.replicas_of(key) != cluster.replicas_of(&first)).expect("endless");
    let (client, cut_off) = (cluster.connect(0), cluster.replicas_of(&second)[0]);
    cluster.net.sever(0, cut_off, cluster.clock.mono(), &mut cluster.random);
    cluster.run(Duration::from_millis(50));
    cluster.send(client, &format!("MSET {first} 1 {second} 1"));
    cluster.run(Duration::from_millis(50));
    cluster.nodes[0].paused = true;
    cluster.fail_over(0);
    let reader = cluster.connect(1);
    cluster.run(Duration::from_millis(300));
    cluster.check(reader, &format!("MGET {first} {second}"), "[nil nil]");
}

#[test]
fn rule_14_a_prepare_that_arrives_after_the_others_have_aborted_is_refused() {
    let test = || {
        let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
        let ([a, b], client) = (keys(&cluster), cluster.connect(2));
        cluster.net.stall(2, 1, true);
        cluster.send(client, &format!("MSET {a} 1 {b} 1"));
        cluster.run(Duration::from_millis(20));
        // Node 0 has prepared. It hears no more of the coordinator, asks node 1, and aborts.
        cluster.net.stall(2, 0, true);
        cluster.until("node 0 has aborted", |cluster| leftovers(cluster) == 0);
        (0..2).for_each(|node| cluster.net.stall(2, node, false));
        assert_eq!(text(&cluster.wait(client)), "OK");
        cluster.check(client, &format!("MGET {a} {b}"), "[\"1\" \"1\"]");
    };
    test();
    assert!(crate::harness::fails_with("prepare-behind-the-fence", test));
}

#[test]
fn with_a_participant_at_maxmemory_nothing_is_written() {
    let limited = Some((1, 20_000, Policy::NoEviction));
    let mut cluster = Cluster::settled(Setup { copies: 1, limited, ..Setup::default() });
    let ([a, b, c], filler) = (keys(&cluster), cluster.connect(1));
    cluster.check(filler, &format!("SET {} {}", cluster.key_on(1, "filler"), "x".repeat(30_000)), "OK");
    for node in [0, 2] {
        let client = cluster.connect(node);
        cluster.check(client, &format!("RPUSH {c} job"), if node == 0 { "(1)" } else { "(2)" });
        for commands in [
            vec![format!("MSET {a} 1 {b} 1")],
            multi([format!("INCR {a}"), format!("INCR {b}")]),
            vec![format!("EVAL {TRANSFER} 1 {a} {b}")],
            vec![format!("LMOVE {c} {b} LEFT LEFT")],
            vec![format!("COPY {c} {b}")],
        ] {
            let reply = call_all(&mut cluster, client, &commands);
            assert!(
                reply.starts_with('-') && reply.contains("OOM command not allowed"),
                "{commands:?}: {reply}"
            );
            cluster.check(client, &format!("EXISTS {a} {b}"), "(0)");
        }
    }
    cluster.check(filler, &format!("LLEN {c}"), "(2)");
    cluster.check(filler, &format!("DEL {b} {c}"), "(1)");
}

/// A script of node 2 that has written `held` and waits for node 1, to which its link is stalled.
fn hold_a_lock(cluster: &mut Cluster, held: &str) -> ClientId {
    let (script, far) = (cluster.connect(2), cluster.key_on(1, "far"));
    cluster.net.stall(2, 1, true);
    cluster.send(script, &format!("EVAL {TRANSFER} 2 {held} {} {far}", cluster.key_on(2, "near")));
    cluster.run(Duration::from_millis(20));
    script
}

#[test]
fn rule_13_a_lock_wait_blocks_only_its_own_pipeline() {
    let mut cluster = Cluster::settled(Setup { workers: 1, copies: 1, ..Setup::default() });
    let (held, free) = (cluster.key_on(0, "held"), cluster.key_on(0, "free"));
    let script = hold_a_lock(&mut cluster, &held);
    let (waiter, other) = (cluster.connect(2), cluster.connect(2));
    send_all(&mut cluster, waiter, &[format!("GET {held}"), format!("SET {free} late")]);
    cluster.run(Duration::from_millis(20));
    cluster.check(other, &format!("GET {free}"), "nil");
    assert_eq!(cluster.reply(waiter), None);
    cluster.net.stall(2, 1, false);
    assert_eq!([script, waiter, waiter].map(|client| text(&cluster.wait(client))), ["(1)", "\"-1\"", "OK"]);
    assert_eq!(cluster.nodes[0].shared.info().transactions.waits, 1);
}

#[test]
fn clients_get_busy_once_a_script_has_run_past_the_threshold() {
    let forward_timeout = Duration::from_millis(400);
    let mut cluster = Cluster::settled(Setup { forward_timeout, ..Setup::default() });
    // Each round carries thousands of calls, so few rounds keep the test short.
    cluster.net.fixed_delay = Some(Duration::from_millis(8));
    let [a, b, c] = keys(&cluster);
    let script = cluster.connect(2);
    let endless = "redis.call('set',KEYS[1],1);while(true)do\tredis.call('get',KEYS[2]);end";
    cluster.send(script, &format!("EVAL {endless} 2 {a} {b}"));
    let (began, first) = (cluster.now(), cluster.connect(1));
    cluster.run(Duration::from_millis(20));
    assert_eq!(code(&cluster.call(first, &format!("GET {a}"))), "BUSY");
    for node in 0..3 {
        let client = cluster.connect(node);
        for command in [format!("GET {a}"), format!("MSET {c} 1 {a} 1"), "DBSIZE".to_owned()] {
            assert_eq!(code(&cluster.call(client, &command)), "BUSY", "{command} through node {node}");
        }
        cluster.check(client, &format!("MGET {b} {c}"), "[nil nil]");
    }
    // Only the first has waited.
    assert_eq!(cluster.now().since(began).as_secs(), 5);
    let killer = cluster.connect(0);
    cluster.check(killer, "SCRIPT KILL", "OK");
    assert!(text(&cluster.wait(script)).starts_with("-ERR Script killed by user"));
    cluster.check(killer, &format!("EXISTS {a} {c}"), "(0)");
}

#[test]
fn clients_wait_for_a_long_multi_of_short_scripts() {
    guards_against(&["time-out-behind-progress"], || {
        let mut cluster = Cluster::settled(Setup::default());
        (cluster.net.fixed_delay, cluster.round_max) = (Some(DELAY), DELAY / 10);
        let ([a, b, c], writer) = (keys(&cluster), cluster.connect(2));
        // No script runs ahead of a RANDOMKEY.
        let script =
            format!("EVAL redis.call('incr',KEYS[1])redis.call('randomkey')redis.call('randomkey') 1 {a}");
        let commands = multi(vec![script; 200]);
        send_all(&mut cluster, writer, &commands);
        cluster.run(10 * DELAY);
        let began = cluster.now();
        let requests = [
            format!("GET {a}"),
            format!("MGET {a} {b}"),
            format!("EVAL return(redis.call('get',KEYS[1])) 2 {a} {c}"),
        ];
        let mut waiters = Vec::new();
        for (node, request) in (0..3).flat_map(|node| requests.iter().map(move |request| (node, request))) {
            waiters.push(cluster.connect(node));
            send_all(&mut cluster, *waiters.last().unwrap(), &[request.clone(), "DBSIZE".to_owned()]);
        }
        for waiter in waiters {
            let [value, keys] = [0; 2].map(|_| text(&cluster.wait(waiter)));
            assert!(value.contains("\"200\"") && keys == "(1)", "{value}, {keys}");
        }
        assert!(cluster.now().since(began) > Duration::from_secs(6), "it outlasts all timeouts");
    });
}

#[test]
fn requests_for_hot_keys_share_their_rounds() {
    let mut cluster = Cluster::settled(Setup { workers: 1, ..Setup::default() });
    let [a, b] = keys(&cluster);
    let commands = multi([format!("INCR {a}"), format!("INCR {b}")]);
    let clients: Vec<ClientId> = (0..100).map(|_| cluster.connect(2)).collect();
    clients.iter().for_each(|client| send_all(&mut cluster, *client, &commands));
    let mut last =
        |client: &ClientId| commands.iter().map(|_| text(&cluster.wait(*client))).last().expect("four");
    let mut replies: Vec<String> = clients.iter().map(&mut last).collect();
    let mut expected: Vec<String> = (1..=100).map(|count| format!("[({count}) ({count})]")).collect();
    replies.sort();
    expected.sort();
    assert_eq!(replies, expected);
    let info = cluster.nodes[2].shared.info().transactions;
    assert!(info.total == 100 && info.rounds <= 10, "{info:?}");
}

#[test]
fn consumers_of_one_queue_share_their_rounds() {
    for (ends, first) in [("LEFT RIGHT", 0), ("RIGHT LEFT", 6)] {
        let mut cluster = Cluster::settled(Setup { workers: 1, ..Setup::default() });
        let ([from, to], client) = (keys(&cluster), cluster.connect(2));
        let moves = vec![format!("LMOVE {from} {to} {ends}"); 10];
        let replies = |cluster: &mut Cluster| -> Vec<String> {
            send_all(cluster, client, &moves);
            moves.iter().map(|_| text(&cluster.wait(client))).collect()
        };
        cluster.check(client, &format!("RPUSH {from} 0 1 2 3 4 5 6"), "(7)");
        let moved = (0..7_u8).map(|at| format!("\"{}\"", at.abs_diff(first)));
        assert_eq!(replies(&mut cluster), moved.chain(["nil"; 3].map(String::from)).collect::<Vec<_>>());
        assert!(cluster.nodes[2].shared.info().transactions.rounds <= 6, "one each would be 11");
        cluster.check(client, &format!("LRANGE {to} 0 -1"), r#"["0" "1" "2" "3" "4" "5" "6"]"#);
        cluster.check(client, &format!("EXISTS {from}"), "(0)");

        for (list, string) in [(&from, &to), (&to, &from)] {
            cluster.call(client, &format!("DEL {list}"));
            cluster.check(client, &format!("RPUSH {list} a b"), "(2)");
            cluster.check(client, &format!("SET {string} v"), "OK");
            assert!(replies(&mut cluster).iter().all(|reply| reply.starts_with("-WRONGTYPE")));
            cluster.check(client, &format!("LLEN {list}"), "(2)");
        }
    }
}

#[test]
fn a_read_does_not_wait_for_replicas_of_a_transaction_that_was_prepared() {
    let mut cluster = Cluster::settled(Setup::default());
    cluster.net.fixed_delay = Some(DELAY);
    let ([a, b], client) = (keys(&cluster), cluster.connect(0));
    assert_eq!(round_trips(&mut cluster, client, &[format!("MSET {a} 1 {b} 1")]), (2, "OK".to_owned()));
    let began = cluster.now();
    cluster.check(client, &format!("GET {a}"), "\"1\"");
    assert!(cluster.now().since(began) < DELAY);
    cluster.until("the outcome has reached the replicas", |cluster| leftovers(cluster) == 0);
}

#[test]
fn the_replies_of_a_short_pipeline_are_written_together() {
    let mut cluster = Cluster::settled(Setup::default());
    cluster.net.fixed_delay = Some(Duration::from_millis(2));
    let ([a, b], client) = (keys(&cluster), cluster.connect(2));
    let commands = multi([format!("INCR {a}"), format!("INCR {b}")]);
    let mut together = 0;
    for count in 1..=20 {
        send_all(&mut cluster, client, &commands);
        let mut replies = vec![text(&cluster.wait(client))];
        replies.extend(std::iter::from_fn(|| cluster.reply(client)).map(|reply| text(&reply)));
        together += usize::from(replies.len() == commands.len());
        (replies.len()..commands.len()).for_each(|_| replies.push(text(&cluster.wait(client))));
        assert_eq!(replies, ["OK", "QUEUED", "QUEUED", &format!("[({count}) ({count})]")]);
    }
    // One pipeline in five arrives in pieces.
    assert!(together >= 10, "{together}");
}

#[test]
fn a_pipeline_of_transactions_shares_rounds_and_keeps_its_order() {
    let mut cluster = Cluster::settled(Setup::default());
    let ([a, b], client) = (keys(&cluster), cluster.connect(2));
    for round in 0..50 {
        send_all(&mut cluster, client, &[format!("MSET {a} {round} {b} {round}"), format!("MGET {b} {a}")]);
    }
    for round in 0..50 {
        assert_eq!(
            [(); 2].map(|()| text(&cluster.wait(client))),
            ["OK".to_owned(), format!("[\"{round}\" \"{round}\"]")]
        );
    }
    assert!(cluster.nodes[2].shared.info().transactions.rounds <= 5);
}

#[test]
fn small_operands_go_to_large_ones() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let ([set, small, to], client) = (keys(&cluster), cluster.connect(2));
    let [list, other_list, sorted] =
        [(0, "list"), (1, "list"), (0, "sorted")].map(|(node, name)| cluster.key_on(node, name));
    let members: Vec<String> = (0..20_000).map(|number| format!("member{number}")).collect();
    for (command, separator) in [
        (format!("SADD {set}"), " "),
        (format!("RPUSH {list}"), " "),
        (format!("RPUSH {other_list}"), " "),
        (format!("ZADD {sorted} 1"), " 1 "),
    ] {
        cluster.check(client, &format!("{command} {}", members.join(separator)), "(20000)");
    }
    cluster.check(client, &format!("SADD {small} member7 stranger"), "(2)");
    for (command, reply) in [
        (format!("SINTER {small} {set}"), "[\"member7\"]".to_owned()),
        (format!("SDIFF {small} {set}"), "[\"stranger\"]".to_owned()),
        (format!("SINTERSTORE {to} {set} {small}"), "(1)".to_owned()),
        (format!("ZINTERCARD 2 {sorted} {small}"), "(1)".to_owned()),
        (format!("ZRANGESTORE {to} {sorted} 0 1"), "(2)".to_owned()),
        (format!("LMOVE {list} {other_list} LEFT RIGHT"), "\"member0\"".to_owned()),
        (format!("LMPOP 2 {other_list} {list} RIGHT"), format!("[\"{other_list}\" [\"member0\"]]")),
        (format!("SMOVE {small} {set} stranger"), "(1)".to_owned()),
        (format!("MSETNX {small} 1 {list} 1"), "(0)".to_owned()),
        (format!("RENAME {small} {list}"), "OK".to_owned()),
    ] {
        let before = cluster.net.bytes_sent;
        cluster.check(client, &command, &reply);
        assert!(
            cluster.net.bytes_sent - before < 4_000,
            "{command}: {} bytes",
            cluster.net.bytes_sent - before
        );
    }
}

#[test]
fn a_replica_that_is_made_meanwhile_gets_nothing_uncommitted() {
    let mut cluster = Cluster::settled(Setup { workers: 1, copies: 1, ..Setup::default() });
    let (held, client) = (cluster.key_on(0, "held"), cluster.connect(0));
    cluster.check(client, &format!("SET {held} 10"), "OK");
    hold_a_lock(&mut cluster, &held);
    cluster.control.coordinates = true;
    cluster.change(&held, PartitionOp::AddLearner(id(1)));
    cluster.until("the learner is promoted", |cluster| cluster.replicas_of(&held) == [1]);
    cluster.nodes[0].paused = true;
    cluster.nodes[2].paused = true;
    cluster.fail_over(0);
    let reader = cluster.connect(1);
    cluster.check(reader, &format!("GET {held}"), "\"10\"");
}

#[test]
fn a_multi_finds_the_functions_and_scripts_that_it_loads() {
    let mut cluster = Cluster::settled(Setup::default());
    let ([a, b], client) = (keys(&cluster), cluster.connect(2));
    let library = |step: u8| {
        format!(
            "#!lua name=lib\nredis.register_function('add', function(keys) return redis.call('incrby', keys[1], {step}) end)"
        )
    };
    // Of `return 1`.
    let digest = b"e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    cluster.send(client, "MULTI");
    cluster.send_words(client, &[b"FUNCTION", b"LOAD", library(1).as_bytes()]);
    cluster.send(client, &format!("FCALL add 1 {a}"));
    cluster.send_words(client, &[b"FUNCTION", b"LOAD", b"REPLACE", library(5).as_bytes()]);
    send_all(
        &mut cluster,
        client,
        &[format!("FCALL add 1 {b}"), "FUNCTION DELETE lib".to_owned(), format!("FCALL add 1 {a}")],
    );
    cluster.send_words(client, &[b"SCRIPT", b"LOAD", b"return 1"]);
    cluster.send_words(client, &[b"EVALSHA", digest, b"0"]);
    cluster.send(client, "EXEC");
    let reply = (0..10).map(|_| text(&cluster.wait(client))).last().expect("ten");
    let digest = String::from_utf8_lossy(digest);
    assert_eq!(reply, format!("[\"lib\" (1) \"lib\" (5) OK -ERR Function not found \"{digest}\" (1)]"));
}

#[test]
fn rule_16_notifying_and_multi_key_commands_wait_for_earlier_writes() {
    for has_strict_pipelines in [false, true] {
        let mut cluster = Cluster::settled(Setup { has_strict_pipelines, copies: 1, ..Setup::default() });
        let [slow, near, own] = keys(&cluster);
        let (client, observer) = (cluster.connect(2), cluster.connect(1));
        for key in [&near, &own] {
            let other = format!("{{{key}}}other");
            for (command, is_ordered) in [
                (format!("RPUSH {key} 1"), true),
                (format!("ZADD {key} 1 one"), true),
                (format!("XADD {key} * f v"), true),
                (format!("MSET {key} 1 {other} 1"), true),
                (format!("EVAL return(redis.call('set',KEYS[1],1)) 1 {key}"), true),
                (format!("SET {key} 1"), has_strict_pipelines),
            ] {
                cluster.net.stall(2, 0, true);
                send_all(&mut cluster, client, &[format!("SET {slow} result"), command.clone()]);
                cluster.run(Duration::from_millis(20));
                cluster.check(observer, &format!("EXISTS {key}"), if is_ordered { "(0)" } else { "(1)" });
                cluster.net.stall(2, 0, false);
                assert!((0..2).all(|_| code(&cluster.wait(client)).is_empty()), "{command}");
                cluster.check(observer, &format!("DEL {key}"), "(1)");
            }
        }
    }
}

#[test]
fn rule_16_a_client_gets_its_own_message_before_it_unsubscribes() {
    for (nodes, leave) in
        [1, 3].into_iter().flat_map(|nodes| ["UNSUBSCRIBE", "RESET"].map(|leave| (nodes, leave)))
    {
        let mut cluster = Cluster::settled(Setup { nodes, ..Setup::default() });
        for publish in ["PUBLISH c m", "EVAL return(redis.call('publish','c','m')) 0"] {
            let client = cluster.connect(0);
            call_all(&mut cluster, client, &["HELLO 3", "SUBSCRIBE c"].map(String::from));
            send_all(&mut cluster, client, &[publish, leave].map(String::from));
            let mut replies = [(); 3].map(|()| text(&cluster.wait(client)));
            replies[..2].sort();
            assert_eq!(replies[..2], ["(1)", r#"["message" "c" "m"]"#], "{publish}, {leave}, {nodes} nodes");
        }
    }
}

#[test]
fn rule_16_commands_received_before_a_close_are_executed() {
    let mut cluster = Cluster::settled(Setup::default());
    let ([a, b], client) = (keys(&cluster), cluster.connect(2));
    for _ in 0..10 {
        cluster.send(client, &format!("EVAL {TRANSFER} 1 {a} {b}"));
        send_all(&mut cluster, client, &multi([format!("DECR {a}"), "PING".to_owned(), format!("INCR {b}")]));
    }
    cluster.until("the node has read all", |cluster| cluster.has_arrived(client));
    cluster.close(client);
    cluster.run(Duration::from_millis(500));
    let reader = cluster.connect(2);
    cluster.check(reader, &format!("MGET {a} {b}"), "[\"-20\" \"20\"]");
    assert_eq!(cluster.nodes[2].shared.info().clients.connected, 1);
}

#[test]
fn rule_14_a_new_primary_locks_what_was_prepared_until_it_knows_the_outcome() {
    stdx::planted::guards_against(&["forget-a-prepare-at-failover", "recover-without-locks"], || {
        let mut cluster = Cluster::settled(Setup { workers: 1, ..Setup::default() });
        let [a, b] = [0, 2].map(|node| {
            let mut keys = (0..).map(|number| cluster.key_on(node, &format!("k{number}:")));
            keys.find(|key| cluster.replicas_of(key) == [1]).expect("endless")
        });
        let (writer, reader) = (cluster.connect(2), cluster.connect(1));
        // Both prepare, and the coordinator hears of only one.
        cluster.net.stall(0, 2, true);
        cluster.send(writer, &format!("MSET {a} 1 {b} 1"));
        cluster.run(Duration::from_millis(20));
        cluster.net.stall(2, 1, true);
        cluster.nodes[0].paused = true;
        cluster.fail_over(0);
        cluster.run(Duration::from_millis(300));
        cluster.send(reader, &format!("GET {a}"));
        cluster.run(Duration::from_millis(100));
        assert_eq!(cluster.reply(reader), None);
        cluster.net.stall(2, 1, false);
        assert_eq!(text(&cluster.wait(reader)), "\"1\"");
    });
}
