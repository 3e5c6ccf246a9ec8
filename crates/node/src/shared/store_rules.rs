//! Hands the rules of stores to the partitions and evictors, and drives what follows from a change.

use crate::shared::Shared;
use cluster::{ClusterMap, FeatureLevel};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use stdx::PartitionId;
use stdx::stores::Stores;

/// The rules that the partitions have.
#[derive(Default)]
pub(crate) struct AppliedRules {
    stores: Mutex<Option<Arc<Stores>>>,
    /// The feature level that they follow.
    level: Mutex<Option<cluster::FeatureLevel>>,
    is_standby: AtomicBool,
    /// Partitions whose journal may lack keys of a store that is persisted again.
    backfills: Mutex<Vec<PartitionId>>,
    /// Whether the last step of a backfill has found work.
    is_backfilling: AtomicBool,
    purges: AtomicU64,
}

impl AppliedRules {
    /// Whether [`Shared::backfill`] should be called again at once.
    pub(crate) fn is_backfilling(&self) -> bool {
        self.is_backfilling.load(Relaxed)
    }
}

impl Shared {
    /// Applies the rules of a new map, before its roles.
    pub(super) fn apply_store_rules(&self, map: &ClusterMap) {
        let partition_locks = self.node.partition_locks();
        let stores = map.stores();
        if partition_locks.len() == 0 {
            return;
        }
        let before = self.store_rules.stores.lock().replace(Arc::clone(stores));
        let marks_ttls = marks_default_ttls(map);
        let is_same_level =
            self.store_rules.level.lock().replace(map.feature_level()) == Some(map.feature_level());
        let is_same_role =
            self.store_rules.is_standby.swap(self.node.is_standby(), Relaxed) == self.node.is_standby();
        if is_same_level
            && is_same_role
            && before.as_ref().is_some_and(|before| before.version() == stores.version())
        {
            return;
        }
        for store in stores.iter().filter(|store| store.db != 0) {
            if before.as_ref().and_then(|it| it.of_db(store.db)).is_none_or(|it| it.id != store.id) {
                self.telemetry.reset_store_figures(store.db);
            }
        }
        self.indexes.follow(stores);
        // The source of a standby has applied their policies and TTLs.
        let ruling = if self.node.is_standby() { &Arc::default() } else { stores };
        self.memory.set_store_policies(ruling);
        let mut backfills = Vec::new();
        let mut is_on_disk = false;
        for handle in partition_locks.iter() {
            let mut state = handle.state.lock();
            state.store.set_default_ttls(ruling, marks_ttls);
            is_on_disk |= state.set_unpersisted(map, before.is_none());
            let knows_swaps = map.feature_level() >= cluster::FeatureLevel::V0_3;
            let unpersisted = state.unpersisted.databases;
            state.store.allow_swaps(knows_swaps.then_some(unpersisted));
            backfills.extend(state.unpersisted.needs_backfill().then_some(handle.id));
            let garbage = state.store.take_garbage();
            drop(state);
            self.node.free(garbage);
        }
        *self.store_rules.backfills.lock() = backfills;
        self.store_rules.purges.fetch_add(u64::from(is_on_disk), Relaxed);
    }

    /// How often a store whose keys may be in this node's files has got `PERSIST no`. A save removes them.
    pub fn purges_wanted(&self) -> u64 {
        self.store_rules.purges.load(Relaxed)
    }

    /// Logs a few existing keys of a store that has got `PERSIST yes`; false if there is nothing to do now.
    pub fn backfill(&self) -> bool {
        let partition_locks = self.node.partition_locks();
        let mut has_worked = false;
        self.store_rules.backfills.lock().retain(|id| {
            has_worked
                || partition_locks.get(*id).is_some_and(|handle| {
                    let mut state = handle.state.lock();
                    has_worked = state.backfill();
                    state.unpersisted.needs_backfill()
                })
        });
        self.store_rules.is_backfilling.store(has_worked, Relaxed);
        has_worked
    }
}

/// Whether all nodes know the attribute that marks a store's TTL.
pub(crate) fn marks_default_ttls(map: &ClusterMap) -> bool {
    map.feature_level() >= FeatureLevel::V0_2
}
