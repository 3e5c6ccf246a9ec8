//! How a prefix rule changes: the prefix is closed, and opens again when no partition has a key with it.

use super::{ClusterMap, StoreError};
use crate::FeatureLevel;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use stdx::prefix_rules::PREFIX_RULES_MAX;
use stdx::stores::Stores;
use stdx::{NodeId, PartitionId};

/// The rules of a cluster that is created at level 9 or later: the default names of queues whose scripts use
/// many keys. Every node derives them from the first entry of the Raft log, so another list needs another level.
const FIRST_RULES: [(&str, u8); 4] = [
    // BullMQ and Bull: a partition for each queue.
    ("bull:", 1),
    // Its script also keeps the workers of all queues in one key.
    ("dramatiq:", 0),
    // Laravel's queues, from version 12 on and before it.
    ("laravel-database-queues:", 1),
    ("laravel_database_queues:", 1),
];

/// A prefix between the two steps of a change of its rule.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClosedPrefix {
    /// No command may use a key that begins with it.
    pub prefix: String,
    /// Those of its next rule; `None` if it is to have none.
    parts: Option<u8>,
    /// The version of the stores that closed it.
    pub since: u64,
    /// Members that have not confirmed yet.
    pub members: BTreeSet<NodeId>,
    /// Partitions that may have such keys.
    pub partitions: BTreeSet<PartitionId>,
    pub(super) ticket: u64,
}

impl ClusterMap {
    /// The prefix whose rule is being changed.
    pub fn closed_prefix(&self) -> Option<&ClosedPrefix> {
        self.store_table.closed_prefix.as_ref()
    }

    /// Gives a new cluster its rules. One that was upgraded gets none, since it may have keys that they would move.
    pub(in crate::map) fn begin_prefix_rules(&mut self) {
        if self.feature_level >= FeatureLevel::V0_3 {
            self.store_table.stores = Arc::new(Stores::with_prefix_rules(FIRST_RULES.into_iter().collect()));
        }
    }

    pub(super) fn close_prefix(
        &mut self,
        ticket: u64,
        prefix: &str,
        parts: Option<u8>,
    ) -> Result<(), StoreError> {
        let rules = self.stores().prefix_rules();
        match (rules.parts_of(prefix), parts) {
            (None, None) => return Err(StoreError::UnknownPrefix(prefix.to_owned())),
            (None, Some(_)) if rules.iter().len() >= PREFIX_RULES_MAX => {
                return Err(StoreError::TooManyPrefixes);
            }
            (present, wanted) if present == wanted => return Ok(()),
            _ => {}
        }
        let partitions = self.partitions_with_data().ok_or(StoreError::PrefixUnavailable)?;
        let (prefix, members) = (prefix.to_owned(), self.serving_members());
        let since = self.store_table.edit().version();
        self.store_table.closed_prefix =
            Some(ClosedPrefix { prefix, parts, since, members, partitions, ticket });
        Ok(())
    }

    /// Returns whether that change was still under way.
    pub(super) fn cancel_prefix_rule(&mut self, since: u64, reason: &StoreError) -> bool {
        let Some(closed) = self.store_table.closed_prefix.take_if(|it| it.since == since) else {
            return false;
        };
        self.store_table.edit();
        self.store_table.conclude(closed.ticket, Err(reason.clone()));
        true
    }

    pub(super) fn open_confirmed_prefix(&mut self) {
        let is_confirmed =
            self.closed_prefix().is_some_and(|it| self.is_confirmed(&it.members, &it.partitions));
        let Some(closed) = self.store_table.closed_prefix.take_if(|_| is_confirmed) else { return };
        self.store_table.edit().set_prefix_rule(&closed.prefix, closed.parts, closed.since);
        self.store_table.conclude(closed.ticket, Ok(()));
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{ask, cluster};
    use super::*;
    use crate::{MapCommand, Refusal, StoreCommand};
    use stdx::stores::StoreRequest;

    fn set(prefix: &str, parts: Option<u8>) -> StoreRequest {
        StoreRequest::SetPrefixRule(prefix.to_owned(), parts)
    }

    #[test]
    fn only_a_cluster_that_is_created_at_level_9_begins_with_rules() {
        let rules_at = |level| {
            let mut map = ClusterMap::default();
            map.apply(&MapCommand::Bootstrap { cluster_id: 1, partitions: 4, replication_factor: 1, level });
            map.apply(&MapCommand::RaiseFeatureLevel { level: FeatureLevel::LATEST, members: Vec::new() });
            let map: ClusterMap = serde_json::from_value(serde_json::json!(map)).expect("its own text");
            assert!(map.layout().is_original());
            map.stores().prefix_rules().parts_of("bull:")
        };
        assert_eq!([FeatureLevel::V0_2, FeatureLevel::V0_3].map(rules_at), [None, Some(1)]);
    }

    #[test]
    fn a_rule_changes_when_all_have_confirmed_and_not_after_a_cancellation() {
        let mut map = cluster(1);
        ask(&mut map, 1, set("a:", Some(2)));
        let since = map.closed_prefix().expect("closed").since;
        assert_eq!(ask(&mut map, 2, StoreRequest::Drop("x".to_owned())), Some(Refusal::StaleTable));
        let reason = StoreError::PrefixHasKeys("a:".to_owned(), 0);
        map.apply(&MapCommand::Stores(StoreCommand::Cancel { since, reason: reason.clone() }));
        assert_eq!((map.store_result(1), map.stores().last_emptied_at()), (Some(&Err(reason)), 0));

        ask(&mut map, 3, set("a:", Some(2)));
        let confirm =
            |since| MapCommand::Stores(StoreCommand::Confirm { since, node: NodeId(1), empty: vec![] });
        map.apply(&confirm(since));
        let since = map.closed_prefix().expect("a late confirmation does not count").since;
        map.apply(&confirm(since));
        let stores = map.stores();
        assert_eq!((stores.prefix_rules().parts_of("a:"), stores.last_emptied_at()), (Some(2), since));
    }

    #[test]
    fn a_request_that_changes_nothing_or_too_much_closes_nothing() {
        let mut map = cluster(0);
        for number in FIRST_RULES.len()..PREFIX_RULES_MAX {
            ask(&mut map, number as u64 + 10, set(&format!("{number}:"), Some(0)));
        }
        let version = map.stores().version();
        for (ticket, (request, result)) in (0..).zip([
            (set("bull:", Some(1)), Ok(())),
            (set("x", None), Err(StoreError::UnknownPrefix("x".to_owned()))),
            (set("x", Some(1)), Err(StoreError::TooManyPrefixes)),
        ]) {
            ask(&mut map, ticket, request);
            assert_eq!((map.store_result(ticket), map.stores().version()), (Some(&result), version));
        }
    }
}
