//! Messages and keyspace events that are lost with the node that should have sent them. Their subscribers are
//! disconnected, as those of a failed Redis are, and other subscribers are left alone.
//!
//! A worker tells all nodes the channels of the messages that it has yet to deliver: those of scripts and
//! transactions, ahead of their records, and those that some node has missed, ahead of PUBLISH's reply. It
//! takes that back once they have arrived. If its node fails meanwhile, the others report them as missed.
//!
//! Keyspace events are not announced: any write may have one. The failure of a primary disconnects all their
//! subscribers.

use crate::base::channels::{AtRisk, Channels};
use crate::base::{Argv, Delivery, Published, ReplyTo, SlabId};
use crate::shared::Routing;
use crate::wire::query::Query;
use crate::wire::{Message, Notice};
use crate::worker::fan_out::{AfterQuery, FanOut};
use crate::worker::{Env, PeerLinks, Sender, Worker};
use cluster::FeatureLevel;
use commands::events::database_of_channel;
use stdx::{NodeId, planted};

/// How the channels of keyspace events begin.
const EVENT_PREFIXES: [&[u8]; 2] = [b"__key", b"__subkey"];

/// What a worker tells the other nodes.
#[derive(Default)]
pub(crate) struct Announcements {
    all: AtRisk,
    /// The part of it that has not been sent.
    unsent: AtRisk,
    /// The links that have the rest, once anything has been announced.
    links: Option<Vec<SlabId>>,
}

impl Announcements {
    pub(super) fn add(&mut self, node: Option<NodeId>, channel: Option<&[u8]>) {
        if self.all.add(node, channel) {
            self.unsent.add(node, channel);
        }
    }
}

impl Sender<'_> {
    /// Announces the channels of messages that are about to be sent, if other nodes have subscribers.
    pub(crate) fn announce_messages(&mut self, messages: &Published) {
        let remote = self.env.shared.remote_subscriptions.read();
        for (_, channel) in messages.names().filter(|(kind, name)| remote.receivers(*kind, name) > 0) {
            self.peers.announcements.add(None, Some(channel));
        }
        drop(remote);
        self.announce_new_channels();
    }

    /// Sends the channels that have come to be at risk.
    #[inline]
    pub(crate) fn announce_new_channels(&mut self) {
        if !self.peers.announcements.unsent.0.is_empty() {
            self.announce(false);
        }
    }

    /// Sends all channels again if a link may lack some.
    pub(super) fn announce_on_new_links(&mut self) {
        if self.peers.announcements.links.as_ref().is_some_and(|links| *links != self.sorted_links()) {
            self.announce(true);
        }
    }

    #[inline(never)]
    fn announce(&mut self, is_whole: bool) {
        let links = self.sorted_links();
        let announcements = &mut self.peers.announcements;
        let unsent = std::mem::take(&mut announcements.unsent);
        if self.env.routing.map.feature_level() < FeatureLevel::V0_2 {
            // The next attempt sends all.
            announcements.links = Some(Vec::new());
            return;
        }
        let is_whole = is_whole || announcements.links.as_ref() != Some(&links);
        let channels = if is_whole { announcements.all.clone() } else { unsent };
        let query = Query::AtRisk { worker: self.env.worker(), is_whole, channels };
        announcements.links = Some(links.clone());
        links.into_iter().for_each(|link| self.tell(link, Message::Query(query.clone())));
    }

    fn sorted_links(&self) -> Vec<SlabId> {
        let mut links: Vec<SlabId> = self.peers.outbound.values().copied().collect();
        links.sort_unstable_by_key(|link| link.to_bits());
        links
    }

    /// Reports the messages of a transaction in doubt as missed: it may commit, and they are never sent.
    pub(crate) fn report_unsent_messages(&mut self, messages: &Published) {
        let mut channels = Channels::default();
        messages.names().for_each(|(_, name)| _ = channels.add(Some(name)));
        for member in self.env.routing.map.members.values().filter(|member| !member.is_witness()) {
            self.peers.report_missed(self.env, member.node, &channels);
        }
    }

    /// Answers a PUBLISH that has `reached` only some of the `others`, once a node knows of the gap.
    pub(crate) fn answer_partial_publish(
        &mut self,
        others: Vec<NodeId>,
        reached: Vec<NodeId>,
        reply_to: ReplyTo,
        reply: Vec<u8>,
    ) {
        self.announce_new_channels();
        self.queues.fan_outs.push(match reached.is_empty() {
            true => FanOut::of_any_receipt(self.env, others, reply_to, reply),
            false => FanOut::of_receipt(
                self.env,
                reached,
                AfterQuery::Deliver(vec![(reply_to, Delivery::Bytes(reply))]),
            ),
        });
    }
}

impl Worker {
    /// Takes back the channels that are no longer at risk, and reports those of failed nodes.
    pub(crate) fn review_messages_at_risk(&mut self) {
        if !self.peers.announcements.all.0.is_empty() && self.forget_delivered() {
            self.sender().announce(true);
        }
        if self.env.index == 0 && !self.env.shared.remote_subscriptions.read().at_risk.is_empty() {
            self.report_failed_publishers();
        }
    }

    /// True if that changes what is at risk.
    fn forget_delivered(&mut self) -> bool {
        let mut pending = Channels::default();
        let mut is_reporting = false;
        let mut add = |messages: &Argv| {
            let channels = messages.iter().step_by(2).filter(|name| database_of_channel(name).is_none());
            channels.for_each(|name| _ = pending.add(Some(name)));
        };
        for message in self.peers.forwarded() {
            match message {
                Message::Notice(Notice::Published { messages, .. }) => add(messages),
                Message::Notice(Notice::Missed { .. }) => is_reporting = true,
                _ => {}
            }
        }
        for Published { channels, shards } in self.transactions.uncommitted_messages() {
            [channels, shards].into_iter().for_each(&mut add);
        }
        let all = &mut self.peers.announcements.all.0;
        let has_changed = all.remove(&None).unwrap_or_default() != pending;
        let nodes = all.len();
        all.retain(|node, _| is_reporting || node.is_some_and(|node| self.peers.missed.contains_key(&node)));
        let has_changed = has_changed || all.len() != nodes;
        if !pending.is_empty() {
            all.insert(None, pending);
        }
        has_changed
    }

    fn report_failed_publishers(&mut self) {
        let Worker { env, peers, .. } = self;
        let mut remote = env.shared.remote_subscriptions.write();
        let is_failed = |((node, _), incarnation): &((NodeId, u16), u64), _: &mut AtRisk| {
            has_failed(&env.routing, *node, *incarnation) && !planted("keep-who-has-missed-messages")
        };
        let failed: Vec<_> = remote.at_risk.extract_if(.., is_failed).collect();
        drop(remote);
        for (((publisher, _), _), AtRisk(by_node)) in failed {
            let members = env.routing.map.members.values();
            for member in members.filter(|member| !member.is_witness() && member.node != publisher) {
                let sets = [None, Some(member.node)].into_iter().filter_map(|node| by_node.get(&node));
                sets.for_each(|channels| peers.report_missed(env, member.node, channels));
            }
        }
    }
}

impl PeerLinks {
    /// Has `node`, which may be this one, disconnect the subscribers of these channels.
    fn report_missed(&mut self, env: &Env, node: NodeId, channels: &Channels) {
        if node == env.routing.me {
            env.disconnect_subscribers_of(channels.iter());
        } else if !channels.is_empty() {
            self.note_missed_channels(env, node, channels.iter());
        }
    }
}

impl Env {
    /// Disconnects the subscribers of keyspace events if a primary has failed since `before`. A node that
    /// stops cleanly has handed its partitions over.
    pub(crate) fn report_lost_events(&self, before: &Routing) {
        // With `redirect`, subscribers get the events of their own node only.
        if self.index != 0 || !self.shared.events.enabled().is_on() || self.limits.redirects {
            return;
        }
        let primaries =
            before.map.iter().filter_map(|(_, assignment)| before.map.member(assignment.primary?));
        let mut others = primaries.filter(|member| member.is_alive() && member.node != self.routing.me);
        if others.any(|member| has_failed(&self.routing, member.node, member.incarnation)) {
            self.disconnect_subscribers(self.shared.registry.subscribers_under(&EVENT_PREFIXES));
        }
    }
}

/// Whether this process is down, replaced or no member. The map may not know a later process yet.
fn has_failed(routing: &Routing, node: NodeId, incarnation: u64) -> bool {
    routing.map.member(node).is_none_or(|member| {
        member.incarnation > incarnation || member.incarnation == incarnation && !member.is_alive()
    })
}
