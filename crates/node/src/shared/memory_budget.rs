//! How much memory a primary may use so that its replicas have room too.
//!
//! A node counts its copies of others' partitions against `maxmemory`, and can evict only its own keys. Where nodes hold the same partitions,
//! the one with a little less room would evict for all of them until it had no key left. So every node keeps a *reserve* for its own keys. A
//! primary that evicts tells its replicas what it uses, each answers what it may use, and it keeps to the least of the answers as far as its own
//! reserve allows. Why this way: `docs/design/0020-memory-in-a-cluster.md`.

use super::Shared;
use crate::base::platform::Limits;
use crate::partition::Role;
use std::time::Duration;
use store::Partition;
use store::eviction::{Policy, Scope};

/// The reserve, in percent of what a node's own keys would have if all partitions that it holds were equally large.
const RESERVE_PERCENT: u64 = 75;
/// A replica that is down to its reserve wants this share of its limit free, for its own keys to grow into.
const HEADROOM_SHARE: u64 = 64;
/// Longest wait for a partition: a script may hold it, and the question will come again.
const LOCK_PATIENCE: Duration = Duration::from_millis(1);

impl Shared {
    /// As a replica: what a primary may use that `uses` so much. `None` if that cannot be said now.
    pub(crate) fn memory_budget(&self, uses: u64, limits: &Limits) -> Option<u64> {
        let limit = limits.memory_bytes_max;
        if limit == 0 {
            return Some(u64::MAX);
        }
        let mut needed = self.memory_at_reserve(limits)?.min(self.memory_kept());
        // What it has kept from before a restart gets no smaller, whatever a primary evicts.
        let cells = self.cells();
        for id in &self.routing().awaited {
            needed = needed
                .saturating_sub(cells.get(*id)?.state.try_lock_for(LOCK_PATIENCE)?.store.memory_bytes());
        }
        Some(uses.saturating_add(limit - limit / HEADROOM_SHARE).saturating_sub(needed))
    }

    /// What this node would use if its own keys took just their reserve. `None` while a script holds partitions.
    pub(crate) fn memory_at_reserve(&self, limits: &Limits) -> Option<u64> {
        let (routing, cells) = (self.routing(), self.cells());
        let (mut all_bytes, mut own_bytes, mut own) = (0, 0, 0);
        for id in &routing.held {
            let state = cells.get(*id)?.state.try_lock_for(LOCK_PATIENCE)?;
            let bytes = evictable_bytes(&state.store, limits.eviction);
            all_bytes += bytes;
            if matches!(state.role, Role::Primary(_)) {
                (own_bytes, own) = (own_bytes + bytes, own + 1);
            }
        }
        let used = self.memory_kept();
        let for_keys = limits.memory_bytes_max.saturating_sub(used.saturating_sub(all_bytes));
        let share = for_keys / routing.held.len().max(1) as u64 * own;
        Some(used.saturating_sub(own_bytes) + share / 100 * RESERVE_PERCENT)
    }
}

/// About how much of a partition the policy may evict.
fn evictable_bytes(store: &Partition, policy: Policy) -> u64 {
    match policy {
        Policy::NoEviction => 0,
        Policy::Evict(Scope::Volatile, _) => {
            let (keys, expiring) = store.lens().fold((0, 0), |sum, db| (sum.0 + db.1, sum.1 + db.2));
            store.memory_bytes() / keys.max(1) * expiring
        }
        Policy::Evict(..) => store.memory_bytes(),
    }
}
