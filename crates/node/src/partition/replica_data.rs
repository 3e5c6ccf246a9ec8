//! A partition's store as replication sees it: the target of a follower's stream, and the source of syncs.
//!
//! A follower's journal gets all of the data in every sync, even one by comparison: the follower writes each
//! span from its own memory as soon as it is found equal. So the journal knows nothing of comparing. It sees
//! chunks with records in between, as in a full sync, and counts the data as incomplete until the end.
//!
//! Transaction records are not compared: a sync drops the follower's, and its last chunk has the primary's.

use crate::followers::backlog::Backlog;
use crate::memory::partition::data_meter::DataMeter;
use crate::partition::completions::Completions;
use crate::partition::unpersisted::Unpersisted;
use crate::partition::watched_keys::Watches;
use crate::partition::{Copying, Kept};
use effect::{Cause, Effect, RecordBuilder};
use replication::{Applier, ChunkSource, Span, SpanDigest};
use std::sync::atomic::Ordering::Relaxed;
use stdx::{Cursor, Epoch, Seq, Wall, planted};
use store::{PLACE_END, Partition, Receiver};

/// Target number of keys in a compared span; it may have a few more.
const SPAN_KEYS: usize = 16;
/// A span ends earlier once its keys and values take this many bytes.
const SPAN_BYTES: usize = 4 * 1024;
/// Most spans in one Compare, all of which are scanned under the partition's lock.
const QUESTION_SPANS_MAX: usize = 64;
/// A Compare ends earlier once its spans hold this many bytes.
const QUESTION_BYTES_MAX: usize = 256 * 1024;
/// Most keys that a follower scans for one answer, or removes for one chunk. Larger than a Compare, so that
/// one is answered in full where the data is similar.
const ANSWER_KEYS_MAX: usize = 2 * SPAN_KEYS * QUESTION_SPANS_MAX;

/// The data of a follower.
pub(crate) struct Copy<'a> {
    pub(crate) store: &'a mut Partition,
    pub(crate) now: Wall,
    pub(crate) born: Epoch,
    pub(crate) kept: Option<&'a Kept>,
    pub(crate) copying: &'a mut Option<Copying>,
    pub(crate) unpersisted: &'a mut Unpersisted,
    pub(crate) watches: &'a mut Watches,
    pub(crate) completions: &'a mut Completions,
    pub(crate) backlog: &'a mut Option<Box<Backlog>>,
}

impl Applier for Copy<'_> {
    fn order(&self) -> u64 {
        order(self.store)
    }

    fn moves_keys(&self, effects: &[u8]) -> bool {
        effect::has_swap(effects)
    }

    fn begin(&mut self, at: Seq, keep: bool) {
        if keep {
            self.store.clear_transactions();
        } else {
            self.store.clear();
        }
        *self.copying = None;
        self.watches.clear();
        *self.backlog = None;
        *self.completions = Completions::default();
        if let Some(Kept { journal, partition, .. }) = self.kept {
            journal.copy_begun(*partition, self.born, at);
        }
        self.unpersisted.start_over(self.kept, self.born);
    }

    fn record(&mut self, seq: Seq, effects: &[u8]) -> bool {
        let effects = match Backlog::sent_in(effects) {
            Some(backlog) => {
                *self.backlog = Some(backlog);
                &[]
            }
            None => self.watches.follow(seq, effects, self.store),
        };
        let Some((effects, completions)) = apply_until_completions(self.store, effects, self.now) else {
            tracing::error!(
                ?seq,
                "a record from the primary is corrupt: this copy is unusable until it is synced"
            );
            // The store has a part of the record, so a snapshot must not go on reading it.
            *self.copying = None;
            return false;
        };
        if let Some(backlog) = self.backlog.as_mut().filter(|_| !effects.is_empty()) {
            match self.store.cut() {
                // The primary has no backlog any more.
                0 => *self.backlog = None,
                _ => backlog.note(effects, self.store),
            }
        }
        if !completions.is_empty() {
            self.completions.follow(completions);
        }
        if let Some(Kept { journal, partition, .. }) = self.kept {
            journal.record(*partition, seq, &self.unpersisted.for_journal(self.store, effects));
        }
        if let Some(copying) = self.copying {
            copying.note(seq, self.store.cut(), effects);
        }
        true
    }

    fn compare(&mut self, from: u64, spans: &[SpanDigest], salt: u64) -> (u64, Vec<Span>) {
        let (mut differing, mut equal): (Vec<Span>, _) = (Vec::new(), RecordBuilder::new());
        let mut at = from;
        let mut keys_left = ANSWER_KEYS_MAX;
        for SpanDigest { to, digest } in spans {
            let here = self.store.hash_range(at, *to, keys_left, usize::MAX, salt);
            let is_cut = here.to < *to;
            if is_cut && at > from {
                break;
            }
            if !is_cut && here.digest == *digest && !here.has_large {
                if self.kept.is_some() {
                    self.store.snapshot_range(at, *to, &mut equal);
                }
            } else if let Some(last) = differing.last_mut().filter(|last| last.to == at) {
                last.to = here.to;
            } else {
                differing.push(Span { from: at, to: here.to });
            }
            at = here.to;
            keys_left = keys_left.saturating_sub(here.keys);
            if is_cut || keys_left == 0 {
                break;
            }
        }
        if let Some(Kept { journal, partition, .. }) = self.kept.filter(|_| !equal.bytes().is_empty()) {
            journal.copy_piece(*partition, &self.unpersisted.for_journal(self.store, equal.bytes()));
        }
        (at, differing)
    }

    fn chunk(&mut self, replaces: Option<Span>, effects: &[u8], is_last: bool) -> bool {
        if let Some(span) = replaces.filter(|_| !planted("forget-the-deleted")) {
            self.store.clear_range(span.from, span.to, self.now);
        }
        let applied = apply_all(self.store, effects, self.now);
        if !applied {
            tracing::error!("a chunk from the primary is corrupt: the sync starts again");
        }
        if let Some(Kept { journal, partition, .. }) = self.kept.filter(|_| applied) {
            journal.copy_piece(*partition, &self.unpersisted.for_journal(self.store, effects));
            if is_last {
                journal.copy_ended(*partition);
            }
        }
        applied
    }
}

/// Applies encoded effects; false if they are corrupt or cannot be applied.
pub(crate) fn apply_all(store: &mut Partition, effects: &[u8], now: Wall) -> bool {
    apply_until_completions(store, effects, now).is_some()
}

/// The same for what a primary has sent. Returns its effects, and the completion records behind them.
fn apply_until_completions<'e>(
    store: &mut Partition,
    effects: &'e [u8],
    now: Wall,
) -> Option<(&'e [u8], &'e [u8])> {
    for effect in effect::decode(effects) {
        let effect = effect.ok()?;
        if let Effect::Metadata { kind: effect::Metadata::Completions, record } = effect {
            let is_last = record.as_ptr_range().end == effects.as_ptr_range().end;
            return is_last
                .then(|| (&effects[..effects.len() - effect::Metadata::encoded_len(record)], record));
        }
        let hash = effect.key().map_or(0, |key| store.hash(key));
        if planted("invalidate-without-replicas") && effect.is_invalidation() {
            continue;
        }
        if planted("expire-at-the-replica")
            && effect.changes_keys()
            && store.peek(effect.db(), effect.key().unwrap_or_default(), hash, now).is_none()
        {
            let key = effect.key().unwrap_or_default();
            store.apply(&Effect::Remove { db: effect.db(), key, cause: Cause::Expired }, hash, now);
        }
        if !store.apply(&effect, hash, now) {
            return None;
        }
    }
    Some((effects, &[]))
}

/// The data of a primary.
pub(crate) struct Chunks<'a> {
    pub(crate) store: &'a Partition,
    meter: &'a DataMeter,
}

impl<'a> Chunks<'a> {
    pub(crate) fn of(store: &'a Partition, meter: &'a DataMeter) -> Chunks<'a> {
        Chunks { store, meter }
    }
}

impl ChunkSource for Chunks<'_> {
    fn chunk(&mut self, cursor: Cursor, to: u64) -> (Vec<u8>, Option<Cursor>) {
        let mut record = RecordBuilder::new();
        let receiver = if self.meter.knows_parts.load(Relaxed) { Receiver::Current } else { Receiver::V0_1 };
        let next = self.store.copy_piece_for(receiver, cursor, to, replication::CHUNK_BYTES, &mut record);
        if self.meter.copies_uses.load(Relaxed) {
            self.store.copy_uses_of_piece(cursor, next.map_or(to, |next| next.place), &mut record);
        }
        (record.take(), next)
    }

    fn leading_chunk(&mut self, cursor: Cursor) -> (Vec<u8>, Option<Cursor>) {
        let mut record = RecordBuilder::new();
        let next = self.store.copy_staged(cursor, replication::CHUNK_BYTES, &mut record);
        (record.take(), next)
    }

    fn append_unordered(&mut self, effects: &mut Vec<u8>) {
        let mut records = RecordBuilder::new();
        self.store.records().for_each(|effect| records.push(&effect));
        effects.extend_from_slice(records.bytes());
    }

    fn order(&self) -> u64 {
        order(self.store)
    }

    fn digests(&mut self, from: u64, salt: u64) -> Vec<(SpanDigest, u64)> {
        let mut spans = Vec::new();
        let mut at = from;
        let mut bytes = 0;
        while at < PLACE_END && spans.len() < QUESTION_SPANS_MAX && bytes < QUESTION_BYTES_MAX {
            let hash_range = self.store.hash_range(at, PLACE_END, SPAN_KEYS, SPAN_BYTES, salt);
            spans
                .push((SpanDigest { to: hash_range.to, digest: hash_range.digest }, hash_range.bytes as u64));
            at = hash_range.to;
            bytes += hash_range.bytes;
        }
        spans
    }
}

/// Identifies the key order; 0 without keys, so that an empty side gets a full sync.
fn order(store: &Partition) -> u64 {
    if store.is_empty() { 0 } else { store.order() }
}

#[cfg(test)]
mod tests;
