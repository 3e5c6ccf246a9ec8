//! The vectors of one field, by the slots of their keys. A JSON document may have several.

use super::field::{Vector, VectorField};
use super::graph::Graph;
use super::point::{Estimate, PREFETCHED_AHEAD, Point};
use roaring::RoaringBitmap;
use stdx::prefetch::prefetch;

const NONE: u32 = u32::MAX;
/// The least width of a search unless its query names one. Redis's default of 10 misses every tenth neighbour.
const EF_MIN: usize = 64;

/// The key that a vector belongs to.
#[derive(Clone, Copy)]
struct Owner {
    slot: u32,
    /// Its next vector, or [`NONE`].
    next: u32,
    /// Tells the version of the key.
    digest: u64,
}

pub(crate) struct Vectors {
    field: VectorField,
    graph: Graph,
    /// By id in that.
    owners: Vec<Owner>,
    free: RoaringBitmap,
    /// By slot: the id of its first vector, or [`NONE`].
    firsts: Vec<u32>,
}

impl Vectors {
    pub(crate) fn new(field: VectorField) -> Vectors {
        Vectors {
            field,
            graph: Graph::new(field),
            owners: Vec::new(),
            free: RoaringBitmap::new(),
            firsts: Vec::new(),
        }
    }

    /// Sets the vectors of a key, and returns their memory. Unchanged ones keep their links.
    pub(crate) fn set(&mut self, slot: u32, digest: u64, vectors: &[Vector]) -> usize {
        let (mut former, mut next, mut bytes) = (self.first(slot), NONE, 0);
        for vector in vectors {
            let id =
                if former == NONE { self.free.min().unwrap_or(self.owners.len() as u32) } else { former };
            former = self.owners.get(former as usize).map_or(NONE, |it| it.next);
            self.free.remove(id);
            let owner = Owner { slot, next: NONE, digest };
            self.owners.resize(self.owners.len().max(id as usize + 1), owner);
            self.owners[id as usize] = owner;
            *self.link_after(slot, std::mem::replace(&mut next, id)) = id;
            bytes +=
                size_of::<Owner>() + size_of::<u32>() + self.graph.set(id, Point::new(vector, &self.field));
        }
        if former != NONE {
            *self.link_after(slot, next) = NONE;
            self.remove_from(former);
        }
        bytes
    }

    /// Returns about the nanoseconds that it took.
    pub(crate) fn remove(&mut self, slot: u32) -> usize {
        let first = self.firsts.get_mut(slot as usize).map_or(NONE, |first| std::mem::replace(first, NONE));
        self.remove_from(first)
    }

    /// Visits documents, each given with the slot and the digest of its key, with the distance of their nearest
    /// vector. That is unknown if this has another version of the key.
    #[inline]
    pub(crate) fn estimate_each(
        &self,
        documents: impl Iterator<Item = (u32, u32, u64)>,
        estimate: impl Fn(&Point) -> Estimate,
        mut visit: impl FnMut(u32, Estimate),
    ) {
        // Each look-up is a pass of its own, so that its cache misses overlap.
        let firsts: Vec<_> =
            documents.map(|(document, slot, digest)| (document, self.first(slot), digest)).collect();
        firsts.iter().filter(|it| it.1 != NONE).for_each(|&(_, id, _)| {
            prefetch(&self.owners[id as usize]);
            self.graph.prefetch_node(id);
        });
        let mut ahead = firsts.iter().filter(|it| it.1 != NONE).map(|it| self.graph.point(it.1));
        ahead.by_ref().take(PREFETCHED_AHEAD).for_each(Point::prefetch);
        for &(document, mut id, digest) in &firsts {
            ahead.next().into_iter().for_each(Point::prefetch);
            let mut nearest: Option<Estimate> = None;
            while let Some(owner) = self.owners.get(id as usize).filter(|it| it.digest == digest) {
                let own = estimate(self.graph.point(id));
                nearest = Some(nearest.map_or(own, |other| Estimate {
                    distance: own.distance.min(other.distance),
                    error: own.error.max(other.error),
                }));
                id = owner.next;
            }
            visit(document, nearest.unwrap_or(Estimate::UNKNOWN));
        }
    }

    /// The slots among which the `count` nearest accepted ones most likely are. `None` if a walk cannot tell.
    pub(crate) fn near(
        &self,
        point: &Point,
        count: usize,
        ef: Option<usize>,
        accepts: &dyn Fn(u32) -> bool,
    ) -> Option<Vec<u32>> {
        let mut ef = ef.unwrap_or(self.field.ef_runtime.max(EF_MIN).max(2 * count)).max(count).max(1);
        loop {
            let found = self.graph.search(point, ef, None, &|id| accepts(self.owners[id as usize].slot))?;
            let slots = self.slots_of(&found);
            if found.len() < ef {
                return None;
            } else if slots.len() >= count {
                return Some(slots);
            }
            // They belong to too few keys.
            ef *= 4;
        }
    }

    /// Likewise all within a distance.
    pub(crate) fn within(&self, point: &Point, radius: f64, epsilon: Option<f64>) -> Option<Vec<u32>> {
        let reach = radius * (1.0 + epsilon.unwrap_or(self.field.epsilon)) + f64::from(point.usual_error());
        Some(self.slots_of(&self.graph.search(point, self.field.range_ef(), Some(reach as f32), &|_| true)?))
    }

    /// The slots that no walk may find yet.
    pub(crate) fn unlinked(&self) -> impl Iterator<Item = u32> {
        self.graph.unlinked.iter().map(|id| self.owners[id as usize].slot)
    }

    pub(crate) fn has_unlinked(&self) -> bool {
        !self.graph.unlinked.is_empty()
    }

    /// See [`crate::Snapshot::link_one`]. Queries go on while it looks for the neighbours.
    pub(crate) fn link_one(vectors: &parking_lot::RwLock<Vectors>) -> bool {
        let Some(reading) = vectors.try_upgradable_read() else { return false };
        let Some(links) = reading.graph.next_links() else { return false };
        parking_lot::RwLockUpgradableReadGuard::upgrade(reading).graph.link(links);
        true
    }

    fn slots_of(&self, ids: &[u32]) -> Vec<u32> {
        let mut slots: Vec<u32> = ids.iter().map(|id| self.owners[*id as usize].slot).collect();
        slots.sort_unstable();
        slots.dedup();
        slots
    }

    #[inline]
    fn first(&self, slot: u32) -> u32 {
        self.firsts.get(slot as usize).copied().unwrap_or(NONE)
    }

    /// Where the id of the vector after this one stands, or after [`NONE`] that of the first.
    fn link_after(&mut self, slot: u32, id: u32) -> &mut u32 {
        self.firsts.resize(self.firsts.len().max(slot as usize + 1), NONE);
        if id == NONE { &mut self.firsts[slot as usize] } else { &mut self.owners[id as usize].next }
    }

    fn remove_from(&mut self, mut id: u32) -> usize {
        let mut cost = 0;
        while id != NONE {
            cost += self.graph.remove(id);
            self.free.insert(id);
            id = self.owners[id as usize].next;
        }
        cost
    }
}
