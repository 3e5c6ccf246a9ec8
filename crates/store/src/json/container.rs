//! A large array or object: its entries in order, in chunks.
//!
//! A chunk is a run of small entries, or one entry whose value is a node. A position is found by binary
//! search over the chunks, and a name through [`Names`]. Replacing an entry rewrites its chunk; adding or
//! removing one also updates a counter in each later chunk.

use super::names::Names;
use super::node::{Edit, Node};
use super::packed::{self, OBJECT, Run};
use super::{CHUNK_BYTES, Json, PACKED_BYTES_MAX};
use crate::defrag::{Mover, Relocate};
use crate::memory::{allocation_bytes, filling_len, slice_bytes};
use crate::remains::{Remains, SlowToFree};
use std::ops::Range;

/// A longer run is split, unless it is one entry.
const RUN_BYTES_MAX: usize = CHUNK_BYTES * 3 / 2;
/// A run that shrinks below this joins its neighbours.
const RUN_BYTES_MIN: usize = CHUNK_BYTES / 3;
/// A node that shrinks below this is packed again.
const NODE_BYTES_MIN: usize = PACKED_BYTES_MAX * 2 / 3;
/// More removed memory than this is freed outside the partition's lock.
const FREED_BYTES_MAX: usize = 64 * CHUNK_BYTES;

#[derive(Debug)]
pub(super) struct Container {
    /// [`packed::ARRAY`] or [`OBJECT`].
    pub(super) code: u8,
    /// None is empty.
    pub(super) chunks: Vec<Chunk>,
    /// The bytes of all entries, were they packed.
    pub(super) body_len: usize,
    /// The sum of [`Chunk::memory_bytes`].
    chunk_bytes: usize,
    hash_seed: u64,
    /// Only objects have it.
    names: Option<Box<Names>>,
}

#[derive(Debug)]
pub(super) struct Chunk {
    /// The number of entries in this and all earlier chunks.
    end: u32,
    /// What [`Names`] knows it by.
    id: u32,
    /// The run; with a node, only its packed name.
    pub(super) bytes: Box<[u8]>,
    node: Option<Box<Node>>,
}

/// Chunks that a splice has removed.
#[derive(Debug)]
struct Dropped(Vec<Chunk>);

impl SlowToFree for Dropped {
    fn allocations(&self) -> usize {
        self.memory_bytes() / CHUNK_BYTES
    }

    fn memory_bytes(&self) -> usize {
        slice_bytes::<Chunk>(self.0.capacity()) + self.0.iter().map(Chunk::memory_bytes).sum::<usize>()
    }
}

impl Chunk {
    /// Its only entry, if that has a node.
    pub(super) fn large_entry(&self) -> Option<(&[u8], Json<'_>)> {
        let value = self.node.as_ref()?.value();
        Some((packed::split(&self.bytes).unwrap_or_default().0.body, value))
    }

    pub(super) fn pack(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.bytes);
        if let Some(node) = &self.node {
            node.value().pack(out);
        }
    }

    fn packed_len(&self) -> usize {
        self.bytes.len() + self.node.as_ref().map_or(0, |node| node.value().packed_len())
    }

    fn memory_bytes(&self) -> usize {
        let node = self.node.as_ref().map(|node| allocation_bytes(size_of::<Node>()) + node.memory_bytes());
        allocation_bytes(self.bytes.len()) + node.unwrap_or(0)
    }

    /// The names in a chunk of an object.
    fn names(&self) -> impl Iterator<Item = &[u8]> {
        names_in(&self.bytes).chain(self.large_entry().map(|(name, _)| name))
    }
}

fn names_in(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    Run { code: OBJECT, bytes }.map(|entry| entry.name)
}

impl Container {
    pub(super) fn new(code: u8, body: &[u8], hash_seed: u64) -> Container {
        let mut container =
            Container { code, chunks: Vec::new(), body_len: 0, chunk_bytes: 0, hash_seed, names: None };
        container.replace_chunks(0..0, body, &mut Vec::new());
        container
    }

    pub(super) fn len(&self) -> usize {
        self.start_of(self.chunks.len())
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let names = self.names.as_ref().map_or(0, |names| names.memory_bytes());
        slice_bytes::<Chunk>(self.chunks.capacity()) + self.chunk_bytes + names
    }

    pub(super) fn run<'a>(&self, bytes: &'a [u8]) -> Run<'a> {
        Run { code: self.code, bytes }
    }

    /// The position of a chunk's first entry.
    fn start_of(&self, chunk: usize) -> usize {
        chunk.checked_sub(1).map_or(0, |before| self.chunks[before].end as usize)
    }

    /// The chunk of a position, or the number of chunks, and the position within it.
    pub(super) fn locate(&self, position: usize) -> (usize, usize) {
        let chunk = self.chunks.partition_point(|chunk| chunk.end as usize <= position);
        (chunk, position - self.start_of(chunk))
    }

    fn is_run(&self, chunk: usize) -> bool {
        self.chunks.get(chunk).is_some_and(|chunk| chunk.node.is_none())
    }

    pub(super) fn member(&self, name: &[u8]) -> Option<(usize, Json<'_>)> {
        self.names.as_ref()?.candidates(name).find_map(|at| {
            let (within, value) = match self.chunks[at].large_entry() {
                Some((own, value)) => (own == name).then_some((0, value))?,
                None => self.run(&self.chunks[at].bytes).member(name)?,
            };
            Some((self.start_of(at) + within, value))
        })
    }

    /// Replaces the entries in `range` by the run `new`; `None` if there are too few.
    pub(super) fn splice(
        &mut self,
        range: Range<usize>,
        new: &[u8],
        remains: &mut Vec<Remains>,
    ) -> Option<()> {
        if range.end > self.len() {
            return None;
        }
        let (first, within) = self.locate(range.start);
        if range.is_empty() && within == 0 && first > 0 && self.is_run(first - 1) {
            let end = self.chunks[first - 1].bytes.len();
            self.replace_bytes(first - 1, end..end, new, remains);
        } else if self.is_run(first) && range.end <= self.chunks[first].end as usize {
            let span = self.run(&self.chunks[first].bytes).span(within..within + range.len())?;
            self.replace_bytes(first, span, new, remains);
        } else {
            let (last, cut) = self.locate(range.end);
            let halves = |chunk: usize, position: usize| {
                let bytes = if position == 0 { &[] } else { &*self.chunks[chunk].bytes };
                Some(bytes.split_at(self.run(bytes).span(0..position)?.end))
            };
            let run = [halves(first, within)?.0, new, halves(last, cut)?.1].concat();
            self.merge_and_replace(first..last + usize::from(cut > 0), run, remains);
        }
        Some(())
    }

    /// Makes an edit at `path` below the entry at `position`.
    pub(super) fn splice_within(
        &mut self,
        position: usize,
        path: &[[u8; 4]],
        edit: &Edit<'_>,
        remains: &mut Vec<Remains>,
    ) -> Option<()> {
        let (at, within) = self.locate(position);
        if self.is_run(at) {
            let (span, entry) = self.run(&self.chunks[at].bytes).edited(within, path, edit)?;
            self.replace_bytes(at, span, &entry, remains);
            return Some(());
        }
        let chunk = self.chunks.get_mut(at)?;
        let packed_len = chunk.packed_len();
        let memory_bytes = chunk.memory_bytes();
        chunk.node.as_mut()?.splice(path, edit, remains)?;
        self.body_len = self.body_len - packed_len + chunk.packed_len();
        self.chunk_bytes = self.chunk_bytes - memory_bytes + chunk.memory_bytes();
        if chunk.packed_len() < NODE_BYTES_MIN {
            let mut entry = Vec::new();
            chunk.pack(&mut entry);
            self.merge_and_replace(at..at + 1, entry, remains);
        }
        Some(())
    }

    /// Replaces whole entries within one run.
    fn replace_bytes(&mut self, at: usize, span: Range<usize>, new: &[u8], remains: &mut Vec<Remains>) {
        let code = self.code;
        let chunk = &mut self.chunks[at];
        let old = &chunk.bytes[span.clone()];
        let old_len = chunk.bytes.len();
        let run = [&chunk.bytes[..span.start], new, &chunk.bytes[span.end..]].concat();
        if run.len() > RUN_BYTES_MAX || run.len() < RUN_BYTES_MIN.min(old_len) {
            return self.merge_and_replace(at..at + 1, run, remains);
        }
        let [removed, added] = [old, new].map(|bytes| Run { code, bytes }.count());
        if !(code == OBJECT && names_in(old).eq(names_in(new))) {
            self.names.take_if(|names| !names.suits(removed, added));
            if let Some(names) = &mut self.names {
                names_in(old).for_each(|name| names.remove(name, chunk.id));
                names_in(new).for_each(|name| names.insert(name, chunk.id));
            }
        }
        self.body_len = self.body_len - old_len + run.len();
        self.chunk_bytes = self.chunk_bytes - allocation_bytes(old_len) + allocation_bytes(run.len());
        chunk.bytes = run.into();
        self.shift(at, removed, added);
        self.index_names();
    }

    /// Replaces chunks by a run, which takes in its neighbours if it is short.
    fn merge_and_replace(&mut self, mut range: Range<usize>, mut run: Vec<u8>, remains: &mut Vec<Remains>) {
        if (1..RUN_BYTES_MIN).contains(&run.len()) && range.start > 0 && self.is_run(range.start - 1) {
            range.start -= 1;
            run = [&self.chunks[range.start].bytes, &run[..]].concat();
        }
        if (1..RUN_BYTES_MIN).contains(&run.len()) && self.is_run(range.end) {
            run.extend_from_slice(&self.chunks[range.end].bytes);
            range.end += 1;
        }
        self.replace_chunks(range, &run, remains);
    }

    fn replace_chunks(&mut self, range: Range<usize>, run: &[u8], remains: &mut Vec<Remains>) {
        let start = self.start_of(range.start);
        let new = self.chunks_of(run, start);
        let removed = self.start_of(range.end) - start;
        let added = new.last().map_or(0, |last| last.end as usize - start);
        let placed = range.start..range.start + new.len();
        self.body_len += new.iter().map(Chunk::packed_len).sum::<usize>();
        self.chunk_bytes += new.iter().map(Chunk::memory_bytes).sum::<usize>();
        let capacity = filling_len::<Chunk>(self.chunks.len() - range.len() + new.len());
        self.chunks.reserve_exact(capacity.saturating_sub(self.chunks.len()));
        let old: Vec<Chunk> = self.chunks.splice(range, new).collect();
        if self.chunks.capacity() > 2 * capacity {
            self.chunks.shrink_to(capacity);
        }
        let freed: usize = old.iter().map(Chunk::memory_bytes).sum();
        self.body_len -= old.iter().map(Chunk::packed_len).sum::<usize>();
        self.chunk_bytes -= freed;
        self.shift(placed.end, removed, added);
        self.names.take_if(|names| !names.suits(removed, added));
        if let Some(names) = &mut self.names {
            old.iter().for_each(|chunk| names.remove_chunk(chunk.id, chunk.names()));
            for at in placed.clone() {
                self.chunks[at].id = names.add_chunk(at, self.chunks[at].names());
            }
            if old.len() != placed.len() {
                (placed.end..self.chunks.len()).for_each(|at| names.move_chunk(self.chunks[at].id, at));
            }
        }
        self.index_names();
        if freed > FREED_BYTES_MAX {
            remains.push(Box::new(Dropped(old)));
        }
    }

    /// Cuts a run, whose first entry will be at position `start`, into chunks.
    fn chunks_of(&self, run: &[u8], start: usize) -> Vec<Chunk> {
        let mut chunks = Vec::new();
        let mut end = start as u32;
        let mut open = 0..0;
        let chunk = |bytes: &[u8], end, node| Chunk { end, id: 0, bytes: bytes.into(), node };
        for entry in self.run(run) {
            let is_full =
                open.len() + entry.bytes.len() > CHUNK_BYTES && run.len() - open.start > RUN_BYTES_MAX;
            if is_full && !open.is_empty() {
                chunks.push(chunk(&run[open.clone()], end, None));
                open.start = open.end;
            }
            end += 1;
            open.end += entry.bytes.len();
            // A long name counts too, or every change below it would copy it.
            if entry.bytes.len() > PACKED_BYTES_MAX {
                let node = Box::new(Node::new(entry.value, self.hash_seed));
                chunks.push(chunk(entry.packed_name(), end, Some(node)));
                open.start = open.end;
            }
        }
        if !open.is_empty() {
            chunks.push(chunk(&run[open], end, None));
        }
        chunks
    }

    /// Corrects the counters from chunk `from` on.
    fn shift(&mut self, from: usize, removed: usize, added: usize) {
        if removed != added {
            for chunk in &mut self.chunks[from..] {
                chunk.end = chunk.end - removed as u32 + added as u32;
            }
        }
    }

    /// Gives an object a new index, if it has none or has dropped one that no longer suited its size.
    fn index_names(&mut self) {
        if self.code == OBJECT && self.names.is_none() {
            let mut names = Names::new(self.len(), self.hash_seed);
            for (at, chunk) in self.chunks.iter_mut().enumerate() {
                chunk.id = names.add_chunk(at, chunk.names());
            }
            self.names = Some(Box::new(names));
        }
    }

    /// Recounts all that is kept up to date by changes.
    #[cfg(test)]
    pub(super) fn check(&self) {
        assert_eq!(self.body_len, self.chunks.iter().map(Chunk::packed_len).sum::<usize>());
        assert_eq!(self.chunk_bytes, self.chunks.iter().map(Chunk::memory_bytes).sum::<usize>());
        for (at, chunk) in self.chunks.iter().enumerate() {
            let count = if chunk.node.is_some() { 1 } else { self.run(&chunk.bytes).count() };
            assert!(count == 1 || (count > 1 && chunk.bytes.len() <= RUN_BYTES_MAX));
            assert_eq!(chunk.end as usize, self.start_of(at) + count);
            if let Some(Node::Container(inner)) = chunk.node.as_deref() {
                inner.check();
            }
        }
    }
}

impl Relocate for Container {
    fn relocate(&mut self, mover: &mut Mover) {
        if let Some(names) = &mut self.names {
            names.relocate(mover);
        }
        self.chunks.relocate(mover);
    }
}

impl Relocate for Chunk {
    fn relocate(&mut self, mover: &mut Mover) {
        mover.slice(&mut self.bytes);
        if let Some(node) = &mut self.node {
            node.relocate(mover);
        }
    }
}
