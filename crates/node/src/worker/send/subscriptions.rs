//! A worker tells the other nodes what its clients subscribe to ([`crate::shared::remote_subscriptions`]).

use crate::base::SlabId;
use crate::wire::Message;
use crate::wire::query::{Query, SubscriptionChange};
use crate::worker::fan_out::queries::{Receivers, partners};
use crate::worker::peer::PeerLinks;
use crate::worker::send::Sender;
use stdx::NodeId;

/// Most subscriptions in one query, when all of them are sent on a new link.
const SUBSCRIPTIONS_PER_QUERY: usize = 1_000;

impl Sender<'_> {
    /// Sends all subscriptions on new links.
    pub(crate) fn send_subscriptions(&mut self) {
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

    /// Sends the queued changes; returns the nodes whose receipt their confirmation waits for.
    #[inline]
    pub(crate) fn send_subscription_changes(&mut self) -> Option<Receivers> {
        if self.queues.subscription_changes.is_empty() {
            return None;
        }
        let changes = std::mem::take(&mut self.queues.subscription_changes);
        let mut nodes = Vec::new();
        for (node, link) in links_by_subscriptions(self.peers, true) {
            self.tell(link, Message::Query(Query::Subscriptions(changes.clone())));
            nodes.push(node);
        }
        // A node that does not know of a subscriber drops its messages. Without a quorum, none would be declared failed.
        let is_needed = changes.iter().any(|it| it.has_begun) && !self.env.node.serving.is_cut_off();
        let nodes = if is_needed { partners(self.env).collect() } else { nodes };
        (!nodes.is_empty()).then_some(Receivers { nodes, is_needed })
    }

    fn all_subscriptions(&self) -> Vec<SubscriptionChange> {
        let all = self.env.shared.registry.of_worker(self.env.worker());
        all.into_iter()
            .map(|(kind, name)| SubscriptionChange { kind, has_begun: true, name: name.to_vec() })
            .collect()
    }
}

/// The outbound links on which this worker's subscriptions have been sent, or have not.
fn links_by_subscriptions(peers: &PeerLinks, are_sent: bool) -> Vec<(NodeId, SlabId)> {
    let links = peers.outbound.iter().map(|(node, link)| (*node, *link));
    links.filter(|(_, link)| peers.link(*link).is_some_and(|it| it.has_subscriptions == are_sent)).collect()
}
