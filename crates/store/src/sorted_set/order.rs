//! The order of a large sorted set: a B+ tree of pointers to the elements, which knows ranks.
//!
//! Leaves hold only aliases of the table's records, 8 bytes per element. For each child, an inner node holds
//! its element count, its first element and a copy of that one's score, so most steps down read no element.
//! All leaves are at the same depth.
//!
//! Vectors are sized to the allocator's classes and grow and shrink with their content, so a leaf split in
//! two takes hardly more memory than before. An insert at either end splits a leaf so that it stays three
//! quarters full: rising scores, as in a log, fill leaf after leaf. A tree node less than a quarter full
//! merges with a neighbour or borrows from it.

use super::{compare_scores, score_of};
use crate::defrag::{Mover, Relocate};
use crate::memory::{filling_len, slice_bytes};
use crate::record::Alias;
use std::cmp::Ordering;

/// Elements of a leaf.
const LEAF_MAX: usize = if cfg!(miri) { 8 } else { 128 };
/// Children of an inner node. Few, because computing a rank sums the counts of half of them.
const CHILDREN_MAX: usize = if cfg!(miri) { 8 } else { 32 };

/// Elements of a leaf that are prefetched at once.
const ASKED_MAX: usize = if cfg!(miri) { 3 } else { 12 };

const _: () = assert!(LEAF_MAX >= 4, "no leaf but the root is empty");
const _: () =
    assert!(CHILDREN_MAX >= 8, "every inner node has two children at least: a sparse one has a neighbour");

/// Aliases of elements in their order.
#[derive(Debug)]
pub(super) struct Order {
    root: Branch,
    bytes: usize,
}

/// What the lists of one tree take.
type Bytes = usize;

#[derive(Debug)]
enum Branch {
    Leaf(Vec<Alias>),
    Inner(Vec<Child>),
}

/// A branch that is not empty.
#[derive(Debug)]
struct Child {
    /// Elements below.
    len: usize,
    /// The first of them, and its score.
    first: Alias,
    score: f64,
    branch: Branch,
}

impl Order {
    pub(super) fn new() -> Order {
        Order { root: Branch::Leaf(Vec::new()), bytes: 0 }
    }

    /// Builds the tree from elements in any order.
    pub(super) fn of(mut elements: Vec<Alias>) -> Order {
        // Most come in order, which the sort sees.
        elements.sort_by(|a, b| compare_alias(a, score_of(b.record()), b.record().key()));
        let mut bytes = 0;
        let leaves = parts_of(elements, LEAF_MAX, &mut bytes);
        let mut level: Vec<Branch> = leaves.into_iter().map(Branch::Leaf).collect();
        while level.len() > 1 {
            let children = level.into_iter().map(Child::of).collect();
            level = parts_of(children, CHILDREN_MAX, &mut bytes).into_iter().map(Branch::Inner).collect();
        }
        Order { root: level.pop().unwrap_or(Branch::Leaf(Vec::new())), bytes }
    }

    /// Heap bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds an element that is not here yet.
    pub(super) fn insert(&mut self, alias: Alias) {
        let Some(upper) = self.root.insert(alias, &mut self.bytes) else { return };
        let lower = std::mem::replace(&mut self.root, Branch::Leaf(Vec::new()));
        let mut children = with_room(2, &mut self.bytes);
        children.extend([Child::of(lower), Child::of(upper)]);
        self.root = Branch::Inner(children);
    }

    /// Takes an element out, by the score that it still has.
    ///
    /// # Panics
    /// If it is not here: its record must not be freed then.
    pub(super) fn remove(&mut self, score: f64, member: &[u8]) -> Alias {
        let alias = self.root.remove(score, member, &mut self.bytes);
        if let Branch::Inner(children) = &mut self.root
            && children.len() == 1
            && let Some(child) = children.pop()
        {
            give_up(children, &mut self.bytes);
            self.root = child.branch;
        }
        alias
    }

    /// Points to the copy of an element instead of the original, which must still be readable.
    pub(super) fn repoint(&mut self, copy: Alias) {
        let score = score_of(copy.record());
        let member = copy.record().key();
        let mut branch = &mut self.root;
        loop {
            match branch {
                Branch::Leaf(leaf) => {
                    let place = leaf.binary_search_by(|here| compare_alias(here, score, member));
                    leaf[place.expect("every element of the table has its place in the order")] = copy;
                    return;
                }
                Branch::Inner(children) => {
                    let place = child_of(children, score, member);
                    let child = &mut children[place];
                    if child.first.record().has_key(member) {
                        child.first = copy;
                    }
                    branch = &mut child.branch;
                }
            }
        }
    }

    /// How many elements stand before the first for which `is_before` is false, given its score as well. It
    /// is true for those before that one and for none behind it.
    pub(super) fn partition_point(&self, is_before: impl Fn(f64, &Alias) -> bool) -> usize {
        let mut branch = &self.root;
        let mut rank = 0;
        loop {
            match branch {
                Branch::Leaf(leaf) => {
                    return rank + search(leaf, |alias| is_before(score_of(alias.record()), alias));
                }
                Branch::Inner(children) => {
                    let behind = children.partition_point(|child| is_before(child.score, &child.first));
                    let Some((child, before)) =
                        children.get(..behind).and_then(|children| children.split_last())
                    else {
                        return rank;
                    };
                    rank += before.iter().map(|child| child.len).sum::<usize>();
                    branch = &child.branch;
                }
            }
        }
    }

    /// The leaf with the element of a rank, and its place there; nothing beyond the last.
    pub(super) fn leaf_at(&self, rank: usize) -> (&[Alias], usize) {
        let mut branch = &self.root;
        let mut rest = rank;
        loop {
            match branch {
                Branch::Leaf(leaf) => return (leaf, rest),
                Branch::Inner(children) => {
                    let child = children.iter().find(|child| {
                        let is_below = rest < child.len;
                        rest -= if is_below { 0 } else { child.len };
                        is_below
                    });
                    let Some(child) = child else { return (&[], 0) };
                    branch = &child.branch;
                }
            }
        }
    }
}

impl Branch {
    /// Adds an element; what was split off to make room for it.
    fn insert(&mut self, alias: Alias, bytes: &mut Bytes) -> Option<Branch> {
        let record = alias.record();
        let score = score_of(record);
        let member = record.key();
        match self {
            Branch::Leaf(leaf) => {
                let place = search(leaf, |here| compare_alias(here, score, member).is_lt());
                insert_into(leaf, place, alias, LEAF_MAX, bytes).map(Branch::Leaf)
            }
            Branch::Inner(children) => {
                let place = child_of(children, score, member);
                let child = &mut children[place];
                let upper = child.branch.insert(alias, bytes);
                child.len += 1;
                if upper.is_none() {
                    // Any other child was chosen because it begins before the element.
                    if place == 0 {
                        child.set_first();
                    }
                    return None;
                }
                child.recount();
                let upper = Child::of(upper?);
                insert_into(children, place + 1, upper, CHILDREN_MAX, bytes).map(Branch::Inner)
            }
        }
    }

    fn remove(&mut self, score: f64, member: &[u8], bytes: &mut Bytes) -> Alias {
        match self {
            Branch::Leaf(leaf) => {
                let place = search(leaf, |here| compare_alias(here, score, member).is_lt());
                let is_it = leaf.get(place).is_some_and(|here| here.record().has_key(member));
                assert!(is_it, "every element of the table has its place in the order");
                let alias = leaf.remove(place);
                shrink(leaf, bytes);
                alias
            }
            Branch::Inner(children) => {
                let place = child_of(children, score, member);
                let child = &mut children[place];
                let alias = child.branch.remove(score, member, bytes);
                child.len -= 1;
                if child.branch.is_sparse() {
                    relieve(children, place, bytes);
                } else if compare_scores(child.score, score).is_eq() {
                    child.set_first();
                }
                alias
            }
        }
    }

    /// Whether it has less than a quarter of what it may have.
    fn is_sparse(&self) -> bool {
        match self {
            Branch::Leaf(leaf) => leaf.len() < LEAF_MAX / 4,
            Branch::Inner(children) => children.len() < CHILDREN_MAX / 4,
        }
    }
}

impl Child {
    fn of(branch: Branch) -> Child {
        let (len, first) = match &branch {
            Branch::Leaf(leaf) => (leaf.len(), leaf.first()),
            Branch::Inner(children) => {
                let len = children.iter().map(|child| child.len).sum();
                (len, children.first().map(|child| &child.first))
            }
        };
        let first = *first.expect("only the root may be empty, and it is no child");
        Child { len, first, score: score_of(first.record()), branch }
    }

    /// Recomputes the summary after the branch was split, merged or rebalanced.
    fn recount(&mut self) {
        let branch = std::mem::replace(&mut self.branch, Branch::Leaf(Vec::new()));
        *self = Child::of(branch);
    }

    /// Recomputes the first element.
    fn set_first(&mut self) {
        match &self.branch {
            Branch::Leaf(leaf) => {
                let first = *leaf.first().expect("a leaf that lost its last element was relieved");
                (self.first, self.score) = (first, score_of(first.record()));
            }
            Branch::Inner(children) => {
                let first = children.first().expect("an inner node has two children at least");
                (self.first, self.score) = (first.first, first.score);
            }
        }
    }
}

/// The index of the first element of a leaf for which `is_before` is false, as [`slice::partition_point`].
///
/// Hardly any element is cached, so a binary search would take one miss after another. The next candidates
/// are prefetched together instead, so a leaf costs about two stalls.
fn search(leaf: &[Alias], is_before: impl Fn(&Alias) -> bool) -> usize {
    let mut start = 0;
    let mut end = leaf.len();
    while end - start > ASKED_MAX {
        let step = (end - start).div_ceil(ASKED_MAX);
        let places = || (start + step..end).step_by(step);
        places().for_each(|place| leaf[place].record().prefetch());
        let mut low = 0;
        let mut high = places().len();
        while low < high {
            let middle = low.midpoint(high);
            if is_before(&leaf[start + step * (middle + 1)]) { low = middle + 1 } else { high = middle }
        }
        let from = start;
        if low > 0 {
            start = from + step * low + 1;
        }
        end = end.min(from + step * (low + 1));
    }
    leaf[start..end].iter().for_each(|alias| alias.record().prefetch());
    start + leaf[start..end].partition_point(is_before)
}

/// The order of an element in a leaf and another one.
#[inline]
fn compare_alias(alias: &Alias, score: f64, member: &[u8]) -> Ordering {
    let record = alias.record();
    compare_scores(score_of(record), score).then_with(|| record.key().cmp(member))
}

/// The child that an element belongs to: the last that begins with it or before it, or the first.
#[inline]
fn child_of(children: &[Child], score: f64, member: &[u8]) -> usize {
    let behind = children.partition_point(|child| {
        compare_scores(child.score, score).then_with(|| child.first.record().key().cmp(member)).is_le()
    });
    behind.saturating_sub(1)
}

/// Merges a sparse child with a neighbour, or rebalances the two if they exceed three quarters of one.
fn relieve(children: &mut Vec<Child>, place: usize, bytes: &mut Bytes) {
    let lower = place.saturating_sub(1);
    let Some([first, second]) = children.get_mut(lower..).and_then(|pair| pair.first_chunk_mut::<2>()) else {
        return;
    };
    let is_joined = match (&mut first.branch, &mut second.branch) {
        (Branch::Leaf(first), Branch::Leaf(second)) => join_or_level(first, second, LEAF_MAX, bytes),
        (Branch::Inner(first), Branch::Inner(second)) => join_or_level(first, second, CHILDREN_MAX, bytes),
        _ => unreachable!("all leaves are at the same depth"),
    };
    first.recount();
    if is_joined {
        children.remove(lower + 1);
        shrink(children, bytes);
    } else {
        second.recount();
    }
}

/// Inserts into a list of at most `max`; what was split off to make room.
fn insert_into<T>(list: &mut Vec<T>, place: usize, item: T, max: usize, bytes: &mut Bytes) -> Option<Vec<T>> {
    if list.len() < max {
        grow(list, list.len() + 1, bytes);
        list.insert(place, item);
        return None;
    }
    let cut = match place {
        0 => max / 4,
        _ if place == max => max - max / 4,
        _ => max / 2,
    };
    let mut upper = split_off(list, cut, bytes);
    let (half, place) = if place <= cut { (list, place) } else { (&mut upper, place - cut) };
    grow(half, half.len() + 1, bytes);
    half.insert(place, item);
    Some(upper)
}

/// Merges two neighbours into the first and returns true, or rebalances them evenly.
fn join_or_level<T>(first: &mut Vec<T>, second: &mut Vec<T>, max: usize, bytes: &mut Bytes) -> bool {
    let len = first.len() + second.len();
    if len <= max - max / 4 {
        grow(first, len, bytes);
        first.append(second);
        give_up(second, bytes);
        return true;
    }
    let half = len / 2;
    if first.len() < half {
        let moved = half - first.len();
        grow(first, half, bytes);
        first.extend(second.drain(..moved));
        shrink(second, bytes);
    } else {
        let mut moved = split_off(first, half, bytes);
        grow(second, len - half, bytes);
        second.splice(..0, moved.drain(..));
        give_up(&mut moved, bytes);
    }
    false
}

fn split_off<T>(list: &mut Vec<T>, cut: usize, bytes: &mut Bytes) -> Vec<T> {
    let mut upper = with_room(list.len() - cut, bytes);
    upper.extend(list.drain(cut..));
    fit(list, bytes);
    upper
}

/// Lists of equal lengths, as full as those that grow at their ends.
fn parts_of<T>(items: Vec<T>, max: usize, bytes: &mut Bytes) -> Vec<Vec<T>> {
    let len = items.len();
    let parts = if len <= max { len.min(1) } else { len.div_ceil(max - max / 4) };
    let mut items = items.into_iter();
    let part = |number: usize| {
        let part_len = len * (number + 1) / parts - len * number / parts;
        let mut part = with_room(part_len, bytes);
        part.extend(items.by_ref().take(part_len));
        part
    };
    (0..parts).map(part).collect()
}

fn with_room<T>(len: usize, bytes: &mut Bytes) -> Vec<T> {
    let list = Vec::with_capacity(filling_len::<T>(len));
    *bytes += slice_bytes::<T>(list.capacity());
    list
}

/// Makes room for `len` items.
fn grow<T>(list: &mut Vec<T>, len: usize, bytes: &mut Bytes) {
    if list.capacity() < len {
        *bytes -= slice_bytes::<T>(list.capacity());
        list.reserve_exact(filling_len::<T>(len) - list.len());
        *bytes += slice_bytes::<T>(list.capacity());
    }
}

/// Frees spare capacity if less than three quarters are in use.
fn shrink<T>(list: &mut Vec<T>, bytes: &mut Bytes) {
    if list.len() * 4 < list.capacity() * 3 {
        fit(list, bytes);
    }
}

/// Gives back what is not in use, as far as the allocator has smaller sizes.
fn fit<T>(list: &mut Vec<T>, bytes: &mut Bytes) {
    *bytes -= slice_bytes::<T>(list.capacity());
    list.shrink_to(filling_len::<T>(list.len()));
    *bytes += slice_bytes::<T>(list.capacity());
}

/// Frees the whole allocation.
fn give_up<T>(list: &mut Vec<T>, bytes: &mut Bytes) {
    *bytes -= slice_bytes::<T>(list.capacity());
    *list = Vec::new();
}

#[cfg(test)]
impl Order {
    /// Asserts the tree's invariants; returns its depth.
    pub(super) fn check(&self) -> usize {
        let mut bytes = 0;
        let depth = self.root.check(true, &mut bytes);
        assert_eq!(bytes, self.bytes, "all allocations are counted");
        depth
    }
}

#[cfg(test)]
impl Branch {
    fn check(&self, is_root: bool, bytes: &mut Bytes) -> usize {
        assert!(is_root || !self.is_sparse());
        match self {
            Branch::Leaf(leaf) => {
                assert!(leaf.len() <= LEAF_MAX);
                *bytes += slice_bytes::<Alias>(leaf.capacity());
                0
            }
            Branch::Inner(children) => {
                assert!((2..=CHILDREN_MAX).contains(&children.len()));
                *bytes += slice_bytes::<Child>(children.capacity());
                let depths: Vec<usize> = children.iter().map(|child| child.check(bytes)).collect();
                assert!(depths.iter().all(|depth| *depth == depths[0]));
                depths[0] + 1
            }
        }
    }
}

#[cfg(test)]
impl Child {
    fn check(&self, bytes: &mut Bytes) -> usize {
        let (len, first) = match &self.branch {
            Branch::Leaf(leaf) => (leaf.len(), leaf[0]),
            Branch::Inner(children) => (children.iter().map(|child| child.len).sum(), children[0].first),
        };
        assert_eq!((self.len, self.first.record().key()), (len, first.record().key()));
        assert_eq!(compare_scores(self.score, score_of(self.first.record())), Ordering::Equal);
        self.branch.check(false, bytes)
    }
}

impl Relocate for Order {
    fn relocate(&mut self, mover: &mut Mover) {
        self.root.relocate(mover);
    }
}

impl Relocate for Branch {
    fn relocate(&mut self, mover: &mut Mover) {
        match self {
            Branch::Leaf(leaf) => mover.vec(leaf),
            Branch::Inner(children) => {
                mover.vec(children);
                mover.each(children.len(), |mover, index| children[index].branch.relocate(mover));
            }
        }
    }
}
