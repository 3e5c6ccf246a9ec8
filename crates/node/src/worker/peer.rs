//! Links to other nodes, and the requests and replies on them.

mod forwards;
mod inbox;
pub(crate) mod links;
pub(crate) mod missed_messages;
pub(crate) mod outbox;
pub(crate) mod relay;
pub(crate) mod requests;
pub(crate) mod rows;
mod waiting_clients;

use self::links::Link;
use self::missed_messages::Missed;
use self::relay::Relay;
use crate::base::slab::{Slab, SlabId};
use crate::worker::Forward;
use crate::worker::blocking::BlockedCommands;
use crate::worker::env::Env;
use crate::worker::fast_path::forwarder::Peers;
use crate::worker::multi_node::MultiNodeOps;
use crate::worker::notify::Notifications;
use crate::worker::queues::Queues;
use std::collections::{BTreeMap, HashMap};
use stdx::{Mono, NodeId};

/// A worker's links to other nodes, and the requests in flight on them.
pub(crate) struct PeerLinks {
    pub(super) links: Slab<Link>,
    pub(super) outbound: Peers,
    pub(super) relays: HashMap<NodeId, Relay>,
    hop_changes: u64,
    pub(super) forwards: Slab<Forward>,
    /// Per connection, the number of in-flight parts of split commands and long-running scripts.
    pub(super) parts_sent: HashMap<SlabId, u32>,
    /// Channels whose messages may not have reached other nodes.
    missed: BTreeMap<NodeId, Missed>,
    pub(super) attach_at: Mono,
    working_at: Mono,
}

impl PeerLinks {
    pub(super) fn new(now: Mono) -> PeerLinks {
        PeerLinks {
            links: Slab::new(),
            outbound: Peers::default(),
            relays: HashMap::new(),
            hop_changes: 0,
            forwards: Slab::new(),
            parts_sent: HashMap::new(),
            missed: BTreeMap::new(),
            attach_at: now,
            working_at: now,
        }
    }
}

/// Puts requests on links. It runs no command and handles no response.
pub(crate) struct Sender<'w> {
    pub(super) peers: &'w mut PeerLinks,
    pub(super) env: &'w Env,
    pub(super) queues: &'w mut Queues,
    pub(super) notify: &'w mut Notifications,
    pub(super) multi_node_ops: &'w MultiNodeOps,
    pub(super) blocking: &'w BlockedCommands,
}
