//! Scripts that a client sends behind one that needs a transaction share it, and behave as they do one by one.

use super::pipelines::{near, numbers, replies, run, send};
use super::{Apart, eval, repeated};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// Scripts that name a key of node 1, and push their numbers to a list on this node that they do not name. So a
/// worker of BullMQ finishes the children of a flow.
fn finish_children(cluster: &Cluster, parent_at: usize, count: usize) -> (Vec<String>, String) {
    let (queue, parent) = (cluster.key_on(1, "queue"), cluster.key_on(parent_at, "parent"));
    let body = format!(
        "redis.call('INCR', KEYS[1]) if redis.call('EXISTS', '{parent}') >= 0 then \
         return redis.call('RPUSH', '{parent}', ARGV[1]) end"
    );
    (repeated(count, &[&format!("{} #", eval(&body, &[queue]))]), parent)
}

#[test]
fn a_hundred_take_a_few_round_trips_through_any_node() {
    for (client_at, parent_at) in [(0, 1), (0, 2), (1, 1), (1, 2)] {
        let Apart { mut cluster, round_trip } = Apart::far();
        let (lines, _) = finish_children(&cluster, parent_at, 100);
        let began = cluster.now();
        let client = send(&mut cluster, client_at, &lines);
        assert!(numbers(&replies(&mut cluster, client, 100).concat()).into_iter().eq(1..=100));
        let round_trips = cluster.now().since(began).div_duration_f64(round_trip);
        assert!(round_trips <= 20.0, "{round_trips} round trips from node {client_at} to {parent_at}");
    }
}

/// Finishes the three children of six parents as BullMQ does, and returns the round trips. The last child of each
/// parent wakes one of the parents' `workers`, which has to be served before the next one does.
fn finish_flows(workers: usize) -> u32 {
    let mut apart = Apart::far();
    let (queue, tag) = (apart.cluster.key_on(0, "queue"), apart.cluster.key_on(2, "parents"));
    let flow = ["SADD {@}#:children 0 1 2", "HSET {@}# delay 0", "ZADD {@}waiting 1 #"];
    apart.within(8, &[repeated(6, &flow).iter().map(|it| it.replace('@', &tag)).collect()]);
    let body = format!(
        "local c, p = redis.call, '{{{tag}}}' local n = c('INCR', KEYS[1]) - 1 local id = math.floor(n / 3) \
         if c('SREM', p .. id .. ':children', n % 3) == 1 and c('SCARD', p .. id .. ':children') == 0 \
         and c('EXISTS', p .. id) == 1 and c('ZSCORE', p .. 'waiting', id) and c('HGET', p .. id, 'delay') then \
         c('ZREM', p .. 'waiting', id) c('ZADD', p .. 'marker', 0, 0) return 1 end return 0"
    );
    let wait = [format!("BZPOPMIN {{{tag}}}marker 0")];
    let workers = Vec::from_iter((0..workers).map(|_| send(&mut apart.cluster, 2, &wait)));
    apart.cluster.run(Duration::from_millis(50));
    let counted = apart.count(&[vec![eval(&body, &[queue]); 18]], 100).unwrap();
    assert_eq!(numbers(&String::from_iter(counted.replies[0].iter().map(text))), [0, 0, 1].repeat(6));
    assert!(workers.iter().all(|it| text(&apart.cluster.wait(*it)).contains("marker")));
    assert_eq!(run(&mut apart.cluster, &[format!("ZCARD {{{tag}}}marker")]), ["(1)"]);
    counted.round_trips
}

#[test]
fn the_first_run_finds_the_keys_behind_the_tests_of_a_script() {
    stdx::planted::guards_against(&["guess-without-the-script"], || assert_eq!(finish_flows(0), 3));
}

#[test]
fn blocked_clients_are_served_between_the_scripts_that_wake_them() {
    stdx::planted::guards_against(
        &["overtake-blocked-clients-on-a-guess", "run-into-a-woken-client"],
        || {
            let round_trips = [1, 4].map(finish_flows);
            assert!(round_trips[0] <= 10 && round_trips[1] <= 22, "{round_trips:?}");
        },
    );
}

#[test]
fn large_replies_are_not_held_all_at_once() {
    stdx::planted::guards_against(&["hold-the-replies-of-all-scripts"], || {
        let Apart { mut cluster, .. } = Apart::far();
        let keys = [1, 2].map(|node| cluster.key_on(node, "k"));
        let body = "return string.rep('x', 600000) .. redis.call('INCR', KEYS[1])";
        let client = send(&mut cluster, 0, &vec![eval(body, &keys); 12]);
        let began = cluster.now();
        let times = Vec::from_iter((1..=12).map(|number| {
            assert!(text(&cluster.wait(client)).ends_with(&format!("x{number}\"")));
            cluster.now().since(began)
        }));
        // Each transaction takes at least a round trip.
        assert!(times.windows(3).all(|it| it[2] - it[0] >= Duration::from_millis(20)), "{times:?}");
    });
}

#[test]
fn a_script_that_is_killed_takes_no_other_with_it() {
    for client_at in [0, 1] {
        let mut cluster = near(Setup::default());
        let (mut lines, parent) = finish_children(&cluster, 2, 8);
        let endless = format!("while redis.call('INCR', '{}') > 0 do end", cluster.key_on(2, "counter"));
        lines[3] = eval(&endless, &[cluster.key_on(1, "queue")]);
        let client = send(&mut cluster, client_at, &lines);
        assert_eq!(replies(&mut cluster, client, 3), ["(1)", "(2)", "(3)"]);
        let killer = cluster.connect(2);
        cluster.until("the kill", |cluster| text(&cluster.call(killer, "SCRIPT KILL")) == "OK");
        let rest = replies(&mut cluster, client, 5);
        assert!(rest[0].contains("killed") && rest[1..] == ["(4)", "(5)", "(6)", "(7)"], "{rest:?}");
        assert_eq!(numbers(&run(&mut cluster, &[format!("LRANGE {parent} 0 -1")])[0]), [0, 1, 2, 4, 5, 6, 7]);
    }
}

#[test]
fn an_unknown_script_and_a_plain_command_keep_their_places() {
    for client_at in [0, 1] {
        let mut cluster = near(Setup::default());
        let (mut lines, _) = finish_children(&cluster, 2, 7);
        let queue = cluster.key_on(1, "queue");
        lines[2] = format!("EVALSHA {} 1 {queue}", "0".repeat(40));
        lines[5] = format!("INCRBY {queue} 0");
        let client = send(&mut cluster, client_at, &lines);
        let mut answers = replies(&mut cluster, client, lines.len());
        assert!(answers.remove(2).contains("NOSCRIPT"));
        assert_eq!(answers, ["(1)", "(2)", "(3)", "(4)", "(4)", "(5)"]);
    }
}

#[test]
fn through_a_failure_each_runs_once_in_order_and_as_answered() {
    for seed in 0..90 {
        let mut cluster = near(Setup { seed, ..Setup::default() });
        let (lines, parent) = finish_children(&cluster, 2, 60);
        let client = send(&mut cluster, 0, &lines);
        cluster.run(Duration::from_micros(seed * 100));
        let (now, lost) = (cluster.now(), 1 + seed as usize % 2);
        if seed % 3 == 0 {
            cluster.net.break_links(lost - 1, lost, now, &mut cluster.random);
        } else {
            cluster.nodes[lost].paused = true;
            cluster.net.vanish(lost, now, &mut cluster.random);
            cluster.round_max = Duration::from_millis(4);
            cluster.fail_over(lost);
        }
        let answers = replies(&mut cluster, client, lines.len());
        assert_eq!(answers, Vec::from_iter((1..=60).map(|len| format!("({len})"))), "seed {seed}");
        let kept = numbers(&text(&cluster.call(client, &format!("LRANGE {parent} 0 -1"))));
        assert!(kept.iter().copied().eq(0..60), "seed {seed}: {kept:?}");
    }
}
