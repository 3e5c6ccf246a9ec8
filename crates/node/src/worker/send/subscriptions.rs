//! A worker tells the other nodes what its clients subscribe to ([`crate::shared::remote_subscriptions`]).

use crate::base::SlabId;
use crate::shared::remote_subscriptions::RELAY_PERIOD;
use crate::wire::Message;
use crate::wire::query::{Query, SubscriptionChange};
use crate::worker::peer::PeerLinks;
use crate::worker::send::Sender;
use cluster::FeatureLevel;
use stdx::NodeId;

/// Most subscriptions in one query, when all of them are sent on a new link.
const SUBSCRIPTIONS_PER_QUERY: usize = 1_000;

impl Sender<'_> {
    /// Sends all subscriptions on new links.
    pub(crate) fn send_subscriptions(&mut self) {
        self.renew_relayed_subscriptions();
        let links = links_by_subscriptions(self.peers, false);
        if links.is_empty() {
            return;
        }
        // The registry already includes these.
        self.send_subscription_changes();
        let all = self.all_subscriptions();
        for (_, link) in links {
            self.peers.link_mut(link).into_iter().for_each(|link| link.has_subscriptions = true);
            self.tell(link, Message::Query(Query::Subscriber { worker: self.env.worker() }));
            for some in all.chunks(SUBSCRIPTIONS_PER_QUERY) {
                self.tell(link, Message::Query(Query::Subscriptions(some.to_vec())));
            }
        }
    }

    /// Sends the queued changes; returns the nodes that they went to.
    #[inline]
    pub(crate) fn send_subscription_changes(&mut self) -> Vec<NodeId> {
        if self.queues.subscription_changes.is_empty() {
            return Vec::new();
        }
        let changes = std::mem::take(&mut self.queues.subscription_changes);
        let mut nodes = self.relay_subscriptions(&changes, false);
        for (node, link) in links_by_subscriptions(self.peers, true) {
            self.tell(link, Message::Query(Query::Subscriptions(changes.clone())));
            nodes.push(node);
        }
        nodes
    }

    /// Neither end notices when a relay fails, so all subscriptions are repeated, and expire otherwise.
    fn renew_relayed_subscriptions(&mut self) {
        if self.env.now < self.peers.relay_subscriptions_at {
            return;
        }
        self.peers.relay_subscriptions_at = self.env.now + RELAY_PERIOD;
        if self.env.index == 0 && self.env.shared.remote_subscriptions.read().has_relayed() {
            self.env.shared.remote_subscriptions.write().expire_relayed(self.env.now);
        }
        if self.unlinked().is_empty() {
            return;
        }
        // The registry already includes these.
        self.send_subscription_changes();
        let all = self.all_subscriptions();
        if !all.is_empty() {
            self.relay_subscriptions(&all, true);
        }
    }

    /// Sends subscriptions to the nodes that only a relay reaches, and returns those.
    fn relay_subscriptions(&mut self, changes: &[SubscriptionChange], is_whole: bool) -> Vec<NodeId> {
        let mut nodes = self.unlinked();
        nodes.retain(|node| {
            let Some(hop) = self.next_hop(*node) else { return false };
            let query = Query::RelayedSubscriptions {
                node: self.env.routing.me,
                worker: self.env.worker(),
                is_whole,
                changes: changes.to_vec(),
            };
            self.tell(hop, Message::Query(query));
            true
        });
        nodes
    }

    fn all_subscriptions(&self) -> Vec<SubscriptionChange> {
        let all = self.env.shared.registry.of_worker(self.env.worker());
        all.into_iter()
            .map(|(kind, name)| SubscriptionChange { kind, has_begun: true, name: name.to_vec() })
            .collect()
    }

    /// The live nodes without a link, if they take relayed subscriptions.
    fn unlinked(&self) -> Vec<NodeId> {
        let routing = &self.env.routing;
        if routing.map.feature_level() < FeatureLevel::V0_2 {
            return Vec::new();
        }
        let partners = routing.map.partners_of(routing.me).map(|member| member.node);
        partners.filter(|node| self.peers.link_to(*node).is_none()).collect()
    }
}

/// The outbound links on which this worker's subscriptions have been sent, or have not.
fn links_by_subscriptions(peers: &PeerLinks, are_sent: bool) -> Vec<(NodeId, SlabId)> {
    let links = peers.outbound.iter().map(|(node, link)| (*node, *link));
    links.filter(|(_, link)| peers.link(*link).is_some_and(|it| it.has_subscriptions == are_sent)).collect()
}
