//! Opt-in reads without a quorum (`cluster-on-quorum-loss stale-reads`), from any available replica.
//!
//! They start only once the control plane considers the lease lost, so that an ordinary failover never shows
//! stale data. A read is served from this node's own data, or by another node that holds all its keys. It is
//! not confirmed, so it may miss writes that were acknowledged elsewhere, and show some that never were.
//!
//! Scripts, transactions, blocking and whole-keyspace commands are excluded: a partial result would look
//! complete.

use crate::base::{CLUSTER_DOWN, Counter, SlabId};
use crate::wire::{Request, Scope};
use crate::worker::env::Env;
use crate::worker::execute::LocalRunner;
use crate::worker::peer::PeerLinks;
use crate::worker::request::{Invocation, Meta, Routes, only_reads, partitions_of};
use protocol::Reply;
use stdx::{NodeId, PartitionId};

impl LocalRunner<'_> {
    /// Reads from this node's data, as primary or replica; false if it lacks one of the partitions.
    pub(crate) fn read_copies(
        &mut self,
        call: &Invocation<'_>,
        partitions: &[PartitionId],
        out: &mut Vec<u8>,
    ) -> bool {
        let Invocation { command, args, meta, reply_to } = *call;
        let routes: Routes = partitions.iter().map(|id| self.env.routing.route(*id)).collect();
        self.executor(meta, reply_to, |executor| {
            executor.copies(command, args, &routes, &mut Reply::new(out, meta.version))
        })
    }

    /// Serves a stale read for another node that lacks the data.
    pub(crate) fn answer_from_copies(&mut self, call: &Invocation<'_>, out: &mut Vec<u8>) {
        let Invocation { command, args, meta, .. } = *call;
        let keys = Meta { scope: Scope::Keys, ..*meta };
        let partitions = partitions_of(self.env, command, args, &keys).unwrap_or_default();
        let is_read = only_reads(command) && !partitions.is_empty();
        if is_read && self.read_copies(call, &partitions, out) {
            self.env.stat(Counter::StaleReads, 1);
        } else {
            out.extend_from_slice(CLUSTER_DOWN);
        }
    }
}

/// Whether to fail a returned request at once: without a quorum only stale reads can succeed.
pub(crate) fn needs_quorum(env: &Env, request: &Request) -> bool {
    if !env.node.serving.is_cut_off() {
        return false;
    }
    let is_read = request.command().is_some_and(only_reads);
    !(is_read && env.limits.stale_reads)
}

/// The link to a node that holds all these partitions, according to the last map.
pub(crate) fn link_to_copies(peers: &PeerLinks, env: &Env, partitions: &[PartitionId]) -> Option<SlabId> {
    let in_sync = |id: &PartitionId| env.routing.map.assignment(*id).map(|deferred| &deferred.in_sync[..]);
    let has_all = |node: &&NodeId| {
        partitions.iter().all(|id| in_sync(id).is_some_and(|in_sync| in_sync.contains(node)))
    };
    in_sync(partitions.first()?)?.iter().filter(has_all).find_map(|node| peers.link_to(*node))
}
