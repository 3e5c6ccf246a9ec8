//! Links: connections to other nodes.
//!
//! A worker opens one link to every other member and accepts the links that others open to it. On an outbound
//! link it sends requests and, as primary, replication messages; on an inbound link it answers them.

mod cuts;
pub(crate) mod outbox;
pub(crate) mod scripts;
pub(crate) mod unconfirmed;

use self::outbox::Outbox;
use self::scripts::SentScripts;
use self::unconfirmed::Unconfirmed;
use crate::base::SlabId;
use crate::wire::{frame, replica_reads};
use crate::worker::peer::PeerLinks;
use crate::worker::peer::batching::LinkBatching;
use crate::worker::peer::inbox::Inbox;
use crate::worker::peer::requests::{DeferredRoutes, GatedReplies};
use crate::worker::peer::waiting_clients::WaitingClients;
use crate::worker::queues::{Flush, Queues};
use ::scripting::Script;
use replication::Message;
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use stdx::{Mono, NodeId, PartitionId};

/// The node at the other end of a link, as authenticated in the handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LinkPeer {
    /// The node.
    pub node: NodeId,
    /// Its incarnation.
    pub incarnation: u64,
    /// Whether this side opened the link.
    pub outbound: bool,
}

/// A link that should be opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WantedLink {
    /// To which node.
    pub node: NodeId,
    /// In which incarnation.
    pub incarnation: u64,
    /// At which HTTP address.
    pub http: SocketAddr,
}

/// One link.
pub(crate) struct Link {
    pub(crate) peer: LinkPeer,
    pub(crate) input: Vec<u8>,
    pub(crate) output: Vec<u8>,
    /// A value that belongs in the output, until the driver comes for that.
    pub(crate) shared: Option<stdx::SharedPart>,
    /// What waits for space in the output.
    pub(crate) outbox: Outbox,
    /// What has arrived of frames that come in pieces.
    pub(crate) inbox: Inbox,
    /// Replies that wait for commits, by request id.
    pub(crate) gated: GatedReplies,
    pub(crate) unconfirmed: Unconfirmed,
    /// The settings of the node that opened it, as last said on it.
    pub(crate) settings: Option<replica_reads::Settings>,
    /// Routes of deferred requests, by request id.
    pub(crate) deferred_routes: HashMap<u64, DeferredRoutes>,
    /// The clients whose requests are deferred, or part of a transaction.
    pub(crate) waiting: WaitingClients,
    /// Reused buffer for one reply.
    pub(crate) scratch: Vec<u8>,
    /// Refusals received on it, sent along with every request; see [`frame`].
    pub(crate) era: u64,
    /// Refusals sent on it.
    pub(crate) refusals: u64,
    /// Clients whose requests were refused, with the refusal's number.
    pub(crate) refused_clients: HashMap<u32, u64>,

    /// Whether the node that opened it has MONITOR clients, as last said on it.
    pub(crate) is_monitored: bool,
    /// Whether this worker's subscriptions have been sent on it, so that their changes must follow.
    pub(crate) has_subscriptions: bool,
    /// The same for its [movers](crate::shared::movers), and the buckets of those at the other end.
    pub(crate) has_told_movers: bool,
    pub(crate) mover_buckets: std::collections::BTreeSet<u16>,
    pub(crate) sent_scripts: SentScripts,
    /// Ascending by digest.
    pub(crate) received_scripts: Option<Arc<[Script]>>,
    /// For requests that this node runs as transactions: up to when their time is accounted for.
    pub(crate) reported_until: HashMap<u64, Mono>,
    /// A ping is unanswered.
    pub(crate) is_probed: bool,
    /// The last cut that was said on it.
    pub(crate) told_cut: u64,
    pub(crate) batching: LinkBatching,
    pub(crate) closing: bool,
    pub(crate) flush_queued: bool,
}

impl Link {
    pub(crate) fn new(peer: LinkPeer) -> Link {
        Link {
            peer,
            input: Vec::new(),
            output: Vec::new(),
            shared: None,
            outbox: Outbox::default(),
            inbox: Inbox::default(),
            gated: GatedReplies::default(),
            unconfirmed: Unconfirmed::default(),
            settings: None,
            deferred_routes: HashMap::new(),
            scratch: Vec::new(),
            era: 0,
            refusals: 0,
            refused_clients: HashMap::new(),
            waiting: WaitingClients::default(),

            is_monitored: false,
            has_subscriptions: false,
            has_told_movers: false,
            mover_buckets: std::collections::BTreeSet::new(),
            sent_scripts: SentScripts::default(),
            received_scripts: None,
            reported_until: HashMap::new(),
            is_probed: false,
            told_cut: 0,
            batching: LinkBatching::default(),
            closing: false,
            flush_queued: false,
        }
    }
}

impl PeerLinks {
    pub(crate) fn refuse(&mut self, link_id: SlabId, peer: LinkPeer) {
        tracing::error!(peer = %peer.node, "malformed frame, closing the link");
        if let Some(link) = self.links.get_mut(link_id) {
            link.closing = true;
        }
    }

    pub(crate) fn drop_links_to(&mut self, queues: &mut Queues, node: NodeId) {
        for key in self.links.keys() {
            if self.links.get(key).is_some_and(|link| link.peer.node == node) {
                if let Some(link) = self.links.get_mut(key) {
                    link.closing = true;
                }
                self.queue_link_flush(queues, key);
            }
        }
    }

    /// The link to a node, if it is up.
    pub(crate) fn link_to(&self, node: NodeId) -> Option<SlabId> {
        let key = *self.outbound.get(&node)?;
        self.links.get(key).filter(|link| !link.closing).map(|_| key)
    }

    pub(crate) fn queue_link_flush(&mut self, queues: &mut Queues, link_id: SlabId) {
        if let Some(link) = self.links.get_mut(link_id)
            && !std::mem::replace(&mut link.flush_queued, true)
        {
            queues.flush.push(Flush::Link(link_id));
        }
    }

    pub(crate) fn answer_primary(
        &mut self,
        queues: &mut Queues,
        link_id: SlabId,
        partition: PartitionId,
        answer: &Message<'_>,
    ) {
        if let Some(link) = self.links.get_mut(link_id) {
            frame::encode_replication(&mut link.output, partition, answer);
            self.queue_link_flush(queues, link_id);
        }
    }
}
