//! Fast-path reads of keys that this node has as an in-sync replica; see `execute::replica_reads`.

use crate::base::KeyLocation;
use crate::base::LookupCounts;
use crate::partition::CachedGuard;
use crate::worker::connection::order::Pending;
use crate::worker::execute::replica_reads::{ReplicaReader, handler};
use crate::worker::fast_path::batch::{BatchRunner, CommandResult};
use crate::worker::parse::{FEW_ARGS, ParsedBatch, Step};
use crate::worker::request::{Routes, allows_replica_reads};
use commands::{Args, Shortcut, fast_op};
use protocol::Reply;
use store::Wanted;

impl BatchRunner<'_> {
    /// Whether a command may go to the replica in this node's zone.
    #[inline(never)]
    pub(super) fn may_read_nearby(&self, step: &Step, location: &KeyLocation, pending: &Pending) -> bool {
        allows_replica_reads(self.env)
            && step.command.and_then(handler).is_some()
            && pending.admits_replica_read(location.locator.hash(), self.env.limits.has_strict_pipelines)
    }

    /// Answers a command on one key of a replica. `None` if it has to be forwarded.
    #[inline(never)]
    pub(super) fn read_replica(
        &mut self,
        reader: &mut ReplicaReader<'_>,
        batch: &ParsedBatch,
        step: &Step,
        input: &[u8],
        location: &KeyLocation,
        out: &mut Vec<u8>,
    ) -> Option<CommandResult> {
        let client = self.client;
        let is_strict = self.env.limits.has_strict_pipelines;
        if !allows_replica_reads(self.env) {
            return None;
        }
        if is_strict {
            reader.now = None;
        }
        let mut reply = Reply::new(out, self.version);
        let lookups = if step.shortcut == Shortcut::Get {
            let (key, _) = batch.key(step, input)?;
            let state = self.lock.switch_to(self.partition_locks, location.partition)?;
            reader.admits(state, client.db, key, location).then_some(())?;
            let is_hit =
                fast_op::get(&state.store, client, key, location.locator, &mut reply, &mut self.sharing);
            reader.note(client, location.partition, key, is_hit);
            LookupCounts::of(1, u64::from(is_hit))
        } else {
            let read = handler(step.command?)?;
            let mut room = [&[][..]; FEW_ARGS];
            let args = Args::new(batch.few_args(step, input, &mut room)?);
            let state = self.lock.switch_to(self.partition_locks, location.partition)?;
            reader.run(state, location, read, args, client, &mut reply)?
        };
        Some(self.answered(lookups))
    }

    /// Answers an MGET whose keys are all here, some as replicas, and all confirmed.
    #[inline(never)]
    pub(super) fn read_replicas(
        &mut self,
        reader: &mut ReplicaReader<'_>,
        batch: &ParsedBatch,
        step: &Step,
        input: &[u8],
        out: &mut Vec<u8>,
    ) -> Option<CommandResult> {
        let routing = &self.env.routing;
        let client = self.client;
        let locations = batch.locations(step);
        let is_held =
            |location: &KeyLocation| location.here || routing.followed(location.partition).is_some();
        if !locations.iter().all(is_held) || !allows_replica_reads(self.env) {
            return None;
        }
        let (argv, source) = batch.parsed(step, input)?;
        let mut routes: Routes = locations.iter().map(|location| routing.route(location.partition)).collect();
        routes.sort_unstable_by_key(|route| route.partition);
        routes.dedup();
        (self.lock, reader.now) = (CachedGuard::default(), None);
        let mut locked = self.partition_locks.lock(&routes)?;
        let mut are_readable = true;
        // No early exit: each replica asks for its lease.
        for (location, key) in locations.iter().zip(argv.from(source, 1)) {
            let state = locked.state(location.partition)?;
            are_readable &= match routing.own_primary_epoch(location.partition) {
                Some(epoch) => {
                    state.serves(epoch) && state.dirty_counter(client.db, location.locator.hash()) == 0
                }
                None => reader.admits(state, client.db, key, location),
            };
        }
        are_readable.then_some(())?;
        let mut reply = Reply::new(out, self.version);
        let mut hits = 0;
        reply.array(locations.len());
        for (location, key) in locations.iter().zip(argv.from(source, 1)) {
            let partition = &locked.state(location.partition).expect("it was there above").store;
            let wanted = Wanted { partition, key, hash: location.locator.hash() };
            let found = fast_op::get_many(std::iter::once(wanted), client, &mut reply);
            if !location.here {
                reader.note(client, location.partition, key, found > 0);
            }
            hits += found;
        }
        Some(self.answered(LookupCounts::of(locations.len(), hits)))
    }

    fn answered(&mut self, lookups: LookupCounts) -> CommandResult {
        self.lookups.hits += lookups.hits;
        self.lookups.misses += lookups.misses;
        self.commit.to_come.answered(false);
        CommandResult { waits: false, wrote: false, is_forwarded: false }
    }
}
