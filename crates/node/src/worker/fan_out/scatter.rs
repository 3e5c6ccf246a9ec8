//! Commands over all partitions or all nodes.

use super::queries::all_nodes;
use super::{FanOut, Parts, Then};
use crate::shared::Destination;
use crate::transaction::multi::is_publish;
use crate::wire::{Request, Scope};
use crate::worker::{Env, Invocation, Meta, Outcome, Worker};
use commands::top_keys::count_asked;
use commands::{Flags, Merge, Properties, Run};
use protocol::Reply;
use std::collections::BTreeMap;
use stdx::{NodeId, PartitionId};

impl Worker {
    /// Splits a command over partitions by primary, unless all of them have the same one.
    pub(crate) fn scatter_partitions(
        &mut self,
        call: &Invocation<'_>,
        merge: Merge,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let Invocation { command, meta, .. } = *call;
        match self.env.routing.destination(meta.partitions) {
            Destination::Split => {}
            Destination::Here | Destination::There(_) | Destination::Nowhere => {
                return self.attempt_routed(call, out);
            }
        }
        let shares = self.env.shares_of(meta.partitions)?;
        // The shares of an invalidation answer with lists.
        let merge = if command.has(Properties::INVALIDATES) { Merge::Concat } else { merge };
        let then = Then::MergePartitions { merge, writes: command.flags.has(Flags::WRITE) };
        Some(self.start_shares(call, shares, then))
    }

    /// Has each primary run a command on its share of the partitions.
    pub(crate) fn start_shares(
        &mut self,
        call: &Invocation<'_>,
        shares: Vec<Vec<PartitionId>>,
        then: Then,
    ) -> Outcome {
        let Invocation { command, args, meta, reply_to } = *call;
        let share = |partitions| Request { partitions, ..meta.request(args) };
        let parts = Parts::Routed { command, requests: shares.into_iter().map(share).collect() };
        self.start_fan_out(FanOut { parts, deadline: meta.deadline, then, reply_to, version: meta.version })
    }

    /// Runs a command on every node that is alive; at once if that is only this one.
    pub(crate) fn scatter_nodes(
        &mut self,
        call: &Invocation<'_>,
        merge: Merge,
        out: &mut Vec<u8>,
    ) -> Outcome {
        let Invocation { args, meta, reply_to, .. } = *call;
        if let Run::Nodes { local, .. } = call.command.run
            && call.command.has(Properties::COUNTS_DISTINCT_NAMES)
        {
            // Each node keeps the names that the others' clients subscribe to.
            let mut host = self.queues.host(&self.env, None);
            host.counts_all_subscribers = true;
            local(&mut host, args, &mut Reply::new(out, meta.version));
            return Outcome::Ready;
        }
        if self.notify.has_unsent_messages() {
            // A PUBLISH must not overtake the messages of its client's earlier scripts.
            self.sender().send_messages();
        }
        let meta = Meta { scope: Scope::Node, ..*meta };
        if self.env.routing.has_absent {
            self.peers.note_missed_by_absent(&self.env, &meta.request(args).into());
            self.sender().announce_new_channels();
        }
        if !self.env.routing.has_partners() {
            return self.run_here(&Invocation { meta: &meta, ..*call }, &[], out).unwrap_or(Outcome::Ready);
        }
        let merge = match merge {
            Merge::Greatest(_) => Merge::Greatest(count_asked(args)),
            other => other,
        };
        let then = Then::MergeNodes { merge, is_publish: is_publish(call.command) };
        let parts = Parts::Nodes { nodes: all_nodes(&self.env), message: meta.request(args).into() };
        self.start_fan_out(FanOut { parts, deadline: meta.deadline, then, reply_to, version: meta.version })
    }
}

impl Env {
    /// Partitions by their primaries, in their order; `None` if one has none.
    pub(crate) fn shares_of(&self, partitions: &[PartitionId]) -> Option<Vec<Vec<PartitionId>>> {
        let mut shares: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for &partition in partitions {
            shares.entry(self.routing.primary(partition)?).or_default().push(partition);
        }
        Some(shares.into_values().collect())
    }
}
