//! How much data fits into a cluster, and whether it would without one of its nodes.

use serde::{Deserialize, Serialize};
use stdx::NodeId;

use super::{Measured, SPARE_SHARE};

/// The memory of a cluster. Bytes count one copy of the data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Capacity {
    /// What it holds.
    pub used_bytes: u64,
    /// How much more fits with all its copies, if it is spread evenly.
    pub free_bytes: u64,
    /// Whether what cannot be evicted would get its copies back after the loss of the largest node.
    pub fits_after_node_loss: bool,
}

impl Measured<'_> {
    /// The figures for operators.
    pub fn capacity(&self) -> Capacity {
        let used_bytes = self.sizes.iter().map(|size| size.bytes).sum();
        let largest =
            self.holders.iter().max_by_key(|(_, report)| report.limit).map(|(member, _)| member.node);
        // The largest partition cannot be spread, and may leave its nodes no room for second copies.
        let (held, whole) = self
            .map
            .assignments
            .iter()
            .zip(&self.sizes)
            .max_by_key(|(_, size)| size.bytes)
            .expect("a cluster has partitions");
        let rooms = self.holders.iter().map(|(member, report)| {
            report.limit.saturating_sub(
                report.overhead + if held.in_sync.contains(&member.node) { whole.bytes } else { 0 },
            )
        });
        Capacity {
            used_bytes,
            free_bytes: self.data_max(rooms.collect()).saturating_sub(used_bytes - whole.bytes),
            fits_after_node_loss: largest.is_some_and(|node| self.excess_without(node) == 0),
        }
    }

    /// The bytes that could neither be evicted nor held by the other nodes, if those keep room for writes.
    pub fn excess_without(&self, node: NodeId) -> u64 {
        let others = self.holders.iter().filter(|(member, _)| member.node != node);
        let rooms = others.map(|(_, it)| (it.limit - it.limit / SPARE_SHARE).saturating_sub(it.overhead));
        let kept: u64 = self.sizes.iter().map(|size| size.bytes.saturating_sub(size.evictable)).sum();
        kept.saturating_sub(self.data_max(rooms.collect()))
    }

    /// No node holds two copies, so the smaller nodes must have room for those that the largest cannot take.
    fn data_max(&self, mut rooms: Vec<u64>) -> u64 {
        rooms.sort_unstable_by(|a, b| b.cmp(a));
        let copies = usize::from(self.map.replication_factor).min(rooms.len());
        let bound = |largest: usize| {
            rooms[largest..].iter().copied().fold(0, u64::saturating_add) / (copies - largest) as u64
        };
        (0..copies).map(bound).min().unwrap_or(0)
    }
}
