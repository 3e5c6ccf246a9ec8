//! Links: connections to other nodes.
//!
//! A worker opens one link to every other member and accepts the links that others open to it. On an outbound
//! link it sends requests and, as primary, replication messages; on an inbound link it answers them.

use super::batching::LinkBatching;
use super::inbox::Inbox;
use super::outbox::Outbox;
use super::requests::GatedReplies;
use super::unconfirmed::Unconfirmed;
use super::waiting_clients::WaitingClients;
use crate::base::ReleasedBy;
use crate::base::{Counter, Delivery, ReplyTo, SlabId};
use crate::partition::CachedGuard;
use crate::shared::Mail;
use crate::shared::remote_subscriptions;
use crate::wire::{Frame, changes, frame, replica_reads};
use crate::worker::{
    BUFFER_KEEP_BYTES, CHOKE_BYTES, DeferredRoutes, Env, Flush, FrameRun, Notifications, PeerLinks, Queues,
    TURN_TIME, Worker,
};
use replication::{Message, Stage};
use smallvec::SmallVec;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use stdx::Mono;
use stdx::{NodeId, PartitionId};

/// Bytes of responses and replication messages that are handled between two readings of the clock.
const UNTIMED_BYTES_MAX: usize = 2 * 1024;

/// A batch of deliveries for another worker.
type Deliveries = Vec<(ReplyTo, Delivery)>;

/// The node at the other end of a link, as authenticated in the handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkPeer {
    /// The node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: u64,
    /// Whether this side opened the link.
    pub outbound: bool,
}

/// A link that should be opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WantedLink {
    /// To which node.
    pub node: NodeId,
    /// In which incarnation.
    pub incarnation: u64,
    /// At which HTTP address.
    pub http: SocketAddr,
}

/// One link.
pub(crate) struct Link {
    pub(crate) peer: LinkPeer,
    pub(crate) input: Vec<u8>,
    pub(crate) output: Vec<u8>,
    /// What waits for space in the output.
    pub(crate) outbox: Outbox,
    /// What has arrived of frames that come in pieces.
    pub(crate) inbox: Inbox,
    /// Replies that wait for commits, by request id.
    pub(crate) gated: GatedReplies,
    pub(super) unconfirmed: Unconfirmed,
    /// The settings of the node that opened it, as last said on it.
    pub(super) settings: Option<replica_reads::Settings>,
    /// Routes of deferred requests, by request id.
    pub(crate) deferred_routes: HashMap<u64, DeferredRoutes>,
    /// The clients whose requests are deferred, or part of a transaction.
    pub(crate) waiting: WaitingClients,
    /// Reused buffer for one reply.
    pub(crate) scratch: Vec<u8>,
    /// Refusals received on it, sent along with every request; see [`frame`].
    pub(crate) era: u64,
    /// Refusals sent on it.
    pub(crate) refusals: u64,
    /// Partitions of refused requests that a later request could overtake, with the refusal's number.
    pub(crate) refused: HashMap<PartitionId, u64>,
    /// Clients whose requests were refused, with the refusal's number.
    pub(crate) refused_clients: HashMap<u32, u64>,
    /// The memory budget that the peer last reported for this node.
    pub(crate) allowed_bytes: u64,
    /// Whether the node that opened it has MONITOR clients, as last said on it.
    pub(crate) is_monitored: bool,
    /// Whether this worker's subscriptions have been sent on it, so that their changes must follow.
    pub(crate) has_subscriptions: bool,
    /// For requests that this node runs as transactions: up to when their time is accounted for.
    pub(super) reported_until: HashMap<u64, Mono>,
    /// A ping is unanswered.
    pub(super) is_probed: bool,
    pub(super) batching: LinkBatching,
    pub(crate) closing: bool,
    pub(crate) flush_queued: bool,
}

impl Worker {
    /// Adds an authenticated link. `None` if the peer has left the map, or its process is already linked: a
    /// second link may be requested before the first arrives, and closing the first would lose its frames.
    pub fn link_opened(&mut self, peer: LinkPeer) -> Option<SlabId> {
        self.begin_turn();
        let known = self.env.routing.map.member(peer.node);
        if peer.outbound && known.is_none_or(|member| member.incarnation != peer.incarnation) {
            return None;
        }
        let present = self.peers.outbound.get(&peer.node).and_then(|key| self.peers.links.get(*key));
        if peer.outbound && present.is_some_and(|link| link.peer == peer && !link.closing) {
            return None;
        }
        let key = self.peers.links.insert(Link {
            peer,
            input: Vec::new(),
            output: Vec::new(),
            outbox: Outbox::default(),
            inbox: Inbox::default(),
            gated: GatedReplies::default(),
            unconfirmed: Unconfirmed::default(),
            settings: None,
            deferred_routes: HashMap::new(),
            scratch: Vec::new(),
            era: 0,
            refusals: 0,
            refused: HashMap::new(),
            refused_clients: HashMap::new(),
            waiting: WaitingClients::default(),
            allowed_bytes: u64::MAX,
            is_monitored: false,
            has_subscriptions: false,
            reported_until: HashMap::new(),
            is_probed: false,
            batching: LinkBatching::default(),
            closing: false,
            flush_queued: false,
        });
        if peer.outbound {
            // Closed while it still is the peer's link, so that what it lost is known to be lost.
            if let Some(old) = self.peers.outbound.get(&peer.node).copied() {
                self.link_closed(old);
            }
            self.peers.outbound.insert(peer.node, key);
            self.peers.end_relay(peer.node);
            self.notify.begin_to_hear(&mut self.queues, &mut self.peers, key);
            self.sender().tell_wanted_events_to(key);
            self.sender().tell_scripts_to(key);
            self.sender().send_subscriptions();
            self.sender().send_missed_channels();
            self.peers.send_settings(&self.env, &mut self.queues);
            self.peers.attach_peers(&self.env, &mut self.queues, &mut self.notify);
            self.retry_deferred();
            self.end_turn();
        }
        Some(key)
    }

    /// Links this worker wants and does not have.
    pub fn wanted_links(&self) -> Vec<WantedLink> {
        let partners = self.env.routing.map.partners_of(self.env.routing.me);
        partners
            .filter(|member| !self.peers.outbound.contains_key(&member.node))
            .map(|m| WantedLink { node: m.node, incarnation: m.incarnation, http: m.http })
            .collect()
    }

    /// The buffer to append a link's bytes to; `process_link` then parses them.
    pub fn link_input(&mut self, link_id: SlabId) -> Option<&mut Vec<u8>> {
        Some(&mut self.peers.links.get_mut(link_id)?.input)
    }

    /// The bytes to send on a link; the driver removes what it has sent.
    pub fn link_output(&mut self, link_id: SlabId) -> Option<&mut Vec<u8>> {
        Some(&mut self.peers.links.get_mut(link_id)?.output)
    }

    /// Whether a link is to be closed.
    pub fn is_link_closing(&self, link_id: SlabId) -> bool {
        self.peers.links.get(link_id).is_none_or(|link| link.closing)
    }

    /// Counts the bytes that the driver has received and sent on links.
    pub fn count_link_io(&mut self, received: u64, sent: u64) {
        self.env.stat(Counter::LinkInputBytes, received);
        self.env.stat(Counter::LinkOutputBytes, sent);
        self.env.stat(Counter::LinkWrites, u64::from(sent > 0));
    }

    /// Call after each write to a link: frees large empty buffers, and resumes what waited for space.
    pub fn trim_link(&mut self, link_id: SlabId) {
        self.peers.link_has_sent(&self.env, &mut self.queues, link_id);
        if let Some(link) = self.peers.links.get_mut(link_id) {
            for buffer in [&mut link.input, &mut link.output] {
                if buffer.is_empty() && buffer.capacity() > 4 * BUFFER_KEEP_BYTES {
                    *buffer = Vec::new();
                }
            }
        }
    }

    /// Handles the frames that have arrived on a link.
    pub fn process_link(&mut self, link_id: SlabId) {
        let Some(link) = self.peers.links.get_mut(link_id) else { return };
        let (peer, unsent) = (link.peer, link.output.len());
        let input = std::mem::take(&mut link.input);
        let mut released = std::mem::take(&mut self.queues.released);
        let (mut run, mut at, began) = (FrameRun::default(), 0, self.env.shared.clock.mono());
        self.env.now = began;
        let (mut frames, mut timed_to) = (0, 0);
        while let Some(bytes) = input.get(at..) {
            if let Some((request, len)) = frame::decode_single_key(bytes) {
                if !run.takes_request(&request) {
                    self.handle_run(link_id, peer, &mut run, &mut released);
                    if self.env.shared.clock.mono().since(began) > TURN_TIME {
                        self.queues.go_on_next_turn(Flush::Link(link_id));
                        break;
                    }
                    run.takes_request(&request);
                }
                (at, frames) = (at + len, frames + 1);
                continue;
            }
            match frame::decode(bytes) {
                Ok(Some((frame, len))) => {
                    let is_quick = matches!(frame, Frame::Response { .. } | Frame::Replication { .. });
                    self.handle_frame(link_id, peer, frame, &mut run, &mut released);
                    (at, frames) = (at + len, frames + 1);
                    if is_quick && at - timed_to < UNTIMED_BYTES_MAX {
                        continue;
                    }
                    timed_to = at;
                    if at < input.len() && self.env.shared.clock.mono().since(began) > TURN_TIME {
                        self.queues.go_on_next_turn(Flush::Link(link_id));
                        break;
                    }
                }
                Ok(None) => break,
                Err(frame::Malformed) => {
                    self.peers.refuse(link_id, peer);
                    break;
                }
            }
        }
        self.handle_run(link_id, peer, &mut run, &mut released);
        self.env.stat(Counter::LinkFrames, frames);
        self.release_all(&mut released, ReleasedBy::Replica(peer.node));
        self.queues.released = released;
        if let Some(link) = self.peers.links.get_mut(link_id) {
            link.input = input;
            link.input.drain(..at);
        }
        self.peers.refill_link(&self.env, &mut self.queues, link_id);
        let may_wait = |link: &Link| link.batching.is_waiting && link.output.len() == unsent && !link.closing;
        if !self.peers.links.get(link_id).is_some_and(may_wait) {
            self.peers.queue_link_flush(&mut self.queues, link_id);
        }
    }

    /// Whether the driver should stop reading from this link for now: more has arrived than can be run.
    pub fn is_link_choked(&self, link_id: SlabId) -> bool {
        let place = Flush::Link(link_id);
        (self.queues.unfinished.contains(&place) || self.queues.overdue.contains(&place))
            && self.peers.links.get(link_id).is_some_and(|link| link.input.len() > CHOKE_BYTES)
    }

    /// Whether this worker is linked to other nodes.
    pub fn has_links(&self) -> bool {
        !self.peers.links.is_empty()
    }

    /// Releases the replies whose commits are done, with one message for each other worker.
    fn release_all(&mut self, released: &mut Vec<ReplyTo>, by: ReleasedBy) {
        let mut elsewhere: SmallVec<[(u16, Deliveries); 4]> = SmallVec::new();
        for reply_to in released.drain(..) {
            if usize::from(reply_to.worker) == self.env.index {
                self.deliver(reply_to, Delivery::Released(by));
                continue;
            }
            let delivery = (reply_to, Delivery::Released(by));
            match elsewhere.iter_mut().find(|(worker, _)| *worker == reply_to.worker) {
                Some((_, deliveries)) => deliveries.push(delivery),
                None => elsewhere.push((reply_to.worker, vec![delivery])),
            }
        }
        for (worker, deliveries) in elsewhere {
            self.env.shared.post(usize::from(worker), Mail::Deliver(deliveries));
        }
    }

    /// Handles a closed link: its unanswered requests fail or are retried.
    pub fn link_closed(&mut self, link_id: SlabId) {
        self.env.now = self.env.shared.clock.mono();
        let Some(link) = self.peers.links.remove(link_id) else { return };
        self.env.shared.listen(self.env.listener(Some(link_id)), false);
        self.env
            .shared
            .remote_subscriptions
            .write()
            .forget(remote_subscriptions::Link::Direct(self.env.worker(), link_id));
        self.transactions.lose_coordinators(&self.env, &mut self.queues, link_id);
        if link.peer.outbound && self.peers.outbound.get(&link.peer.node) == Some(&link_id) {
            self.peers.outbound.remove(&link.peer.node);
            self.peers.miss_link(&self.env, link.peer.node);
            self.notifier().invalidate_node(link.peer.node);
            for handle in self.env.partition_locks.iter() {
                let mut state = handle.state.lock();
                if self.env.sender_of(handle.id, &state) == self.env.index
                    && let Some(primary) = state.primary()
                {
                    primary.detach(link.peer.node, self.env.now);
                }
            }
        }
        if self.env.shared.clients.has_blocked.load(Ordering::Relaxed) {
            self.local().forget_blocked_on(link_id);
        }
        self.lose_all(link_id, link.peer.node);
        self.settle();
    }

    pub(crate) fn handle_frame<'a>(
        &mut self,
        link_id: SlabId,
        peer: LinkPeer,
        frame: Frame<'a>,
        run: &mut FrameRun<'a>,
        released: &mut Vec<ReplyTo>,
    ) {
        match frame {
            Frame::Request { id, era, routes, message } => {
                self.handle_run(link_id, peer, run, released);
                self.serve_request(link_id, id, DeferredRoutes::new(era, routes), message);
            }
            Frame::Response { id, status, reply } => {
                if !run.is_empty() {
                    self.handle_run(link_id, peer, run, released);
                }
                if status.is_refusal()
                    && let Some(link) = self.peers.links.get_mut(link_id)
                {
                    link.era += 1;
                }
                self.response(peer.node, id, status, reply);
            }
            Frame::Replication { partition, message } => {
                if let Err(message) = run.take_message(partition, message) {
                    self.handle_run(link_id, peer, run, released);
                    let taken = run.take_message(partition, message);
                    debug_assert!(taken.is_ok(), "an empty run takes anything");
                }
            }
            Frame::Piece { left, bytes } => {
                self.handle_run(link_id, peer, run, released);
                if let Some((whole, reservation)) =
                    self.peers.take_piece(&self.env, &mut self.queues, link_id, left, bytes)
                    && !self.handle_long_frame(link_id, whole, reservation)
                {
                    self.peers.refuse(link_id, peer);
                }
            }
            Frame::MemoryBudget(message) => {
                self.handle_run(link_id, peer, run, released);
                self.peers.take_memory_budget(&self.env, link_id, message);
            }
            Frame::ReplicaReads(message) => {
                self.handle_run(link_id, peer, run, released);
                if self.peers.take_replica_reads(&self.env, link_id, message).is_err() {
                    self.peers.refuse(link_id, peer);
                }
            }
            Frame::Timing(message) => {
                self.peers.take_timing(&self.env, &mut self.queues.observer, link_id, message)
            }
            Frame::Changes(changes::Message::Listen(on)) => {
                self.env.shared.listen(self.env.listener(Some(link_id)), on);
            }
            Frame::Changes(changes::Message::Happened(body)) => {
                if !self.notifier().hear_frame(body) {
                    self.peers.refuse(link_id, peer);
                }
            }
        }
    }

    /// Reports how many bytes the driver has taken from a link's output but could not send immediately.
    pub fn link_still_sends(&mut self, link_id: SlabId, bytes: usize) {
        if let Some(link) = self.peers.links.get_mut(link_id) {
            link.outbox.leaving = bytes;
        }
    }
}

impl Env {
    fn count_syncs(&self, syncs: replication::Syncs) {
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
            self.stat(counter, by);
        }
    }
}

impl PeerLinks {
    fn refuse(&mut self, link_id: SlabId, peer: LinkPeer) {
        tracing::error!(peer = %peer.node, "malformed frame, closing the link");
        if let Some(link) = self.links.get_mut(link_id) {
            link.closing = true;
        }
    }

    pub(crate) fn drop_links_to(&mut self, queues: &mut Queues, node: NodeId) {
        for key in self.links.keys() {
            if self.links.get(key).is_some_and(|link| link.peer.node == node) {
                if let Some(link) = self.links.get_mut(key) {
                    link.closing = true;
                }
                self.queue_link_flush(queues, key);
            }
        }
    }

    /// The link to a node, if it is up.
    pub(crate) fn link_to(&self, node: NodeId) -> Option<SlabId> {
        let key = *self.outbound.get(&node)?;
        self.links.get(key).filter(|link| !link.closing).map(|_| key)
    }

    pub(crate) fn queue_link_flush(&mut self, queues: &mut Queues, link_id: SlabId) {
        if let Some(link) = self.links.get_mut(link_id)
            && !std::mem::replace(&mut link.flush_queued, true)
        {
            queues.flush.push(Flush::Link(link_id));
        }
    }

    /// Sends what the replicas of dirty partitions can take.
    pub(crate) fn replicate(
        &mut self,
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
            self.replicate_partition(env, queues, notify, &mut lock, partition, attach);
        }
        queues.to_replicate = dirty;
    }

    /// Frees the places of syncs that were abandoned before their last chunk.
    fn forget_abandoned_syncs(&mut self, env: &Env) {
        for (node, key) in &self.outbound {
            let Some(link) = self.links.get_mut(*key) else { continue };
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

    pub(crate) fn attach_peers(&mut self, env: &Env, queues: &mut Queues, notify: &mut Notifications) {
        self.forget_abandoned_syncs(env);
        let (me, workers) = (env.index, env.shared.config.workers);
        let partition_locks = &env.partition_locks;
        for handle in partition_locks.iter().skip(me).step_by(workers) {
            let wants = |peer: &replication::Peer, last, committed| match peer.stage {
                // Its link was full, or it keeps records until it gets a commit notice.
                Stage::Streaming => peer.sent < last || peer.awaits_commit(committed),
                stage => stage != Stage::Diverged,
            };
            let is_lagging = handle.state.try_lock().is_some_and(|mut state| {
                state.primary().is_some_and(|primary| {
                    let last = primary.last().counter;
                    primary.peers().iter().any(|peer| wants(peer, last, primary.committed()))
                })
            });
            if is_lagging {
                self.attach_partition(env, queues, notify, handle.id);
            }
        }
    }

    /// Sends what the peers of one partition can take. `lock` may still hold another partition.
    pub(crate) fn replicate_partition<'c>(
        &mut self,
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
        state
            .change_times
            .stamp(|| if env.shared.config.workers == 1 { env.now } else { env.shared.clock.mono() });
        // Whichever worker sends the records, the writer gets its invalidations before it can read again.
        notify.take_changes(state);
        let sender = self.choose_sender(env, partition, state);
        if sender != env.index {
            state.is_replication_queued = true;
            *lock = CachedGuard::default();
            let mail = if attach { Mail::Attach(partition) } else { Mail::Replicate(partition) };
            return env.shared.post(sender, mail);
        }
        let (links, peers, batching) = (&mut self.links, &self.outbound, &mut self.batching);
        let (piece_bytes, mut has_sent_parts) = (env.limits.piece_bytes, false);
        if let Some(primary) = state.primary() {
            primary.send_in_parts(piece_bytes);
        }
        let mut unreachable: SmallVec<[NodeId; 4]> = SmallVec::new();
        state.send_to_peers(attach, &mut |node, message| {
            let link = peers.get(&node).and_then(|key| Some((*key, links.get_mut(*key)?)));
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
        env.count_syncs(syncs);
    }

    pub(crate) fn answer_primary(
        &mut self,
        queues: &mut Queues,
        link_id: SlabId,
        partition: PartitionId,
        answer: &Message<'_>,
    ) {
        if let Some(link) = self.links.get_mut(link_id) {
            frame::encode_replication(&mut link.output, partition, answer);
            self.queue_link_flush(queues, link_id);
        }
    }
}
