//! The last part of some runs: the time workload of `workload`, under faults and with clocks that disagree.
//!
//! It has a part of its own because the clocks of the first part jump by up to an hour. A node takes that for a
//! wrong clock, and lets `TIME` go back.

use crate::world::{Event, World};
use std::time::Duration;
use stdx::Wall;
use workload::Moment;

/// How long faults strike in this part.
const TROUBLE: Duration = Duration::from_secs(2);
/// Most that one clock is ahead of another; longer than a failover takes.
const SKEW_MS_MAX: u64 = 4_000;
/// Later than any clock of the first part.
const BASE: Wall = Wall(1_800_000_000_000);

impl World {
    /// Runs that part up to the repair of its faults. The cluster must be healthy, and all clients idle.
    pub(crate) fn run_with_skewed_clocks(&mut self) {
        self.log_event("the clocks are skewed");
        (0..self.machines.len()).for_each(|node| self.skew(node));
        self.multi_key.runs_timed = true;
        self.plan(self.now, Event::Burst { repeats: true });
        self.begin_faults();
        self.until(TROUBLE, |_| false);
        (self.makes_faults, self.multi_key.runs_timed) = (false, false);
        self.multi_key.skews += 1;
        self.repair_all();
        self.start_missing(usize::MAX);
    }

    /// Sets a clock forward or back, so that it stays within the bound of the others.
    pub(crate) fn skew(&mut self, node: usize) {
        let wall = Wall(BASE.0 + self.now.as_millis() + self.random.below(SKEW_MS_MAX));
        self.machines[node].update_clock(self.now);
        self.machines[node].set_wall(|_| wall);
        self.multi_key.skews += 1;
    }

    /// The present, for the time workload.
    pub(crate) fn moment(&self) -> Moment {
        let changes = self.faults as u64 + self.multi_key.skews + self.invariants.newest.version.0;
        // A stopped process may go on with the time that it read before.
        let is_stopped = self.machines.iter().any(crate::machine::Machine::is_paused);
        Moment { now: self.now, disturbances: if is_stopped { !self.now.0 } else { changes } }
    }
}
