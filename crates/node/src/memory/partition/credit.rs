//! How much the partitions that one replica holds of this primary may grow.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// Where the count begins, so that it can fall.
const ORIGIN: u64 = 1 << 62;

/// Shared by those partitions.
pub(crate) struct Credit {
    used: AtomicU64,
    evict_above: AtomicU64,
    refuse_above: AtomicU64,
    /// Whether the replica's last answer left room, and it has not been asked for more.
    had_room: AtomicBool,
    /// Whether they have keys to evict.
    pub(crate) can_evict: AtomicBool,
}

impl Default for Credit {
    fn default() -> Credit {
        Credit {
            used: ORIGIN.into(),
            evict_above: u64::MAX.into(),
            refuse_above: u64::MAX.into(),
            had_room: false.into(),
            can_evict: false.into(),
        }
    }
}

impl Credit {
    /// Counts a change of size, in two's complement. Returns whether the credit is used up.
    pub(super) fn spend(&self, bytes: u64) -> bool {
        self.used.fetch_add(bytes, Relaxed).wrapping_add(bytes) > self.evict_above.load(Relaxed)
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.load(Relaxed)
    }

    pub(crate) fn left(&self) -> u64 {
        self.evict_above.load(Relaxed).saturating_sub(self.used())
    }

    pub(crate) fn grant(&self, evict_above: u64, refuse_above: u64) {
        self.evict_above.store(evict_above.min(refuse_above), Relaxed);
        self.refuse_above.store(refuse_above, Relaxed);
        self.had_room.store(self.used() <= refuse_above, Relaxed);
    }

    /// The bytes that have to be evicted; negative while there is room.
    pub(crate) fn excess(&self) -> Option<i64> {
        self.used()
            .checked_signed_diff(self.evict_above.load(Relaxed))
            .filter(|_| self.can_evict.load(Relaxed))
    }

    pub(crate) fn needs_eviction(&self) -> bool {
        self.excess() > Some(0)
    }

    /// By how much so many more bytes would exceed what eviction cannot make room for.
    pub(crate) fn shortfall(&self, bytes: u64) -> u64 {
        if self.can_evict.load(Relaxed) {
            0
        } else {
            (self.used() + bytes).saturating_sub(self.refuse_above.load(Relaxed))
        }
    }

    /// True once, when writes have used up the last grant. The replica may have freed memory since.
    pub(crate) fn has_run_out(&self) -> bool {
        self.refuses() && self.had_room.swap(false, Relaxed)
    }

    /// Whether writes get `OOM`.
    pub(crate) fn refuses(&self) -> bool {
        !self.can_evict.load(Relaxed) && self.used() > self.refuse_above.load(Relaxed)
    }
}
