//! Requests on the same keys queue up: they neither fail nor keep starting again.

use super::Apart;
use super::pipelines::{near, send};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup, fails_with};
use std::time::Duration;
use stdx::planted::guards_against;

/// The restarts of 600 MSETs of 20 keys out of 500, on processors that get a turn every few milliseconds.
fn restarts_of_msets(setup: Setup, client_nodes: usize) -> u64 {
    let mut cluster = near(setup);
    cluster.round_max = Duration::from_millis(10);
    cluster.run(Duration::from_millis(300));
    let mut clients = Vec::new();
    for number in 0..600 {
        let pairs: Vec<String> = (0..20).map(|_| format!("k{} v", cluster.random.below(500))).collect();
        clients.push(send(&mut cluster, number % client_nodes, &[format!("MSET {}", pairs.join(" "))]));
    }
    clients.into_iter().for_each(|client| assert_eq!(text(&cluster.wait(client)), "OK"));
    cluster.nodes.iter().map(|node| node.shared.info().transactions.retries).sum()
}

#[test]
fn the_transactions_of_one_worker_never_undo_each_other() {
    let test = || assert_eq!(restarts_of_msets(Setup { workers: 1, ..Setup::default() }, 1), 0);
    test();
    assert!(fails_with("start-beside-a-predecessor", test));
}

#[test]
fn overlapping_msets_from_all_nodes_restart_less_than_once_each() {
    for seed in 0..3 {
        let restarts = restarts_of_msets(Setup { seed, ..Setup::default() }, 3);

        assert!(restarts < 600, "{restarts} restarts");
    }
}

#[test]
fn busy_is_not_said_of_a_transaction_without_a_script() {
    let mut cluster = Cluster::settled(Setup {
        copies: 1,
        forward_timeout: Duration::from_millis(200),
        ..Setup::default()
    });
    let [locked, other] = [0, 1].map(|node| cluster.key_on(node, "k"));
    cluster.net.stall(2, 1, true);
    send(&mut cluster, 2, &[format!("RENAME {locked} {other}")]);
    cluster.run(Duration::from_millis(10));
    cluster.nodes[2].paused = true;
    let client = send(&mut cluster, 0, &[format!("INCR {locked}")]);
    assert!(text(&cluster.wait(client)).starts_with("-TRYAGAIN A key is locked"));
}

#[test]
fn a_node_whose_clock_is_ahead_gets_its_share_of_commits() {
    let test = || {
        let mut cluster = Cluster::skewed(Setup::default(), &[0, 50, 0]);
        cluster.net.fixed_delay = Some(Duration::from_micros(500));
        let mset = format!("MSET {} v", [0, 1, 2].map(|node| cluster.key_on(node, "k")).join(" v "));
        let clients: Vec<_> =
            (0..12).map(|number| send(&mut cluster, number / 4, std::slice::from_ref(&mset))).collect();
        let mut commits = [0; 3];
        while commits.iter().sum::<u32>() < 300 {
            cluster.round();
            for (number, client) in clients.iter().enumerate() {
                if let Some(reply) = cluster.reply(*client) {
                    assert_eq!(text(&reply), "OK");
                    commits[number / 4] += 1;
                    cluster.send(*client, &mset);
                }
            }
        }

        assert!(commits.iter().all(|count| *count >= 80), "{commits:?}");
    };
    test();
    assert!(fails_with("age-by-the-wall-clock", test));
}

/// Clients that each watch a key, and then send a MULTI at the same time. Returns the round trips and the replies.
fn watch_together(watched: fn(usize) -> String, commands: fn(usize) -> [String; 3]) -> (u32, Vec<String>) {
    let Apart { mut cluster, round_trip } =
        Apart::new(Setup { workers: 1, ..Setup::default() }, Duration::from_millis(5));
    let clients = Vec::from_iter((0..40).map(|_| cluster.connect(0)));
    for (number, client) in clients.iter().enumerate() {
        cluster.check(*client, &format!("WATCH {}", watched(number)), "OK");
        cluster.check(*client, "MULTI", "OK");
        commands(number).iter().for_each(|line| cluster.check(*client, line, "QUEUED"));
    }
    let other = cluster.connect(1);
    cluster.check(other, "SET own7 changed", "OK");
    let began = cluster.now();
    clients.iter().for_each(|client| cluster.send(*client, "EXEC"));
    let replies = clients.into_iter().map(|client| text(&cluster.wait(client))).collect();
    (cluster.now().since(began).div_duration_f64(round_trip) as u32, replies)
}

/// As RQ's workers finish their jobs.
#[test]
fn clients_that_watch_keys_of_their_own_share_a_transaction_on_hot_keys() {
    guards_against(&["compare-watches-one-by-one"], || {
        let commands = |number| ["INCR a".to_owned(), "INCR b".to_owned(), format!("SET own{number} 1")];
        let (round_trips, replies) = watch_together(|number| format!("own{number}"), commands);
        assert!(round_trips <= 6, "{round_trips} round trips");
        let aborted = Vec::from_iter((0..replies.len()).filter(|at| replies[*at] == "nil"));
        assert_eq!(aborted, [7]);
        assert!(replies.contains(&"[(39) (39) OK]".to_owned()), "{replies:?}");
    });
}

#[test]
fn a_watch_sees_the_writes_of_requests_that_arrive_with_it() {
    guards_against(&["miss-a-change-in-the-same-transaction"], || {
        let commands =
            |number| ["INCR a".to_owned(), "INCR b".to_owned(), format!("INCR pair{}", number / 2)];
        let (_, replies) = watch_together(|number| format!("pair{}", number / 2), commands);
        for pair in replies.chunks(2) {
            assert_eq!(pair.iter().filter(|reply| *reply == "nil").count(), 1, "{pair:?}");
        }
    });
}
