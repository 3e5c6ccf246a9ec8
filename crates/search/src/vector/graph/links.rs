//! The links of one node on all its levels. They are one allocation, so that a walk reaches them with one cache miss.

use std::ops::Range;
use stdx::prefetch::prefetch_address;

/// Fills the places behind the links of a level.
const NONE: u32 = u32::MAX;

/// The lowest level has `2 * m` places, and each higher one `m`: the field's `M`, which the methods are given.
#[derive(Default)]
pub(super) struct Links(Box<[u32]>);

impl Links {
    /// From those of each level.
    pub(super) fn new(levels: &[Vec<u32>], m: usize) -> Links {
        let mut links = Links(vec![NONE; (levels.len() + 1) * m].into());
        levels.iter().enumerate().for_each(|(level, ids)| links.set(level, m, ids));
        links
    }

    /// The mean over all nodes, of which one in `m` reaches the next level.
    pub(super) fn memory_bytes(m: usize) -> usize {
        size_of::<u32>() * (2 * m + m.div_ceil(m - 1))
    }

    /// The places of a level.
    #[inline]
    pub(super) fn places(level: usize, m: usize) -> Range<usize> {
        (if level == 0 { 0 } else { (level + 1) * m })..(level + 2) * m
    }

    #[inline]
    pub(super) fn has_level(&self, level: usize, m: usize) -> bool {
        Links::places(level, m).end <= self.0.len()
    }

    #[inline]
    pub(super) fn get(&self, level: usize, m: usize) -> &[u32] {
        let places = &self.0[Links::places(level, m)];
        &places[..places.partition_point(|id| *id != NONE)]
    }

    pub(super) fn set(&mut self, level: usize, m: usize, ids: &[u32]) {
        let (used, free) = self.0[Links::places(level, m)].split_at_mut(ids.len());
        used.copy_from_slice(ids);
        free.fill(NONE);
    }

    /// The first two cache lines, which are the lowest level under the default `M`.
    #[inline]
    pub(super) fn prefetch(&self) {
        [0, 16].into_iter().for_each(|at| prefetch_address(self.0.as_ptr().wrapping_add(at).cast::<u8>()));
    }
}
