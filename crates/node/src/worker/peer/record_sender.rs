//! Which worker sends a partition's records.
//!
//! Records must arrive in order, so all that are in flight use the links of one worker, the partition's
//! *sender*. While nothing is in flight, the worker that writes next takes over. The acknowledgement then comes
//! to the worker whose reply waits for it, and no other thread is woken. The sender detaches the peers whose
//! links it loses. The timer that retries them stays with the partition's owner.

use crate::partition::{CachedGuard, State};
use crate::worker::{Env, Notifications, PeerLinks, Queues};
use stdx::PartitionId;

impl Env {
    /// The sender of a partition.
    pub(super) fn sender_of(&self, partition: PartitionId, state: &State) -> usize {
        state.sender.map_or_else(|| self.shared.owner_of(partition), usize::from)
    }
}

impl PeerLinks {
    /// Makes this worker the sender of a partition if it can be; returns the sender.
    #[inline]
    pub(super) fn choose_sender(&self, env: &Env, partition: PartitionId, state: &mut State) -> usize {
        if state.sender == Some(env.worker()) {
            return env.index;
        }
        let Some(primary) = state.primary().filter(|primary| primary.has_peers()) else { return env.index };
        let is_linked = |peer: &replication::Peer| self.link_to(peer.node).is_some();
        if primary.has_nothing_in_flight() && primary.peers().iter().all(is_linked) {
            state.sender = Some(env.worker());
        }
        env.sender_of(partition, state)
    }

    /// Has the sender of a partition retry its lost peers, and send what was left for the timer.
    pub(crate) fn attach_partition(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        notify: &mut Notifications,
        partition: PartitionId,
    ) {
        let mut lock = CachedGuard::default();
        self.replicate_partition(env, queues, notify, &mut lock, partition, true);
    }
}
