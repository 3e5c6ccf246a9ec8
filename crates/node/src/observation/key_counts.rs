//! `cluster_keys` of INFO keyspace.
//!
//! Keys are counted by partition, so that one that is being handed over counts once. If its primary does not
//! answer, a replica's count is taken, or else the last one that was heard.

use super::Telemetry;
use super::totals::Totals;
use crate::partition::Role;
use crate::shared::Routing;
use commands::info::KeyspaceInfo;
use protocol::Value;
use std::collections::BTreeMap;
use stdx::PartitionId;

/// The databases of each partition with their numbers of keys, as last heard.
pub(super) type KeyCounts = BTreeMap<PartitionId, Vec<(u8, u64)>>;

impl Telemetry {
    /// The answer to [`crate::wire::query::Query::KeyCounts`].
    pub(crate) fn count_keys(&self) -> Value {
        let mut copies = Vec::new();
        for handle in self.node.partition_locks().iter() {
            let state = handle.state.lock();
            if state.has_whole_copy() {
                let head = [i64::from(handle.id.0), i64::from(matches!(state.role, Role::Primary(_)))];
                let counts = state.store.lens().filter(|(_, keys, _)| *keys > 0);
                let counts = counts.flat_map(|(db, keys, _)| [i64::from(db), keys as i64]);
                copies.push(Value::Array(head.into_iter().chain(counts).map(Value::Integer).collect()));
            }
        }
        Value::Array(copies)
    }

    /// The number of keys in each complete copy that this node has, with or without a role.
    pub(crate) fn keys_by_copy(&self) -> Vec<(PartitionId, u64)> {
        let mut copies = Vec::new();
        for handle in self.node.partition_locks().iter() {
            let state = handle.state.lock();
            if state.is_whole() == Some(true) {
                copies.push((handle.id, state.store.lens().map(|(_, keys, _)| keys).sum()));
            }
        }
        copies
    }

    /// Takes the answers of the other nodes.
    pub(crate) fn take_key_counts<'a>(&self, answers: impl Iterator<Item = &'a Value>) {
        let mut copies: Vec<Counted> = items(&self.count_keys()).iter().filter_map(Counted::decode).collect();
        copies.extend(answers.flat_map(items).filter_map(Counted::decode));
        copies.sort_by_key(|copy| copy.is_primary);
        self.key_counts.lock().extend(copies.into_iter().map(|copy| (copy.partition, copy.keys)));
    }

    /// Completes this node's own lines, unless the count of some partition is unknown.
    pub(crate) fn add_cluster_keys(
        &self,
        lines: &mut Vec<KeyspaceInfo>,
        figures: &Totals,
        routing: &Routing,
    ) {
        let mut sums: BTreeMap<u8, u64> = lines.iter().map(|line| (line.db, line.keys)).collect();
        let heard = self.key_counts.lock();
        for ((partition, assignment), is_own) in routing.map.iter().zip(&figures.is_primary) {
            if !is_own && assignment.primary.is_some() {
                let Some(counts) = heard.get(&partition) else { return };
                counts.iter().for_each(|(db, keys)| *sums.entry(*db).or_default() += keys);
            }
        }
        let line = |(db, keys)| {
            let own = lines.iter().find(|line| line.db == db).cloned().unwrap_or_default();
            KeyspaceInfo { db, cluster_keys: Some(keys), ..own }
        };
        *lines = sums.into_iter().map(line).collect();
    }
}

/// One node's copy of a partition.
struct Counted {
    partition: PartitionId,
    is_primary: bool,
    keys: Vec<(u8, u64)>,
}

impl Counted {
    fn decode(value: &Value) -> Option<Counted> {
        let [Value::Integer(partition), Value::Integer(role), pairs @ ..] = items(value) else { return None };
        let pair = |[db, keys]: &[Value; 2]| {
            Some((u8::try_from(db.as_integer()?).ok()?, u64::try_from(keys.as_integer()?).ok()?))
        };
        Some(Counted {
            partition: PartitionId(u16::try_from(*partition).ok()?),
            is_primary: *role == 1,
            keys: pairs.as_chunks().0.iter().map(pair).collect::<Option<_>>()?,
        })
    }
}

fn items(value: &Value) -> &[Value] {
    if let Value::Array(items) = value { items } else { &[] }
}
