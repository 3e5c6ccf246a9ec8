//! Whether a node has memory for more replicas: under-replication beats an OOM kill of the last copies.

use crate::followers::sites::STANDBY_RESERVE_SHARE;
use crate::memory::worker::LimitEnforcer;
use crate::partition::State;
use crate::shared::Room;
use crate::shared::routing::Routing;
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use cluster::balance::SPARE_SHARE;
use cluster::{Assignment, ClusterMap};
use replication::Message;
use std::time::Duration;
use stdx::{Mono, Wall};

/// Replicas may exceed the limit by the limit divided by this, so that a just-full primary's data fits.
const LEEWAY_SHARE: u64 = 64;
/// The divisor for a missing copy of the node's own share: with new dictionaries, the same data may take more.
const OWN_LEEWAY_SHARE: u64 = 20;
/// An abandoned sync is repeated once there is more room, by this share of the limit.
const RETRY_SHARE: u64 = 256;
/// It is also repeated after this time, since the partition may have shrunk.
const RETRY_PERIOD: Duration = Duration::from_secs(60);

/// How often a batch of records yields to the lazy-free thread: enough for it to free about as much.
const YIELDS_MAX: usize = 32;

/// How often to warn that there is no memory for replicas.
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// The inputs for accepting or declining new replicas, for one batch of messages.
#[derive(Clone, Copy)]
pub(crate) struct CopyRoom {
    limit: u64,
    /// How far the present partition may take the node above its limit.
    leeway: u64,
    now: Mono,
    /// The policy allows eviction for replicas, and there are keys to evict.
    evicts: bool,
    awaits_member: bool,
    /// No node waits to stop, so room for writes comes before the copies of a lost node.
    prefers_writes: bool,
    /// That applies to the present partition.
    keeps_room: bool,
    /// A standby gives up replicas at its limit, so it takes them only well below.
    is_standby: bool,
}

impl CopyRoom {
    /// The same for one partition.
    pub(crate) fn for_partition(self, routing: &Routing, partition: stdx::PartitionId) -> CopyRoom {
        let stands_in = routing.stands_in(partition);
        let is_own = routing.lacks_copy(partition) && !stands_in && !self.evicts;
        let leeway = self.limit / if is_own { OWN_LEEWAY_SHARE } else { LEEWAY_SHARE };
        CopyRoom { keeps_room: self.prefers_writes && !self.evicts && stands_in, leeway, ..self }
    }

    /// Whether keys are evicted for this replica: not while it may turn out to be unnecessary.
    fn makes_room(self, assignment: &Assignment) -> bool {
        self.evicts && !self.is_provisional(assignment)
    }

    fn is_provisional(self, assignment: &Assignment) -> bool {
        self.awaits_member || assignment.slow.is_some()
    }

    /// The least memory for a partition, as far as abandoned syncs have shown.
    fn needed(self, state: &State) -> u64 {
        let recent = state.abandoned_sync.filter(|(_, at)| self.now.since(*at) < RETRY_PERIOD);
        recent.map_or(0, |(bytes, _)| bytes + self.limit / RETRY_SHARE)
    }

    /// Whether a sync may start while the node uses `kept` bytes.
    fn begins(self, assignment: &Assignment, state: &State, kept: u64) -> bool {
        let most = match self.is_provisional(assignment) || self.keeps_room {
            true => self.limit - self.limit / SPARE_SHARE,
            false if self.is_standby => self.limit - self.limit / STANDBY_RESERVE_SHARE,
            false => self.limit.saturating_add(self.leeway),
        };
        let expected = if self.makes_room(assignment) { 0 } else { self.needed(state) };
        kept + expected <= most
    }

    /// Whether a sync adds to an overfull node. The repair of a copy does only if its partition has grown meanwhile.
    fn takes_memory(self, state: &State, kept: u64) -> bool {
        state.bytes_when_attached.is_none_or(|before| {
            kept > self.limit.saturating_add(self.leeway)
                && state.store.memory_bytes() > before + before / LEEWAY_SHARE
                && !stdx::planted("repair-copies-beyond-the-limit")
        })
    }

    /// A learner's refusal, replacing `answer`, if `kept` bytes leave no memory for it. The primary retries.
    /// Only a copy that `was_syncing` before this message is given up: a complete one may be about to be promoted.
    pub(crate) fn declines(
        self,
        assignment: &Assignment,
        state: &mut State,
        answer: Option<&Message<'_>>,
        was_syncing: bool,
        kept: u64,
        wall: Wall,
    ) -> Option<Message<'static>> {
        let most = match self.keeps_room {
            true => self.limit - self.limit / SPARE_SHARE / 2,
            false if self.is_standby => self.limit - self.limit / STANDBY_RESERVE_SHARE / 2,
            false => self.limit.saturating_add(self.leeway),
        };
        let is_overfull = !self.makes_room(assignment) && kept > most;
        match *answer? {
            Message::Position { primary_epoch, stream, .. }
                if state.store.is_empty() && !self.begins(assignment, state, kept) =>
            {
                Some(Message::Behind { primary_epoch, stream })
            }
            Message::Ack { .. } if is_overfull && was_syncing && self.takes_memory(state, kept) => {
                let bytes = self.needed(state).max(state.store.memory_bytes());
                state.abandoned_sync = Some((bytes, self.now));
                let complaint = state.give_up_copy(wall);
                state.count_data();
                complaint
            }
            Message::Position { .. } => {
                state.bytes_when_attached = (!state.store.is_empty()).then(|| state.store.memory_bytes());
                None
            }
            _ => None,
        }
    }
}

/// Lets compression catch up with a sync. A batch of its parts could otherwise take the node past its limit, and the
/// sync would be given up for a size that it never needs. No partition may be locked.
#[cold]
pub(crate) fn compress_between_parts(env: &Env) {
    /// The next part, as it is stored.
    const PART_BYTES: u64 = 2 * replication::CHUNK_BYTES as u64;
    let memory = &env.memory;
    if memory.compression.is_urgent_at(memory.usage.kept_bytes() + PART_BYTES)
        && !stdx::planted("judge-copies-uncompressed")
    {
        memory.compression.compress_for(PART_BYTES, env.now);
    }
}

impl LimitEnforcer {
    /// `None` if there is no limit.
    pub(crate) fn copy_room(&mut self, env: &Env, queues: &mut Queues) -> Option<CopyRoom> {
        let limit = Some(env.limits.memory_bytes_max).filter(|limit| *limit > 0)?;
        let room = self.make_room(env, queues, Duration::ZERO);
        // Otherwise records could outrun the lazy-free thread.
        for _ in (0..YIELDS_MAX)
            .take_while(|_| room == Room::Soon && env.memory.usage.room_at_hand(limit) == Room::Soon)
        {
            env.node.platform.yield_to_freeing();
        }
        let has_room = room != Room::None;
        let unevictable =
            env.memory.usage.kept_bytes().saturating_sub(
                env.memory.credits.evictable_bytes.load(std::sync::atomic::Ordering::Relaxed),
            );
        let evicts = has_room && env.memory.eviction.evicts() && unevictable <= limit - limit / SPARE_SHARE;
        let prefers_writes = env.now >= self.takes_copies_until && !stdx::planted("fill-up-with-copies");
        Some(CopyRoom {
            limit,
            leeway: 0,
            now: env.now,
            evicts,
            awaits_member: self.awaits_member(env),
            prefers_writes,
            keeps_room: false,
            is_standby: env.node.is_standby(),
        })
    }

    /// Whether a member has gone down within `maxmemory-copy-delay`, and is not back.
    fn awaits_member(&self, env: &Env) -> bool {
        self.down_members.iter().any(|(_, at)| env.now.since(*at) < env.limits.copy_delay)
    }

    /// Records which members have gone down or filled their disks since the map `before`, and which are back.
    pub(crate) fn note_down(&mut self, env: &Env, before: &ClusterMap) {
        let is_down = |node| {
            env.routing.map.member(node).is_some_and(|member| !member.is_alive())
                || env.routing.map.has_full_disk(node)
        };
        self.down_members.extend(
            before
                .partners_of(env.routing.me)
                .filter(|it| !before.has_full_disk(it.node))
                .map(|member| (member.node, env.now)),
        );
        self.down_members.retain(|(node, _)| is_down(*node));
    }

    /// Warns that a replica was declined for lack of memory, unless eviction is about to free some.
    pub(crate) fn warn_of_declined_copies(&mut self, env: &Env, room: CopyRoom) {
        if env.now >= self.warn_at && (room.awaits_member || !room.evicts) {
            self.warn_at = env.now + WARNING_PERIOD;
            tracing::warn!(
                within_maxmemory_copy_delay = room.awaits_member,
                "no memory under maxmemory for more replicas: partitions stay under-replicated"
            );
        }
    }
}
