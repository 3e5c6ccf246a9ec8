//! The data of `INFO replication`: replicas within the cluster, and its source and followers.

/// What Redis calls replication. Our nodes are primaries of some partitions and replicas of others; towards
/// clients each is a `master`.
#[derive(Clone, Debug, Default)]
pub struct ReplicationInfo {
    /// Replication to and from the outside.
    pub site: SiteInfo,
    /// Forty hex digits: the history this node continues.
    pub replid: String,
    /// Bytes or records written in all partitions this node is primary of.
    pub offset: u64,
    /// Nodes that replicate at least one of them.
    pub replicas: Vec<ReplicaInfo>,
    /// The in-sync replicas of the partition that has the fewest: as many as WAIT can count.
    pub replicas_per_write: usize,
    /// With `min-replicas-to-write`, the fewest good replicas that any partition has.
    pub good_replicas: Option<usize>,
    /// How lagging replicas caught up.
    pub syncs: SyncInfo,
}

/// Syncs of partitions to peers, since the start or `CONFIG RESETSTAT`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct SyncInfo {
    /// Those that needed only records of the backlog.
    pub by_backlog: u64,
    /// Those that compared digests and sent only the differences.
    pub by_difference: u64,
    /// Those for which the whole partition was sent.
    pub whole: u64,
    /// Bytes sent for comparing and copying, live records apart.
    pub bytes_sent: u64,
    /// Bytes of keys and values that were found to be equal and not sent.
    pub bytes_spared: u64,
}

/// One `slaveN` line.
#[derive(Clone, Debug, Default)]
pub struct ReplicaInfo {
    /// Host.
    pub host: String,
    /// RESP port.
    pub port: u16,
    /// In sync for all partitions it replicates.
    pub online: bool,
    /// What it confirmed.
    pub offset: u64,
    /// Seconds since it last confirmed something.
    pub lag_seconds: u64,
}

/// The cluster as a standby and as a source.
#[derive(Clone, Debug, Default)]
pub struct SiteInfo {
    /// For how long a scheduled backup has been due.
    pub backup_overdue_seconds: u64,
    /// What tells it from other clusters.
    pub cluster_id: u64,
    /// What it has agreed on.
    pub site: std::sync::Arc<crate::site::Site>,
    /// The age of a standby's data, if that is known.
    pub lag_ms: Option<u64>,
    /// Those that this node feeds.
    pub followers: Vec<FollowerInfo>,
    /// The changes that this node keeps for all followers.
    pub backlog_bytes: u64,
}

/// A Redis replica or a standby.
#[derive(Clone, Debug)]
pub struct FollowerInfo {
    /// Its host and port.
    pub address: String,
    /// The age of what it has acknowledged; `None` during a full sync.
    pub lag_ms: Option<u64>,
}
