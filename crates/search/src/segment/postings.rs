//! An inverted index: sorted terms, each with the documents that have it, how often, and where.
//!
//! ```text
//! list   documents | block.. | skip..      a list of one block has no skip
//! block  entries | entry.. | position..    for 64 documents; each entry has `count` positions
//! entry  2 * (distance from the last document) + is_plain | unless that: field | count
//! skip   last document u32 | end of the block u32 | greatest frequency f32 | least length f32
//! ```
//! The other numbers are LEB128. A plain entry has the field of the one before and one position. A document has an entry
//! for each field with the term, and a large one may have more. Positions are distances from the one before.

use super::bits::{Bits, WINDOW_DOCUMENTS, Window};
use super::strings::Strings;
use crate::pace::Pace;
use crate::schema::Weights;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

const BLOCK_DOCUMENTS: u32 = 64;
const SKIP_BYTES: usize = 16;
/// A term of this share of the documents also has them as bits, so that counting and combining it reads no block.
const DENSE_SHARE: u32 = 32;
/// About the nanoseconds to merge a term of one list, and an entry.
const TERM_COST: usize = 120;
const ENTRY_COST: usize = 35;
/// In a merge, the new number of a document that is left out.
pub(super) const DROPPED: u32 = u32::MAX;

#[derive(Debug, Default)]
pub(crate) struct Postings {
    pub(crate) terms: Strings,
    lists: Strings,
    /// Ordered by term.
    dense: Vec<(u32, Bits)>,
}

/// The occurrences of a term in one field of a document.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) document: u32,
    pub(crate) field: u32,
    pub(crate) count: u32,
}

/// What no document of some blocks exceeds in score.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Impact {
    pub(crate) frequency_max: f32,
    pub(crate) length_min: f32,
}

impl Impact {
    pub(crate) const NONE: Impact = Impact { frequency_max: 0.0, length_min: f32::MAX };

    fn include(&mut self, frequency: f32, length: f32) {
        (self.frequency_max, self.length_min) =
            (self.frequency_max.max(frequency), self.length_min.min(length));
    }
}

type Skip = [u8; SKIP_BYTES];

#[inline]
fn word_of(skip: &Skip, at: usize) -> u32 {
    u32::from_le_bytes(skip.as_chunks().0[at])
}

impl Postings {
    pub(crate) fn reader(&self, term: u32) -> Reader<'_> {
        let mut reader = Reader::default();
        reader.open(self, term);
        reader
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let dense = self.dense.iter().map(|(_, bits)| size_of::<(u32, Bits)>() + bits.memory_bytes());
        self.terms.memory_bytes() + self.lists.memory_bytes() + dense.sum::<usize>()
    }
}

/// Reads the list of one term, at any place.
#[derive(Default)]
pub(crate) struct Reader<'a> {
    /// How many documents it has.
    pub(crate) documents: u32,
    pub(crate) dense: Option<&'a Bits>,
    blocks: &'a [u8],
    skips: &'a [Skip],
    /// The block that is decoded answers for these documents.
    decoded: std::ops::Range<u32>,
    entries: Vec<Entry>,
    at: usize,
    /// Those of the block, and an entry with the offset of its own.
    positions: &'a [u8],
    positioned: (usize, usize),
}

impl<'a> Reader<'a> {
    /// Turns to another list, and keeps its buffer.
    pub(crate) fn open(&mut self, postings: &'a Postings, term: u32) {
        let mut list = postings.lists.get(term);
        self.documents = read_number(&mut list);
        let skips =
            if self.documents > BLOCK_DOCUMENTS { self.documents.div_ceil(BLOCK_DOCUMENTS) } else { 0 };
        let (blocks, skips) = list.split_at(list.len() - skips as usize * SKIP_BYTES);
        (self.blocks, self.skips, self.decoded) = (blocks, skips.as_chunks().0, 0..0);
        let dense = (!skips.is_empty()).then(|| postings.dense.binary_search_by_key(&term, |it| it.0).ok());
        self.dense = dense.flatten().map(|at| &postings.dense[at].1);
    }

    /// Goes to the first document from this one on.
    #[inline]
    pub(crate) fn seek(&mut self, document: u32) -> Option<u32> {
        if !self.decoded.contains(&document) {
            self.decode(document)?;
        } else if self.at > 0 && self.entries[self.at - 1].document >= document {
            self.at = self.entries.partition_point(|it| it.document < document);
        }
        while self.entries.get(self.at)?.document < document {
            self.at += 1;
        }
        Some(self.entries[self.at].document)
    }

    /// Those of a document; none if it lacks the term.
    #[inline]
    pub(crate) fn entries_of(&mut self, document: u32) -> impl Iterator<Item = &Entry> {
        let start = if self.seek(document).is_some() { self.at } else { self.entries.len() };
        self.entries[start..].iter().take_while(move |it| it.document == document)
    }

    /// Visits all entries of the documents from `start` up to `end`.
    #[inline]
    pub(crate) fn visit(&mut self, mut start: u32, end: u32, mut visit: impl FnMut(&Entry)) {
        while start < end && self.seek(start).is_some() {
            for entry in self.entries[self.at..].iter().take_while(|it| it.document < end) {
                visit(entry);
                self.at += 1;
            }
            start = self.decoded.end;
        }
    }

    /// Visits the entries of some documents of a window. It decodes no block without one. Returns how many it has read.
    #[inline]
    pub(crate) fn visit_among(
        &mut self,
        number: u32,
        wanted: Window,
        mut visit: impl FnMut(&Entry),
    ) -> usize {
        let (start, mut offset, mut read) = (number * WINDOW_DOCUMENTS, 0, 0);
        while let Some(first) = wanted.first_from(offset) {
            let is_decoded = self.decoded.contains(&(start + first));
            if self.seek(start + first).is_none() {
                break;
            }
            let entries = &self.entries[self.at..];
            let len = entries.partition_point(|it| it.document < start + WINDOW_DOCUMENTS);
            entries[..len].iter().filter(|it| wanted.contains(it.document)).for_each(&mut visit);
            read += if is_decoded { len } else { self.entries.len() };
            offset = self.decoded.end - start;
        }
        read
    }

    /// The size of its list.
    pub(crate) fn len_bytes(&self) -> usize {
        self.blocks.len()
    }

    /// Visits each place of the term in a document, as a position and a field.
    pub(crate) fn visit_positions(&mut self, document: u32, mut visit: impl FnMut(u32, u32)) {
        for at in 0..self.entries_of(document).count() {
            let (mut bytes, mut position) = (self.positions_of(self.at + at), 0);
            while !bytes.is_empty() {
                position += read_number(&mut bytes);
                visit(position, self.entries[self.at + at].field);
            }
        }
    }

    /// That of the blocks which reach into a window; `None` if the list is too short to have one.
    pub(crate) fn impact(&self, number: u32) -> Option<Impact> {
        let (mut impact, start) = (Impact::NONE, number * WINDOW_DOCUMENTS);
        for skip in &self.skips[self.skips.partition_point(|skip| word_of(skip, 0) < start)..] {
            impact.include(f32::from_bits(word_of(skip, 2)), f32::from_bits(word_of(skip, 3)));
            if word_of(skip, 0) >= start + WINDOW_DOCUMENTS - 1 {
                break;
            }
        }
        (!self.skips.is_empty()).then_some(impact)
    }

    /// Decodes the block that would have this document; `None` if that is past the last.
    fn decode(&mut self, document: u32) -> Option<()> {
        let block = self.skips.partition_point(|skip| word_of(skip, 0) < document);
        let (last, end) = match self.skips.get(block) {
            Some(skip) => (word_of(skip, 0), word_of(skip, 1) as usize),
            None if self.skips.is_empty() => (u32::MAX - 1, self.blocks.len()),
            None => return None,
        };
        let before = block.checked_sub(1).map(|at| &self.skips[at]);
        let (first, start) = before.map_or((0, 0), |skip| (word_of(skip, 0) + 1, word_of(skip, 1) as usize));
        let (mut bytes, mut entry) =
            (&self.blocks[start..end], Entry { document: first, field: 0, count: 1 });
        self.entries.resize(read_number(&mut bytes) as usize, entry);
        for decoded in &mut self.entries {
            let head = read_number(&mut bytes);
            (entry.document, entry.count) = (entry.document + (head >> 1), 1);
            if head & 1 == 0 {
                (entry.field, entry.count) = (read_number(&mut bytes), read_number(&mut bytes));
            }
            *decoded = entry;
        }
        (self.decoded, self.at, self.positions, self.positioned) = (first..last + 1, 0, bytes, (0, 0));
        Some(())
    }

    /// The encoded positions of an entry of the block.
    fn positions_of(&mut self, at: usize) -> &'a [u8] {
        let (from, offset) = if self.positioned.0 <= at { self.positioned } else { (0, 0) };
        let skipped = self.entries[from..at].iter().map(|it| it.count).sum();
        let start = offset + bytes_of_numbers(&self.positions[offset..], skipped);
        let end = start + bytes_of_numbers(&self.positions[start..], self.entries[at].count);
        self.positioned = (at + 1, end);
        &self.positions[start..end]
    }
}

/// Takes terms in their order, and the entries of each in the order of documents.
pub(super) struct Writer<'a> {
    postings: Postings,
    weights: &'a Weights,
    /// By document: its length, and the greatest frequency of any term so far.
    lengths: &'a [f32],
    frequency_maxima: Vec<f32>,
    /// Of the present term.
    term_weights: &'a [f32],
    documents: Vec<u32>,
    blocks: Vec<u8>,
    skips: Vec<u8>,
    /// Of the present block.
    entries: Vec<u8>,
    entries_len: u32,
    positions: Vec<u8>,
    impact: Impact,
    last: Entry,
    /// Of the present document.
    frequency: f32,
}

impl<'a> Writer<'a> {
    pub(super) fn new(weights: &'a Weights, lengths: &'a [f32]) -> Writer<'a> {
        let (postings, documents, blocks, skips, entries, positions) = Default::default();
        Writer {
            postings,
            weights,
            lengths,
            frequency_maxima: vec![0.0; lengths.len()],
            term_weights: &[],
            documents,
            blocks,
            skips,
            entries,
            entries_len: 0,
            positions,
            impact: Impact::NONE,
            last: Entry { document: 0, field: 0, count: 0 },
            frequency: 0.0,
        }
    }

    pub(super) fn begin_term(&mut self, term: &[u8]) {
        self.term_weights = self.weights.of_term(term);
        (self.last.document, self.last.field) = (0, 0);
    }

    pub(super) fn add(&mut self, entry: Entry, positions: &[u8]) {
        if self.documents.last() != Some(&entry.document) {
            if !self.documents.is_empty() && (self.documents.len() as u32).is_multiple_of(BLOCK_DOCUMENTS) {
                self.end_block();
            }
            self.documents.push(entry.document);
            self.frequency = 0.0;
        }
        let is_plain = entry.count == 1 && entry.field == self.last.field;
        write_number(&mut self.entries, (entry.document - self.last.document) << 1 | u32::from(is_plain));
        if !is_plain {
            write_number(&mut self.entries, entry.field);
            write_number(&mut self.entries, entry.count);
        }
        self.positions.extend_from_slice(positions);
        (self.last, self.entries_len) = (entry, self.entries_len + 1);

        self.frequency += entry.count as f32 * self.term_weights.get(entry.field as usize).unwrap_or(&0.0);
        self.impact.include(self.frequency, self.lengths[entry.document as usize]);
        let maximum = &mut self.frequency_maxima[entry.document as usize];
        *maximum = maximum.max(self.frequency);
    }

    /// A term without documents is left out.
    pub(super) fn end_term(&mut self, term: &[u8]) {
        let len = self.documents.len() as u32;
        if len == 0 {
            return;
        }
        self.end_block();
        if len > BLOCK_DOCUMENTS && len >= self.lengths.len() as u32 / DENSE_SHARE {
            self.postings.dense.push((self.postings.terms.len(), self.documents.iter().copied().collect()));
        }
        write_number(&mut self.entries, len);
        let skips = if len > BLOCK_DOCUMENTS { &self.skips[..] } else { &[] };
        self.postings.lists.push_parts(&[&self.entries, &self.blocks, skips]);
        self.postings.terms.push(term);
        [&mut self.entries, &mut self.blocks, &mut self.skips].into_iter().for_each(Vec::clear);
        self.documents.clear();
    }

    /// Also gives the greatest frequency of each document.
    pub(super) fn finish(mut self) -> (Postings, Vec<f32>) {
        self.postings.terms.shrink_to_fit();
        self.postings.lists.shrink_to_fit();
        self.postings.dense.shrink_to_fit();
        (self.postings, self.frequency_maxima)
    }

    /// Writes all terms of several inverted indexes. `renumbered` gives a document of the one at an index its new
    /// number, or [`DROPPED`]. It must keep the order within each.
    pub(super) async fn merge(
        &mut self,
        sources: &[&Postings],
        renumbered: impl Fn(usize, u32) -> u32,
        pace: &mut Pace,
    ) {
        let head = |source: usize, term: u32| {
            let terms = &sources[source].terms;
            (term < terms.len()).then(|| Reverse((terms.get(term), source, term)))
        };
        let mut terms: BinaryHeap<_> = (0..sources.len()).filter_map(|source| head(source, 0)).collect();
        let mut readers: Vec<_> = sources.iter().map(|_| Reader::default()).collect();
        let mut documents = BinaryHeap::new();
        while let Some(&Reverse((text, ..))) = terms.peek() {
            while let Some(Reverse((_, source, term))) =
                terms.peek_mut().filter(|it| it.0.0 == text).map(PeekMut::pop)
            {
                terms.extend(head(source, term + 1));
                readers[source].open(sources[source], term);
                documents.extend(next_kept(&mut readers[source], source, 0, &renumbered));
                pace.spend(TERM_COST + text.len()).await;
            }
            self.begin_term(text);
            while let Some(mut first) = documents.peek_mut() {
                let Reverse((document, source, former)) = *first;
                let (reader, mut cost) = (&mut readers[source], 0);
                while let Some(&entry) = reader.entries.get(reader.at).filter(|it| it.document == former) {
                    self.add(Entry { document, ..entry }, reader.positions_of(reader.at));
                    (reader.at, cost) = (reader.at + 1, cost + ENTRY_COST + entry.count as usize);
                }
                match next_kept(reader, source, former + 1, &renumbered) {
                    Some(next) => *first = next,
                    None => _ = PeekMut::pop(first),
                }
                pace.spend(cost).await;
            }
            self.end_term(text);
        }
    }

    fn end_block(&mut self) {
        write_number(&mut self.blocks, std::mem::take(&mut self.entries_len));
        self.blocks.append(&mut self.entries);
        self.blocks.append(&mut self.positions);
        let Impact { frequency_max, length_min } = std::mem::replace(&mut self.impact, Impact::NONE);
        let skip =
            [self.last.document, self.blocks.len() as u32, frequency_max.to_bits(), length_min.to_bits()];
        self.skips.extend_from_slice(skip.map(u32::to_le_bytes).as_flattened());
        (self.last.document, self.last.field) = (self.last.document + 1, 0);
    }
}

/// The next document of a source that a merge keeps: its new number, the source, and its former number.
fn next_kept(
    reader: &mut Reader<'_>,
    source: usize,
    mut from: u32,
    renumbered: impl Fn(usize, u32) -> u32,
) -> Option<Reverse<(u32, usize, u32)>> {
    loop {
        let former = reader.seek(from)?;
        match renumbered(source, former) {
            DROPPED => from = former + 1,
            document => return Some(Reverse((document, source, former))),
        }
    }
}

#[inline]
pub(super) fn write_number(out: &mut Vec<u8>, mut number: u32) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[inline(always)]
fn read_number(bytes: &mut &[u8]) -> u32 {
    if let [byte @ ..0x80, ref rest @ ..] = **bytes {
        *bytes = rest;
        return byte.into();
    }
    let (mut number, mut shift) = (0, 0);
    while let Some(&byte) = bytes.split_off_first() {
        number |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            break;
        }
        shift += 7;
    }
    number
}

/// How many bytes the first so many numbers take.
#[inline]
fn bytes_of_numbers(bytes: &[u8], mut numbers: u32) -> usize {
    let mut len = 0;
    while numbers > 0 {
        numbers -= u32::from(bytes[len] < 0x80);
        len += 1;
    }
    len
}
