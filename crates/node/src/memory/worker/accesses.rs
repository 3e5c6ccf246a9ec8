//! Primaries tell their replicas which keys are in use, so that a new primary does not evict those.
//!
//! A slow pass over the keys finds them. That costs a read nothing.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use effect::RecordBuilder;
use stdx::{Mono, PartitionId, Wall};

use crate::base::Counter;
use crate::wire::replica_reads::Message;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;

/// Keys that a worker looks at in one step, twenty times a second.
const STEP_KEYS: usize = 2_048;
/// Least time between the starts of two passes: times of use are whole seconds.
const PERIOD: Duration = Duration::from_secs(1);

/// A worker's pass over its part of the partitions.
#[derive(Default)]
pub(crate) struct AccessPass {
    /// The partition and the place at which it goes on.
    next: Option<(usize, u64)>,
    began: Wall,
    /// When the pass before began.
    since: Wall,
    due_at: Mono,
    /// The node's reads when it began.
    reads: u64,
}

impl AccessPass {
    pub(crate) fn step(&mut self, env: &Env, peers: &mut PeerLinks, queues: &mut Queues) {
        if env.routing.followers.is_empty() || !env.memory.usage.data.copies_uses.load(Relaxed) {
            return;
        }
        if self.next.is_none() && env.now >= self.due_at {
            let reads =
                env.node.stats.total(Counter::Hits) + env.node.stats.total(Counter::ReplicaReadsReported);
            *self = AccessPass {
                next: (reads != self.reads).then_some((env.index, 0)),
                began: env.wall,
                since: self.began,
                due_at: env.now + PERIOD,
                reads,
            };
        }
        let mut keys_left = STEP_KEYS;
        while keys_left > 0
            && let Some((number, from)) = self.next.take()
            && let Some(handle) = env.partition_locks.get(PartitionId(number as u16))
        {
            self.next = Some((number + env.node.config.workers, 0));
            let Some(held) =
                env.routing.map.assignment(handle.id).filter(|it| it.primary == Some(env.routing.me))
            else {
                continue;
            };
            let mut effects = RecordBuilder::new();
            let copied = handle.state.lock().store.copy_uses(
                from..store::PLACE_END,
                keys_left,
                Some(self.since..env.wall),
                &mut effects,
            );
            keys_left = keys_left.saturating_sub(copied.keys);
            self.next = copied.next.map(|place| (number, place)).or(self.next);
            for node in held.replicas().chain(held.learners.iter().copied()).filter(|_| !effects.is_empty()) {
                if let Some(key) = peers.link_to(node)
                    && let Some(link) = peers.link_mut(key).filter(|link| !link.is_congested())
                {
                    Message::Accesses(handle.id, effects.bytes()).encode(&mut link.output);
                    peers.queue_link_flush(queues, key);
                }
            }
        }
    }
}
