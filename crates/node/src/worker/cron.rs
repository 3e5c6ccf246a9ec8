//! Background work between turns: expiry and defragmentation.

mod defrag;
pub(crate) mod expiry;
mod maxmemory;
mod reclaim;
mod replica_memory;
mod store_memory;

use self::expiry::Expiry;
use crate::worker::{Env, Notifications, Queues};
use std::time::Duration;
use stdx::{Mono, NodeId};

/// The state and timers of background work.
#[derive(Default)]
pub(crate) struct Cron {
    expiry: Expiry,
    /// When this worker next releases its free pages, and the passes that had ended at the last time.
    release_at: Mono,
    released_passes: u64,
    /// When defragmentation is due, and when that is worth waking an idle worker.
    defrag_at: Mono,
    defrag_wake_at: Mono,
    is_defrag_urgent: bool,
}

impl Cron {
    /// When `tick` has work.
    pub(super) fn next_tick(&self, env: &Env) -> Mono {
        if self.expiry.is_under_way() {
            env.now
        } else if env.now >= self.defrag_at {
            self.defrag_at
        } else {
            self.defrag_wake_at
        }
    }

    /// Does a short step of each kind of work that is due.
    pub(super) fn tick(&mut self, env: &Env, queues: &mut Queues, notify: &mut Notifications) {
        if self.expiry.is_under_way() {
            self.expire_slice(env, queues, notify);
        }
        if env.now >= self.defrag_at {
            self.defragment(env);
        }
    }
}

/// How far a worker is with keeping its node and stores within their memory limits.
#[derive(Default)]
pub(crate) struct Eviction {
    /// Data exceeds the memory limit, and some of it can be evicted.
    is_evicting: bool,
    /// The same for the limit of some store.
    is_evicting_stores: bool,
    /// Members that went down and are still down, with the time this was noticed.
    down_members: Vec<(NodeId, Mono)>,
    warn_at: Mono,
}

impl Eviction {
    /// Whether `tick` has work.
    pub(super) fn has_work(&self, env: &Env) -> bool {
        let has_store_work =
            self.is_evicting_stores || (env.index == 0 && env.shared.store_rules.is_backfilling());
        has_store_work || self.is_evicting || env.registers_keys()
    }

    /// Goes on with what commands had no time for.
    pub(super) fn tick(&mut self, env: &Env, queues: &mut Queues) {
        // Stores are evicted from at the end of this turn.
        self.is_evicting_stores = false;
        if env.index == 0 {
            env.shared.backfill();
        }
        if env.registers_keys() {
            env.shared.enrol();
        }
        if self.is_evicting {
            self.make_room(env, queues, Duration::ZERO);
        }
    }

    /// Takes new replicas from now on without waiting for the members that are down.
    pub(super) fn forget_down(&mut self) {
        self.down_members.clear();
    }
}
