//! Statistics of stores: this node's for INFO, and the cluster's for STORE INFO.
//!
//! As in [`super::key_counts`], keys are counted by partition: at its primary, or else at a replica, or else
//! as last heard.

use super::Telemetry;
use super::totals::Totals;
use crate::partition::Role;
use commands::info::{StoreFigures, StoreInfo};
use protocol::Value;
use std::collections::BTreeMap;
use stdx::NodeId;

/// Marks a partition's second row: compressed keys, saved bytes and 0. Release 0.1.0 ignores it, as of no partition.
const COMPRESSED: u64 = 1 << 32;

/// What was last heard of one database.
#[derive(Default)]
pub(super) struct Heard {
    /// By partition: keys, those with a TTL, and bytes.
    partitions: BTreeMap<u64, [u64; 3]>,
    /// By node: hits, misses, expired and evicted keys.
    counters: BTreeMap<NodeId, [u64; 4]>,
}

impl Telemetry {
    /// A new store counts from zero.
    pub(crate) fn reset_store_figures(&self, db: u8) {
        self.node.stats.reset_database(db);
        self.store_figures.lock().remove(&db);
    }

    /// The answer to [`crate::wire::query::Query::StoreFigures`].
    pub(crate) fn count_store(&self, db: u8) -> Vec<u8> {
        let mut words = self.node.stats.of_database(db).to_vec();
        for handle in self.node.partition_locks().iter() {
            let state = handle.state.lock();
            if state.has_whole_copy() {
                let (is_primary, id) = (matches!(state.role, Role::Primary(_)).into(), handle.id.0.into());
                let (store, compressed) = (&state.store, state.store.compressed_totals(db));
                words.extend([is_primary, id, store.len(db), store.expires_len(db), store.data_bytes(db)]);
                words.extend([is_primary, id | COMPRESSED, compressed.keys, compressed.saved_bytes(), 0]);
            }
        }
        words.into_iter().flat_map(u64::to_le_bytes).collect()
    }

    /// Takes the answers of the other nodes.
    pub(crate) fn take_store_figures(&self, db: u8, answers: &[(NodeId, Value)]) {
        let own = self.count_store(db);
        let mut copies = Vec::new();
        let mut all = self.store_figures.lock();
        let heard = all.entry(db).or_default();
        let answers = answers.iter().filter_map(|(node, answer)| Some((*node, answer.as_bytes()?)));
        for (node, bytes) in answers.chain([(self.node.me(), &own[..])]) {
            let words: Vec<u64> = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
            if let Some((counters, rest)) = words.split_first_chunk() {
                heard.counters.insert(node, *counters);
                copies.extend_from_slice(rest.as_chunks::<5>().0);
            }
        }
        // Primaries come last, and so prevail.
        copies.sort_unstable();
        heard.partitions.extend(copies.into_iter().map(|[_, partition, sizes @ ..]| (partition, sizes)));
    }

    /// The figures of the whole cluster.
    pub(crate) fn cluster_store_figures(&self, db: u8, totals: &Totals) -> StoreFigures {
        let mut figures = self.own_store_figures(db, totals);
        let map = self.node.map();
        let all = self.store_figures.lock();
        let Some(heard) = all.get(&db) else { return figures };
        let foreign = (0..).zip(&totals.is_primary).filter(|(_, is_own)| !**is_own);
        for (partition, _) in foreign {
            let row = |id| heard.partitions.get(&id).copied().unwrap_or_default();
            let ([keys, expires, bytes], [compressed_keys, saved_bytes, _]) =
                (row(partition), row(partition | COMPRESSED));
            figures.compressed_keys += compressed_keys;
            figures.plain_memory += bytes + saved_bytes;
            figures.keys += keys;
            figures.expires += expires;
            figures.used_memory += bytes;
        }
        for [hits, misses, expired, evicted] in
            map.partners_of(self.node.me()).filter_map(|it| heard.counters.get(&it.node))
        {
            figures.hits += hits;
            figures.misses += misses;
            figures.expired_keys += expired;
            figures.evicted_keys += evicted;
        }
        figures
    }

    fn own_store_figures(&self, db: u8, totals: &Totals) -> StoreFigures {
        let (keys, expires) = totals.keys.get(&db).copied().unwrap_or_default();
        let used_memory = totals.primary_bytes.get(&db).copied().unwrap_or(0);
        let [hits, misses, expired_keys, evicted_keys] = self.node.stats.of_database(db);
        let compressed = totals.primary_compressed.get(&db).copied().unwrap_or_default();
        StoreFigures {
            keys,
            expires,
            used_memory,
            hits,
            misses,
            evicted_keys,
            expired_keys,
            compressed_keys: compressed.keys,
            plain_memory: used_memory + compressed.saved_bytes(),
        }
    }

    /// Every store, with the figures of the partitions that this node is primary of.
    pub(crate) fn store_infos(&self, totals: &Totals) -> Vec<StoreInfo> {
        let info = |store: &stdx::stores::Store| StoreInfo {
            name: store.name.clone(),
            db: store.db,
            maxmemory: store.rules.maxmemory,
            figures: self.own_store_figures(store.db, totals),
        };
        self.node.map().stores().iter().map(info).collect()
    }
}
