//! A node without workers, for unit tests.

use super::{NodeConfig, Shared};
use crate::base::platform::{Limits, Platform};
use crate::base::proposal::ProposalAnswer;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Clock, NodeId, Wall};

/// It has default limits, a manual clock and no map.
pub(crate) fn node(id: u64) -> Arc<Shared> {
    let config = NodeConfig {
        node: NodeId(id),
        name: id.to_string(),
        workers: 1,
        wait_for_in_sync: true,
        forward_timeout: Duration::from_secs(5),
        resp_port: 1,
    };
    Shared::new(config, Clock::manual(Wall(1_700_000_000_000)), Arc::new(Bare), 0)
}

struct Bare;

impl Platform for Bare {
    fn propose(&self, _: cluster::MapCommand, _: ProposalAnswer) {}
    fn limits(&self) -> Limits {
        Limits::default()
    }
}
