//! Defragmentation: a walk over all that a partition owns, which moves what lies in sparse memory.
//!
//! Blocks have no pointer to their owner, so the walk asks about each. It can stop anywhere, also deep within
//! a value, and resume after any change; what has shifted meanwhile may be skipped or visited twice. Copies
//! keep their capacity, so neither readers nor memory accounting notice a move.

use effect::StreamId;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use stdx::allocator::CLASSED_BYTES_MAX;
use stdx::heap::{Array, Buffer, rebox};

/// The cost of looking at something, and of allocating and freeing, in bytes copied.
const VISIT_COST_BYTES: usize = 128;
const MOVE_COST_BYTES: usize = 1_024;
/// The nodes of a B-tree move when their entries are taken out and put back: so many at a time.
const RUN_LEN: usize = 256;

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

/// A key of a B-tree that is also a position of a walk.
pub(crate) trait Position: Ord + Copy + Any {
    fn to_number(self) -> u128;
    fn from_number(number: u128) -> Self;
}

impl Position for u32 {
    fn to_number(self) -> u128 {
        self.into()
    }

    fn from_number(number: u128) -> u32 {
        number as u32
    }
}

impl Position for (u32, u32) {
    fn to_number(self) -> u128 {
        u128::from(self.0) << u32::BITS | u128::from(self.1)
    }

    fn from_number(number: u128) -> Self {
        ((number >> u32::BITS) as u32, number as u32)
    }
}

impl Position for (u64, u64) {
    fn to_number(self) -> u128 {
        u128::from(self.0) << u64::BITS | u128::from(self.1)
    }

    fn from_number(number: u128) -> Self {
        ((number >> u64::BITS) as u64, number as u64)
    }
}

impl Position for StreamId {
    fn to_number(self) -> u128 {
        (self.ms, self.seq).to_number()
    }

    fn from_number(number: u128) -> StreamId {
        let (ms, seq) = Position::from_number(number);
        StreamId { ms, seq }
    }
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

    pub(crate) fn array<T: Default + Any>(&mut self, array: &mut Array<T>) {
        let is_sparse = if array.is_boxed() { self.is_sparse(array.first()) } else { array.should_move() };
        if self.takes(is_sparse, size_of_val(&**array)) {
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
        if map.len() <= RUN_LEN
            && self.takes(self.is_sparse(map.values().next()), map.len() * size_of::<(K, V)>())
        {
            let mut new = BTreeMap::new();
            // One by one, so that the first new node is not the former one again.
            new.extend(std::mem::take(map));
            *map = new;
        }
    }

    /// A walk that moves the nodes of a B-tree.
    pub(crate) fn map<K: Position, V: Any>(&mut self, map: &mut BTreeMap<K, V>) {
        if map.len() <= RUN_LEN {
            return self.small_map(map);
        }
        self.walk(|mover, position| {
            let from = K::from_number(*position);
            if mover.takes_run(map.range(from..).map(|(key, _)| key), size_of::<(K, V)>()) {
                let run: Vec<_> = map.extract_if(from.., |_, _| true).take(RUN_LEN).collect();
                map.extend(run);
            }
            Some(map.range(from..).nth(RUN_LEN)?.0.to_number())
        });
    }

    /// The same for a set.
    pub(crate) fn set<K: Position>(&mut self, set: &mut BTreeSet<K>) {
        self.walk(|mover, position| {
            let from = K::from_number(*position);
            if mover.takes_run(set.range(from..), size_of::<K>()) {
                let run: Vec<_> = set.extract_if(from.., |_| true).take(RUN_LEN).collect();
                if set.is_empty() {
                    *set = run.into_iter().collect();
                } else {
                    set.extend(run);
                }
            }
            Some(set.range(from..).nth(RUN_LEN)?.to_number())
        });
    }

    /// A walk over what the values of a B-tree own.
    pub(crate) fn values<K: Position, V: Relocate>(&mut self, map: &mut BTreeMap<K, V>) {
        self.walk(|mover, position| {
            let mut rest = map.range_mut(K::from_number(*position)..);
            rest.next()?.1.relocate(mover);
            Some(rest.next()?.0.to_number())
        });
    }

    /// The same by their indices, for the first few.
    pub(crate) fn first_values<K, V: Relocate>(&mut self, map: &mut BTreeMap<K, V>) {
        self.each(map.len().min(RUN_LEN), |mover, index| {
            map.values_mut().nth(index).into_iter().for_each(|it| it.relocate(mover));
        });
    }

    fn takes_run<'k, K: Any>(&mut self, keys: impl Iterator<Item = &'k K>, entry_bytes: usize) -> bool {
        let (mut len, mut is_sparse) = (0, false);
        for key in keys.take(RUN_LEN) {
            len += 1;
            is_sparse = is_sparse || self.is_sparse(Some(key));
        }
        self.done.cost += len * VISIT_COST_BYTES;
        len > 0 && self.takes(is_sparse, len * entry_bytes)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Partition;
    use effect::{Attributes, Delivery, Effect, Elements, Items, StreamChange};
    use stdx::Wall;

    #[test]
    #[cfg_attr(miri, ignore)]
    fn tags_and_pending_entries_move_in_short_steps() {
        const STEP_BYTES: usize = 64 * 1024;
        let (mut tagged, mut pending) = (Partition::new(1), Partition::new(1));
        let apply = |to: &mut Partition, effect: Effect<'_>| {
            assert!(to.apply(&effect, to.hash(effect.key().unwrap()), Wall(1)));
        };
        let (db, key, group, last) = (0, &b"stream"[..], &b"group"[..], StreamId::MAX);
        let deliveries: Vec<_> =
            (1..20_000).map(|ms| Delivery { id: StreamId { ms, seq: 0 }, at: Wall(ms), count: 1 }).collect();
        for change in [
            StreamChange::Append { id: last, fields: Elements::words(&[b"field", b"value"]) },
            StreamChange::PutGroup { group, last, read: None },
            StreamChange::PutPending { group, consumer: b"consumer", deliveries: Items::new(&deliveries) },
        ] {
            apply(&mut pending, Effect::ChangeStream { db, key, change });
        }
        for number in 0..20_000 {
            let (key, tag) = (&u32::to_le_bytes(number), format!("{number:100}"));
            let tags = [tag.as_bytes(), b"all"];
            let attributes = Attributes {
                tags: Elements::words(&tags),
                content_type: b"",
                stale_ms: 0,
                has_default_ttl: false,
            };
            apply(&mut tagged, Effect::SetString { db, key, value: b"", expire_at: None });
            apply(&mut tagged, Effect::SetAttributes { db, key, attributes });
        }
        for mut partition in [tagged, pending] {
            let before = (partition.digest(), partition.memory_bytes());
            let (mut next, mut moved) = (Some(DefragCursor::default()), 0);
            while let Some(at) = next {
                let (step, behind) = partition.defragment(at, STEP_BYTES, Selection::All);
                assert!(step.cost < 2 * STEP_BYTES, "{step:?}");
                (next, moved) = (behind, moved + step.bytes);
            }
            assert_eq!((partition.digest(), partition.memory_bytes()), before);
            assert!(moved > before.1 / 3, "{moved} of {}", before.1);
        }
    }
}
