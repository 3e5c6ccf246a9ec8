//! How blocking ends: a reply, timeout, CLIENT UNBLOCK or disconnect. The client leaves all its wait queues.

use super::{Await, Blocked, By, End, State, UNBLOCKED};
use crate::base::{Delivery, Owner, ReplyTo, SlabId, wakes};
use crate::partition::Refusal;
use crate::wire::{Message, Scope};
use crate::worker::observe::Note;
use crate::worker::{BlockedCommands, Env, Forward, Queues, Routes, Sender, Worker};
use commands::host::Unblock;
use protocol::Reply;
use std::cmp::Reverse;
use stdx::DatabaseSet;

impl Worker {
    /// Ends the wait: immediately, or after the attempt in flight, which may still find data.
    fn end_blocked(&mut self, key: SlabId, end: End) {
        let Some(blocked) = self.blocking.blocked.get_mut(key) else { return };
        match blocked.state {
            State::Awaiting => self.stop_waiting(key, end),
            State::Attempting | State::LookingUp | State::Gated { by: By::Lookup, .. } => {
                blocked.end = blocked.end.filter(|_| end == End::TimedOut).or(Some(end));
            }
            State::Gated { by: By::Attempt, .. } => {}
        }
    }

    /// Replies that there is no data. After a timeout that takes a last attempt, an ordinary read: a wake-up
    /// may be on its way, or the write that emptied the client's keys may be unconfirmed.
    pub(super) fn stop_waiting(&mut self, key: SlabId, end: End) {
        let Some(blocked) = self.blocking.blocked.get_mut(key) else { return };
        if end == End::TimedOut {
            (blocked.request.scope, blocked.end) = (Scope::LastAttempt, Some(End::Nothing));
            return self.begin_round(key);
        }
        let mut out = Vec::new();
        let mut reply = Reply::new(&mut out, blocked.request.version);
        match end {
            End::TimedOut | End::Nothing => (blocked.blocking.nothing)(&mut reply, true),
            End::Error => reply.error(UNBLOCKED),
        }
        self.answer_blocked(key, out);
    }

    /// Removes the client from all its wait queues. `has_attempted`: an attempt has run since it was queued.
    pub(super) fn cancel_awaits(&mut self, key: SlabId, has_attempted: bool) {
        let Some(blocked) = self.blocking.blocked.get_mut(key) else { return };
        let blocked_at = blocked.since;
        let awaits = std::mem::take(&mut blocked.awaits);
        // An attempt dequeues its client wherever it looks, but it may stop at the first of several primaries.
        let is_dequeued = has_attempted && awaits.len() == 1;
        for Await { request, routes, reply_to, sent } in awaits {
            if let Some((link, id)) = sent {
                let is_unanswered = self.peers.take_forward(id).is_some();
                if (is_unanswered || !is_dequeued) && self.peers.link(link).is_some() {
                    let original = Message::Await { request: Box::new(request), blocked_at };
                    self.sender().cancel_request(link, id, original, routes, reply_to);
                }
                continue;
            }
            // If this is refused, the end of the primary epoch has already dequeued the client.
            let _: Result<(), Refusal> = self.local().cancel_await(&request, &routes, reply_to);
        }
    }

    /// Has the clients that wait in these databases try again.
    pub(crate) fn wake_blocked_in(&mut self, databases: DatabaseSet) {
        for key in self.blocking.blocked.keys() {
            let Some(blocked) = self.blocking.blocked.get(key) else { continue };
            if databases.contains(blocked.request.db) && matches!(blocked.state, State::Awaiting) {
                // Their keys may be in other partitions now.
                self.cancel_awaits(key, false);
                self.begin_round(key);
            }
        }
    }

    /// Unblocks the clients whose timeout has expired.
    pub(crate) fn time_out_blocked(&mut self) {
        while let Some(&Reverse((until, index, generation))) = self.blocking.deadlines.peek() {
            if until > self.env.now {
                return;
            }
            self.blocking.deadlines.pop();
            self.end_blocked(SlabId { index, generation }, End::TimedOut);
        }
    }

    /// Unblocks a connection (CLIENT UNBLOCK).
    pub(crate) fn unblock(&mut self, connection: SlabId, how: Unblock) {
        if let Some(key) = self.blocking.by_connection.get(&connection).copied() {
            self.end_blocked(
                key,
                match how {
                    Unblock::Timeout => End::Nothing,
                    Unblock::Error => End::Error,
                },
            );
        } else {
            self.clients.unblock_wait(
                &self.env,
                &mut self.queues,
                connection,
                (how == Unblock::Error).then_some(UNBLOCKED),
            );
        }
    }

    /// Drops the blocking command of a closed connection.
    pub(crate) fn forget_blocked(&mut self, connection: SlabId) {
        if let Some(key) = self.blocking.by_connection.remove(&connection) {
            self.cancel_awaits(key, false);
            if let Some(blocked) = self.blocking.blocked.remove(key) {
                self.clients.note_blocked(&self.env, blocked.reply_to, false);
            }
        }
    }

    pub(super) fn answer_blocked(&mut self, key: SlabId, reply: Vec<u8>) {
        // An error may be a refusal to run the attempt.
        let is_attempt = |blocked: &Blocked| !matches!(blocked.state, State::Awaiting);
        self.cancel_awaits(
            key,
            self.blocking.blocked.get(key).is_some_and(is_attempt) && !reply.starts_with(b"-"),
        );
        let Some(blocked) = self.blocking.blocked.remove(key) else { return };
        if let Owner::Connection(connection) = blocked.reply_to.owner {
            self.blocking.by_connection.remove(&connection);
        }
        if matches!(blocked.state, State::Awaiting) {
            self.queues.observer.note(blocked.reply_to, Note::BlockedUntil(self.env.now));
        }
        self.clients.note_blocked(&self.env, blocked.reply_to, false);
        self.queues.deliveries.push_back((blocked.reply_to, Delivery::Bytes(reply)));
    }
}

impl Sender<'_> {
    /// Cancels a forwarded request at the node that holds it.
    pub(crate) fn cancel_forward(&mut self, id: SlabId, forward: &Forward) {
        self.cancel_request(
            forward.link,
            id,
            forward.message.clone(),
            forward.routes.clone(),
            forward.reply_to,
        );
    }

    fn cancel_request(
        &mut self,
        link: SlabId,
        id: SlabId,
        original: Message,
        routes: Routes,
        reply_to: ReplyTo,
    ) {
        let cancel = Message::Cancel { id: id.to_bits(), original: Box::new(original) };
        // The cancel is ordered with the client's other requests; its reply is discarded.
        let discarded_reply = match reply_to.owner {
            Owner::Blocked(_) => ReplyTo { slot: 0, ..reply_to },
            _ => self.env.discarded_reply(),
        };
        self.forward(link, routes, cancel, discarded_reply, self.env.deadline());
    }
}

impl BlockedCommands {
    /// Holds an attempt's result until the writes it saw have committed.
    pub(crate) fn gate_blocked(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        key: SlabId,
        reply: Vec<u8>,
        gates: u32,
    ) {
        let is_last =
            self.blocked.get(key).is_some_and(|blocked| blocked.request.scope == Scope::LastAttempt);
        if reply.is_empty() && !is_last {
            // An empty result is not sent to the client yet, so it need not wait.
            let round = self.blocked.get(key).map_or(0, |blocked| blocked.round);
            let reply_to = env.reply_to(Owner::Blocked(key), round);
            return queues.deliveries.push_back(wakes(crate::base::Wake::Waiter(reply_to)));
        }
        if let Some(blocked) = self.blocked.get_mut(key) {
            let by = match &mut blocked.state {
                State::LookingUp => By::Lookup,
                State::Attempting => By::Attempt,
                _ => return,
            };
            blocked.state = State::Gated { reply, gates, by };
        }
    }

    /// The final recipient of the reply, if `reply_to` is an attempt of a blocking command.
    pub(crate) fn client_of(&self, reply_to: ReplyTo) -> ReplyTo {
        let Owner::Blocked(key) = reply_to.owner else { return reply_to };
        self.blocked.get(key).map_or(reply_to, |blocked| blocked.reply_to)
    }
}
