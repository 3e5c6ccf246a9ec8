//! Relays: requests to a node that this one cannot reach, but others can.
//!
//! A cable, route or firewall rule may separate two nodes while both reach the rest, so that neither is
//! failed over. Requests between them then go through a third node, which relays them and their responses
//! over its own link. The relay checks nothing else: the executing node checks primary epochs and its own
//! lease, wherever a request came from.
//!
//! Order: one connection's commands on one key must not overtake each other, so all take the same path. When
//! the path changes, so does [`PeerLinks::hop_version`], and a connection first waits for its in-flight
//! commands, as after a map change. A request that cannot be relayed, or is returned, is refused and recorded
//! like any other (`peer::requests`).
//!
//! A tracking client drops its cache after each relayed request: no invalidations are relayed (`notify::tracking`).

use crate::base::SlabId;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// How long to wait for a link before relaying: a failed node is failed over by then, or soon after.
const RELAY_DELAY: Duration = Duration::from_secs(1);

/// How a request goes to its node.
#[derive(Clone, Copy)]
pub(crate) enum NextHop {
    Link(SlabId),
    /// Through the link to a third node.
    Relay(SlabId, NodeId),
}

/// A node that is not linked.
#[derive(Clone, Copy)]
pub(crate) struct Relay {
    /// When the link was first found missing.
    missed: Mono,
    /// The node that relays requests to it.
    over: Option<NodeId>,
}

impl From<SlabId> for NextHop {
    fn from(link: SlabId) -> NextHop {
        NextHop::Link(link)
    }
}

impl PeerLinks {
    /// The link that relays to a node, once its own has been missing for long enough.
    pub(crate) fn relay_to(&mut self, env: &Env, node: NodeId) -> Option<SlabId> {
        let Relay { missed, over } = *self.relays.get(&node)?;
        if env.now.since(missed) < RELAY_DELAY {
            return None;
        }
        over.and_then(|over| self.link_to(over)).or_else(|| self.begin_relay(env, node, over))
    }

    /// Notes that messages for a node take this hop; false if they could overtake relayed ones.
    pub(crate) fn keeps_message_order(&mut self, node: NodeId, hop: NextHop) -> bool {
        let PeerLinks { relayed_messages, forwards, .. } = self;
        match (hop, relayed_messages.contains(&node)) {
            (NextHop::Relay(..), false) => relayed_messages.push(node),
            (NextHop::Link(_), true) => {
                let mut in_flight = forwards.keys().into_iter().filter_map(|key| forwards.get(key));
                if in_flight.any(|it| it.relay == Some(node) && it.message.is_notice()) {
                    return false;
                }
                relayed_messages.retain(|other| *other != node);
            }
            _ => {}
        }
        true
    }

    /// A version that changes whenever the paths of forwarded commands do.
    pub(crate) fn hop_version(&self, env: &Env) -> u64 {
        // Neither term ever decreases.
        env.routing.version().0 + self.hop_changes
    }

    /// Chooses the next relay node, round-robin after `last`.
    fn begin_relay(&mut self, env: &Env, node: NodeId, last: Option<NodeId>) -> Option<SlabId> {
        let partners = env.routing.map.partners_of(env.routing.me);
        let others: Vec<NodeId> = partners.map(|member| member.node).filter(|other| *other != node).collect();
        let (before, after): (Vec<NodeId>, Vec<NodeId>) =
            others.into_iter().partition(|other| last.is_some_and(|last| *other <= last));
        let (over, link) =
            after.into_iter().chain(before).find_map(|other| Some((other, self.link_to(other)?)))?;
        if self.relays.get_mut(&node)?.over.replace(over) != Some(over) {
            tracing::debug!(to = %node, %over, "no link: requests go by another node");
            self.hop_changes += 1;
        }
        Some(link)
    }

    /// The link to a node is gone: the wait for it begins now, not with the first request of each worker.
    pub(crate) fn miss_link(&mut self, env: &Env, node: NodeId) {
        self.relays.entry(node).or_insert(Relay { missed: env.now, over: None });
    }

    /// The node is linked again.
    pub(crate) fn end_relay(&mut self, node: NodeId) {
        if self.relays.remove(&node).is_some_and(|relay| relay.over.is_some()) {
            self.hop_changes += 1;
        }
    }

    /// Tries another relay node after a request was returned.
    pub(crate) fn change_relay(&mut self, env: &Env, node: NodeId) {
        let over = self.relays.get(&node).and_then(|relay| relay.over);
        if over.is_some() {
            self.begin_relay(env, node, over);
        }
    }

    /// Whether some node is not linked.
    pub(crate) fn has_relays(&self) -> bool {
        !self.relays.is_empty()
    }
}
