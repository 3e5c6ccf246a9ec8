//! Forwards single-key commands to other nodes without leaving the fast path.
//!
//! The frame and the bookkeeping are those of any other forwarded command; see `route`.

use crate::base::KeyLocation;
use crate::base::{IdHasher, Owner, ReplyTo, Slab, SlabId};
use crate::worker::peer::request_ids::{Read, RequestIds, Tracking, is_exactly_once};
use crate::worker::request::only_reads;
use commands::{Command, Flags};

use crate::wire::frame;
use crate::worker::env::Env;
use crate::worker::peer::batching::Batching;
use crate::worker::peer::forwards::tag_of;
use crate::worker::peer::links::Link;
use crate::worker::peer::{Forward, PeerLinks};
use smallvec::SmallVec;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use stdx::{Mono, NodeId};

/// Links to other nodes, by node.
pub(crate) type Peers = HashMap<NodeId, SlabId, BuildHasherDefault<IdHasher>>;

/// What it takes to send commands to other nodes.
pub(crate) struct Forwarder<'w> {
    env: &'w Env,
    ids: &'w mut RequestIds,
    peers: &'w Peers,
    links: &'w mut Slab<Link>,
    forwards: &'w mut Slab<Forward>,
    batching: &'w mut Batching,
    deadline: Mono,
    /// What is added to the era of each request: see [`frame::tag_of`].
    tag: u64,
    /// Cache of the live links that this batch has used.
    known: SmallVec<(NodeId, SlabId), 4>,
    /// Commands sent.
    pub(crate) sent: u64,
}

impl PeerLinks {
    /// A forwarder for one batch of `client`.
    #[inline(always)]
    pub(crate) fn forwarder<'w>(&'w mut self, env: &'w Env, client: Owner) -> Forwarder<'w> {
        Forwarder {
            tag: if self.outbound.is_empty() { 0 } else { tag_of(client) },
            env,
            ids: &mut self.ids,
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
    /// Sends a command with a key at `location` to its primary, or to the nearby replica; the reply goes to `reply_to`.
    /// `None`, with no side effects, if that is not possible now.
    #[inline]
    pub(crate) fn send(
        &mut self,
        options: frame::ClientOptions,
        location: &KeyLocation,
        command: &Command,
        argv: &[&[u8]],
        reply_to: ReplyTo,
    ) -> Option<()> {
        let partition = location.partition;
        let is_nearby = options.is_nearby;
        let primary = || self.env.routing.primary(partition).filter(|node| *node != self.env.routing.me);
        let node = if is_nearby { self.env.routing.nearby(partition)? } else { primary()? };
        let link_key = self.link_to(node)?;
        // A long request of the same client may still be in the outbox.
        self.links.get(link_key).filter(|link| link.outbox.is_empty())?;
        let tracking = match reply_to.owner {
            Owner::Connection(conn_id) if is_exactly_once(self.env) => {
                self.track(conn_id, location, command, is_nearby)?
            }
            _ => Tracking::None,
        };
        let link = self.links.get_mut(link_key).expect("it was just there");
        let route = self.env.routing.route(partition);
        let key = self.forwards.next_key();
        let id = key.to_bits();
        let era = link.era | self.tag;
        let deadline = self.deadline;
        link.tell_cut(self.env);
        let request = frame::encode_single_key(
            &mut link.output,
            id,
            era,
            self.ids.id_of(tracking),
            route,
            options,
            argv,
        );
        let batch = Some(self.batching.add_request(link_key, link, reply_to.owner));
        let routes = SmallVec::inline([route]);
        self.forwards.insert(Forward {
            message: request.into(),
            routes,
            reply_to,
            link: link_key,
            deadline,
            part_of: None,
            batch,
            tracking,
        });
        self.sent += 1;
        Some(())
    }

    /// Notes the next forward among those of its client. `None` if it would overtake a read, which the general path sees to.
    #[inline(always)]
    fn track(
        &mut self,
        conn_id: SlabId,
        location: &KeyLocation,
        command: &Command,
        is_nearby: bool,
    ) -> Option<Tracking> {
        let (partition, hash) = (location.partition, location.locator.hash() as u16);
        let reads = self.ids.reads_of(conn_id, self.forwards);
        let has_key = |it: &Read| it.partition == partition && it.hash.is_none_or(|it| it == hash);
        if command.flags.has(Flags::WRITE) {
            return (!reads.iter().any(has_key)).then(|| self.ids.begin(self.env.now));
        }
        let passes_replica = !is_nearby && self.env.routing.nearby(partition).is_some();
        if passes_replica && reads.iter().any(|it| it.is_nearby && has_key(it)) {
            return None;
        }
        if !only_reads(command) {
            return Some(Tracking::None);
        }
        reads.push_back(Read { forward: self.forwards.next_key(), partition, hash: Some(hash), is_nearby });
        Some(Tracking::Read)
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
