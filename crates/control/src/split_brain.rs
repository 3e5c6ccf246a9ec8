//! A member that loses its directory and has no `join` must not create a second cluster.
//!
//! The leader keeps contacting the addresses of members that are down. If a node with the name of such a
//! member answers gossip and is no member, the leader claims it in a gossip event. Without a leader, which the
//! lost member may have been, every node does that.
//!
//! A claim takes seconds, too long for every first start. But a cluster dials its missing members several
//! times a second. So a node listens briefly before it creates a cluster, and waits for a claim only if it was
//! dialed. If it is claimed, it joins. One that was out of reach then, and is claimed while it is the only
//! member of its own cluster, stops serving: links between two clusters are refused.

use cluster::{ClusterMap, Member};
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;
use tokio::time::sleep;

use super::core::Core;
use super::{gossip, hex};

const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// Members contacted in one round; more take turns.
const CONTACTED_MAX: usize = 8;
/// How long a node listens before it creates a cluster: longer than the pause between two dials of Raft.
const LISTEN: Duration = Duration::from_millis(400);
/// How long a node that was dialed waits for a claim. Its predecessor has to be found dead first.
const CLAIM_PATIENCE: Duration = Duration::from_secs(10);
const CLAIM_POLL: Duration = Duration::from_millis(50);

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

/// Before this node creates a cluster: whether a running one takes it for a member that has lost its disk.
pub(super) async fn is_claimed_at_start(core: &Core) -> bool {
    if !core.settings.has_fixed_ports || !core.links.are_enabled() {
        return false;
    }
    sleep(LISTEN).await;
    if !core.links.is_sought() {
        return false;
    }
    core.events.info("a running cluster expects a member at this address: waiting to learn its name");
    let deadline = core.clock.mono() + CLAIM_PATIENCE;
    while core.clock.mono() < deadline {
        if let Some(cluster) = core.gossip.claimed_by() {
            let name = &core.me.name;
            let cluster = hex::number(cluster);
            core.events
                .warn(format!("{name} is a member of cluster {cluster} and has lost its dir: joining it"));
            return true;
        }
        sleep(CLAIM_POLL).await;
    }
    false
}

/// Looks for lost members while this node leads or has no lease, and stops serving if this node is one.
pub(super) async fn watch(core: Arc<Core>) {
    for round in 0.. {
        sleep(core.until_next(LOOK_PERIOD)).await;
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
        if core.raft.is_leader() || !core.plane.may_serve(core.clock.mono()) {
            look_for_lost_members(&core, &map, round);
        }
    }
}

fn look_for_lost_members(core: &Core, map: &ClusterMap, round: usize) {
    // Without a quorum the map cannot record that a member is down.
    let is_lost = |member: &&Member| {
        member.node != core.me.node && (!member.is_alive() || core.gossip.http(member.node).is_none())
    };
    let down: Vec<_> = map.members.values().filter(is_lost).collect();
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
