//! SCAN over the whole cluster, partition by partition.
//!
//! One call examines about `COUNT` keys. If that takes several primaries, all are asked at once, each for its
//! share of the next partitions; results are used up to the first unfinished partition.

use super::Then;
use crate::base::{Owner, ScanPlan};
use crate::execute::Executed;
use crate::partition::{CachedGuard, Refusal};
use crate::shared::Destination;
use crate::wire::{Route, Scope};
use crate::worker::{Env, Invocation, LocalRunner, Meta, Outcome, Worker, refuse};
use commands::generic::scan;
use protocol::Reply;
use stdx::PartitionId;
use store::Partition;

/// How many of its own partitions a node samples to estimate the number of keys in the others.
const SAMPLED_MAX: usize = 64;
/// A partition needing this many calls is scanned alone: a short last page costs less than planning for more.
const STEPS_ALONE_MIN: u64 = 4;

impl Worker {
    pub(crate) fn attempt_scan(&mut self, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
        let Invocation { args, meta, reply_to, .. } = *call;
        let count = self.env.routing.partitions();
        let request = match scan::parse_scan(call.command, args, self.env.routing.layout().width(meta.db)) {
            Ok(request) => request,
            Err(text) => return Some(refuse(&text, meta, out)),
        };
        if count == 0 {
            return None;
        }
        if meta.scope == Scope::Partitions && matches!(reply_to.owner, Owner::FanOut(_)) {
            // A share that returned unexecuted may span primaries by now: scan the first primary's part.
            let primary = meta.partitions.first().and_then(|id| self.env.routing.primary(*id))?;
            let is_theirs = |id: &PartitionId| self.env.routing.primary(*id) == Some(primary);
            let partitions: Vec<_> = meta.partitions.iter().copied().take_while(is_theirs).collect();
            return self.attempt_routed(
                &Invocation { meta: &Meta { partitions: &partitions, ..*meta }, ..*call },
                out,
            );
        }
        let next = self.env.next_partitions(&request, meta.db, self.is_shard_for(reply_to));
        if next.is_empty() {
            request.form.reply(0, &[], &mut Reply::new(out, meta.version));
            return Some(Outcome::Ready);
        }
        let meta = Meta { scope: Scope::Partitions, partitions: &next, ..*meta };
        if self.env.routing.destination(&next) != Destination::Split {
            return self.attempt_routed(&Invocation { meta: &meta, ..*call }, out);
        }
        let shares = self.env.shares_of(&next)?;
        let end = |partitions: &Vec<PartitionId>| partitions.last().copied().unwrap_or_default();
        let plan = ScanPlan {
            lasts: shares.iter().map(end).collect(),
            next: scan::cursor_after(end(&next), 0, count),
            partitions: count,
            form: request.form,
        };
        Some(self.start_shares(&Invocation { meta: &meta, ..*call }, shares, Then::Scan(plan)))
    }
}

impl LocalRunner<'_> {
    pub(crate) fn run_scan(
        &mut self,
        call: &Invocation<'_>,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let Invocation { args, meta, reply_to, .. } = *call;
        let partitions = self.env.routing.layout().width(meta.db);
        let request = match scan::parse_scan(call.command, args, partitions) {
            Ok(request) => request,
            Err(text) => {
                Reply::new(out, meta.version).error(&text);
                return Ok(Executed::default());
            }
        };
        let (first, begin) = scan::split_cursor(request.cursor);
        let mut keys = Vec::new();
        let mut looked_at = 0;
        let mut cursor = 0;
        let mut total = Executed::default();
        for route in routes {
            let Some(rank) = self.env.routing.layout().rank(meta.db, route.partition) else { continue };
            let budget = request.count.saturating_sub(looked_at).max(1);
            let mut inner = if rank == first { begin } else { 0 };
            let done = match self.executor(meta, reply_to, |executor| {
                executor.read_partition(*route, &mut |context| {
                    inner = scan::scan_partition(context, &request, inner, budget, &mut looked_at, &mut keys);
                })
            }) {
                Ok(done) => done,
                Err(refusal) if total.gates == 0 => return Err(refusal),
                // The keys found so far already wait for commits; the client's next call gets the rest.
                Err(_) => break,
            };
            total.lease_lost |= done.lease_lost;
            total.gates += done.gates;
            cursor = scan::cursor_after(rank, inner, partitions);
            if inner != 0 || looked_at >= request.count {
                break;
            }
        }
        request.form.reply(cursor, &keys, &mut Reply::new(out, meta.version));
        Ok(total)
    }
}

impl Env {
    /// The partitions from the cursor on that hold about COUNT keys, estimated from this node's own. A
    /// cluster-aware client asks each node for its own partitions, except with CLUSTERSCAN.
    pub(super) fn next_partitions(
        &self,
        request: &scan::ScanRequest,

        db: u8,
        is_shard: bool,
    ) -> Vec<PartitionId> {
        let is_shard = is_shard && request.tag.is_none();
        let first = scan::split_cursor(request.cursor).0;
        let wanted = request.count;
        if let Some(home) = self.routing.layout().home(db) {
            let asks_each_node = is_shard && request.form == scan::CursorForm::Number;
            let is_left_out =
                first.0 > 0 || (asks_each_node && self.routing.own_primary_epoch(home).is_none());
            return if is_left_out { Vec::new() } else { vec![home] };
        }
        let all = (first.0..self.routing.partitions()).map(PartitionId);
        if request.form.slot().is_some() {
            return all.take(1).collect();
        }
        if is_shard && request.form == scan::CursorForm::Number {
            return all.filter(|id| self.routing.own_primary_epoch(*id).is_some()).collect();
        }
        let mut lock = CachedGuard::default();
        let mut keys = 0;
        let mut looked_at = 0;
        let len =
            |store: &Partition| request.tag.as_ref().map_or(store.len(db), |tag| store.tag_len(db, tag));
        let is_own = |id: &PartitionId| self.routing.own_primary_epoch(*id).is_some();
        if is_own(&first)
            && lock
                .try_switch_to(&self.partition_locks, first)
                .is_some_and(|state| len(&state.store) / STEPS_ALONE_MIN >= wanted as u64)
        {
            return vec![first];
        }
        for id in (0..self.routing.partitions()).map(PartitionId).filter(is_own).take(SAMPLED_MAX) {
            if let Some(state) = lock.try_switch_to(&self.partition_locks, id) {
                (keys, looked_at) = (keys + len(&state.store), looked_at + 1);
            }
        }
        let enough = (wanted as u64 * looked_at).div_ceil(keys.max(1)).max(1);
        let primary = self.routing.primary(first);
        let alike = all.clone().take_while(|id| self.routing.primary(*id) == primary).count();
        // More of the same primary cost little if they are not needed.
        all.take(alike.max(enough as usize)).collect()
    }
}
