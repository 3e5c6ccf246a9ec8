//! What people and tools see of the cluster: computed from the map when asked.

use cluster::gossip::MemberState as Seen;
use cluster::planner::known_misplaced;
use cluster::{Assignment, ClusterMap, Member, MemberState};
use commands::host::NodeHealth;
use serde::Serialize;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use stdx::NodeId;

use super::core::Core;
use super::hex;
use crate::unknown_nodes;

/// A dead member is failed over within this many leases.
const FAILOVER_LEASES: u32 = 3;

/// The answer of `/api/cluster/status`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Status {
    /// The cluster's id in hexadecimal; zeros before there is one.
    pub cluster_id: String,
    /// Version of the map.
    pub epoch: u64,
    /// Copies that every partition is to have.
    pub replication_factor: u8,
    /// The replication factor that the current members allow.
    pub copies: usize,
    /// Number of partitions.
    pub partitions: u16,
    /// Whether every partition is where it should be, with as many copies as there can be, no node is
    /// joining, and the members that should vote do.
    pub settled: bool,
    /// Partitions that are still to be moved, or whose copies are not whole.
    pub misplaced: usize,
    /// Name of the Raft leader, if one is known.
    pub leader: Option<String>,
    /// Name of this node.
    pub node: String,
    /// Its id in hexadecimal.
    pub id: String,
    /// Whether this node holds its lease, and so has a quorum. If not, all of this may be out of date.
    pub quorum: bool,
    /// Why this node serves no more until it is started again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// All members.
    pub members: Vec<MemberStatus>,
    /// Partitions with fewer copies than there can be.
    pub under_replicated: usize,
    /// Copies that the cluster has continued without.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<SetAside>,
}

/// A directory with writes that the cluster has continued without.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct SetAside {
    /// The name of the member that has it.
    pub node: String,
    /// Its path there.
    pub path: String,
}

/// One member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct MemberStatus {
    /// Its name.
    pub name: String,
    /// Its id in hexadecimal.
    pub id: String,
    /// `up`, `suspect` (up, but gossip gets no answer), `down` or `leaving`.
    pub state: &'static str,
    /// Whether it only votes: it holds no partitions and serves no clients.
    pub witness: bool,
    /// Where Redis clients connect; nowhere at a witness.
    pub resp: Option<SocketAddr>,
    /// Where HTTP clients connect.
    pub http: SocketAddr,
    /// Where gossip is exchanged.
    pub gossip: SocketAddr,
    /// The start of its process.
    pub incarnation: u64,
    /// Partitions it executes commands for.
    pub primaries: usize,
    /// Partitions it is an in-sync replica of.
    pub replicas: usize,
    /// Partitions it is catching up with.
    pub learners: usize,
    /// Whether an operator has drained it.
    pub draining: bool,
    /// Whether it votes in the Raft group.
    pub voter: bool,
}

/// The owners of one partition, by name.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct RingEntry {
    /// Its number.
    pub partition: u16,
    /// The node that executes commands.
    pub primary: Option<String>,
    /// The nodes that confirm writes, the primary included.
    pub in_sync: Vec<String>,
    /// The replicas that are catching up.
    pub learners: Vec<String>,
}

pub(super) fn status(core: &Core) -> Status {
    let map = core.raft.map();
    let has_voters = has_settled_members(core, &map);
    let raft = core.raft.status();
    let misplaced = known_misplaced(&map);
    let under_replicated = under_replicated(&map);
    let members = map.members.values().map(|member| {
        let counts = map.counts_of(member.node);
        MemberStatus {
            name: member.name.clone(),
            id: hex::node(member.node),
            state: match (member.state, health(core, &map, member.node)) {
                (MemberState::Down, _) => "down",
                (MemberState::Leaving, _) => "leaving",
                (MemberState::Up, NodeHealth::Up) => "up",
                (MemberState::Up, _) => "suspect",
            },
            witness: member.is_witness(),
            resp: (!member.is_witness()).then_some(member.resp),
            http: member.http,
            gossip: member.gossip,
            incarnation: member.incarnation,
            primaries: counts.primary,
            replicas: counts.in_sync - counts.primary,
            learners: counts.learner,
            draining: map.draining.contains(&member.node),
            voter: raft.voters.contains(&member.node),
        }
    });
    Status {
        cluster_id: hex::number(map.cluster_id),
        epoch: map.version.0,
        replication_factor: map.replication_factor,
        copies: copies_possible(&map),
        partitions: map.partitions,
        settled: map.is_bootstrapped()
            && misplaced == Some(0)
            && under_replicated == 0
            && has_voters
            && !map.members.keys().any(|node| map.is_alive(*node) && map.has_full_disk(*node)),
        // Until the ring is known, these are the ones that certainly have to move.
        misplaced: misplaced.unwrap_or(under_replicated),
        leader: raft.leader.map(|node| core.name_of(&map, node)),
        node: core.me.name.clone(),
        id: hex::node(core.me.node),
        quorum: core.plane.may_serve(core.clock.mono()),
        failure: core.failure.get().cloned(),
        members: members.collect(),
        under_replicated,
        set_aside: map.members.values().flat_map(|member| set_aside(&map, member)).collect(),
    }
}

fn set_aside(map: &ClusterMap, member: &Member) -> Vec<SetAside> {
    let paths = map.set_aside_at(member.node).iter();
    paths.map(|path| SetAside { node: member.name.clone(), path: path.clone() }).collect()
}

pub(super) fn ring(core: &Core) -> Vec<RingEntry> {
    let map = core.raft.map();
    let names = |nodes: &[NodeId]| nodes.iter().map(|node| core.name_of(&map, *node)).collect();
    let entry = |(partition, assignment): (stdx::PartitionId, &Assignment)| RingEntry {
        partition: partition.0,
        primary: assignment.primary.map(|node| core.name_of(&map, node)),
        in_sync: names(&assignment.in_sync),
        learners: names(&assignment.learners),
    };
    map.iter().map(entry).collect()
}

pub(super) fn is_ready(core: &Core) -> bool {
    let map = core.raft.map();
    let own = map.member(core.me.node).filter(|own| own.incarnation == core.me.incarnation);
    // A leaving node stays ready if there is no other node for clients to use.
    own.is_some_and(|own| own.state == MemberState::Up || map.may_hold(own.node))
        && core.plane.may_serve(core.clock.mono())
        // Later on, a lost partition would take every node out of service, and all other keys with them.
&& (core.was_complete.load(Ordering::Relaxed) || map.unavailable().next().is_none() && is_complete(core, &map))
}

/// Whether all nodes that are there have joined, and those that should vote do. The map alone cannot
/// tell: that of a new cluster is complete without the nodes that have not registered yet, and a node that
/// joins replays such maps.
fn has_settled_members(core: &Core, map: &ClusterMap) -> bool {
    core.is_registered(map)
        && !map.awaits_placement()
        && !unknown_nodes::expects_members(core, map)
        && core.raft.has_settled_voters(map)
}

/// Whether the cluster has recovered from this node's start, so that the next node may be stopped: this
/// one has its partitions, the votes are where they should be, and no replica is missing for any other
/// reason than a member that is down. Required only once, so that a later failover makes no node unready.
fn is_complete(core: &Core, map: &ClusterMap) -> bool {
    let me = core.me.node;
    let desired = map.known_desired();
    let wanted = map.iter().zip(desired.unwrap_or_default()).filter(|(_, owners)| owners.contains(&me));
    let has_copies = map.is_sole_member(me)
        || (desired.is_some()
            && wanted.into_iter().all(|((_, held), _)| held.in_sync.contains(&me))
            && !has_predecessor(core, map)
            && (under_replicated(map) == 0 || !map.members.values().all(Member::is_alive)));
    let is_complete = has_copies && has_settled_members(core, map);
    core.was_complete.fetch_or(is_complete, Ordering::Relaxed);
    is_complete
}

/// Whether an earlier node of this name is still a member. One that outlives a failover is a duplicate.
fn has_predecessor(core: &Core, map: &ClusterMap) -> bool {
    let failover = core.settings.lease * FAILOVER_LEASES;
    let is_new = core.member_since.get().is_none_or(|since| core.clock.mono().since(*since) < failover);
    let is_namesake = |other: &&Member| other.node != core.me.node && other.name == core.me.name;
    map.members.values().filter(is_namesake).any(|other| is_new || !other.is_alive())
}

/// Partitions that only this node has, although another could take them.
pub(super) fn last_copies(core: &Core) -> usize {
    let map = core.raft.map();
    let me = core.me.node;
    let takes = |node: &NodeId| *node != me && map.may_hold(*node) && !map.draining.contains(node);
    let can_take = map.members.keys().any(takes);
    if map.replication_factor < 2 || !can_take || !core.is_registered(&map) {
        return 0;
    }
    let is_last = |held: &Assignment| {
        held.in_sync.contains(&me) && !held.in_sync.iter().any(|node| *node != me && map.is_alive(*node))
    };
    map.assignments.iter().filter(|held| is_last(held)).count()
}

/// A member's health: down if the map says so, otherwise according to gossip.
pub(super) fn health(core: &Core, map: &ClusterMap, node: NodeId) -> NodeHealth {
    let member = map.member(node);
    if member.is_some_and(|member| !member.is_alive()) {
        return NodeHealth::Down;
    }
    match (node == core.me.node, core.gossip.state(node), member) {
        (false, Some(Seen::Suspect | Seen::Down), _) => NodeHealth::Suspect,
        (_, _, None) => NodeHealth::Joining,
        // The map may be one that this process found on its disk.
        (false, None, _) if !core.plane.may_serve(core.clock.mono()) => NodeHealth::Suspect,
        _ => NodeHealth::Up,
    }
}

fn copies_possible(map: &ClusterMap) -> usize {
    map.holders().len().min(usize::from(map.replication_factor))
}

/// Partitions with fewer in-sync copies on living members than there can be.
fn under_replicated(map: &ClusterMap) -> usize {
    let wanted = copies_possible(map);
    let copies =
        |assignment: &Assignment| assignment.in_sync.iter().filter(|node| map.is_alive(**node)).count();
    map.assignments.iter().filter(|assignment| copies(assignment) < wanted).count()
}
