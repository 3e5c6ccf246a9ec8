//! Client connections of a worker: accept, buffers, close, and what other threads do to them.

mod flow;
mod limits;

pub(crate) use self::limits::limit_output;
use super::connection::Connection;
use crate::base::{Counter, Delivery, Outgoing, SlabId, Subscriber, unconfirmed};
use crate::shared::ClientRecord;
use crate::wire::query::SubscriptionChange;
use crate::worker::observe;
use crate::worker::{Clients, Env, Flush, Outcome, PendingReply, Queues, Worker};
use commands::events::database_of_channel;
use commands::pubsub;
use commands::session::{Buffers, ChannelKind, ReplyMode, Session};
use protocol::{Reply, Version};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;

/// The error sent to a client over `maxclients` before it is closed.
pub const MAX_CLIENTS_REACHED: &[u8] = b"-ERR max number of clients reached\r\n";
/// The error sent to a remote client that [`Limits::protected`](crate::Limits::protected) refuses.
pub(crate) const PROTECTED: &[u8] =
    b"-DENIED protected mode: the default user has no password, so only clients of this machine are let in. \
    Give it one (requirepass or ACL SETUSER), or set allow-insecure-bind yes\r\n";

impl Worker {
    /// Accepts a client, or returns the error to send before closing it.
    pub fn accept(&mut self, addr: String, laddr: String, fd: i32) -> Result<SlabId, &'static [u8]> {
        let peer = addr.parse::<SocketAddr>();
        let mut clients = self.env.shared.clients.records.lock();
        let is_loader = self.env.shared.is_loading()
            && self.env.shared.serving.loader_socket.lock().take_if(|socket| *socket == fd).is_some();
        let refusal = match peer {
            _ if is_loader => None,
            Ok(peer) if self.env.shared.refuses(peer.ip()) => Some(PROTECTED),
            _ if clients.len() >= self.env.limits.clients_max => Some(MAX_CLIENTS_REACHED),
            _ => None,
        };
        if let Some(refusal) = refusal {
            drop(clients);
            self.env.stat(Counter::RejectedConnections, 1);
            return Err(refusal);
        }
        let id = self.env.shared.clients.next_id();
        let generation = self.env.shared.users.generation();
        let user = Arc::clone(self.env.shared.users.users().default_user());
        let mut session = Session::new(id, addr, laddr, self.env.now, user);
        session.users_seen = generation;
        session.fd = fd;
        if is_loader {
            (session.is_loader, session.authenticated, session.no_evict) = (true, true, true);
            session.user = Arc::new(commands::acl::User::unrestricted());
        }
        let port = session.local_port();
        let connection = self.clients.register(&self.env, &mut clients, Connection::new(session));
        drop(clients);
        self.env.note_local_port(connection, port);
        self.env.stat(Counter::Connections, 1);
        Ok(connection)
    }

    /// The buffer to append a client's bytes to; `process` then parses them.
    pub fn input(&mut self, conn_id: SlabId) -> Option<&mut Vec<u8>> {
        let connection = self.clients.get_mut(conn_id)?;
        connection.is_streaming = !connection.is_direct();
        Some(connection.inlet())
    }

    /// The bytes to send to a client, none if it was killed; the driver removes what it has sent.
    pub fn output(&mut self, conn_id: SlabId) -> Option<&mut Vec<u8>> {
        let connection = self.clients.get_mut(conn_id)?;
        if connection.killed {
            connection.output.clear();
        }
        Some(&mut connection.output)
    }

    /// Reports how many bytes the driver has taken from the output but could not send immediately.
    pub fn still_sends(&mut self, conn_id: SlabId, bytes: usize) {
        if let Some(connection) = self.clients.get_mut(conn_id) {
            connection.leaving = bytes;
            connection.flow.taken_bytes = if bytes == 0 { 0 } else { bytes.max(connection.flow.taken_bytes) };
        }
        self.clients.note_active(conn_id);
    }

    /// The driver has sent a part of a client's output.
    pub fn has_sent(&mut self, conn_id: SlabId) {
        self.clients.has_read(&mut self.queues, conn_id);
    }

    /// Whether the connection is to be closed once its output is sent.
    pub fn is_closing(&self, conn_id: SlabId) -> bool {
        let Some(connection) = self.clients.get(conn_id) else { return true };
        // QUIT waits for open replies (forwarded commands, commits); a killed client gets none.
        connection.killed || (connection.closing && connection.is_direct())
    }

    /// Whether every complete command has been answered, so that the connection may be closed after EOF.
    pub fn is_answered(&self, conn_id: SlabId) -> bool {
        let Some(connection) = self.clients.get(conn_id) else { return true };
        // A blocked client that disconnects gets all earlier replies, and any data already popped for it.
        let has_nothing = self.blocking.has_nothing(conn_id) && connection.open_replies() == 1;
        has_nothing
            || self.clients.waits.iter().any(|wait| wait.connection == conn_id)
            || (!connection.stalled && connection.is_direct())
    }

    /// Counts the bytes that the driver has received from and sent to a client.
    pub fn count_io(&mut self, conn_id: SlabId, received: u64, sent: u64) {
        if let Some(connection) = self.clients.get_mut(conn_id) {
            let traffic = &mut connection.session.traffic;
            traffic.input_bytes += received;
            traffic.output_bytes += sent;
            traffic.reads += u64::from(received > 0);
        }
        if received > 0 {
            self.env.stat(Counter::InputBytes, received);
            self.env.stat(Counter::Reads, 1);
        }
        if sent > 0 {
            self.env.stat(Counter::OutputBytes, sent);
            self.env.stat(Counter::Writes, 1);
        }
    }

    /// Call when all output has been sent: frees large buffers and resumes commands that waited for that.
    pub fn trim(&mut self, conn_id: SlabId) {
        if let Some(connection) = self.clients.get_mut(conn_id) {
            connection.trim();
        }
        self.clients.has_read(&mut self.queues, conn_id);
    }

    /// Reports a closed socket. Fully received commands still run, unless the client was killed.
    pub fn closed(&mut self, conn_id: SlabId) {
        let is_over = self.is_closing(conn_id) || self.is_answered(conn_id);
        let Some(Some(connection)) = self.clients.connections.get_mut(conn_id).filter(|_| !is_over) else {
            return self.forget_connection(conn_id);
        };
        (connection.is_gone, connection.leaving, connection.flow.taken_bytes) = (true, 0, 0);
        self.env.shared.clients.records.lock().remove(&connection.session.id);
        self.clients.departed.push(conn_id);
    }

    /// Discards the replies to disconnected clients, and removes those whose commands have all run.
    pub(crate) fn close_departed(&mut self) {
        for key in std::mem::take(&mut self.clients.departed) {
            self.output(key).into_iter().for_each(Vec::clear);
            self.clients.has_read(&mut self.queues, key);
            self.closed(key);
        }
    }

    /// Removes a connection and its subscriptions.
    fn forget_connection(&mut self, conn_id: SlabId) {
        let Some(Some(connection)) = self.clients.connections.remove(conn_id) else { return };
        self.env.shared.clients.records.lock().remove(&connection.session.id);
        let who = Subscriber { worker: self.env.worker(), connection: conn_id };
        for kind in [ChannelKind::Channel, ChannelKind::Pattern, ChannelKind::Shard] {
            for name in connection.session.subscriptions.names(kind) {
                self.env.shared.registry.unsubscribe(kind, name, who);
                self.queues.subscription_changes.push(SubscriptionChange {
                    kind,
                    has_begun: false,
                    name: name.to_vec(),
                });
            }
        }
        self.env.end_monitoring(conn_id);
        self.notify.stop_tracking(&self.env, &mut self.queues, &mut self.peers, conn_id);
        self.clients.waits.retain(|wait| wait.connection != conn_id);
        self.env.shared.clients.blocked.lock().remove(&(who.worker, conn_id));
        self.env.shared.clients.pauses.lock().clients.remove(&(who.worker, conn_id));
        self.forget_blocked(conn_id);
    }

    /// The buffer for the next reply, the reply's offset in it, and whether it is the output itself.
    pub(crate) fn room_for_reply(connection: &mut Connection) -> (Vec<u8>, usize, bool) {
        let direct = connection.is_direct();
        let out = if direct { std::mem::take(&mut connection.output) } else { Vec::new() };
        let mark = out.len();
        (out, mark, direct)
    }

    /// Queues a reply, or opens a slot for it; returns whether it is an error.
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
        let failed = is_known && observe::error(&self.env, &out[mark..]);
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
                    connection.in_flight_version = self.peers.hop_version(&self.env);
                }
                connection.await_reply(matches!(outcome, Outcome::Deferred), discard);
                connection.session.blocked = self.blocking.has(conn_id);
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

    /// Whether the driver should stop reading from this client for now: it has sent far more than can be run.
    pub fn is_choked(&self, conn_id: SlabId) -> bool {
        self.clients.is_choked(&self.env, conn_id)
    }

    /// Whether work waits for the driver to send this output, so that the next turn must follow at once.
    #[inline]
    pub fn awaits_send(&self, place: Flush) -> bool {
        match place {
            Flush::Connection(key) => {
                let Some(Some(Connection { flow, .. })) =
                    self.clients.connections.get(key).map(Option::as_deref)
                else {
                    return false;
                };
                flow.is_backed_up || flow.is_throttled || flow.is_spent
            }
            Flush::Link(key) => self.peers.link(key).is_some_and(|link| link.outbox.waits()),
        }
    }
}

impl Env {
    /// Updates one CLIENT LIST record now: the client is about to read the list, or has changed its entry.
    pub(crate) fn refresh_record(&self, connection: &mut Connection) {
        connection.session.buffers = buffers_of(connection);
        if let Some(record) = self.shared.clients.records.lock().get_mut(&connection.session.id) {
            record.info = connection.session.describe(self.now);
            record.described = self.now;
            record.is_authenticated = connection.session.authenticated;
        }
    }
}

impl Clients {
    /// Adds a connection, and its record for CLIENT LIST.
    pub(super) fn register(
        &mut self,
        env: &Env,
        records: &mut BTreeMap<u64, ClientRecord>,
        mut new: Connection,
    ) -> SlabId {
        let worker = env.worker();
        new.session.worker = worker;
        let (info, is_authenticated) = (new.session.describe(env.now), new.session.authenticated);
        let connection = self.connections.insert(Some(Box::new(new)));
        records
            .insert(info.id, ClientRecord { worker, connection, is_authenticated, info, described: env.now });
        connection
    }

    /// Flushes a connection at the end of the turn, or slightly later if replies of the same pipeline are
    /// outstanding: replies from several nodes arrive one by one, and each write costs more than the command.
    pub(crate) fn queue_flush(&mut self, env: &Env, queues: &mut Queues, conn_id: SlabId) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        if connection.flush_queued || connection.is_gone {
            return;
        }
        // The next reply may never come.
        let is_blocked = connection.session.blocked;
        let waits = !connection.is_direct() && !connection.closing && !connection.killed && !is_blocked;
        if waits
            && connection.output.len() < CORK_BYTES_MAX
            && !(connection.stalled && connection.is_streaming)
        {
            let queue = usize::from(connection.is_streaming);
            let until = env.now + CORK_MAX[queue];
            // With no output yet, the next reply calls this again.
            if !connection.output.is_empty() && connection.corked.is_none_or(|corked| until < corked) {
                connection.corked = Some(until);
                self.corked[queue].push_back((until, conn_id));
            }
            return;
        }
        connection.corked = None;
        connection.flush_queued = true;
        queues.flush.push(Flush::Connection(conn_id));
    }

    /// Flushes a connection at the end of the turn even if replies are outstanding, or closes it if the
    /// client has disconnected and there is no output.
    pub(crate) fn flush_now(&mut self, queues: &mut Queues, conn_id: SlabId) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        connection.corked = None;
        if !connection.is_gone && !std::mem::replace(&mut connection.flush_queued, true) {
            queues.flush.push(Flush::Connection(conn_id));
        }
    }

    /// Flushes the connections that have waited long enough for their next replies.
    pub(crate) fn uncork(&mut self, env: &mut Env, queues: &mut Queues) {
        for queue in 0..self.corked.len() {
            while let Some(&(until, key)) = self.corked[queue].front() {
                let connection = self.connections.get_mut(key).and_then(Option::as_mut);
                match connection.filter(|connection| connection.corked == Some(until)) {
                    Some(_) if until > env.now => break,
                    Some(_) => self.flush_now(queues, key),
                    // Flushed or closed meanwhile.
                    None => {}
                }
                self.corked[queue].pop_front();
            }
        }
    }

    /// Updates the CLIENT LIST records of the clients that have been active.
    pub(crate) fn refresh_records(&mut self, env: &Env) {
        let mut active = std::mem::take(&mut self.active);
        for key in active.drain(..) {
            if let Some(mut connection) = self.take(key) {
                connection.active = false;
                env.refresh_record(&mut connection);
                self.put_back(key, connection);
            }
        }
        self.active = active;
    }

    /// Marks the connection's CLIENT LIST record as out of date.
    pub(crate) fn note_active(&mut self, conn_id: SlabId) {
        if let Some(connection) = self.get_mut(conn_id)
            && !std::mem::replace(&mut connection.active, true)
        {
            self.active.push(conn_id);
        }
    }

    /// Processes every connection that stopped for something that may have changed.
    pub(crate) fn resume_stalled(&mut self, queues: &mut Queues) {
        for key in self.connections.keys() {
            if self.get(key).is_some_and(|connection| connection.stalled) {
                queues.ready.push(key);
            }
        }
    }

    pub(crate) fn kill(&mut self, env: &Env, queues: &mut Queues, conn_id: SlabId) {
        if let Some(connection) = self.get_mut(conn_id) {
            connection.closing = true;
            connection.killed = true;
        }
        queues.killed.push(conn_id);
        self.queue_flush(env, queues, conn_id);
    }

    pub(crate) fn deliver_to_connection(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        conn_id: SlabId,
        slot: u64,
        delivery: Delivery,
    ) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        queues.observer.delivered(env, connection.observed(), slot, &delivery);
        match delivery {
            Delivery::Bytes(bytes) => connection.fill(slot, PendingReply::from_vec(bytes), 0),
            Delivery::Released(_) => connection.release(slot),
            Delivery::Unconfirmed { wrote } => connection.fail(slot, unconfirmed(wrote)),
        }
        self.after_late_reply(env, queues, conn_id);
    }

    /// Like delivering `Delivery::Bytes`, for a reply borrowed from a link's input.
    pub(crate) fn show_reply(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        conn_id: SlabId,
        slot: u64,
        from: NodeId,
        reply: &[u8],
    ) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        queues.observer.answered_by(&mut connection.timeline, slot, from, env.now);
        observe::late::reply(env, connection.observed(), slot, reply);
        connection.fill_from(slot, reply);
        self.after_late_reply(env, queues, conn_id);
    }

    /// Called once an awaited reply has been stored in its slot.
    #[inline]
    fn after_late_reply(&mut self, env: &Env, queues: &mut Queues, conn_id: SlabId) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        queues.observer.finish(env, &mut connection.observed());
        limit_output(connection, &env.limits, env.shared.stats.of(env.index));
        let goes_on = connection.stalled;
        connection.spend_room();
        if connection.flow.is_throttled {
            connection.flow.is_throttled = connection.deferred > 0 || connection.in_flight > 0;
            if connection.in_flight == 0 {
                queues.should_retry = true;
            }
        }
        if !connection.invalidated.is_empty() {
            self.tell_due(env, queues, conn_id);
        }
        // Processing ends with a flush, which may then wait for the next replies.
        if !goes_on {
            self.queue_flush(env, queues, conn_id);
        } else if queues.ready.last() != Some(&conn_id) {
            // Once for a run of replies: each attempt parses the waiting commands again.
            queues.ready.push(conn_id);
        }
    }

    /// Writes a published message to its subscriber.
    pub(crate) fn show(&mut self, env: &Env, queues: &mut Queues, message: &Outgoing) {
        let key = message.to.connection;
        if message.is_remote_event && env.is_shard_for(Some(key)) {
            return;
        }
        let Some(connection) = self.get_mut(key) else { return };
        // A client that has unsubscribed since would mistake the message for a reply.
        let name = message.pattern.as_ref().unwrap_or(&message.channel);
        if !connection.session.subscriptions.names(message.kind).contains(&name[..]) {
            return;
        }
        if database_of_channel(&message.channel)
            .is_some_and(|db| !connection.session.user.may_use_database(db))
        {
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
        self.push(env, queues, key, &bytes);
    }

    /// Sends a push message: between replies, after those already complete. It overtakes open replies where
    /// the client cannot mistake it for one (RESP3).
    pub(crate) fn push(&mut self, env: &Env, queues: &mut Queues, conn_id: SlabId, bytes: &[u8]) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        match connection.session.version {
            Version::Resp2 => connection.reply(bytes),
            Version::Resp3 => connection.push(bytes),
        }
        connection.is_streaming = true;
        let limit = match connection.session.subscriptions.total() {
            0 => env.limits.output_bytes_max_normal,
            _ => env.limits.output_bytes_max_pubsub,
        };
        let unsent = connection.unsent_bytes();
        if limit > 0 && unsent > limit {
            (connection.closing, connection.killed) = (true, true);
            env.stat(Counter::OutputLimitCloses, 1);
        } else if !connection.session.no_evict
            && !connection.killed
            && env.has_too_many_messages(unsent, bytes.len())
        {
            self.evict_client(env, queues, conn_id, unsent);
        }
        if unsent > CORK_BYTES_MAX {
            self.note_active(conn_id);
        }
        self.queue_flush(env, queues, conn_id);
    }
}

/// After this long in one turn, a pipeline's remaining commands move to later turns, one each if need be.
pub(crate) const TURN_TIME: Duration = Duration::from_millis(10);
/// Output limit of an unauthenticated client: it gets only errors, and may never read them.
const NO_AUTH_OUTPUT_BYTES_MAX: usize = 64 * 1024;
/// How long output waits for the next replies of its pipeline: for a client that sent it all at once (and
/// would get one write from Redis too), and for one that keeps sending.
const CORK_MAX: [Duration; 2] = [Duration::from_millis(15), Duration::from_millis(1)];
/// More output than this does not wait.
const CORK_BYTES_MAX: usize = 16 * 1024;

fn buffers_of(connection: &Connection) -> Buffers {
    Buffers {
        query: connection.unparsed_bytes(),
        query_free: connection.input.capacity() - connection.input.len(),
        reply_capacity: connection.output.capacity(),
        reply: connection.unsent_bytes(),
        multi: connection
            .transaction
            .as_ref()
            .map_or(0, |transaction| transaction.queue.iter().map(|queued| queued.argv.len_bytes()).sum()),
    }
}
