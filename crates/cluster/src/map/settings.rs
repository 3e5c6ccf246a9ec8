//! Directives that CONFIG SET has changed for the whole cluster, and what each member has in force.
//!
//! CONFIG SET must work without a quorum, so a node applies a change at once and proposes it until the map
//! has it. Each setting is therefore a last-writer-wins register: merging is idempotent, and a change that
//! arrives late never replaces a newer one.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use stdx::NodeId;

use super::{ClusterMap, DesiredCache, Refusal};

/// The one setting that the map itself obeys.
pub const REPLICATION_FACTOR: &str = "replication-factor";

/// The value of one directive. Of two, the greater one holds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Setting {
    /// When it was set, in wall-clock microseconds; later than every setting that its node knew.
    pub set_at: u64,
    /// The SHA-256 of a password in hexadecimal, which then has no `value`. From [`FeatureLevel::V0_2`] on.
    ///
    /// [`FeatureLevel::V0_2`]: super::FeatureLevel::V0_2
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<String>,
    /// `None` after CONFIG UNSET: each node's own configuration holds.
    pub value: Option<String>,
}

/// Leaves out the value, which may be a password.
impl std::fmt::Debug for Setting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Setting").field("set_at", &self.set_at).finish_non_exhaustive()
    }
}

/// Settings by the name of their directive.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ClusterSettings(pub BTreeMap<String, Setting>);

impl ClusterSettings {
    /// Whether there is no setting.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Those that `other` lacks, or has in an older version.
    pub fn newer_than(&self, other: &ClusterSettings) -> ClusterSettings {
        let newer = self.0.iter().filter(|(name, setting)| Some(*setting) > other.0.get(*name));
        ClusterSettings(newer.map(|(name, setting)| (name.clone(), setting.clone())).collect())
    }

    /// Takes the newer settings of `other`, and returns them.
    pub fn merge(&mut self, other: &ClusterSettings) -> ClusterSettings {
        let newer = other.newer_than(self);
        self.0.extend(newer.0.clone());
        newer
    }
}

/// What a member reports about its configuration.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct MemberConfig {
    /// The name by which cluster clients reach it; empty if they use its address.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// The port on which it answers as one shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shard_port: Option<u16>,
    /// Its port for clients over TLS, if it also has a plain one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_port: Option<u16>,
    /// Directives that should be the same on all nodes, where they are not at their defaults.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub directives: BTreeMap<String, String>,
    /// Its log lacks space, so it is to hold only what no other can. From feature level 8 on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_full_disk: bool,
    /// It has no memory for more of its log either, so its replicas cannot wait to be replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_log_overflowing: bool,
    /// The directories in which it keeps copies that the cluster has continued without. From feature level 9 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub set_aside: Vec<String>,
}

impl ClusterMap {
    /// What CONFIG SET has changed for all nodes.
    pub fn settings(&self) -> &ClusterSettings {
        &self.settings
    }

    /// What `node` has reported last.
    pub fn config_of(&self, node: NodeId) -> Option<&MemberConfig> {
        self.member_configs.get(&node)
    }

    /// Whether the log of `node` lacks space.
    pub fn has_full_disk(&self, node: NodeId) -> bool {
        self.config_of(node).is_some_and(|it| it.has_full_disk)
    }

    /// Whether the log of any member lacks space.
    pub fn has_full_disks(&self) -> bool {
        self.member_configs.values().any(|it| it.has_full_disk)
    }

    /// The directories in which `node` keeps copies that the cluster has continued without.
    pub fn set_aside_at(&self, node: NodeId) -> &[String] {
        self.config_of(node).map_or(&[], |it| &it.set_aside)
    }

    /// The name by which cluster clients reach `node`, if it has one.
    pub fn hostname_of(&self, node: NodeId) -> Option<&str> {
        Some(self.config_of(node)?.hostname.as_str()).filter(|name| !name.is_empty())
    }

    /// The port on which `node` answers as one shard, if it has reported one.
    pub fn shard_port_of(&self, node: NodeId) -> Option<u16> {
        self.config_of(node)?.shard_port
    }

    /// What all nodes seed the key hash with. It is recorded so that it outlasts a change of the secret.
    pub fn hash_key(&self) -> Option<u64> {
        self.hash_key
    }

    /// Returns whether anything has changed.
    pub(super) fn merge_settings(&mut self, settings: &ClusterSettings) -> bool {
        let changed = self.settings.merge(settings);
        let factor =
            changed.0.get(REPLICATION_FACTOR).and_then(|setting| setting.value.as_ref()?.parse().ok());
        if let Some(factor @ 1..) = factor {
            self.replication_factor = factor;
            self.desired = DesiredCache::default();
        }
        !changed.is_empty()
    }

    /// Returns whether anything has changed.
    pub(super) fn report_config(
        &mut self,
        node: NodeId,
        config: &MemberConfig,
        hash_key: u64,
    ) -> Result<bool, Refusal> {
        self.member(node).ok_or(Refusal::UnknownMember)?;
        self.hash_key.get_or_insert(hash_key);
        if config.has_full_disk != self.has_full_disk(node) {
            self.desired = DesiredCache::default();
        }
        // Only now is it known that a partition has lost writes at one of its branches.
        self.note_setback(config.set_aside.iter().any(|path| !self.set_aside_at(node).contains(path)).into());
        Ok(self.member_configs.insert(node, config.clone()).as_ref() != Some(config))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MapCommand;

    #[test]
    fn the_latest_setting_holds_in_any_order_of_arrival() {
        for order in [[1, 2, 3], [3, 2, 1], [2, 3, 3]] {
            let mut map = ClusterMap::default();
            map.apply(&MapCommand::bootstrap(1, 1, 2));
            for set_at in order {
                let setting = Setting { set_at, digest: None, value: Some(set_at.to_string()) };
                map.apply(&MapCommand::SetConfig(ClusterSettings(
                    [(REPLICATION_FACTOR.to_owned(), setting)].into(),
                )));
            }
            assert_eq!(map.replication_factor, 3, "{order:?}");
        }
    }
}
