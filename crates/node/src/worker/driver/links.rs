//! The event loop's interface to links, and the frames that arrive on them.

use crate::base::{Counter, Delivery, KeyLocation, ReleasedBy, ReplyTo, SlabId};
use crate::cuts;
use crate::shared::Reservation;
use crate::shared::notifications::follow_subscribers;
use crate::wire::{Frame, RESPONSE_HEADER_BYTES, Received, SingleKeyRequest, Status, changes, frame};
use crate::worker::Worker;
use crate::worker::commit::attach_peers;
use crate::worker::commit::record_sender::sender_of;
use crate::worker::driver::settle;
use crate::worker::env::{CHOKE_BYTES, Env, TURN_TIME};
use crate::worker::fast_path::peer_batch::{FRAMES_MAX, FrameRun};
use crate::worker::notify::tracking::listener;
use crate::worker::parse::prefetch::{prefetch_keys, prefetch_records};
use crate::worker::peer::links::outbox::kept_bytes_max;
use crate::worker::peer::links::{Link, LinkPeer, WantedLink};
use crate::worker::peer::requests::DeferredRoutes;
use crate::worker::queues::Flush;
use crate::worker::reply::{deliver, deliver_response, release_all};
use crate::worker::request::Routes;
use crate::worker::route::peer_requests::serve_request;
use crate::worker::route::reroute::is_unanswered;
use crate::worker::route::reroute::{lose_all, observe_response};
use crate::worker::route::retry::retry_deferred;
use smallvec::SmallVec;
use std::sync::atomic::Ordering;

/// Bytes of responses and replication messages that are handled between two readings of the clock.
const UNTIMED_BYTES_MAX: usize = 2 * 1024;

impl Worker {
    /// Adds an authenticated link. `None` if the peer has left the map, or its process is already linked: a
    /// second link may be requested before the first arrives, and closing the first would lose its frames.
    pub fn link_opened(&mut self, peer: LinkPeer) -> Option<SlabId> {
        self.begin_turn();
        let known = self.env.routing.map.member(peer.node);
        if peer.outbound && known.is_none_or(|member| member.incarnation != peer.incarnation) {
            return None;
        }
        let present = self.peers.outbound.get(&peer.node).and_then(|key| self.peers.link(*key));
        if peer.outbound && present.is_some_and(|link| link.peer == peer && !link.closing) {
            return None;
        }
        let key = self.peers.links.insert(Link::new(peer));
        if peer.outbound {
            // Closed while it still is the peer's link, so that what it lost is known to be lost.
            if let Some(old) = self.peers.outbound.get(&peer.node).copied() {
                self.link_closed(old);
            }
            self.peers.outbound.insert(peer.node, key);
            self.notify.begin_to_hear(&mut self.queues, &mut self.peers, key);
            self.sender().tell_wanted_events_to(key);
            self.sender().tell_scripts_to(key);
            self.sender().send_subscriptions();
            self.sender().send_missed_channels();
            self.peers.send_settings(&self.env, &mut self.queues);
            attach_peers(&mut self.peers, &self.env, &mut self.queues, &mut self.notify);
            retry_deferred(self);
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
        Some(&mut self.peers.link_mut(link_id)?.input)
    }

    /// How many bytes the frame that has begun still lacks.
    pub fn missing_link_input(&self, link_id: SlabId) -> usize {
        self.peers.link(link_id).map_or(0, |link| frame::missing_bytes(&link.input))
    }

    /// The bytes to send on a link; the driver removes what it has sent.
    pub fn link_output(&mut self, link_id: SlabId) -> Option<&mut Vec<u8>> {
        let link = self.peers.link_mut(link_id)?;
        if let Some(part) = link.shared.take() {
            part.copy_into(&mut link.output, 0);
        }
        Some(&mut link.output)
    }

    /// Whether a link is to be closed.
    pub fn is_link_closing(&self, link_id: SlabId) -> bool {
        self.peers.link(link_id).is_none_or(|link| link.closing)
    }

    /// Counts the bytes that the driver has received and sent on links.
    pub fn count_link_io(&mut self, received: u64, sent: u64) {
        self.env.stat(Counter::LinkInputBytes, received);
        self.env.stat(Counter::LinkOutputBytes, sent);
        self.env.stat(Counter::LinkWrites, u64::from(sent > 0));
    }

    /// Call after each write to a link: frees the empty buffers that are too large to keep, and resumes what waited for space.
    pub fn trim_link(&mut self, link_id: SlabId) {
        self.peers.link_has_sent(&self.env, &mut self.queues, link_id);
        if let Some(link) = self.peers.link_mut(link_id) {
            link.free_large_buffers(|| kept_bytes_max(&self.env));
        }
    }

    /// Handles the frames that have arrived on a link.
    pub fn process_link(&mut self, link_id: SlabId) {
        let Some(link) = self.peers.link_mut(link_id) else { return };
        let peer = link.peer;
        if is_shut_out(&self.env, peer) {
            link.input.clear();
            return self.peers.drop_links_to(&mut self.queues, peer.node);
        }
        let unsent = link.output.len();
        let input = std::mem::take(&mut link.input);
        let mut released = std::mem::take(&mut self.queues.released);
        let mut run = FrameRun::default();
        let mut at = 0;
        let began = self.env.node.clock.mono();
        self.env.now = began;
        let mut frames = 0;
        let mut periodic_frames = 0;
        let mut timed_to = 0;
        while let Some(bytes) = input.get(at..) {
            if let Some((request, len)) = frame::decode_single_key(bytes) {
                if !run.takes_request(&request) {
                    handle_run(self, link_id, peer, &mut run, &mut released);
                    if self.env.node.clock.mono().since(began) > TURN_TIME {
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
                    periodic_frames += u64::from(!is_quick && frame.is_periodic());
                    handle_frame(self, link_id, peer, frame, &mut run, &mut released);
                    (at, frames) = (at + len, frames + 1);
                    if is_quick && at - timed_to < UNTIMED_BYTES_MAX {
                        continue;
                    }
                    timed_to = at;
                    if at < input.len() && self.env.node.clock.mono().since(began) > TURN_TIME {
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
        handle_run(self, link_id, peer, &mut run, &mut released);
        self.env.stat(Counter::LinkFrames, frames);
        if frames > periodic_frames {
            self.env.note_work();
        }
        release_all(self, &mut released, ReleasedBy::Replica(peer.node));
        self.queues.released = released;
        if let Some(link) = self.peers.link_mut(link_id) {
            link.input = input;
            link.input.drain(..at);
        }
        self.peers.refill_link(&self.env, &mut self.queues, link_id);
        let may_wait = |link: &Link| link.batching.is_waiting && link.output.len() == unsent && !link.closing;
        if !self.peers.link(link_id).is_some_and(may_wait) {
            self.peers.queue_link_flush(&mut self.queues, link_id);
        }
    }

    /// Whether the driver should stop reading from this link for now: more has arrived than can be run.
    pub fn is_link_choked(&self, link_id: SlabId) -> bool {
        let place = Flush::Link(link_id);
        (self.queues.unfinished.contains(&place) || self.queues.overdue.contains(&place))
            && self.peers.link(link_id).is_some_and(|link| link.input.len() > CHOKE_BYTES)
    }

    /// Whether this worker is linked to other nodes.
    pub fn has_links(&self) -> bool {
        !self.peers.links.is_empty()
    }

    /// Handles a closed link: its unanswered requests fail or are retried.
    pub fn link_closed(&mut self, link_id: SlabId) {
        self.env.now = self.env.node.clock.mono();
        let Some(mut link) = self.peers.links.remove(link_id) else { return };
        self.env.note_work();
        self.env.shared.movers.update(&mut link.mover_buckets, &[], true);
        self.env.shared.listeners.listen(&self.env.node, listener(&self.env, Some(link_id)), false);
        self.env.shared.remote_subscriptions.write().forget((self.env.worker(), link_id));
        follow_subscribers(&self.env.shared);
        self.transactions.lose_coordinators(&self.env, &mut self.queues, link_id);
        if link.peer.outbound && self.peers.outbound.get(&link.peer.node) == Some(&link_id) {
            self.peers.outbound.remove(&link.peer.node);
            self.notifier().invalidate_node(link.peer.node);
            for handle in self.env.partition_locks.iter() {
                let mut state = handle.state.lock();
                if sender_of(&self.env, handle.id, &state) == self.env.index
                    && let Some(primary) = state.primary()
                {
                    primary.detach(link.peer.node, self.env.now);
                }
            }
        }
        if self.env.shared.clients.has_blocked.load(Ordering::Relaxed) {
            self.local().forget_blocked_on(link_id);
        }
        lose_all(self, link_id, link.peer.node);
        settle(self);
    }

    /// Reports how many bytes the driver has taken from a link's output but could not send immediately.
    pub fn link_still_sends(&mut self, link_id: SlabId, bytes: usize) {
        if let Some(link) = self.peers.link_mut(link_id) {
            link.outbox.leaving = bytes;
        }
    }

    /// Whether frames wait for [`Worker::next_tick`], which must then not be rounded up to milliseconds.
    pub fn has_waiting_batch(&self) -> bool {
        self.peers.batching.due_at.is_some()
    }
}

/// A node that has hung may not know that the cluster takes no writes any more.
#[inline]
fn is_shut_out(env: &Env, peer: LinkPeer) -> bool {
    env.node.shortcuts.concern_site()
        && env.routing.map.member(peer.node).is_some_and(|it| !it.is_alive())
        && !stdx::planted("take-writes-from-a-failed-node")
}

fn handle_frame<'a>(
    worker: &mut Worker,
    link_id: SlabId,
    peer: LinkPeer,
    frame: Frame<'a>,
    run: &mut FrameRun<'a>,
    released: &mut Vec<ReplyTo>,
) {
    match frame {
        Frame::Request { id, era, request_id, routes, message } => {
            handle_run(worker, link_id, peer, run, released);
            serve_request(worker, link_id, id, DeferredRoutes::new(era, request_id, routes), message);
        }
        Frame::Response { id, status, reply } => {
            if !run.is_empty() {
                handle_run(worker, link_id, peer, run, released);
            }
            if status.is_refusal()
                && let Some(link) = worker.peers.link_mut(link_id)
            {
                link.era += 1;
            }
            deliver_response(worker, peer.node, id, status, reply);
        }
        Frame::Replication { partition, message } => {
            if let Err(message) = run.take_message(partition, message) {
                handle_run(worker, link_id, peer, run, released);
                let taken = run.take_message(partition, message);
                debug_assert!(taken.is_ok(), "an empty run takes anything");
            }
        }
        Frame::Piece { left, bytes } => {
            handle_run(worker, link_id, peer, run, released);
            if let Some((whole, reservation)) =
                worker.peers.take_piece(&worker.env, &mut worker.queues, link_id, left, bytes)
                && !handle_long_frame(worker, link_id, whole, reservation)
            {
                worker.peers.refuse(link_id, peer);
            }
        }
        Frame::Cuts(kind, body) => {
            worker.peers.take_cuts(&worker.env, link_id, peer, cuts::wire::Message::decode(kind, body));
        }
        Frame::Credit(message) => {
            handle_run(worker, link_id, peer, run, released);
            worker.peers.take_credit(&worker.env, link_id, message);
            worker.enforcer.make_room(&worker.env, &mut worker.queues, std::time::Duration::ZERO);
        }
        Frame::ReplicaReads(message) => {
            handle_run(worker, link_id, peer, run, released);
            if worker.peers.take_replica_reads(&worker.env, link_id, message).is_err() {
                worker.peers.refuse(link_id, peer);
            }
        }
        Frame::Timing(message) => {
            worker.peers.take_timing(&worker.env, &mut worker.queues.observer, link_id, message);
        }
        Frame::Changes(changes::Message::Listen(on)) => {
            worker.env.shared.listeners.listen(&worker.env.node, listener(&worker.env, Some(link_id)), on);
        }
        Frame::Changes(changes::Message::Happened(body)) => {
            if !worker.notifier().hear_frame(body) {
                worker.peers.refuse(link_id, peer);
            }
        }
    }
}

/// Handles the frames of a batch, and leaves it empty.
fn handle_run(
    worker: &mut Worker,
    key: SlabId,
    peer: LinkPeer,
    run: &mut FrameRun<'_>,
    released: &mut Vec<ReplyTo>,
) {
    if !run.requests.is_empty() {
        worker.peers.batching.hurry();
        serve_requests(worker, key, &run.requests);
        run.requests.clear();
    }
    if !run.messages.is_empty() {
        if peer.outbound {
            worker.fast_path().hear(peer, run.messages.drain(..), released);
        } else {
            prefetch_records(&worker.env, &run.messages);
            worker.fast_path().follow(key, run.messages.drain(..));
        }
    }
}

fn serve_requests(worker: &mut Worker, key: SlabId, requests: &[SingleKeyRequest<'_>]) {
    let seed = worker.env.node.hash_seed();
    let layout = worker.env.routing.layout();
    let place = |request: &SingleKeyRequest<'_>| {
        let (partition, hash) = layout.locate(layout.slot_map(request.db), seed, request.key);
        // Otherwise it is no key, but the text of a script, say.
        let here = partition == request.route.partition;
        KeyLocation { db: request.db, partition, locator: hash.into(), here }
    };
    let mut locations: SmallVec<KeyLocation, FRAMES_MAX> = requests.iter().map(place).collect();
    if locations.len() > 1 {
        prefetch_keys(&worker.env, &mut locations);
    }
    let mut next = 0;
    while let (Some(rest), Some(places)) = (requests.get(next..), locations.get(next..)) {
        let ran = worker.fast_path().run_requests(key, rest, places);
        next += ran;
        if ran > 0 {
            continue;
        }
        let Some(request) = rest.first() else { return };
        let routes = DeferredRoutes::new(request.era, request.request_id, Routes::inline([request.route]));
        serve_request(worker, key, request.id, routes, Received::Command(request.request()));
        next += 1;
    }
}

/// Handles a frame that has arrived in pieces; false if it is malformed.
fn handle_long_frame(
    worker: &mut Worker,
    link_id: SlabId,
    mut whole: Vec<u8>,
    reservation: Option<Reservation>,
) -> bool {
    match frame::decode(&whole) {
        Ok(Some((Frame::Response { id, status: Status::Done, .. }, len))) if len == whole.len() => {
            if !is_unanswered(worker, SlabId::from_bits(id), &whole[RESPONSE_HEADER_BYTES..])
                && let Some(forward) = worker.peers.take_forward(SlabId::from_bits(id))
            {
                whole.drain(..RESPONSE_HEADER_BYTES);
                observe_response(worker, &forward, Some(&whole));
                deliver(worker, forward.reply_to, Delivery::Bytes(whole));
            }
        }
        Ok(Some((Frame::Request { id, era, request_id, routes, message }, len))) if len == whole.len() => {
            serve_request(worker, link_id, id, DeferredRoutes::new(era, request_id, routes), message);
            drop(whole);
            if let Some(link) = worker.peers.link_mut(link_id).filter(|link| link.gated.contains_key(&id)) {
                link.inbox.unconfirmed.extend(reservation.map(|reservation| (id, reservation)));
            }
        }
        _ => return false,
    }
    true
}
