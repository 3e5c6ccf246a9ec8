//! The feature level: which cluster-wide behaviour every member understands.
//!
//! During a rolling upgrade two releases share one Raft log and one set of links. A node therefore behaves as
//! the level in its map says, not as its own release could. The Raft leader raises the level once every
//! member supports the next one, and no command lowers it.
//!
//! Levels below that of the previous release are found only in old directories. Every node that can open a
//! link to this one supports them all. The features of levels up to 6 are on whatever the map says. Those of
//! later levels wait for the map, since some are safe only if the other nodes' maps have that level too.

use std::fmt;

use serde::{Deserialize, Serialize};
use stdx::NodeId;

use super::{ClusterMap, Refusal};

/// A set of cluster-wide features; each level includes those below it. The number is stored in the Raft log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(u32);

impl FeatureLevel {
    /// The first release, which knows nothing of levels.
    pub const BASE: FeatureLevel = FeatureLevel(1);
    /// Transactions over several primaries, with their link frames and effects.
    pub const TRANSACTIONS: FeatureLevel = FeatureLevel(2);
    /// Replacement of slow replicas, `on-last-copy-lost`, and flow control on links.
    pub const FLOW_CONTROL: FeatureLevel = FeatureLevel(3);
    /// Cluster-wide settings, advertised host names, backups, and correlation ids on links.
    pub const OPERATIONS: FeatureLevel = FeatureLevel(4);
    /// The commands of Redis 8, JSON, more than 16 databases, and `CLIENT` commands over all nodes.
    pub const REDIS_8: FeatureLevel = FeatureLevel(5);
    /// Stores, tags, prefix deletion and cache leases.
    pub const STORES: FeatureLevel = FeatureLevel(6);
    /// In-sync replicas answer reads.
    pub const REPLICA_READS: FeatureLevel = FeatureLevel(7);
    /// All that release 0.2.0 adds to 0.1.0, whose level is [`FeatureLevel::REPLICA_READS`].
    pub const V0_2: FeatureLevel = FeatureLevel(8);
    /// All that release 0.3.0 adds to 0.2.0.
    pub const V0_3: FeatureLevel = FeatureLevel(9);
    /// The highest level that this build supports.
    pub const LATEST: FeatureLevel = FeatureLevel::V0_3;

    /// Its number.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// Every level that a log may have and this build can open.
    pub(super) fn all() -> impl Iterator<Item = FeatureLevel> {
        (FeatureLevel::BASE.0..=FeatureLevel::LATEST.0).map(FeatureLevel)
    }

    pub(super) fn is_base(&self) -> bool {
        *self == FeatureLevel::BASE
    }
}

impl Default for FeatureLevel {
    fn default() -> FeatureLevel {
        FeatureLevel::BASE
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl ClusterMap {
    /// The level that the cluster has agreed on. Every member understands what belongs to it, even one whose
    /// own map does not show the level yet.
    pub fn feature_level(&self) -> FeatureLevel {
        self.feature_level
    }

    /// Every member with its incarnation, in id order, including witnesses and members that are down.
    pub fn incarnations(&self) -> Vec<(NodeId, u64)> {
        self.members.values().map(|member| (member.node, member.incarnation)).collect()
    }

    /// Raises the level if the members are still exactly `members`; returns whether it has changed.
    pub(super) fn raise_feature_level(
        &mut self,
        level: FeatureLevel,
        members: &[(NodeId, u64)],
    ) -> Result<bool, Refusal> {
        if level <= self.feature_level {
            return Ok(false);
        }
        if self.incarnations() != members {
            return Err(Refusal::StaleMap);
        }
        self.feature_level = level;
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::member;
    use super::*;
    use crate::map::{MapCommand, Member};

    fn base_cluster() -> ClusterMap {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::Bootstrap {
            cluster_id: 7,
            partitions: 4,
            replication_factor: 2,
            level: FeatureLevel::BASE,
        });
        map.apply(&MapCommand::Register { member: member(1, 1) });
        map.apply(&MapCommand::Register { member: Member { weight: 0, ..member(2, 1) } });
        map
    }

    fn raise(level: FeatureLevel, map: &ClusterMap) -> MapCommand {
        MapCommand::RaiseFeatureLevel { level, members: map.incarnations() }
    }

    #[test]
    fn a_new_cluster_is_at_the_latest_level() {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(7, 4, 2));
        assert_eq!(map.feature_level(), FeatureLevel::LATEST);
    }

    #[test]
    fn a_base_cluster_is_encoded_as_by_the_first_release() {
        let map = base_cluster();
        assert_eq!(map.feature_level(), FeatureLevel::BASE);
        assert!(!serde_json::to_string(&map).expect("plain data").contains("feature_level"));
    }

    #[test]
    fn the_level_rises_with_a_new_map_version_and_never_falls() {
        let mut map = base_cluster();
        let before = map.version;
        let applied = map.apply(&raise(FeatureLevel::TRANSACTIONS, &map));
        assert_eq!((applied.refused, applied.version.0), (None, before.0 + 1));
        for level in [FeatureLevel::TRANSACTIONS, FeatureLevel::BASE] {
            assert_eq!(map.apply(&raise(level, &map)), applied);
        }
        map.begin_anew();
        let snapshot = serde_json::to_string(&map).expect("plain data");
        let map: ClusterMap = serde_json::from_str(&snapshot).expect("a map");
        assert_eq!(map.feature_level(), FeatureLevel::TRANSACTIONS);
    }

    #[test]
    fn a_raise_is_refused_if_a_member_has_restarted_or_joined_since_it_was_asked() {
        for member in [member(1, 2), Member { weight: 0, ..member(2, 2) }, member(3, 1)] {
            let mut map = base_cluster();
            let command = raise(FeatureLevel::TRANSACTIONS, &map);
            map.apply(&MapCommand::Register { member });
            assert_eq!(map.apply(&command).refused, Some(Refusal::StaleMap));
            assert_eq!(map.feature_level(), FeatureLevel::BASE);
        }
    }
}
