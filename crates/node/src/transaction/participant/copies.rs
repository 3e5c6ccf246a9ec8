//! Runs a command on this node's keys together with copies of the keys that other nodes hold.

use crate::execute::{Executor, access};
use crate::partition::LockedState;
use crate::transaction::{Operation, Scratch, operands};
use commands::server::standby::BEFORE_ALL_EXPIRY;
use commands::{Access, Args, Command, ReadCtx, Run};
use protocol::Reply;
use std::collections::BTreeMap;
use stdx::PartitionId;
use store::Partition;

/// Copies a key for another node. With a fourth word it also copies one that has expired.
pub(super) fn fetch(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if args.len() > 3 {
        ctx.now = BEFORE_ALL_EXPIRY;
    }
    commands::cross_shard::fetch(ctx, args, reply);
}

/// A command some of whose keys were fetched from other nodes.
#[derive(Clone, Copy)]
pub(super) struct CallWithCopies<'a> {
    pub(super) command: &'a Command,
    pub(super) run: &'a Run,
    pub(super) args: Args<'a>,
    pub(super) version: protocol::Version,
    /// Those keys, as effects.
    pub(super) copies: &'a [u8],
    /// Their partitions.
    pub(super) foreign: &'a [PartitionId],
}

impl Executor<'_> {
    /// Under the locks of a read: on a standby, one that serves a write of the source also sees expired keys.
    #[inline]
    pub(super) fn reveal_expired_for(&mut self, operation: Operation) {
        // Only the reads that a write makes count neither as hits nor as misses.
        if operation.is_uncounted && self.routing.site.has_synced {
            self.wall = BEFORE_ALL_EXPIRY;
        }
    }

    /// Appends the reply and the effects on the copies to `out`; `None` if the copies are corrupt.
    /// `imported` has those that came in parts, and gets all in the end.
    pub(super) fn run_with_copies(
        &mut self,
        call: CallWithCopies<'_>,
        states: &mut [LockedState<'_>],
        imported: &mut BTreeMap<PartitionId, Partition>,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        let CallWithCopies { command, run, args, version, copies, foreign } = call;
        let mut scratches = Scratch::filled(
            foreign.iter().map(|id| {
                (*id, imported.remove(id).unwrap_or_else(|| Partition::new(self.shared.node.hash_seed())))
            }),
            copies,
            |key| self.layout.partition_of(self.db, key),
            self.wall,
        )?;
        scratches.iter_mut().for_each(|scratch| scratch.set_default_ttls(&self.routing.map));
        // Own keys that have expired were removed under their locks, so an earlier time does not show them.
        let now = scratches.iter().fold(self.wall, |now, scratch| scratch.time_before_expiry(now));
        let wall = std::mem::replace(&mut self.wall, now);
        let own = states.iter_mut().map(|(id, state)| access(*id, state, true));
        let mut all: Vec<Access<'_>> = own.chain(scratches.iter_mut().map(Scratch::access)).collect();
        all.sort_by_key(|access| access.id);
        self.run(command, run, &mut all, &[], args, &mut Reply::new(out, version));
        self.wall = wall;
        if self.routing.orders_time() {
            scratches.iter_mut().for_each(|scratch| scratch.mark_default_deadlines(now));
        }
        operands::append_effects(&scratches, out);
        imported.extend(scratches.into_iter().map(|scratch| (scratch.id, scratch.store)));
        Some(())
    }
}
