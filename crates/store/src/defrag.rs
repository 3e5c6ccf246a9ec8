//! Defragmentation: a walk over all that a partition owns, which moves what lies in sparse memory.
//!
//! Blocks have no pointer to their owner, so the walk asks about each. It can stop anywhere, also deep within
//! a value, and resume after any change; what has shifted meanwhile may be skipped or visited twice. Copies
//! keep their capacity, so neither readers nor memory accounting notice a move.

use std::any::Any;
use std::collections::{BTreeMap, VecDeque};
use stdx::allocator::CLASSED_BYTES_MAX;
use stdx::heap::{Array, Buffer, rebox};

/// The cost of looking at something, and of allocating and freeing, in bytes copied.
const VISIT_COST_BYTES: usize = 128;
const MOVE_COST_BYTES: usize = 1_024;
/// A B-tree can only be moved as a whole, so only one with at most this many entries is.
const SMALL_MAP_LEN_MAX: usize = 256;

/// Progress through a partition: a position for each level of the walk, the innermost first.
#[derive(Clone, Default, Debug)]
pub struct DefragCursor(Vec<u128>);

/// Which blocks to move.
#[derive(Clone, Copy, Debug)]
pub enum Selection {
    /// Every one.
    All,
    /// Those that a [`stdx::heap::Evacuation`] asks for, and those of the global allocator for whose content
    /// the function is true.
    Sparse(fn(&dyn Any) -> bool),
}

/// What a step has moved.
#[derive(Clone, Copy, Default, Debug)]
pub struct Relocated {
    /// Keys of which something was moved.
    pub keys: u64,
    /// Bytes copied.
    pub bytes: u64,
    /// The part of its budget that it has used.
    pub cost: usize,
}

/// Owns memory that can be moved.
pub(crate) trait Relocate {
    /// Offers its blocks to the mover. It may start at most one [walk](Mover::walk), as the last thing.
    fn relocate(&mut self, mover: &mut Mover);
}

/// One step of defragmentation.
pub(crate) struct Mover {
    selection: Selection,
    budget: usize,
    done: Relocated,
    /// The levels of the last step's cursor that are not entered yet.
    resumed: Vec<u128>,
    /// The next cursor, which grows as the walks return.
    stopped: Vec<u128>,
}

impl Mover {
    /// A step that resumes at `at`.
    pub(crate) fn new(at: DefragCursor, budget: usize, selection: Selection) -> Mover {
        Mover { selection, budget, done: Relocated::default(), resumed: at.0, stopped: Vec::new() }
    }

    /// What it has moved, and where to resume unless the walk has ended.
    pub(crate) fn finish(self) -> (Relocated, Option<DefragCursor>) {
        (self.done, (!self.stopped.is_empty()).then_some(DefragCursor(self.stopped)))
    }

    /// Visits positions from 0, or from where the last step stopped, until the budget is spent. `visit`
    /// returns the next one. If a walk within it stops, it gets the position again as it has left it.
    pub(crate) fn walk(&mut self, mut visit: impl FnMut(&mut Mover, &mut u128) -> Option<u128>) {
        let mut position = self.resumed.pop().unwrap_or(0);
        while self.stopped.is_empty() {
            self.done.cost += VISIT_COST_BYTES;
            let next = visit(self, &mut position);
            self.resumed.clear();
            if self.stopped.is_empty() {
                let Some(next) = next else { return };
                position = next;
                if self.done.cost >= self.budget {
                    break;
                }
            }
        }
        self.stopped.push(position);
    }

    /// A walk over `0..len`.
    pub(crate) fn each(&mut self, len: usize, mut visit: impl FnMut(&mut Mover, usize)) {
        self.walk(|mover, position| {
            visit(mover, usize::try_from(*position).ok().filter(|index| *index < len)?);
            Some(*position + 1)
        });
    }

    /// Whether it is on the way to where the last step stopped. That step has moved what lies on the way.
    pub(crate) fn is_resuming(&self) -> bool {
        !self.resumed.is_empty()
    }

    /// Runs `relocate`, and counts a key if that moves anything.
    pub(crate) fn key(&mut self, relocate: impl FnOnce(&mut Mover)) {
        let bytes = self.done.bytes;
        let is_new = !self.is_resuming();
        relocate(self);
        self.done.keys += u64::from(is_new && self.done.bytes > bytes);
    }

    pub(crate) fn buffer(&mut self, buffer: &mut Buffer) {
        if self.takes(buffer.should_move(), buffer.capacity()) {
            *buffer = buffer.clone();
        }
    }

    pub(crate) fn array<T: Default>(&mut self, array: &mut Array<T>) {
        if self.takes(array.should_move(), size_of_val(&**array)) {
            array.relocate();
        }
    }

    /// Moves a vector's own block, but not what its elements own.
    pub(crate) fn vec<T: Any>(&mut self, vec: &mut Vec<T>) {
        if self.takes(self.is_sparse(vec.first()), vec.capacity() * size_of::<T>()) {
            let mut new = Vec::with_capacity(vec.capacity());
            new.append(vec);
            *vec = new;
        }
    }

    pub(crate) fn slice<T: Any + Copy>(&mut self, slice: &mut Box<[T]>) {
        if self.takes(self.is_sparse(slice.first()), size_of_val(&**slice)) {
            *slice = Box::from(&**slice);
        }
    }

    /// Moves the nodes of a B-tree with few entries.
    pub(crate) fn small_map<K: Ord, V: Any>(&mut self, map: &mut BTreeMap<K, V>) {
        if map.len() <= SMALL_MAP_LEN_MAX
            && self.takes(self.is_sparse(map.values().next()), map.len() * size_of::<(K, V)>())
        {
            let mut new = BTreeMap::new();
            // One by one, so that the first new node is not the former one again.
            new.extend(std::mem::take(map));
            *map = new;
        }
    }

    pub(crate) fn is_sparse<T: Any>(&self, content: Option<&T>) -> bool {
        matches!((self.selection, content), (Selection::Sparse(is_sparse), Some(content)) if is_sparse(content))
    }

    /// Decides whether a block moves, and counts it. The longest have pages of their own.
    #[inline]
    pub(crate) fn takes(&mut self, is_sparse: bool, bytes: usize) -> bool {
        let is_selected = is_sparse || matches!(self.selection, Selection::All);
        let moves = is_selected && bytes <= CLASSED_BYTES_MAX && !self.is_resuming();
        if moves {
            self.done.bytes += bytes as u64;
            self.done.cost += MOVE_COST_BYTES + bytes;
        }
        moves
    }
}

impl<T: Relocate + Any> Relocate for Box<T> {
    fn relocate(&mut self, mover: &mut Mover) {
        if mover.takes(mover.is_sparse(Some(&**self)), size_of::<T>()) {
            rebox(self);
        }
        (**self).relocate(mover);
    }
}

impl<T: Relocate + Any> Relocate for Vec<T> {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.vec(self);
        mover.each(self.len(), |mover, index| self[index].relocate(mover));
    }
}

impl<T: Relocate + Any> Relocate for VecDeque<T> {
    fn relocate(&mut self, mover: &mut Mover) {
        if mover.takes(mover.is_sparse(self.front()), self.capacity() * size_of::<T>()) {
            let mut new = VecDeque::with_capacity(self.capacity());
            new.append(self);
            *self = new;
        }
        mover.each(self.len(), |mover, index| self[index].relocate(mover));
    }
}
