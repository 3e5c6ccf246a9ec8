//! The vectors of one field, and their HNSW graph (Malkov and Yashunin, 2016).
//!
//! A new vector is linked later, and until then every query measures it. A removed one is freed at once, and its
//! neighbours are linked among each other (as in Xu et al., "In-Place Updates of a Graph Index", 2025). Other links
//! to it stay until their node is pruned: they lead nowhere, or to a later vector with its id, which does no harm.

#[cfg(test)]
mod tests;

use super::field::VectorField;
use super::point::{Point, prefetch};
use roaring::RoaringBitmap;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use stdx::hash::mix64;

/// The least width of a search unless its query names one. Redis's default of 10 misses every tenth neighbour.
const EF_MIN: usize = 64;
/// A walk that has measured so many gives up, as under a filter that few pass.
const MEASURED_MAX: usize = 16 * 1024;
/// A neighbour is left out only if a chosen one is nearer to it by this factor (as in DiskANN).
const PRUNING_SLACK: f32 = 1.1;

/// A distance and an id, ordered by the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Near(i64);

impl Near {
    fn new(distance: f32, id: u32) -> Near {
        Near(i64::from(Near::ordered(distance.to_bits().cast_signed())) << u32::BITS | i64::from(id))
    }

    fn id(self) -> u32 {
        self.0 as u32
    }

    fn distance(self) -> f32 {
        f32::from_bits(Near::ordered((self.0 >> u32::BITS) as i32).cast_unsigned())
    }

    /// Its own inverse.
    fn ordered(bits: i32) -> i32 {
        if bits < 0 { bits ^ i32::MAX } else { bits }
    }
}

struct Node {
    point: Point,
    /// By level; none until it is linked.
    links: Box<[Vec<u32>]>,
}

pub(crate) struct Vectors {
    field: VectorField,
    /// By document.
    nodes: Vec<Option<Node>>,
    /// Those that no walk finds: under FLAT, all.
    pub(crate) unlinked: RoaringBitmap,
    /// The linked ones by their top level. Walks begin at the last.
    by_level: BTreeSet<(u8, u32)>,
    insertions: u64,
}

impl Vectors {
    pub(crate) fn new(field: VectorField) -> Vectors {
        Vectors {
            field,
            nodes: Vec::new(),
            unlinked: RoaringBitmap::new(),
            by_level: BTreeSet::new(),
            insertions: 0,
        }
    }

    #[inline]
    pub(crate) fn point(&self, id: u32) -> Option<&Point> {
        Some(&self.nodes.get(id as usize)?.as_ref()?.point)
    }

    /// Sets the vector of a document, and returns its memory. An unchanged one keeps its links.
    pub(crate) fn set(&mut self, id: u32, vector: Vec<f32>) -> usize {
        let point = Point::stored(vector, &self.field);
        let link_bytes = if self.field.has_graph {
            2 * size_of::<Vec<u32>>() + self.links_max(0) * size_of::<u32>()
        } else {
            0
        };
        let bytes = size_of::<Node>() + point.memory_bytes() + link_bytes;
        if self.point(id) != Some(&point) {
            self.remove(id);
            self.nodes.resize_with(self.nodes.len().max(id as usize + 1), || None);
            self.nodes[id as usize] = Some(Node { point, links: Box::default() });
            self.unlinked.insert(id);
        }
        bytes
    }

    pub(crate) fn remove(&mut self, id: u32) {
        let Some(Node { links, .. }) = self.nodes.get_mut(id as usize).and_then(Option::take) else { return };
        self.unlinked.remove(id);
        for (level, mut neighbours) in links.into_iter().enumerate() {
            self.by_level.remove(&(level as u8, id));
            neighbours.retain(|other| self.at(*other, level).is_some());
            neighbours.iter().for_each(|other| self.links_mut(*other, level).retain(|link| *link != id));
            for &one in &neighbours {
                let node = self.node(one);
                let strangers =
                    neighbours.iter().filter(|other| **other != one && !node.links[level].contains(other));
                if let Some(nearest) = strangers.map(|other| self.near(&node.point, *other)).min() {
                    self.add_link(one, nearest.id(), level);
                    self.add_link(nearest.id(), one, level);
                }
            }
        }
    }

    /// The estimated nanoseconds that it takes to remove this vector.
    pub(crate) fn removal_cost(&self, id: u32) -> usize {
        self.at(id, 0).map_or(0, |node| node.links[0].len().pow(2) * node.point.cost())
    }

    pub(crate) fn has_unlinked(&self) -> bool {
        self.field.has_graph && !self.unlinked.is_empty()
    }

    /// Links one vector into the graph.
    pub(crate) fn link_one(&mut self) {
        let Some(id) = self.unlinked.min() else { return };
        self.unlinked.remove(id);
        self.insertions += 1;
        let top = (u64::MAX / mix64(self.insertions).max(1)).ilog(self.field.links as u64) as usize;
        let point = &self.node(id).point;
        let mut entry = self.descend(point, top);
        let mut links = vec![Vec::new(); top + 1];
        for level in (0..=top).rev() {
            if let Some(from) = entry.filter(|from| self.at(from.id(), level).is_some()) {
                let (found, _) =
                    self.walk(point, from, level, self.field.ef_construction.max(self.field.links), &|_| {
                        true
                    });
                links[level] = self.diverse(&found, level, self.field.links * 3 / 2);
                entry = found.first().copied();
            }
        }
        let back: Vec<_> = links
            .iter()
            .enumerate()
            .flat_map(|(level, all)| all.iter().map(move |other| (*other, level)))
            .collect();
        self.nodes[id as usize].as_mut().expect("it was just read").links = links.into();
        self.by_level.insert((top as u8, id));
        back.into_iter().for_each(|(other, level)| self.add_link(other, id, level));
    }

    /// Linked vectors among which the `count` nearest accepted ones most likely are. `None` if the walk cannot tell.
    pub(crate) fn candidates(
        &self,
        point: &Point,
        count: usize,
        ef: Option<usize>,
        accepts: &dyn Fn(u32) -> bool,
    ) -> Option<impl Iterator<Item = u32> + use<>> {
        let ef = ef.unwrap_or(self.field.ef_runtime.max(EF_MIN).max(2 * count)).max(count);
        let (found, has_ended) = self.walk(point, self.descend(point, 0)?, 0, ef, accepts);
        // Quantization moves a vector by a few ranks.
        (has_ended && found.len() == ef)
            .then(|| found.into_iter().take(count + count.max(ef / 4)).map(Near::id))
    }

    /// The nearest node above a level, or else the top one.
    fn descend(&self, point: &Point, to: usize) -> Option<Near> {
        let &(top, entry) = self.by_level.last()?;
        let mut best = self.near(point, entry);
        for level in (to + 1..=top.into()).rev() {
            while let Some(nearer) =
                self.measured_links(point, best.id(), level).min().filter(|it| *it < best)
            {
                best = nearer;
            }
        }
        Some(best)
    }

    /// Up to `ef` accepted nodes, the nearest first, and false if it has given up.
    fn walk(
        &self,
        point: &Point,
        from: Near,
        level: usize,
        ef: usize,
        accepts: &dyn Fn(u32) -> bool,
    ) -> (Vec<Near>, bool) {
        let mut seen = vec![0u64; self.nodes.len().div_ceil(64)];
        let mut is_new = |id: u32| {
            let (word, bit) = (&mut seen[id as usize / 64], 1 << (id % 64));
            std::mem::replace(word, *word | bit) & bit == 0
        };
        is_new(from.id());
        let mut open = BinaryHeap::from([Reverse(from)]);
        let mut found: BinaryHeap<Near> = accepts(from.id()).then_some(from).into_iter().collect();
        let (mut fresh, mut measured) = (Vec::new(), 0);
        let is_near = |found: &BinaryHeap<Near>, near: &Near| {
            found.len() < ef || found.peek().is_some_and(|last| near <= last)
        };
        while let Some(Reverse(next)) =
            open.pop().filter(|it| is_near(&found, &it.0) && measured < MEASURED_MAX)
        {
            let links = self.node(next.id()).links[level].iter().filter(|id| is_new(**id));
            fresh.extend(links.filter_map(|id| Some((*id, self.at(*id, level)?))));
            fresh.iter().for_each(|(_, node)| node.point.prefetch_rough());
            measured += fresh.len();
            for (id, node) in fresh.drain(..) {
                let near = Near::new(point.rough_distance(&node.point), id);
                if is_near(&found, &near) {
                    prefetch(&node.links);
                    open.push(Reverse(near));
                    if accepts(id) {
                        found.push(near);
                    }
                    if found.len() > ef {
                        found.pop();
                    }
                }
            }
        }
        (found.into_sorted_vec(), measured < MEASURED_MAX)
    }

    fn add_link(&mut self, from: u32, to: u32, level: usize) {
        let (node, most) = (self.node(from), self.links_max(level));
        if node.links[level].contains(&to) {
            return;
        } else if node.links[level].len() < most {
            return self.links_mut(from, level).push(to);
        }
        let mut all: Vec<Near> =
            self.measured_links(&node.point, from, level).chain([self.near(&node.point, to)]).collect();
        all.sort_unstable();
        // With room for the next few.
        *self.links_mut(from, level) = self.diverse(&all, level, most - most / 8);
    }

    /// The nearest of these sorted ones that lie in different directions.
    fn diverse(&self, sorted: &[Near], level: usize, most: usize) -> Vec<u32> {
        let mut chosen = Vec::with_capacity(self.links_max(level));
        let mut equal = 0;
        for (at, near) in sorted.iter().enumerate() {
            // Many copies of one vector would link only to each other.
            equal = if at > 0 && sorted[at - 1].distance() == near.distance() { equal + 1 } else { 0 };
            let point = &self.node(near.id()).point;
            let is_covered =
                |other: &u32| self.near(point, *other).distance() * PRUNING_SLACK < near.distance();
            if equal <= most / 4 && !chosen.iter().any(is_covered) {
                chosen.push(near.id());
            }
            if chosen.len() == most.min(self.links_max(level)) {
                break;
            }
        }
        chosen
    }

    fn measured_links(&self, point: &Point, of: u32, level: usize) -> impl Iterator<Item = Near> {
        let links = self.node(of).links[level].iter();
        links.filter_map(move |id| Some(Near::new(point.rough_distance(&self.at(*id, level)?.point), *id)))
    }

    fn links_max(&self, level: usize) -> usize {
        if level == 0 { 2 * self.field.links } else { self.field.links }
    }

    fn near(&self, point: &Point, id: u32) -> Near {
        Near::new(point.rough_distance(&self.node(id).point), id)
    }

    /// The node that a link leads to, if any.
    #[inline]
    fn at(&self, id: u32, level: usize) -> Option<&Node> {
        self.nodes.get(id as usize)?.as_ref().filter(|node| level < node.links.len())
    }

    #[inline]
    fn node(&self, id: u32) -> &Node {
        self.nodes[id as usize].as_ref().expect("links are followed with `at`")
    }

    fn links_mut(&mut self, id: u32, level: usize) -> &mut Vec<u32> {
        &mut self.nodes[id as usize].as_mut().expect("links are followed with `at`").links[level]
    }
}
