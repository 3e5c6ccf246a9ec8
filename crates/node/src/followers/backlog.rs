//! A partition's recent changes, for followers outside the cluster (`docs/internals/design/0032-followers.md`).
//!
//! Every copy derives it from the records, so it outlasts a failover. The primary sends it to a new replica.

use crate::followers::wire::feed::{Entry, split_words};
use crate::partition::State;
use effect::{Effect, Metadata, RecordBuilder, TransactionRecord};
use smallvec::SmallVec;
use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use stdx::prefetch::prefetch_address;
use stdx::{Mono, planted};
use store::Partition;

/// A new replica gets at most the latest so many bytes, since writes wait behind them.
const SENT_BYTES_MAX: usize = 32 * 1024 * 1024;
/// A longer buffer is not kept for the next record.
const SCRATCH_BYTES_MAX: usize = 256;
/// So many entries behind the last one found are tried before a bisection.
const NEAR_ENTRIES: usize = 4;
/// The plain writes of a cut get the room that those of the cut before have taken, up to this.
const RESERVED_BYTES_MAX: usize = 16 * 1024;
/// The cache lines behind a write that the next one is likely to fill.
const PREFETCHED_OFFSETS: [usize; 2] = [64, 128];

pub(crate) struct Backlog {
    /// It has all changes behind this cut.
    pub(crate) after: u64,
    /// A JSON document is sent whole at each change, for a Redis.
    whole_json: bool,
    /// Rather than grow beyond this, it starts again.
    pub(crate) bytes_max: usize,
    entries: VecDeque<Entry<Vec<u8>>>,
    /// The entry behind those. Most writes are appended to it, and reach it here without a cache miss.
    last: Option<Entry<Vec<u8>>>,
    /// The cuts of the prepare records that have no outcome yet.
    prepared: BTreeMap<[u8; 16], u64>,
    bytes: usize,
    /// The most cuts from the prepare record of an entry to its commit.
    longest_commit: u64,
    scratch: RecordBuilder,
    /// The index of the entry that was last searched for. The next pull begins at or just behind it.
    last_found: Cell<usize>,
}

fn bytes_of(entry: &Entry<Vec<u8>>) -> usize {
    size_of_val(entry) + entry.effects.capacity()
}

impl Backlog {
    fn new(after: u64, whole_json: bool, bytes_max: usize) -> Box<Backlog> {
        let (entries, prepared, scratch) = Default::default();
        Box::new(Backlog {
            after,
            whole_json,
            bytes_max,
            entries,
            last: None,
            prepared,
            bytes: 0,
            longest_commit: 0,
            scratch,
            last_found: Cell::new(0),
        })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes a record that `store` has just applied.
    #[inline(never)]
    pub(crate) fn note(&mut self, record: &[u8], store: &Partition) {
        let (cut, mut effects) = (store.cut(), effect::decode(record));
        // A string is exported as it is logged.
        while effects.skip_set_string().is_some() {}
        if effects.rest().is_empty()
            && record.len() <= self.bytes_max
            && let Some(last) = self
                .last
                .as_mut()
                .filter(|last| (last.prepared_in, last.cut, last.participants) == (cut, cut, 0))
        {
            self.bytes -= last.effects.capacity();
            last.effects.extend_from_slice(record);
            self.bytes += last.effects.capacity();
            // The processor does not see that hundreds of partitions each write in sequence.
            for offset in PREFETCHED_OFFSETS {
                prefetch_address(last.effects.as_ptr_range().end.wrapping_add(offset));
            }
        } else {
            self.export(record, store);
        }
    }

    #[inline(never)]
    fn export(&mut self, record: &[u8], store: &Partition) {
        let cut = store.cut();
        let mut effects: SmallVec<Effect<'_>, 4> = effect::decode(record).flatten().collect();
        let mut entry = Entry { cut, prepared_in: cut, ..Entry::<()>::default() };
        let mut out = std::mem::take(&mut self.scratch);
        for effect in &effects {
            match *effect {
                Effect::Metadata { kind: Metadata::StoresVersion, .. } => out.push(effect),
                Effect::Transaction { id, record } => {
                    self.note_transaction(id, record, &mut entry);
                }
                _ => {}
            }
        }
        if record.len() > self.bytes_max
            || store.export(&mut effects, self.whole_json, self.bytes_max, &mut out).is_none()
        {
            self.trim(cut);
            self.after = self.after.max(cut);
        } else if !out.is_empty() || entry.participants > 0 {
            self.push(entry.with(out.bytes()));
        }
        if out.bytes().len() <= SCRATCH_BYTES_MAX {
            out.clear();
            self.scratch = out;
        }
    }

    fn note_transaction(&mut self, id: [u8; 16], record: &[u8], entry: &mut Entry<()>) {
        match TransactionRecord::decode(record) {
            Ok(TransactionRecord { prepared: Some(_), .. }) => {
                _ = self.prepared.entry(id).or_insert(entry.cut);
            }
            outcome => {
                if let (Some(prepared_in), Ok(outcome)) = (self.prepared.remove(&id), outcome)
                    && !planted("feed-a-transaction-in-pieces")
                {
                    *entry = Entry {
                        prepared_in,
                        participants: outcome.participants.len() as u64,
                        transaction: id,
                        ..*entry
                    };
                }
            }
        }
    }

    fn push(&mut self, entry: Entry<&[u8]>) {
        let others = if self.last.is_none() { 0 } else { self.longest_commit };
        self.longest_commit = others.max(entry.cut.saturating_sub(entry.prepared_in));
        if let Some(last) = self.last.as_mut().filter(|last| last.with(()) == entry.with(())) {
            self.bytes -= bytes_of(last);
            last.effects.extend_from_slice(entry.effects);
        } else {
            let previous = self.last.as_ref().filter(|it| it.cut + 1 == entry.cut && entry.participants == 0);
            let expected = previous.map_or(0, |it| it.effects.len().min(RESERVED_BYTES_MAX));
            let mut effects = Vec::with_capacity(expected.max(entry.effects.len()));
            effects.extend_from_slice(entry.effects);
            self.entries.extend(self.last.replace(entry.with(effects)));
        }
        self.bytes += self.last.as_ref().map_or(0, bytes_of);
    }

    /// Drops what was logged up to this cut.
    pub(crate) fn trim(&mut self, through: u64) {
        while self.entries.front().or(self.last.as_ref()).is_some_and(|first| first.cut <= through)
            && let Some(entry) = self.entries.pop_front().or_else(|| self.last.take())
        {
            self.bytes -= bytes_of(&entry);
            self.after = self.after.max(entry.cut);
            self.last_found.update(|it| it.saturating_sub(1));
        }
        if self.entries.capacity() > 4 * self.entries.len() {
            self.entries.shrink_to(2 * self.entries.len());
        }
    }

    /// The last cut in which no open transaction was prepared.
    pub(crate) fn decided_cut(&self) -> u64 {
        self.prepared.values().min().map_or(u64::MAX, |cut| cut - 1)
    }

    /// What was logged behind this cut.
    pub(crate) fn entries_after(&self, cut: u64) -> impl Iterator<Item = Entry<&[u8]>> {
        let entries = &self.entries;
        let is_first = |at: &usize| {
            (*at == 0 || entries[at - 1].cut <= cut) && entries.get(*at).is_none_or(|it| it.cut > cut)
        };
        // A bisection of a long backlog misses the cache at every step.
        let near = (self.last_found.get()..=entries.len()).take(NEAR_ENTRIES).find(is_first);
        self.last_found.set(near.unwrap_or_else(|| entries.partition_point(|it| it.cut <= cut)));
        let last = self.last.as_ref().filter(|it| it.cut > cut);
        entries.range(self.last_found.get()..).chain(last).map(|it| it.with(&it.effects[..]))
    }

    /// Those that were logged, or prepared, up to `through`.
    pub(crate) fn entries_between(&self, after: u64, through: u64) -> impl Iterator<Item = Entry<&[u8]>> {
        let last = through + self.longest_commit;
        self.entries_after(after)
            .take_while(move |it| it.cut <= last)
            .filter(move |it| it.prepared_in <= through)
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = 0;
        let left_out = self.entries.iter().chain(&self.last).rev().find(|entry| {
            bytes += entry.effects.len();
            bytes > SENT_BYTES_MAX
        });
        let after = left_out.map_or(self.after, |entry| entry.cut);
        let mut out = [after, self.whole_json.into(), self.bytes_max as u64].map(u64::to_le_bytes).concat();
        self.entries_after(after).for_each(|entry| entry.encode(&mut out));
        for (&transaction, &prepared_in) in &self.prepared {
            Entry { prepared_in, transaction, ..Entry::default() }.encode(&mut out);
        }
        out
    }

    /// At a replica: the backlog that a record brings, if it does.
    #[inline]
    pub(crate) fn sent_in(effects: &[u8]) -> Option<Box<Backlog>> {
        Metadata::Backlog.may_begin(effects).then(|| Backlog::decode(effects))?
    }

    /// Three numbers come first, then the entries, and open transactions with cut 0.
    #[cold]
    fn decode(effects: &[u8]) -> Option<Box<Backlog>> {
        let Ok(Effect::Metadata { kind: Metadata::Backlog, record }) = effect::decode(effects).next()? else {
            return None;
        };
        let ([after, whole_json, bytes_max], entries) = split_words(record)?;
        let mut backlog = Backlog::new(after, whole_json > 0, bytes_max as usize);
        for entry in Entry::decode_all(entries)? {
            match entry.cut {
                0 => _ = backlog.prepared.insert(entry.transaction, entry.prepared_in),
                _ => backlog.push(entry),
            }
        }
        Some(backlog)
    }
}

impl State {
    /// At a primary: has all copies keep the changes behind this cut.
    pub(crate) fn begin_backlog(&mut self, cut: u64, whole_json: bool, bytes_max: usize, now: Mono) {
        if self.primary().is_none() || self.backlog.as_ref().is_some_and(|it| it.whole_json || !whole_json) {
            return;
        }
        let backlog = self.backlog.get_or_insert_with(|| Backlog::new(cut, whole_json, bytes_max));
        backlog.whole_json = whole_json;
        // A transaction that has only read here may still write elsewhere.
        for branch in self.branches.open.iter().filter(|it| it.is_prepared) {
            backlog.prepared.entry(branch.id.to_bytes()).or_insert(cut);
        }
        self.log_backlog(now);
    }

    pub(crate) fn log_backlog(&mut self, now: Mono) {
        let Some(backlog) = &self.backlog else { return };
        let mut record = Vec::new();
        Metadata::Backlog.write(&mut record, &backlog.encode());
        self.log_with(Some(&record), now);
    }
}
