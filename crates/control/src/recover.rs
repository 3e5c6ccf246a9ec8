//! Recovery after a majority of the voters is permanently lost, which only an operator can know.
//!
//! This node becomes the only voter and the map the beginning of a new history (`RaftHandle::begin_anew`).
//! Then everything goes its usual way: this process and other survivors register again with the copies they
//! have, in memory or from disk, and new members are made voters.

use cluster::ClusterMap;
use cluster::gossip::MemberState as Seen;
use std::sync::Arc;
use stdx::NodeId;

use super::core::Core;
use super::error::{MembershipError, refused};

impl Core {
    /// Makes this node the only voter if `is_forced`; returns the consequences, or why it is not possible.
    pub(super) async fn recover(self: &Arc<Self>, is_forced: bool) -> Result<String, MembershipError> {
        let (map, raft) = (self.raft.map(), self.raft.status());
        let Some(own) = map.member(self.me.node) else {
            return refused("this node is not a member of a cluster that it could recover");
        };
        if self.plane.may_serve(self.clock.mono()) {
            return refused("this node has a quorum: there is nothing to recover from");
        }
        let (there, lost): (Vec<NodeId>, Vec<NodeId>) =
            raft.voters.iter().partition(|node| self.answers(**node));
        if there.len() > lost.len() {
            return refused(format!(
                "{} respond, which is a majority of the voters",
                self.names(&map, &there)
            ));
        }
        let name = &own.name;
        if !is_forced {
            return Ok(format!(
                "Nothing was changed. With --force {name} becomes the only voter, without {}, and keeps its replicas of about {} of {} \
                 partitions. Its log ends at {}: where several nodes are left, choose the one with the highest number",
                self.names(&map, &lost),
                self.copies(&map),
                map.partitions,
                raft.last_log,
            ));
        }
        self.events.warn(format!(
            "an operator has declared a majority of the voters lost ({}): {name} continues as the only voter",
            self.names(&map, &lost)
        ));
        self.raft.begin_anew().await?;
        // After a restart the map lags behind the log until there is a leader; this one does not.
        let map = self.raft.map();
        Ok(format!(
            "{name} is the only voter now and keeps its replicas of {} of {} partitions. Other surviving nodes \
             rejoin automatically. Then forget the nodes that are permanently lost: partitions that only they held restart empty",
            self.copies(&map),
            map.partitions,
        ))
    }

    fn answers(&self, node: NodeId) -> bool {
        node == self.me.node || self.gossip.state(node) == Some(Seen::Alive)
    }

    fn names(&self, map: &ClusterMap, nodes: &[NodeId]) -> String {
        nodes.iter().map(|node| self.name_of(map, *node)).collect::<Vec<_>>().join(", ")
    }

    /// How many partitions this process can go on with.
    fn copies(&self, map: &ClusterMap) -> usize {
        let is_same = map.member(self.me.node).is_some_and(|own| own.incarnation == self.me.incarnation);
        let has = |(partition, assignment): &(stdx::PartitionId, &cluster::Assignment)| {
            assignment.in_sync.contains(&self.me.node)
                && (is_same || self.me.recovered.contains(&(*partition, assignment.born)))
        };
        map.iter().filter(has).count()
    }
}
