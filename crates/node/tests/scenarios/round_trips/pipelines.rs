//! The commands of a pipeline that share a transaction behave as they do one by one.

use super::{Apart, repeated};
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use crate::scenarios::latency::let_memory_count;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::planted::fails_with;

pub(super) fn near(setup: Setup) -> Cluster {
    Apart::new(setup, Duration::from_millis(1)).cluster
}

pub(super) fn send(cluster: &mut Cluster, node: usize, lines: &[String]) -> ClientId {
    let client = cluster.connect(node);
    lines.iter().for_each(|line| cluster.send(client, line));
    client
}

pub(super) fn replies(cluster: &mut Cluster, client: ClientId, count: usize) -> Vec<String> {
    (0..count).map(|_| text(&cluster.wait(client))).collect()
}

pub(super) fn run(cluster: &mut Cluster, lines: &[String]) -> Vec<String> {
    let client = send(cluster, 0, lines);
    replies(cluster, client, lines.len())
}

/// Pushes of ascending numbers to a list on each node in turn, and those lists.
fn pushes(cluster: &Cluster, turns: usize) -> (Vec<String>, [String; 3]) {
    let lists = [0, 1, 2].map(|node| cluster.key_on(node, "list"));
    let lines = lists.each_ref().map(|list| format!("RPUSH {list} #"));
    (repeated(turns, &lines.each_ref().map(String::as_str)), lists)
}

pub(super) fn numbers(reply: &str) -> Vec<usize> {
    reply.split(|it: char| !it.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

fn was_undone(cluster: &Cluster) -> bool {
    cluster.nodes[0].shared.info().transactions.retries > 0
}

#[test]
fn replies_and_counts_are_those_of_one_node() {
    const COMMON: &[&str] = &[
        "RPUSH A 1",
        "LPUSH A 2 3",
        "ZADD A 1 m",
        "RPUSH A 4",
        "LRANGE A 0 -1",
        "LPOP A",
        "DEL A",
        "INCR A",
        "GET A",
        "PUBLISH news 1",
        "MULTI; INCR A; RPUSH B 5; EXEC",
        "MULTI; INCR A; PUBLISH news 3; EXEC",
        "MGET A B",
        "LMOVE A B LEFT RIGHT",
        "EXPIRE A 0",
        "RENAME A B",
    ];
    const RARE: &[&str] = &[
        "PING",
        "SELECT 1",
        "SELECT 0",
        "GET",
        "MULTI; EXEC",
        "EXEC",
        "DBSIZE",
        "MULTI; INCR A; DISCARD",
        "MOVE A 2",
        "DBSIZE; INCR A; DBSIZE; DELPREFIX B; SWAPDB 0 1; KEYS A; SWAPDB 0 99; MOVE A 1; FLUSHDB; DBSIZE",
        "SORT A STORE B; COPY A B DB 1; XREADGROUP GROUP g c STREAMS A >; MOVE A 99",
        "MULTI; INCR A; GET; EXEC",
        "MULTI; PUBLISH news 2; INCR A; EXEC",
        "WATCH A; SET A 1; MULTI; INCR B; EXEC",
        "EVAL return(redis.call('DEL',ARGV[1])) 0 A",
        "MULTI; MULTI; LPOP A; EXEC",
    ];
    for seed in 0..24 {
        let mut cluster = near(Setup { seed, has_strict_pipelines: seed % 3 == 0, ..Setup::default() });
        let mut lines = Vec::new();
        while lines.len() < 400 {
            let forms = if cluster.random.chance(0.04) { RARE } else { COMMON };
            let form = forms[cluster.random.below(forms.len() as u64) as usize];
            let [a, b] = [(); 2].map(|()| format!(" k{}", cluster.random.below(12)));
            lines.extend(form.replace(" A", &a).replace(" B", &b).split("; ").map(str::to_owned));
        }
        let mut single = near(Setup { nodes: 1, copies: 1, ..Setup::default() });
        let [seen, expected] = [&mut cluster, &mut single].map(|it| run(it, &lines));
        for (at, line) in lines.iter().enumerate() {
            assert_eq!(
                seen[at],
                expected[at],
                "seed {seed}: {line} after {:?}",
                &lines[at.saturating_sub(20)..at]
            );
        }
        let [seen, expected] = [cluster, single].map(|it| {
            let all = it.nodes[0].shared.stats().commands().into_iter().filter(|it| it.calls > 0);
            all.map(|it| (it.name, it.calls, it.failed_calls)).collect::<Vec<_>>()
        });
        assert_eq!(seen, expected, "seed {seed}");
    }
}

#[test]
fn a_message_follows_the_writes_and_messages_before_it() {
    let mut cluster = near(Setup::default());
    let [subscriber, reader] = [1, 2].map(|node| cluster.connect(node));
    cluster.call(subscriber, "SUBSCRIBE news");
    let client = send(&mut cluster, 0, &repeated(150, &["SET k# #", "PUBLISH news #"]));
    for number in 0..150 {
        assert_eq!(numbers(&text(&cluster.wait(subscriber))), [number]);
        assert_eq!(numbers(&text(&cluster.call(reader, &format!("GET k{number}")))), [number]);
    }
    assert_eq!(replies(&mut cluster, client, 300), repeated(150, &["OK", "(1)"]));
}

#[test]
fn a_full_primary_refuses_only_its_own_commands() {
    let test = || {
        let limited = Some((1, 1 << 30, store::eviction::Policy::NoEviction));
        let mut cluster = near(Setup { limited, copies: 1, ..Setup::default() });
        cluster.nodes[1].allocated.store(2 << 30, Ordering::Relaxed);
        let_memory_count(&mut cluster);
        let (lines, _) = pushes(&cluster, 20);
        for (len, turn) in (1..).zip(run(&mut cluster, &lines).chunks(3)) {
            assert!(
                turn[0] == format!("({len})") && turn[1].starts_with("-OOM") && turn[2] == turn[0],
                "{turn:?}"
            );
        }
    };
    test();
    assert!(fails_with("refuse-a-whole-pipeline", test));
}

#[test]
fn large_replies_come_one_by_one_and_each_has_its_own_timeout() {
    let setup = Setup { forward_timeout: Duration::from_millis(200), ..Setup::default() };
    let mut cluster = Apart::new(setup, Duration::from_millis(10)).cluster;
    run(&mut cluster, &[format!("SET large {}", "v".repeat(300_000))]);
    let (mut lines, _) = pushes(&cluster, 20);
    lines.push("GET large".to_owned());
    let replies = run(&mut cluster, &lines);
    assert_eq!(numbers(&replies.concat()), (3..63).map(|at| at / 3).collect::<Vec<_>>());
    assert!(replies[60].len() > 300_000 && was_undone(&cluster));
}

#[test]
fn blocked_clients_are_served_between_the_pushes() {
    let mut cluster = near(Setup::default());
    let (mut lines, _) = pushes(&cluster, 10);
    let consumer = send(&mut cluster, 1, &["BLPOP jobs 0".to_owned()]);
    cluster.run(Duration::from_millis(10));
    lines.extend(repeated(2, &["LPUSH jobs #"]));
    assert_eq!(run(&mut cluster, &lines)[30..], ["(1)", "(1)"]);
    assert_eq!(numbers(&text(&cluster.wait(consumer))), [0]);
}

#[test]
fn clients_on_the_same_keys_get_no_error_and_lose_nothing() {
    let mut cluster = near(Setup::default());
    let (lines, _) = pushes(&cluster, 20);
    let clients: Vec<_> = (0..60).map(|number| send(&mut cluster, number % 3, &lines)).collect();
    let mut lengths = Vec::new();
    for client in clients {
        let own = numbers(&replies(&mut cluster, client, 60).concat());
        assert!(own.windows(4).all(|it| it[0] < it[3]), "{own:?}");
        lengths.extend(own);
    }
    lengths.sort_unstable();
    assert!(lengths.into_iter().eq((3..3_603).map(|at| at / 3)) && was_undone(&cluster));
}

#[test]
fn through_a_failure_each_push_happens_once_in_order_and_as_answered() {
    let mut undone = 0;
    for seed in 0..40 {
        let mut cluster = near(Setup { seed, ..Setup::default() });
        let (lines, lists) = pushes(&cluster, 60);
        let client = send(&mut cluster, 0, &lines);
        cluster.run(Duration::from_micros(seed * 200));
        let now = cluster.now();
        if seed % 2 == 0 {
            cluster.net.break_links(0, 2, now, &mut cluster.random);
        } else {
            cluster.nodes[2].paused = true;
            cluster.net.vanish(2, now, &mut cluster.random);
            cluster.round_max = Duration::from_millis(4);
            cluster.fail_over(2);
        }
        let answers = replies(&mut cluster, client, lines.len());
        for (at, list) in lists.iter().enumerate() {
            let kept = numbers(&text(&cluster.call(client, &format!("LRANGE {list} 0 -1"))));
            assert!(kept.is_sorted_by(|a, b| a < b), "seed {seed}: {kept:?}");
            for (number, answer) in answers.iter().skip(at).step_by(3).enumerate() {
                let place = kept.iter().position(|it| *it == number).map(|at| format!("({})", at + 1));
                assert!(place.as_ref() == Some(answer), "seed {seed}: {answer} for {number} in {kept:?}");
            }
        }
        undone += usize::from(was_undone(&cluster));
    }
    assert!(undone > 0);
}

fn compare_events_with_one_node() {
    let events = |setup, node| {
        let mut cluster = near(setup);
        let subscriber = cluster.connect(node);
        cluster.check(subscriber, "CONFIG SET notify-keyspace-events KEA", "OK");
        cluster.call(subscriber, "PSUBSCRIBE __keyspace*");
        cluster.run(Duration::from_millis(10));
        run(&mut cluster, &repeated(60, &["SET k# v EX 60", "GET k#", "DEL none#", "INCR n", "RPUSH l# v"]));
        cluster.run(Duration::from_millis(10));
        std::iter::from_fn(|| cluster.reply(subscriber)).map(|it| text(&it)).collect::<Vec<_>>()
    };
    let expected = events(Setup { nodes: 1, copies: 1, ..Setup::default() }, 0);
    assert_eq!(expected.len(), 240);
    for seed in 0..6 {
        assert_eq!(events(Setup { seed, ..Setup::default() }, seed as usize % 3), expected);
    }
}

#[test]
fn keyspace_events_come_in_the_order_of_the_pipeline() {
    compare_events_with_one_node();
    assert!(fails_with("raise-the-events-of-a-pipeline-by-partition", compare_events_with_one_node));
}

/// Moves between few keys, so that some depend on earlier ones and some do not.
fn moves_answer_as_on_one_node() {
    let forms = [
        "RPUSH $ $",
        "RENAME $ $",
        "LMOVE $ $ LEFT RIGHT",
        "COPY $ $ REPLACE",
        "SADD $ $",
        "SUNIONSTORE $ $ $",
        "SMOVE $ $ $",
        "RENAMENX $ $",
        "LMOVE $ $ UP DOWN",
        "LRANGE $ 0 -1",
    ];
    for seed in 0..8 {
        let mut random = stdx::Random::seeded(seed);
        let mut line = |_| {
            let words = forms[random.below(forms.len() as u64) as usize].split(' ');
            words
                .map(|word| word.replace('$', &format!("k{}", random.below(24))))
                .collect::<Vec<_>>()
                .join(" ")
        };
        let mut lines: Vec<String> = (0..200).map(&mut line).collect();
        lines.extend(repeated(24, &["LRANGE k# 0 -1", "SCARD k#"]));
        if seed % 2 == 1 {
            lines = [vec!["MULTI".to_owned()], lines, vec!["EXEC".to_owned()]].concat();
        }
        let expected = run(&mut Cluster::settled(Setup { nodes: 1, ..Setup::default() }), &lines);
        assert_eq!(run(&mut near(Setup { seed, ..Setup::default() }), &lines), expected);
    }
}

#[test]
fn moves_that_run_ahead_answer_as_on_one_node() {
    moves_answer_as_on_one_node();
    assert!(fails_with("trust-a-guess", moves_answer_as_on_one_node));
}

#[test]
fn consecutive_invalidations_run_as_one() {
    let test = || {
        let mut apart = Apart::far();
        apart.within(9, &[repeated(60, &["SET k# v TAGS 1 t#"])]);
        let mut lines = repeated(50, &["TAG.INVALIDATE t#"]);
        lines.extend(["TAG.INVALIDATE stale", "TAG.INVALIDATE 5", "SET k0 v TAGS 1 t0"].map(str::to_owned));
        lines.push(format!("EXISTS {}", repeated(60, &["k#"]).join(" ")));
        assert_eq!(apart.within(16, &[lines]), "(11)");
    };
    test();
    assert!(fails_with("drop-the-tags-of-a-merged-invalidation", test));
}
