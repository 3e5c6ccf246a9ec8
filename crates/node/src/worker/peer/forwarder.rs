//! Forwards single-key commands to other nodes without leaving the fast path.
//!
//! The frame and the bookkeeping are those of any other forwarded command; see `route`.

use crate::base::{IdHasher, Owner, ReplyTo, Slab, SlabId};
use crate::shared::Routing;
use crate::wire::frame;
use crate::worker::env::Env;
use crate::worker::peer::batching::Batching;
use crate::worker::peer::forwards::tag_of;
use crate::worker::peer::links::Link;
use crate::worker::peer::{Forward, PeerLinks};
use smallvec::{SmallVec, smallvec};
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use stdx::{Mono, NodeId, PartitionId};

/// Links to other nodes, by node.
pub(crate) type Peers = HashMap<NodeId, SlabId, BuildHasherDefault<IdHasher>>;

/// What it takes to send commands to other nodes.
pub(crate) struct Forwarder<'w> {
    routing: &'w Routing,
    peers: &'w Peers,
    links: &'w mut Slab<Link>,
    forwards: &'w mut Slab<Forward>,
    batching: &'w mut Batching,
    deadline: Mono,
    /// What is added to the era of each request: see [`frame::tag_of`].
    tag: u64,
    /// Cache of the live links that this batch has used.
    known: SmallVec<[(NodeId, SlabId); 4]>,
    /// Commands sent.
    pub(crate) sent: u64,
}

impl PeerLinks {
    /// A forwarder for one batch of `client`.
    #[inline(always)]
    pub(crate) fn forwarder<'w>(&'w mut self, env: &'w Env, client: Owner) -> Forwarder<'w> {
        Forwarder {
            tag: if self.outbound.is_empty() { 0 } else { tag_of(client) },
            routing: &env.routing,
            peers: &self.outbound,
            links: &mut self.links,
            forwards: &mut self.forwards,
            batching: &mut self.batching,
            deadline: env.deadline(),
            known: SmallVec::new(),
            sent: 0,
        }
    }
}

impl Forwarder<'_> {
    /// Sends a command with a key in `partition` to its primary; the reply will be delivered to `reply_to`.
    /// `None`, with no side effects, if that is not possible now.
    #[inline]
    pub(crate) fn send(
        &mut self,
        options: frame::ClientOptions,
        partition: PartitionId,
        argv: &[&[u8]],
        reply_to: ReplyTo,
    ) -> Option<()> {
        let node = self.routing.primary(partition).filter(|node| *node != self.routing.me)?;
        let link_key = self.link_to(node)?;
        // A long request of the same client may still be in the outbox.
        let link = self.links.get_mut(link_key).filter(|link| link.outbox.is_empty())?;
        let route = self.routing.route(partition);
        let key = self.forwards.next_key();
        let id = key.to_bits();
        let era = link.era | self.tag;
        let deadline = self.deadline;
        let request = frame::encode_single_key(&mut link.output, id, era, route, options, argv);
        let batch = Some(self.batching.add_request(link_key, link, reply_to.owner));
        let routes = smallvec![route];
        self.forwards.insert(Forward {
            message: request.into(),
            routes,
            reply_to,
            link: link_key,
            deadline,
            part_of: None,
            relay: None,
            batch,
        });
        self.sent += 1;
        Some(())
    }

    /// The link to a node, if it is up.
    fn link_to(&mut self, node: NodeId) -> Option<SlabId> {
        if let Some((_, key)) = self.known.iter().find(|(known, _)| *known == node) {
            return Some(*key);
        }
        let key = *self.peers.get(&node)?;
        self.links.get(key).filter(|link| !link.closing)?;
        self.known.push((node, key));
        Some(key)
    }
}
