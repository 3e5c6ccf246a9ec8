//! Scripts: their digests, the subscribers that they count, and where their calls are shown.

use super::{MOMENT, ask, block, multi, start};
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};

/// Runs the command that follows the keys.
const CALL: &str = "EVAL return(redis.call(unpack(ARGV)))";
const NO_SCRIPT: &str = "-NOSCRIPT No matching script. Please use EVAL.";

/// Runs a script, and returns its digest.
fn eval(cluster: &mut Cluster, client: ClientId, body: &str) -> String {
    assert!(!cluster.call(client, &format!("EVAL {body} 0")).is_error());
    String::from_utf8_lossy(&scripting::sha1_hex(body.as_bytes())).into_owned()
}

#[test]
fn a_script_cached_by_eval_is_known_on_every_node() {
    let (mut cluster, [a, b, c]) = start(Setup::default());
    let digests = [0, 1, 2, 3, 4].map(|number| eval(&mut cluster, a, &format!("return({number})")));
    cluster.check(b, &format!("EVALSHA {} 1 k", digests[0]), "(0)");
    cluster.check(b, &format!("EVALSHA_RO {} 0", digests[1].to_uppercase()), "(1)");
    cluster.check(b, &format!("SCRIPT EXISTS {} none", digests[2]), "[(1) (0)]");
    cluster.check(b, &format!("SCRIPT SHOW {}", digests[3]), "\"return(3)\"");
    let last = format!("EVALSHA {} 0", digests[4]);
    assert_eq!(multi(&mut cluster, b, &["INCR n", &last]), "[(1) (4)]");
    let counts = eval(&mut cluster, a, "return(redis.call('incr','n'))");
    for command in ["INCR n", &format!("EVALSHA {counts} 1 n"), "INCR n", "SCRIPT FLUSH", &last] {
        cluster.send(c, command);
    }
    assert_eq!([c; 5].map(|client| text(&cluster.wait(client))), ["(3)", "(4)", "(5)", "OK", NO_SCRIPT]);
}

#[test]
fn a_node_that_starts_later_finds_the_script() {
    let (mut cluster, [a, b, _]) = start(Setup::default());
    let command = format!("EVALSHA {} 1 {}", eval(&mut cluster, a, "return(7)"), cluster.key_on(0, "k"));
    cluster.restart(2);
    let client = cluster.connect(2);
    cluster.check(client, &command, "(7)");
    cluster.nodes[2].paused = true;
    let before = cluster.now();
    cluster.check(b, &command, "(7)");
    assert!(cluster.now().since(before) < MOMENT, "it has waited for the silent node");
    cluster.check(b, &format!("EVALSHA {} 0", "0".repeat(40)), NO_SCRIPT);
}

#[test]
fn scripts_and_multi_count_the_subscribers_of_all_nodes() {
    let (mut cluster, subscribers) = start(Setup::default());
    for subscriber in subscribers {
        for command in ["SUBSCRIBE news", "PSUBSCRIBE n*", "SSUBSCRIBE near"] {
            cluster.call(subscriber, command);
        }
    }
    cluster.call(subscribers[2], "SUBSCRIBE far");
    let (client, [x, y]) = (cluster.connect(0), [0, 1].map(|node| cluster.key_on(node, "k")));
    for (command, expected) in [
        ("PUBLISH news hello", "(6)"),
        ("SPUBLISH near hello", "(3)"),
        ("PUBSUB NUMSUB news far near", "[\"news\" (3) \"far\" (1) \"near\" (0)]"),
        ("PUBSUB SHARDNUMSUB near", "[\"near\" (3)]"),
        ("PUBSUB NUMPAT", "(1)"),
        ("PUBSUB CHANNELS", "[\"far\" \"news\"]"),
        ("PUBSUB SHARDCHANNELS", "[\"near\"]"),
    ] {
        cluster.check(client, command, expected);
        assert_eq!(multi(&mut cluster, client, &[command]), format!("[{expected}]"));
        for keys in ["0".to_owned(), format!("1 {y}"), format!("2 {x} {y}")] {
            cluster.check(client, &format!("{CALL} {keys} {command}"), expected);
        }
    }
    cluster.run(MOMENT);
    assert_eq!(subscribers.map(|it| std::iter::from_fn(|| cluster.reply(it)).count()), [15; 3]);
}

#[test]
fn the_count_follows_clients_and_links() {
    let (mut cluster, [a, b, c]) = start(Setup::default());
    let check = |cluster: &mut Cluster, count: u32| {
        cluster.check(a, &format!("{CALL} 0 PUBSUB NUMSUB news"), &format!("[\"news\" ({count})]"));
    };
    cluster.call(b, "SUBSCRIBE news");
    check(&mut cluster, 1);
    for (command, count) in [("SUBSCRIBE news", 2), ("UNSUBSCRIBE", 1), ("SUBSCRIBE news", 2)] {
        cluster.call(c, command);
        check(&mut cluster, count);
    }
    let now = cluster.now();
    cluster.net.break_links(0, 1, now, &mut cluster.random);
    cluster.run(MOMENT * 3);
    check(&mut cluster, 2);
    cluster.close(b);
    cluster.run(MOMENT);
    check(&mut cluster, 1);
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    cluster.run(MOMENT);
    check(&mut cluster, 0);
}

#[test]
fn no_message_overtakes_a_confirmation_that_waits_for_a_silent_node() {
    for hello in ["HELLO 2", "HELLO 3"] {
        let (mut cluster, [a, b, _]) = start(Setup::default());
        cluster.call(a, hello);
        cluster.nodes[2].paused = true;
        block(&mut cluster, a, "SUBSCRIBE news");
        cluster.send(b, &format!("{CALL} 0 PUBLISH news hello"));
        cluster.run(MOMENT);
        cluster.fail_over(2);
        assert_eq!(text(&cluster.wait(b)), "(1)");
        assert_eq!(text(&cluster.wait(a)), "[\"subscribe\" \"news\" (1)]");
        assert_eq!(text(&cluster.wait(a)), "[\"message\" \"news\" \"hello\"]");
    }
}

#[test]
fn calls_are_shown_and_counted_once_on_the_node_of_the_client() {
    // With its second key on a third node, the script starts again as a transaction.
    for second in [1, 2] {
        let (mut cluster, [a, b, _]) = start(Setup::default());
        let ([x, y], monitors) =
            ([1, second].map(|it| cluster.key_on(it, "k")), [0, 1].map(|it| cluster.connect(it)));
        monitors.into_iter().for_each(|monitor| cluster.check(monitor, "MONITOR", "OK"));
        let body =
            "redis.call('incr',KEYS[1]);redis.pcall('object','freq',KEYS[1]);redis.call('get',ARGV[1])";
        cluster.check(a, &format!("EVAL {body} 1 {x} {y}"), "nil");
        cluster.run(MOMENT);
        let lines: Vec<_> = std::iter::from_fn(|| cluster.reply(monitors[0])).map(|it| text(&it)).collect();
        let names: Vec<_> = lines.iter().filter_map(|line| line.split('"').nth(1)).collect();
        assert_eq!(names, ["EVAL", "incr", "object", "get"]);
        assert!(lines[1].ends_with(&format!("[0 lua] \"incr\" \"{x}\"")), "{lines:?}");
        assert_eq!(cluster.reply(monitors[1]), None);
        assert_eq!(multi(&mut cluster, a, &[&format!("INCR {x}")]), "[(2)]");
        let [here, there] = [a, b].map(|client| ask(&mut cluster, client, "INFO commandstats"));
        for field in ["_eval:calls=1,", "_incr:calls=2,", "_object|freq:calls=1,", "failed_calls=1"] {
            assert!(here.contains(field), "{field} in {here}");
        }
        assert!(!there.contains("cmdstat_incr"), "{there}");
    }
}

#[test]
fn refusals_and_caught_errors_are_counted_on_the_clients_node() {
    // On the client's node, as one step on another, and as a transaction.
    for nodes in [[0, 0], [1, 1], [1, 2]] {
        let (mut cluster, [a, b, _]) = start(Setup::default());
        let [x, y] = nodes.map(|node| cluster.key_on(node, "k"));
        cluster.check(a, &format!("SET {x} v"), "OK");
        let caught = "redis.pcall('get');redis.pcall('nosuch');redis.pcall('lpush',KEYS[1],1);\
                      redis.pcall('subscribe','c');";
        cluster.check(a, &format!("EVAL {caught}return(1) 2 {x} {y}"), "(1)");
        for call in ["call", "pcall"] {
            let script = format!("EVAL return(redis.{call}('lpush',KEYS[1],1)) 2 {x} {y}");
            assert!(ask(&mut cluster, a, &script).starts_with("-WRONGTYPE"));
        }
        // As Redis 8.8 counts them: an error that reaches the client counts once.
        let info = ask(&mut cluster, a, "INFO stats commandstats errorstats");
        for part in [
            "total_error_replies:6\r",
            "errorstat_ERR:count=3\r",
            "errorstat_WRONGTYPE:count=3\r",
            "cmdstat_get:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,",
            "cmdstat_subscribe:calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,",
        ] {
            assert!(info.contains(part), "{nodes:?}: no {part} in {info}");
        }
        assert!(!ask(&mut cluster, b, "INFO errorstats").contains("errorstat_"), "{nodes:?}");
    }
}
