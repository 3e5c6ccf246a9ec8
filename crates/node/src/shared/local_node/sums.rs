//! Sums over a node's partitions, computed on demand.

use super::LocalNode;
use crate::partition::{Role, State};
use std::collections::BTreeMap;
use stdx::NodeId;
use store::FilterTotals;

impl LocalNode {
    pub(crate) fn fold_primaries<T>(&self, start: T, mut add: impl FnMut(T, &mut State) -> T) -> T {
        let partition_locks = self.partition_locks();
        partition_locks.iter().fold(start, |total, handle| {
            let mut state = handle.state.lock();
            if matches!(state.role, Role::Primary(_)) { add(total, &mut state) } else { total }
        })
    }

    /// Keys in one database over the partitions this node is primary of.
    pub(crate) fn keys_as_primary(&self, db: u8) -> (u64, u64) {
        self.fold_primaries((0, 0), |(keys, expires), state| {
            (keys + state.store.len(db), expires + state.store.expires_len(db))
        })
    }

    /// Keys on this node in all databases, whatever its role.
    pub(crate) fn keys_held(&self) -> u64 {
        self.partition_locks().iter().map(|handle| handle.state.lock().store.len_all()).sum()
    }

    /// Bytes of keys, values and tables on this node, whatever its role.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.partition_locks().iter().map(|handle| handle.state.lock().store.memory_bytes()).sum()
    }

    /// Filter totals over the partitions this node is primary of. Kept up to date, so no keys are scanned.
    pub(crate) fn filters_as_primary(&self) -> FilterTotals {
        self.fold_primaries(FilterTotals::default(), |mut totals, state| {
            totals += state.store.filter_totals();
            totals
        })
    }

    /// Per peer: the most records it lags in any one partition, and partitions not streaming to it.
    pub(crate) fn replication_lag(&self) -> BTreeMap<NodeId, (u64, usize)> {
        let mut lags = Lags::new();
        self.partition_locks().iter().for_each(|handle| add_lag(&mut lags, &mut handle.state.lock()));
        lags
    }

    /// Replicas that hold every confirmed write: of the partition that has the fewest.
    pub(crate) fn replicas_in_sync(&self, lags: impl FnOnce() -> Lags) -> i64 {
        if self.config.wait_for_in_sync {
            return self.fewest_replicas();
        }
        // Replies do not wait for replicas: a peer that lags behind this node may be one of them.
        let lagging = lags().values().filter(|lag| **lag != (0, 0)).count() as i64;
        (self.fewest_replicas() - lagging).max(0)
    }

    /// The in-sync replicas of the partition that has the fewest.
    pub(crate) fn fewest_replicas(&self) -> i64 {
        let map = self.map();
        let counts = map.assignments.iter().map(|assignment| assignment.in_sync.len() as i64 - 1);
        counts.min().unwrap_or(0).max(0)
    }

    /// The size of the completion records in all partitions.
    pub(crate) fn completion_bytes(&self) -> usize {
        self.partition_locks().iter().map(|it| it.state.lock().completions.len_bytes()).sum()
    }
}

/// By peer: the most records it lags behind in any one partition, and partitions not streaming to it.
pub(crate) type Lags = BTreeMap<NodeId, (u64, usize)>;

pub(crate) fn add_lag(lags: &mut Lags, state: &mut State) {
    let Some(primary) = state.primary() else { return };
    let last = primary.last().counter;
    for peer in primary.peers() {
        let entry = lags.entry(peer.node).or_default();
        entry.0 = entry.0.max(last.saturating_sub(peer.acked));
        entry.1 += usize::from(peer.stage != replication::Stage::Streaming);
    }
}
