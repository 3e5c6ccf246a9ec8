//! Which copies move: greedily from the fullest node to the emptiest.
//!
//! Large partitions are spread first, by their own bytes alone, since the small ones can fill any gap. Every move
//! leaves its target emptier than its source was, by a margin, so moves end while sizes are steady.

use std::collections::BTreeSet;

use stdx::NodeId;

use super::{Measured, SPARE_SHARE};

/// Fills are parts of a node's share. An emptier cluster is planned as if it had grown evenly to this one.
const PLANNED_FILL_MIN: f64 = 0.5;
/// Moves begin once a node is this far from the mean: a part of what is free, but at least the minimum.
const TOLERANCE_OF_FREE: f64 = 0.1;
const TOLERANCE_MIN: f64 = 0.03;
/// What a move of a small or a large partition must gain.
const MARGIN: f64 = 0.005;
const MARGIN_OF_LARGE: f64 = 0.1;
/// A large partition has so many times the mean size, and this part of the mean share.
const LARGE_TIMES_MEAN: f64 = 3.0;
const LARGE_FILL: f64 = 0.05;

/// A holder, with the copies that it is to have.
struct Node {
    id: NodeId,
    share: f64,
    partitions: BTreeSet<usize>,
    /// Its overhead and the planned sizes of those.
    planned: f64,
    /// The same for the large ones alone.
    large: f64,
    /// What its limit leaves beside their present sizes, and beside the copies that it has yet to give up.
    free: f64,
}

/// Which partitions are being spread.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    Large,
    Small,
}

/// A placement that is being improved. Nodes are indexed like the holders.
pub(super) struct Loads<'a> {
    measured: &'a Measured<'a>,
    nodes: Vec<Node>,
    owners: Vec<Vec<usize>>,
    /// What each partition is planned with beyond its size.
    growth: f64,
    large_bytes_min: f64,
}

impl Node {
    fn fill(&self, class: Class) -> f64 {
        (if class == Class::Large { self.large } else { self.planned }) / self.share
    }
}

impl<'a> Loads<'a> {
    pub(super) fn new(measured: &'a Measured<'a>, owners: &[Vec<NodeId>]) -> Loads<'a> {
        let nodes: Vec<Node> = measured
            .holders
            .iter()
            .zip(measured.shares())
            .map(|((member, report), share)| Node {
                id: member.node,
                share: share as f64,
                partitions: BTreeSet::new(),
                planned: report.overhead as f64,
                large: 0.0,
                free: report.limit as f64 - report.overhead as f64 - measured.bytes_at(member.node) as f64,
            })
            .collect();
        let index = |id: &NodeId| nodes.binary_search_by_key(id, |node| node.id).expect("owners are holders");
        let owners: Vec<Vec<usize>> = owners.iter().map(|ids| ids.iter().map(index).collect()).collect();
        let shares: f64 = nodes.iter().map(|node| node.share).sum();
        let copies = owners.iter().map(Vec::len).sum::<usize>() as f64;
        let mean = measured.sizes.iter().map(|size| size.bytes as f64).sum::<f64>() / owners.len() as f64;
        let mut loads = Loads {
            growth: (shares * PLANNED_FILL_MIN / copies - mean).max(0.0),
            large_bytes_min: (mean * LARGE_TIMES_MEAN).max(shares / nodes.len() as f64 * LARGE_FILL),
            measured,
            nodes,
            owners: owners.clone(),
        };
        for (partition, owners) in owners.into_iter().enumerate() {
            owners.into_iter().for_each(|node| loads.count(node, partition, true));
        }
        loads
    }

    /// The owners of every partition after the moves that are worth it.
    pub(super) fn even_out(mut self) -> Vec<Vec<NodeId>> {
        let mut has_moved = self.spread(Class::Large);
        let mean = self.mean_fill();
        let tolerance = ((1.0 - mean) * TOLERANCE_OF_FREE).max(TOLERANCE_MIN);
        if self.nodes.iter().any(|node| (node.fill(Class::Small) - mean).abs() > tolerance) {
            has_moved |= self.spread(Class::Small);
        }
        if has_moved || self.measured.map.awaits_placement() {
            self.spread_primaries();
        }
        self.owners.iter().map(|owners| owners.iter().map(|node| self.nodes[*node].id).collect()).collect()
    }

    fn mean_fill(&self) -> f64 {
        self.nodes.iter().map(|node| node.planned).sum::<f64>()
            / self.nodes.iter().map(|node| node.share).sum::<f64>()
    }

    /// Returns whether anything has moved.
    fn spread(&mut self, class: Class) -> bool {
        let mut by_fill: Vec<usize> = (0..self.nodes.len()).collect();
        let mut exhausted = vec![false; self.nodes.len()];
        let mut has_moved = false;
        loop {
            by_fill.sort_by(|a, b| self.nodes[*a].fill(class).total_cmp(&self.nodes[*b].fill(class)));
            let Some(at) = by_fill.iter().rposition(|node| !exhausted[*node]) else { return has_moved };
            let from = by_fill[at];
            let Some((partition, to)) =
                by_fill[..at].iter().find_map(|to| Some((self.choose(class, from, *to)?, *to)))
            else {
                exhausted[from] = true;
                continue;
            };
            self.owners[partition].iter_mut().filter(|node| **node == from).for_each(|node| *node = to);
            self.count(from, partition, false);
            self.count(to, partition, true);
            has_moved = true;
        }
    }

    /// The partition to move: if possible one that needs no copying, and else the nearest to half of the gap.
    fn choose(&self, class: Class, from: usize, to: usize) -> Option<usize> {
        let (source, target) = (&self.nodes[from], &self.nodes[to]);
        let margin = if class == Class::Large { MARGIN_OF_LARGE } else { MARGIN };
        let gap = source.fill(class) - target.fill(class);
        let half = gap / (1.0 / source.share + 1.0 / target.share);
        let size = |partition: usize| self.bytes(partition) + self.growth;
        let helps = |partition: usize| {
            self.class(partition) == class
                && size(partition) >= 1.0
                && size(partition) < (gap - margin) * target.share
        };
        let movable = source
            .partitions
            .difference(&target.partitions)
            .copied()
            .filter(|it| helps(*it) && self.keeps_zones(*it, from, to) && self.fits(*it, to));
        movable.min_by_key(|it| {
            (!self.has_copy(to, *it), self.has_copy(from, *it), (size(*it) - half).abs() as u64)
        })
    }

    fn keeps_zones(&self, partition: usize, from: usize, to: usize) -> bool {
        let zone = |node: usize| &self.measured.holders[node].0.zone;
        let beside = |node: usize| {
            self.owners[partition].iter().filter(|it| **it != from && zone(**it) == zone(node)).count()
        };
        beside(to) <= beside(from)
    }

    fn fits(&self, partition: usize, node: usize) -> bool {
        let lacks_copy =
            self.measured.map.assignments[partition].in_sync.len() < self.owners[partition].len();
        let spare = if lacks_copy || self.class(partition) == Class::Large {
            self.measured.holders[node].1.limit / SPARE_SHARE
        } else {
            0
        };
        self.has_copy(node, partition) || self.bytes(partition) + spare as f64 <= self.nodes[node].free
    }

    /// Makes each node the primary of about the same part of its copies.
    fn spread_primaries(&mut self) {
        let mut primaries = vec![0; self.nodes.len()];
        self.owners.iter().for_each(|owners| primaries[owners[0]] += 1);
        let copies = |node: usize| self.nodes[node].partitions.len();
        for owners in &mut self.owners {
            for at in 1..owners.len() {
                let (from, to) = (owners[0], owners[at]);
                if (primaries[to] + 1) * copies(from) < primaries[from] * copies(to) {
                    primaries[from] -= 1;
                    primaries[to] += 1;
                    owners.swap(0, at);
                }
            }
        }
    }

    fn count(&mut self, node: usize, partition: usize, is_added: bool) {
        let (bytes, class) = (self.bytes(partition), self.class(partition));
        let has_copy = self.has_copy(node, partition);
        let node = &mut self.nodes[node];
        let sign = if is_added {
            node.partitions.insert(partition);
            1.0
        } else {
            node.partitions.remove(&partition);
            -1.0
        };
        if !has_copy {
            node.free -= sign * bytes;
        }
        node.planned += sign * (bytes + self.growth);
        if class == Class::Large {
            node.large += sign * (bytes + self.growth);
        }
    }

    fn has_copy(&self, node: usize, partition: usize) -> bool {
        self.measured.map.assignments[partition].in_sync.contains(&self.nodes[node].id)
    }

    fn bytes(&self, partition: usize) -> f64 {
        self.measured.sizes[partition].bytes as f64
    }

    fn class(&self, partition: usize) -> Class {
        if self.bytes(partition) >= self.large_bytes_min { Class::Large } else { Class::Small }
    }
}
