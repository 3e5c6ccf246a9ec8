//! Tells other nodes which channels may lose messages (`peer::messages_at_risk`), and which have.

use crate::base::channels::Channels;
use crate::base::{Delivery, Published, PublishedMessage, ReplyTo, SlabId};
use crate::wire::query::Query;
use crate::wire::{Message, Notice};
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::then::AfterQuery;
use crate::worker::peer::missed_messages::Missed;
use crate::worker::send::Sender;
use cluster::FeatureLevel;
use stdx::NodeId;

impl Sender<'_> {
    /// Below feature level 9: announces the channels of a transaction's messages, if other nodes have subscribers.
    pub(crate) fn announce_messages(&mut self, messages: &Published) {
        let remote = self.env.shared.remote_subscriptions.read();
        for message in messages.iter().filter(|it| remote.receivers(it.kind, it.channel) > 0) {
            self.peers.announcements.add(None, Some(message.channel));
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
    pub(crate) fn announce(&mut self, is_whole: bool) {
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

    /// Reports messages as missed by all nodes but those that they have `reached`.
    pub(crate) fn report_missed_messages<'a>(
        &mut self,
        messages: impl Iterator<Item = PublishedMessage<'a>>,
        reached: &[NodeId],
    ) {
        let members = self.env.routing.map.members.values();
        let mut others = members.filter(|it| !it.is_witness() && !reached.contains(&it.node)).peekable();
        if others.peek().is_some() {
            let mut channels = Channels::default();
            messages.for_each(|message| _ = channels.add(Some(message.channel)));
            others.for_each(|member| self.peers.report_missed(self.env, member.node, &channels));
            self.announce_new_channels();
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

    /// Notifies the nodes that are reachable again. A process that has ended has no subscribers left.
    pub(crate) fn send_missed_channels(&mut self) {
        for (node, missed) in std::mem::take(&mut self.peers.missed) {
            let member =
                self.env.routing.map.member(node).filter(|member| member.incarnation == missed.incarnation);
            let Some(is_alive) = member.map(cluster::Member::is_alive) else { continue };
            let Some(link) = is_alive.then(|| self.peers.link_to(node)).flatten() else {
                self.peers.missed.insert(node, missed);
                continue;
            };
            let Missed { incarnation, channels } = missed;
            self.tell(link, Message::Notice(Notice::Missed { incarnation, channels }));
        }
        self.announce_on_new_links();
    }
}
