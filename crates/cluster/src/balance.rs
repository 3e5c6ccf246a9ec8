//! Placement by measured bytes and requests, where every node has a `maxmemory` (`docs/internals/design/0020-memory-in-a-cluster.md`).
//!
//! The ring counts partitions. While that fills all nodes alike, nothing happens here. Otherwise the leader
//! proposes other homes, and the planner moves the partitions there as it would for the ring.

mod capacity;
mod moves;
mod requests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use stdx::hash::mix64;
use stdx::{NodeId, PartitionId};

pub use self::capacity::Capacity;
use self::moves::Loads;
pub use self::requests::Requests;
use crate::map::{ClusterMap, MapCommand, Member};

/// A node that cannot evict restores lost copies only while this share of its limit stays free for writes.
pub const SPARE_SHARE: u64 = 8;
/// A full cache has room for less than this share of its data, and less than this share of any node cannot be evicted.
const CACHE_FREE_SHARE: u64 = 3;
const CACHE_KEPT_SHARE: u64 = 3;

/// The bytes of one copy of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Size {
    /// All of them.
    pub bytes: u64,
    /// Those that a policy may evict.
    pub evictable: u64,
}

/// What a node with a limit has in its memory.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MemoryReport {
    /// Its `maxmemory`.
    pub limit: u64,
    /// What counts against that beside partitions.
    pub overhead: u64,
    /// The partitions that it has a role in.
    pub partitions: Vec<(PartitionId, Size)>,
    /// A count of the reads and writes in each that it is primary of. It wraps around.
    pub requests: Vec<(PartitionId, u32)>,
}

/// The reports of all [holders](ClusterMap::holders) of a map, and of any other members.
pub struct Measured<'a> {
    map: &'a ClusterMap,
    holders: Vec<(&'a Member, &'a MemoryReport)>,
    sizes: Vec<Size>,
}

impl<'a> Measured<'a> {
    /// `None` if the report of a holder is missing.
    pub fn new(map: &'a ClusterMap, reports: &'a BTreeMap<NodeId, MemoryReport>) -> Option<Measured<'a>> {
        let holders: Vec<_> =
            map.holders().into_iter().map(|it| Some((it, reports.get(&it.node)?))).collect::<Option<_>>()?;
        let mut sizes = vec![Size::default(); map.assignments.len()];
        for (partition, size) in reports.values().flat_map(|report| &report.partitions) {
            let largest = sizes.get_mut(usize::from(partition.0))?;
            *largest = std::cmp::max_by_key(*largest, *size, |it| it.bytes);
        }
        (!holders.is_empty()).then_some(Measured { map, holders, sizes })
    }

    /// Whether some node has used more than half of its limit.
    pub fn is_half_full(&self) -> bool {
        self.holders.iter().any(|(_, it)| {
            it.overhead + it.partitions.iter().map(|(_, size)| size.bytes).sum::<u64>() > it.limit / 2
        })
    }

    /// Whether it mostly holds keys that can be evicted, and has little room. Moves are not urgent then, and
    /// evictions make its sizes vary.
    pub fn is_full_cache(&self) -> bool {
        let Capacity { used_bytes, free_bytes, .. } = self.capacity();
        let kept = |report: &MemoryReport| {
            report.partitions.iter().map(|(_, size)| size.bytes.saturating_sub(size.evictable)).sum::<u64>()
        };
        free_bytes < used_bytes / CACHE_FREE_SHARE
            && self.holders.iter().all(|(_, report)| kept(report) < report.limit / CACHE_KEPT_SHARE)
    }

    /// The command that evens out the nodes, if that is worth it.
    pub fn rebalance(&self) -> Option<MapCommand> {
        self.place(Loads::new(self, &self.map.desired()).even_out())
    }

    /// The command for these homes, unless the map has them.
    fn place(&self, mut homes: Vec<Vec<NodeId>>) -> Option<MapCommand> {
        let map = self.map;
        let before = map.desired();
        if homes == *before && !map.awaits_placement() {
            return None;
        }
        let mut shares: BTreeMap<NodeId, u64> =
            self.holders.iter().map(|it| it.0.node).zip(self.shares()).collect();
        // A member that is away keeps its homes, so that it gets its own data back, unless a new one takes them.
        let is_new = |node| map.is_placed_by_bytes() && !map.shares.contains_key(&node);
        for ((home, before), old) in homes.iter_mut().zip(&*before).zip(&map.homes) {
            if home.iter().all(|node| before.contains(node) && !is_new(*node))
                && old.iter().any(|node| !shares.contains_key(node) && map.member(*node).is_some())
            {
                home.clone_from(old);
            }
        }
        for (node, share) in map.shares.iter().filter(|(node, _)| map.member(**node).is_some()) {
            shares.entry(*node).or_insert(*share);
        }
        Some(MapCommand::Place { homes, shares: shares.into_iter().collect() })
    }

    /// The size of the partitions that a node is in sync with.
    fn bytes_at(&self, node: NodeId) -> u64 {
        self.map
            .assignments
            .iter()
            .zip(&self.sizes)
            .filter(|(held, _)| held.in_sync.contains(&node))
            .map(|(_, size)| size.bytes)
            .sum()
    }

    /// Each holder's limit or, if their weights differ, its part of all limits by weight.
    fn shares(&self) -> Vec<u64> {
        let has_weights = self.holders.iter().any(|(member, _)| member.weight != self.holders[0].0.weight);
        let limits: f64 = self.holders.iter().map(|(_, report)| report.limit as f64).sum();
        let weights: f64 = self.holders.iter().map(|(member, _)| f64::from(member.weight)).sum();
        let by_weight = |member: &Member| (limits * f64::from(member.weight) / weights) as u64;
        self.holders
            .iter()
            .map(|(member, report)| if has_weights { by_weight(member) } else { report.limit }.max(1))
            .collect()
    }
}

/// The command that leaves placement to the ring again, unless it has it.
pub fn back_to_ring(map: &ClusterMap) -> Option<MapCommand> {
    map.is_placed_by_bytes().then(|| MapCommand::Place { homes: map.homes.clone(), shares: Vec::new() })
}

/// The homes, with rendezvous hashing for the copies of members that are away.
pub(crate) fn owners_at_home(map: &ClusterMap) -> Vec<Vec<NodeId>> {
    let holders: BTreeMap<NodeId, &Member> = map.holders().into_iter().map(|it| (it.node, it)).collect();
    let copies = usize::from(map.replication_factor).min(holders.len());
    let owners_of = |(partition, home): (u64, &Vec<NodeId>)| {
        let mut owners: Vec<NodeId> =
            home.iter().copied().filter(|node| holders.contains_key(node)).take(copies).collect();
        while owners.len() < copies {
            let rank = |member: &&&Member| {
                let in_zone = owners.iter().filter(|node| holders[node].zone == member.zone).count();
                let share = map.shares.get(&member.node).map_or(u64::MAX, |share| *share.max(&1));
                (in_zone, mix64(mix64(partition) ^ member.node.0) / share)
            };
            let next = holders.values().filter(|it| !owners.contains(&it.node)).min_by_key(rank);
            owners.push(next.expect("there are more holders than owners").node);
        }
        owners
    };
    (0..).zip(&map.homes).map(owners_of).collect()
}
