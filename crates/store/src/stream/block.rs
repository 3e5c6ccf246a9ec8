//! A block: up to a hundred entries that follow one another, in one allocation.
//!
//! ```text
//! | varint count, fields of the first entry | entry | entry | ...
//!
//! entry:  varint bytes of all that follows
//!         varint milliseconds minus those of the block's first id
//!         varint sequence, minus that of the first id if the milliseconds are the same
//!         varint pairs; 0: as many as the first entry had, of the same fields
//!         each value, behind its field unless the fields are the same
//! ```
//! Fields and values are length-prefixed (varint). The first id is the block's key in its stream; it stays,
//! as do the first entry's fields, after that entry is removed. A removal moves at most a few thousand bytes.
//!
//! Redis calls a block a node. Block boundaries decide how much an approximate trim leaves, so they are
//! placed where Redis would place them, by the entries' size in a listpack.

use super::entry::StreamEntry;
use crate::defrag::{Mover, Relocate};
use crate::listpack::{FRAME_BYTES, element_bytes, integer_bytes};
use crate::memory::{allocation_bytes, slice_bytes};
use crate::varint::{push_bytes, push_varint, split_bytes, split_varint, varint_len};
use effect::{Elements, StreamId};
use std::ops::{Range, RangeInclusive};
use stdx::prefetch::prefetch_address;

/// Most entries of a block, those that were removed included (`stream-node-max-entries`).
const ENTRIES_MAX: u32 = 100;
/// Most bytes of a block as a listpack, unless one entry has more (`stream-node-max-bytes`).
const LISTPACK_BYTES_MAX: usize = 4096;
/// A block grows by doubling between these capacities.
const CAPACITY_MIN: usize = 256;
const CAPACITY_MAX: usize = 4096;

/// Entries that follow one another. One that is in a stream has at least one.
#[derive(Debug)]
pub(crate) struct Block {
    bytes: Vec<u8>,
    /// Where the entries begin.
    head_len: u32,
    count: u32,
    /// How many were added, those that were removed included.
    added: u32,
    listpack_bytes: u32,
    /// The id of its last entry, even if that was removed since.
    pub(super) last: StreamId,
}

/// A block before a change at one place.
#[derive(Debug)]
pub(super) struct BlockUndo {
    at: usize,
    /// The entries from there on that the change may concern.
    entries: Box<[u8]>,
    /// Bytes behind them.
    behind: usize,
    capacity: usize,
    count: u32,
    added: u32,
    listpack_bytes: u32,
    last: StreamId,
}

impl Block {
    /// A block that is to begin with this entry.
    pub(super) fn of(id: StreamId, fields: Elements<'_>) -> Block {
        let mut bytes = Vec::new();
        push_varint(&mut bytes, fields.len() / 2);
        fields.pairs().for_each(|(field, _)| push_bytes(&mut bytes, field));
        let names: usize = fields.pairs().map(|(field, _)| element_bytes(field)).sum();
        // The counts of entries and of those that were removed, that of the fields, and an end.
        let numbers = 3 * integer_bytes(0) + integer_bytes((fields.len() / 2) as i64);
        let head_len = bytes.len() as u32;
        let listpack_bytes = (FRAME_BYTES + numbers + names) as u32;
        let mut block = Block { bytes, head_len, count: 0, added: 0, listpack_bytes, last: id };
        block.push(id, id, fields);
        block
    }

    /// Prefetches its fields, and the place of the next entry.
    #[inline]
    pub(super) fn prefetch_ends(&self) {
        const USUAL_ENTRY_BYTES: usize = 48;
        let Range { start, end } = self.bytes.as_ptr_range();
        [start, end, end.wrapping_add(USUAL_ENTRY_BYTES)].into_iter().for_each(prefetch_address);
    }

    /// Whether another entry of these fields may join it.
    pub(super) fn has_room(&self, fields: Elements<'_>) -> bool {
        let bytes = self.listpack_bytes as usize + fields.content_bytes();
        self.added < ENTRIES_MAX && bytes < LISTPACK_BYTES_MAX
    }

    /// Appends an entry, whose id is greater than all others.
    pub(super) fn push(&mut self, first: StreamId, id: StreamId, fields: Elements<'_>) {
        let is_alike = self.has_fields(fields);
        let encoded = Encoded::new(first, id, fields, is_alike);
        let needed = self.bytes.len() + varint_len(encoded.len) + encoded.len;
        if needed > self.bytes.capacity() {
            let capacity = allocation_bytes((needed * 2).clamp(CAPACITY_MIN, CAPACITY_MAX).max(needed));
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        encoded.push_to(&mut self.bytes);
        self.count += 1;
        self.added += 1;
        self.last = id;
        self.listpack_bytes += listpack_bytes(first, id, fields, is_alike) as u32;
    }

    /// The first id among its entries that is not less than this one.
    pub(super) fn first_from(&self, first: StreamId, id: StreamId) -> Option<StreamId> {
        self.entries(first).map(|entry| entry.id()).find(|it| *it >= id)
    }

    /// Moves the entry with this id, and those behind it, to a new block.
    pub(super) fn split_off(&mut self, first: StreamId, id: StreamId) -> Block {
        let mut entries = self.entries(first);
        let (mut end, mut last, mut later) = (self.head_len as usize, first, None::<Block>);
        while let Some(entry) = entries.next() {
            if entry.id() < id {
                (end, last) = (self.bytes.len() - entries.rest.len(), entry.id());
                continue;
            }
            let words: Vec<&[u8]> = entry.fields().flat_map(<[_; 2]>::from).collect();
            match &mut later {
                Some(later) => later.push(id, entry.id(), Elements::words(&words)),
                None => later = Some(Block::of(id, Elements::words(&words))),
            }
        }
        let later = later.expect("it has that entry");
        self.bytes.truncate(end);
        (self.count, self.last) = (self.count - later.count, last);
        later
    }

    /// Removes an entry, if it is there.
    pub(super) fn remove(&mut self, first: StreamId, id: StreamId) -> bool {
        let mut entries = self.entries(first);
        let mut start = self.bytes.len() - entries.rest.len();
        while let Some(entry) = entries.next() {
            let end = self.bytes.len() - entries.rest.len();
            if entry.id() == id {
                self.bytes.drain(start..end);
                self.count -= 1;
                return true;
            }
            start = end;
        }
        false
    }

    /// Removes all entries up to this id; how many there were.
    pub(super) fn remove_through(&mut self, first: StreamId, id: StreamId) -> usize {
        let mut entries = self.entries(first);
        let mut removed = 0;
        let mut end = self.head_len as usize;
        while let Some(entry) = entries.next()
            && entry.id() <= id
        {
            removed += 1;
            end = self.bytes.len() - entries.rest.len();
        }
        self.bytes.drain(self.head_len as usize..end);
        self.count -= removed;
        removed as usize
    }

    /// Frees spare capacity once nothing more will be appended.
    pub(super) fn close(&mut self) {
        self.bytes.shrink_to(allocation_bytes(self.bytes.len()));
    }

    /// The inverse of a push, or of closing the block.
    pub(super) fn before_push(&self) -> BlockUndo {
        self.before_bytes(self.bytes.len()..self.bytes.len())
    }

    /// The inverse of removing or replacing the entries with these ids.
    pub(super) fn before(&self, first: StreamId, ids: RangeInclusive<StreamId>) -> BlockUndo {
        let mut entries = self.entries(first);
        let (mut start, mut end) = (self.head_len as usize, self.head_len as usize);
        while let Some(entry) = entries.next()
            && entry.id() <= *ids.end()
        {
            end = self.bytes.len() - entries.rest.len();
            if entry.id() < *ids.start() {
                start = end;
            }
        }
        self.before_bytes(start..end)
    }

    /// Restores what was there before the last change that is not rolled back yet.
    pub(super) fn roll_back(&mut self, undo: BlockUndo) {
        self.bytes.reserve_exact(undo.capacity.saturating_sub(self.bytes.len()));
        self.bytes.splice(undo.at..self.bytes.len() - undo.behind, undo.entries);
        self.bytes.shrink_to(undo.capacity);
        (self.count, self.added, self.listpack_bytes) = (undo.count, undo.added, undo.listpack_bytes);
        self.last = undo.last;
    }

    /// How many entries there are.
    pub(super) fn count(&self) -> usize {
        self.count as usize
    }

    /// Heap bytes.
    pub(super) fn heap_bytes(&self) -> usize {
        slice_bytes::<u8>(self.bytes.capacity())
    }

    /// The entries in order.
    pub(super) fn entries(&self, first: StreamId) -> Entries<'_> {
        let (head, rest) = self.bytes.split_at(self.head_len as usize);
        let (names_count, names) = split_varint(head).unwrap_or((0, &[]));
        Entries { first, names_count, names, rest }
    }

    fn before_bytes(&self, range: Range<usize>) -> BlockUndo {
        let Block { count, added, listpack_bytes, last, .. } = *self;
        let at = range.start;
        let behind = self.bytes.len() - range.end;
        let capacity = self.bytes.capacity();
        BlockUndo {
            at,
            entries: self.bytes[range].into(),
            behind,
            capacity,
            count,
            added,
            listpack_bytes,
            last,
        }
    }

    /// Whether these are the fields of its first entry.
    fn has_fields(&self, fields: Elements<'_>) -> bool {
        let Some((count, mut names)) = split_varint(&self.bytes) else { return false };
        count == fields.len() / 2
            && fields.pairs().all(|(field, _)| match split_bytes(names) {
                Some((name, rest)) => {
                    names = rest;
                    name == field
                }
                None => false,
            })
    }
}

/// An entry about to be written.
struct Encoded<'a> {
    numbers: [usize; 3],
    fields: Elements<'a>,
    is_alike: bool,
    len: usize,
}

impl<'a> Encoded<'a> {
    fn new(first: StreamId, id: StreamId, fields: Elements<'a>, is_alike: bool) -> Encoded<'a> {
        let ms = id.ms - first.ms;
        let seq = if ms == 0 { id.seq - first.seq } else { id.seq };
        let numbers = [ms as usize, seq as usize, if is_alike { 0 } else { fields.len() / 2 }];
        let framed = |string: &[u8]| varint_len(string.len()) + string.len();
        let mut len = numbers.into_iter().map(varint_len).sum();
        for (field, value) in fields.pairs() {
            len += framed(value) + if is_alike { 0 } else { framed(field) };
        }
        Encoded { numbers, fields, is_alike, len }
    }

    fn push_to(&self, out: &mut Vec<u8>) {
        push_varint(out, self.len);
        self.numbers.into_iter().for_each(|number| push_varint(out, number));
        for (field, value) in self.fields.pairs() {
            if !self.is_alike {
                push_bytes(out, field);
            }
            push_bytes(out, value);
        }
    }
}

/// What an entry takes in a listpack (t_stream.c: `streamAppendItem`).
fn listpack_bytes(first: StreamId, id: StreamId, fields: Elements<'_>, is_alike: bool) -> usize {
    let pairs = fields.len() / 2;
    let (ms, seq) = (id.ms.wrapping_sub(first.ms), id.seq.wrapping_sub(first.seq));
    let values: usize = fields.pairs().map(|(_, value)| element_bytes(value)).sum();
    let (names, pieces) = if is_alike {
        (0, 3 + pairs)
    } else {
        let names: usize = fields.pairs().map(|(field, _)| element_bytes(field)).sum();
        (integer_bytes(pairs as i64) + names, 4 + 2 * pairs)
    };
    let numbers = [0, ms.cast_signed(), seq.cast_signed(), pieces as i64];
    names + values + numbers.into_iter().map(integer_bytes).sum::<usize>()
}

/// Walks over the entries of a block.
#[derive(Clone, Debug)]
pub(super) struct Entries<'a> {
    first: StreamId,
    names_count: usize,
    names: &'a [u8],
    rest: &'a [u8],
}

impl<'a> Iterator for Entries<'a> {
    type Item = StreamEntry<'a>;

    fn next(&mut self) -> Option<StreamEntry<'a>> {
        let (entry, rest) = split_bytes(self.rest)?;
        self.rest = rest;
        let (ms, entry) = split_varint(entry)?;
        let (seq, entry) = split_varint(entry)?;
        let (pairs, values) = split_varint(entry)?;
        let first_seq = if ms == 0 { self.first.seq } else { 0 };
        let id = StreamId { ms: self.first.ms + ms as u64, seq: first_seq + seq as u64 };
        Some(match pairs {
            0 => StreamEntry::new(id, self.names_count, Some(self.names), values),
            pairs => StreamEntry::new(id, pairs, None, values),
        })
    }
}

impl Relocate for Block {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.bytes);
    }
}
