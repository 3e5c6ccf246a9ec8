//! What becomes of a partition whose last in-sync copy is lost (`on-last-copy-lost`).

use serde::{Deserialize, Serialize};
use stdx::NodeId;

use super::{ClusterMap, Refusal};

/// The choices, the most cautious last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum LastCopyPolicy {
    /// It begins empty at once.
    #[default]
    Empty,
    /// It goes on with the newest copy that a member has kept; without any it begins empty.
    OlderCopy,
    /// It is not served until the setting is changed.
    Wait,
}

impl ClusterMap {
    /// The policy in force: the most cautious that a living member has set. Snapshots count as older copies.
    pub fn last_copy_policy(&self) -> LastCopyPolicy {
        let living = self.last_copy_policies.iter().filter(|(node, _)| self.is_alive(**node));
        let least = if self.saves.has_parts() { LastCopyPolicy::OlderCopy } else { LastCopyPolicy::Empty };
        living.map(|(_, policy)| *policy).fold(least, Ord::max)
    }

    /// How many partitions have lost their last in-sync copy since the map `before`.
    pub fn lost_since(&self, before: &ClusterMap) -> usize {
        let pairs = before.assignments.iter().zip(&self.assignments);
        pairs.filter(|(old, new)| old.primary.is_some() && (new.is_lost || new.born != old.born)).count()
    }

    /// What one member has set.
    pub fn last_copy_policy_of(&self, node: NodeId) -> LastCopyPolicy {
        self.last_copy_policies.get(&node).copied().unwrap_or_default()
    }

    /// Returns whether it has changed.
    pub(super) fn set_last_copy_policy(
        &mut self,
        node: NodeId,
        policy: LastCopyPolicy,
    ) -> Result<bool, Refusal> {
        self.member(node).ok_or(Refusal::UnknownMember)?;
        let before = match policy {
            LastCopyPolicy::Empty => self.last_copy_policies.remove(&node),
            _ => self.last_copy_policies.insert(node, policy),
        };
        Ok(before.unwrap_or_default() != policy)
    }
}
