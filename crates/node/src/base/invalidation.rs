//! Changes of keys as client-side caching sees them, and its statistics.

use crate::base::ReplyTo;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// One change.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) db: u8,
    /// The key; `None` if it may be any.
    pub(crate) key: Option<Box<[u8]>>,
    /// The client whose command caused it, if known.
    pub(crate) by: Option<ReplyTo>,
}

impl Change {
    pub(crate) fn key(&self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    pub(crate) fn by(&self) -> Option<ReplyTo> {
        self.by
    }
}

/// A change as it reaches a worker that has tracking clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Heard<'a, By> {
    /// What caused it: a request on a link, or a client.
    pub(crate) by: By,
    /// `None` from a node that does not name databases.
    pub(crate) db: Option<u8>,
    /// The key; `None` if it may be any.
    pub(crate) key: Option<&'a [u8]>,
}

/// Keys that a client must drop from its cache; `None` means all.
pub(crate) type Invalidation = Option<Arc<[Vec<u8>]>>;

/// INFO statistics of a worker's tracking clients.
#[derive(Debug, Default)]
pub(crate) struct TrackingStats {
    pub(crate) clients: AtomicU64,
    pub(crate) keys: AtomicU64,
    pub(crate) items: AtomicU64,
    pub(crate) prefixes: AtomicU64,
}

impl TrackingStats {
    /// Overwrites all values.
    pub(crate) fn set(&self, clients: usize, keys: u64, items: u64, prefixes: usize) {
        self.clients.store(clients as u64, Ordering::Relaxed);
        self.keys.store(keys, Ordering::Relaxed);
        self.items.store(items, Ordering::Relaxed);
        self.prefixes.store(prefixes as u64, Ordering::Relaxed);
    }
}
