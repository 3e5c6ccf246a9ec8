//! The index of a large object: which chunk has a name, in about six bytes per member.
//!
//! A hash table with linear probing. A slot holds a chunk's id and eight bits of the name's hash, but not the
//! name, so the caller searches the chunks that it is given. Names with equal slots are interchangeable:
//! either probe sequence reaches the later slot.

use crate::defrag::{Mover, Relocate};
use crate::memory::{allocation_bytes, slice_bytes};
use stdx::hash::hash64;

const EMPTY: u32 = u32::MAX;
const TOMBSTONE: u32 = u32::MAX - 1;
const SLOTS_MIN: usize = 8;

#[derive(Debug)]
pub(super) struct Names {
    hash_seed: u64,
    slots: Box<[u32]>,
    len: usize,
    /// Slots that are not empty.
    used: usize,
    /// The index of each chunk, by id.
    chunks: Vec<u32>,
    free_ids: Vec<u32>,
}

impl Names {
    /// An empty index that `len` names fill to two thirds.
    pub(super) fn new(len: usize, hash_seed: u64) -> Names {
        let slots = vec![EMPTY; SLOTS_MIN + len * 3 / 2].into();
        Names { hash_seed, slots, len: 0, used: 0, chunks: Vec::new(), free_ids: Vec::new() }
    }

    /// Its bytes in a box.
    pub(super) fn memory_bytes(&self) -> usize {
        let capacities = [self.slots.len(), self.chunks.capacity(), self.free_ids.capacity()];
        allocation_bytes(size_of::<Names>()) + capacities.map(slice_bytes::<u32>).iter().sum::<usize>()
    }

    /// Whether such a change leaves it neither too full nor too empty. If not, the change must not be made.
    pub(super) fn suits(&self, removed: usize, added: usize) -> bool {
        let slots = self.slots.len();
        self.used + added <= slots * 7 / 8 && slots <= 2 * (SLOTS_MIN + self.len - removed + added)
    }

    /// The bits of a name that its slot holds, and its probe sequence.
    fn probe(&self, name: &[u8]) -> (u32, impl Iterator<Item = usize> + use<>) {
        let hash = hash64(self.hash_seed, name);
        let slots = self.slots.len();
        let home = (((hash >> 32) * slots as u64) >> 32) as usize;
        (hash as u32 & 0xff, (home..slots).chain(0..home))
    }

    /// The indices of the chunks that may have this name.
    pub(super) fn candidates(&self, name: &[u8]) -> impl Iterator<Item = usize> {
        let (bits, probe) = self.probe(name);
        let slots = probe.map(|at| self.slots[at]).take_while(|slot| *slot != EMPTY);
        let matching = slots.filter(move |slot| *slot != TOMBSTONE && slot & 0xff == bits);
        matching.map(|slot| self.chunks[slot as usize >> 8] as usize)
    }

    pub(super) fn insert(&mut self, name: &[u8], id: u32) {
        let (bits, mut probe) = self.probe(name);
        let at = probe.find(|at| self.slots[*at] >= TOMBSTONE).expect("the index suits the change");
        self.used += usize::from(self.slots[at] == EMPTY);
        self.len += 1;
        self.slots[at] = id << 8 | bits;
    }

    pub(super) fn remove(&mut self, name: &[u8], id: u32) {
        let (bits, mut probe) = self.probe(name);
        let at = probe.find(|at| self.slots[*at] == id << 8 | bits).expect("every name has a slot");
        self.len -= 1;
        self.slots[at] = TOMBSTONE;
    }

    /// Enters the chunk at index `at` with its names; returns its id.
    pub(super) fn add_chunk<'a>(&mut self, at: usize, names: impl Iterator<Item = &'a [u8]>) -> u32 {
        let id = self.free_ids.pop().unwrap_or_else(|| {
            self.chunks.push(0);
            self.chunks.len() as u32 - 1
        });
        self.move_chunk(id, at);
        names.for_each(|name| self.insert(name, id));
        id
    }

    pub(super) fn move_chunk(&mut self, id: u32, at: usize) {
        self.chunks[id as usize] = at as u32;
    }

    pub(super) fn remove_chunk<'a>(&mut self, id: u32, names: impl Iterator<Item = &'a [u8]>) {
        names.for_each(|name| self.remove(name, id));
        self.free_ids.push(id);
    }
}

impl Relocate for Names {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.slots);
        mover.vec(&mut self.chunks);
        mover.vec(&mut self.free_ids);
    }
}
