//! A worker tells the other nodes what its clients subscribe to ([`crate::shared::remote_subscriptions`]).

use crate::base::{Argv, SlabId};
use crate::wire::Scope;
use crate::wire::query::{Topic, change_code};
use crate::worker::{PeerLinks, Sender};
use stdx::NodeId;

/// Most subscriptions in one query, when all of them are sent on a new link.
const SUBSCRIPTIONS_PER_QUERY: usize = 1_000;

impl Sender<'_> {
    /// Sends all subscriptions on the links that lack them: new ones, and all when the feature level rises.
    pub(crate) fn tell_subscriptions(&mut self) {
        let links = self.peers.links_by_subscriptions(false);
        if links.is_empty() || !self.env.routing.has_queries() {
            return;
        }
        // The registry already includes these.
        self.tell_subscription_changes();
        let all = self.env.shared.registry.of_worker(self.env.worker());
        for (_, link) in links {
            self.peers.link_mut(link).into_iter().for_each(|link| link.has_subscriptions = true);
            self.tell(link, Scope::Query, Topic::Subscriber.query(&[&self.env.worker().to_le_bytes()]));
            for some in all.chunks(SUBSCRIPTIONS_PER_QUERY) {
                let mut query = Topic::Subscriptions.query(&[]);
                for (kind, name) in some {
                    query.append(&Argv::copy_of(&[&change_code(*kind, true), name]));
                }
                self.tell(link, Scope::Query, query);
            }
        }
    }

    /// Sends the queued changes; returns the nodes that they went to.
    #[inline]
    pub(crate) fn tell_subscription_changes(&mut self) -> Vec<NodeId> {
        if self.queues.subscription_changes.count == 0 {
            return Vec::new();
        }
        let mut query = Topic::Subscriptions.query(&[]);
        query.append(&std::mem::take(&mut self.queues.subscription_changes));
        let (nodes, links): (_, Vec<SlabId>) = self.peers.links_by_subscriptions(true).into_iter().unzip();
        links.into_iter().for_each(|link| self.tell(link, Scope::Query, query.clone()));
        nodes
    }
}

impl PeerLinks {
    /// The outbound links on which this worker's subscriptions have been sent, or have not.
    fn links_by_subscriptions(&self, are_sent: bool) -> Vec<(NodeId, SlabId)> {
        let links = self.outbound.iter().map(|(node, link)| (*node, *link));
        links
            .filter(|(_, link)| self.link(*link).is_some_and(|it| it.has_subscriptions == are_sent))
            .collect()
    }
}
