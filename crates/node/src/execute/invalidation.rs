//! One partition's share of an invalidation's pass, and the commands that wait between two passes.

use crate::execute::{Executed, Executor, access};
use crate::partition::running_invalidations::{KeyUse, Target};
use crate::partition::{ALL_KEYS, Blocker, LockedState, Refusal};
use crate::transaction::Conflict;
use crate::transaction::locks::Mode;
use crate::wire::{Route, Scope};
use commands::table::PartitionFn;
use commands::{Args, Command, Gather, WriteCtx};
use protocol::{Reply, Value};
use std::sync::Arc;
use stdx::PartitionId;
use stdx::hash::mix64;

/// What primaries say of a pass. On links it is an array of little-endian numbers, told apart by their lengths.
#[derive(Default)]
pub(crate) struct PassReport {
    /// The partitions that could not take it now.
    pub(crate) left_out: Vec<PartitionId>,
    /// Of the others' versions. The sum over a pass does not depend on how it was split.
    pub(crate) digest: u64,
    /// A search cannot rule out keys with the tags.
    pub(crate) has_found: bool,
}

impl PassReport {
    /// Adds a partition with its version, which every write of such a key changes.
    #[inline]
    pub(crate) fn add(&mut self, route: Route, version: u64) {
        // The versions of two primaries cannot be compared.
        let primary = mix64(route.primary_epoch.0 << u16::BITS | u64::from(route.partition.0));
        self.digest = self.digest.wrapping_add(mix64(primary ^ version));
    }

    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        reply.array(self.left_out.len() + 1 + usize::from(self.has_found));
        self.left_out.iter().for_each(|partition| reply.bulk(&partition.0.to_le_bytes()));
        reply.bulk(&self.digest.to_le_bytes());
        if self.has_found {
            reply.bulk(&[1]);
        }
    }

    /// Adds the reports in a reply; false if it is an error.
    pub(crate) fn merge(&mut self, reply: &[u8]) -> bool {
        let Ok(Some((Value::Array(numbers), _))) = protocol::decode(reply) else { return false };
        for number in numbers.iter().filter_map(Value::as_bytes) {
            if let Ok(partition) = number.try_into() {
                self.left_out.push(PartitionId(u16::from_le_bytes(partition)));
            } else if let Ok(digest) = number.try_into() {
                self.digest = self.digest.wrapping_add(u64::from_le_bytes(digest));
            } else {
                self.has_found = true;
            }
        }
        true
    }
}

impl Executor<'_> {
    /// Runs an invalidation in one partition.
    pub(crate) fn invalidate(
        &mut self,
        local: PartitionFn,
        args: Args<'_>,
        target: &Arc<Target>,
        route: Route,
        gather: &mut Gather,
    ) -> Result<Executed, Refusal> {
        let mut locked = self.lock(&[route])?;
        let mut states = locked.states(&[route]);
        self.admit(&[route], &states)?;
        let db = self.db;
        let wall = self.wall;
        if let [(id, state)] = &mut states[..] {
            self.check_lock(state, Some(db), ALL_KEYS, Mode::Exclusive)?;
            if state.has_reserved_key_of(target, self.reply_to.worker, wall) {
                return Err(Refusal::Locked(Blocker::Ending));
            }
            local(
                &mut WriteCtx::new(
                    db,
                    wall,
                    self.partition_locks.len(),
                    &mut [access(*id, state, self.encodes)],
                ),
                args,
                gather,
            );
            if self.scope == Scope::FirstPass {
                state.begin_invalidation(target, self.now);
            } else {
                state.end_invalidation(target, self.woken);
            }
        }
        let executed = self.close(&mut states, |_, state| state.dirty_counter_of_all(db));
        drop(states);
        Ok(self.finish(locked, executed))
    }

    /// A key for which the command has to wait until a running invalidation has made its second pass.
    pub(crate) fn key_being_invalidated(
        &self,
        states: &mut [LockedState<'_>],
        command: &Command,
        args: Args<'_>,
    ) -> Option<Conflict> {
        if states.iter().all(|(_, state)| state.running_invalidations.is_empty()) {
            return None;
        }
        command.key_positions(args).filter_map(|at| args.get(at)).find_map(|key| {
            let partition = self.layout.partition_of(self.db, key);
            let at = states.binary_search_by_key(&partition, |(id, _)| *id).ok()?;
            let state = &mut *states[at].1;
            let key_use = KeyUse { command, args, db: self.db, key };
            let takes_token = key_use.takes_token(&state.store, self.wall);
            let is_exposed = |target: &Target| key_use.is_exposed_to(target, takes_token);
            let is_held = state.running_invalidations.hold(is_exposed, self.reply_to.worker, self.now);
            is_held.then(|| Conflict { partition, db: None, key: state.store.hash(key) })
        })
    }
}
