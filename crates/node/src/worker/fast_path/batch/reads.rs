//! Fast-path reads that never wait: consecutive GETs, and MGET.
//!
//! These functions are never inlined: their loops are so short that one register makes a difference.

use crate::base::KeyLocation;
use crate::partition::{CachedGuard, State};
use crate::shared::Routing;
use crate::shared::shortcuts::BATCHED_BYTES_MAX;
use crate::worker::fast_path::batch::{BatchRunner, CommandResult};
use crate::worker::parse::{ParsedBatch, Step};
use commands::fast_op::Client;
use commands::{Shortcut, fast_op};
use protocol::Reply;
use store::Wanted;

impl BatchRunner<'_> {
    /// Runs the leading GETs of `steps` while they see committed strings or missing keys; returns how many.
    ///
    /// A version of [`BatchRunner::get_or_set`] reduced to this case.
    #[inline(never)]
    pub(crate) fn get_run(
        &mut self,
        routing: &Routing,
        batch: &ParsedBatch,
        steps: &[Step],
        input: &[u8],
        out: &mut Vec<u8>,
    ) -> usize {
        let mut ran = 0;
        for step in steps.iter().take_while(|step| step.shortcut == Shortcut::Get) {
            let Some((key, location)) = batch.key(step, input) else { break };
            let primary_epoch = routing.own_primary_epoch(location.partition);
            let state = self
                .lock
                .switch_to(self.partition_locks, location.partition)
                .filter(|state| state.is_open_to_reads(primary_epoch));
            let Some(state) = state else { break };
            let start = out.len();
            let mut reply = Reply::new(out, self.version);
            let hit =
                fast_op::get(&state.store, self.client, key, location.locator, &mut reply, &mut self.sharing);
            if out.get(start) == Some(&b'-') || !hit && is_due(state, self.client, key, location) {
                out.truncate(start);
                break;
            }
            self.lookups.hits += u64::from(hit);
            self.lookups.misses += u64::from(!hit);
            self.commit.to_come.answered(false);
            ran += 1;
            if out.len() - start > BATCHED_BYTES_MAX {
                break;
            }
        }
        ran
    }

    /// Runs an MGET whose keys are all local and committed, unless another thread holds one of their locks.
    #[inline(never)]
    pub(crate) fn get_many(
        &mut self,
        routing: &Routing,
        batch: &ParsedBatch,
        step: &Step,
        input: &[u8],
        out: &mut Vec<u8>,
    ) -> Option<CommandResult> {
        let locations = batch.locations(step);
        if !locations.iter().all(|location| location.here) {
            return None;
        }
        let (argv, source) = batch.parsed(step, input)?;
        let start = out.len();
        let mut reply = Reply::new(out, self.version);
        let hits = if let Some(states) = self.lock.all(self.partition_locks) {
            let states = locations.iter().map_while(|location| states.get(usize::from(location.partition.0)));
            reply_values(routing, self.client, locations, states.zip(argv.from(source, 1)), &mut reply)
        } else {
            self.lock = CachedGuard::default();
            let locked =
                self.partition_locks.try_lock_each(locations.iter().map(|location| location.partition))?;
            reply_values(
                routing,
                self.client,
                locations,
                locked.states().zip(argv.from(source, 1)),
                &mut reply,
            )
        };
        let Some(hits) = hits else {
            // The client has not seen the partial reply.
            out.truncate(start);
            return None;
        };
        self.lookups.hits += hits;
        self.lookups.misses += locations.len() as u64 - hits;
        self.commit.to_come.answered(false);
        Some(CommandResult { waits: false, wrote: false, is_forwarded: false })
    }
}

/// Whether a key has to be removed before a command may find it missing (`execute::expiry`).
#[inline(always)]
pub(super) fn is_due(state: &State, client: Client, key: &[u8], location: &KeyLocation) -> bool {
    state.store.due_since(client.db, key, location.locator, client.now).is_some()
}

/// Replies with the values of `keys`, each given with its location and partition state; returns the number of
/// hits. `None`, with the reply unfinished, if one of them cannot be read at once.
#[inline(always)]
fn reply_values<'p>(
    routing: &Routing,
    client: Client,
    locations: &[KeyLocation],
    keys: impl Iterator<Item = (&'p State, &'p [u8])>,
    reply: &mut Reply<'_>,
) -> Option<u64> {
    let mut open = 0;
    let wanted = locations.iter().zip(keys).map_while(|(location, (state, key))| {
        let is_open = state.is_open_to_reads(routing.own_primary_epoch(location.partition));
        (is_open && !is_due(state, client, key, location)).then(|| {
            open += 1;
            Wanted { partition: &state.store, key, hash: location.locator.hash() }
        })
    });
    reply.array(locations.len());
    let hits = fast_op::get_many(wanted, client, reply);
    (open == locations.len()).then_some(hits)
}
