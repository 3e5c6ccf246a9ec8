//! TAG.INVALIDATE and DELPREFIX outside transactions: they visit each partition once, and lock no keys.
//!
//! 1. Every primary runs the command in those of its partitions that can take it now, and names the others.
//! 2. Each of those gets a request of its own, which waits for locks and handovers like any command.
//! 3. A value may meanwhile have moved from a partition that was still to come to one that was done. If any
//!    partition has exported one since the start, the command runs again, as a transaction over all of them.
//!
//! A primary answers with an array of little-endian numbers: two bytes for each partition that it has left
//! out, and eight for the microseconds in which the others have exported nothing.

use super::scatter_gather::{Kind, half_done};
use crate::base::transaction_id::Mode;
use crate::base::{Delivery, IN_DOUBT, ReplyTo};
use crate::execute::Executed;
use crate::partition::Refusal;
use crate::wire::{Request, Route, Scope};
use crate::worker::{Hints, Invocation, LocalRunner, Meta, Outcome, Worker, meta_of};
use commands::table::{PartitionFn, Permission};
use commands::{Args, Command, Gather, Merge};
use protocol::{Reply, Value};
use std::time::Duration;
use stdx::{Mono, PartitionId, Random};

/// The clocks of two nodes differ in their rates by less than one part in this many.
const DRIFT_SHARE: u32 = 10;

/// An invalidation whose parts are in flight.
pub(crate) struct Invalidating {
    command: &'static Command,
    request: Request,
    began: Mono,
    deadline: Mono,
    /// The least that an earlier round has reported, if there was one.
    unexported_for: Option<Duration>,
}

impl Worker {
    /// Sends every primary its share; `None` if a partition has no primary.
    pub(crate) fn begin_invalidation(
        &mut self,
        call: &Invocation<'_>,
        partitions: &[PartitionId],
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let shares = self.env.shares_of(partitions).filter(|shares| !shares.is_empty())?;
        if self.env.limits.replicas_min > 0 {
            // Only a transaction can be refused as a whole.
            return Some(self.transaction_runner().begin_transaction(call, Hints::default(), out));
        }
        let invalidating = Invalidating {
            command: call.command,
            request: call.meta.request(call.args),
            began: self.env.now,
            deadline: call.meta.deadline,
            unexported_for: None,
        };
        self.start_invalidation_round(call, shares, invalidating);
        // A later write of the connection must not be hit by a later round.
        Some(Outcome::Deferred)
    }

    fn start_invalidation_round(
        &mut self,
        call: &Invocation<'_>,
        shares: Vec<Vec<PartitionId>>,
        invalidating: Invalidating,
    ) {
        let meta = Meta { scope: Scope::Partitions, ..*call.meta };
        self.start_shares(
            &Invocation { meta: &meta, ..*call },
            shares,
            Kind::Invalidation(Box::new(invalidating)),
        );
    }

    /// All parts of a round have answered.
    pub(super) fn invalidation_answered(
        &mut self,
        state: &Invalidating,
        reply_to: ReplyTo,
        parts: &[Vec<u8>],
    ) {
        let (mut left, mut unexported_for) = (Vec::new(), state.unexported_for.unwrap_or(Duration::MAX));
        for part in parts {
            let Ok(Some((Value::Array(numbers), _))) = protocol::decode(part) else {
                let error = if state.unexported_for.is_some() || half_done(parts) { IN_DOUBT } else { part };
                return self.queues.deliveries.push_back((reply_to, Delivery::Bytes(error.to_vec())));
            };
            for number in numbers.iter().filter_map(Value::as_bytes) {
                if let Ok(partition) = number.try_into() {
                    left.push(vec![PartitionId(u16::from_le_bytes(partition))]);
                } else {
                    let micros = number.try_into().map_or(0, u64::from_le_bytes);
                    unexported_for = unexported_for.min(Duration::from_micros(micros));
                }
            }
        }
        let argv: Vec<&[u8]> = state.request.argv.iter().collect();
        let meta = meta_of(&state.request, state.deadline);
        let call = Invocation { command: state.command, args: Args::new(&argv), meta: &meta, reply_to };
        if !left.is_empty() {
            let (request, unexported_for) = (state.request.clone(), Some(unexported_for));
            return self.start_invalidation_round(
                &call,
                left,
                Invalidating { request, unexported_for, ..*state },
            );
        }
        let (took, mut out) = (self.env.shared.clock.mono().since(state.began), Vec::new());
        if unexported_for > took + took / DRIFT_SHARE {
            Reply::new(&mut out, meta.version).ok();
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
        let only_tagged = command.permission != Permission::Prefix;
        let (mut gather, mut total) = (Gather::new(Random::seeded(0)), Executed::default());
        let mut unexported_for = Duration::MAX;
        self.executor(meta, reply_to, |executor| {
            executor.check(routes)?;
            for route in routes {
                let done = match executor.partition(local, args, (*route, Mode::Exclusive), &mut gather) {
                    Ok(done) => done,
                    Err(refusal) if routes.len() == 1 => return Err(refusal),
                    Err(_) => {
                        gather.items.push(route.partition.0.to_le_bytes().to_vec());
                        continue;
                    }
                };
                total.lease_lost |= done.lease_lost;
                total.wrote |= done.wrote;
                total.gates += done.gates;
                if let Some(cell) = executor.cells.get(route.partition) {
                    let mut state = cell.state.lock();
                    let own = state.unexported_for(only_tagged, executor.shared.clock.mono());
                    unexported_for = unexported_for.min(own);
                }
            }
            Ok(())
        })?;
        gather
            .items
            .push(u64::try_from(unexported_for.as_micros()).unwrap_or(u64::MAX).to_le_bytes().to_vec());
        gather.finish(Merge::Concat, &mut Reply::new(out, meta.version));
        Ok(total)
    }
}
