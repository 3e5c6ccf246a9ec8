//! A node that runs a long command is slow, not failed, so any other node may be killed meanwhile.

use crate::machine::Standstill;
use crate::world::World;
use std::time::Duration;

/// Longest command: a node whose worker is stuck for much longer gives its lease up, and has failed.
const BUSY_MAX: Duration = Duration::from_millis(3_500);
/// Longest time from the kill to the end of the command.
const AFTER_KILL_MAX: Duration = Duration::from_millis(700);

impl World {
    /// Keeps the workers of one of the first `nodes` busy and kills another, wherever the replicas are. The
    /// cluster must be healthy.
    pub(crate) fn kill_beside_a_busy_node(&mut self, nodes: usize) {
        let busy = self.random.below(nodes as u64) as usize;
        let killed = (busy + 1 + self.random.below(nodes as u64 - 1) as usize) % nodes;
        let [before, after] = [BUSY_MAX - AFTER_KILL_MAX, AFTER_KILL_MAX]
            .map(|max| Duration::from_nanos(self.random.below(max.as_nanos() as u64)));
        self.log_event(&format!("node {busy} is busy"));
        self.pause(busy, Standstill::Busy);
        self.until(before, |_| false);
        self.end_process(killed);
        self.until(after, |_| false);
        self.resume(busy);
        self.crashes += 1;
        self.trouble(busy);
        self.trouble(killed);
    }
}
