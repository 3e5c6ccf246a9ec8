//! Search in a cluster: keeps this node's indexes current, and spreads queries (`docs/internals/design/0034-search.md`).
//!
//! The cluster map defines the indexes, and each node builds its own from the keys that it holds. A write only notes
//! its key. A [`LiveIndex`] reads such keys later, but before any query that must see them.
//!
//! The client's node sends a query to all primaries and merges their results ([`worker::route`]). At a primary it is a
//! job of short steps ([`execute`]), so that other commands run in between.
//!
//! Types of fields and indexes, the query language and scoring are in the crate `search`, which knows no cluster.

pub(crate) mod cursors;
mod execute;
mod handovers;
mod live_index;
pub(crate) mod wire;
pub(crate) mod worker;

use self::cursors::Cursors;
use self::handovers::Handovers;
use self::live_index::Common;
pub(crate) use self::live_index::{LiveIndex, NotYet};
use crate::memory::store_limits::StoreLimits;
use crate::memory::usage::Usage;
use crate::shared::local_node::LocalNode;
use parking_lot::RwLock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use stdx::Mono;
use stdx::stores::Stores;
use store::IndexTable;

/// A partition with no more changed keys counts as indexed. Steady writes always leave a few, and the first search
/// after a handover may have to read those of many partitions.
const INDEXED_CHANGES_MAX: usize = 4;

/// The search indexes of this node, by their ids.
pub(crate) struct Indexes {
    common: Arc<Common>,
    all: RwLock<BTreeMap<u64, Arc<LiveIndex>>>,
    /// That of the stores that they follow.
    version: AtomicU64,
    /// They take turns in the background, from this id on.
    turn: AtomicU64,
    pub(crate) cursors: Arc<Cursors>,
    pub(crate) handovers: Handovers,
}

impl Indexes {
    pub(crate) fn new(node: &Arc<LocalNode>, usage: &Arc<Usage>, store_limits: &Arc<StoreLimits>) -> Indexes {
        let (bytes, news, all, version, turn, cursors, handovers) = Default::default();
        let (node, usage, store_limits) = (Arc::clone(node), Arc::clone(usage), Arc::clone(store_limits));
        let common = Arc::new(Common { node, usage, store_limits, bytes, news });
        Indexes { common, all, version, turn, cursors, handovers }
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<LiveIndex>> {
        self.all.read().get(&id).cloned()
    }

    /// A worker with an older [`Stores::version`] may name indexes that are gone.
    pub(crate) fn version(&self) -> u64 {
        self.version.load(Relaxed)
    }

    /// Creates and drops indexes, before any worker routes by that map.
    pub(crate) fn follow(&self, stores: &Stores) {
        self.version.store(stores.version(), Relaxed);
        let mut dropped = self.all.read().clone();
        if dropped.keys().eq(stores.indexes().keys()) {
            return;
        }
        let mut all = BTreeMap::new();
        for (id, definition) in stores.indexes() {
            match dropped
                .remove(id)
                .map_or_else(|| LiveIndex::new(&self.common, *id, definition).map(Arc::new), Ok)
            {
                Ok(index) => _ = all.insert(*id, index),
                Err(error) => {
                    tracing::error!(index = ?definition.name, error, "this node cannot build an index");
                }
            }
        }
        let table = Arc::new(IndexTable::new(all.values().map(|index| Arc::clone(&index.keys)).collect()));
        let is_new = |index: &&Arc<LiveIndex>| self.get(index.keys.id).is_none();
        let added: Vec<_> = all.values().filter(is_new).map(|index| Arc::clone(&index.keys)).collect();
        for handle in self.common.node.partition_locks().iter() {
            let mut state = handle.state.lock();
            state.store.set_indexes(handle.id, &table, &added);
            state.recount_data();
        }
        *self.all.write() = all;
        // The background could not find them yet.
        added.iter().for_each(|keys| self.common.news.add(keys.id));
        self.sweep_cursors(self.common.node.clock.mono());
        if !dropped.is_empty() {
            dropped.values().for_each(|index| index.is_dropped.store(true, Relaxed));
            self.common.node.platform.run_in_background(Box::new(|| drop(dropped)));
        }
    }

    pub(crate) fn sweep_cursors(&self, now: Mono) {
        let all = self.all.read();
        let bytes = self.cursors.sweep(|id| all.contains_key(&id), now);
        self.common.usage.cursor_bytes.store(bytes as u64, Relaxed);
    }

    /// The answer to [`crate::wire::query::Query::Indexed`]. An index without room would keep the others waiting in vain.
    pub(crate) fn indexed_partitions(&self) -> Vec<u8> {
        let (node, mut indexed) = (&self.common.node, BTreeSet::new());
        let (map, locks) = (node.map(), node.partition_locks());
        for handle in
            locks.iter().filter(|it| map.assignment(it.id).is_some_and(|it| it.in_sync.contains(&node.me())))
        {
            let changes = handle.state.lock().store.index_changes_len();
            indexed.extend(changes.filter(|len| *len <= INDEXED_CHANGES_MAX).map(|_| handle.id));
        }
        for index in self.all.read().values().filter(|index| !index.lacks_room()) {
            index.visit_behind(INDEXED_CHANGES_MAX, |partition| _ = indexed.remove(&partition));
        }
        indexed.into_iter().flat_map(|id| id.0.to_le_bytes()).collect()
    }

    /// Whether [`Indexes::work_in_background`] may have work that it has not announced. It is then true only once.
    pub(crate) fn take_news(&self) -> bool {
        self.common.news.is_fresh.load(Relaxed) && self.common.news.is_fresh.swap(false, Relaxed)
    }

    /// Does a short step of indexing. Returns when to come again, if there is work.
    pub(crate) fn work_in_background(&self, now: Mono) -> Option<Mono> {
        let (ids, turn) = (&self.common.news.ids, self.turn.load(Relaxed));
        let (mut active, mut next) = (Vec::from_iter(ids.lock().iter().copied()), None);
        let first = active.partition_point(|id| *id < turn);
        active.rotate_left(first);
        for id in active {
            ids.lock().remove(&id);
            let Some(at) = self.get(id).and_then(|index| index.work_in_background(now)) else { continue };
            ids.lock().insert(id);
            next = Some(next.map_or(at, |other| at.min(other)));
            if at == now {
                self.turn.store(id + 1, Relaxed);
                break;
            }
        }
        next
    }
}
