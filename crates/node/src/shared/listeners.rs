//! The workers and links that get every key change, for `CLIENT TRACKING` (docs/internals/design/0013-tracking.md).

use crate::base::SlabId;
use crate::base::invalidation::TrackingStats;
use crate::partition::mutexes::PartitionHandle;
use crate::partition::pending_invalidations::PendingInvalidations;
use crate::shared::local_node::LocalNode;
use commands::info::TrackingInfo;
use parking_lot::RwLock;
use smallvec::SmallVec;
use std::sync::atomic::{AtomicBool, Ordering};

/// A receiver of all changes: a local worker for its own clients, or the other end of one of its links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Listener {
    pub(crate) worker: u16,
    pub(crate) link: Option<SlabId>,
}

/// All listeners of a node.
#[derive(Debug)]
pub(crate) struct Listeners {
    all: RwLock<SmallVec<Listener, 4>>,
    /// Whether partitions that are made from now on note changes.
    has_any: AtomicBool,
    /// INFO statistics of tracking clients, by worker.
    pub(crate) figures: Vec<TrackingStats>,
}

impl Listeners {
    /// No listeners, on a node with `workers` workers.
    pub(crate) fn new(workers: usize) -> Listeners {
        let figures = (0..workers).map(|_| TrackingStats::default()).collect();
        Listeners { all: RwLock::default(), has_any: AtomicBool::new(false), figures }
    }

    pub(crate) fn all(&self) -> SmallVec<Listener, 4> {
        self.all.read().clone()
    }

    /// What a new partition begins with.
    pub(crate) fn invalidations(&self) -> Option<Box<PendingInvalidations>> {
        self.has_any.load(Ordering::SeqCst).then(Box::default)
    }

    /// Statistics of client-side caching, summed over the workers.
    pub(crate) fn info(&self) -> TrackingInfo {
        self.figures.iter().fold(TrackingInfo::default(), |mut total, worker| {
            total.clients += worker.clients.load(Ordering::Relaxed);
            total.keys += worker.keys.load(Ordering::Relaxed);
            total.items += worker.items.load(Ordering::Relaxed);
            total.prefixes += worker.prefixes.load(Ordering::Relaxed);
            total
        })
    }

    /// Starts or stops sending every change to `listener`; in effect once this returns.
    pub(crate) fn listen(&self, node: &LocalNode, listener: Listener, on: bool) {
        let mut all = self.all.write();
        let had_any = !all.is_empty();
        all.retain(|other| *other != listener);
        if on {
            all.push(listener);
        }
        if had_any != all.is_empty() {
            return;
        }
        // Set the flag first: partitions that are created meanwhile read it.
        self.has_any.store(on, Ordering::SeqCst);
        let set = |handle: PartitionHandle<'_>| handle.state.lock().invalidations = on.then(Box::default);
        node.partition_locks().iter().for_each(set);
    }
}
