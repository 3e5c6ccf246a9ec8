//! Links to other nodes, and the requests and replies on them.

pub(crate) mod batching;
mod calls;
mod cancel;

pub(crate) mod forwarder;
pub(crate) mod forwards;
pub(crate) mod inbox;
pub(crate) mod links;
pub(crate) mod messages_at_risk;
pub(crate) mod missed_messages;
mod read_leases;
pub(crate) mod request_ids;
pub(crate) mod requests;
pub(crate) mod waiting_clients;

use self::batching::Batching;
use self::forwarder::Peers;
use self::links::Link;
use self::messages_at_risk::Announcements;
use self::missed_messages::Missed;
use crate::base::{ReplyTo, Slab, SlabId};
use crate::observation::worker::peer::Probes;
use crate::wire::{Message, Route};
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use smallvec::SmallVec;
use std::collections::{BTreeMap, HashMap};
use stdx::{Mono, NodeId};

/// A worker's links to other nodes, and the requests in flight on them.
#[derive(Default)]
pub(crate) struct PeerLinks {
    pub(crate) links: Slab<Link>,
    pub(crate) outbound: Peers,
    /// How many requests have come to be in doubt.
    doubts_begun: u64,
    pub(crate) forwards: Slab<Forward>,
    pub(crate) ids: request_ids::RequestIds,
    pub(crate) batching: Batching,
    pub(crate) probes: Probes,
    /// Per connection, the number of in-flight parts of split commands.
    parts_sent: HashMap<SlabId, u32>,
    /// Channels whose messages may not have reached other nodes.
    pub(crate) missed: BTreeMap<NodeId, Missed>,
    pub(crate) announcements: Announcements,
    working_at: Mono,
    /// Queries that wait until the log is on disk up to a position, each with when its sender gives up.
    pub(crate) awaiting_disk: Vec<(u64, ReplyTo, Mono)>,
}

/// A message sent to another node.
pub(crate) struct Forward {
    pub(crate) message: Message,
    pub(crate) routes: SmallVec<Route, 1>,
    pub(crate) reply_to: ReplyTo,
    pub(crate) link: SlabId,
    pub(crate) deadline: Mono,
    /// The connection whose command this is a part of.
    pub(crate) part_of: Option<SlabId>,
    /// The number of its batch, if it is sent in one.
    pub(crate) batch: Option<u32>,
    pub(crate) tracking: request_ids::Tracking,
}

impl PeerLinks {
    /// `sender` names this worker in the cluster.
    pub(crate) fn new(sender: u64) -> PeerLinks {
        PeerLinks { ids: request_ids::RequestIds::new(sender), ..PeerLinks::default() }
    }

    #[inline]
    pub(crate) fn link(&self, link_id: SlabId) -> Option<&Link> {
        self.links.get(link_id)
    }

    #[inline]
    pub(crate) fn link_mut(&mut self, link_id: SlabId) -> Option<&mut Link> {
        self.links.get_mut(link_id)
    }

    /// The links that this worker has opened.
    #[inline]
    pub(crate) fn outbound(&self) -> &Peers {
        &self.outbound
    }

    /// Whether parts of a connection's split commands are in flight.
    pub(crate) fn has_parts_of(&self, conn_id: SlabId) -> bool {
        self.parts_sent.contains_key(&conn_id)
    }

    /// Whether a query waits for the disk.
    pub(crate) fn awaits_disk(&self) -> bool {
        !self.awaiting_disk.is_empty()
    }

    /// Handles stalled links; returns the transit memory of all links and forwarded requests.
    pub(crate) fn survey(&mut self, env: &Env, queues: &mut Queues) -> usize {
        let forwards = self.forwards.keys().into_iter().filter_map(|key| self.forwards.get(key));
        let mut bytes = forwards.map(|forward| forward.message.payload_bytes().len()).sum();
        let mut allocated_bytes = 0;
        self.batching.age();
        for key in self.links.keys() {
            if let Some(link) = self.links.get_mut(key) {
                link.free_large_buffers(|| 0);
                let buffered = link.buffered_bytes();
                bytes += buffered;
                allocated_bytes += buffered.max(link.input.capacity() + link.output.capacity());
                link.batching.age();
            }
            self.link_has_sent(env, queues, key);
            self.release_stalled_request(env, key);
        }
        env.memory.usage.of_worker(env.index).note_links(allocated_bytes);
        bytes
    }

    /// Rises whenever a new request could overtake those in flight: with the map, and with each request in doubt.
    pub(crate) fn order_version(&self, env: &Env) -> u64 {
        env.routing.version().0 + self.doubts_begun
    }

    pub(crate) fn in_flight_version(&self, env: &Env, connection: &Connection) -> u64 {
        if connection.in_flight == 0 { self.order_version(env) } else { connection.in_flight_version }
    }

    /// Whether this worker has a link to every live data node.
    pub(crate) fn are_complete(&self, env: &Env) -> bool {
        env.routing.map.partners_of(env.routing.me).all(|member| self.link_to(member.node).is_some())
    }
}
