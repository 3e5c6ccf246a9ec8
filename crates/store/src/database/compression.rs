//! When the values of a database are compressed: in a pass, after they were written, and when they cool down.

use super::Database;
use super::compressed::CompressedValues;
use crate::compression::dictionary::Dictionary;
use crate::compression::frame::{Form, Frame, Plain};
use crate::compression::{
    Codec, Families, LONG_BYTES, Reuse, Sample, SampledValue, StoreCompressor, ValueId, Writes,
};
use crate::hot_values::HotValues;
use crate::key_record::KeyRecord;
use crate::locator::Locator;
use crate::plain_record::{flatten, form_of, is_former_form};
use crate::segment::mark_of;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::PartitionId;
use stdx::hash::hash64;

/// After so many values in a row that did not compress, only one write in `BACKOFF_WRITES` is tried.
const FAILURES_MAX: u8 = 16;
const BACKOFF_WRITES: u8 = 16;
/// The values in the queue of those that were written in part take this share of their database.
const QUEUED_SHARE: u64 = 64;
/// A hot value is compressed again once it has been idle so long; the second, if others wait for its room.
const HOT_IDLE_SECONDS: u32 = 10;
const CONTENDED_IDLE_SECONDS: u32 = 2;
/// One review looks at this share of the hot values.
const REVIEWED_SHARE: usize = 16;
/// The start of a long value tells the trainer how well it compresses.
const PROBED_BYTES: usize = 8 * 1024;

/// Work is counted in bytes compressed. Looking at a record, and replacing one, take as long as so many.
pub(crate) const VISIT_COST: usize = 32;
pub(crate) const RECODE_COST: usize = 400;

/// What a database needs to change the form of its values.
pub(crate) struct Recoder<'a> {
    pub(crate) store: &'a Arc<StoreCompressor>,
    pub(crate) families: &'a Families,
    pub(crate) partition: PartitionId,
    /// Leaves a key as it is, if it is true.
    pub(crate) is_pinned: &'a dyn Fn(&[u8]) -> bool,
}

impl Recoder<'_> {
    /// The form of a plain value that may be compressed.
    pub(crate) fn form_of(&self, record: &KeyRecord) -> Option<Form> {
        let form = form_of(record, self.store.value_bytes_min.load(Relaxed))?;
        (!self.store.is_upgrading.load(Relaxed) || is_former_form(record, form)).then_some(form)
    }

    fn is_worth(&self, plain: &Plain<'_>, stored_len: usize) -> bool {
        plain.is_worth(stored_len) || self.store.is_forced()
    }
}

/// A write, as far as compression is concerned.
#[derive(Clone, Copy)]
pub(crate) struct Written<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) at: Locator,
    pub(crate) is_part: bool,
    /// The node is above its limit.
    pub(crate) is_urgent: bool,
}

impl Database {
    /// False while it backs off from values that do not compress.
    #[inline]
    pub(crate) fn tries_write(&mut self) -> bool {
        if self.failures < FAILURES_MAX {
            return true;
        }
        self.failures = FAILURES_MAX + (self.failures + 1) % BACKOFF_WRITES;
        self.failures == FAILURES_MAX
    }

    /// Keeps a value plain that has just been written if it is hot, and otherwise queues or compresses it.
    #[inline(never)]
    pub(crate) fn place_written(&mut self, written: Written<'_>, recoder: &Recoder<'_>) {
        let Written { key, at, is_part, is_urgent } = written;
        let Some(record) = self.table.find(at, key).filter(|it| recoder.form_of(it).is_some()) else {
            return;
        };
        let (hash, bytes, queued_bytes_max) =
            (at.hash(), record.logical_bytes(), self.data_bytes() / QUEUED_SHARE);
        let values = self.values_mut(recoder);
        let reuse = if is_part { values.reuse_of_part(bytes) } else { Reuse::Whole };
        let is_hot = match values.hot.get(hash) {
            Some((_, counted)) if bytes <= counted => true,
            Some((before, _)) => values.hot.insert(hash, if is_part { reuse } else { before }, bytes),
            None => !is_urgent && values.hot.count_use(hash, reuse) && values.hot.insert(hash, reuse, bytes),
        };
        if is_hot {
            return;
        }
        if is_urgent {
            return self.compress(at, key, recoder);
        }
        // A value that is built in steps is written again soon. Any other is compressed while it is in the CPU's cache,
        // and its plain block serves the next write: queued blocks leave holes that small values break up.
        if !is_part || recoder.store.writes() != Writes::Queued {
            self.cool(hash, recoder);
            return;
        }

        let queue = values.queue.get_or_insert_default();
        queue.values.push_back((hash, bytes as u32));
        queue.bytes += bytes as u64;
        while let Some(queue) = self.compressed.as_mut().and_then(|it| it.queue.as_mut())
            && queue.bytes > queued_bytes_max
            && let Some((oldest, bytes)) = queue.values.pop_front()
        {
            queue.bytes -= u64::from(bytes);
            self.cool(oldest, recoder);
        }
    }

    /// Compresses a plain value that is not hot, or leaves a long one to the node. Returns the cost.
    pub(crate) fn cool(&mut self, hash: u64, recoder: &Recoder<'_>) -> usize {
        let Some(record) = self.find_cold(hash, recoder) else { return VISIT_COST };
        let bytes = record.logical_bytes();
        let Some(plain) = flattened(record, recoder) else {
            self.count_failure();
            return RECODE_COST;
        };
        if plain.bytes.len() > LONG_BYTES {
            let id = ValueId { partition: recoder.partition, db: recoder.store.db, hash };
            recoder.store.pending.push_long(id, bytes as u64);
        } else {
            let new = compressed(record, &plain, recoder.store.codec(), recoder);
            self.take_compressed(hash.into(), new, recoder);
        }
        RECODE_COST + bytes
    }

    /// The record with this hash, if it is plain, neither hot nor pinned, and may be compressed.
    pub(crate) fn find_cold(&self, hash: u64, recoder: &Recoder<'_>) -> Option<&KeyRecord> {
        self.find_hash(hash).filter(|record| {
            recoder.form_of(record).is_some() && !self.is_hot(hash) && !(recoder.is_pinned)(record.key())
        })
    }

    /// Compresses a plain value now, whatever its length.
    fn compress(&mut self, at: Locator, key: &[u8], recoder: &Recoder<'_>) {
        let Some(record) = self.table.find(at, key).filter(|_| !(recoder.is_pinned)(key)) else { return };
        let new = flattened(record, recoder)
            .and_then(|plain| compressed(record, &plain, recoder.store.codec(), recoder));
        self.take_compressed(at, new, recoder);
    }

    /// Gives a compressed value the current dictionary of its family, and the current codec if that makes it smaller.
    pub(crate) fn update(&mut self, at: Locator, key: &[u8], recoder: &Recoder<'_>) {
        let Some((record, frame)) = self.table.find(at, key).and_then(|it| Some((it, it.frame()?))) else {
            return;
        };
        let plain = self.decompressed(frame);
        let dictionary = recoder.families.dictionary_for(key, &plain);
        let codec = frame.codec().min(recoder.store.codec());
        if frame.codec() != codec || self.dictionary_of(frame) != dictionary {
            match compressed(record, &plain, codec, recoder) {
                None => self.decompress(at, key),
                new => self.take_compressed(at, new, recoder),
            }
        }
    }

    /// Stores what [`compressed`] has made.
    pub(crate) fn take_compressed(
        &mut self,
        at: Locator,
        new: Option<Compressed<'_>>,
        recoder: &Recoder<'_>,
    ) {
        let Some((mut record, dictionary)) = new else { return self.count_failure() };
        if self.values_mut(recoder).add(record.stored_mut(), dictionary).is_some() {
            self.recode(at, record);
            self.failures = 0;
        }
    }

    /// Decompresses a value that readers have found hot, if there is room for it.
    pub(crate) fn make_plain(&mut self, hash: u64, reuse: Reuse, recoder: &Recoder<'_>) {
        let found = self.find_hash(hash).filter(|it| it.frame().is_some() && !(recoder.is_pinned)(it.key()));
        let Some((key, bytes)) = found.map(|record| (record.key().to_vec(), record.logical_bytes())) else {
            return;
        };
        if self.values_mut(recoder).hot.insert(hash, reuse, bytes) {
            self.decompress(hash.into(), &key);
        }
    }

    /// Compresses some of the hot values that are idle, or have no room any more. Returns its cost, which passes the
    /// budget by one value at most.
    pub(crate) fn review_hot(&mut self, seconds: u32, budget: usize, recoder: &Recoder<'_>) -> usize {
        /// Others wait for room once less than this share is free.
        const CONTENDED_SHARE: u64 = 8;
        let (store, len) = (recoder.store, self.hot().map_or(0, |hot| hot.len()));
        let mut cost = 0;
        for reviewed in 0..len {
            let is_any_over = Reuse::ALL.iter().any(|reuse| !store.has_hot_room(*reuse, 0));
            let goes_on = cost < budget && (is_any_over || reviewed < len.div_ceil(REVIEWED_SHARE));
            let Some((hash, reuse)) = self.hot().filter(|_| goes_on).and_then(HotValues::advance) else {
                break;
            };
            let idle_max = match store.has_hot_room(reuse, store.hot_bytes(reuse) / CONTENDED_SHARE) {
                true => HOT_IDLE_SECONDS,
                false if store.has_hot_room(reuse, 0) => CONTENDED_IDLE_SECONDS,
                false => 0,
            };
            cost += VISIT_COST;
            let stays = |it: &KeyRecord| {
                it.access().idle_seconds(seconds) < idle_max || (recoder.is_pinned)(it.key())
            };
            if !self.find_hash(hash).is_some_and(stays) {
                self.values_mut(recoder).hot.remove(hash);
                cost += self.cool(hash, recoder);
            }
        }
        cost
    }

    /// Counts its hot values for the store that it now belongs to. Compressed values keep their dictionaries.
    pub(crate) fn change_store(&mut self, recoder: &Recoder<'_>) {
        if let Some(hot) = self.hot() {
            *hot = HotValues::new(recoder.store, recoder.partition);
        }
    }

    /// Frees the plain copies, and all else once the table has no compressed, hot or queued value.
    pub(crate) fn tidy_compression(&mut self) {
        self.free_lent(None);
        let is_empty = self.table.len() == 0;
        self.compressed.take_if(|it| {
            it.queue.take_if(|queue| queue.values.is_empty());
            is_empty || it.totals.keys == 0 && it.hot.len() == 0 && it.queue.is_none()
        });
    }

    /// Frees what only a store that compresses needs. Values that were hot or queued stay plain.
    pub(crate) fn end_compression(&mut self) {
        self.free_lent(None);
        self.compressed.take_if(|values| values.totals.keys == 0);
    }

    /// A copy for the trainer, if the value is compressed or may be.
    pub(crate) fn sample(&self, record: &KeyRecord, recoder: &Recoder<'_>) -> Option<Sample> {
        let sized = |held_bytes, least_bytes| SampledValue::Sized { held_bytes, least_bytes };
        let is_hot = || self.is_hot(hash64(self.hash_seed, record.key()));
        let value = match record.frame() {
            Some(frame) if frame.plain_bytes() > LONG_BYTES => sized(frame.0.len(), frame.0.len()),
            Some(frame) => SampledValue::Compressed(frame.0.to_vec(), self.dictionary_of(frame).cloned()),
            None => {
                let plain = flatten(record, recoder.form_of(record)?);
                let bytes = plain.summary.memory_bytes;
                if plain.looks_random() || plain.bytes.len() > LONG_BYTES && is_hot() {
                    sized(bytes, bytes)
                } else if plain.bytes.len() > LONG_BYTES {
                    let probe = Plain::of_string(&plain.bytes[..PROBED_BYTES]);
                    let len = probe.compressed(recoder.store.codec(), None).len();
                    sized(bytes, if probe.is_worth(len) { bytes * len / PROBED_BYTES } else { bytes })
                } else {
                    SampledValue::Plain { value: plain.into_owned(), is_hot: is_hot() }
                }
            }
        };
        Some(Sample { key: record.key().to_vec(), value })
    }

    pub(crate) fn is_hot(&self, hash: u64) -> bool {
        self.compressed.as_ref().is_some_and(|it| it.hot.get(hash).is_some())
    }

    fn count_failure(&mut self) {
        self.failures += u8::from(self.failures < FAILURES_MAX);
    }

    fn values_mut(&mut self, recoder: &Recoder<'_>) -> &mut CompressedValues {
        let values =
            self.compressed.get_or_insert_with(|| CompressedValues::new(recoder.store, recoder.partition));
        values.hot.allow_for(self.table.len());
        values
    }

    fn hot(&mut self) -> Option<&mut HotValues> {
        Some(&mut self.compressed.as_mut()?.hot)
    }

    fn find_hash(&self, hash: u64) -> Option<&KeyRecord> {
        self.table.with_tag_of(mark_of(hash)).find(|record| hash64(self.hash_seed, record.key()) == hash)
    }
}

/// A record with a compressed value that is in no table yet, and its dictionary.
pub(crate) type Compressed<'a> = (KeyRecord, Option<&'a Arc<Dictionary>>);

/// A record like this one with that value compressed, if that is worth it.
fn compressed<'a>(
    record: &KeyRecord,
    plain: &Plain<'_>,
    codec: Codec,
    recoder: &Recoder<'a>,
) -> Option<Compressed<'a>> {
    let dictionary = recoder.families.dictionary_for(record.key(), plain);
    let stored = plain.compressed(codec, dictionary.map(Arc::as_ref));
    recoder.is_worth(plain, stored.len()).then(|| (record.with_frame(Frame(&stored)), dictionary))
}

/// A plain value as one run of bytes, unless trying to compress that would be in vain.
fn flattened<'r>(record: &'r KeyRecord, recoder: &Recoder<'_>) -> Option<Plain<'r>> {
    Some(flatten(record, recoder.form_of(record)?))
        .filter(|it| !it.looks_random() || recoder.store.is_forced())
}
