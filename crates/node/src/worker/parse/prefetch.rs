//! Prefetches the keys of a batch, so that their cache misses overlap.

use crate::base::KeyLocation;
use crate::partition::CachedGuard;
use crate::worker::env::Env;
use crate::worker::parse::{ParsedBatch, Step};
use replication::Message;
use smallvec::SmallVec;
use std::borrow::Cow;
use stdx::PartitionId;
use store::Partition;

/// Most keys prefetched at once: a few cache lines each must fit the L1 cache.
const PREFETCH_KEYS_MAX: usize = 128;

/// Prefetches the keys of all steps but those that [do so themselves](Step::is_a_batch).
pub(super) fn prefetch_batch(
    env: &Env,
    ParsedBatch { steps, locations, collections, parsed_len, .. }: &mut ParsedBatch,
) {
    let mut from = 0;
    // An MGET has no shape.
    let steps = if *parsed_len == 0 { &[] } else { &steps[..] };
    for step in steps.iter().filter(|step| step.is_a_batch()) {
        prefetch_keys(env, &mut locations[from..step.locations.start as usize]);
        from = step.locations.end as usize;
    }
    prefetch_keys(env, &mut locations[from..]);
    collections.prefetch(&env.partition_locks, locations);
}

/// The prefetched key locations of a step that did not take the fast path.
pub(crate) fn prefetched_locations<'a>(
    env: &Env,
    batch: &'a ParsedBatch,
    step: &Step,
) -> Cow<'a, [KeyLocation]> {
    let mut locations = Cow::from(batch.locations(step));
    if step.is_a_batch() {
        prefetch_keys(env, locations.to_mut());
    }
    locations
}

/// Prefetches local keys into the CPU cache, first their table positions and then their entries, and
/// records where they were found.
pub(crate) fn prefetch_keys(env: &Env, locations: &mut [KeyLocation]) {
    if locations.is_empty() {
        return;
    }
    let is_read =
        |it: &KeyLocation| it.here || env.reads_replicas && env.routing.followed(it.partition).is_some();
    if let Some(states) = env.partition_locks.try_lock_all() {
        let store = |location: &KeyLocation| -> Option<&Partition> {
            let state = states.get(usize::from(location.partition.0)).filter(|_| is_read(location))?;
            Some(&state.store)
        };
        for location in locations.iter_mut() {
            if let Some(store) = store(location) {
                location.locator = store.prefetch_place(location.db, location.locator.hash());
            }
        }
        for location in locations.iter_mut() {
            if let Some(store) = store(location) {
                location.locator = store.prefetch_entry(location.db, location.locator);
            }
        }
        return;
    }
    let mut lock = CachedGuard::default();
    for location in locations.iter_mut().filter(|location| is_read(location)) {
        if let Some(state) = lock.try_switch_to(&env.partition_locks, location.partition) {
            location.locator = state.store.prefetch_place(location.db, location.locator.hash());
        }
    }
    for location in locations.iter_mut().filter(|location| is_read(location)) {
        if let Some(state) = lock.try_switch_to(&env.partition_locks, location.partition) {
            location.locator = state.store.prefetch_entry(location.db, location.locator);
        }
    }
}

/// Prefetches the keys of records, as for a pipeline; only speed depends on it.
pub(crate) fn prefetch_records(env: &Env, messages: &[(PartitionId, Message<'_>)]) {
    let mut places: SmallVec<KeyLocation, PREFETCH_KEYS_MAX> = SmallVec::new();
    for (partition, message) in messages {
        let Message::Records { records, .. } = message else { continue };
        for (_, effects) in records.iter() {
            if let Some(Ok(effect)) = effect::decode(effects).next()
                && let Some(key) = effect.key().filter(|_| places.len() < PREFETCH_KEYS_MAX)
            {
                let db = effect.db();
                let locator = env.node.hash(key).into();
                places.push(KeyLocation { db, partition: *partition, locator, here: true });
            }
        }
    }
    if places.len() > 1 {
        prefetch_keys(env, &mut places);
    }
}
