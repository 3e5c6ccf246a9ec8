//! The workers and links that are sent every change of a key, for `CLIENT TRACKING` (docs/design/0013-tracking.md).

use super::Shared;
use crate::base::invalidation::Figures;
use crate::base::slab::SlabId;
use crate::partition::locks::Cell;
use crate::partition::pending_invalidations::PendingInvalidations;
use parking_lot::RwLock;
use smallvec::SmallVec;
use std::sync::atomic::{AtomicBool, Ordering};

/// Who is told of all changes: a worker of this node for its own clients, or the other end of one of its links.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Listener {
    pub(crate) worker: u16,
    pub(crate) link: Option<SlabId>,
}

/// All listeners of a node.
#[derive(Debug)]
pub(crate) struct Listeners {
    all: RwLock<SmallVec<[Listener; 4]>>,
    /// Whether partitions that are made from now on note changes.
    has_any: AtomicBool,
    /// What INFO says of the clients that keep copies, by worker.
    pub(crate) figures: Vec<Figures>,
}

impl Listeners {
    /// None, on a node of so many workers.
    pub(crate) fn new(workers: usize) -> Listeners {
        let figures = (0..workers).map(|_| Figures::default()).collect();
        Listeners { all: RwLock::default(), has_any: AtomicBool::new(false), figures }
    }

    pub(crate) fn all(&self) -> SmallVec<[Listener; 4]> {
        self.all.read().clone()
    }

    /// Whether anybody listens.
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Relaxed)
    }

    /// What a new partition begins with.
    pub(crate) fn invalidations(&self) -> Option<Box<PendingInvalidations>> {
        self.has_any.load(Ordering::SeqCst).then(Box::default)
    }
}

impl Shared {
    /// From when this returns on, `listener` is told of every change, or no longer.
    pub(crate) fn listen(&self, listener: Listener, on: bool) {
        let mut all = self.listeners.all.write();
        let had_any = !all.is_empty();
        all.retain(|other| *other != listener);
        if on {
            all.push(listener);
        }
        if had_any != all.is_empty() {
            return;
        }
        // First this, then the partitions: those that are made meanwhile look at it.
        self.listeners.has_any.store(on, Ordering::SeqCst);
        let set = |cell: Cell<'_>| cell.state.lock().invalidations = on.then(Box::default);
        self.cells().iter().for_each(set);
    }
}
