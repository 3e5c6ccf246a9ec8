//! Search in a cluster: keeps this node's indexes current, and spreads queries (`docs/design/0034-search.md`).
//!
//! The cluster map defines the indexes, and each node builds its own from the keys that it holds. A write only notes
//! its key. A [`LiveIndex`] reads such keys later, but before any query that must see them.
//!
//! The client's node sends a query to all primaries and merges their results ([`worker::route`]). At a primary it is a
//! job of short steps ([`execute`]), so that other commands run in between.
//!
//! Types of fields and indexes, the query language and scoring are in the crate `search`, which knows no cluster.

mod execute;
mod live_index;
pub(crate) mod wire;
pub(crate) mod worker;

pub(crate) use self::live_index::{LiveIndex, NotYet};
use crate::memory::usage::Usage;
use crate::shared::local_node::LocalNode;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering::Relaxed};
use stdx::Mono;
use stdx::stores::Stores;

/// The search indexes of this node, by their ids.
pub(crate) struct Indexes {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    all: RwLock<BTreeMap<u64, Arc<LiveIndex>>>,
    /// Their sizes together.
    bytes: Arc<AtomicI64>,
    /// They take turns in the background.
    turn: AtomicUsize,
}

impl Indexes {
    pub(crate) fn new(node: &Arc<LocalNode>, usage: &Arc<Usage>) -> Indexes {
        Indexes {
            node: Arc::clone(node),
            usage: Arc::clone(usage),
            all: RwLock::default(),
            bytes: Arc::default(),
            turn: AtomicUsize::default(),
        }
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<LiveIndex>> {
        self.all.read().get(&id).cloned()
    }

    /// Creates and drops indexes, before any worker routes by that map.
    pub(crate) fn follow(&self, stores: &Stores) {
        let mut dropped = self.all.read().clone();
        if dropped.keys().eq(stores.indexes().keys()) {
            return;
        }
        let mut all = BTreeMap::new();
        for (id, definition) in stores.indexes() {
            match dropped.remove(id).map_or_else(
                || LiveIndex::new(&self.node, &self.usage, &self.bytes, definition).map(Arc::new),
                Ok,
            ) {
                Ok(index) => _ = all.insert(*id, index),
                Err(error) => {
                    tracing::error!(index = ?definition.name, error, "this node cannot build an index");
                }
            }
        }
        let keys: Vec<_> = all.values().map(|index| Arc::clone(&index.keys)).collect();
        for handle in self.node.partition_locks().iter() {
            let mut state = handle.state.lock();
            state.store.set_indexes(handle.id, &keys);
            state.recount_data();
        }
        *self.all.write() = all;
        if !dropped.is_empty() {
            self.node.platform.run_in_background(Box::new(|| drop(dropped)));
        }
    }

    /// Does a short step of indexing. Returns when to come again, if there is work.
    pub(crate) fn work_in_background(&self, now: Mono) -> Option<Mono> {
        let all: Vec<_> = self.all.read().values().cloned().collect();
        let first = self.turn.load(Relaxed).checked_rem(all.len())?;
        let mut next = None;
        for (at, index) in all.iter().enumerate().cycle().skip(first).take(all.len()) {
            next = next.into_iter().chain(index.work_in_background(now)).min();
            if next == Some(now) {
                self.turn.store(at + 1, Relaxed);
                break;
            }
        }
        next
    }
}
