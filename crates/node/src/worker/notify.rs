//! What clients are sent without asking: keyspace events, invalidations and MONITOR lines.

mod held_events;
mod invalidation;
mod renames;
pub(crate) mod tracking;
mod tracking_table;

use self::renames::Renames;
use self::tracking::Trackers;
use crate::base::invalidation::Change;
use crate::base::{Argv, Published};
use crate::partition::State;
use crate::worker::clients::Clients;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOuts;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;
use commands::events::Event;

/// Events, messages and invalidations that are still to be sent.
#[derive(Default)]
pub(crate) struct Notifications {
    /// Keyspace events of this turn, if enabled.
    events: Vec<Event>,
    /// The messages of the script or MULTI that runs as one step.
    published: Published,
    /// Keyspace events for the other nodes, as alternating channels and payloads.
    pub(crate) unsent_events: Argv,
    /// Used by the worker that publishes events, which also gets those of other nodes.
    pub(crate) renames: Renames,
    pub(crate) held_events: held_events::HeldEvents,
    /// Clients with CLIENT TRACKING, and key changes to send to the tracking clients of all nodes.
    trackers: Trackers,
    changes: Vec<Change>,
}

/// Decides which tracking clients get invalidations, and writes those.
pub(crate) struct Notifier<'w> {
    pub(crate) notify: &'w mut Notifications,
    pub(crate) env: &'w Env,
    pub(crate) queues: &'w mut Queues,
    pub(crate) clients: &'w mut Clients,
    pub(crate) peers: &'w mut PeerLinks,
    pub(crate) fan_outs: &'w FanOuts,
}

impl Notifications {
    /// Where commands leave their keyspace events, and scripts their messages.
    #[inline]
    pub(crate) fn buffers(&mut self) -> (&mut Vec<Event>, &mut Published) {
        (&mut self.events, &mut self.published)
    }

    /// Takes the key changes of a partition, to be sent when the turn ends.
    #[inline]
    pub(crate) fn take_changes(&mut self, env: &Env, partition: stdx::PartitionId, state: &mut State) {
        if state.invalidations.is_some() {
            state.hold_invalidations(partition, env.worker());
        }
        if let Some(invalidations) = &mut state.invalidations {
            invalidations.take(&mut self.changes);
        }
    }
}
