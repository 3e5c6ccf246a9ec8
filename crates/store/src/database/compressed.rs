//! The compressed values of a database: their dictionaries, and how they are read.
//!
//! A record names its dictionary by a number that only its database knows. So it can be read only while it
//! is in the table, or as a [`SavedValue`].

use super::Database;
use crate::compression::dictionary::Dictionary;
use crate::compression::frame::{Frame, Plain};
use crate::compression::{CompressedTotals, Reuse, StoreCompressor};
use crate::hot_values::HotValues;
use crate::key_record::KeyRecord;
use crate::locator::Locator;
use crate::plain_record::rebuilt;
use elsa::FrozenVec;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::sync::Arc;
use stdx::PartitionId;
use stdx::hash::hash64;

/// A shorter value is decompressed in about the time of any command on it.
const PART_BYTES_MIN: usize = 2 * 1024;
/// A larger plain copy is freed after the reader's turn. A smaller one may stay until its partition is read again.
const KEPT_COPY_BYTES_MAX: usize = 1024;
/// So many dictionaries with their counts fill a cache line. A shorter list would share it with that of another partition.
const LINE_DICTIONARIES: usize = 4;

/// What a database has from its first compressed, queued or hot value on.
// Workers change those of different partitions at once, so two must not share a cache line.
#[repr(align(64))]
pub(super) struct CompressedValues {
    /// By number, with the count of its values. `None` is compression without a dictionary.
    dictionaries: SmallVec<(Option<Arc<Dictionary>>, u64), 1>,
    pub(super) totals: CompressedTotals,
    pub(super) hot: HotValues,
    pub(super) queue: Option<Box<WrittenValues>>,
    is_forced: bool,
    /// Plain copies of the collections that readers have borrowed.
    lent: FrozenVec<Box<KeyRecord>>,
}

/// The values of which a part was written last.
#[derive(Default)]
pub(super) struct WrittenValues {
    /// By hash and size, the oldest first.
    pub(super) values: VecDeque<(u64, u32)>,
    pub(super) bytes: u64,
}

impl std::fmt::Debug for CompressedValues {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.totals.fmt(out)
    }
}

impl CompressedValues {
    pub(super) fn new(store: &Arc<StoreCompressor>, partition: PartitionId) -> Box<CompressedValues> {
        Box::new(CompressedValues {
            dictionaries: SmallVec::new(),
            totals: CompressedTotals::default(),
            hot: HotValues::new(store, partition),
            queue: None,
            is_forced: store.is_forced(),
            lent: FrozenVec::new(),
        })
    }

    /// What the use of a part of so large a value counts as. Tests want their values compressed all the same.
    pub(super) fn reuse_of_part(&self, bytes: usize) -> Reuse {
        if bytes >= PART_BYTES_MIN && !self.is_forced && !stdx::planted("keep-parts-compressed") {
            Reuse::Part
        } else {
            Reuse::Whole
        }
    }

    /// Counts a new value, and writes the number of its dictionary into it. `None` if no number is free.
    pub(super) fn add(&mut self, stored: &mut [u8], dictionary: Option<&Arc<Dictionary>>) -> Option<()> {
        let all = &mut self.dictionaries;
        let known = all.iter().position(|(other, _)| other.as_ref() == dictionary);
        let number = known.or_else(|| all.iter().position(|(_, values)| *values == 0)).unwrap_or(all.len());
        stored[0] = u8::try_from(number).ok()?;
        if known.is_none() {
            if number == all.capacity() && !all.spilled() {
                all.grow(LINE_DICTIONARIES);
            }
            all.resize(all.len().max(number + 1), (None, 0));
            all[number].0 = dictionary.cloned();
        }
        all[number].1 += 1;
        self.totals += Frame(stored).totals();
        Some(())
    }

    /// Call before a record, compressed or not, loses its value.
    #[inline(never)]
    pub(super) fn remove(&mut self, record: &KeyRecord) {
        let Some(frame) = record.frame() else { return };
        self.lent.as_mut().clear();
        self.totals -= frame.totals();
        let (dictionary, values) = &mut self.dictionaries[frame.dictionary()];
        *values -= 1;
        if *values == 0 {
            *dictionary = None;
        }
    }
}

/// A copy of a compressed value for an undo log, which would be several times as large if it were plain.
#[derive(Debug)]
pub(crate) struct SavedValue(KeyRecord, Option<Arc<Dictionary>>);

impl SavedValue {
    pub(crate) fn into_plain(self, hash_seed: u64) -> KeyRecord {
        rebuilt(&self.0, &Frame(self.0.stored()).decompressed(self.1.as_deref()), hash_seed)
    }
}

impl Database {
    pub(crate) fn compressed_totals(&self) -> CompressedTotals {
        self.compressed.as_ref().map(|values| values.totals).unwrap_or_default()
    }

    pub(crate) fn dictionary_of(&self, frame: Frame<'_>) -> Option<&Arc<Dictionary>> {
        self.values().dictionaries[frame.dictionary()].0.as_ref()
    }

    pub(super) fn decompressed(&self, frame: Frame<'_>) -> Plain<'static> {
        frame.decompressed(self.dictionary_of(frame).map(Arc::as_ref))
    }

    /// A plain copy without attributes, if the record is compressed.
    #[inline]
    pub(crate) fn plain_copy(&self, record: &KeyRecord) -> Option<KeyRecord> {
        Some(rebuilt(record, &self.decompressed(record.frame()?), self.hash_seed))
    }

    /// The record, or a plain copy that is kept until [`Database::free_lent`].
    pub(crate) fn lend_plain<'a>(&'a self, record: &'a KeyRecord) -> &'a KeyRecord {
        let Some(frame) = record.frame() else { return record };
        let CompressedValues { lent, hot, .. } = self.values();
        lent.last().filter(|last| last.has_key(record.key())).unwrap_or_else(|| {
            if record.logical_bytes() > KEPT_COPY_BYTES_MAX || !lent.is_empty() {
                hot.note_copy();
            }
            lent.push_get(Box::new(rebuilt(record, &self.decompressed(frame), self.hash_seed)))
        })
    }

    /// Frees the plain copies, unless there is only one of this key: a script may read it again and again.
    #[inline]
    pub(crate) fn free_lent(&mut self, but: Option<&[u8]>) {
        if let Some(values) = &mut self.compressed
            && let lent = values.lent.as_mut()
            && !matches!((&lent[..], but), ([only], Some(key)) if only.has_key(key))
        {
            lent.clear();
        }
    }

    /// Notes that a client reads this compressed value.
    pub(crate) fn count_read(&self, record: &KeyRecord, is_whole: bool) {
        let (values, bytes) = (self.values(), record.logical_bytes());
        let reuse = if is_whole { Reuse::Whole } else { values.reuse_of_part(bytes) };
        values.hot.count_read(hash64(self.hash_seed, record.key()), reuse, bytes);
    }

    /// `None` if the record is plain.
    #[inline]
    pub(crate) fn save_compressed(&self, record: &KeyRecord) -> Option<SavedValue> {
        let frame = record.frame()?;
        Some(SavedValue(record.with_frame(frame), self.dictionary_of(frame).cloned()))
    }

    /// Makes a key's value plain, as every change within it needs.
    #[inline]
    pub(crate) fn decompress(&mut self, at: Locator, key: &[u8]) {
        if self.compressed.is_some() {
            self.decompress_if_needed(at, key);
        }
    }

    #[inline(never)]
    fn decompress_if_needed(&mut self, at: Locator, key: &[u8]) {
        if let Some(plain) = self.table.find(at, key).and_then(|record| self.plain_copy(record)) {
            self.recode(at, plain);
        }
    }

    /// Replaces a record by one with the same content.
    pub(super) fn recode(&mut self, at: Locator, new: KeyRecord) {
        let record = self.table.find_mut(at, new.key()).expect("it was made from that record");
        let former = record.rebuild(new);
        self.record_bytes = self.record_bytes - former.bytes() + record.bytes();
        self.uncount(&former);
    }

    /// Call for a record that has left the table.
    #[inline]
    pub(super) fn uncount(&mut self, record: &KeyRecord) {
        if let Some(values) = &mut self.compressed {
            values.remove(record);
        }
    }

    fn values(&self) -> &CompressedValues {
        self.compressed.as_ref().expect("it has a compressed value")
    }
}
