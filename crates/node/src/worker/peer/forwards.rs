//! Forwarded commands, tracked until their responses arrive, their links break or they time out.

use crate::base::{Counter, Owner, ReplyTo, SlabId};
use crate::wire::{Message, Request, Scope, Status, frame};
use crate::worker::env::Env;
use crate::worker::peer::request_ids::Tracking;
use crate::worker::peer::{Forward, PeerLinks};
use crate::worker::queues::Queues;
use crate::worker::request::Routes;
use std::time::Duration;
use stdx::Mono;

/// Lowest assumed rate at which primary and replica copy a large value to store and log, silent meanwhile.
const COPIED_BYTES_PER_SECOND: u64 = 32 * 1024 * 1024;
/// Bits that mark the numbers of clients that are not connections.
const OF_CALL: u32 = 1 << 23;
const OF_LINK: u32 = 3 << 22;

impl Forward {
    /// Whether it is a read for a replica in this node's zone.
    pub(crate) fn is_nearby(&self) -> bool {
        self.message.as_command().is_some_and(|request| request.scope == Scope::Replica)
    }

    /// The same request for the primary of its key.
    pub(crate) fn for_primary(mut self) -> Forward {
        if let Message::Command(Request { scope: scope @ Scope::Replica, .. }) = &mut self.message {
            *scope = Scope::Keys;
        }
        self
    }

    /// Whether it has timed out. It may be queued behind a long frame, which last moved at `progress_at`.
    pub(crate) fn is_over(&self, now: Mono, progress_at: Mono, timeout: Duration) -> bool {
        let copying =
            Duration::from_secs(self.message.payload_bytes().len() as u64 / COPIED_BYTES_PER_SECOND);
        self.deadline + copying <= now && (progress_at.0 == 0 || progress_at + timeout + copying <= now)
    }
}

impl PeerLinks {
    /// Adds a request to those in flight; [`PeerLinks::take_forward`] removes it.
    #[inline(always)]
    pub(crate) fn add_forward(&mut self, forward: Forward) -> SlabId {
        if let Some(connection) = forward.part_of {
            *self.parts_sent.entry(connection).or_insert(0) += 1;
        }
        self.forwards.insert(forward)
    }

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
            batch,
            tracking: Tracking::None,
        });
        env.stat(Counter::Forwarded, 1);
        self.send_request(env, key, tag_of(client));
    }

    /// Extends a request's deadline: the receiver is still working on it, or has reserved memory for it.
    pub(crate) fn extend_forward(&mut self, env: &Env, queues: &mut Queues, key: SlabId, has_room: bool) {
        let deadline = env.deadline();
        let Some(forward) = self.forwards.get_mut(key) else { return };
        forward.deadline = deadline;
        let link = forward.link;
        let reply_to = forward.reply_to;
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
    #[inline(always)]
    pub(crate) fn take_forward(&mut self, key: SlabId) -> Option<Forward> {
        let forward = self.forwards.get(key)?;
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
        self.forwards.remove(key)
    }
}

/// The tag that identifies a client to another node.
#[inline]
pub(crate) fn tag_of(client: Owner) -> u64 {
    frame::tag_of(match client {
        Owner::Connection(key) => key.index % (OF_CALL - 1) + 1,
        Owner::Link(key) => OF_LINK | (key.index % (1 << 22)),
        Owner::Call(key) | Owner::FanOut(key) | Owner::Blocked(key) => OF_CALL | (key.index % (1 << 22)),
        Owner::Retry | Owner::Invalidations(_) => OF_CALL,
    })
}

/// Whether a client's result depends on it. Any other message is not resent, and gets an empty reply when it
/// is lost: its sender notices that, or does not wait.
pub(crate) fn is_for_client(message: &Message) -> bool {
    matches!(message, Message::Command(_) | Message::Transaction(_))
}
