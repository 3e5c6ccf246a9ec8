//! Cluster-aware clients: on the shard port, or on any port with `redirect moved`, the node is one shard and
//! sends MOVED. After READONLY they read from this node's replicas.
//!
//! All other clients get the primary's answer through any node.

use crate::base::{Owner, ReplyTo, SlabId};
use crate::shared::Destination;
use crate::worker::Worker;
use crate::worker::connection::{Connection, knows_cluster};
use crate::worker::env::Env;
use crate::worker::execute::LocalRunner;
use crate::worker::request::{Invocation, only_reads, partitions_of};
use commands::generic::cluster_scan::cursor_slot;
use commands::{Command, Flags};
use protocol::Reply;
use std::net::SocketAddr;
use stdx::crc16::slot_of;
use stdx::{PartitionId, Slot};

/// Answers with a replica read or MOVED instead of forwarding, if the client has opted in.
///
/// A running transaction or script is never redirected, nor is a command whose keys span nodes.
pub(crate) fn answer_in_place(
    local: &mut LocalRunner<'_>,
    call: &Invocation<'_>,
    conn_id: SlabId,
    connection: &Connection,
    out: &mut Vec<u8>,
) -> bool {
    let Invocation { command, args, meta, .. } = *call;
    if !knows_cluster(local.env, conn_id, connection) || meta.caller.is_some() {
        return false;
    }
    let count = local.env.routing.partitions();
    // A client that learnt from MOVED where such a key is would look for the whole slot there.
    let follows_slots = local.env.routing.layout().home(meta.db).is_none();
    if let Some(slot) = cursor_slot(command, args).filter(|_| count > 0 && follows_slots) {
        let destination = local.env.routing.destination(&[PartitionId::of_slot(slot, count)]);
        return redirect(local.env, conn_id, slot, destination, &mut Reply::new(out, meta.version));
    }
    let first = command.key_positions(args).next().and_then(|index| args.get(index));
    let (Some(key), Some(partitions)) = (first, partitions_of(local.env, command, args, meta)) else {
        return false;
    };
    let destination = local.env.routing.destination(&partitions);
    // A replica may lack the client's own in-flight writes. A tracking client gets invalidations as soon
    // as the primary has a change, so it must not read an older value afterwards.
    let session = &connection.session;
    let reads_copies =
        session.readonly && session.tracking.is_none() && connection.in_flight == 0 && only_reads(command);
    if reads_copies && destination != Destination::Here && local.read_copies(call, &partitions, out) {
        return true;
    }
    // The same goes for a key that a prefix rule has placed.
    let slot = slot_of(key);
    follows_slots
        && local.env.routing.destination(&[PartitionId::of_slot(slot, count)]) == destination
        && redirect(local.env, conn_id, slot, destination, &mut Reply::new(out, meta.version))
}

/// The connection that a command, or a part of one, came from.
pub(super) fn connection_of(worker: &Worker, reply_to: ReplyTo) -> Option<SlabId> {
    match worker.fan_outs.root(reply_to).owner {
        Owner::Connection(conn_id) => Some(conn_id),
        _ => None,
    }
}

/// Whether the node answers this command as one shard.
pub(super) fn answers_as_shard(worker: &Worker, reply_to: ReplyTo) -> bool {
    worker.env.is_shard_for(connection_of(worker, reply_to))
}

/// Answers with MOVED if the node is one shard to this client and the slot is another node's.
fn redirect(env: &Env, conn_id: SlabId, slot: Slot, destination: Destination, reply: &mut Reply<'_>) -> bool {
    let (map, Destination::There(node)) = (&env.routing.map, destination) else { return false };
    let Some(member) = map.member(node).filter(|_| env.is_shard_for(Some(conn_id))) else {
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

/// The partitions of a whole-keyspace command: a cluster-aware client asks each node for its own.
pub(super) fn partitions_for(env: &Env, command: &Command, is_shard: bool) -> Vec<PartitionId> {
    let mut partitions = env.routing.all();
    if is_shard && command.flags.has(Flags::READONLY) {
        partitions.retain(|id| env.routing.own_primary_epoch(*id).is_some());
    }
    partitions
}
