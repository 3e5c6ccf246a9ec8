//! The ids of labels by the hashes of their names.
//!
//! An invalidation asks every partition for a tag that mostly none has. A Bloom filter answers that from one
//! word, where the tree takes a cache miss for each level.

use crate::defrag::{Mover, Relocate};
use std::collections::BTreeSet;

/// So few fit one node of the tree, and get no filter.
const UNFILTERED_MAX: usize = 11;
/// With two bits for each, about 3% of absent names pass.
const NAMES_PER_WORD: usize = 4;

#[derive(Debug, Default)]
pub(super) struct ByName {
    ids: BTreeSet<(u32, u32)>,
    filter: Box<[u64]>,
    /// Since the filter was built. It is built again before it fills up, or outlives its names.
    changes: usize,
}

impl ByName {
    #[inline]
    pub(super) fn get(&self, hash: u32) -> impl Iterator<Item = u32> {
        let (word, bits) = self.place(hash);
        let may_exist = self.filter.get(word).is_none_or(|word| word & bits == bits);
        may_exist
            .then(|| self.ids.range((hash, 0)..=(hash, u32::MAX)))
            .into_iter()
            .flatten()
            .map(|(_, id)| *id)
    }

    pub(super) fn insert(&mut self, hash: u32, id: u32) {
        self.ids.insert((hash, id));
        let (word, bits) = self.place(hash);
        if let Some(word) = self.filter.get_mut(word) {
            *word |= bits;
        }
        self.note_change();
    }

    pub(super) fn remove(&mut self, hash: u32, id: u32) {
        self.ids.remove(&(hash, id));
        self.note_change();
    }

    fn note_change(&mut self) {
        self.changes += 1;
        if self.ids.len() <= UNFILTERED_MAX {
            self.filter = Box::default();
        } else if self.changes > self.filter.len() * NAMES_PER_WORD / 2 {
            (self.filter, self.changes) = (vec![0; self.ids.len() / NAMES_PER_WORD].into(), 0);
            for (hash, _) in &self.ids {
                let (word, bits) = self.place(*hash);
                self.filter[word] |= bits;
            }
        }
    }

    /// A word of the filter, by the high bits of the hash, and two bits in it.
    #[inline]
    fn place(&self, hash: u32) -> (usize, u64) {
        let word = (u64::from(hash) * self.filter.len() as u64) >> u32::BITS;
        (word as usize, (1 << (hash % 64)) | (1 << (hash / 64 % 64)))
    }
}

impl Relocate for ByName {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.each(2, |mover, part| match part {
            0 => mover.slice(&mut self.filter),
            _ => mover.set(&mut self.ids),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_is_missed_while_they_come_and_go() {
        let hash = |id: u32| stdx::hash::mix64(u64::from(id)) as u32;
        let mut names = ByName::default();
        for id in 0..300 {
            names.insert(hash(id), id);
            assert!((0..=id).all(|id| names.get(hash(id)).eq([id])));
        }
        let passes = |id: &u32| {
            let (word, bits) = names.place(hash(*id));
            names.filter[word] & bits == bits
        };
        assert!((1_000..2_000).filter(passes).count() < 80);
        for id in 0..300 {
            names.remove(hash(id), id);
            assert!((0..300).all(|other| names.get(hash(other)).eq((other > id).then_some(other))));
        }
        assert!(names.filter.is_empty());
    }
}
