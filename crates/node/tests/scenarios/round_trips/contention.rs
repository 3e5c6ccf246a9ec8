//! Requests on the same keys queue up: they neither fail nor keep starting again.

use super::pipelines::{near, send};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup, fails_with};
use std::time::Duration;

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
