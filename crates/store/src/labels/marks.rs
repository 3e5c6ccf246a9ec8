//! The keys of one label, as a sorted multiset of their marks: four bytes lead to a key's record.

use crate::defrag::{Mover, Relocate};
use crate::memory::{allocation_bytes, filling_len, slice_bytes};

/// Marks that need no allocation.
const INLINE_MAX: usize = 3;
/// Marks of a leaf before it is halved.
const LEAF_MAX: usize = 256;

#[derive(Debug)]
pub(crate) enum Marks {
    Inline(u8, [u32; INLINE_MAX]),
    Leaves(Box<Leaves>),
}

/// Sorted runs of marks in ascending order, none of them empty.
#[derive(Debug)]
pub(crate) struct Leaves {
    leaves: Vec<Vec<u32>>,
    len: usize,
    leaf_bytes: usize,
}

impl Marks {
    pub(super) const EMPTY: Marks = Marks::Inline(0, [0; INLINE_MAX]);

    pub(crate) fn len(&self) -> usize {
        match self {
            Marks::Inline(len, _) => usize::from(*len),
            Marks::Leaves(leaves) => leaves.len,
        }
    }

    /// Heap bytes.
    pub(super) fn bytes(&self) -> usize {
        let Marks::Leaves(it) = self else { return 0 };
        allocation_bytes(size_of::<Leaves>()) + slice_bytes::<Vec<u32>>(it.leaves.capacity()) + it.leaf_bytes
    }

    /// The distinct marks from `first` on, ascending.
    pub(crate) fn iter_from(&self, first: u32) -> impl Iterator<Item = u32> {
        let (inline, leaves) = match self {
            Marks::Inline(len, marks) => (&marks[..usize::from(*len)], &[][..]),
            Marks::Leaves(it) => (&[][..], &it.leaves[it.leaf_of(first)..]),
        };
        let all = inline.iter().chain(leaves.iter().flatten()).copied();
        let mut last = None;
        all.filter(move |mark| *mark >= first && last.replace(*mark) != Some(*mark))
    }

    pub(super) fn insert(&mut self, mark: u32) {
        match self {
            Marks::Inline(len, marks) if usize::from(*len) < INLINE_MAX => {
                marks[usize::from(*len)] = mark;
                *len += 1;
                marks[..usize::from(*len)].sort_unstable();
            }
            Marks::Inline(_, marks) => {
                let leaf = marks.to_vec();
                let mut leaves = Leaves { leaf_bytes: bytes_of(&leaf), len: leaf.len(), leaves: vec![leaf] };
                leaves.insert(mark);
                *self = Marks::Leaves(Box::new(leaves));
            }
            Marks::Leaves(leaves) => leaves.insert(mark),
        }
    }

    pub(super) fn remove(&mut self, mark: u32) {
        match self {
            Marks::Inline(len, marks) => {
                let at = marks[..usize::from(*len)].binary_search(&mark).expect(INDEXED);
                marks.copy_within(at + 1.., at);
                *len -= 1;
            }
            Marks::Leaves(it) => {
                it.remove(mark);
                if it.len < INLINE_MAX {
                    let mut inline = Marks::EMPTY;
                    it.leaves.iter().flatten().for_each(|mark| inline.insert(*mark));
                    *self = inline;
                }
            }
        }
    }
}

const INDEXED: &str = "every key with a label is among its marks";

impl Leaves {
    /// The first leaf that reaches up to `mark`, or else the last.
    fn leaf_of(&self, mark: u32) -> usize {
        self.leaves.partition_point(|leaf| leaf.last() < Some(&mark)).min(self.leaves.len() - 1)
    }

    fn insert(&mut self, mark: u32) {
        let index = self.leaf_of(mark);
        let leaf = &mut self.leaves[index];
        self.leaf_bytes -= bytes_of(leaf);
        leaf.reserve_exact(filling_len::<u32>(leaf.len() + 1) - leaf.len());
        leaf.insert(leaf.partition_point(|other| *other < mark), mark);
        if leaf.len() >= LEAF_MAX {
            let upper = leaf.split_off(LEAF_MAX / 2);
            leaf.shrink_to_fit();
            self.leaf_bytes += bytes_of(&upper);
            self.leaves.insert(index + 1, upper);
        }
        self.leaf_bytes += bytes_of(&self.leaves[index]);
        self.len += 1;
    }

    fn remove(&mut self, mark: u32) {
        let index = self.leaf_of(mark);
        let leaf = &mut self.leaves[index];
        self.leaf_bytes -= bytes_of(leaf);
        leaf.remove(leaf.binary_search(&mark).expect(INDEXED));
        if leaf.len() * 2 <= leaf.capacity() {
            leaf.shrink_to(filling_len::<u32>(leaf.len()));
        }
        self.len -= 1;
        if leaf.is_empty() {
            self.leaves.remove(index);
            if self.leaves.len() * 4 <= self.leaves.capacity() {
                self.leaves.shrink_to(self.leaves.len() * 2);
            }
        } else {
            self.leaf_bytes += bytes_of(leaf);
        }
    }
}

fn bytes_of(leaf: &Vec<u32>) -> usize {
    slice_bytes::<u32>(leaf.capacity())
}

impl Relocate for Leaves {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.leaves);
        mover.each(self.leaves.len(), |mover, index| mover.vec(&mut self.leaves[index]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use stdx::Random;

    #[test]
    #[cfg_attr(miri, ignore)]
    fn equal_marks_come_and_go_one_by_one() {
        let mut random = Random::seeded(1);
        for range in [2, 500, 1 << 32] {
            let mut model: Vec<u32> = (0..2_000).map(|_| random.below(range) as u32).collect();
            let mut marks = Marks::EMPTY;
            model.iter().for_each(|mark| marks.insert(*mark));
            assert!(marks.bytes() < 6 * model.len());
            while let Some(mark) = model.pop() {
                marks.remove(mark);
                assert_eq!(marks.len(), model.len());
                if model.len() < 8 || model.len().is_multiple_of(100) {
                    let distinct: BTreeSet<u32> = model.iter().copied().collect();
                    assert!(marks.iter_from(mark).eq(distinct.range(mark..).copied()));
                }
            }
            assert_eq!(marks.bytes(), 0);
        }
    }
}
