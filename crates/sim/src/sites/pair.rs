//! Two simulated clusters that advance in step.

use crate::network::{Host, Network, STEP};
use crate::world::World;
use node::Shared;
use std::sync::Arc;
use stdx::Mono;

pub(super) struct Pair {
    pub(super) sites: [World; 2],
    pub(super) network: Network,
}

impl Pair {
    /// The nodes of each site.
    pub(super) fn nodes(&self) -> usize {
        self.sites[0].setup.nodes
    }

    pub(super) fn now(&self) -> Mono {
        self.sites[0].now
    }

    pub(super) fn shared(&self, host: Host) -> Option<&Arc<Shared>> {
        Some(&self.sites[host.site].machines[host.node].process.as_ref()?.shared)
    }

    pub(super) fn step(&mut self) {
        let until = self.now() + STEP;
        self.sites.iter_mut().for_each(|world| world.advance_to(until));
        self.network.step(&mut self.sites.each_mut());
    }
}
