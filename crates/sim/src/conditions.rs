//! The current network conditions between nodes, for each direction separately.

use std::time::Duration;

/// The state of the network.
pub(crate) struct NetworkConditions {
    /// `cut[a][b]`: nothing arrives from a at b.
    cut: Vec<Vec<bool>>,
    /// Extra delay of everything sent to each node.
    late: Vec<Duration>,
    /// Longest one-way delay.
    pub(crate) delay_max: Duration,
    /// Share of control requests during which the link breaks.
    pub(crate) loss: f64,
}

/// The longest delay of a network without faults.
const DELAY_USUAL: Duration = Duration::from_micros(900);

impl NetworkConditions {
    pub(crate) fn fair(nodes: usize) -> NetworkConditions {
        NetworkConditions {
            cut: vec![vec![false; nodes]; nodes],
            late: vec![Duration::ZERO; nodes],
            delay_max: DELAY_USUAL,
            loss: 0.0,
        }
    }

    pub(crate) fn is_cut(&self, from: usize, to: usize) -> bool {
        self.cut[from][to]
    }

    pub(crate) fn cut(&mut self, from: usize, to: usize) {
        self.cut[from][to] = from != to;
    }

    /// From now on, everything arrives at a node this much later.
    pub(crate) fn delay(&mut self, to: usize, by: Duration) {
        self.late[to] = by;
    }

    pub(crate) fn lateness(&self, to: usize) -> Duration {
        self.late[to]
    }

    /// Both directions work again.
    pub(crate) fn repair(&mut self, a: usize, b: usize) {
        (self.cut[a][b], self.cut[b][a]) = (false, false);
    }
}
