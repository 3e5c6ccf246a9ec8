//! CLIENT PAUSE and the nodes that were away when it, or its end, was announced.

use super::{MOMENT, block, start};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup};

/// Cuts the last node off until it is declared failed.
fn lose_node(cluster: &mut Cluster) {
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    cluster.run(MOMENT);
}

#[test]
fn a_node_that_starts_during_a_pause_holds_back_its_first_command() {
    for (mode, command, reply) in [("WRITE", "SET k v", "OK"), ("ALL", "GET k", "nil")] {
        let (mut cluster, [a, ..]) = start(Setup::default());
        lose_node(&mut cluster);
        cluster.check(a, &format!("CLIENT PAUSE 600000 {mode}"), "OK");
        cluster.restart(2);
        cluster.take_back(2);
        // One command comes before the node has a map, the other later.
        let [early, late] = [2, 2].map(|node| cluster.connect(node));
        cluster.send(early, command);
        (0..cluster.setup.workers).for_each(|worker| cluster.run_worker(2, worker));
        cluster.run(cluster.setup.forward_timeout);
        block(&mut cluster, late, command);
        assert_eq!(cluster.reply(early), None, "{mode}");
        cluster.check(a, "CLIENT UNPAUSE", "OK");
        assert_eq!([early, late].map(|client| text(&cluster.wait(client))), [reply; 2]);
    }
}

#[test]
fn a_node_that_returns_gets_the_rest_of_the_pause() {
    let (mut cluster, [a, _, c]) = start(Setup::default());
    lose_node(&mut cluster);
    cluster.check(a, "CLIENT PAUSE 1000 WRITE", "OK");
    let ends_at = cluster.now() + 10 * MOMENT;
    cluster.run(3 * MOMENT);
    cluster.nodes[2].paused = false;
    cluster.take_back(2);
    cluster.run(2 * MOMENT);
    cluster.check(c, "GET k", "nil");
    cluster.check(c, "SET k v", "OK");
    assert!(ends_at - MOMENT < cluster.now() && cluster.now() < ends_at + 2 * MOMENT);
}

#[test]
fn a_node_that_has_missed_the_unpause_serves_again() {
    let (mut cluster, [a, _, c]) = start(Setup::default());
    cluster.check(a, "CLIENT PAUSE 600000", "OK");
    lose_node(&mut cluster);
    cluster.check(a, "CLIENT UNPAUSE", "OK");
    cluster.nodes[2].paused = false;
    cluster.take_back(2);
    cluster.check(c, "SET k v", "OK");
}
