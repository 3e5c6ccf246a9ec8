//! Client connections of a worker: accept, buffers, close, and what other threads do to them.

use crate::base::{Counter, Owner, SlabId, Subscriber};
use crate::wire::Request;
use crate::wire::query::SubscriptionChange;
use crate::worker::Worker;
use crate::worker::clients::monitor::end_monitoring;
use crate::worker::connection::Connection;
use crate::worker::deferred::Deferred;
use crate::worker::queues::Flush;
use crate::worker::route::blocking::unblock::forget_blocked;
use commands::Run;
use commands::session::{ChannelKind, Session};
use std::net::SocketAddr;
use std::sync::Arc;

/// The error sent to a client over `maxclients` before it is closed.
pub const MAX_CLIENTS_REACHED: &[u8] = b"-ERR max number of clients reached\r\n";
/// The error sent to a remote client that [`Limits::protected`](crate::Limits::protected) refuses.
const PROTECTED: &[u8] =
    b"-DENIED protected mode: the default user has no password, so only clients of this machine are let in. \
    Give it one (requirepass or ACL SETUSER), or set allow-insecure-bind yes\r\n";

impl Worker {
    /// Accepts a client, or returns the error to send before closing it.
    pub fn accept(&mut self, addr: String, laddr: String, fd: i32) -> Result<SlabId, &'static [u8]> {
        let peer = addr.parse::<SocketAddr>();
        let mut clients = self.env.shared.clients.records.lock();
        let is_loader = self.env.node.serving.loader_sockets.lock().remove(&fd);
        let refusal = match peer {
            _ if is_loader => None,
            Ok(peer) if self.env.shared.users.refuses(peer.ip()) => Some(PROTECTED),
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
            session.loader_generation = self.env.shared.site().generation;
        }
        let port = session.local_port();
        let connection = self.clients.register(&self.env, &mut clients, Connection::new(session));
        drop(clients);
        self.env.note_local_port(connection, port);
        if is_loader {
            self.env.set_shard_view(connection, Some(false));
        }
        self.env.stat(Counter::Connections, 1);
        self.env.note_work();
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
            connection.discard_output();
        }
        if let Some(part) = connection.shared.take() {
            part.copy_into(&mut connection.output, 0);
        }
        Some(&mut connection.output)
    }

    /// Lets `send` take an output that refers to a value in the store, without a copy. Returns what that returns: the
    /// bytes that have left at once. The rest is in the output then. A driver need not call this.
    #[inline]
    pub fn send_shared(&mut self, place: Flush, send: impl FnOnce([&[u8]; 3]) -> usize) -> Option<usize> {
        let (part, output) = match place {
            Flush::Connection(key) => {
                let connection = self.clients.get_mut(key).filter(|it| !it.killed)?;
                (connection.shared.take()?, &mut connection.output)
            }
            Flush::Link(key) => {
                let link = self.peers.link_mut(key)?;
                (link.shared.take()?, &mut link.output)
            }
        };
        let sent = send(part.pieces(output));
        part.copy_into(output, sent);
        Some(sent)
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
        // So does one whose last command is a search that waits for memory: a client that has timed out will ask again.
        let is_its_search = |it: &Deferred| {
            it.reply_to.owner == Owner::Connection(conn_id)
                && it
                    .message
                    .as_command()
                    .and_then(Request::command)
                    .is_some_and(|it| matches!(it.run, Run::Search(_)))
        };
        let awaits_room = connection.flow.awaits_room()
            && connection.open_replies() == 1
            && connection.unparsed_bytes() == 0;
        has_nothing
            || self.clients.is_in_wait(conn_id)
            || (!connection.stalled && connection.is_direct())
            || awaits_room && self.deferred.iter().any(is_its_search)
    }

    /// Counts the bytes that the driver has received from and sent to a client.
    pub fn count_io(&mut self, conn_id: SlabId, received: u64, sent: u64) {
        if let Some(connection) = self.clients.get_mut(conn_id) {
            let traffic = &mut connection.session.traffic;
            traffic.input_bytes += received;
            traffic.output_bytes += sent;
            traffic.reads += u64::from(received > 0);
            connection.flow.sent_bytes += sent as usize;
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
            self.spare_buffers.take_from(&self.env, connection);
            connection.trim();
        }
        self.clients.has_read(&mut self.queues, conn_id);
    }

    /// Reports a closed socket. Fully received commands still run, unless the client was killed.
    pub fn closed(&mut self, conn_id: SlabId) {
        let is_over = self.is_closing(conn_id) || self.is_answered(conn_id);
        let Some(connection) = self.clients.get_mut(conn_id).filter(|_| !is_over) else {
            return forget_connection(self, conn_id);
        };
        connection.is_gone = true;
        self.env.shared.clients.records.lock().remove(&connection.session.id);
        self.clients.departed.push(conn_id);
    }

    /// How many bytes the request that has begun still lacks, at least.
    pub fn missing_input(&self, conn_id: SlabId) -> usize {
        self.clients.get(conn_id).map_or(0, |it| it.flow.expected_bytes.saturating_sub(it.unparsed_bytes()))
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
                let Some(Connection { flow, .. }) = self.clients.get(key) else {
                    return false;
                };
                flow.is_backed_up || flow.is_throttled || flow.is_spent
            }
            Flush::Link(key) => self.peers.link(key).is_some_and(|link| link.outbox.waits()),
        }
    }
}

/// Discards the replies to disconnected clients, and removes those whose commands have all run.
pub(crate) fn close_departed(worker: &mut Worker) {
    for key in std::mem::take(&mut worker.clients.departed) {
        let Some(connection) = worker.clients.get_mut(key) else { continue };
        // Reading resumes a throttled client in the next turn, so reading nothing would keep the worker from sleeping.
        if connection.unread_bytes() > 0 || stdx::planted("resume-a-departed-client-in-every-turn") {
            connection.discard_output();
            (connection.leaving, connection.flow.taken_bytes) = (0, 0);
            worker.trim(key);
        } else {
            connection.release_room();
        }
        worker.closed(key);
    }
}

/// Removes a connection and its subscriptions.
fn forget_connection(worker: &mut Worker, conn_id: SlabId) {
    let Some(connection) = worker.clients.remove(conn_id) else { return };
    worker.env.note_work();
    worker.env.shared.clients.records.lock().remove(&connection.session.id);
    let who = Subscriber { worker: worker.env.worker(), connection: conn_id };
    for kind in [ChannelKind::Channel, ChannelKind::Pattern, ChannelKind::Shard] {
        for name in connection.session.subscriptions.names(kind) {
            worker.env.shared.registry.unsubscribe(kind, name, who);
            worker.queues.subscription_changes.push(SubscriptionChange {
                kind,
                has_begun: false,
                name: name.to_vec(),
            });
        }
    }
    end_monitoring(&worker.env, conn_id);
    worker.notify.stop_tracking(&worker.env, &mut worker.queues, &mut worker.peers, conn_id);
    worker.env.shared.clients.blocked.lock().remove(&(who.worker, conn_id));
    worker.env.shared.clients.pauses.lock().clients.remove(&(who.worker, conn_id));
    forget_blocked(worker, conn_id);
}
