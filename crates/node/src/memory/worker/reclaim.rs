//! Freeing invalidated keys ahead of active expiry, so that no live key is evicted in their place.

use crate::memory::partition::data_meter::Pool;
use crate::partition::mutexes::PartitionHandle;
use crate::shared::Room;
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use commands::events::Event;
use std::time::Duration;

/// Keys in one step. It also bounds the search for a rare prefix, which is given up after one in vain.
const STEP_KEYS: usize = 16;

/// Removes invalidated keys until a store or the node is down to a size, or there are none. Returns how
/// many it removed if `patience` ran out first.
pub(super) fn reclaim(env: &Env, queues: &mut Queues, aim: (Pool, u64), patience: Duration) -> Option<u64> {
    let mut count = 0;
    let mut until = None;
    while let Some(id) = env.memory.eviction.next_to_reclaim()
        && env.memory.eviction.room_in(aim.0, aim.1) == Room::None
        && env.node.may_serve(env.now)
    {
        let removed = env.partition_locks.get(id).map_or(0, |handle| reclaim_in(env, queues, handle, aim.0));
        if removed == 0 {
            env.memory.eviction.note_reclaimed(id);
            continue;
        }
        count += removed;
        let time = env.node.clock.mono();
        if time >= *until.get_or_insert(time + patience) {
            return Some(count);
        }
    }
    None
}

/// One step in one partition; returns by how many keys that has relieved the pool.
fn reclaim_in(env: &Env, queues: &mut Queues, handle: PartitionHandle<'_>, pool: Pool) -> u64 {
    let mut state = handle.state.lock();
    if state.primary().is_none() || state.is_handing_over || !state.store.has_invalidations() {
        return 0;
    }
    let swept = state.sweep(STEP_KEYS, true, env.wall);
    let len = |store: &store::Partition| match pool {
        Pool::Store(db) => store.len(db),
        Pool::Node | Pool::Replicated => store.len_all(),
    };
    let before = len(&state.store);
    let mut events = Vec::new();
    let mut notes = env.node.events.enabled().is_on().then_some(&mut events);
    if let Some(notes) = &mut notes {
        notes.extend(swept.stale.iter().map(|(db, key)| Event::expired(*db, key)));
    }
    state.expire(env.wall, env.now, swept.work, env.node.stats.of(env.index), notes);
    if state.has_peers() && !std::mem::replace(&mut state.is_replication_queued, true) {
        queues.to_replicate.push(handle.id);
    }
    let after = len(&state.store);
    let garbage = state.store.take_garbage();
    env.node.events.note(&mut events);
    drop(state);
    env.node.free(garbage);
    before.saturating_sub(after)
}
