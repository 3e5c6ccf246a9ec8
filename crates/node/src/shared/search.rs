//! The search indexes of this node, as the cluster map defines them (`docs/design/0034-search.md`).

mod live_index;

pub(crate) use self::live_index::{LiveIndex, NotYet};
use super::Shared;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use stdx::Mono;
use stdx::stores::Stores;

/// By their ids.
#[derive(Default)]
pub(crate) struct Indexes {
    all: RwLock<BTreeMap<u64, Arc<LiveIndex>>>,
    /// They take turns in the background.
    turn: AtomicUsize,
}

impl Indexes {
    pub(crate) fn get(&self, id: u64) -> Option<Arc<LiveIndex>> {
        self.all.read().get(&id).cloned()
    }
}

impl Shared {
    /// Creates and drops indexes, before any worker routes by that map.
    pub(super) fn follow_indexes(&self, stores: &Stores) {
        let mut dropped = self.indexes.all.read().clone();
        if dropped.keys().eq(stores.indexes().keys()) {
            return;
        }
        let mut all = BTreeMap::new();
        for (id, definition) in stores.indexes() {
            match dropped.remove(id).map_or_else(|| LiveIndex::new(definition).map(Arc::new), Ok) {
                Ok(index) => _ = all.insert(*id, index),
                Err(error) => {
                    tracing::error!(index = ?definition.name, error, "this node cannot build an index");
                }
            }
        }
        let keys: Vec<_> = all.values().map(|index| Arc::clone(&index.keys)).collect();
        for handle in self.partition_locks().iter() {
            let mut state = handle.state.lock();
            state.store.set_indexes(handle.id, &keys);
            state.recount_data();
        }
        *self.indexes.all.write() = all;
        if !dropped.is_empty() {
            self.platform.run_in_background(Box::new(|| drop(dropped)));
        }
    }

    /// Does a short step of indexing. Returns when to come again, if there is work.
    pub(crate) fn index_in_background(&self, now: Mono) -> Option<Mono> {
        let all: Vec<_> = self.indexes.all.read().values().cloned().collect();
        let first = self.indexes.turn.load(Relaxed).checked_rem(all.len())?;
        let mut next = None;
        for (at, index) in all.iter().enumerate().cycle().skip(first).take(all.len()) {
            next = next.into_iter().chain(index.work_in_background(self, now)).min();
            if next == Some(now) {
                self.indexes.turn.store(at + 1, Relaxed);
                break;
            }
        }
        next
    }
}
