//! Eviction: keeps the node and its stores within their memory limits. `memory::eviction` picks the keys.

pub(crate) mod accesses;
pub(crate) mod defrag;
mod maxmemory;
mod peer;
mod reclaim;
pub(crate) mod replica_memory;
pub(crate) mod store_memory;

use self::maxmemory::registers_keys;
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// How far a worker is with keeping its node and stores within their memory limits.
#[derive(Default)]
pub(crate) struct LimitEnforcer {
    /// Data exceeds the memory limit, and some of it can be evicted.
    is_evicting: bool,
    /// The same for the limit of some store.
    is_evicting_stores: bool,
    /// Members that went down and are still down, with the time this was noticed.
    down_members: Vec<(NodeId, Mono)>,
    warn_at: Mono,
    /// Until then it takes all replicas that fit, for a node that wants to stop.
    takes_copies_until: Mono,
    /// The primaries of its replicas are to ask for credit again.
    pub(crate) has_grown: bool,
}

impl LimitEnforcer {
    /// Whether `tick` has work.
    pub(crate) fn has_work(&self, env: &Env) -> bool {
        let has_store_work =
            self.is_evicting_stores || (env.index == 0 && env.shared.store_rules.is_backfilling());
        has_store_work || self.is_evicting || registers_keys(env) || env.memory.compression.has_news()
    }

    /// Goes on with what commands had no time for.
    pub(crate) fn tick(&mut self, env: &Env, queues: &mut Queues) {
        // Stores are evicted from at the end of this turn.
        self.is_evicting_stores = false;
        if env.index == 0 {
            env.shared.backfill();
        }
        if registers_keys(env) {
            env.memory.eviction.enrol();
        }
        if env.memory.compression.has_news() {
            env.memory.compression.follow_partitions();
            self.is_evicting = true;
        }
        if self.is_evicting {
            self.make_room(env, queues, Duration::ZERO);
        }
    }

    /// Takes new replicas from now on without waiting for the members that are down.
    pub(crate) fn forget_down(&mut self, env: &Env) {
        self.takes_copies_until = env.now + env.limits.copy_delay;
        self.down_members.clear();
    }
}
