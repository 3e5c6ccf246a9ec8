//! Nodes that answer gossip but are not members: usually they have created their own cluster by accident.
//! And members that have the same name.

use cluster::ClusterMap;
use cluster::gossip::Identity;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};
use tokio::time::sleep;

use super::core::Core;

const LOOK_PERIOD: Duration = Duration::from_secs(1);
/// A node that joins is a member within this time.
const PATIENCE: Duration = Duration::from_secs(15);
/// Looks after which two members of one name are a mistake.
const NAMESAKE_LOOKS: u64 = 5;

/// The nodes that have answered gossip for [`PATIENCE`] without becoming members.
#[derive(Default)]
pub(super) struct Strangers(Mutex<BTreeSet<NodeId>>);

/// Whether gossip shows a node that is about to become a member.
pub(super) fn expects_members(core: &Core, map: &ClusterMap) -> bool {
    let strangers = core.strangers.0.lock();
    let is_joining = |node: &NodeId| map.member(*node).is_none() && !strangers.contains(node);
    core.gossip.reachable().iter().any(|(node, _)| is_joining(node))
}

/// Warns once about every such node.
pub(super) async fn watch(core: Arc<Core>) {
    let mut since: BTreeMap<NodeId, Mono> = BTreeMap::new();
    let mut namesake_looks = 0;
    loop {
        sleep(core.until_next(LOOK_PERIOD)).await;
        let map = core.raft.map();
        let now = core.clock.mono();
        // A node's predecessor counts as alive until it is failed over.
        let name = &core.me.name;
        let namesakes = map.members.values().filter(|other| other.is_alive() && other.name == *name).count();
        namesake_looks = if namesakes > 1 && core.plane.may_serve(now) { namesake_looks + 1 } else { 0 };
        if namesake_looks == NAMESAKE_LOOKS {
            core.events.warn(format!(
                "{namesakes} live members are named {name}: give each one a different node-id"
            ));
        }
        let mut there = core.gossip.there();
        there.retain(|identity| identity.node != core.me.node && map.member(identity.node).is_none());
        if !core.is_registered(&map) || core.is_retired() {
            there.clear();
        }
        since.retain(|node, _| there.iter().any(|identity| identity.node == *node));
        core.strangers.0.lock().retain(|node| since.contains_key(node));
        for identity in &there {
            let first = *since.entry(identity.node).or_insert(now);
            if now.since(first) >= PATIENCE && core.strangers.0.lock().insert(identity.node) {
                core.events.error(text(identity, &core.me.name));
            }
        }
    }
}

fn text(stranger: &Identity, own_name: &str) -> String {
    let Identity { name, gossip, .. } = stranger;
    format!(
        "{name} ({gossip}) answers gossip but is not a member of this cluster. If it has created its own cluster, clients see \
         two: stop whichever of {name} and {own_name} should join the other, and start it with join and an empty dir"
    )
}
