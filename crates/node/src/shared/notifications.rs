//! Keyspace events that wait to be published.

use commands::events::{Event, Events};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

/// The keyspace events of all workers.
#[derive(Default)]
pub(crate) struct KeyspaceEvents {
    /// Which keyspace events are enabled, and those not published yet. An event is recorded under the lock
    /// under which its key changed.
    enabled: AtomicU32,
    pub(crate) unpublished: Mutex<Vec<Event>>,
    /// When the enabled events were configured, in wall-clock microseconds of the node that got the CONFIG
    /// SET. Locked while they change.
    pub(crate) configured_at: Mutex<u64>,
}

impl KeyspaceEvents {
    /// Which keyspace events are published.
    #[inline]
    pub(crate) fn enabled(&self) -> Events {
        Events::from_bits(self.enabled.load(Ordering::Relaxed))
    }

    /// Changes which events are published.
    pub(super) fn enable(&self, events: Events) {
        self.enabled.store(events.bits(), Ordering::Relaxed);
        if !events.is_on() {
            self.unpublished.lock().clear();
        }
    }

    /// Queues events for publishing. Their partitions must be locked, to keep the order of changes.
    pub(crate) fn note(&self, events: &mut Vec<Event>) {
        if !events.is_empty() {
            self.unpublished.lock().append(events);
        }
    }
}
