//! A chunk: a run of entries in one allocation, open at both ends.
//!
//! ```text
//!          start                          length        capacity
//! +- - - - +-------+-------+-- ... --+-------+ - - - - - - +
//! |  room  | entry | entry |         | entry |    room     |
//! +- - - - +-------+-------+-- ... --+-------+ - - - - - - +
//! ```
//! A push or pop moves nothing while its end has free space; when it has none, all of the chunk's free space
//! is moved there at once. Any other operation moves at most one chunk.

use super::entry;
use super::segment::{End, Totals};
use crate::defrag::{Mover, Relocate};
use crate::listpack;
use crate::memory::{allocation_bytes, slice_bytes};

/// Most entry bytes in a chunk with several entries: small enough to move or walk in a microsecond, large
/// enough that the chunk's overhead is a hundredth.
pub(super) const CHUNK_BYTES_MAX: usize = 8192;
/// A chunk grows by doubling from here.
const CAPACITY_MIN: usize = 1024;
/// With this many neighbours, a nearly empty chunk is at most a fifth of the list.
const NEIGHBOURS_GROWN: usize = 4;

/// A run of entries. One that is in a list has at least one.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    /// Up to `start` zeros, then the entries.
    bytes: Vec<u8>,
    start: u32,
    count: u32,
    /// What its elements would take in a listpack.
    listpack_bytes: u32,
}

impl Chunk {
    /// A chunk of one element, for the end of a list that has `neighbours` other chunks. From
    /// [`NEIGHBOURS_GROWN`] on it starts at full size: it is likely to fill up, and the smaller blocks that
    /// it would grow through stay with the allocator (0.2 bytes per element in a list of a million).
    pub(super) fn of(element: &[u8], neighbours: usize) -> Chunk {
        let mut chunk = Chunk::default();
        if neighbours >= NEIGHBOURS_GROWN {
            chunk.bytes.reserve_exact(CHUNK_BYTES_MAX);
        }
        chunk.push_back(element);
        chunk
    }

    #[inline]
    pub(super) fn entries(&self) -> &[u8] {
        &self.bytes[self.start as usize..]
    }

    /// Bytes of its entries.
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.start as usize
    }

    /// How many elements it has.
    #[inline]
    pub(super) fn count(&self) -> usize {
        self.count as usize
    }

    pub(super) fn totals(&self) -> Totals {
        Totals {
            count: self.count(),
            heap_bytes: slice_bytes::<u8>(self.bytes.capacity()),
            listpack_bytes: self.listpack_bytes as usize,
        }
    }

    /// Whether an element of this length may join it. One whose entry exceeds the maximum is always alone.
    #[inline]
    pub(super) fn has_room(&self, element_len: usize) -> bool {
        self.len() + entry::entry_len(element_len) <= CHUNK_BYTES_MAX || self.count == 0
    }

    pub(super) fn push_back(&mut self, element: &[u8]) {
        self.write(self.len(), self.len(), element);
    }

    pub(super) fn push_front(&mut self, element: &[u8]) {
        self.write(0, 0, element);
    }

    /// Adds an element at an end and returns the change in totals; `None`, and no change, without space.
    #[inline]
    pub(super) fn push_in_place(&mut self, end: End, element: &[u8]) -> Option<Totals> {
        let len = entry::entry_len(element.len());
        if self.len() + len > CHUNK_BYTES_MAX {
            return None;
        }
        let at = match end {
            End::Front => {
                self.start = self.start.checked_sub(u32::try_from(len).ok()?)?;
                self.start as usize
            }
            End::Back => {
                let at = self.bytes.len();
                if at + len > self.bytes.capacity() {
                    return None;
                }
                self.bytes.resize(at + len, 0);
                at
            }
        };
        entry::write(&mut self.bytes[at..at + len], element);
        let listpack_bytes = listpack::element_bytes(element);
        self.count += 1;
        self.listpack_bytes += listpack_bytes as u32;
        Some(Totals { count: 1, heap_bytes: 0, listpack_bytes })
    }

    /// Removes the element at an end and returns the change in totals. `None`, and nothing is changed, if it
    /// is the only one or the chunk would have to shrink.
    #[inline]
    pub(super) fn pop_in_place(&mut self, end: End) -> Option<Totals> {
        let entries = self.entries();
        let (element, rest) = match end {
            End::Front => entry::first(entries)?,
            End::Back => entry::last(entries)?,
        };
        let listpack_bytes = listpack::element_bytes(element);
        let removed = entries.len() - rest.len();
        if self.count == 1 || self.is_idle(rest.len()) {
            return None;
        }
        match end {
            End::Front => self.start += removed as u32,
            End::Back => self.bytes.truncate(self.bytes.len() - removed),
        }
        self.count -= 1;
        self.listpack_bytes -= listpack_bytes as u32;
        Some(Totals { count: 1, heap_bytes: 0, listpack_bytes })
    }

    /// Inserts `element` at `index`.
    pub(super) fn insert(&mut self, index: usize, element: &[u8]) {
        let at = self.offset_of(index);
        self.write(at, at, element);
    }

    /// Replaces the element at `index`; false, and nothing is changed, if the new one does not fit.
    pub(super) fn replace(&mut self, index: usize, element: &[u8]) -> bool {
        let start = self.offset_of(index);
        let Some((former, behind)) = entry::first(&self.entries()[start..]) else { return false };
        let listpack_bytes = listpack::element_bytes(former);
        let end = self.len() - behind.len();
        if self.len() - (end - start) + entry::entry_len(element.len()) > CHUNK_BYTES_MAX {
            return false;
        }
        self.count -= 1;
        self.listpack_bytes -= listpack_bytes as u32;
        self.write(start, end, element);
        self.shrink();
        true
    }

    /// Removes `count` elements from `index` on, which it has.
    pub(super) fn remove(&mut self, index: usize, count: usize) {
        let start = self.offset_of(index);
        let mut rest = &self.entries()[start..];
        let mut listpack_bytes = 0;
        for _ in 0..count {
            let (element, behind) = entry::first(rest).expect("a chunk has as many entries as it counts");
            listpack_bytes += listpack::element_bytes(element);
            rest = behind;
        }
        let end = self.len() - rest.len();
        self.open(start, end, 0);
        self.count -= count as u32;
        self.listpack_bytes -= listpack_bytes as u32;
        self.shrink();
    }

    /// Moves the elements from `index` on into a chunk of their own.
    pub(super) fn split_off(&mut self, index: usize) -> Chunk {
        let mut behind = Chunk::default();
        behind.append_entries(&self.entries()[self.offset_of(index)..]);
        self.remove(index, behind.count());
        behind
    }

    /// Appends the elements of `other`.
    pub(super) fn append(&mut self, other: &Chunk) {
        self.append_entries(other.entries());
    }

    /// Frees spare capacity above a quarter of the content, once the chunk is no longer at an end.
    pub(super) fn settle(&mut self) {
        let capacity = allocation_bytes(self.len());
        if self.bytes.capacity().saturating_sub(capacity) > self.len() / 4 {
            self.move_to(capacity, false);
        }
    }

    /// Byte offset of the entry at `index`, found from the nearer end; the end offset if `index` is the
    /// count.
    pub(super) fn offset_of(&self, index: usize) -> usize {
        const COUNTED: &str = "a chunk has as many entries as it counts";
        let mut rest = self.entries();
        if index <= self.count() / 2 {
            (0..index).for_each(|_| rest = entry::first(rest).expect(COUNTED).1);
            return self.len() - rest.len();
        }
        (index..self.count()).for_each(|_| rest = entry::last(rest).expect(COUNTED).1);
        rest.len()
    }

    /// Whether `len` bytes of entries leave three quarters of the capacity unused.
    #[inline]
    fn is_idle(&self, len: usize) -> bool {
        self.bytes.capacity() > CAPACITY_MIN && len * 4 < self.bytes.capacity()
    }

    /// Frees half of the capacity or more when three quarters of it are unused.
    fn shrink(&mut self) {
        if self.is_idle(self.len()) {
            self.move_to(allocation_bytes((self.len() * 2).max(CAPACITY_MIN)), false);
        }
    }

    fn append_entries(&mut self, entries: &[u8]) {
        let mut rest = entries;
        while let Some((element, behind)) = entry::first(rest) {
            self.count += 1;
            self.listpack_bytes += listpack::element_bytes(element) as u32;
            rest = behind;
        }
        self.open(self.len(), self.len(), entries.len()).copy_from_slice(entries);
    }

    /// Writes an entry in place of the bytes from `start` to `end`.
    fn write(&mut self, start: usize, end: usize, element: &[u8]) {
        entry::write(self.open(start, end, entry::entry_len(element.len())), element);
        self.count += 1;
        self.listpack_bytes += listpack::element_bytes(element) as u32;
    }

    /// Resizes the byte range `start..end` of the entries to `len` and returns it for writing.
    fn open(&mut self, start: usize, end: usize, len: usize) -> &mut [u8] {
        let needed = self.len() - (end - start) + len;
        if start == 0 && self.len() > 0 {
            if len > self.start as usize + end {
                self.move_to(self.capacity_for(needed), true);
            }
            let at = self.start as usize + end - len;
            self.start = at as u32;
            return &mut self.bytes[at..at + len];
        }
        if self.start as usize + needed > self.bytes.capacity() {
            self.move_to(self.capacity_for(needed), false);
        }
        let first = self.start as usize;
        let old = self.bytes.len();
        self.bytes.resize(old.max(first + needed), 0);
        self.bytes.copy_within(first + end..old, first + start + len);
        self.bytes.truncate(first + needed);
        &mut self.bytes[first + start..first + start + len]
    }

    /// The capacity that it has, if that is enough, or a larger one.
    fn capacity_for(&self, needed: usize) -> usize {
        if needed <= self.bytes.capacity() {
            return self.bytes.capacity();
        }
        allocation_bytes((needed + needed / 4).clamp(CAPACITY_MIN, CHUNK_BYTES_MAX).max(needed))
    }

    /// Moves the entries to the front, or with `room_at_front` to the back, of an allocation of this size.
    fn move_to(&mut self, capacity: usize, room_at_front: bool) {
        let len = self.len();
        let start = self.start as usize;
        let new_start = if room_at_front { capacity - len } else { 0 };
        if capacity == self.bytes.capacity() {
            self.bytes.resize(start.max(new_start) + len, 0);
            self.bytes.copy_within(start..start + len, new_start);
            self.bytes.truncate(new_start + len);
        } else {
            let mut bytes = Vec::with_capacity(capacity);
            bytes.resize(new_start, 0);
            bytes.extend_from_slice(self.entries());
            self.bytes = bytes;
        }
        self.start = new_start as u32;
    }
}

impl Relocate for Chunk {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.bytes);
    }
}
