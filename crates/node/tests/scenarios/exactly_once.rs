//! Forwarded requests whose answers are lost.

use crate::harness::client::{code, text};
use crate::harness::{Cluster, Setup, fails_with};
use std::time::Duration;

const MOMENT: Duration = Duration::from_millis(50);

/// Keys in two partitions that node 1 takes over from node 2.
fn keys(cluster: &Cluster) -> [String; 2] {
    let all = (0..1_000).map(|number| format!("k{number}"));
    let mut fit = all.filter(|key| cluster.primary_of(key) == 2 && cluster.replicas_of(key) == [1]);
    let first = fit.next().unwrap();
    let second = fit.find(|key| cluster.partition_of(key) != cluster.partition_of(&first)).unwrap();
    [first, second]
}

fn settled() -> Cluster {
    Cluster::settled(Setup { partitions: 32, ..Setup::default() })
}

/// The replies to a pipeline at node 0, whose primary fails after it has run, before or after its replica has it.
fn through_a_failover(cluster: &mut Cluster, lines: &str, is_replicated: bool) -> String {
    let [a, b] = keys(cluster);
    let client = cluster.connect(0);
    cluster.net.stall(2, 0, true);
    cluster.net.stall(2, 1, !is_replicated);
    lines.split(';').for_each(|line| cluster.send(client, &line.replace('@', &a).replace('%', &b)));
    cluster.run(MOMENT);
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    lines.split(';').map(|_| text(&cluster.wait(client))).collect::<Vec<_>>().join(" ")
}

#[test]
fn every_kind_of_request_gets_its_true_reply_and_runs_once() {
    for (lines, expected) in [
        ("INCR @;STRLEN @;INCRBY @ 9;SETNX @ x;DEL @", "(1) (1) (10) (0) (1)"),
        ("INCR @;EXISTS @ %;INCR %", "(1) (1) (1)"),
        ("RPUSH @ a b;BLMOVE @ % LEFT LEFT 0;LLEN @;LLEN %", "(2) \"a\" (1) (1)"),
        ("MULTI;INCR @;INCR %;EXEC;INCR @", "OK QUEUED QUEUED [(1) (1)] (2)"),
        ("EVAL return(redis.call('INCR',ARGV[1])) 1 @ %;INCR %", "(1) (2)"),
        ("DELPREFIX k", "OK"),
    ] {
        for is_replicated in [true, false] {
            assert_eq!(
                through_a_failover(&mut settled(), lines, is_replicated),
                expected,
                "{lines}, {is_replicated}"
            );
        }
    }
}

#[test]
fn planted_bugs_are_caught() {
    for bug in ["complete-without-replicas", "repeat-an-overtaken-read"] {
        assert!(fails_with(bug, every_kind_of_request_gets_its_true_reply_and_runs_once), "{bug}");
    }
}

#[test]
fn a_script_that_runs_again_has_not_published() {
    for is_replicated in [true, false] {
        let mut cluster = settled();
        let subscriber = cluster.connect(2);
        cluster.call(subscriber, "SUBSCRIBE news");
        let reply = through_a_failover(
            &mut cluster,
            "EVAL redis.call('PUBLISH','news',1)return(7) 1 @",
            is_replicated,
        );
        assert_eq!((reply.as_str(), cluster.reply(subscriber).is_some()), ("(7)", is_replicated));
    }
}

#[test]
fn a_copy_that_has_restarted_does_not_say_that_nothing_has_run() {
    let test = || {
        let mut cluster = Cluster::settled(Setup { copies: 1, keeps: true, ..Setup::default() });
        let (client, key) = (cluster.connect(0), cluster.key_on(2, "k"));
        cluster.net.stall(2, 0, true);
        cluster.send(client, &format!("INCR {key}"));
        cluster.run(MOMENT);
        cluster.restart(2);
        cluster.run(MOMENT);
        cluster.net.stall(2, 0, false);
        assert_eq!(code(&cluster.wait(client)), "INDOUBT");
        cluster.check(client, &format!("GET {key}"), "\"1\"");
    };
    test();
    assert!(fails_with("trust-a-restarted-copy", test));
}

#[test]
fn a_write_that_stops_its_partition_is_not_sent_to_the_next_copy() {
    for command in ["BF.ADD", "BF.MADD"] {
        let mut cluster = settled();
        let (client, [key, _]) = (cluster.connect(0), keys(&cluster));
        stdx::planted::plant(Some("refuse-a-new-filter"));
        let reply = cluster.call(client, &format!("{command} {key} a"));
        stdx::planted::plant(None);
        assert!(text(&reply).contains("has stopped"), "{reply:?}");
        cluster.control.coordinates = true;
        cluster.check(client, &format!("EXISTS {key}"), "(0)");
    }
}

#[test]
fn records_are_gone_soon_after_their_answers() {
    let mut cluster = settled();
    let (client, [key, _]) = (cluster.connect(0), keys(&cluster));
    let kept = |cluster: &Cluster| [0, 1, 2].map(|node| cluster.nodes[node].shared.completion_bytes());
    cluster.net.stall(2, 0, true);
    cluster.send(client, &format!("INCR {key}"));
    cluster.run(4 * MOMENT);
    assert_eq!(kept(&cluster), [0, 32, 32]);
    cluster.net.stall(2, 0, false);
    cluster.run(4 * MOMENT);
    assert_eq!(kept(&cluster), [0; 3]);
}

#[test]
fn a_cached_script_outlives_its_node_but_not_a_flush() {
    let mut cluster = settled();
    let (first, second) = (cluster.connect(2), cluster.connect(1));
    let by_digest = "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0";
    let eval = |cluster: &mut Cluster| {
        cluster.send_words(first, &[b"EVAL", b"return 1", b"0"]);
        assert_eq!(text(&cluster.wait(first)), "(1)");
    };
    eval(&mut cluster);
    cluster.check(second, "SCRIPT FLUSH", "OK");
    cluster.run(Duration::from_secs(7));
    assert_eq!(code(&cluster.call(second, by_digest)), "NOSCRIPT");
    eval(&mut cluster);
    cluster.run(Duration::from_secs(2));
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    cluster.check(second, by_digest, "(1)");
}

#[test]
fn lost_partitions_do_not_hold_up_a_connection_for_ever() {
    let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
    let (client, lost, kept) = (cluster.connect(0), cluster.key_on(2, "k"), cluster.key_on(1, "k"));
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    cluster.run(Duration::from_secs(6));
    for command in ["GET @", "SET @ 1", "MGET @ %", "MSET @ 1 % 1", "EVAL return 1 @"] {
        let began = cluster.now();
        cluster.send(client, &command.replace('@', &lost).replace('%', &kept));
        cluster.send(client, &format!("GET {kept}"));
        assert_eq!([(); 2].map(|()| code(&cluster.wait(client))), ["CLUSTERDOWN", ""], "{command}");
        assert!(cluster.now().since(began) < 2 * MOMENT, "{command}");
    }
}

#[test]
fn a_lost_read_of_any_kind_does_not_see_the_write_behind_it() {
    for read in [
        "SCAN 0 COUNT 1000",
        "WATCH @",
        "CACHE.GET @",
        "SORT_RO @",
        "XREAD STREAMS @ 0",
        "EVAL_RO return(redis.call('GET',KEYS[1])) 1 @",
    ] {
        let mut healthy = settled();
        let ([key, _], client) = (keys(&healthy), healthy.connect(0));
        let expected = text(&healthy.call(client, &read.replace('@', &key)));
        for is_replicated in [true, false] {
            let replies = through_a_failover(&mut settled(), &format!("{read};INCR @"), is_replicated);
            // A cursor and a token differ after a failover.
            let expected = expected.trim_start_matches("[\"0\"").split("\"t").next().unwrap();
            assert!(replies.contains(expected) && replies.ends_with(" (1)"), "{read}: {replies}");
        }
    }
}

#[test]
fn a_push_does_not_survive_without_the_write_before_it() {
    let mut cluster = settled();
    let [payload, _] = keys(&cluster);
    let mut all = (0..1_000).map(|number| format!("q{number}"));
    let queue = all.find(|key| cluster.primary_of(key) == 2 && cluster.replicas_of(key) == [0]).unwrap();
    let (producer, consumer) = (cluster.connect(0), cluster.connect(0));
    cluster.net.stall(2, 1, true);
    cluster.send(producer, &format!("SET {payload} v"));
    cluster.send(producer, &format!("LPUSH {queue} job"));
    cluster.run(MOMENT);
    cluster.check(consumer, &format!("LLEN {queue}"), "(0)");
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    assert_eq!([(); 2].map(|()| text(&cluster.wait(producer))), ["OK", "(1)"]);
}
