//! Totals of what a node holds: sums over its partitions, computed on demand.

use crate::partition::{Role, State};
use crate::shared::Shared;
use commands::info::{ReplicaInfo, ReplicationInfo};
use std::collections::BTreeMap;
use stdx::NodeId;
use store::FilterTotals;
use store::compression::CompressedTotals;

impl Shared {
    /// Keys in one database over the partitions this node is primary of.
    pub fn keys_as_primary(&self, db: u8) -> (u64, u64) {
        self.fold_primaries((0, 0), |(keys, expires), state| {
            (keys + state.store.len(db), expires + state.store.expires_len(db))
        })
    }

    /// Keys on this node in all databases, whatever its role.
    pub fn keys_held(&self) -> u64 {
        self.node.partition_locks().iter().map(|handle| handle.state.lock().store.len_all()).sum()
    }

    /// Bytes of keys, values and tables on this node, whatever its role.
    pub fn data_bytes(&self) -> u64 {
        self.node.partition_locks().iter().map(|handle| handle.state.lock().store.memory_bytes()).sum()
    }

    /// Filter totals over the partitions this node is primary of. Kept up to date, so no keys are scanned.
    pub fn filters_as_primary(&self) -> FilterTotals {
        self.fold_primaries(FilterTotals::default(), |mut totals, state| {
            totals += state.store.filter_totals();
            totals
        })
    }

    /// Per peer: the most records it lags in any one partition, and partitions not streaming to it.
    pub fn replication_lag(&self) -> BTreeMap<NodeId, (u64, usize)> {
        let mut lags = Lags::new();
        self.node.partition_locks().iter().for_each(|handle| add_lag(&mut lags, &mut handle.state.lock()));
        lags
    }

    /// The replicas of this node's partitions, for INFO.
    pub(crate) fn replication(&self, figures: &Totals) -> ReplicationInfo {
        let routing = self.node.routing();
        let offset = figures.offset;
        let replica = |(node, (lag, detached)): (&NodeId, &(u64, usize))| {
            let member = routing.map.member(*node)?;
            Some(ReplicaInfo {
                host: member.resp.ip().to_string(),
                port: member.resp.port(),
                online: *detached == 0,
                offset: offset.saturating_sub(*lag),
                lag_seconds: 0,
            })
        };
        let replicas = figures.lags.iter().filter_map(replica).collect();
        let good =
            |it: &cluster::Assignment| it.replicas().count().saturating_sub(usize::from(it.slow.is_some()));
        let fewest = || routing.map.assignments.iter().map(good).min().unwrap_or(0);
        let good_replicas = (self.node.limits().replicas_min > 0).then(fewest);
        ReplicationInfo {
            offset,
            site: self.site_info(),
            replicas,
            good_replicas,
            syncs: self.syncs(),
            ..ReplicationInfo::default()
        }
    }

    /// Replicas that hold every confirmed write: of the partition that has the fewest.
    pub(crate) fn replicas_in_sync(&self, lags: impl FnOnce() -> Lags) -> i64 {
        if self.node.config.wait_for_in_sync {
            return self.fewest_replicas();
        }
        // Replies do not wait for replicas: a peer that lags behind this node may be one of them.
        let lagging = lags().values().filter(|lag| **lag != (0, 0)).count() as i64;
        (self.fewest_replicas() - lagging).max(0)
    }

    /// The in-sync replicas of the partition that has the fewest.
    pub(crate) fn fewest_replicas(&self) -> i64 {
        let map = self.node.map();
        let counts = map.assignments.iter().map(|assignment| assignment.in_sync.len() as i64 - 1);
        counts.min().unwrap_or(0).max(0)
    }

    /// The size of the completion records in all partitions.
    pub fn completion_bytes(&self) -> usize {
        self.node.partition_locks().iter().map(|it| it.state.lock().completions.len_bytes()).sum()
    }
}

/// By peer: the most records it lags behind in any one partition, and partitions not streaming to it.
pub(crate) type Lags = BTreeMap<NodeId, (u64, usize)>;

fn add_lag(lags: &mut Lags, state: &mut State) {
    let Some(primary) = state.primary() else { return };
    let last = primary.last().counter;
    for peer in primary.peers() {
        let entry = lags.entry(peer.node).or_default();
        entry.0 = entry.0.max(last.saturating_sub(peer.acked));
        entry.1 += usize::from(peer.stage != replication::Stage::Streaming);
    }
}

/// What INFO says of the partitions, added up.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    /// Per database: the keys that this node is primary of, and those of them with a TTL.
    pub(crate) keys: BTreeMap<u8, (u64, u64)>,
    /// Per database: the sum of their expiry times, in milliseconds.
    pub(crate) expiry_time_sums: BTreeMap<u8, u128>,
    /// Per database: the bytes of those keys.
    pub(crate) primary_bytes: BTreeMap<u8, u64>,
    /// Per database: the compressed values among them.
    pub(crate) primary_compressed: BTreeMap<u8, CompressedTotals>,
    /// All compressed values, whatever the role.
    pub(crate) compressed: CompressedTotals,
    /// Bytes of keys, values and tables, whatever the role.
    pub(crate) data_bytes: u64,
    /// By database with keys: the bytes of its tables and of its expiry indexes, whatever the role.
    pub(crate) index_bytes: BTreeMap<u8, (u64, u64)>,
    /// Records written (as primary) or applied (as follower).
    pub(crate) offset: u64,
    /// By partition, as [`Shared::record_counters`].
    pub(crate) record_counters: Vec<u64>,
    pub(crate) lags: Lags,
    /// By partition: whether this node is its primary.
    pub(crate) is_primary: Vec<bool>,
    /// Keys that clients block on, and those of them whose deletion also unblocks a client.
    pub(crate) blocking_keys: (u64, u64),
    /// Locks and records only; the counters are not kept per partition.
    pub(crate) transactions: commands::info::TransactionsInfo,
}

impl Totals {
    pub(crate) fn add(&mut self, state: &mut State) {
        self.data_bytes += state.store.memory_bytes();
        for (db, ..) in state.store.lens().filter(|(_, keys, _)| *keys > 0) {
            self.compressed += state.store.compressed_totals(db);
            let total = self.index_bytes.entry(db).or_default();
            let (main, expires) = state.store.index_bytes(db);
            *total = (total.0 + main, total.1 + expires);
        }
        add_lag(&mut self.lags, state);
        self.record_counters.push(state.last().counter);
        self.is_primary.push(matches!(state.role, Role::Primary(_)));
        self.transactions.locks += state.branches.locks.len() as u64;
        self.transactions.prepared +=
            state.branches.open.iter().filter(|branch| branch.is_prepared).count() as u64;
        // A copy that is only kept, as for a backup, has the records of the moment when it lost its role.
        if !matches!(state.role, Role::None) {
            self.transactions.records += state.store.transaction_records().len() as u64;
        }
        self.transactions.staged_bytes += state.store.unfinished_bytes();
        self.transactions.completion_bytes += state.completions.len_bytes() as u64;
        let (keys, missed) = state.blocked.keys();
        self.blocking_keys = (self.blocking_keys.0 + keys, self.blocking_keys.1 + missed);
        self.offset += match &state.role {
            Role::None | Role::Stopped(_) => 0,
            Role::Primary(primary) => primary.last().counter,
            Role::Follower { follower, .. } => follower.last().counter,
        };
        if let Role::Primary(_) = state.role {
            for (db, keys, expires) in state.store.lens() {
                let total = self.keys.entry(db).or_default();
                *total = (total.0 + keys, total.1 + expires);
                *self.expiry_time_sums.entry(db).or_default() += state.store.expiry_time_sum(db);
                *self.primary_bytes.entry(db).or_default() += state.store.data_bytes(db);
                *self.primary_compressed.entry(db).or_default() += state.store.compressed_totals(db);
            }
        }
    }
}
