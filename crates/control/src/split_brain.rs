//! A member that loses its directory and has no `join` creates a second cluster. The first one stops it.
//!
//! The leader keeps contacting the addresses of members that are down. If a node with the name of such a
//! member answers gossip and is no member, the leader claims it in a gossip event; links between two clusters
//! are refused. A node that is claimed while it is the only member of another cluster stops serving.

use cluster::ClusterMap;
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;
use tokio::time::sleep;

use super::core::Core;
use super::{gossip, hex};

const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// Members contacted in one round; more take turns.
const CONTACTED_MAX: usize = 8;

/// A cluster's notice that a node has the name of one of its members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Claim {
    node: NodeId,
    cluster: u64,
}

impl Claim {
    /// The name of its gossip event.
    pub(super) const EVENT: &str = "claim";

    pub(super) fn encode(self) -> Vec<u8> {
        format!("{} {}", hex::node(self.node), hex::number(self.cluster)).into_bytes()
    }

    /// The claiming cluster, if `payload` is a claim of `node`.
    pub(super) fn cluster_for(node: NodeId, payload: &[u8]) -> Option<u64> {
        let (claimed, cluster) = std::str::from_utf8(payload).ok()?.split_once(' ')?;
        hex::parse_number(cluster).filter(|_| hex::parse_number(claimed) == Some(node.0))
    }
}

/// Looks for lost members while this node leads, and stops serving if this node is one.
pub(super) async fn watch(core: Arc<Core>) {
    for round in 0.. {
        sleep(LOOK_PERIOD).await;
        let map = core.raft.map();
        let other = core.gossip.claimed_by().filter(|cluster| *cluster != map.cluster_id);
        if let Some(cluster) = other.filter(|_| map.is_sole_member(core.me.node)) {
            core.off_thread(|plane| plane.fence()).await;
            return core.fence(&format!(
                "{} is a member of cluster {}, but this process has created a cluster of its own: start it with join and an empty dir",
                core.me.name,
                hex::number(cluster)
            ));
        }
        if core.raft.is_leader() {
            look_for_lost_members(&core, &map, round);
        }
    }
}

fn look_for_lost_members(core: &Core, map: &ClusterMap, round: usize) {
    let down: Vec<_> = map.members.values().filter(|member| !member.is_alive()).collect();
    if down.is_empty() {
        return;
    }
    let there = core.gossip.there();
    let turn =
        down.iter().cycle().skip(round * CONTACTED_MAX % down.len()).take(down.len().min(CONTACTED_MAX));
    let silent = turn.map(|member| member.gossip).filter(|at| there.iter().all(|other| other.gossip != *at));
    let namesakes = there.iter().filter(|other| {
        map.member(other.node).is_none() && down.iter().any(|member| member.name == other.name)
    });
    let claims = namesakes.map(|other| Claim { node: other.node, cluster: map.cluster_id }).collect();
    // If the gossip task is busy, the next round repeats this.
    let _ = core.gossip_commands.try_send(gossip::Command::Search { addresses: silent.collect(), claims });
}
