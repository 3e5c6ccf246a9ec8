//! Cluster-aware clients: on the shard port, or on any port with `redirect moved`, the node is one shard and
//! sends MOVED. After READONLY they read from this node's replicas.
//!
//! All other clients get the primary's answer through any node.

use super::connection::Connection;
use crate::base::{Owner, ReplyTo, SlabId};
use crate::shared::Destination;
use crate::worker::{Env, Invocation, LocalRunner, Worker, only_reads};
use commands::generic::cluster_scan::cursor_slot;
use commands::{Command, Flags};
use protocol::Reply;
use std::net::SocketAddr;
use stdx::crc16::slot_of;
use stdx::{PartitionId, Slot};

impl LocalRunner<'_> {
    /// Answers with a replica read or MOVED instead of forwarding, if the client has opted in.
    ///
    /// A running transaction or script is never redirected, nor is a command whose keys span nodes.
    pub(crate) fn answer_in_place(
        &mut self,
        call: &Invocation<'_>,
        conn_id: SlabId,
        connection: &Connection,
        out: &mut Vec<u8>,
    ) -> bool {
        let Invocation { command, args, meta, .. } = *call;
        if !self.env.knows_cluster(conn_id, connection) || meta.caller.is_some() {
            return false;
        }
        let count = self.env.routing.partitions();
        // A client that learnt from MOVED where such a key is would look for the whole slot there.
        let follows_slots = self.env.routing.layout().home(meta.db).is_none();
        if let Some(slot) = cursor_slot(command, args).filter(|_| count > 0 && follows_slots) {
            let destination = self.env.routing.destination(&[PartitionId::of_slot(slot, count)]);
            return self.env.redirect(conn_id, slot, destination, &mut Reply::new(out, meta.version));
        }
        let first = command.key_positions(args).next().and_then(|index| args.get(index));
        let (Some(key), Some(partitions)) = (first, self.env.partitions_of(command, args, meta)) else {
            return false;
        };
        let destination = self.env.routing.destination(&partitions);
        // A replica may lack the client's own in-flight writes. A tracking client gets invalidations as soon
        // as the primary has a change, so it must not read an older value afterwards.
        let session = &connection.session;
        let reads_copies = session.readonly
            && session.tracking.is_none()
            && connection.in_flight == 0
            && only_reads(command);
        if reads_copies && destination != Destination::Here && self.read_copies(call, &partitions, out) {
            return true;
        }
        follows_slots
            && self.env.redirect(conn_id, slot_of(key), destination, &mut Reply::new(out, meta.version))
    }
}

impl Worker {
    /// The connection that a command, or a part of one, came from.
    pub(crate) fn client_of(&self, reply_to: ReplyTo) -> Option<SlabId> {
        match self.fan_outs.root(reply_to).owner {
            Owner::Connection(conn_id) => Some(conn_id),
            _ => None,
        }
    }

    /// Whether the node answers this command as one shard.
    pub(crate) fn is_shard_for(&self, reply_to: ReplyTo) -> bool {
        self.env.is_shard_for(self.client_of(reply_to))
    }
}

impl Env {
    /// Answers with MOVED if the node is one shard to this client and the slot is another node's.
    fn redirect(&self, conn_id: SlabId, slot: Slot, destination: Destination, reply: &mut Reply<'_>) -> bool {
        let (map, Destination::There(node)) = (&self.routing.map, destination) else { return false };
        let Some(member) = map.member(node).filter(|_| self.is_shard_for(Some(conn_id))) else {
            return false;
        };
        let port = map.shard_port_of(node).unwrap_or(member.resp.port());
        let endpoint = match map.hostname_of(node) {
            Some(name) => format!("{name}:{port}"),
            None => SocketAddr::new(member.resp.ip(), port).to_string(),
        };
        reply.error(&format!("MOVED {} {endpoint}", slot.0));
        true
    }

    /// Records the port of a new connection.
    pub(super) fn note_local_port(&mut self, conn_id: SlabId, port: Option<u16>) {
        let is_shard_port = port.is_some() && port == self.shared.platform.shard_port();
        self.set_shard_view(conn_id, is_shard_port.then_some(true));
    }

    /// Records whether the node is one shard to a new connection; `None` leaves that to `redirect`.
    pub(super) fn set_shard_view(&mut self, conn_id: SlabId, view: Option<bool>) {
        let index = conn_id.index as usize;
        if view.is_some() || index < self.shard_views.len() {
            self.shard_views.resize(self.shard_views.len().max(index + 1), None);
            self.shard_views[index] = view;
        }
    }

    /// Whether the node is one shard to this client, instead of the whole cluster.
    #[inline]
    pub(crate) fn is_shard_for(&self, client: Option<SlabId>) -> bool {
        client.and_then(|id| *self.shard_views.get(id.index as usize)?).unwrap_or(self.limits.redirects)
    }

    /// Whether commands on other nodes' keys may be redirected or read from a replica, not forwarded.
    pub(crate) fn knows_cluster(&self, conn_id: SlabId, connection: &Connection) -> bool {
        self.is_shard_for(Some(conn_id)) || connection.session.readonly
    }

    /// The partitions of a whole-keyspace command: a cluster-aware client asks each node for its own.
    pub(crate) fn partitions_for(&self, command: &Command, is_shard: bool) -> Vec<PartitionId> {
        let mut partitions = self.routing.all();
        if is_shard && command.flags.has(Flags::READONLY) {
            partitions.retain(|id| self.routing.own_primary_epoch(*id).is_some());
        }
        partitions
    }
}
