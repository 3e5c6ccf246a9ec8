//! Recovery after a majority of the voters is permanently lost, which only an operator can know.
//!
//! This node becomes the only voter and the map the beginning of a new history (`RaftHandle::begin_anew`).
//! Then everything goes its usual way: this process and other survivors register again with the copies they
//! have, in memory or from disk, and new members are made voters.

use cluster::ClusterMap;
use cluster::gossip::MemberState as Seen;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Epoch, NodeId, PartitionId};
use tokio::time::{Instant, sleep};

use super::core::Core;
use super::error::{MembershipError, refused};

/// A lease can end before gossip has missed the dead. These are the longest waits for a suspicion, and for its outcome.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(7);
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(25);
const GOSSIP_PERIOD: Duration = Duration::from_millis(50);

/// Makes this node the only voter if `is_forced`; returns the consequences, or why it is not possible.
pub(super) async fn recover(core: &Arc<Core>, is_forced: bool) -> Result<String, MembershipError> {
    let map = core.raft.map();
    let Some(own) = map.member(core.me.node) else {
        return refused("this node is not a member of a cluster that it could recover");
    };
    let lost = lost_voters(core, &map).await?;
    let name = &own.name;
    if !is_forced {
        let holdings = holdings(core, &map).await;
        return Ok(format!(
            "Nothing was changed. With --force {name} becomes the only voter, without {}, and keeps its replicas of about \
             {holdings}. Its log ends at {}: where several nodes are left, choose the one with the highest number",
            names(core, &map, &lost),
            core.raft.status().last_log,
        ));
    }
    core.events.warn(format!(
        "an operator has declared a majority of the voters lost ({}): {name} continues as the only voter",
        names(core, &map, &lost)
    ));
    core.raft.begin_anew().await?;
    // After a restart the map lags behind the log until there is a leader; this one does not.
    let holdings = holdings(core, &core.raft.map()).await;
    Ok(format!(
        "{name} is the only voter now and keeps its replicas of {holdings}. Other surviving nodes rejoin \
         automatically. Then forget the nodes that are permanently lost: partitions that only they held restart empty"
    ))
}

/// The voters that gossip calls down, if that leaves no majority. One that is only suspected may still refute that.
async fn lost_voters(core: &Core, map: &ClusterMap) -> Result<Vec<NodeId>, MembershipError> {
    let began = Instant::now();
    loop {
        if core.plane.may_serve(core.clock.mono()) {
            return refused("this node has a quorum: there is nothing to recover from");
        }
        let (mut alive, mut suspected, mut lost) = (Vec::new(), Vec::new(), Vec::new());
        for node in core.raft.status().voters {
            match if node == core.me.node { Some(Seen::Alive) } else { core.gossip.state(node) } {
                Some(Seen::Alive) => alive.push(node),
                Some(Seen::Suspect) => suspected.push(node),
                Some(Seen::Down | Seen::Left) | None => lost.push(node),
            }
        }
        let has_majority = alive.len() > suspected.len() + lost.len();
        if alive.len() + suspected.len() <= lost.len() {
            return Ok(lost);
        } else if has_majority && began.elapsed() >= SUSPICION_TIMEOUT {
            return refused(format!(
                "{} respond, which is a majority of the voters",
                names(core, map, &alive)
            ));
        } else if began.elapsed() >= OUTCOME_TIMEOUT {
            let names = names(core, map, &suspected);
            return refused(format!("gossip suspects {names}, but does not call them down yet: try again"));
        }
        sleep(GOSSIP_PERIOD).await;
    }
}

fn names(core: &Core, map: &ClusterMap, nodes: &[NodeId]) -> String {
    nodes.iter().map(|node| core.name_of(map, *node)).collect::<Vec<_>>().join(", ")
}

/// In words: the partitions and keys that this process can go on with, and what it lacks.
async fn holdings(core: &Core, map: &ClusterMap) -> String {
    let (older, counts) = core.off_thread(|plane| (plane.older_copies(), plane.key_counts())).await;
    let counts: BTreeMap<PartitionId, u64> = counts.into_iter().collect();
    let older: BTreeSet<(PartitionId, Epoch)> = older.into_iter().map(|(id, born, _)| (id, born)).collect();
    let is_same = map.member(core.me.node).is_some_and(|own| own.incarnation == core.me.incarnation);
    let mut in_sync = Vec::new();
    let mut behind = Vec::new();
    for (partition, assignment) in map.iter() {
        let copy = (partition, assignment.born);
        let keys = counts.get(&partition).copied().unwrap_or(0);
        if assignment.in_sync.contains(&core.me.node) && (is_same || core.me.recovered.contains(&copy)) {
            in_sync.push(keys);
        } else if older.contains(&copy) {
            behind.push(keys);
        }
    }
    let kept_keys = in_sync.iter().sum::<u64>();
    let older_keys = behind.iter().sum::<u64>();
    let mut said = format!("{} of {} partitions, with {kept_keys} keys", in_sync.len(), map.partitions);
    if !behind.is_empty() {
        said.push_str(&format!(
            ". It has older copies of {} partitions with {older_keys} keys, which `cluster forget --keep-newest` keeps",
            behind.len()
        ));
    }
    let held = (in_sync.len() + behind.len()) as u64;
    let lacking = u64::from(map.partitions) - held;
    if lacking > 0 {
        said.push_str(&format!(". It has no copy of {lacking} partitions"));
        if let Some(keys) = ((kept_keys + older_keys) * lacking).checked_div(held) {
            said.push_str(&format!(" (about {keys} keys, judging by the others)"));
        }
    }
    said
}
