//! Commands over all partitions or all nodes.

use crate::shared::Destination;
use crate::transaction::multi::is_publish;
use crate::wire::{Request, Scope};
use crate::worker::Worker;
use crate::worker::fan_out::queries::all_nodes;
use crate::worker::fan_out::then::Then;
use crate::worker::fan_out::{FanOut, Parts};
use crate::worker::request::{Invocation, Meta, Outcome};
use crate::worker::route::fan_out::start_fan_out;
use crate::worker::route::{attempt_routed, run_here};
use commands::top_keys::count_asked;
use commands::{Flags, Merge, Properties, Run};
use protocol::Reply;
use stdx::PartitionId;

/// Splits a command over partitions by primary, unless all of them have the same one.
pub(super) fn scatter_partitions(
    worker: &mut Worker,
    call: &Invocation<'_>,
    merge: Merge,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    let Invocation { command, meta, .. } = *call;
    match worker.env.routing.destination(meta.partitions) {
        Destination::Split => {}
        Destination::Here | Destination::There(_) | Destination::Nowhere => {
            return attempt_routed(worker, call, out);
        }
    }
    let shares = worker.env.routing.shares_of(meta.partitions)?;
    // The shares of an invalidation answer with lists.
    let merge = if command.has(Properties::INVALIDATES) { Merge::Concat } else { merge };
    let then = Then::MergePartitions { merge, writes: command.flags.has(Flags::WRITE) };
    Some(start_shares(worker, call, shares, then))
}

/// Has each primary run a command on its share of the partitions.
pub(super) fn start_shares(
    worker: &mut Worker,
    call: &Invocation<'_>,
    shares: Vec<Vec<PartitionId>>,
    then: Then,
) -> Outcome {
    let Invocation { command, args, meta, reply_to } = *call;
    let share = |partitions| Request { partitions, ..meta.request(args) };
    let parts = Parts::Routed { command, requests: shares.into_iter().map(share).collect() };
    start_fan_out(worker, FanOut { parts, deadline: meta.deadline, then, reply_to, version: meta.version })
}

/// Runs a command on every node that is alive; at once if that is only this one.
pub(super) fn scatter_nodes(
    worker: &mut Worker,
    call: &Invocation<'_>,
    merge: Merge,
    out: &mut Vec<u8>,
) -> Outcome {
    let Invocation { args, meta, reply_to, .. } = *call;
    if let Run::Nodes { local, .. } = call.command.run
        && call.command.has(Properties::COUNTS_DISTINCT_NAMES)
    {
        // Each node keeps the names that the others' clients subscribe to.
        let mut host = worker.queues.host(&worker.env, None);
        host.counts_all_subscribers = true;
        local(&mut host, args, &mut Reply::new(out, meta.version));
        return Outcome::Ready;
    }
    let meta = Meta { scope: Scope::Node, ..*meta };
    if worker.env.routing.has_absent {
        worker.peers.note_missed_by_absent(&worker.env, &meta.request(args).into());
        worker.sender().announce_new_channels();
    }
    if !worker.env.routing.has_partners() {
        return run_here(worker, &Invocation { meta: &meta, ..*call }, &[], out).unwrap_or(Outcome::Ready);
    }
    let merge = match merge {
        Merge::Greatest(_) => Merge::Greatest(count_asked(args)),
        other => other,
    };
    let then = Then::MergeNodes { merge, is_publish: is_publish(call.command) };
    let parts = Parts::Nodes { nodes: all_nodes(&worker.env), message: meta.request(args).into() };
    start_fan_out(worker, FanOut { parts, deadline: meta.deadline, then, reply_to, version: meta.version })
}
