//! What clients are sent without asking: keyspace events, invalidations and MONITOR lines.

mod invalidation;
mod keyspace;
mod monitor;
pub(crate) mod tracking;
mod tracking_table;

use self::tracking::Trackers;
use crate::base::invalidation::Change;
use crate::base::subscriptions::Published;
use commands::events::Event;

/// Events, messages and invalidations that are still to be sent.
#[derive(Default)]
pub(crate) struct Notifications {
    /// Keyspace events of this turn, if enabled.
    pub(super) events: Vec<Event>,
    /// Keyspace events and messages published by scripts, for subscribers on other nodes.
    pub(super) published: Published,
    /// Clients with CLIENT TRACKING, and key changes to send to the tracking clients of all nodes.
    pub(super) trackers: Trackers,
    pub(super) changes: Vec<Change>,
}
