//! A node's current state, for cluster-wide invariant checks.

use crate::shared::Shared;
use stdx::{Epoch, PartitionId};

impl Shared {
    /// Partitions whose commands this node would run now, each with its primary epoch.
    pub fn serves_now(&self) -> Vec<(PartitionId, Epoch)> {
        if !self.node.may_serve(self.node.clock.mono()) {
            return Vec::new();
        }
        let partition_locks = self.node.partition_locks();
        let serving = partition_locks.iter().filter_map(|handle| {
            let state = handle.state.lock();
            state.serves(state.primary_epoch).then_some((handle.id, state.primary_epoch))
        });
        serving.collect()
    }
}
