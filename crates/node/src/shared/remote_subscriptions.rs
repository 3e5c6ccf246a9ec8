//! How many clients of other nodes are subscribed to each name, so that a script can count them without
//! waiting.
//!
//! Every worker of another node sends its own subscriptions on its link, then their changes. They count for
//! as long as that link lasts.

use crate::base::SlabId;
use crate::base::channels::AtRisk;
use cluster::ClusterMap;
use commands::events::{Audience, Audiences};
use commands::glob;
use commands::session::ChannelKind;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// For so long after a worker has begun to tell its subscriptions, more may come, also from the other workers of its node.
const TELLING_MAX: Duration = Duration::from_secs(1);

/// An inbound link: its worker here, and its key there.
type Link = (u16, SlabId);

/// A node, and one of its workers.
type Sender = (NodeId, u16);

/// Subscribers by kind and name.
#[derive(Default)]
struct Counts([HashMap<Arc<[u8]>, u64>; 3]);

impl Counts {
    fn count(&self, kind: ChannelKind, name: &[u8]) -> u64 {
        self.0[kind as usize].get(name).copied().unwrap_or(0)
    }

    fn receivers(&self, kind: ChannelKind, channel: &[u8]) -> u64 {
        let patterns = self.0[ChannelKind::Pattern as usize].iter();
        let matching = patterns.filter(|(it, _)| kind == ChannelKind::Channel && glob::matches(it, channel));
        self.count(kind, channel) + matching.map(|(_, count)| count).sum::<u64>()
    }

    fn add(&mut self, kind: usize, name: &Arc<[u8]>) {
        *self.0[kind].entry(Arc::clone(name)).or_default() += 1;
    }

    /// False if the name has no subscribers.
    fn subtract(&mut self, kind: usize, name: &[u8], by: u64) -> bool {
        let Some(count) = self.0[kind].get_mut(name) else { return false };
        *count -= by;
        if *count == 0 {
            self.0[kind].remove(name);
        }
        true
    }
}

/// The subscriptions on all other nodes.
#[derive(Default)]
pub(crate) struct RemoteSubscriptions {
    by_link: HashMap<Link, (Sender, Counts)>,
    total: Counts,
    audiences: Audiences,
    /// The workers that have ever told theirs, each with the incarnation of its node.
    senders: BTreeMap<Sender, u64>,
    telling_until: Mono,
    /// What each worker, of a node in some incarnation, has yet to deliver (`worker::peer::messages_at_risk`).
    /// This outlasts its link.
    pub(crate) at_risk: BTreeMap<(Sender, u64), AtRisk>,
}

impl RemoteSubscriptions {
    /// A worker starts over on a new link. This node may not have noticed yet that its last one is broken.
    pub(crate) fn begin(&mut self, link: Link, sender: Sender, incarnation: u64, now: Mono) {
        self.senders.retain(|other, of| other.0 != sender.0 || *of == incarnation);
        self.senders.insert(sender, incarnation);
        self.telling_until = now + TELLING_MAX;
        if let Some(old) = self.by_link.iter().find_map(|(link, it)| (it.0 == sender).then_some(*link)) {
            self.forget(old);
        }
        self.by_link.insert(link, (sender, Counts::default()));
    }

    /// Drops what came on a link.
    pub(crate) fn forget(&mut self, link: Link) {
        let Some((_, counts)) = self.by_link.remove(&link) else { return };
        for kind in [ChannelKind::Channel, ChannelKind::Pattern, ChannelKind::Shard] {
            for (name, count) in &counts.0[kind as usize] {
                self.total.subtract(kind as usize, name, *count);
                (0..*count).for_each(|_| self.audiences.count(kind, name, false));
            }
        }
    }

    /// One subscription has begun, or ended.
    pub(crate) fn change(&mut self, link: Link, kind: ChannelKind, has_begun: bool, name: &[u8]) {
        let Some((_, counts)) = self.by_link.get_mut(&link) else { return };
        if has_begun {
            let name = Arc::from(name);
            counts.add(kind as usize, &name);
            self.total.add(kind as usize, &name);
        } else if counts.subtract(kind as usize, name, 1) {
            self.total.subtract(kind as usize, name, 1);
        } else {
            return;
        }
        self.audiences.count(kind, name, has_begun);
    }

    /// The keyspace events that they can hear. A live worker whose subscriptions are unknown may want any: it has to
    /// learn that its clients have missed some.
    pub(crate) fn audience(&self, map: &ClusterMap, me: NodeId, now: Mono) -> Audience {
        if self.are_known(map, me, now) { self.audiences.widest() } else { Audience::All }
    }

    /// Whether every worker of every live node has told its subscriptions, on a link that still lasts.
    pub(crate) fn are_known(&self, map: &ClusterMap, me: NodeId, now: Mono) -> bool {
        let mut links: BTreeMap<NodeId, usize> = BTreeMap::new();
        self.by_link.values().for_each(|((node, _), _)| *links.entry(*node).or_default() += 1);
        let is_known =
            |node| links.get(&node) == Some(&self.senders.range((node, 0)..=(node, u16::MAX)).count());
        now >= self.telling_until && map.partners_of(me).all(|member| is_known(member.node))
    }

    pub(crate) fn count(&self, kind: ChannelKind, name: &[u8]) -> u64 {
        self.total.count(kind, name)
    }

    pub(crate) fn names(&self, kind: ChannelKind) -> impl Iterator<Item = Vec<u8>> {
        self.total.0[kind as usize].keys().map(|name| name.to_vec())
    }

    /// How many get a message that is published on `channel`.
    pub(crate) fn receivers(&self, kind: ChannelKind, channel: &[u8]) -> u64 {
        self.total.receivers(kind, channel)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_link_replaces_one_that_still_seems_open() {
        let [old, new] = [1, 2].map(|index| (0, SlabId { index, generation: 0 }));
        let mut all = RemoteSubscriptions::default();
        for link in [old, new] {
            all.begin(link, (NodeId(7), 0), 1, Mono(0));
            all.change(link, ChannelKind::Channel, true, b"news");
        }
        all.change(old, ChannelKind::Channel, true, b"news");
        assert_eq!(all.count(ChannelKind::Channel, b"news"), 1);
        all.forget(old);
        assert_eq!(all.count(ChannelKind::Channel, b"news"), 1);
        all.forget(new);
        assert_eq!(all.names(ChannelKind::Channel).count(), 0);
    }
}
