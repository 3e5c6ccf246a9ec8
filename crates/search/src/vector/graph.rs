//! The vectors of one field, and their HNSW graph (Malkov and Yashunin, 2016).
//!
//! A new vector is linked later, and until then every query measures it. A removed one is freed at once, and its
//! neighbours are linked among each other (as in Xu et al., "In-Place Updates of a Graph Index", 2025). Other links
//! to it stay until their node is pruned: they lead nowhere, or to a later vector with its id, which does no harm.
//!
//! Copies of one vector are linked as if they lay on a line, in the order of their ids. Otherwise all would link to the
//! same few, and most could not be reached.

mod links;
mod seen;
#[cfg(test)]
mod tests;

use self::links::Links;
use self::seen::Seen;
use super::field::VectorField;
use super::point::{PREFETCHED_AHEAD, Point};
use roaring::RoaringBitmap;
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use stdx::hash::mix64;
use stdx::prefetch::prefetch_address;

/// A walk that has measured so many gives up, as under a filter that few pass.
const MEASURED_MAX: usize = 16 * 1024;
/// On the way down, a walk measures so many links at a time, and moves on as soon as one leads nearer.
const DESCENT_STEP_LINKS: usize = 4;
/// A neighbour is left out only if a chosen one is nearer to it by this factor (as in DiskANN).
const PRUNING_SLACK: f32 = 1.1;

/// A distance and an id, ordered by the first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Near(i64);

impl Near {
    fn new(distance: f32, id: u32) -> Near {
        // A sum that has overflowed in both directions is no number.
        let distance = distance.min(f32::INFINITY);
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
    /// It has no level until it is linked.
    links: Links,
}

pub(super) struct Graph {
    field: VectorField,
    /// By id.
    nodes: Vec<Option<Node>>,
    /// Those that wait for their links. Under FLAT none does, and none has any.
    pub(super) unlinked: RoaringBitmap,
    /// The linked ones by their top level. Walks begin at the last.
    by_level: BTreeSet<(u8, u32)>,
    insertions: u64,
}

/// A vector, and its neighbours by level.
pub(super) struct Neighbours(u32, Vec<Vec<u32>>);

/// How far the vector with an id is.
trait Distance: Fn(u32, &Point) -> f32 {}

impl<D: Fn(u32, &Point) -> f32> Distance for D {}

/// That by which a vector is linked.
fn link_distance(id: u32, point: &Point) -> impl Distance {
    move |other_id: u32, other: &Point| match point.link_distance(other) {
        0.0 => id.abs_diff(other_id) as f32 * f32::MIN_POSITIVE,
        distance => distance,
    }
}

/// What a walk looks for.
struct Goal<'a, D> {
    distance: D,
    /// It finds so many that it `accepts`, and all within the radius.
    ef: usize,
    radius: f32,
    /// Beyond the radius, it leaves out the nodes that are so many times as far as the nearest one.
    slack: Option<f32>,
    accepts: &'a dyn Fn(u32) -> bool,
}

impl Graph {
    pub(super) fn new(field: VectorField) -> Graph {
        Graph {
            field,
            nodes: Vec::new(),
            unlinked: RoaringBitmap::new(),
            by_level: BTreeSet::new(),
            insertions: 0,
        }
    }

    #[inline]
    pub(super) fn point(&self, id: u32) -> &Point {
        &self.node(id).point
    }

    /// For [`Graph::point`]. There need be no such vector.
    #[inline]
    pub(super) fn prefetch_node(&self, id: u32) {
        let node = self.nodes.as_ptr().wrapping_add(id as usize).cast::<u8>();
        [node, node.wrapping_add(size_of::<Node>() - 1)].into_iter().for_each(prefetch_address);
    }

    /// Sets a vector, and returns its memory. An unchanged one keeps its links.
    pub(super) fn set(&mut self, id: u32, point: Point) -> usize {
        let link_bytes = if self.field.has_graph { Links::memory_bytes(self.field.links) } else { 0 };
        let bytes = size_of::<Node>() + point.memory_bytes() + link_bytes;
        self.nodes.resize_with(self.nodes.len().max(id as usize + 1), || None);
        if self.nodes[id as usize].as_ref().is_none_or(|node| node.point != point) {
            self.remove(id);
            self.nodes[id as usize] = Some(Node { point, links: Links::default() });
            self.unlinked.extend(self.field.has_graph.then_some(id));
        }
        bytes
    }

    /// Returns about the nanoseconds that it took.
    pub(super) fn remove(&mut self, id: u32) -> usize {
        let Some(Node { links, point }) = self.nodes[id as usize].take() else { return 0 };
        let (m, mut cost) = (self.field.links, 0);
        self.unlinked.remove(id);
        for level in (0..).take_while(|level| links.has_level(*level, m)) {
            self.by_level.remove(&(level as u8, id));
            let mut neighbours = links.get(level, m).to_vec();
            cost += neighbours.len().pow(2) * point.cost();
            neighbours.retain(|other| self.at(*other, level).is_some());
            for &other in &neighbours {
                let kept =
                    Vec::from_iter(self.links(other, level).iter().copied().filter(|link| *link != id));
                self.set_links(other, level, &kept);
            }
            for &one in &neighbours {
                let own = self.links(one, level);
                let strangers = neighbours.iter().filter(|other| **other != one && !own.contains(other));
                if let Some(nearest) = strangers.map(|other| self.near(one, *other)).min() {
                    self.add_link(one, nearest.id(), level);
                    self.add_link(nearest.id(), one, level);
                }
            }
        }
        cost
    }

    /// Finds the neighbours of a vector that waits for them.
    pub(super) fn next_links(&self) -> Option<Neighbours> {
        let id = self.unlinked.min()?;
        let top = (u64::MAX / mix64(self.insertions + 1).max(1)).ilog(self.field.links as u64) as usize;
        let (point, ef) = (self.point(id), self.field.ef_construction.max(self.field.links));
        let goal = Goal {
            distance: link_distance(id, point),
            ef,
            radius: f32::MIN,
            slack: None,
            accepts: &|_| true,
        };
        let seen = &mut Seen::new(self.nodes.len());
        let mut entry = self.descend(&goal.distance, top, seen);
        let mut links = vec![Vec::new(); top + 1];
        for level in (0..=top).rev() {
            if let Some(from) = entry.filter(|from| self.at(from.id(), level).is_some()) {
                let (found, _) = self.walk(&goal, from, level, seen);
                links[level] = self.diverse(&found, level, self.field.links * 3 / 2);
                entry = found.first().copied();
            }
        }
        Some(Neighbours(id, links))
    }

    /// Nothing may have changed since [`Graph::next_links`].
    pub(super) fn link(&mut self, Neighbours(id, links): Neighbours) {
        self.unlinked.remove(id);
        self.insertions += 1;
        self.by_level.insert((links.len() as u8 - 1, id));
        self.nodes[id as usize].as_mut().expect("it waited for its links").links =
            Links::new(&links, self.field.links);
        for (level, all) in links.into_iter().enumerate() {
            all.into_iter().for_each(|other| self.add_link(other, id, level));
        }
    }

    /// About the `ef` nearest linked vectors that it `accepts`, or else all within a radius. `None` if it has given up.
    pub(super) fn search(
        &self,
        point: &Point,
        ef: usize,
        radius: Option<f32>,
        accepts: &dyn Fn(u32) -> bool,
    ) -> Option<Vec<u32>> {
        let distance = |_, other: &Point| point.rough_distance(other);
        let slack = radius.and(self.field.range_slack());
        let goal = Goal { distance, ef, radius: radius.unwrap_or(f32::MIN), slack, accepts };
        let seen = &mut Seen::new(self.nodes.len());
        let (found, has_ended) = self.walk(&goal, self.descend(&goal.distance, 0, seen)?, 0, seen);
        let is_within = |it: &Near| radius.is_none_or(|radius| it.distance() <= radius);
        has_ended.then(|| found.into_iter().take_while(is_within).map(Near::id).collect())
    }

    /// The nearest node above a level, or else the top one.
    fn descend(&self, distance: &impl Distance, to: usize, seen: &mut Seen) -> Option<Near> {
        let &(top, entry) = self.by_level.last()?;
        let mut best = Near::new(distance(entry, self.point(entry)), entry);
        // Neighbours share many links, and a node that was measured cannot be nearer than the best.
        seen.restart(entry);
        for level in (to + 1..=top.into()).rev() {
            while let Some(nearer) = self.links(best.id(), level).chunks(DESCENT_STEP_LINKS).find_map(|ids| {
                let all = self.measured(distance, seen.insert_all(ids), level);
                all.map(|(near, _)| near).min().filter(|it| *it < best)
            }) {
                best = nearer;
            }
        }
        Some(best)
    }

    /// The nodes, the nearest first, and false if it has given up.
    fn walk(
        &self,
        goal: &Goal<'_, impl Distance>,
        from: Near,
        level: usize,
        seen: &mut Seen,
    ) -> (Vec<Near>, bool) {
        let (&Goal { ref distance, ef, accepts, .. }, edge) = (goal, Near::new(goal.radius, u32::MAX));
        let mut measured = 0;
        seen.restart(from.id());
        let room = ef.min(MEASURED_MAX) + self.links_max(level);
        let (mut open, mut found) = (BinaryHeap::with_capacity(2 * room), BinaryHeap::with_capacity(room));
        // With the slack, this falls as nearer nodes are found.
        let bound_by = |near: Near| {
            edge.max(Near::new(goal.slack.map_or(f32::INFINITY, |it| it * near.distance()), u32::MAX))
        };
        let mut bound = bound_by(from);
        // They are kept apart: if copies filled the width of the walk, it could not get past them to nearer nodes.
        let mut copies = BinaryHeap::new();
        open.push(Reverse(from));
        found.extend(accepts(from.id()).then_some(from));
        let is_near = |found: &BinaryHeap<Near>, near: &Near| {
            found.len() < ef || found.peek().is_some_and(|last| *near <= edge.max(*last))
        };
        while let Some(Reverse(next)) =
            open.pop().filter(|it| it.0 <= bound && is_near(&found, &it.0) && measured < MEASURED_MAX)
        {
            let fresh = seen.insert_all(self.links(next.id(), level));
            measured += fresh.len();
            for (near, node) in self.measured(distance, fresh, level) {
                if near > bound || !is_near(&found, &near) {
                    continue;
                }
                let kept = if near.distance() == next.distance() { &mut copies } else { &mut found };
                if is_near(kept, &near) {
                    bound = bound.min(bound_by(near));
                    node.links.prefetch();
                    open.push(Reverse(near));
                    if accepts(near.id()) {
                        kept.push(near);
                    }
                    if kept.len() > ef && kept.peek().is_some_and(|last| *last > edge) {
                        kept.pop();
                    }
                }
            }
        }
        found.append(&mut copies);
        (found.into_sorted_vec(), measured < MEASURED_MAX)
    }

    fn add_link(&mut self, from: u32, to: u32, level: usize) {
        let (own, most) = (self.links(from, level), self.links_max(level));
        if own.contains(&to) {
            return;
        } else if own.len() < most {
            return self.set_links(from, level, &[own, &[to]].concat());
        }
        let mut all: Vec<Near> = self
            .measured(&link_distance(from, self.point(from)), own, level)
            .map(|(near, _)| near)
            .chain([self.near(from, to)])
            .collect();
        all.sort_unstable();
        // With room for the next few.
        self.set_links(from, level, &self.diverse(&all, level, most - most / 8));
    }

    /// The nearest of these sorted ones that lie in different directions.
    fn diverse(&self, sorted: &[Near], level: usize, most: usize) -> Vec<u32> {
        let mut chosen = Vec::with_capacity(self.links_max(level));
        for near in sorted {
            let is_covered =
                |other: &u32| self.near(near.id(), *other).distance() * PRUNING_SLACK < near.distance();
            if !chosen.iter().any(is_covered) {
                chosen.push(near.id());
            }
            if chosen.len() == most.min(self.links_max(level)) {
                break;
            }
        }
        chosen
    }

    /// The nodes that these links lead to. Each look-up is a pass of its own, so that its cache misses overlap.
    #[inline]
    fn measured<'a>(
        &'a self,
        distance: &impl Distance,
        ids: &[u32],
        level: usize,
    ) -> impl Iterator<Item = (Near, &'a Node)> {
        ids.iter().for_each(|id| self.prefetch_node(*id));
        let prefetch = move |at: usize| {
            if let Some(Some(node)) = ids.get(at).and_then(|id| self.nodes.get(*id as usize)) {
                node.point.prefetch();
            }
        };
        (0..PREFETCHED_AHEAD).for_each(prefetch);
        ids.iter().enumerate().filter_map(move |(at, &id)| {
            prefetch(at + PREFETCHED_AHEAD);
            let node = self.at(id, level)?;
            Some((Near::new(distance(id, &node.point), id), node))
        })
    }

    fn links_max(&self, level: usize) -> usize {
        Links::places(level, self.field.links).len()
    }

    fn near(&self, from: u32, id: u32) -> Near {
        Near::new(link_distance(from, self.point(from))(id, self.point(id)), id)
    }

    /// The node that a link leads to, if any.
    #[inline]
    fn at(&self, id: u32, level: usize) -> Option<&Node> {
        self.nodes.get(id as usize)?.as_ref().filter(|node| node.links.has_level(level, self.field.links))
    }

    #[inline]
    fn node(&self, id: u32) -> &Node {
        self.nodes[id as usize].as_ref().expect("links are followed with `at`")
    }

    #[inline]
    fn links(&self, id: u32, level: usize) -> &[u32] {
        self.node(id).links.get(level, self.field.links)
    }

    fn set_links(&mut self, id: u32, level: usize, ids: &[u32]) {
        self.nodes[id as usize].as_mut().expect("links are followed with `at`").links.set(
            level,
            self.field.links,
            ids,
        );
    }
}
