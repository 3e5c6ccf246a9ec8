//! The records of connections, and when their replies and messages are written.

use crate::base::{Counter, Delivery, Outgoing, SlabId, unconfirmed};
use crate::shared::ClientRecord;
use crate::worker::clients::Clients;
use crate::worker::clients::back_pressure::has_too_many_messages;
use crate::worker::connection::answers::limit_output;
use crate::worker::connection::{Connection, PendingReply, refresh_record};
use crate::worker::env::Env;
use crate::worker::queues::{Flush, Queues};
use commands::events::database_of_channel;
use commands::pubsub;
use commands::session::ChannelKind;
use protocol::{Reply, Version};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long output waits for the next replies of its pipeline: for a client that sent it all at once (and
/// would get one write from Redis too), and for one that keeps sending.
const CORK_MAX: [Duration; 2] = [Duration::from_millis(15), Duration::from_millis(1)];
/// More output than this does not wait.
const CORK_BYTES_MAX: usize = 16 * 1024;

impl Clients {
    /// Adds a connection, and its record for CLIENT LIST.
    pub(crate) fn register(
        &mut self,
        env: &Env,
        records: &mut BTreeMap<u64, ClientRecord>,
        mut new: Connection,
    ) -> SlabId {
        let worker = env.worker();
        new.session.worker = worker;
        let info = new.session.describe(env.now);
        let is_authenticated = new.session.authenticated;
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
                refresh_record(env, &mut connection);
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
            Delivery::Bytes(bytes) => {
                queues.observer.monitor.note_reply(conn_id, slot, &bytes);
                connection.fill(slot, PendingReply::from_vec(bytes), 0);
            }
            Delivery::Released(_) => connection.release(slot),
            Delivery::Unconfirmed { wrote } => connection.fail(slot, unconfirmed(wrote)),
        }
        self.after_late_reply(env, queues, conn_id);
    }

    /// Called once an awaited reply has been stored in its slot.
    #[inline]
    pub(crate) fn after_late_reply(&mut self, env: &Env, queues: &mut Queues, conn_id: SlabId) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        queues.observer.finish(env, &mut connection.observed());
        limit_output(connection, &env.limits, env.node.stats.of(env.index));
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
            && has_too_many_messages(env, unsent, bytes.len())
        {
            self.evict_client(env, queues, conn_id, unsent);
        }
        if unsent > CORK_BYTES_MAX {
            self.note_active(conn_id);
        }
        self.queue_flush(env, queues, conn_id);
    }

    /// Hands this worker's messages to the workers of their subscribers, and writes those for its own clients.
    pub(crate) fn show_messages(&mut self, env: &Env, queues: &mut Queues) {
        let own = queues.outgoing.exchange(&env.shared, env.index);
        own.iter().for_each(|message| self.show(env, queues, message));
    }
}
