//! Which worker sends a partition's records.
//!
//! Records must arrive in order, so all that are in flight use the links of one worker, the partition's
//! *sender*. While nothing is in flight, the worker that writes next takes over. The acknowledgement then comes
//! to the worker whose reply waits for it, and no other thread is woken. The sender detaches the peers whose
//! links it loses. The timer that retries them stays with the partition's owner.

use crate::partition::{CachedGuard, State};
use crate::worker::commit::replicate_partition;
use crate::worker::env::Env;
use crate::worker::notify::Notifications;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;
use stdx::PartitionId;

/// The sender of a partition.
pub(crate) fn sender_of(env: &Env, partition: PartitionId, state: &State) -> usize {
    state.sender.map_or_else(|| env.node.owner_of(partition), usize::from)
}

/// Makes this worker the sender of a partition if it can be; returns the sender.
#[inline]
pub(super) fn choose_sender(
    peers: &PeerLinks,
    env: &Env,
    partition: PartitionId,
    state: &mut State,
) -> usize {
    if state.sender == Some(env.worker()) {
        return env.index;
    }
    let Some(primary) = state.primary().filter(|primary| primary.has_peers()) else { return env.index };
    let is_linked = |peer: &replication::Peer| peers.link_to(peer.node).is_some();
    if primary.has_nothing_in_flight() && primary.peers().iter().all(is_linked) {
        state.sender = Some(env.worker());
    }
    sender_of(env, partition, state)
}

/// Has the sender of a partition retry its lost peers, and send what was left for the timer.
pub(crate) fn attach_partition(
    peers: &mut PeerLinks,
    env: &Env,
    queues: &mut Queues,
    notify: &mut Notifications,
    partition: PartitionId,
) {
    let mut lock = CachedGuard::default();
    replicate_partition(peers, env, queues, notify, &mut lock, partition, true);
}
