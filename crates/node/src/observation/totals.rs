//! The figures of INFO that are added up over the partitions, in one pass.

use crate::partition::{Role, State};
use crate::shared::local_node::sums::{Lags, add_lag};
use std::collections::BTreeMap;
use store::compression::CompressedTotals;

/// The sums so far.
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
