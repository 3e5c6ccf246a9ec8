//! SCAN over the whole cluster, partition by partition.
//!
//! One call examines about `COUNT` keys. If that takes several primaries, all are asked at once, each for its
//! share of the next partitions; results are used up to the first unfinished partition.

use crate::base::{Owner, ScanPlan};
use crate::partition::CachedGuard;
use crate::shared::Destination;
use crate::wire::Scope;
use crate::worker::Worker;
use crate::worker::env::Env;
use crate::worker::fan_out::then::Then;
use crate::worker::request::{Invocation, Meta, Outcome, refuse};
use crate::worker::route::attempt_routed;
use crate::worker::route::redirect::answers_as_shard;
use crate::worker::route::scatter::start_shares;
use commands::generic::scan;
use protocol::Reply;
use std::sync::Arc;
use stdx::PartitionId;
use store::Partition;

/// How many of its own partitions a node samples to estimate the number of keys in the others.
const SAMPLED_MAX: usize = 64;
/// A partition needing this many calls is scanned alone: a short last page costs less than planning for more.
const STEPS_ALONE_MIN: u64 = 4;

pub(super) fn attempt_scan(worker: &mut Worker, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
    let Invocation { args, meta, reply_to, .. } = *call;
    let count = worker.env.routing.partitions();
    let request = match scan::parse_scan(call.command, args, worker.env.routing.layout(), meta.db) {
        Ok(request) => request,
        Err(text) => return Some(refuse(&text, meta, out)),
    };
    if count == 0 {
        return None;
    }
    if meta.scope == Scope::Partitions && matches!(reply_to.owner, Owner::FanOut(_)) {
        // A share that returned unexecuted may span primaries by now: scan the first primary's part.
        let primary = meta.partitions.first().and_then(|id| worker.env.routing.primary(*id))?;
        let is_theirs = |id: &PartitionId| worker.env.routing.primary(*id) == Some(primary);
        let partitions: Vec<_> = meta.partitions.iter().copied().take_while(is_theirs).collect();
        return attempt_routed(
            worker,
            &Invocation { meta: &Meta { partitions: &partitions, ..*meta }, ..*call },
            out,
        );
    }
    let next = next_partitions(&worker.env, &request, meta.db, answers_as_shard(worker, reply_to));
    if next.is_empty() {
        request.form.reply(0, &[], &mut Reply::new(out, meta.version));
        return Some(Outcome::Ready);
    }
    let meta = Meta { scope: Scope::Partitions, partitions: &next, ..*meta };
    if worker.env.routing.destination(&next) != Destination::Split {
        return attempt_routed(worker, &Invocation { meta: &meta, ..*call }, out);
    }
    let shares = worker.env.routing.shares_of(&next)?;
    let end = |partitions: &Vec<PartitionId>| partitions.last().copied().unwrap_or_default();
    let plan = ScanPlan {
        lasts: shares.iter().map(end).collect(),
        next: scan::cursor_after(end(&next), 0, count),
        partitions: count,
        stores: Arc::clone(worker.env.routing.map.stores()),
        form: request.form,
    };
    Some(start_shares(worker, &Invocation { meta: &meta, ..*call }, shares, Then::Scan(plan)))
}

/// The partitions from the cursor on that hold about COUNT keys, estimated from this node's own. A
/// cluster-aware client asks each node for its own partitions, except with CLUSTERSCAN.
fn next_partitions(env: &Env, request: &scan::ScanRequest, db: u8, is_shard: bool) -> Vec<PartitionId> {
    let is_shard = is_shard && request.tag.is_none();
    let first = scan::split_cursor(request.cursor).0;
    let wanted = request.count;
    if let Some(home) = env.routing.layout().home(db) {
        let asks_each_node = is_shard && !matches!(request.form, scan::CursorForm::Tagged { .. });
        let is_left_out = first.0 > 0 || (asks_each_node && env.routing.own_primary_epoch(home).is_none());
        return if is_left_out { Vec::new() } else { vec![home] };
    }
    let all = (first.0..env.routing.partitions()).map(PartitionId);
    if request.form.slot().is_some() {
        return all.take(1).collect();
    }
    if is_shard && !matches!(request.form, scan::CursorForm::Tagged { .. }) {
        return all.filter(|id| env.routing.own_primary_epoch(*id).is_some()).collect();
    }
    let mut lock = CachedGuard::default();
    let mut keys = 0;
    let mut looked_at = 0;
    let len = |store: &Partition| request.tag.as_ref().map_or(store.len(db), |tag| store.tag_len(db, tag));
    let is_own = |id: &PartitionId| env.routing.own_primary_epoch(*id).is_some();
    if is_own(&first)
        && lock
            .try_switch_to(&env.partition_locks, first)
            .is_some_and(|state| len(&state.store) / STEPS_ALONE_MIN >= wanted as u64)
    {
        return vec![first];
    }
    for id in (0..env.routing.partitions()).map(PartitionId).filter(is_own).take(SAMPLED_MAX) {
        if let Some(state) = lock.try_switch_to(&env.partition_locks, id) {
            (keys, looked_at) = (keys + len(&state.store), looked_at + 1);
        }
    }
    let enough = (wanted as u64 * looked_at).div_ceil(keys.max(1)).max(1);
    let primary = env.routing.primary(first);
    let alike = all.clone().take_while(|id| env.routing.primary(*id) == primary).count();
    // More of the same primary cost little if they are not needed.
    all.take(alike.max(enough as usize)).collect()
}
