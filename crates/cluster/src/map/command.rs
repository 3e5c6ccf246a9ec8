//! The commands that change the cluster map, and their results: the payload of the Raft log.
//!
//! Encoded with serde: there are at most a handful a second, and they should be readable in a log dump.

mod encoding;

use serde::{Deserialize, Serialize};
use stdx::{Epoch, MapVersion, NodeId, PartitionId};

use super::{
    AgreedUpdate, ClusterSettings, FeatureLevel, LastCopyPolicy, Member, MemberConfig, SlowReplica,
    StoreCommand,
};

/// One entry of the Raft log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub enum MapCommand {
    /// Creates the cluster: the first command, refused later.
    #[serde(skip)]
    Bootstrap {
        /// Random, not zero.
        cluster_id: u64,
        /// A power of two, at most 16384.
        partitions: u16,
        /// Copies of every partition, the primary included; at least 1.
        replication_factor: u8,
        /// The latest level of the release that creates the cluster.
        level: FeatureLevel,
    },
    /// A node joins or returns. The state in `member` is ignored: it becomes up.
    ///
    /// A higher incarnation means its memory is lost: every role of the earlier one is void. Where no other
    /// in-sync member is alive it is primary if it has recovered its copy ([`Member::recovered`]). If not,
    /// the others are waited for; without any the last copy is lost: see [`LastCopyPolicy`]. The same
    /// incarnation of a member that was down becomes up again and takes over what no other could.
    Register {
        /// The node as it describes itself.
        member: Member,
    },
    /// Members have failed, each named with its incarnation, and their leases have expired. They are removed
    /// from every partition that has another live in-sync member. Otherwise all keep their roles and the
    /// partition is unavailable until the first one returns with its copy. So members that may hold the last
    /// copies must be marked down together. One that has since returned as a new incarnation is unaffected.
    NodesDown(Vec<(NodeId, u64)>),
    /// The member wants to leave: the planner moves everything away from it.
    Leave {
        /// The leaving member.
        node: NodeId,
    },
    /// Moves all partitions off the member, which remains a member and serves clients; or undoes that.
    /// Persists across restarts of the member.
    Drain {
        /// The member.
        node: NodeId,
        /// Whether to cancel an earlier drain.
        undo: bool,
    },
    /// Removes a member for good. Refused while it is alive and holds anything. A member that is down loses
    /// what it still held; last copies are lost, see [`LastCopyPolicy`].
    Forget {
        /// The member to remove.
        node: NodeId,
    },
    /// Changes users; refused if they have changed since the proposer looked.
    SetUsers(AgreedUpdate),
    /// Changes function libraries; refused if they have changed since the proposer looked.
    SetLibraries(AgreedUpdate),
    /// The same for the site. From [`FeatureLevel::V0_2`] on.
    SetSite(AgreedUpdate),
    /// Changes of single partitions, each applied or refused by itself.
    Changes(Vec<PartitionChange>),
    /// Everything is where it should be: the present owners of every partition are its home from now on.
    /// Refused if the map is not the one the proposer saw.
    Settle {
        /// The version of that map.
        expected: MapVersion,
    },
    /// Raises the feature level, unless it is already that high. Refused if the members have changed.
    RaiseFeatureLevel {
        /// The new level.
        level: FeatureLevel,
        /// Its supporters: [`incarnations`](super::ClusterMap::incarnations), taken before they were asked.
        members: Vec<(NodeId, u64)>,
    },
    /// Records a member's `on-last-copy-lost`.
    SetLastCopyPolicy {
        /// The member.
        node: NodeId,
        /// Its setting.
        policy: LastCopyPolicy,
    },
    /// Changes directives on all nodes, except those that have been changed since.
    SetConfig(ClusterSettings),
    /// Records a member's configuration.
    ReportConfig {
        /// The member.
        node: NodeId,
        /// What it has in force.
        config: MemberConfig,
        /// Becomes the cluster's [`hash_key`](super::ClusterMap::hash_key) if there is none yet.
        hash_key: u64,
    },
    /// Creates, changes or drops a store.
    Stores(StoreCommand),
    /// After an outage of all nodes, they go back to one cut. From [`FeatureLevel::V0_2`] on.
    Rewind {
        /// What they give up.
        void: super::VoidCuts,
        /// The last cut that any has reported.
        newest: u64,
        /// Some partition has no copy back that reaches the cut. From [`FeatureLevel::V0_3`] on.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_partial: bool,
    },
    /// Sets homes that depart from the ring. From [`FeatureLevel::V0_2`] on.
    Place {
        /// The wanted owners of every partition, the primary first.
        homes: Vec<Vec<NodeId>>,
        /// The relative share of each member that was considered. Without any, the ring decides again.
        shares: Vec<(NodeId, u64)>,
    },
    /// A step of a save of nodes without a log. From [`FeatureLevel::V0_3`] on.
    Save(super::SaveCommand),
}

impl MapCommand {
    /// The command that creates a cluster at [`FeatureLevel::LATEST`].
    pub fn bootstrap(cluster_id: u64, partitions: u16, replication_factor: u8) -> MapCommand {
        MapCommand::Bootstrap { cluster_id, partitions, replication_factor, level: FeatureLevel::LATEST }
    }
}

/// A compare-and-set on one partition.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartitionChange {
    /// Which partition.
    pub partition: PartitionId,
    /// The epoch the proposer saw; another one refuses the change.
    pub expected: Epoch,
    /// What to do.
    pub op: PartitionOp,
}

/// A change of the owners of a partition; each raises its epoch by one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PartitionOp {
    /// A member that is up starts to catch up.
    AddLearner(NodeId),
    /// A learner is no longer needed.
    RemoveLearner(NodeId),
    /// A caught-up learner becomes in sync, replacing a slow replica if any; proposed by the primary.
    Promote(NodeId),
    /// An in-sync member other than the primary is taken out.
    DropInSync(NodeId),
    /// Another in-sync member that is up becomes primary; the old one stays in sync.
    HandOver {
        /// The new primary.
        to: NodeId,
    },
    /// Only raises the epoch: a primary makes sure that nothing older can be accepted.
    Assert,
    /// Assignment of an unowned or lost partition, which begins empty.
    Assign {
        /// The first primary.
        primary: NodeId,
    },
    /// A lost partition goes on with the older copy that a member has kept. From [`FeatureLevel::V0_2`] on,
    /// so may one whose in-sync members are all down.
    Adopt {
        /// That member.
        primary: NodeId,
        /// Its process, which has the copy.
        incarnation: u64,
        /// Where the copy ends. From [`FeatureLevel::V0_3`] on.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        end: Option<stdx::Seq>,
    },
    /// The primary reports on its only replica: that is slow, or (`None`) confirms writes again.
    ReportReplica(Option<SlowReplica>),
}

/// Why a change or a whole command was refused. The map is unchanged by it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Refusal {
    /// The cluster has not been created yet.
    NotBootstrapped,
    /// The cluster exists already.
    AlreadyBootstrapped,
    /// A number is outside its range.
    Invalid,
    /// No such partition.
    UnknownPartition,
    /// No such member.
    UnknownMember,
    /// An incarnation other than the current one (or, when registering, an older one).
    StaleIncarnation,
    /// The partition's epoch is not the expected one.
    StaleEpoch,
    /// The users or libraries have changed since the proposer looked; or a store is being changed.
    StaleTable,
    /// The map has changed since the proposer looked.
    StaleMap,
    /// The node does not have the role that the change starts from, or already has the one it leads to; or a
    /// member that is no witness registers as one, or the other way round.
    WrongRole,
    /// The node is down, leaving or a witness, where one that serves is needed.
    NotServing,
    /// The member still holds partitions.
    StillHolds,
    /// The cluster has as many members as it is built for.
    TooManyMembers,
}

/// The result of one [`PartitionChange`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChangeOutcome {
    /// Done.
    Applied {
        /// The partition's new epoch.
        epoch: Epoch,
    },
    /// Not done.
    Refused {
        /// Why.
        reason: Refusal,
        /// The partition's epoch, 0 if there is no such partition.
        epoch: Epoch,
    },
}

/// The result of one [`MapCommand`].
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Applied {
    /// Version of the map after the command; unchanged if the command changed nothing.
    pub version: MapVersion,
    /// Set if the command as a whole was refused.
    pub refused: Option<Refusal>,
    /// One per change of [`MapCommand::Changes`], in order; empty for other commands.
    pub outcomes: Vec<ChangeOutcome>,
    /// Partitions that lost their last copy and begin empty.
    pub data_lost: Vec<PartitionId>,
}
