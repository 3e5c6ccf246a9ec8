//! Background work between turns: expiry, eviction and defragmentation.

mod defrag;
pub(crate) mod expiry;
mod maxmemory;
mod replica_memory;

use self::expiry::Expiry;
use stdx::{Mono, NodeId};

/// The state and timers of background work.
pub(crate) struct Cron {
    pub(super) expiry: Expiry,
    /// Data exceeds the memory limit, and some of it can be evicted.
    pub(super) is_evicting: bool,
    /// Members that went down and are still down, with the time this was noticed.
    pub(super) fallen: Vec<(NodeId, Mono)>,
    pub(super) timeout_at: Mono,
    warn_at: Mono,
    pub(super) defrag_at: Mono,
}

impl Cron {
    pub(super) fn new(now: Mono) -> Cron {
        Cron {
            expiry: Expiry::default(),
            is_evicting: false,
            fallen: Vec::new(),
            timeout_at: now,
            warn_at: now,
            defrag_at: now,
        }
    }
}
