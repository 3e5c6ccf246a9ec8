//! Cluster-aware clients: with `redirect moved` they get MOVED, and after READONLY they read from this node's
//! replicas. All other clients get the primary's answer through any node.

use super::connection::Connection;
use crate::shared::Destination;
use crate::wire::Scope;
use crate::worker::{Env, Invocation, LocalRunner, only_reads};
use commands::{Command, Flags};
use protocol::Reply;
use stdx::PartitionId;
use stdx::crc16::slot_of;

impl LocalRunner<'_> {
    /// Answers with a replica read or MOVED instead of forwarding, if the client has opted in.
    ///
    /// A running transaction or script is never redirected, nor is a command whose keys span nodes.
    pub(crate) fn answer_in_place(
        &mut self,
        call: &Invocation<'_>,
        connection: &Connection,
        out: &mut Vec<u8>,
    ) -> bool {
        let Invocation { command, args, meta, .. } = *call;
        if !self.env.knows_cluster(connection) || meta.scope != Scope::Keys {
            return false;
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
        let Destination::There(node) = destination else { return false };
        let Some(member) = self.env.routing.map.member(node).filter(|_| self.env.limits.redirects) else {
            return false;
        };
        let endpoint = match self.env.routing.map.hostname_of(node) {
            Some(name) => format!("{name}:{}", member.resp.port()),
            None => member.resp.to_string(),
        };
        Reply::new(out, meta.version).error(&format!("MOVED {} {endpoint}", slot_of(key).0));
        true
    }
}

impl Env {
    /// Whether commands on other nodes' keys may be redirected or read from a replica, not forwarded.
    pub(crate) fn knows_cluster(&self, connection: &Connection) -> bool {
        self.limits.redirects || connection.session.readonly
    }

    /// The partitions of a whole-keyspace command: a cluster-aware client asks each node for its own.
    pub(crate) fn partitions_for(&self, command: &Command) -> Vec<PartitionId> {
        let mut partitions = self.routing.all();
        if self.limits.redirects && command.flags.has(Flags::READONLY) {
            partitions.retain(|id| self.routing.own_primary_epoch(*id).is_some());
        }
        partitions
    }
}
