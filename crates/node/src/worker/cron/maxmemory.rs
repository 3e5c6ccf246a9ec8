//! Enforcing `maxmemory`: before commands that need memory, and between turns.

use crate::base::{Counter, SlabId};
use crate::partition::data_meter::Pool;
use crate::shared::{LARGE_BYTES, Mail, Room};
use crate::wire::memory_budget::Message;
use crate::worker::{Env, Eviction, PeerLinks, Queues};
use commands::table::Stores;
use commands::{Args, Command, Flags};
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::NodeId;

/// How long a command waits for eviction while data far exceeds the limit.
pub(super) const EVICTING_MAX: Duration = Duration::from_millis(5);
/// A command with a large value waits `EVICTING_MAX` for each this many bytes of it.
const EVICTING_BYTES: u64 = 1024 * 1024;

/// How long a command waits for eviction for a value of this size.
fn patience_for(bytes: u64) -> Duration {
    EVICTING_MAX * u32::try_from(bytes.div_ceil(EVICTING_BYTES)).unwrap_or(u32::MAX)
}

impl Env {
    /// Reads the directives that may change while the server runs.
    pub(crate) fn refresh_limits(&mut self) {
        self.limits_version = self.shared.limits_version.load(Ordering::Acquire);
        self.limits = self.shared.reload_limits();
        self.shared.set_eviction_policy(self.limits.eviction);
        self.shared.set_memory_limits(&self.limits);
    }

    /// Whether this worker must register keys with the evictor between turns. Only one worker does.
    pub(crate) fn registers_keys(&self) -> bool {
        self.index == 0 && self.shared.eviction.is_enrolling()
    }

    /// Evicts until a store or the node is down to a size, and returns how many keys that took.
    pub(super) fn evict(&self, queues: &mut Queues, aim: (Pool, u64), patience: Duration) -> (Room, u64) {
        if let Some(count) = self.reclaim(queues, aim, patience) {
            return (Room::Enough, count);
        }
        let mut count = 0;
        let (pool, limit) = aim;
        let room = self.shared.make_room(pool, limit, self.now, patience, &mut |db, to_replicate| {
            count += 1;
            self.shared.stats.of(self.index).add_in(db, Counter::Evicted, 1);
            queues.to_replicate.extend(to_replicate);
        });
        (room, count)
    }

    fn bytes_of_key(&self, db: u8, key: &[u8]) -> u64 {
        let Some(handle) = self.partition_locks.get(self.routing.layout().partition_of(db, key)) else {
            return 0;
        };
        let store = &handle.state.lock().store;
        store.peek(db, key, store.hash(key), self.wall).map_or(0, |entry| entry.memory_bytes())
    }
}

impl PeerLinks {
    /// Asks the replicas how much memory this node may use. One worker is enough for that.
    pub(crate) fn ask_for_memory_budget(&mut self, env: &Env, queues: &mut Queues) {
        if env.index != 0 {
            return;
        }
        let evicts = env.limits.memory_bytes_max > 0 && env.shared.eviction.evicts();
        let peers: Vec<(NodeId, SlabId)> = self.outbound().iter().map(|(node, key)| (*node, *key)).collect();
        for (node, key) in peers {
            let Some(link) = self.link_mut(key) else { continue };
            if !evicts || !env.routing.followers.contains(&node) {
                link.allowed_bytes = u64::MAX;
            } else if link.outbox.starved.is_empty() {
                // On a full link it would overtake records.
                Message::Uses(env.shared.memory_kept()).encode(&mut link.output);
                self.queue_link_flush(queues, key);
            }
        }
        self.keep_to_memory_budget(env);
    }

    /// Notifies the nodes that replicate from this one that it wants to shut down.
    pub(crate) fn ask_for_copies(&mut self, env: &Env, queues: &mut Queues) {
        let keys: Vec<SlabId> = env.routing.followers.iter().filter_map(|node| self.link_to(*node)).collect();
        for key in keys {
            if let Some(link) = self.link_mut(key) {
                Message::WantsToStop.encode(&mut link.output);
            }
            self.queue_link_flush(queues, key);
        }
    }

    /// Handles another node's message about memory.
    pub(crate) fn take_memory_budget(&mut self, env: &Env, link_id: SlabId, message: Message) {
        let Some(link) = self.link_mut(link_id) else { return };
        match message {
            Message::Uses(bytes) => {
                if let Some(allowed) = env.shared.memory_budget(bytes, &env.limits) {
                    Message::MayUse(allowed).encode(&mut link.output);
                }
            }
            Message::WantsToStop => {
                (0..env.shared.config.workers).for_each(|worker| env.shared.post(worker, Mail::TakeCopies));
            }
            Message::MayUse(bytes) => {
                link.allowed_bytes = bytes;
                self.keep_to_memory_budget(env);
            }
        }
    }

    fn keep_to_memory_budget(&self, env: &Env) {
        let links = self.outbound().values().filter_map(|key| self.link(*key));
        let allowed = match links.map(|link| link.allowed_bytes).min() {
            Some(least) if least < env.limits.memory_bytes_max => {
                let Some(floor) = env.shared.memory_at_reserve(&env.limits) else { return };
                least.max(floor)
            }
            _ => u64::MAX,
        };
        env.shared.eviction.allowed_bytes.store(allowed, Ordering::Relaxed);
    }
}

impl Eviction {
    /// Whether memory is full and eviction cannot free any.
    pub(crate) fn is_out_of_memory(&mut self, env: &Env, queues: &mut Queues) -> bool {
        match self.make_room(env, queues, EVICTING_MAX) {
            Room::Enough => false,
            Room::Soon => {
                // Otherwise writes could outrun the lazy-free thread.
                env.shared.platform.yield_to_freeing();
                false
            }
            Room::None => {
                // Before replying OOM, check whether CONFIG SET changed limit or policy since the last tick.
                let limits = env.shared.platform.limits();
                env.shared.set_eviction_policy(limits.eviction);
                env.shared.set_memory_limits(&limits);
                env.shared.count_exactly();
                self.make_room_for(env, queues, 0, limits.memory_bytes_max, EVICTING_MAX) == Room::None
            }
        }
    }

    /// Whether the next few commands may run without individual checks of data and transit memory.
    #[inline]
    pub(crate) fn has_room(&mut self, env: &mut Env, queues: &mut Queues) -> bool {
        !env.limits.has_budget()
            || (self.make_room(env, queues, EVICTING_MAX) == Room::Enough && !env.is_pressed_lately())
    }

    /// Evicts for about `patience` if memory is over the limit. Any remaining excess is evicted in the next
    /// turns.
    pub(crate) fn make_room(&mut self, env: &Env, queues: &mut Queues, patience: Duration) -> Room {
        self.make_room_for(env, queues, 0, env.limits.memory_bytes_max, patience)
    }

    /// Evicts before a large value is stored; otherwise request and value would both exceed the limit.
    /// If the command may store nothing, it returns how long to evict once that has run.
    #[inline]
    pub(crate) fn make_room_for_value(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        command: &Command,
        args: Args<'_>,
        db: u8,
    ) -> Option<Duration> {
        if env.limits.memory_bytes_max == 0 || !command.flags.has(Flags::DENYOOM) {
            return None;
        }
        let longest = args.as_slice().iter().map(|arg| arg.len()).max().unwrap_or(0);
        if longest <= LARGE_BYTES {
            return None;
        }
        let keys = command.key_positions(args).filter_map(|index| args.get(index));
        let replaced: u64 = keys.map(|key| env.bytes_of_key(db, key)).sum();
        let is_certain = match (command.stores)(args) {
            Stores::Always => true,
            Stores::UnlessWrongType => replaced == 0,
            Stores::Perhaps => false,
        };
        if !is_certain {
            return Some(patience_for(longest as u64));
        }
        let bytes = (longest as u64).saturating_sub(replaced);
        self.make_room_for(env, queues, bytes, env.limits.memory_bytes_max, patience_for(bytes));
        None
    }

    /// Like [`Eviction::make_room`], counting `bytes` that are about to be stored.
    #[inline]
    fn make_room_for(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        bytes: u64,
        limit: u64,
        patience: Duration,
    ) -> Room {
        self.is_evicting = false;
        if limit == 0 {
            return Room::Enough;
        }
        let aim = limit.saturating_sub(bytes).min(env.shared.eviction.allowed_bytes.load(Ordering::Relaxed));
        let used = env.shared.memory_kept();
        if used <= aim {
            return env.shared.room_at_hand(limit);
        }
        // A replica's memory budget causes eviction, but never delays or refuses a command.
        let patience = if used + bytes > limit { patience } else { Duration::ZERO };
        let (room, count) = env.evict(queues, (Pool::Node, aim), patience);
        self.is_evicting = count > 0 && env.shared.memory_kept() > aim;
        if room == Room::Enough { room } else { env.shared.room_at_hand(limit) }
    }
}
