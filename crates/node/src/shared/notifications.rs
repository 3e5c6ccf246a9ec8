//! Which keyspace events are raised, and those that wait to be published.
//!
//! Events take writes off their shortcuts and put them in order. So they are raised only while some client in the
//! cluster can hear them. A subscription is confirmed once every node knows of it.

use crate::shared::Shared;
use crate::shared::local_node::LocalNode;
use crate::shared::shortcuts::Reason;
use commands::events::{Audience, Event, Events};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};

/// The keyspace events of all workers.
#[derive(Default)]
pub(crate) struct KeyspaceEvents {
    /// Which keyspace events are enabled and can be heard, and those not published yet. An event is recorded under the lock
    /// under which its key changed.
    enabled: AtomicU32,
    pub(crate) unpublished: Mutex<Vec<Event>>,
    /// When the enabled events were configured, in wall-clock microseconds of the node that got the CONFIG
    /// SET. Locked while they change.
    pub(crate) configured_at: Mutex<u64>,
    /// `None` until it is known. Locked while the enabled events are derived.
    pub(super) audience: Mutex<Option<Audience>>,
}

/// Brings the enabled events up to date. Call at once when the audience may have grown, and otherwise now and then.
pub(crate) fn follow_subscribers(shared: &Shared) {
    let node = &shared.node;
    let mut audience = node.events.audience.lock();
    let remote = shared.remote_subscriptions.read().audience(&node.map(), node.me(), node.clock.mono());
    let now = remote.max(shared.registry.audience());
    if audience.replace(now) != Some(now) {
        enable_events(node, now.among(node.limits().events));
    }
}

/// Changes which events are published. The audience must be locked.
pub(super) fn enable_events(node: &LocalNode, events: Events) {
    // Shortcuts raise no events, so they close first.
    node.shortcuts.set(Reason::KeyMissEvents, events.tells_misses());
    node.shortcuts.set(Reason::WriteEvents, events.tells_commands());
    node.events.enabled.store(events.bits(), Ordering::Relaxed);
    if !events.is_on() {
        node.events.unpublished.lock().clear();
    }
}

impl KeyspaceEvents {
    /// Which keyspace events are published.
    #[inline]
    pub(crate) fn enabled(&self) -> Events {
        Events::from_bits(self.enabled.load(Ordering::Relaxed))
    }

    /// Queues events for publishing. Their partitions must be locked, to keep the order of changes.
    pub(crate) fn note(&self, events: &mut Vec<Event>) {
        if !events.is_empty() {
            self.queue(events);
        }
    }

    #[inline(never)]
    fn queue(&self, events: &mut Vec<Event>) {
        let enabled = self.enabled();
        events.retain(|event| event.is_among(enabled) || event.rename_id.is_some());
        if !events.is_empty() {
            self.unpublished.lock().append(events);
        }
    }
}
