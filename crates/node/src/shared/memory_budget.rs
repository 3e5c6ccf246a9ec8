//! How much memory a primary may use so that its data also fits on its replicas.
//!
//! A node counts its replicas against `maxmemory`, but can evict only its own keys. Where nodes hold the same
//! partitions, the one with slightly less memory would evict for all of them until it had no key left. So
//! every node keeps a *reserve* for its own keys. A primary that evicts sends its usage to its replicas, each
//! answers with a budget, and it keeps to the smallest as far as its own reserve allows. See
//! `docs/design/0020-memory-in-a-cluster.md`.

use crate::base::Limits;
use crate::partition::Role;
use crate::shared::Shared;
use std::time::Duration;

/// The reserve, in percent of what a node's own keys would get if its partitions were equally large.
const RESERVE_PERCENT: u64 = 75;
/// A replica that is down to its reserve wants this share of its limit free for its own keys to grow.
const HEADROOM_SHARE: u64 = 64;
/// Longest wait for a partition: a script may hold it, and the primary will ask again.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

impl Shared {
    /// As a replica: the budget for a primary that now `uses` this much. `None` if unknown at present.
    pub(crate) fn memory_budget(&self, uses: u64, limits: &Limits) -> Option<u64> {
        let limit = limits.memory_bytes_max;
        if limit == 0 {
            return Some(u64::MAX);
        }
        let mut needed = self.memory_at_reserve(limits)?.min(self.memory_kept());
        // Data kept from before a restart does not shrink, whatever a primary evicts.
        let partition_locks = self.partition_locks();
        for id in self.routing().awaited() {
            needed = needed.saturating_sub(
                partition_locks.get(*id)?.state.try_lock_for(LOCK_TIMEOUT)?.store.memory_bytes(),
            );
        }
        Some(uses.saturating_add(limit - limit / HEADROOM_SHARE).saturating_sub(needed))
    }

    /// This node's usage if its own keys took just their reserve. `None` while a script holds partitions.
    pub(crate) fn memory_at_reserve(&self, limits: &Limits) -> Option<u64> {
        let routing = self.routing();
        let partition_locks = self.partition_locks();
        let mut all_bytes = 0;
        let mut own_bytes = 0;
        let mut own = 0;
        for id in &routing.held {
            let state = partition_locks.get(*id)?.state.try_lock_for(LOCK_TIMEOUT)?;
            let bytes = state.evictable_bytes(limits.eviction);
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
