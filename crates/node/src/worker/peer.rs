//! Links to other nodes, and the requests and replies on them.

mod batching;
mod calls;
mod cancel;
mod correlation;
pub(crate) mod forwarder;
mod forwards;
mod inbox;
pub(crate) mod links;
mod messages;
mod messages_at_risk;
pub(crate) mod missed_messages;
pub(crate) mod outbox;
mod queries;
pub(crate) mod read_leases;
mod record_sender;
pub(crate) mod relay;
pub(crate) mod requests;
mod subscriptions;
pub(crate) mod timing;
mod unconfirmed;
mod waiting_clients;

use self::batching::Batching;
use self::links::Link;
use self::messages_at_risk::Announcements;
use self::missed_messages::Missed;
use self::relay::Relay;
use crate::base::{ReplyTo, Slab, SlabId};
use crate::worker::peer::forwarder::Peers;
use crate::worker::{BlockedCommands, Env, FanOuts, Forward, Notifications, Queues};
use std::collections::{BTreeMap, HashMap};
use stdx::{Mono, NodeId};

/// A worker's links to other nodes, and the requests in flight on them.
#[derive(Default)]
pub(crate) struct PeerLinks {
    links: Slab<Link>,
    outbound: Peers,
    relays: HashMap<NodeId, Relay>,
    hop_changes: u64,
    forwards: Slab<Forward>,
    batching: Batching,
    probes: timing::Probes,
    /// Per connection, the number of in-flight parts of split commands.
    parts_sent: HashMap<SlabId, u32>,
    /// Channels whose messages may not have reached other nodes.
    missed: BTreeMap<NodeId, Missed>,
    announcements: Announcements,
    working_at: Mono,
    /// When this worker's subscriptions are next sent to the nodes that have no link.
    relay_subscriptions_at: Mono,
    /// Nodes to which messages may be on their way through a relay.
    relayed_messages: Vec<NodeId>,
    /// Queries that wait until the log is on disk up to a position, each with when its sender gives up.
    awaiting_disk: Vec<(u64, ReplyTo, Mono)>,
}

impl PeerLinks {
    #[inline]
    pub(super) fn link(&self, link_id: SlabId) -> Option<&Link> {
        self.links.get(link_id)
    }

    #[inline]
    pub(super) fn link_mut(&mut self, link_id: SlabId) -> Option<&mut Link> {
        self.links.get_mut(link_id)
    }

    /// The links that this worker has opened.
    #[inline]
    pub(super) fn outbound(&self) -> &Peers {
        &self.outbound
    }

    /// Whether parts of a connection's split commands are in flight.
    pub(super) fn has_parts_of(&self, conn_id: SlabId) -> bool {
        self.parts_sent.contains_key(&conn_id)
    }

    /// Whether a query waits for the disk.
    pub(super) fn awaits_disk(&self) -> bool {
        !self.awaiting_disk.is_empty()
    }

    /// Handles stalled links; returns the transit memory of all links and forwarded requests.
    pub(super) fn survey(&mut self, env: &Env, queues: &mut Queues) -> usize {
        let forwards = self.forwards.keys().into_iter().filter_map(|key| self.forwards.get(key));
        let mut bytes = forwards.map(|forward| forward.message.payload_bytes().len()).sum();
        let mut allocated_bytes = 0;
        self.batching.age();
        for key in self.links.keys() {
            if let Some(link) = self.links.get_mut(key) {
                let buffered = link.buffered_bytes();
                bytes += buffered;
                allocated_bytes += buffered.max(link.input.capacity() + link.output.capacity());
                link.batching.age();
            }
            self.link_has_sent(env, queues, key);
            self.release_stalled_request(env, key);
        }
        env.shared.memory.of_worker(env.index).note_links(allocated_bytes);
        bytes
    }
}

/// Puts requests on links. It runs no command and handles no response.
pub(crate) struct Sender<'w> {
    pub(super) peers: &'w mut PeerLinks,
    pub(super) env: &'w Env,
    pub(super) queues: &'w mut Queues,
    pub(super) notify: &'w mut Notifications,
    pub(super) fan_outs: &'w FanOuts,
    pub(super) blocking: &'w BlockedCommands,
}
