//! Client connections of a worker: accept, buffers, close, and what other threads do to them.

mod flow;
mod limits;

pub(crate) use self::limits::limit_output;
use super::connection::{Connection, PendingReply};
use crate::base::errors::unconfirmed;
use crate::base::reply_to::Delivery;
use crate::base::slab::SlabId;
use crate::base::stats::Counter;
use crate::base::subscriptions::{Outgoing, Subscriber};
use crate::shared::ClientRecord;
use crate::worker::route::dispatch::Outcome;
use crate::worker::{Flush, Worker};
use commands::session::{Buffers, ChannelKind, ReplyMode, Session};
use commands::{Command, pubsub};
use protocol::{Reply, Version};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// What a client over the limit is told before it is closed.
pub const MAX_CLIENTS_REACHED: &[u8] = b"-ERR max number of clients reached\r\n";
/// What a client from elsewhere is told where [`Limits::protected`](crate::Limits::protected) refuses it.
pub(crate) const PROTECTED: &[u8] =
    b"-DENIED protected mode: the default user has no password, so only clients of this machine are let in. \
    Give it one (requirepass or ACL SETUSER), or set allow-insecure-bind yes\r\n";

impl Worker {
    /// Takes a new client, or says what it is told before it is closed.
    pub fn accept(&mut self, addr: String, laddr: String, fd: i32) -> Result<SlabId, &'static [u8]> {
        let peer = addr.parse::<SocketAddr>();
        let mut clients = self.shared.clients.lock();
        let refusal = match peer {
            Ok(peer) if self.shared.refuses(peer.ip()) => Some(PROTECTED),
            _ if clients.len() >= self.limits.clients_max => Some(MAX_CLIENTS_REACHED),
            _ => None,
        };
        if let Some(refusal) = refusal {
            drop(clients);
            self.stat(Counter::RejectedConnections, 1);
            return Err(refusal);
        }
        let id = self.shared.next_client_id();
        let generation = self.shared.users.generation();
        let user = Arc::clone(self.shared.users.users().default_user());
        let mut session = Session::new(id, addr, laddr, self.now, user);
        session.users_seen = generation;
        session.fd = fd;
        let (info, is_authenticated) = (session.describe(self.now), session.authenticated);
        let connection = self.connections.insert(Some(Box::new(Connection::new(session))));
        let worker = u16::try_from(self.index).expect("workers are few");
        clients.insert(id, ClientRecord { worker, connection, is_authenticated, info, described: self.now });
        drop(clients);
        self.stat(Counter::Connections, 1);
        Ok(connection)
    }

    /// Where the bytes received from a client are appended; `process` then looks at them.
    pub fn input(&mut self, conn_id: SlabId) -> Option<&mut Vec<u8>> {
        let connection = self.connections.get_mut(conn_id)?.as_mut()?;
        connection.is_streaming = !connection.is_direct();
        Some(connection.inlet())
    }

    /// The bytes to send to a client; the driver removes what it has sent. Nothing any more for a client that was killed.
    pub fn output(&mut self, conn_id: SlabId) -> Option<&mut Vec<u8>> {
        let connection = self.connections.get_mut(conn_id)?.as_mut()?;
        if connection.killed {
            connection.output.clear();
        }
        Some(&mut connection.output)
    }

    /// Tells how many bytes the driver has taken from the output and still has to send, where that takes longer than a moment.
    pub fn still_sends(&mut self, conn_id: SlabId, bytes: usize) {
        if let Some(Some(connection)) = self.connections.get_mut(conn_id) {
            connection.leaving = bytes;
            connection.flow.taken_bytes = if bytes == 0 { 0 } else { bytes.max(connection.flow.taken_bytes) };
        }
        self.note_active(conn_id);
    }

    /// The driver has sent a part of a client's output.
    pub fn has_sent(&mut self, conn_id: SlabId) {
        self.has_read(conn_id);
    }

    /// Whether the connection is to be closed once its output is sent.
    pub fn is_closing(&self, conn_id: SlabId) -> bool {
        let Some(Some(connection)) = self.connections.get(conn_id) else { return true };
        // Replies that are still open (a forwarded command, a commit) come before the end of QUIT; a killed client
        // gets none.
        connection.killed || (connection.closing && connection.is_direct())
    }

    /// Whether every complete command of the client has been answered: after its end of file, it may be closed then.
    pub fn is_answered(&self, conn_id: SlabId) -> bool {
        let Some(Some(connection)) = self.connections.get(conn_id) else { return true };
        // A client that has gone while it was waiting for something gets no reply to that, but all before, and what was taken for it.
        let has_nothing = |blocked: &SlabId| self.has_nothing(*blocked) && connection.open_replies() == 1;
        self.blocked_connections.get(&conn_id).is_some_and(has_nothing)
            || self.waits.iter().any(|wait| wait.connection == conn_id)
            || (!connection.stalled && connection.is_direct())
    }

    /// Counts what the driver has moved.
    pub fn count_io(&mut self, received: u64, sent: u64) {
        if received > 0 {
            self.stat(Counter::InputBytes, received);
            self.stat(Counter::Reads, 1);
        }
        if sent > 0 {
            self.stat(Counter::OutputBytes, sent);
            self.stat(Counter::Writes, 1);
        }
    }

    /// To be called when all output has been sent: gives back large buffers, and goes on with commands that have waited for that.
    pub fn trim(&mut self, conn_id: SlabId) {
        if let Some(Some(connection)) = self.connections.get_mut(conn_id) {
            connection.trim();
        }
        self.has_read(conn_id);
    }

    /// The socket of a connection is closed. Commands that have arrived whole are still executed, unless the client was killed.
    pub fn closed(&mut self, conn_id: SlabId) {
        let is_over = self.is_closing(conn_id) || self.is_answered(conn_id);
        let Some(Some(connection)) = self.connections.get_mut(conn_id).filter(|_| !is_over) else {
            return self.forget_connection(conn_id);
        };
        (connection.is_gone, connection.leaving, connection.flow.taken_bytes) = (true, 0, 0);
        self.shared.clients.lock().remove(&connection.session.id);
        self.departed.push(conn_id);
    }

    /// Throws away the replies to clients that have gone, and forgets those whose commands have all been run.
    pub(crate) fn close_departed(&mut self) {
        for key in std::mem::take(&mut self.departed) {
            self.output(key).into_iter().for_each(Vec::clear);
            self.has_read(key);
            self.closed(key);
        }
    }

    /// Forgets a connection and all it was subscribed to.
    fn forget_connection(&mut self, conn_id: SlabId) {
        let Some(Some(connection)) = self.connections.remove(conn_id) else { return };
        self.shared.clients.lock().remove(&connection.session.id);
        let who =
            Subscriber { worker: u16::try_from(self.index).expect("workers are few"), connection: conn_id };
        for kind in [ChannelKind::Channel, ChannelKind::Pattern, ChannelKind::Shard] {
            for name in connection.session.subscriptions.names(kind) {
                self.shared.registry.unsubscribe(kind, name, who);
            }
        }
        self.end_monitoring(conn_id);
        self.stop_tracking(conn_id);
        self.waits.retain(|wait| wait.connection != conn_id);
        self.shared.blocked.lock().remove(&(who.worker, conn_id));
        if let Some(paused) = &mut *self.shared.paused.lock() {
            paused.clients.remove(&(who.worker, conn_id));
        }
        self.forget_blocked(conn_id);
    }

    pub(crate) fn kill(&mut self, conn_id: SlabId) {
        if let Some(Some(connection)) = self.connections.get_mut(conn_id) {
            connection.closing = true;
            connection.killed = true;
        }
        self.cancel_scripts_of(conn_id);
        self.queue_flush(conn_id);
    }

    /// Has a connection written out at the end of the turn; or a little later, if replies of the same pipeline are still
    /// to come: those of several nodes become known one after the other, and each write costs more than the command.
    pub(crate) fn queue_flush(&mut self, conn_id: SlabId) {
        let Some(Some(connection)) = self.connections.get_mut(conn_id) else { return };
        if connection.flush_queued || connection.is_gone {
            return;
        }
        // Behind the last reply there may be one that takes for ever.
        let is_blocked = connection.session.blocked;
        let waits = !connection.is_direct() && !connection.closing && !connection.killed && !is_blocked;
        if waits
            && connection.output.len() < CORK_BYTES_MAX
            && !(connection.stalled && connection.is_streaming)
        {
            let queue = usize::from(connection.is_streaming);
            let until = self.now + CORK_MAX[queue];
            // With nothing to send yet, the next reply comes by here again.
            if !connection.output.is_empty() && connection.corked.is_none_or(|corked| until < corked) {
                connection.corked = Some(until);
                self.corked[queue].push_back((until, conn_id));
            }
            return;
        }
        connection.corked = None;
        connection.flush_queued = true;
        self.flush.push(Flush::Connection(conn_id));
    }

    /// Has a connection written out at the end of the turn, whatever is still to come, or closed if its client has ended and there is
    /// nothing to write.
    pub(crate) fn flush_now(&mut self, conn_id: SlabId) {
        let Some(Some(connection)) = self.connections.get_mut(conn_id) else { return };
        connection.corked = None;
        if !connection.is_gone && !std::mem::replace(&mut connection.flush_queued, true) {
            self.flush.push(Flush::Connection(conn_id));
        }
    }

    /// Has connections written out that have waited long enough for their next replies.
    pub(crate) fn uncork(&mut self) {
        for queue in 0..self.corked.len() {
            while let Some(&(until, key)) = self.corked[queue].front() {
                let connection = self.connections.get_mut(key).and_then(Option::as_mut);
                match connection.filter(|connection| connection.corked == Some(until)) {
                    Some(_) if until > self.now => break,
                    Some(_) => self.flush_now(key),
                    // Written out meanwhile, or gone.
                    None => {}
                }
                self.corked[queue].pop_front();
            }
        }
    }

    /// Counts a reply that has come after its command was accounted for, if it is an error.
    pub(crate) fn note_late_error(&self, reply: &[u8]) {
        if let [b'-', text @ ..] = reply {
            self.shared.stats.of(self.index).error(text);
        }
    }

    pub(crate) fn deliver_to_connection(&mut self, conn_id: SlabId, slot: u64, delivery: Delivery) {
        if let Delivery::Bytes(bytes) = &delivery {
            self.note_late_error(bytes);
        }
        let Some(Some(connection)) = self.connections.get_mut(conn_id) else { return };
        match delivery {
            Delivery::Bytes(bytes) => connection.fill(slot, PendingReply::from_vec(bytes), 0),
            Delivery::Released => connection.release(slot),
            Delivery::Unconfirmed { wrote } => connection.fail(slot, unconfirmed(wrote)),
        }
        self.after_late_reply(conn_id);
    }

    /// As a delivery of bytes, for a reply that stands in a link's input.
    pub(crate) fn show_reply(&mut self, conn_id: SlabId, slot: u64, reply: &[u8]) {
        self.note_late_error(reply);
        let Some(Some(connection)) = self.connections.get_mut(conn_id) else { return };
        connection.fill_from(slot, reply);
        self.after_late_reply(conn_id);
    }

    /// A reply that the connection has waited for is in its place.
    #[inline]
    fn after_late_reply(&mut self, conn_id: SlabId) {
        let Some(Some(connection)) = self.connections.get_mut(conn_id) else { return };
        limit_output(connection, &self.limits, self.shared.stats.of(self.index));
        let goes_on = connection.stalled;
        connection.spend_room();
        if connection.flow.is_throttled {
            connection.flow.is_throttled = connection.deferred > 0 || connection.in_flight > 0;
            if connection.in_flight == 0 {
                self.transactions.retry_soon();
            }
        }
        if !connection.invalidated.is_empty() {
            self.tell_due(conn_id);
        }
        // Going on ends with a flush, which may then wait for the next replies.
        if goes_on { self.ready.push(conn_id) } else { self.queue_flush(conn_id) }
    }

    /// Writes a published message to its subscriber.
    pub(crate) fn show(&mut self, message: &Outgoing) {
        if usize::from(message.to.worker) != self.index {
            let mail = crate::shared::mail::Mail::Publish(vec![message.clone()]);
            self.shared.post(usize::from(message.to.worker), mail);
            return;
        }
        let key = message.to.connection;
        let Some(Some(connection)) = self.connections.get_mut(key) else { return };
        // Who has unsubscribed since the message was published takes what comes now for a reply.
        let name = message.pattern.as_ref().unwrap_or(&message.channel);
        if !connection.session.subscriptions.names(message.kind).contains(&name[..]) {
            return;
        }
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, connection.session.version);
        match (message.kind, &message.pattern) {
            (ChannelKind::Pattern, Some(pattern)) => {
                pubsub::pmessage(&mut reply, pattern, &message.channel, &message.message);
            }
            (ChannelKind::Shard, _) => pubsub::smessage(&mut reply, &message.channel, &message.message),
            _ => pubsub::message(&mut reply, &message.channel, &message.message),
        }
        self.push(key, &bytes);
    }

    /// Room for the reply of a command that is about to run: where it begins there, and whether that is where it belongs.
    pub(crate) fn room_for_reply(connection: &mut Connection) -> (Vec<u8>, usize, bool) {
        let direct = connection.is_direct();
        let out = if direct { std::mem::take(&mut connection.output) } else { Vec::new() };
        let mark = out.len();
        (out, mark, direct)
    }

    /// Puts a reply in its place, or leaves one for it; whether it is an error.
    pub(crate) fn take_outcome(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        outcome: Outcome,
        (mut out, mark, direct): (Vec<u8>, usize, bool),
        mode: ReplyMode,
    ) -> bool {
        let discard = connection.discards(mode);
        let is_known = matches!(outcome, Outcome::Ready | Outcome::Gated(_));
        let failed = is_known && out.get(mark) == Some(&b'-');
        if failed {
            self.shared.stats.of(self.index).error(&out[mark + 1..]);
        }
        match outcome {
            Outcome::Ready => {
                if discard {
                    out.truncate(mark);
                } else if !direct {
                    connection.reply(&out);
                }
            }
            Outcome::Gated(gates) => connection.gate(if discard { &[] } else { &out[mark..] }, gates),
            Outcome::Elsewhere | Outcome::Deferred => {
                if connection.in_flight == 0 {
                    connection.in_flight_version = self.hop_version();
                }
                connection.await_reply(matches!(outcome, Outcome::Deferred), discard);
                connection.session.blocked = self.blocked_connections.contains_key(&conn_id);
            }
        }
        if direct {
            if !matches!(outcome, Outcome::Ready) {
                out.truncate(mark);
            }
            connection.output = out;
        }
        failed
    }

    /// Writes to a client what it has not asked for just now: between replies, behind those that are already complete. It
    /// need not wait for open ones where it cannot be taken for one of them.
    pub(crate) fn push(&mut self, conn_id: SlabId, bytes: &[u8]) {
        let Some(Some(connection)) = self.connections.get_mut(conn_id) else { return };
        match connection.session.version {
            Version::Resp2 => connection.reply(bytes),
            Version::Resp3 => connection.output.extend_from_slice(bytes),
        }
        connection.is_streaming = true;
        let limit = match connection.session.subscriptions.total() {
            0 => self.limits.output_bytes_max_normal,
            _ => self.limits.output_bytes_max_pubsub,
        };
        let unsent = connection.unsent_bytes();
        if limit > 0 && unsent > limit {
            (connection.closing, connection.killed) = (true, true);
            self.stat(Counter::OutputLimitCloses, 1);
        } else if !connection.session.no_evict
            && !connection.killed
            && self.has_too_many_messages(unsent, bytes.len())
        {
            self.evict_client(conn_id, unsent);
        }
        if unsent > CORK_BYTES_MAX {
            self.note_active(conn_id);
        }
        self.queue_flush(conn_id);
    }

    /// Brings the records for CLIENT LIST up to date, those of clients that have done something.
    pub(crate) fn refresh_records(&mut self) {
        let mut active = std::mem::take(&mut self.active);
        for key in active.drain(..) {
            if let Some(Some(mut connection)) = self.connections.get_mut(key).map(Option::take) {
                connection.active = false;
                self.refresh_record(&mut connection);
                if let Some(place) = self.connections.get_mut(key) {
                    *place = Some(connection);
                }
            }
        }
        self.active = active;
    }

    /// The record of this connection is out of date.
    pub(crate) fn note_active(&mut self, conn_id: SlabId) {
        if let Some(Some(connection)) = self.connections.get_mut(conn_id)
            && !std::mem::replace(&mut connection.active, true)
        {
            self.active.push(conn_id);
        }
    }

    /// Writes the record of one connection now: it is about to ask for the list, or has changed what the list shows.
    pub(crate) fn refresh_record(&self, connection: &mut Connection) {
        connection.session.buffers = buffers_of(connection);
        if let Some(record) = self.shared.clients.lock().get_mut(&connection.session.id) {
            record.info = connection.session.describe(self.now);
            record.described = self.now;
            record.is_authenticated = connection.session.authenticated;
        }
    }

    /// Processes every connection that stopped for something that may have changed.
    pub(crate) fn resume_stalled(&mut self) {
        for key in self.connections.keys() {
            if matches!(self.connections.get(key), Some(Some(connection)) if connection.stalled) {
                self.ready.push(key);
            }
        }
    }
}

/// So long a turn lasts before commands of one pipeline that take long are put off, each of them to a turn of its own if need be.
pub(crate) const TURN_TIME: Duration = Duration::from_millis(10);
/// Replies that wait for a client which has not authenticated: all it gets are errors, and it may never read them.
const STRANGER_OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// Longest that output waits for the next replies of its pipeline: of a client that has sent all of it at once, and would get one
/// write from Redis too, and of one that goes on sending.
const CORK_MAX: [Duration; 2] = [Duration::from_millis(15), Duration::from_millis(1)];
/// More output than this does not wait.
const CORK_BYTES_MAX: usize = 16 * 1024;

/// Whether CLIENT LIST and CLIENT KILL of others have to know at once what this command has changed. Whatever else they show,
/// transactions and the last command among it, is of the last tick.
pub(crate) fn changes_record(command: &Command) -> bool {
    matches!(command.name, "auth" | "hello" | "reset" | "select" | "monitor")
        || command.name.starts_with("client|")
        || command.name.ends_with("subscribe")
}

fn buffers_of(connection: &Connection) -> Buffers {
    Buffers {
        query: connection.unparsed_bytes(),
        query_free: connection.input.capacity() - connection.input.len(),
        reply_capacity: connection.output.capacity(),
        reply: connection.unsent_bytes(),
        multi: connection
            .transaction
            .as_ref()
            .map_or(0, |transaction| transaction.queue.iter().map(|queued| queued.words.len_bytes()).sum()),
    }
}
