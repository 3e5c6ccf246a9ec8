//! Forwarded commands, tracked until their responses arrive, their links break or they time out.

use crate::base::Cause;
use crate::base::{Counter, Delivery, IN_DOUBT, NO_QUORUM, Owner, ReplyTo, SlabId, TRY_AGAIN};
use crate::wire::{Message, Scope, Status, frame};
use crate::worker::notify::tracking;
use crate::worker::observe::{self, Note};
use crate::worker::{Deferred, Env, Forward, NextHop, PeerLinks, Queues, Routes, Sender, Worker, may_write};
use commands::Flags;
use std::collections::HashMap;
use std::time::Duration;
use stdx::{Mono, NodeId, planted};

/// Lowest assumed rate at which primary and replica copy a large value to store and log, silent meanwhile.
const COPIED_BYTES_PER_SECOND: u64 = 32 * 1024 * 1024;
/// Bits that mark the numbers of clients that are not connections.
const OF_CALL: u32 = 1 << 23;
const OF_LINK: u32 = 3 << 22;

impl Forward {
    /// Whether it has timed out. It may be queued behind a long frame, which last moved at `progress_at`.
    fn is_over(&self, now: Mono, progress_at: Mono, timeout: Duration) -> bool {
        let copying =
            Duration::from_secs(self.message.payload_bytes().len() as u64 / COPIED_BYTES_PER_SECOND);
        self.deadline + copying <= now && (progress_at.0 == 0 || progress_at + timeout + copying <= now)
    }
}

impl Worker {
    /// Handles the response to a forwarded command: nearly always a reply for a client of this worker.
    #[inline]
    pub(super) fn response(&mut self, from: NodeId, id: u64, status: Status, reply: &[u8]) {
        let forward = SlabId::from_bits(id);
        let PeerLinks { forwards, links, batching, .. } = &mut self.peers;
        let found = forwards.get(forward);
        if let Some((batch, link)) = found.and_then(|it| it.batch.zip(links.get_mut(it.link))) {
            batching.time_answer(batch, &mut link.batching, self.env.now);
        }
        let is_whole = |it: &&Forward| {
            it.batch.is_some() || it.message.as_command().is_some_and(|it| observe::is_whole(it.scope, reply))
        };
        match found.filter(is_whole).map(|forward| forward.reply_to.owner) {
            Some(Owner::Connection(connection)) if status == Status::Done => {
                if let Some(forward) = self.peers.take_forward(forward) {
                    self.pass_notes();
                    let from = forward.relay.unwrap_or(from);
                    self.clients.show_reply(
                        &self.env,
                        &mut self.queues,
                        connection,
                        forward.reply_to.slot,
                        from,
                        reply,
                    );
                }
            }
            _ => self.forwarded(id, status, reply),
        }
    }

    /// Charges a request with its wait for another node, which has given this reply or none.
    pub(super) fn observe_response(&mut self, forward: &Forward, reply: Option<&[u8]>) {
        if matches!(forward.message, Message::Await { .. } | Message::Cancel { .. }) {
            return;
        }
        if forward
            .message
            .as_command()
            .zip(reply)
            .is_some_and(|(request, reply)| observe::is_whole(request.scope, reply))
        {
            self.queues.observer.note(forward.reply_to, Note::RanElsewhere);
        }
        let node = forward.relay.or_else(|| Some(self.peers.links.get(forward.link)?.peer.node));
        self.charge(forward.reply_to, node.map_or(Cause::CLUSTER, Cause::node));
    }

    /// The response to a forwarded command.
    pub(crate) fn forwarded(&mut self, id: u64, status: Status, reply: &[u8]) {
        let key = SlabId::from_bits(id);
        if status == Status::Calls {
            return self.peers.take_calls(&self.env, &mut self.queues, key, reply);
        }
        if matches!(status, Status::Working | Status::Proceed) {
            return self.peers.extend_forward(&self.env, &mut self.queues, key, status == Status::Proceed);
        }
        let Some(forward) = self.peers.take_forward(key) else { return };
        self.observe_response(&forward, (status == Status::Done).then_some(reply));
        match status {
            Status::Done | Status::Working | Status::Proceed | Status::Calls => {
                self.queues.deliveries.push_back((forward.reply_to, Delivery::Bytes(reply.to_vec())));
            }
            Status::Stale => {
                if let Some(node) = forward.relay {
                    self.peers.change_relay(&self.env, node);
                }
                if forward.message.is_notice()
                    && let Some(link) = self.peers.links.get(forward.link)
                {
                    self.peers.note_missed(
                        &self.env,
                        forward.relay.unwrap_or(link.peer.node),
                        &forward.message,
                    );
                }
                self.reroute(forward);
            }
            Status::Throttled => {
                self.clients.note_throttled(
                    &self.env,
                    &mut self.queues,
                    self.fan_outs.root(forward.reply_to),
                    reply.try_into().ok().map(u64::from_le_bytes),
                );
                let deadline = self.env.deadline();
                self.reroute(Forward { deadline, ..forward });
            }
        }
    }

    /// Defers a forwarded command that was not executed, to route it again.
    pub(crate) fn reroute(&mut self, forward: Forward) {
        let Forward { message, routes, reply_to, deadline, .. } = forward;
        if !is_for_client(&message) {
            return self.queues.deliveries.push_back((reply_to, Delivery::Bytes(Vec::new())));
        }
        if let Owner::Link(link) = reply_to.owner {
            return self.peers.refuse_for_link(
                &self.env,
                &mut self.queues,
                link,
                reply_to.slot,
                &routes,
                Status::Stale,
            );
        }
        let Message::Command(request) = &message else {
            // The transaction's coordinator starts again.
            return self.queues.deliveries.push_back((reply_to, Delivery::Bytes(TRY_AGAIN.to_vec())));
        };
        if self.env.needs_quorum(request) {
            self.peers.note_missed_part(&self.env, &self.fan_outs, reply_to, &message);
            return self.queues.deliveries.push_back((reply_to, Delivery::Bytes(NO_QUORUM.to_vec())));
        }
        let (root, mut is_reordered) = (self.fan_outs.root(reply_to), false);
        if let Owner::Connection(key) = root.owner
            && let Some(connection) = self.clients.get_mut(key)
        {
            connection.set_deferred(root.slot, true);
            is_reordered = true;
        }
        self.env.stat(Counter::HeldBack, 1);
        self.deferred.take_back(Deferred { message, reply_to, deadline, blocker: None }, is_reordered);
    }

    /// Handles a broken link: it is unknown which of its in-flight commands were executed.
    ///
    /// A read is retried, unless its client sent a later write, which it might then see.
    pub(crate) fn lose_all(&mut self, link: SlabId, peer: NodeId) {
        let mut keys = self.peers.forwards.keys();
        keys.retain(|key| self.peers.forwards.get(*key).is_some_and(|forward| forward.link == link));
        let lost: Vec<Forward> = keys.into_iter().filter_map(|key| self.peers.take_forward(key)).collect();
        let place = |worker: &Worker, forward: &Forward| match worker.fan_outs.root(forward.reply_to) {
            ReplyTo { owner: Owner::Connection(connection), slot, .. } => Some((connection, slot)),
            _ => None,
        };
        let mut last_writes: HashMap<SlabId, u64> = HashMap::new();
        for forward in lost.iter().filter(|forward| writes(&forward.message)) {
            if let Some((connection, slot)) = place(self, forward) {
                let last = last_writes.entry(connection).or_default();
                *last = slot.max(*last);
            }
        }
        for forward in lost {
            let is_overtaken = place(self, &forward).is_some_and(|(connection, slot)| {
                last_writes.get(&connection).is_some_and(|last| slot < *last)
            });
            self.peers.note_missed(&self.env, forward.relay.unwrap_or(peer), &forward.message);
            self.lost(forward, is_overtaken);
        }
    }

    /// Handles a forwarded command whose outcome is unknown after a broken link or a timeout. `is_overtaken`:
    /// a later write of its client may have been executed.
    fn lost(&mut self, forward: Forward, is_overtaken: bool) {
        self.observe_response(&forward, None);
        let Forward { message, reply_to, deadline, .. } = &forward;
        if !is_for_client(message) {
            return self.reroute(forward);
        }
        let reply = if matches!(message, Message::Transaction(_)) {
            IN_DOUBT
        } else if message.as_command().is_some_and(|request| request.scope == Scope::Node)
            || planted("deny-what-is-in-doubt")
        {
            TRY_AGAIN
        } else if writes(message) && !planted("retry-what-is-in-doubt") {
            self.env.stat(Counter::InDoubt, 1);
            IN_DOUBT
        } else if is_overtaken || self.env.now >= *deadline || matches!(reply_to.owner, Owner::Link(_)) {
            TRY_AGAIN
        } else {
            return self.reroute(forward);
        };
        self.queues.deliveries.push_back((*reply_to, Delivery::Bytes(reply.to_vec())));
    }

    /// Fails the requests that have timed out.
    pub(crate) fn time_out_forwards(&mut self) {
        for key in self.peers.forwards.keys() {
            let Some(forward) =
                self.peers.forwards.get(key).filter(|forward| forward.deadline <= self.env.now)
            else {
                continue;
            };
            let link =
                self.peers.links.get(forward.link).map(|link| (link.peer.node, link.outbox.progress_at));
            if !forward.is_over(
                self.env.now,
                link.map_or(Mono(0), |(_, at)| at),
                self.env.shared.config.forward_timeout,
            ) {
                continue;
            }

            let Some(forward) = self.peers.take_forward(key) else { continue };
            // Frames queued behind it may be able to go now.
            self.peers.refill_link(&self.env, &mut self.queues, forward.link);
            self.peers.queue_link_flush(&mut self.queues, forward.link);
            if matches!(forward.message, Message::Await { .. }) {
                self.sender().cancel_forward(key, &forward);
            }
            if let Some(node) = forward.relay.or(link.map(|(peer, _)| peer)) {
                self.peers.note_missed(&self.env, node, &forward.message);
            }
            self.lost(forward, false);
        }
    }
}

impl Sender<'_> {
    /// Forwards a request; its response will be delivered to `reply_to`.
    pub(crate) fn forward(
        &mut self,
        hop: impl Into<NextHop>,
        routes: Routes,
        message: Message,
        reply_to: ReplyTo,
        deadline: Mono,
    ) -> SlabId {
        let (link, relay) = match hop.into() {
            NextHop::Link(link) => (link, None),
            NextHop::Relay(link, node) => (link, Some(node)),
        };
        if !matches!(message, Message::Query(_)) {
            self.send_monitor_state(link);
            self.env.stat(Counter::Forwarded, 1);
        }
        let root = self.fan_outs.root(reply_to);
        let part_of = match (reply_to.owner, root.owner) {
            _ if matches!(message, Message::Transaction(_)) => None,
            (Owner::FanOut(_), Owner::Connection(connection)) => Some(connection),
            _ => None,
        };
        if let Some(connection) = part_of {
            *self.peers.parts_sent.entry(connection).or_insert(0) += 1;
        }
        let key = self.peers.forwards.insert(Forward {
            message,
            routes,
            reply_to,
            link,
            deadline,
            part_of,
            relay,
            batch: None,
        });
        let id = key.to_bits();
        self.notify.note_part(self.fan_outs, tracking::Part::Request(id), reply_to);
        let tag = tag_of(self.fan_outs.root(self.blocking.client_of(root)).owner);
        self.peers.send_request(self.env, key, tag);
        self.peers.queue_link_flush(self.queues, link);
        key
    }
}

impl PeerLinks {
    /// Sends a step that takes no locks with the next batch; its response will be delivered to `reply_to`.
    pub(crate) fn forward_in_batch(
        &mut self,
        env: &Env,
        link: SlabId,
        routes: Routes,
        message: Message,
        client: Owner,
        reply_to: ReplyTo,
    ) {
        let batch = self.links.get_mut(link).map(|it| self.batching.add_request(link, it, client));
        let deadline = env.deadline();
        let key = self.forwards.insert(Forward {
            message,
            routes,
            reply_to,
            link,
            deadline,
            part_of: None,
            relay: None,
            batch,
        });
        env.stat(Counter::Forwarded, 1);
        self.send_request(env, key, tag_of(client));
    }

    /// Extends a request's deadline: the receiver is still working on it, or has reserved memory for it.
    fn extend_forward(&mut self, env: &Env, queues: &mut Queues, key: SlabId, has_room: bool) {
        let deadline = env.deadline();
        let Some(forward) = self.forwards.get_mut(key) else { return };
        forward.deadline = deadline;
        let (link, reply_to) = (forward.link, forward.reply_to);
        self.take_reservation_status(env, queues, link, key, has_room);
        if let ReplyTo { owner: Owner::Link(link), slot, .. } = reply_to {
            self.respond(env, queues, link, slot, Status::Working, &[]);
        }
    }

    /// The requests in flight.
    pub(crate) fn forwarded(&self) -> impl Iterator<Item = &Message> {
        self.forwards.keys().into_iter().filter_map(|key| Some(&self.forwards.get(key)?.message))
    }

    /// Removes a forwarded command from those in flight.
    pub(crate) fn take_forward(&mut self, key: SlabId) -> Option<Forward> {
        let forward = self.forwards.remove(key)?;
        if let Some(batch) = forward.batch {
            self.batching.end_request(batch);
        }
        if let Some(connection) = forward.part_of
            && let Some(count) = self.parts_sent.get_mut(&connection)
        {
            *count -= 1;
            if *count == 0 {
                self.parts_sent.remove(&connection);
            }
        }
        Some(forward)
    }
}

/// The tag that identifies a client to another node.
#[inline]
pub(crate) fn tag_of(client: Owner) -> u64 {
    frame::tag_of(match client {
        Owner::Connection(key) => key.index % (OF_CALL - 1) + 1,
        Owner::Link(key) => OF_LINK | (key.index % (1 << 22)),
        Owner::Call(key) | Owner::FanOut(key) | Owner::Blocked(key) => OF_CALL | (key.index % (1 << 22)),
        Owner::Retry => OF_CALL,
    })
}

/// Whether a client's result depends on it. Any other message is not resent, and gets an empty reply when it
/// is lost: its sender notices that, or does not wait.
fn is_for_client(message: &Message) -> bool {
    matches!(message, Message::Command(_) | Message::Transaction(_))
}

/// Whether a message may write; an unknown command counts as a write.
fn writes(message: &Message) -> bool {
    match message {
        Message::Command(request) => {
            request.scope == Scope::Multi
                || request
                    .command()
                    .is_none_or(|command| command.flags.has(Flags::WRITE) || may_write(command))
        }
        Message::Transaction(_) => true,
        _ => false,
    }
}
