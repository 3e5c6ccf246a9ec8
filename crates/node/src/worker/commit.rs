//! Commit: a primary sends its records to the replicas, whose acknowledgements release the replies that
//! `partition::commit_gate` holds.

pub(crate) mod record_sender;

use self::record_sender::{attach_partition, choose_sender};
use crate::base::Counter;
use crate::partition::CachedGuard;
use crate::shared::Mail;
use crate::wire::frame;
use crate::worker::env::Env;
use crate::worker::notify::Notifications;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::{Flush, Queues};
use replication::{Message, Stage};
use smallvec::SmallVec;
use std::sync::atomic::Ordering;
use stdx::{NodeId, PartitionId};

fn count_syncs(env: &Env, syncs: replication::Syncs) {
    if syncs == replication::Syncs::default() {
        return;
    }
    let replication::Syncs { by_backlog, by_difference, whole, bytes_sent, bytes_spared } = syncs;
    for (counter, by) in [
        (Counter::BacklogSyncs, by_backlog),
        (Counter::DifferenceSyncs, by_difference),
        (Counter::FullSyncs, whole),
        (Counter::SyncBytes, bytes_sent),
        (Counter::SyncBytesSpared, bytes_spared),
    ] {
        env.stat(counter, by);
    }
}

/// Sends what the replicas of dirty partitions can take.
pub(crate) fn replicate(
    peers: &mut PeerLinks,
    env: &Env,
    queues: &mut Queues,
    notify: &mut Notifications,
    attach: bool,
) {
    if queues.to_replicate.is_empty() {
        return;
    }
    let mut dirty = std::mem::take(&mut queues.to_replicate);
    let mut lock = CachedGuard::default();
    for partition in dirty.drain(..) {
        replicate_partition(peers, env, queues, notify, &mut lock, partition, attach);
    }
    queues.to_replicate = dirty;
}

/// Frees the places of syncs that were abandoned before their last chunk.
fn forget_abandoned_syncs(peers: &mut PeerLinks, env: &Env) {
    for (node, key) in &peers.outbound {
        let Some(link) = peers.links.get_mut(*key) else { continue };
        link.outbox.syncs.retain(|partition| {
            env.partition_locks.get(*partition).and_then(|handle| handle.state.try_lock()).is_none_or(
                |mut state| {
                    let peers = state.primary().map_or(&[][..], |primary| primary.peers());
                    peers.iter().any(|peer| {
                        peer.node == *node && matches!(peer.stage, Stage::Syncing { begun: true, .. })
                    })
                },
            )
        });
    }
}

pub(crate) fn attach_peers(
    peers: &mut PeerLinks,
    env: &Env,
    queues: &mut Queues,
    notify: &mut Notifications,
) {
    forget_abandoned_syncs(peers, env);
    let me = env.index;
    let workers = env.node.config.workers;
    let partition_locks = &env.partition_locks;
    let is_led = |id: PartitionId| env.routing.primary(id) == Some(env.routing.me);
    for handle in partition_locks.iter().skip(me).step_by(workers).filter(|handle| is_led(handle.id)) {
        let wants = |peer: &replication::Peer, last, committed| match peer.stage {
            // Its link was full, or it keeps records until it gets a commit notice.
            Stage::Streaming => peer.sent < last || peer.awaits_commit(committed),
            stage => stage != Stage::Diverged,
        };
        let Some(mut state) = handle.state.try_lock() else { continue };
        let Some(primary) = state.primary() else { continue };
        let last = primary.last().counter;
        let is_lagging = primary.peers().iter().any(|peer| wants(peer, last, primary.committed()));
        if is_lagging || primary.peers().iter().any(|peer| peer.acked < last) {
            env.note_work();
        }
        drop(state);
        if is_lagging {
            attach_partition(peers, env, queues, notify, handle.id);
        }
    }
}

/// Sends what the peers of one partition can take. `lock` may still hold another partition.
fn replicate_partition<'c>(
    peers: &mut PeerLinks,
    env: &'c Env,
    queues: &mut Queues,
    notify: &mut Notifications,
    lock: &mut CachedGuard<'c>,
    partition: PartitionId,
    attach: bool,
) {
    let Some(state) = lock.switch_to(&env.partition_locks, partition) else { return };
    state.is_replication_queued = false;
    // A worker reads the clock after every command, but does not know when others have.
    state.change_times.stamp(|| if env.node.config.workers == 1 { env.now } else { env.node.clock.mono() });
    // Whichever worker sends the records, the writer gets its invalidations before it can read again.
    notify.take_changes(env, partition, state);
    let sender = choose_sender(peers, env, partition, state);
    if sender != env.index {
        state.is_replication_queued = true;
        *lock = CachedGuard::default();
        let mail = if attach { Mail::Attach(partition) } else { Mail::Replicate(partition) };
        return env.node.post(sender, mail);
    }
    let links = &mut peers.links;
    let outbound = &peers.outbound;
    let batching = &mut peers.batching;
    let piece_bytes = env.limits.piece_bytes;
    let mut has_sent_parts = false;
    if let Some(primary) = state.primary() {
        primary.send_in_parts(piece_bytes);
    }
    let mut unreachable: SmallVec<NodeId, 4> = SmallVec::new();
    state.send_to_peers(attach, &mut |node, message| {
        let link = outbound.get(&node).and_then(|key| Some((*key, links.get_mut(*key)?)));
        match link {
            Some((key, link)) => {
                if !link.takes(env, partition, &message) {
                    return false;
                }
                has_sent_parts |= matches!(message, Message::RecordPart { .. });
                frame::encode_replication(&mut link.output, partition, &message);
                if matches!(message, Message::Records { .. }) {
                    batching.add(key, link);
                } else if !std::mem::replace(&mut link.flush_queued, true) {
                    queues.flush.push(Flush::Link(key));
                }
            }
            None => unreachable.push(node),
        }
        true
    });
    let mut syncs = replication::Syncs::default();
    if let Some(primary) = state.primary() {
        unreachable.iter().for_each(|node| primary.detach(*node, env.now));
        syncs = primary.take_syncs();
    }
    if has_sent_parts {
        env.shared.part_sent_at.store(env.now.0, Ordering::Relaxed);
    }
    count_syncs(env, syncs);
}
