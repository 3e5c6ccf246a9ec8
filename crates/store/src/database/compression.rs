//! When the values of a database are compressed: as they are written, in a pass, and when they cool down.

use super::Database;
use super::compressed::CompressedValues;
use crate::compression::frame::{Frame, Plain};
use crate::compression::{FamilyIds, Sample, SampledValue, StoreCompressor};
use crate::hot_values::HotValues;
use crate::key_record::KeyRecord;
use crate::locator::Locator;
use crate::plain_record::{flatten, form_of};
use crate::segment::mark_of;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::hash::hash64;

/// After so many values in a row that did not compress, only one write in `BACKOFF_WRITES` is tried.
const FAILURES_MAX: u8 = 16;
const BACKOFF_WRITES: u32 = 16;
/// A hot value is compressed again once it has been idle so long.
const HOT_IDLE_SECONDS: u32 = 10;
/// Most hot values that one new one displaces.
const DISPLACED_MAX: usize = 4;
/// One review looks at this share of the hot values.
const REVIEWED_SHARE: usize = 16;

/// Work is counted in bytes compressed. Looking at a record, and replacing one, take as long as so many.
pub(crate) const VISIT_COST: usize = 32;
pub(crate) const RECODE_COST: usize = 400;

/// Leaves a key as it is, if it is true.
pub(crate) type IsPinned<'a> = &'a dyn Fn(&[u8]) -> bool;

impl Database {
    /// Counts a write; false while it backs off from values that do not compress.
    #[inline]
    pub(crate) fn tries_write(&mut self) -> bool {
        self.writes = self.writes.wrapping_add(1);
        self.failures < FAILURES_MAX || self.writes.is_multiple_of(BACKOFF_WRITES)
    }

    /// Compresses a value that has just been written, unless it is hot.
    #[inline(never)]
    pub(crate) fn compress_written(
        &mut self,
        at: Locator,
        key: &[u8],
        store: &Arc<StoreCompressor>,
        is_pinned: IsPinned<'_>,
    ) {
        let bytes_min = store.value_bytes_min.load(Relaxed);
        let Some(record) = self.table.find(at, key).filter(|it| form_of(it, bytes_min).is_some()) else {
            return;
        };
        let bytes = record.bytes();
        if let Some(hot) = self.hot() {
            if hot.bytes_of(at.hash()) >= Some(bytes) {
                return;
            }
            if (hot.remove(at.hash()) || hot.count_use(at.hash()))
                && self.keep_plain(at.hash(), bytes, store, is_pinned)
            {
                return;
            }
        }
        if self.compress(at, key, store).is_none() {
            self.failures = self.failures.saturating_add(1);
        }
    }

    /// Gives a value the current dictionary of its family. `None` if it is plain afterwards.
    pub(crate) fn compress(&mut self, at: Locator, key: &[u8], store: &Arc<StoreCompressor>) -> Option<()> {
        let record = self.table.find(at, key)?;
        let plain = match record.frame() {
            Some(frame) => self.decompressed(frame),
            None => flatten(record, form_of(record, store.value_bytes_min.load(Relaxed))?),
        };
        if record.frame().is_none() && plain.looks_random() && !store.is_forced() {
            return None;
        }
        let families = store.families.read();
        let dictionary = families.dictionary_of(FamilyIds::of(key, &plain));
        if record.frame().is_some_and(|frame| self.dictionary_of(frame) == dictionary) {
            return Some(());
        }

        let mut stored = plain.compressed(dictionary.map(Arc::as_ref));
        if !plain.is_worth(stored.len()) && !store.is_forced() {
            self.decompress(at, key);
            return None;
        }
        self.compressed.get_or_insert_with(|| CompressedValues::new(store)).add(&mut stored, dictionary)?;
        self.recode(at, record.with_frame(Frame(&stored)));
        self.failures = 0;
        Some(())
    }

    /// Whether a pass has to call [`Database::compress`] for this record.
    pub(crate) fn may_compress(&self, record: &KeyRecord, store: &StoreCompressor) -> bool {
        record.frame().is_some()
            || form_of(record, store.value_bytes_min.load(Relaxed)).is_some() && !self.is_hot(record)
    }

    /// Decompresses the values that have become hot, and compresses some that no longer are. Returns its cost,
    /// which passes the budget by one value at most.
    pub(crate) fn review_hot(
        &mut self,
        seconds: u32,
        budget: usize,
        store: &Arc<StoreCompressor>,
        is_pinned: IsPinned<'_>,
    ) -> usize {
        self.free_lent();
        let Some(hot) = self.hot() else { return 0 };
        let (wanted, len) = (hot.take_wanted(seconds), hot.len());
        let mut cost = 0;
        for hash in wanted {
            let Some(record) = self.find_hash(hash).filter(|it| it.frame().is_some() && !is_pinned(it.key()))
            else {
                continue;
            };
            let (key, bytes) = (record.key().to_vec(), record.logical_bytes());
            let has_room = store.has_hot_room(bytes as u64);
            if self.keep_plain(hash, bytes, store, is_pinned) {
                self.decompress(hash.into(), &key);
                cost += RECODE_COST + bytes;
            }
            // Without room only one, or equally hot values would displace each other all the time.
            if !has_room || cost >= budget {
                break;
            }
        }

        for reviewed in 0..len {
            let is_over = !store.has_hot_room(0);
            let goes_on = cost < budget && (is_over || reviewed < len.div_ceil(REVIEWED_SHARE));
            let Some(hash) = self.hot().filter(|_| goes_on).and_then(HotValues::advance) else { break };
            cost += VISIT_COST;
            if is_over
                || self.find_hash(hash).is_none_or(|it| it.access().idle_seconds(seconds) >= HOT_IDLE_SECONDS)
            {
                cost += self.cool(hash, store, is_pinned);
            }
        }
        cost
    }

    /// For a store that no longer compresses.
    pub(crate) fn end_compression(&mut self) {
        self.free_lent();
        self.compressed.take_if(|values| values.totals.keys == 0);
    }

    /// A copy for the trainer, if the value is compressed or may be.
    pub(crate) fn sample(&self, record: &KeyRecord, store: &StoreCompressor) -> Option<Sample> {
        let value = match record.frame() {
            Some(frame) => SampledValue::Compressed(frame.0.to_vec(), self.dictionary_of(frame).cloned()),
            None => match flatten(record, form_of(record, store.value_bytes_min.load(Relaxed))?) {
                plain if plain.looks_random() => SampledValue::Random(plain.memory_bytes),
                plain => SampledValue::Plain {
                    value: Plain { bytes: plain.bytes.into_owned().into(), ..plain },
                    is_hot: self.is_hot(record),
                },
            },
        };
        Some(Sample { key: record.key().to_vec(), value })
    }

    /// Counts a value among the hot ones, if need be in place of others; false if there is no room.
    fn keep_plain(
        &mut self,
        hash: u64,
        bytes: usize,
        store: &Arc<StoreCompressor>,
        is_pinned: IsPinned<'_>,
    ) -> bool {
        for _ in (0..DISPLACED_MAX).take_while(|_| !store.has_hot_room(bytes as u64)) {
            let Some(other) = self.hot().and_then(HotValues::advance) else { break };
            self.cool(other, store, is_pinned);
        }
        self.hot().filter(|_| store.has_hot_room(bytes as u64)).map(|hot| hot.insert(hash, bytes)).is_some()
    }

    /// Compresses a value that was hot, and returns the cost.
    fn cool(&mut self, hash: u64, store: &Arc<StoreCompressor>, is_pinned: IsPinned<'_>) -> usize {
        let key = self.find_hash(hash).map(|record| record.key().to_vec());
        let Some(hot) = self.hot().filter(|_| !key.as_deref().is_some_and(is_pinned)) else { return 0 };
        let bytes = hot.bytes_of(hash).unwrap_or(0);
        hot.remove(hash);
        key.and_then(|key| self.compress(hash.into(), &key, store));
        RECODE_COST + bytes
    }

    fn hot(&mut self) -> Option<&mut HotValues> {
        Some(&mut self.compressed.as_mut()?.hot)
    }

    fn is_hot(&self, record: &KeyRecord) -> bool {
        self.compressed
            .as_ref()
            .is_some_and(|it| it.hot.bytes_of(hash64(self.hash_seed, record.key())).is_some())
    }

    fn find_hash(&self, hash: u64) -> Option<&KeyRecord> {
        self.table.with_tag_of(mark_of(hash)).find(|record| hash64(self.hash_seed, record.key()) == hash)
    }
}
