//! Flow control on a link: data that does not fit the output stays where it is, and is copied piece by piece.
//!
//! - A long request stays with its [`Forward`], and a long reply is moved here. Other frames pass between
//!   their pieces, except later requests of the same client. One long frame is sent at a time, and the next
//!   begins right after it, so the receiver knows whether older requests are still to come. A long request
//!   continues once the receiver has reserved memory for it (see `inbox`).
//! - Records stay in the logs of their partitions. Only as many partitions are synced at once as the memory
//!   budget has room for.
//! - A client whose replies fill the link is throttled: its further requests are refused, and its node
//!   resends them once the client has read its replies.

use crate::base::{Argv, Slab, SlabId};
use crate::shared::LARGE_BYTES;
use crate::wire;
use crate::wire::{Envelope, FRAME_BYTES_MAX, RESPONSE_HEADER_BYTES, Status, WITHDRAWN, frame};
use crate::worker::connection::flow::transit_bytes;
use crate::worker::env::Env;
use crate::worker::peer::links::Link;
use crate::worker::peer::{Forward, PeerLinks};
use crate::worker::queues::{Flush, Queues};
use replication::{CHUNK_BYTES, CHUNKS_IN_FLIGHT_MAX, Message};
use std::collections::{HashMap, HashSet, VecDeque};
use stdx::{Mono, PartitionId, planted};

/// With this many pieces unsent, the next one waits.
const PIECES_UNSENT_MAX: usize = 2;
/// A frame is sent in pieces if it is longer than this many pieces.
pub(crate) const PIECES_MIN: usize = 4;
/// With more bytes unsent a link is congested: records wait, and clients may be throttled.
const CONGESTED_BYTES: usize = 2 * 1024 * 1024;
/// Bytes of replies that one client may add to a congested link, and to any while memory is short.
const CLIENT_BYTES_MAX: usize = 2 * 1024 * 1024;
const PRESSED_CLIENT_BYTES_MAX: usize = 64 * 1024;
/// Divisor of the transit memory budget that limits a link's queued long replies, and its sync chunks in
/// flight. One reply may exceed it.
const LINK_SHARE: u64 = 8;
/// A link always keeps an empty buffer up to the first size, and up to the second until its next survey.
const SMALL_BUFFER_BYTES: usize = 256 * 1024;
const KEPT_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Syncs that may run at once on a link with any budget.
const SYNCS_MIN: u64 = 2;

/// What waits for space on a link.
#[derive(Default)]
pub(crate) struct Outbox {
    frames: VecDeque<Queued>,
    /// Partitions with records to send.
    pub(crate) starved: VecDeque<PartitionId>,
    /// Partitions whose sync has begun and has chunks left to send.
    pub(crate) syncs: Vec<PartitionId>,
    /// Bytes that the driver has taken from the output and not sent yet.
    pub(crate) leaving: usize,
    /// Bytes of replies by client, since the link was last drained.
    replied: HashMap<u32, usize>,
    /// Clients whose node was asked to reserve memory for a large reply: their next reply is sent.
    announced: HashSet<u32>,
    /// When a piece was sent or received last.
    pub(crate) progress_at: Mono,
}

struct Queued {
    head: Vec<u8>,
    body: Body,
    /// What follows the body.
    tail: Vec<u8>,
    /// Bytes of the body and tail sent; `None` until the head is sent.
    sent: Option<usize>,
    /// The body waits until the receiver has reserved memory.
    awaits_room: bool,
}

enum Body {
    Reply(Vec<u8>),
    /// The payload of a forwarded message, and the tag of its client.
    Request(SlabId, u64),
}

impl Outbox {
    /// Whether no long frame is being sent.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Whether pieces or records wait for space in the output.
    #[inline]
    pub(crate) fn waits(&self) -> bool {
        self.frames.front().is_some_and(|first| !first.awaits_room) || !self.starved.is_empty()
    }

    /// Called when a client's request has run; returns whether a large reply had been announced to its node.
    #[inline]
    pub(crate) fn end_announcement(&mut self, client: u32) -> bool {
        !self.announced.is_empty() && self.announced.remove(&client)
    }

    /// Counts a sync as running, unless the windows of those that run take this link's share of `budget`.
    fn begin_sync(&mut self, budget: u64, partition: PartitionId) -> bool {
        let window_bytes = CHUNK_BYTES as u64 * u64::from(CHUNKS_IN_FLIGHT_MAX);
        self.syncs.retain(|other| *other != partition);
        let has_room = (self.syncs.len() as u64) < SYNCS_MIN.max(budget / LINK_SHARE / window_bytes);
        self.syncs.extend(has_room.then_some(partition));
        has_room
    }

    fn reply_bytes(&self) -> usize {
        let own = |queued: &Queued| if let Body::Reply(reply) = &queued.body { reply.capacity() } else { 0 };
        self.frames.iter().map(own).sum()
    }

    /// The forwards whose requests have not been sent whole.
    pub(super) fn requests(&self) -> impl Iterator<Item = SlabId> {
        self.frames.iter().filter_map(|it| if let Body::Request(key, _) = it.body { Some(key) } else { None })
    }

    fn has_request_of(&self, tag: u64) -> bool {
        let is_theirs = |queued: &Queued| matches!(queued.body, Body::Request(_, other) if other == tag);
        self.frames.iter().any(is_theirs) && !planted("overtake-a-long-request")
    }
}

impl Link {
    fn unsent_bytes(&self) -> usize {
        self.output.len() + self.outbox.leaving + self.shared.as_ref().map_or(0, |part| part.bytes.len())
    }

    #[inline]
    pub(crate) fn is_congested(&self) -> bool {
        !self.outbox.is_empty() || self.unsent_bytes() > CONGESTED_BYTES
    }

    /// Whether a replication message fits. If not, records are requeued once there is space, and a sync is
    /// offered again by `attach_peers`.
    #[inline]
    pub(crate) fn takes(&mut self, env: &Env, partition: PartitionId, message: &Message<'_>) -> bool {
        let unsent_max = match message {
            Message::Records { .. } => CONGESTED_BYTES,
            Message::RecordPart { .. } if self.outbox.is_empty() => {
                PIECES_UNSENT_MAX * env.limits.piece_bytes
            }
            // Long requests and replies are fed first, and would leave no room for as long as they keep coming.
            Message::RecordPart { .. } => 2 * PIECES_UNSENT_MAX * env.limits.piece_bytes,
            Message::SyncBegin { .. } => {
                return self.outbox.begin_sync(env.memory.usage.transit_budget(), partition);
            }
            Message::Chunk { done: true, .. } => {
                self.outbox.syncs.retain(|other| *other != partition);
                return true;
            }
            _ => return true,
        };
        let has_room = self.unsent_bytes() < unsent_max;
        if !has_room && !self.outbox.starved.contains(&partition) {
            self.outbox.starved.push_back(partition);
        }
        has_room
    }

    /// Frees its large empty buffers, unless they are within `bytes_max`.
    #[inline]
    pub(crate) fn free_large_buffers(&mut self, bytes_max: impl Fn() -> usize) {
        for buffer in [&mut self.input, &mut self.output] {
            if buffer.is_empty() && buffer.capacity() > SMALL_BUFFER_BYTES && buffer.capacity() > bytes_max()
            {
                *buffer = Vec::new();
            }
        }
    }

    /// The link's transit memory.
    pub(crate) fn buffered_bytes(&self) -> usize {
        let replies = self.gated.values().map(|gated| gated.reply.len()).chain([self.outbox.reply_bytes()]);
        let buffers = [&self.input, &self.output].map(transit_bytes);
        replies.chain(buffers).sum::<usize>() + self.outbox.leaving + self.inbox.buffered_bytes()
    }

    /// Copies as many pieces to the output as fit.
    fn feed(&mut self, forwards: &Slab<Forward>, piece_bytes: usize, now: Mono) {
        let Link { output, outbox, .. } = self;
        while let Some(Queued { head, body, tail, sent, awaits_room }) = outbox.frames.front_mut() {
            let body = match body {
                Body::Reply(reply) => Some(&reply[..]),
                Body::Request(key, _) => forwards.get(*key).map(|forward| forward.message.payload_bytes()),
            };
            let Some(body) = body else {
                frame::encode_piece(output, WITHDRAWN, &[]);
                outbox.frames.pop_front();
                continue;
            };
            let (piece, end) = match *sent {
                None => (&head[..], 0),
                Some(_) if *awaits_room => return,
                Some(_) if output.len() + outbox.leaving >= PIECES_UNSENT_MAX * piece_bytes => return,
                Some(sent) => {
                    outbox.progress_at = now;
                    let rest = if sent < body.len() { &body[sent..] } else { &tail[sent - body.len()..] };
                    let piece = &rest[..rest.len().min(piece_bytes)];
                    (piece, sent + piece.len())
                }
            };
            let left = body.len() + tail.len() - end;
            frame::encode_piece(output, u32::try_from(left).expect("it fits a frame"), piece);
            *sent = Some(end);
            if left == 0 {
                outbox.frames.pop_front();
            }
        }
    }
}

impl PeerLinks {
    /// Puts the request of a forward on its link.
    pub(crate) fn send_request(&mut self, env: &Env, key: SlabId, tag: u64) {
        let whole_bytes_max = whole_bytes_max(env);
        let Some(Forward { message, routes, link, tracking, .. }) = self.forwards.get(key) else {
            return;
        };
        let Some(link) = self.links.get_mut(*link) else { return };
        link.tell_cut(env);
        let envelope = Envelope {
            id: key.to_bits(),
            era: link.era | tag,
            request_id: self.ids.id_of(*tracking),
            routes,
        };
        // Messages for subscribers keep their order with everything else.
        let is_long = message.payload_bytes().len() > whole_bytes_max && !message.is_notice();
        if matches!(message, wire::Message::Query(_)) || (!is_long && !link.outbox.has_request_of(tag)) {
            return message.encode(&envelope, &mut link.output);
        }
        let mut head = Vec::new();
        let mut tail = Argv::default();
        message.encode_around_payload(&envelope, &mut head, &mut tail);
        link.outbox.frames.push_back(Queued {
            head,
            body: Body::Request(key, tag),
            tail: tail.bytes.to_vec(),
            sent: None,
            awaits_room: is_long,
        });
        link.feed(&self.forwards, env.limits.piece_bytes, env.now);
    }

    /// Answers a request with a reply that may be long.
    pub(crate) fn send_reply(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        link_id: SlabId,
        id: u64,
        reply: Vec<u8>,
    ) {
        let is_long =
            reply.len() > whole_bytes_max(env) && reply.len() <= FRAME_BYTES_MAX - RESPONSE_HEADER_BYTES;
        let Some(link) = self.links.get_mut(link_id) else { return };
        link.tell_cut(env);
        if is_long {
            let head = frame::response_head(id, Status::Done, reply.len()).to_vec();
            link.outbox.frames.push_back(Queued {
                head,
                body: Body::Reply(reply),
                tail: Vec::new(),
                sent: None,
                awaits_room: false,
            });
            link.feed(&self.forwards, env.limits.piece_bytes, env.now);
        } else {
            frame::encode_response(&mut link.output, id, Status::Done, &reply);
        }
        self.queue_link_flush(queues, link_id);
    }

    /// The driver has sent something of a link's output.
    pub(crate) fn link_has_sent(&mut self, env: &Env, queues: &mut Queues, link_id: SlabId) {
        let Some(link) = self.links.get_mut(link_id) else { return };
        if link.outbox.is_empty() && link.unsent_bytes() == 0 && !link.outbox.replied.is_empty() {
            link.outbox.replied.clear();
        }
        if link.outbox.waits() && link.unsent_bytes() < PIECES_UNSENT_MAX * env.limits.piece_bytes {
            queues.go_on_next_turn(Flush::Link(link_id));
        }
    }

    /// Resumes what has waited for space on a link.
    #[inline]
    pub(crate) fn refill_link(&mut self, env: &Env, queues: &mut Queues, link_id: SlabId) {
        let Some(link) = self.links.get_mut(link_id) else { return };
        if !link.outbox.starved.is_empty() {
            queues.to_replicate.extend(link.outbox.starved.drain(..));
        }
        if !link.outbox.is_empty() {
            link.feed(&self.forwards, env.limits.piece_bytes, env.now);
        }
    }

    /// Handles the receiver's status for a long request: memory is reserved for the rest, or still awaited.
    pub(crate) fn take_reservation_status(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        link_id: SlabId,
        request: SlabId,
        has_room: bool,
    ) {
        let Some(link) = self.links.get_mut(link_id) else { return };
        if let Some(Queued { body: Body::Request(first, _), awaits_room, .. }) =
            link.outbox.frames.front_mut()
            && *first == request
        {
            *awaits_room &= !has_room;
            link.outbox.progress_at = env.now;
            link.feed(&self.forwards, env.limits.piece_bytes, env.now);
            self.queue_link_flush(queues, link_id);
        }
    }

    /// Whether to refuse a client's next request: it has too many reply bytes in flight, or its reply is
    /// known to be large and the link has too many such replies queued.
    pub(crate) fn throttles(&mut self, env: &Env, link_id: SlabId, client: u32) -> bool {
        let bytes_max = if env.is_over_budget { PRESSED_CLIENT_BYTES_MAX } else { CLIENT_BYTES_MAX };
        let Some(link) = self.links.get_mut(link_id) else { return false };
        if link.outbox.announced.contains(&client)
            && link.outbox.reply_bytes() as u64 > env.memory.usage.transit_budget() / LINK_SHARE
        {
            return true;
        }
        let is_over = link.outbox.replied.get(&client).is_some_and(|bytes| *bytes > bytes_max);
        is_over && link.outbox.replied.remove(&client).is_some()
    }

    /// Whether to send a reply now. A large one that `may_wait` is announced first, to get memory reserved.
    pub(crate) fn admits_reply(
        &mut self,
        env: &Env,
        link_id: SlabId,
        client: u32,
        bytes: usize,
        may_wait: bool,
    ) -> bool {
        let is_limited = self.links.get(link_id).is_some_and(|link| limits_replies(env, link, client));
        let Some(link) = self.links.get_mut(link_id) else { return true };
        let is_announced = link.outbox.end_announcement(client);
        if !is_limited {
            return true;
        }
        if bytes > LARGE_BYTES && may_wait && !is_announced {
            link.outbox.announced.insert(client);
            return false;
        }
        *link.outbox.replied.entry(client).or_default() += bytes;
        true
    }
}

/// The largest buffer that a link keeps for its next frames: a new one would be copied as it grows.
pub(crate) fn kept_bytes_max(env: &Env) -> usize {
    KEPT_BYTES_MAX.min(env.memory.usage.transit_budget() / LINK_SHARE) as usize
}

/// Longest request or reply that goes on a link in one frame.
#[inline]
pub(crate) fn whole_bytes_max(env: &Env) -> usize {
    PIECES_MIN * env.limits.piece_bytes
}

/// Whether the replies to `client`, as its node numbers it, are now limited to a share of the link.
fn limits_replies(env: &Env, link: &Link, client: u32) -> bool {
    client != 0 && (env.is_over_budget || link.is_congested())
}
