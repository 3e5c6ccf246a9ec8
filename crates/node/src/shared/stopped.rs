//! What a node does about a partition that has stopped (`partition::stop`).

use crate::base::{Delivery, wakes};
use crate::partition::Role;
use crate::shared::{Mail, Shared};
use stdx::{NodeId, PartitionId};

impl Shared {
    /// Logs once that a partition has stopped, and ends the waits in it. Returns its successor.
    pub(super) fn report_stopped(&self, partition: PartitionId) -> Option<NodeId> {
        let partition_locks = self.node.partition_locks();
        let mut state = partition_locks.get(partition)?.state.lock();
        let Role::Stopped(stopped) = &mut state.role else { return None };
        let successor = stopped.successor;
        if !std::mem::replace(&mut stopped.is_reported, true) {
            let remedy = match successor {
                Some(_) => "a replica takes it over",
                None => "restart this node to fail it over",
            };
            tracing::error!(
                partition = partition.0,
                "a partition has stopped because {}: {remedy}",
                stopped.violation
            );
        }
        let mut woken = Vec::new();
        state.wake_all_blocked(&mut woken);
        let unconfirmed = state.give_up_replies().map(|(to, wrote)| (to, Delivery::Unconfirmed { wrote }));
        let deliveries: Vec<_> = unconfirmed.chain(woken.into_iter().map(wakes)).collect();
        drop(state);
        for delivery in deliveries {
            self.node.post(usize::from(delivery.0.worker), Mail::Deliver(vec![delivery]));
        }
        successor
    }
}
