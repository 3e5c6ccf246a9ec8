//! TAG.INVALIDATE and DELPREFIX outside transactions: they pass over the partitions, and lock no keys.
//!
//! In a *pass*, every primary runs the command in those of its partitions that can take it now, and names the
//! others. Each of those then gets a request of its own, which waits for locks and handovers like any
//! command.
//!
//! During a pass, old data may get from a partition that is still to come to one that is done: by a RENAME,
//! or in a value that a client computes from it. So passes are repeated until no partition has seen a write
//! of such a key between two of them ([`store::Partition::probe`]). No such key existed anywhere when the
//! last pass began, and that pass has voided all earlier cache leases. If writes keep coming, a transaction
//! ends it. Usually two passes do, because such writes and leases wait between the first and the second
//! ([`crate::partition::running_invalidations`]).
//!
//! A primary answers with an array of little-endian numbers: two bytes for each partition that it has left
//! out, and eight for a digest of the others' probes.

use super::Then;
use super::finish::is_half_done;
use crate::base::{Delivery, IN_DOUBT, ReplyTo};
use crate::execute::Executed;
use crate::partition::Refusal;
use crate::partition::running_invalidations::Target;
use crate::wire::{Request, Route, Scope};
use crate::worker::{Hints, Invocation, LocalRunner, Meta, Outcome, Worker, meta_of};
use cluster::FeatureLevel;
use commands::table::PartitionFn;
use commands::{Args, Command, Gather, Merge};
use protocol::{Reply, Value};
use std::sync::Arc;
use stdx::hash::mix64;
use stdx::{Mono, PartitionId, Random};

/// Passes before it resorts to a transaction.
const PASSES_MAX: u32 = 4;

/// An invalidation whose parts are in flight.
pub(crate) struct Invalidating {
    command: &'static Command,
    request: Request,
    deadline: Mono,
    progress: Progress,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Progress {
    /// Passes that are complete.
    passes: u32,
    /// The sum of the digests of the last of them.
    former: Option<u64>,
    /// That of the current pass so far.
    digest: u64,
}

impl Worker {
    /// Starts the first pass; `None` if there is no map yet.
    pub(crate) fn begin_invalidation(&mut self, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
        if self.env.routing.partitions() == 0 {
            return None;
        }
        if self.env.limits.replicas_min > 0 {
            // Only a transaction can be refused as a whole.
            return Some(self.transaction_runner().begin_transaction(call, Hints::default(), out));
        }
        self.start_pass(call, Progress::default());
        // A later write of the connection must not be hit by a later pass.
        Some(Outcome::Deferred)
    }

    fn start_pass(&mut self, call: &Invocation<'_>, progress: Progress) {
        let routing = &self.env.routing;
        let partitions = routing.layout().home(call.meta.db).map_or_else(|| routing.all(), |home| vec![home]);
        // While a partition has no primary, they wait as one share, which is split when it is retried.
        let shares = self.env.shares_of(&partitions).unwrap_or_else(|| vec![partitions]);
        self.send_invalidation(call, shares, progress);
    }

    fn send_invalidation(
        &mut self,
        call: &Invocation<'_>,
        shares: Vec<Vec<PartitionId>>,
        progress: Progress,
    ) {
        let Invocation { command, args, meta, .. } = *call;
        let state = Invalidating { command, request: meta.request(args), deadline: meta.deadline, progress };
        let routing = &self.env.routing;
        let holds_writes = progress.passes == 0
            && routing.layout().width(meta.db) > 1
            && routing.map.feature_level() >= FeatureLevel::V0_2;
        let meta = Meta { scope: if holds_writes { Scope::FirstPass } else { Scope::Partitions }, ..*meta };
        self.start_shares(&Invocation { meta: &meta, ..*call }, shares, Then::Invalidation(Box::new(state)));
    }

    /// All parts in flight have answered.
    pub(super) fn invalidation_answered(
        &mut self,
        state: &Invalidating,
        reply_to: ReplyTo,
        parts: &[Vec<u8>],
    ) {
        let mut left = Vec::new();
        let mut progress = state.progress;
        for part in parts {
            let Ok(Some((Value::Array(numbers), _))) = protocol::decode(part) else {
                // Once any partition is done, "not executed" would be wrong.
                let error =
                    if progress != Progress::default() || is_half_done(parts) { IN_DOUBT } else { part };
                return self.queues.deliveries.push_back((reply_to, Delivery::Bytes(error.to_vec())));
            };
            for number in numbers.iter().filter_map(Value::as_bytes) {
                if let Ok(partition) = number.try_into() {
                    left.push(vec![PartitionId(u16::from_le_bytes(partition))]);
                } else if let Ok(digest) = number.try_into() {
                    progress.digest = progress.digest.wrapping_add(u64::from_le_bytes(digest));
                }
            }
        }
        let argv: Vec<&[u8]> = state.request.argv.iter().collect();
        let meta = meta_of(&state.request, state.deadline);
        let call = Invocation { command: state.command, args: Args::new(&argv), meta: &meta, reply_to };
        if !left.is_empty() {
            return self.send_invalidation(&call, left, progress);
        }
        let next = Progress { passes: progress.passes + 1, former: Some(progress.digest), digest: 0 };
        let mut out = Vec::new();
        // Equal digests: no such key was written between the two passes. One partition needs one pass.
        if progress.former == next.former || self.env.routing.layout().width(meta.db) == 1 {
            Reply::new(&mut out, meta.version).ok();
        } else if next.passes < PASSES_MAX {
            return self.start_pass(&call, next);
        } else if self.transaction_runner().begin_transaction(&call, Hints::default(), &mut out)
            != Outcome::Ready
        {
            return;
        }
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(out)));
    }
}

impl LocalRunner<'_> {
    /// Runs this primary's share. A share of one partition is refused rather than left out, so that it waits.
    pub(crate) fn run_invalidation(
        &mut self,
        call: &Invocation<'_>,
        local: PartitionFn,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Executed, Refusal> {
        let Invocation { command, args, meta, reply_to } = *call;
        let target = Arc::new(Target::of(meta.db, command, args));
        let mut gather = Gather::new(Random::seeded(0));
        let mut total = Executed::default();
        let mut digest = 0u64;
        self.executor(meta, reply_to, |executor| {
            executor.check(routes)?;
            for route in routes {
                let done = match executor.invalidate(local, args, &target, *route, &mut gather) {
                    Ok(done) => done,
                    Err(refusal) if routes.len() == 1 => return Err(refusal),
                    Err(_) => {
                        gather.items.push(route.partition.0.to_le_bytes().to_vec());
                        continue;
                    }
                };
                if done.wrote {
                    executor.shared.eviction.note_reclaimable(route.partition);
                }
                total.lease_lost |= done.lease_lost;
                total.wrote |= done.wrote;
                total.gates += done.gates;
                // The versions of two primaries cannot be compared.
                let primary = mix64(route.primary_epoch.0 << u16::BITS | u64::from(route.partition.0));
                digest =
                    digest.wrapping_add(mix64(primary ^ std::mem::take(&mut gather.sum).cast_unsigned()));
            }
            Ok(())
        })?;
        gather.items.push(digest.to_le_bytes().to_vec());
        gather.finish(Merge::Concat, &mut Reply::new(out, meta.version));
        Ok(total)
    }
}
