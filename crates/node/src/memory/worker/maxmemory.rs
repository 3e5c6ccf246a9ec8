//! Enforcing `maxmemory`: before commands that need memory, and between turns.

use crate::base::Counter;
use crate::memory::partition::data_meter::Pool;
use crate::memory::worker::LimitEnforcer;
use crate::memory::worker::reclaim::reclaim;
use crate::shared::{LARGE_BYTES, Room};
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use cluster::map::Role;
use commands::table::Stores;
use commands::{Args, Command, Flags};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::PartitionId;

/// How long a command waits for eviction while data far exceeds the limit.
pub(super) const EVICTING_MAX: Duration = Duration::from_millis(5);
/// A command with a large value waits `EVICTING_MAX` for each this many bytes of it.
const EVICTING_BYTES: u64 = 1024 * 1024;

impl LimitEnforcer {
    /// Whether a write to these partitions is refused, as far as this node knows: it holds one and is full, or a
    /// replica of its own is. Without any partition, this node alone counts.
    #[inline]
    pub(crate) fn is_out_of_memory<P: IntoIterator<Item = PartitionId>>(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        partitions: impl FnOnce() -> P,
    ) -> bool {
        let is_full = self.is_full(env, queues);
        (is_full || env.memory.credits.are_low() && env.limits.memory_bytes_max > 0)
            && lacks_room_for(env, is_full, &mut partitions().into_iter())
    }

    /// Whether this node's memory is full and eviction cannot free any.
    fn is_full(&mut self, env: &Env, queues: &mut Queues) -> bool {
        match self.make_room(env, queues, EVICTING_MAX) {
            Room::Enough => false,
            Room::Soon => {
                // Otherwise writes could outrun the lazy-free thread.
                env.node.platform.yield_to_freeing();
                false
            }
            Room::None => {
                // Before replying OOM, check whether CONFIG SET changed limit or policy since the last tick.
                let limits = env.node.limits();
                env.memory.eviction.set_policy(limits.eviction);
                env.memory.set_limits(&limits);
                env.memory.usage.count_exactly();
                self.make_room_for(env, queues, 0, limits.memory_bytes_max, EVICTING_MAX) == Room::None
            }
        }
    }

    /// Whether the next few commands may run without individual checks of data and transit memory.
    #[inline]
    pub(crate) fn has_room(&mut self, env: &mut Env, queues: &mut Queues) -> bool {
        !env.limits.has_budget()
            || (self.make_room(env, queues, EVICTING_MAX) == Room::Enough
                && !env.memory.credits.are_low()
                && !env.refresh_pressure_if_due())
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
        await_freeing(env, longest as u64);
        let keys = command.key_positions(args).filter_map(|index| args.get(index));
        let replaced: u64 = keys.map(|key| bytes_of_key(env, db, key)).sum();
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

    /// Evicts for a moment, towards so many free bytes. Returns whether more is to be evicted.
    #[cold]
    pub(crate) fn evict_for(&mut self, env: &Env, queues: &mut Queues, bytes: u64) -> bool {
        self.make_room_for(env, queues, bytes, env.limits.memory_bytes_max, EVICTING_MAX);
        self.is_evicting
    }

    /// Like [`LimitEnforcer::make_room`], counting `bytes` that are about to be stored.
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
        if env.memory.credits.are_low() {
            self.make_room_at_replicas(env, queues, patience);
        }
        let credits = &env.memory.credits;
        let limit = credits.limit_under(limit);
        let mut used = env.memory.usage.kept_bytes();
        if env.memory.compression.is_urgent_at(used + bytes) {
            if let Some(room) = self.compress(env, bytes, limit) {
                return room;
            }
            used = env.memory.usage.kept_bytes();
        }
        self.has_grown |= credits.has_grown(used, limit);
        // The limit may have been lowered since the leeways were set.
        let with = |leeway: &AtomicU64| limit + leeway.load(Ordering::Relaxed).min(limit);
        let most = with(&credits.eviction_leeway);
        let aim = most.saturating_sub(bytes);
        if used <= aim {
            return env.memory.usage.room_at_hand(most);
        }
        let (room, count) = evict(env, queues, (Pool::Node, aim), patience);
        self.is_evicting |= count > 0 && env.memory.usage.kept_bytes() > aim;
        if room == Room::Enough { room } else { env.memory.usage.room_at_hand(with(&credits.refusal_leeway)) }
    }

    /// Compresses instead of evicting; `None` once that frees too little.
    #[cold]
    fn compress(&mut self, env: &Env, bytes: u64, limit: u64) -> Option<Room> {
        env.memory.compression.compress_for(bytes, env.now).then_some(())?;
        let used = env.memory.usage.kept_bytes();
        self.has_grown |= env.memory.credits.has_grown(used, limit);
        self.is_evicting |= used + bytes > limit;
        let will_fit =
            env.memory.eviction.evicts() || used > limit && env.memory.usage.needed_bytes() <= limit;
        Some(if will_fit { Room::Enough } else { env.memory.usage.room_at_hand(limit) })
    }

    #[inline(never)]
    fn make_room_at_replicas(&mut self, env: &Env, queues: &mut Queues, patience: Duration) {
        if env.memory.eviction.evicts() && env.memory.credits.refuse_by_old_survey() {
            env.memory.credits.survey_victims(&env.routing, &env.limits, env.now);
        }
        let (_, count) = evict(env, queues, (Pool::Replicated, env.memory.usage.limit()), patience);
        env.memory.credits.review();
        self.is_evicting = count > 0 && env.memory.credits.are_low();
    }
}

#[cold]
fn lacks_room_for(env: &Env, is_full: bool, partitions: &mut dyn Iterator<Item = PartitionId>) -> bool {
    let assignments = partitions.filter_map(|id| env.routing.map.assignment(id));
    let verdicts = assignments.map(|held| match held.role_of(env.routing.me) {
        Role::Primary => is_full || env.memory.credits.is_refused_by(held.replicas()),
        Role::InSync => is_full,
        // In a full cluster it is refused as by one Redis, which for a MULTI is at once.
        Role::Learner | Role::None => is_full && env.memory.credits.may_be_full(&held.in_sync, env.now),
    });
    verdicts.max().unwrap_or(is_full)
}

/// Lets the lazy-free thread finish, unless a value of this size fits beside what it has yet to free.
#[cold]
fn await_freeing(env: &Env, bytes: u64) {
    /// In the request, the store and the record.
    const COPIES: u64 = 3;
    /// The value takes about as long to store as so many yields for each [`EVICTING_BYTES`].
    const YIELDS: u64 = 50;
    let platform = &env.node.platform;
    if env.memory.usage.kept_bytes() + platform.discarded_bytes() + COPIES * bytes
        > env.limits.memory_bytes_max
    {
        let yields = (0..bytes / EVICTING_BYTES * YIELDS).take_while(|_| platform.discarded_bytes() > 0);
        yields.for_each(|_| platform.yield_to_freeing());
    }
}

/// How long a command waits for eviction for a value of this size.
fn patience_for(bytes: u64) -> Duration {
    EVICTING_MAX * u32::try_from(bytes.div_ceil(EVICTING_BYTES)).unwrap_or(u32::MAX)
}

/// Whether this worker must register keys with the evictor between turns. Only one worker does.
pub(super) fn registers_keys(env: &Env) -> bool {
    env.index == 0 && env.memory.eviction.is_enrolling()
}

/// Evicts until a store or the node is down to a size, and returns how many keys that took.
pub(super) fn evict(env: &Env, queues: &mut Queues, aim: (Pool, u64), patience: Duration) -> (Room, u64) {
    if let Some(count) = reclaim(env, queues, aim, patience) {
        return (Room::Enough, count);
    }
    let mut count = 0;
    let (pool, limit) = aim;
    let room = env.memory.eviction.make_room(pool, limit, env.now, patience, &mut |db, to_replicate| {
        count += 1;
        env.node.stats.of(env.index).add_in(db, Counter::Evicted, 1);
        queues.to_replicate.extend(to_replicate);
    });
    (room, count)
}

fn bytes_of_key(env: &Env, db: u8, key: &[u8]) -> u64 {
    let Some(handle) = env.partition_locks.get(env.routing.layout().partition_of(db, key)) else {
        return 0;
    };
    let store = &handle.state.lock().store;
    store.peek(db, key, store.hash(key), env.wall).map_or(0, |entry| entry.memory_bytes())
}
