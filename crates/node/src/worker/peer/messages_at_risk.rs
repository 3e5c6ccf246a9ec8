//! Messages and keyspace events that are lost with the node that should have sent them. Their subscribers are
//! disconnected, as those of a failed Redis are, and other subscribers are left alone.
//!
//! A worker tells all nodes the channels of the messages that some node has missed, ahead of PUBLISH's reply. It takes
//! that back once that node knows. If its own node fails meanwhile, the others report them as missed. Below feature
//! level 9 it does the same for the messages of a transaction, which no record keeps.
//!
//! Keyspace events are not announced: any write may have one. The failure of a primary disconnects all their
//! subscribers.

use crate::base::SlabId;
use crate::base::channels::{AtRisk, Channels};
use crate::shared::Routing;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::peer::missed_messages::{disconnect_subscribers, disconnect_subscribers_of};
use stdx::NodeId;

/// What a worker tells the other nodes.
#[derive(Default)]
pub(crate) struct Announcements {
    pub(crate) all: AtRisk,
    /// The part of it that has not been sent.
    pub(crate) unsent: AtRisk,
    /// The links that have the rest, once anything has been announced.
    pub(crate) links: Option<Vec<SlabId>>,
}

impl Announcements {
    pub(crate) fn add(&mut self, node: Option<NodeId>, channel: Option<&[u8]>) {
        if self.all.add(node, channel) {
            self.unsent.add(node, channel);
        }
    }
}

impl PeerLinks {
    /// Has `node`, which may be this one, disconnect the subscribers of these channels.
    pub(crate) fn report_missed(&mut self, env: &Env, node: NodeId, channels: &Channels) {
        if node == env.routing.me {
            disconnect_subscribers_of(env, channels.iter());
        } else if !channels.is_empty() {
            self.note_missed_channels(env, node, channels.iter());
        }
    }
}

/// Disconnects the subscribers of keyspace events if a primary has failed since `before`. A node that
/// stops cleanly has handed its partitions over.
pub(crate) fn report_lost_events(env: &Env, before: &Routing) {
    // With `redirect`, subscribers get the events of their own node only.
    if env.index != 0 || !env.node.events.enabled().is_on() || env.limits.redirects {
        return;
    }
    let primaries = before.map.iter().filter_map(|(_, assignment)| before.map.member(assignment.primary?));
    let mut others = primaries.filter(|member| member.is_alive() && member.node != env.routing.me);
    if others.any(|member| has_failed(&env.routing, member.node, member.incarnation)) {
        disconnect_subscribers(env, env.shared.registry.subscribers_of_events());
    }
}

/// Whether this process is down, replaced or no member. The map may not know a later process yet.
pub(crate) fn has_failed(routing: &Routing, node: NodeId, incarnation: u64) -> bool {
    routing.map.member(node).is_none_or(|member| {
        member.incarnation > incarnation || member.incarnation == incarnation && !member.is_alive()
    })
}
