//! The stores on this node: what a change of them means here, and how far the workers have followed it.

use crate::partition::closed_prefix::Finding;
use crate::shared::shortcuts::Reason;
use crate::shared::{Mail, Routing, Shared};
use cluster::{ClosedDatabase, ClosedPrefix, ClusterMap, StoreCommand, StoreError};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use stdx::stores::Stores;

/// Keys that a node looks at in one tick, while it searches for a closed prefix: half a millisecond of work.
const SEARCHED_KEYS_MAX: usize = 8_192;

/// What the workers tell each other about stores.
pub(crate) struct StoreProgress {
    /// For each worker, the version of the stores that all its requests obey.
    obeyed: Box<[AtomicU64]>,
}

impl StoreProgress {
    pub(super) fn new(workers: usize) -> StoreProgress {
        let obeyed = (0..workers).map(|_| AtomicU64::new(0)).collect();
        StoreProgress { obeyed }
    }

    pub(crate) fn note_obeyed(&self, worker: usize, version: u64) {
        self.obeyed[worker].store(version, Ordering::Release);
    }

    /// The version of the stores that every worker obeys.
    pub(crate) fn obeyed(&self) -> u64 {
        self.obeyed.iter().map(|version| version.load(Ordering::Acquire)).min().unwrap_or(0)
    }
}

impl Shared {
    /// The stores of the map applied last.
    pub fn stores(&self) -> Arc<Stores> {
        Arc::clone(self.node.map().stores())
    }

    /// Whether this node has its cluster's stores, and those of its configuration are among them.
    pub fn knows_stores(&self) -> bool {
        self.node.topology.routing_version() > 0 && !self.node.shortcuts.has(Reason::ConfiguringStores)
    }

    /// Applies the stores of a map that no worker routes by yet.
    pub(super) fn follow_stores(&self, map: &ClusterMap) {
        let before = self.stores();
        let stores = map.stores();
        if before.version() == stores.version() {
            return;
        }
        self.users.follow_stores(stores);
        self.stores_changed(stores);
        if before.last_emptied_at() != stores.last_emptied_at() {
            self.empty_databases(map);
        }
    }

    fn stores_changed(&self, stores: &Stores) {
        self.dialect.offer_stores(stores);
    }

    /// Deletes void keys where this node stays primary. A new primary does so as it takes over.
    fn empty_databases(&self, map: &ClusterMap) {
        let partition_locks = self.node.partition_locks();
        let now = self.node.clock.mono();
        let wall = self.node.clock.wall();
        for (handle, assignment) in partition_locks.iter().zip(&map.assignments) {
            let mut state = handle.state.lock();
            if state.primary_epoch != assignment.primary_epoch()
                || !state.empty_databases(map, handle.id, now, wall)
            {
                continue;
            }
            let to_replicate =
                state.has_peers() && !std::mem::replace(&mut state.is_replication_queued, true);
            let garbage = state.store.take_garbage();
            drop(state);
            self.node.free(garbage);
            if to_replicate {
                self.node.post(self.node.owner_of(handle.id), Mail::Replicate(handle.id));
            }
        }
    }

    /// What this node can tell the cluster about the closed database that it has not told yet.
    pub(crate) fn report_on(&self, closed: &ClosedDatabase, routing: &Routing) -> Option<StoreCommand> {
        let &ClosedDatabase { db, since, .. } = closed;
        let node = self.node.me();
        if self.store_progress.obeyed() < since {
            return None;
        }
        let partition_locks = self.node.partition_locks();
        let mut empty = Vec::new();
        for &id in &closed.partitions {
            let Some(primary_epoch) = routing.own_primary_epoch(id) else { continue };
            let state = partition_locks.get(id)?.state.lock();
            state.check_primary(primary_epoch).ok()?;
            // After `cluster recover`, the data may have seen the second step although the map has not.
            if state.store.stores_version() < since && !state.is_empty_for_good(db)? {
                return Some(StoreCommand::Cancel { since, reason: StoreError::HasKeys(db) });
            }
            empty.push(id);
        }
        (closed.members.contains(&node) || !empty.is_empty()).then_some(StoreCommand::Confirm {
            since,
            node,
            empty,
        })
    }

    /// The same for the closed prefix. Each call searches some more keys.
    pub(crate) fn report_on_prefix(&self, closed: &ClosedPrefix, routing: &Routing) -> Option<StoreCommand> {
        let (since, node) = (closed.since, self.node.me());
        if self.store_progress.obeyed() < since {
            return None;
        }
        let (partition_locks, wall) = (self.node.partition_locks(), self.node.clock.wall());
        let (mut empty, mut is_complete, mut budget) = (Vec::new(), true, SEARCHED_KEYS_MAX);
        for &id in &closed.partitions {
            let Some(primary_epoch) = routing.own_primary_epoch(id) else { continue };
            let mut state = partition_locks.get(id)?.state.lock();
            state.check_primary(primary_epoch).ok()?;
            match state.search_prefix(closed, routing.layout(), wall, &mut budget) {
                Finding::NoKey => empty.push(id),
                Finding::NotYet if budget == 0 => return None,
                Finding::NotYet => is_complete = false,
                Finding::KeyIn(db) => {
                    let reason = StoreError::PrefixHasKeys(closed.prefix.clone(), db);
                    return Some(StoreCommand::Cancel { since, reason });
                }
            }
        }
        let is_news = closed.members.contains(&node) || !empty.is_empty();
        (is_complete && is_news).then_some(StoreCommand::Confirm { since, node, empty })
    }
}
