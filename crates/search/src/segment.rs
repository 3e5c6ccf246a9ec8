//! A segment: some documents, in arrays that never change. Queries share segments without a lock.
//!
//! Its documents are numbered in the order of their keys. Results are ordered by key where nothing else decides, so a
//! query can stop at the first document that is too late.

mod bits;
mod build;
mod columns;
mod inverter;
mod merge;
mod postings;
mod strings;

pub(crate) use self::bits::{Bits, WINDOW_DOCUMENTS, Window};
pub(crate) use self::build::{Batch, build};
pub(crate) use self::columns::{FieldData, NO_TEXT, Numbers, Texts};
pub(crate) use self::merge::{Merged, merge};
pub(crate) use self::postings::{Impact, Postings, Reader};
pub(crate) use self::strings::Strings;

use parking_lot::Mutex;
use std::sync::{Arc, LazyLock};
use stdx::PartitionId;

/// What a segment knows of a document beside its fields.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Record {
    /// Changes with any indexed value.
    pub(crate) digest: u64,
    /// The number of its key in the index, which stays when the key is written or its segment merged.
    pub(crate) slot: u32,
    /// Its words, in all text fields.
    pub(crate) words: u32,
    /// The segment's memory is counted for its documents in proportion to this.
    pub(crate) size: u32,
    pub(crate) vector_bytes: u32,
    /// What its scores are multiplied by.
    pub(crate) score: f32,
    pub(crate) partition: PartitionId,
    /// A value does not fit its field, so no query finds it.
    pub(crate) has_failed: bool,
}

/// The documents of some partitions that could be indexed.
#[derive(Debug)]
struct Selection {
    partitions: Box<[bool]>,
    documents: Arc<Bits>,
}

#[derive(Debug, Default)]
pub(crate) struct Segment {
    pub(crate) keys: Strings,
    pub(crate) records: Vec<Record>,
    /// By document: its words, each with the weight of its field, and likewise its most frequent word.
    pub(crate) lengths: Vec<f32>,
    pub(crate) frequency_maxima: Vec<f32>,
    /// The words of all text fields.
    pub(crate) words: Postings,
    /// `None` for a field that no document has.
    fields: Vec<Option<Box<FieldData>>>,
    /// Over all records: the sum of the sizes, and the greatest score.
    pub(crate) size: u64,
    pub(crate) score_max: f32,
    /// Whether any has a lower one.
    pub(crate) has_scores: bool,
    pub(crate) memory_bytes: usize,
    /// That of the last query. A node is asked for the same partitions until the cluster map changes.
    selection: Mutex<Option<Selection>>,
}

impl Segment {
    #[inline]
    pub(crate) fn len(&self) -> u32 {
        self.keys.len()
    }

    #[inline]
    pub(crate) fn field(&self, at: usize) -> &FieldData {
        static EMPTY: LazyLock<FieldData> = LazyLock::new(FieldData::default);
        self.fields[at].as_deref().unwrap_or_else(|| &EMPTY)
    }

    /// The documents that a query on these partitions may find, unless they have been removed.
    pub(crate) fn in_partitions(&self, partitions: &[bool]) -> Arc<Bits> {
        let mut selection = self.selection.lock();
        selection.take_if(|it| *it.partitions != *partitions);
        let select = || {
            let is_selected = |it: &Record| !it.has_failed && partitions[usize::from(it.partition.0)];
            let documents = (0..).zip(&self.records).filter(|(_, it)| is_selected(it)).map(|(at, _)| at);
            Selection { partitions: partitions.into(), documents: Arc::new(documents.collect()) }
        };
        Arc::clone(&selection.get_or_insert_with(select).documents)
    }

    fn push(&mut self, key: &[u8], record: Record, length: f32) {
        self.keys.push(key);
        self.records.push(record);
        self.lengths.push(length);
        (self.size, self.score_max) = (self.size + u64::from(record.size), self.score_max.max(record.score));
    }

    /// Once it has all its parts.
    fn seal(mut self) -> Segment {
        self.has_scores = self.records.iter().any(|it| it.score < self.score_max);
        self.keys.shrink_to_fit();
        self.records.shrink_to_fit();
        self.lengths.shrink_to_fit();
        self.memory_bytes = size_of::<Segment>()
            + self.keys.memory_bytes()
            + size_of_val(&self.records[..])
            + 2 * size_of_val(&self.lengths[..])
            + self.words.memory_bytes()
            + size_of_val(&self.fields[..])
            + self.fields.iter().flatten().map(|it| it.memory_bytes()).sum::<usize>();
        self
    }
}
