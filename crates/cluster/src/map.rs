//! The cluster map: what Raft has agreed about members and the owners of every partition.
//!
//! The map is the state of the Raft state machine and nothing else: it changes only by [`ClusterMap::apply`],
//! which is deterministic, so that every node that has applied the same log holds the same map. Requests are
//! routed by it. The types and look-ups live here; the transitions are in `apply`.
//!
//! Invariants, all checked by [`ClusterMap::check`]:
//! - a partition without a primary has no other role holders either;
//! - the primary is one of the in-sync members, learners are not, and no node is listed twice;
//! - a member that is down stays in sync only if all in-sync members are down (the partition is then
//!   unavailable until one returns or all are forgotten), so failover to any live in-sync member is safe;
//! - a slow replica is the only replica of its partition, and a lost partition has no primary;
//! - epochs, the version and the feature level only rise.

mod agreed;
mod anew;
mod apply;
mod command;
mod cuts;
mod feature_level;
mod last_copy;
mod lineage;
mod saves;
mod settings;
mod stores;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use stdx::{Epoch, MapVersion, NodeId, PartitionId, Slot};

pub use agreed::{AgreedTable, AgreedUpdate, LIBRARIES_BYTES_MAX, USERS_BYTES_MAX};
pub(crate) use anew::LEAP;
pub use cuts::{LogEnd, VoidCuts};

pub use command::{Applied, ChangeOutcome, MapCommand, PartitionChange, PartitionOp, Refusal};
pub use feature_level::FeatureLevel;
pub use last_copy::LastCopyPolicy;
pub use lineage::Restart;
pub use saves::{SaveAbort, SaveCommand, SavePart, Saves};
pub use settings::{ClusterSettings, MemberConfig, REPLICATION_FACTOR, Setting};
pub use stores::{ClosedDatabase, ClosedPrefix, StoreCommand, StoreError};

/// Whether a member can serve, as far as the committed map knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum MemberState {
    /// Serves, and may be given partitions.
    Up,
    /// Failed over: its lease has expired and others have taken its roles.
    Down,
    /// Serves what it still holds while the planner moves everything away from it.
    Leaving,
}

/// A node of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Member {
    /// Stable number, kept in the node's directory.
    pub node: NodeId,
    /// Raised by every start of the process: memory of an earlier incarnation is lost.
    pub incarnation: u64,
    /// Name shown to people, such as `node-1`.
    pub name: String,
    /// Failure domain; copies of a partition are spread over zones when there are several.
    pub zone: Option<String>,
    /// Share of partitions relative to other members: 1 is usual, 0 makes it a witness.
    pub weight: u32,
    /// Where RESP clients connect; port 0 at a witness, which serves no clients.
    pub resp: SocketAddr,
    /// Where HTTP clients and other nodes connect.
    pub http: SocketAddr,
    /// Where gossip is exchanged.
    pub gossip: SocketAddr,
    /// Whether it can serve.
    pub state: MemberState,
    /// Complete partitions that the process loaded from disk at startup, each with the epoch in which the
    /// partition last began empty. Used only when the member registers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recovered: Vec<(PartitionId, Epoch)>,
    /// How far the copies on its disk can be trusted. Used only when the member registers.
    #[serde(default, skip_serializing_if = "Restart::is_plain")]
    pub restart: Restart,
}

impl Member {
    /// Whether the member serves: up, or leaving but still there.
    pub fn is_alive(&self) -> bool {
        self.state != MemberState::Down
    }

    /// Whether it is a witness: it votes in the Raft group, never holds a partition and serves no client.
    pub fn is_witness(&self) -> bool {
        self.weight == 0
    }

    /// Whether it is a long-term holder of partitions: up, not leaving, and not a witness.
    pub fn stays(&self) -> bool {
        self.state == MemberState::Up && !self.is_witness()
    }
}

/// The owners of one partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Assignment {
    /// Raised by one with every change below; replication messages of an older epoch are fenced.
    pub epoch: Epoch,
    /// The epoch in which the partition last began empty. Data of an earlier epoch is void: a node that still
    /// holds some must drop it instead of serving it.
    pub born: Epoch,
    /// The primary epoch: the epoch in which the present primary took over. Changes of the in-sync set do not
    /// raise it, so they disturb neither replication streams nor forwarded requests. The field's name is part
    /// of the Raft log's format and of the library's API.
    pub reign: Epoch,
    /// The node that executes commands; `None` until the first assignment.
    pub primary: Option<NodeId>,
    /// The nodes that hold every acknowledged write, the primary included.
    pub in_sync: Vec<NodeId>,
    /// The replicas that are still catching up.
    pub learners: Vec<NodeId>,
    /// The only replica, if it confirms no writes. It stays in sync until a learner has taken its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow: Option<SlowReplica>,
    /// The last in-sync copy is lost, and members keep their older ones: see [`LastCopyPolicy`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_lost: bool,
}

/// A replica that holds up the writes of its primary.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlowReplica {
    /// The replica.
    pub node: NodeId,
    /// It could not be replaced in time, so the primary asks the leader to declare it failed.
    pub is_given_up: bool,
}

impl Assignment {
    /// The epoch in which the present primary took over.
    #[inline]
    pub fn primary_epoch(&self) -> Epoch {
        self.reign
    }

    fn unowned() -> Assignment {
        Assignment {
            epoch: Epoch(1),
            born: Epoch(1),
            reign: Epoch(1),
            primary: None,
            in_sync: Vec::new(),
            learners: Vec::new(),
            slow: None,
            is_lost: false,
        }
    }

    /// The role of `node` in this partition.
    pub fn role_of(&self, node: NodeId) -> Role {
        if self.primary == Some(node) {
            Role::Primary
        } else if self.in_sync.contains(&node) {
            Role::InSync
        } else if self.learners.contains(&node) {
            Role::Learner
        } else {
            Role::None
        }
    }

    /// In-sync members other than the primary: whose confirmation a write waits for.
    pub fn replicas(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.in_sync.iter().copied().filter(|&node| self.primary != Some(node))
    }
}

/// What a node is to a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Executes commands.
    Primary,
    /// Confirms every write before it is acknowledged.
    InSync,
    /// Catching up.
    Learner,
    /// Holds nothing.
    None,
}

/// How many partitions a node holds in each role.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct RoleCounts {
    /// Partitions it executes commands for.
    pub primary: usize,
    /// Partitions it is in sync with, those it is primary of included.
    pub in_sync: usize,
    /// Partitions it is catching up with.
    pub learner: usize,
}

/// The agreed state of the cluster.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterMap {
    /// Raised by one with every command that changes anything.
    pub version: MapVersion,
    /// Random number chosen when the cluster was created; 0 before that.
    pub cluster_id: u64,
    /// Partitions of the cluster: fixed at its creation; 0 before that.
    pub partitions: u16,
    /// Copies of every partition, the primary included.
    pub replication_factor: u8,
    /// Every registered node.
    pub members: BTreeMap<NodeId, Member>,
    /// Members that an operator has drained: they hold only what no other can. See [`MapCommand::Drain`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub draining: BTreeSet<NodeId>,
    /// Owners, indexed by partition number.
    pub assignments: Vec<Assignment>,
    /// Owners of every partition, primary first, when the cluster was last settled with all members up; empty
    /// until then. The ring starts from these, so moves are minimal and a returning member gets its own back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub homes: Vec<Vec<NodeId>>,
    /// If the homes were chosen by measured bytes ([`crate::balance`]): the members that were considered, each with
    /// its relative share.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) shares: BTreeMap<NodeId, u64>,
    /// Users that were changed while the cluster ran.
    #[serde(default, skip_serializing_if = "AgreedTable::is_untouched")]
    pub users: AgreedTable,
    /// Libraries of functions.
    #[serde(default, skip_serializing_if = "AgreedTable::is_untouched")]
    pub libraries: AgreedTable,
    /// Whom the cluster follows, and its scheduled backups.
    #[serde(default, skip_serializing_if = "AgreedTable::is_untouched")]
    pub site: AgreedTable,
    /// What members have set as `on-last-copy-lost`, where that is not the default.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    last_copy_policies: BTreeMap<NodeId, LastCopyPolicy>,
    #[serde(default, skip_serializing_if = "ClusterSettings::is_empty")]
    settings: ClusterSettings,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    member_configs: BTreeMap<NodeId, MemberConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hash_key: Option<u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    void_cuts: Vec<VoidCuts>,
    #[serde(default, skip_serializing_if = "Saves::is_untouched")]
    saves: Saves,
    /// What [`ClusterMap::history`] adds to the `born` epochs.
    #[serde(default, skip_serializing_if = "is_zero")]
    setbacks: u64,
    /// For each partition that has any, oldest first.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    branches: BTreeMap<PartitionId, Vec<lineage::Branch>>,
    #[serde(default, skip_serializing_if = "stores::StoreTable::is_untouched")]
    store_table: stores::StoreTable,
    /// Left out at the base level, so that such a map is encoded exactly as by the first release.
    #[serde(default, skip_serializing_if = "FeatureLevel::is_base")]
    feature_level: FeatureLevel,
    /// The ring's desired placement, computed on demand from the members and the homes.
    #[serde(skip)]
    desired: DesiredCache,
}

impl ClusterMap {
    /// Whether the cluster has been created.
    pub fn is_bootstrapped(&self) -> bool {
        self.partitions != 0
    }

    /// The member with this id.
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        self.members.get(&node)
    }

    /// Whether `node` is registered and serves (up or leaving).
    pub fn is_alive(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(Member::is_alive)
    }

    /// Whether `node` is registered, serves and does not leave.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(|member| member.state == MemberState::Up)
    }

    /// Whether `node` may be given partitions: it is up, or it is leaving and so is every other live member
    /// that could hold any. A leaving member remains until others have its data.
    pub fn may_hold(&self, node: NodeId) -> bool {
        let can = |member: &Member| match member.state {
            MemberState::Up => true,
            MemberState::Leaving => !self.members.values().any(Member::stays),
            MemberState::Down => false,
        };
        self.member(node).is_some_and(|member| !member.is_witness() && can(member))
    }

    /// The members that the ring spreads the partitions over: those that may hold any. Drained ones count
    /// only if no other is left, and those with a full disk only if [too many](ClusterMap::has_too_many_full_disks) are.
    pub fn holders(&self) -> Vec<&Member> {
        let mut holders = self.undrained_holders();
        if !self.has_too_many_full_disks() {
            holders.retain(|member| !self.has_full_disk(member.node));
        }
        holders
    }

    fn undrained_holders(&self) -> Vec<&Member> {
        let mut holders: Vec<&Member> =
            self.members.values().filter(|member| self.may_hold(member.node)).collect();
        if holders.iter().any(|member| !self.draining.contains(&member.node)) {
            holders.retain(|member| !self.draining.contains(&member.node));
        }
        holders
    }

    /// Whether the cluster stops writes rather than do without the members whose disks are full. It does without
    /// one, as after a failure, and without more only while the rest can hold all copies.
    pub fn has_too_many_full_disks(&self) -> bool {
        if !self.has_full_disks() {
            return false;
        }
        let holders = self.undrained_holders();
        let full = holders.iter().filter(|member| self.has_full_disk(member.node)).count();
        holders.len() - full < if full > 1 { usize::from(self.replication_factor) } else { full }
    }

    /// The partitions of `together` stores, once all members keep those apart.
    pub(crate) fn store_homes(&self) -> Vec<usize> {
        let homes = self.stores().iter().filter_map(|store| Some(usize::from(store.home?.0)));
        homes.filter(|_| self.feature_level >= FeatureLevel::V0_2).collect()
    }

    /// Whether the homes hold as they are, instead of being evened out by the ring.
    pub fn is_placed_by_bytes(&self) -> bool {
        !self.shares.is_empty()
    }

    /// Whether they do, and a new member has yet to get some.
    pub fn awaits_placement(&self) -> bool {
        self.is_placed_by_bytes()
            && self.holders().iter().any(|member| !self.shares.contains_key(&member.node))
    }

    /// The other live members that serve clients: never includes a witness, and is empty for a witness.
    pub fn partners_of(&self, node: NodeId) -> impl Iterator<Item = &Member> {
        let is_witness = self.member(node).is_some_and(Member::is_witness);
        let serves = move |member: &&Member| member.is_alive() && !member.is_witness() && member.node != node;
        self.members.values().filter(serves).filter(move |_| !is_witness)
    }

    /// Whether `node` is the one and only member: no other node could take over from it.
    pub fn is_sole_member(&self, node: NodeId) -> bool {
        self.members.len() == 1 && self.members.contains_key(&node)
    }

    /// Whether `member` is down and a live one has its name: it has lost its directory and was started anew.
    pub fn is_replaced(&self, member: &Member) -> bool {
        !member.is_alive() && self.members.values().any(|other| other.is_alive() && other.name == member.name)
    }

    /// Owners of `partition`.
    pub fn assignment(&self, partition: PartitionId) -> Option<&Assignment> {
        self.assignments.get(usize::from(partition.0))
    }

    /// The partition of `slot`; `None` before the cluster exists.
    pub fn partition_of_slot(&self, slot: Slot) -> Option<PartitionId> {
        self.is_bootstrapped().then(|| PartitionId::of_slot(slot, self.partitions))
    }

    /// The primary of `partition`, whether or not it is alive.
    pub fn primary_of(&self, partition: PartitionId) -> Option<NodeId> {
        self.assignment(partition)?.primary
    }

    /// The role of `node` in `partition`.
    pub fn role_of(&self, node: NodeId, partition: PartitionId) -> Role {
        self.assignment(partition).map_or(Role::None, |assignment| assignment.role_of(node))
    }

    /// Every partition with its owners, in order.
    pub fn iter(&self) -> impl Iterator<Item = (PartitionId, &Assignment)> {
        (0u16..).map(PartitionId).zip(&self.assignments)
    }

    /// Partitions in which `node` has any role.
    pub fn partitions_of(&self, node: NodeId) -> impl Iterator<Item = (PartitionId, Role)> + '_ {
        self.iter()
            .map(move |(partition, assignment)| (partition, assignment.role_of(node)))
            .filter(|(_, role)| *role != Role::None)
    }

    /// How many partitions `node` holds in each role.
    pub fn counts_of(&self, node: NodeId) -> RoleCounts {
        let mut counts = RoleCounts::default();
        for (_, role) in self.partitions_of(node) {
            match role {
                Role::Primary => {
                    counts.primary += 1;
                    counts.in_sync += 1;
                }
                Role::InSync => counts.in_sync += 1,
                Role::Learner => counts.learner += 1,
                Role::None => {}
            }
        }
        counts
    }

    /// Partitions that cannot be served now: unowned, or the last copies are on members that are down.
    pub fn unavailable(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.iter()
            .filter(|(_, assignment)| !assignment.primary.is_some_and(|node| self.is_alive(node)))
            .map(|(partition, _)| partition)
    }

    /// The ring's ordered owners of every partition, over the members that are up; cached per membership.
    /// The first call takes seconds in a large cluster, so a node makes it in the background only.
    pub fn desired(&self) -> Arc<Vec<Vec<NodeId>>> {
        Arc::clone(self.desired.owners.get_or_init(|| crate::planner::desired_owners(self)))
    }

    /// [`ClusterMap::desired`] if it has been computed. Never waits.
    pub fn known_desired(&self) -> Option<&[Vec<NodeId>]> {
        self.desired.owners.get().map(|owners| owners.as_slice())
    }

    /// Like [`ClusterMap::known_desired`], for reports: homes that were just recorded stand in for it, so
    /// that recording them does not make a cluster look unsettled.
    pub(crate) fn expected_owners(&self) -> Option<&[Vec<NodeId>]> {
        self.known_desired().or(self.desired.are_homes_current.then_some(&self.homes))
    }

    /// Checks the invariants of the map; the error names the first one that is broken.
    pub fn check(&self) -> Result<(), String> {
        if self.assignments.len() != usize::from(self.partitions) {
            return Err(format!("{} assignments for {} partitions", self.assignments.len(), self.partitions));
        }
        if let Some((node, member)) = self.members.iter().find(|(node, member)| **node != member.node) {
            return Err(format!("member {} is filed under {node}", member.node));
        }
        self.iter().try_for_each(|(partition, assignment)| {
            self.check_assignment(assignment).map_err(|broken| format!("partition {partition}: {broken}"))
        })
    }

    fn check_assignment(&self, assignment: &Assignment) -> Result<(), String> {
        let Assignment { epoch, born, reign, primary, in_sync, learners, slow, is_lost } = assignment;
        if epoch.0 == 0 || born.0 == 0 || born > epoch || reign > epoch || born > reign {
            return Err(format!("epoch {epoch}, born {born}, primary epoch {reign}"));
        }
        let mut holders: Vec<NodeId> = in_sync.iter().chain(learners).copied().collect();
        if let Some(node) = holders.iter().find(|node| !self.members.contains_key(node)) {
            return Err(format!("{node} is not a member"));
        }
        if let Some(node) = holders.iter().find(|node| self.members[node].is_witness()) {
            return Err(format!("{node} is a witness"));
        }
        holders.sort_unstable();
        if holders.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err(format!("a node is listed twice: {holders:?}"));
        }
        match primary {
            None if !holders.is_empty() => return Err("no primary, but other roles are held".into()),
            Some(node) if !in_sync.contains(node) => return Err(format!("primary {node} is not in sync")),
            _ => {}
        }
        if *is_lost && primary.is_some() {
            return Err("lost, but with a primary".into());
        }
        if let Some(slow) = slow.filter(|slow| assignment.replicas().ne([slow.node])) {
            return Err(format!("{} is slow, but not the only replica", slow.node));
        }
        let down = in_sync.iter().find(|node| !self.is_alive(**node));
        if let Some(node) = down.filter(|_| in_sync.iter().any(|node| self.is_alive(*node))) {
            return Err(format!("{node} is down, and in sync beside one that is not"));
        }
        match learners.iter().find(|node| !self.is_alive(**node)) {
            Some(node) => Err(format!("learner {node} is down")),
            None => Ok(()),
        }
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A cached derivation: never compared, never encoded, replaced whenever the members change. Clones of the
/// map share it, so that it is computed once however many versions of the map have the same members.
#[derive(Clone, Default)]
struct DesiredCache {
    owners: Arc<OnceLock<Arc<Vec<Vec<NodeId>>>>>,
    /// The members have not changed since the homes were recorded.
    are_homes_current: bool,
}

impl PartialEq for DesiredCache {
    fn eq(&self, _: &DesiredCache) -> bool {
        true
    }
}

impl Eq for DesiredCache {}

impl fmt::Debug for DesiredCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.owners.get().is_some() { "computed" } else { "not computed" })
    }
}
