//! Hundreds of clients run scripts on the same keys through a bad day. Their transactions are split then, and must
//! come together again.

use super::pipelines::send;
use super::{Apart, eval};
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, id};
use cluster::map::MapCommand;
use std::time::Duration;
use stdx::planted::guards_against;

const CLIENTS: usize = 300;

/// Clients of nodes 0 and 1 that keep sending a script. It names keys of both, and reaches one of node 2.
struct Load {
    cluster: Cluster,
    line: String,
    clients: Vec<ClientId>,
    answered: u64,
}

impl Load {
    fn new(setup: Setup) -> Load {
        let mut cluster = Apart::new(setup, Duration::from_millis(4)).cluster;
        let [first, second, third] = [0, 1, 2].map(|node| cluster.key_on(node, "k"));
        let body = format!(
            "redis.call('INCR', '{third}') redis.call('INCR', KEYS[2]) redis.call('TIME') return redis.call('INCR', KEYS[1])"
        );
        let line = eval(&body, &[first, second]);
        let clients =
            (0..CLIENTS).map(|at| send(&mut cluster, at % 2, std::slice::from_ref(&line))).collect();
        Load { cluster, line, clients, answered: 0 }
    }

    fn until(&mut self, mut is_done: impl FnMut(&mut Load) -> bool) {
        let deadline = self.cluster.now() + Duration::from_secs(20);
        while !is_done(self) {
            assert!(self.cluster.now() < deadline);
            self.cluster.round();
            for client in &self.clients {
                if let Some(reply) = self.cluster.reply(*client) {
                    assert!(text(&reply).starts_with('('), "{}", text(&reply));
                    self.answered += 1;
                    self.cluster.send(*client, &self.line);
                }
            }
        }
    }

    fn run(&mut self, time: Duration) {
        let end = self.cluster.now() + time;
        self.until(|load| load.cluster.now() >= end);
    }

    /// Has a node hand over its partitions.
    fn drain(&mut self, node: usize) {
        let key = self.cluster.key_on(node, "k");
        (self.cluster.control.plans, self.cluster.control.coordinates) = (true, true);
        self.cluster.commit(&MapCommand::Drain { node: id(node), undo: false });
        self.until(|load| load.cluster.primary_of(&key) != node);
    }

    fn rounds(&self) -> u64 {
        self.cluster.nodes.iter().map(|node| node.shared.info().transactions.rounds).sum()
    }

    /// The rounds that the next so many scripts take.
    fn rounds_of(&mut self, scripts: u64) -> u64 {
        let (before, end) = (self.rounds(), self.answered + scripts);
        self.until(|load| load.answered >= end);
        self.rounds() - before
    }
}

#[test]
fn handovers_take_no_transaction_apart() {
    guards_against(&["split-at-each-handover"], || {
        let mut load = Load::new(Setup::default());
        load.run(Duration::from_millis(300));
        let before = load.rounds();
        // Node 0 coordinates the scripts that node 1 forwards, and has to return them.
        load.drain(0);
        load.drain(2);
        load.rounds_of(800);
        assert!(load.rounds() - before <= 150, "{} rounds", load.rounds() - before);
    });
}

#[test]
fn the_line_after_a_pause_gives_no_error_at_a_handover_and_ends() {
    guards_against(&["spend-the-deadline-in-line"], || {
        for seed in 0..3 {
            let forward_timeout = Duration::from_millis(1_200);
            let mut load = Load::new(Setup { seed, forward_timeout, ..Setup::default() });
            load.rounds_of(600);
            load.cluster.nodes[2].paused = true;
            load.run(Duration::from_millis(850));
            load.cluster.nodes[2].paused = false;
            load.run(Duration::from_millis(600));
            load.drain(2);
            load.rounds_of(800);
            assert!(load.rounds_of(600) <= 60);
        }
    });
}

#[test]
fn after_a_failover_they_share_transactions_at_once() {
    guards_against(&["stay-apart-after-a-failover"], || {
        let mut load = Load::new(Setup { forward_timeout: Duration::from_secs(5), ..Setup::default() });
        load.rounds_of(600);
        let (now, cluster) = (load.cluster.now(), &mut load.cluster);
        cluster.nodes[2].paused = true;
        (0..2).for_each(|other| cluster.net.sever(other, 2, now, &mut cluster.random));
        cluster.fail_over(2);
        let rounds = load.rounds_of(2 * CLIENTS as u64);
        assert!(rounds <= 200, "{rounds} rounds");
    });
}
