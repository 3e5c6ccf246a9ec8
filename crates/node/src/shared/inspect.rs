//! A node's current state, for cluster-wide invariant checks.

use crate::shared::Shared;
use stdx::{Epoch, PartitionId};

impl Shared {
    /// Partitions whose commands this node would run now, each with its primary epoch.
    pub fn serves_now(&self) -> Vec<(PartitionId, Epoch)> {
        if !self.may_serve(self.clock.mono()) {
            return Vec::new();
        }
        let cells = self.cells();
        let serving = cells.iter().filter_map(|cell| {
            let state = cell.state.lock();
            state.serves(state.primary_epoch).then_some((cell.id, state.primary_epoch))
        });
        serving.collect()
    }
}
