//! The keys of one partition that clients watch, each with a version: a record after which it has not changed.
//!
//! WATCH gets the version as its token, and EXEC runs if the key still has it. A key that is not in the table
//! counts as changed, so losing an entry may abort a transaction but never lets one through.
//!
//! The primary tells its replicas in the log which keys it adds and drops. They derive later versions from the
//! same records as it does, so a watch outlives a change of primary. These records never reach the disk.
//!
//! The primary is not told when a watch ends. Workers renew their clients' watches every second
//! (`worker::session::watch`), and a sweep drops those that are not renewed.

use crate::partition::{ALL_KEYS, State};
use commands::context::Touched;
use effect::{Effect, INVALIDATED, Metadata, RecordBuilder};
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, DefaultHasher};
use stdx::{Epoch, Mono, Seq, Wall, planted};
use store::Partition;

const CHANGE_BYTES: usize = 26;
const RECORD_CHANGES_MAX: usize = 1_024;
/// Sweeps, one a second, that a key outlives without a renewal. That covers a late worker, a broken link and
/// an EXEC that waits; a crowded table keeps less, to bound its memory.
const IDLE_SWEEPS_MAX: u8 = 60;
const CROWDED_IDLE_SWEEPS_MAX: u8 = 10;
/// A table with more keys than this is crowded.
const CROWDED_KEYS: usize = 512;

/// Database and hash of a key.
pub(crate) type Place = (u8, u64);

/// What WATCH remembers of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct WatchToken {
    pub(crate) version: Seq,
    /// A key expires, or is invalidated, without a record that names it.
    pub(crate) exists: bool,
}

impl WatchToken {
    /// A token that no key matches.
    pub(crate) const CHANGED: WatchToken =
        WatchToken { version: Seq { epoch: Epoch(0), counter: u64::MAX }, exists: true };
}

struct Entry {
    /// What the last WATCH got, with the version of any later change.
    token: WatchToken,
    idle_sweeps: u8,
}

/// A change of the table, as replicas get it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Clear,
    Drop(Place),
    Set(Place, WatchToken),
}

/// The table of one copy of a partition.
#[derive(Default)]
pub(crate) struct Watches {
    /// Its order is the same in every run, so that the simulator can repeat the records made from it.
    keys: HashMap<Place, Entry, BuildHasherDefault<DefaultHasher>>,
    /// WATCH has been used here at a feature level at which replicas keep the table and workers renew it.
    is_replicated: bool,
}

impl Change {
    fn encode(self, out: &mut Vec<u8>) {
        let (code, (db, hash), version) = match self {
            Change::Clear => (0, (0, 0), Seq::default()),
            Change::Drop(place) => (1, place, Seq::default()),
            Change::Set(place, token) => (2 + u8::from(token.exists), place, token.version),
        };
        out.extend_from_slice(&[code, db]);
        out.extend([hash, version.epoch.0, version.counter].into_iter().flat_map(u64::to_le_bytes));
    }

    fn decode([code, db, words @ ..]: &[u8; CHANGE_BYTES]) -> Change {
        let [hash, epoch, counter] = std::array::from_fn(|at| u64::from_le_bytes(words.as_chunks().0[at]));
        let version = Seq { epoch: Epoch(epoch), counter };
        match code {
            1 => Change::Drop((*db, hash)),
            2 | 3 => Change::Set((*db, hash), WatchToken { version, exists: *code == 3 }),
            // Clearing is safe whatever an unknown change means.
            _ => Change::Clear,
        }
    }
}

impl Watches {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Forgets all keys, because this copy no longer follows the records that change them.
    pub(crate) fn clear(&mut self) {
        self.keys = HashMap::default();
    }

    /// Keeps a key that a client still watches.
    pub(crate) fn renew(&mut self, place: Place) {
        if let Some(entry) = self.keys.get_mut(&place) {
            entry.idle_sweeps = 0;
        }
    }

    /// Notes what the record `seq` has changed.
    pub(crate) fn note(&mut self, touched: &[Touched], seq: Seq) {
        for &Touched { place: (db, hash), .. } in touched.iter().filter(|touched| touched.ends_watches) {
            if let Some(entry) = self.keys.get_mut(&(db, hash)) {
                entry.token.version = seq;
            }
            if hash == ALL_KEYS {
                // As in Redis, a flush does not change a key that is missing.
                let flushed =
                    self.keys.iter_mut().filter(|(place, entry)| place.0 == db && entry.token.exists);
                flushed.for_each(|(_, entry)| entry.token.version = seq);
            }
        }
    }

    /// At a replica: takes a record of the primary, and returns the effects that are for the store.
    #[inline]
    pub(crate) fn follow<'e>(&mut self, seq: Seq, effects: &'e [u8], store: &Partition) -> &'e [u8] {
        if Metadata::WatchedKeys.may_begin(effects) && self.take_changes(effects) {
            return &[];
        }
        if !self.is_empty() {
            self.note_effects(seq, effects, store);
        }
        effects
    }

    /// False if the record is not about the table after all.
    #[cold]
    fn take_changes(&mut self, effects: &[u8]) -> bool {
        let Some(Ok(Effect::Metadata { kind: Metadata::WatchedKeys, record })) =
            effect::decode(effects).next()
        else {
            return false;
        };
        self.is_replicated = true;
        record.as_chunks().0.iter().for_each(|bytes| self.apply(Change::decode(bytes)));
        self.shrink();
        true
    }

    #[inline(never)]
    fn note_effects(&mut self, seq: Seq, effects: &[u8], store: &Partition) {
        let mut effects = effect::decode(effects).flatten().peekable();
        while let Some(effect) = effects.next() {
            // This pair begins the stale window of a key that has expired, which is no change.
            let hides = |it: &Effect<'_>| matches!(it, Effect::ExpireAt { at: Some(INVALIDATED), .. });
            if matches!(effect, Effect::SetAttributes { .. }) && effects.next_if(hides).is_some() {
                continue;
            }
            self.note(&[Touched::by(&effect, effect.key().map_or(ALL_KEYS, |key| store.hash(key)))], seq);
        }
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Clear => self.clear(),
            Change::Drop(place) => _ = self.keys.remove(&place),
            Change::Set(place, token) => _ = self.keys.insert(place, Entry { token, idle_sweeps: 0 }),
        }
    }

    /// Frees the room of a table that has become much smaller.
    fn shrink(&mut self) {
        if self.keys.len() < self.keys.capacity() / 4 || self.is_empty() {
            self.keys.shrink_to_fit();
        }
    }

    /// Drops the keys that have not been renewed for too long.
    fn sweep(&mut self) -> Vec<Change> {
        let idle_sweeps_max = match (self.keys.len() > CROWDED_KEYS, self.is_replicated) {
            (true, _) => CROWDED_IDLE_SWEEPS_MAX,
            (false, true) => IDLE_SWEEPS_MAX,
            // Nodes of an earlier release do not renew their watches.
            (false, false) => u8::MAX,
        };
        let mut dropped = Vec::new();
        self.keys.retain(|place, entry| {
            entry.idle_sweeps = entry.idle_sweeps.saturating_add(1);
            let is_over = entry.idle_sweeps > idle_sweeps_max;
            dropped.extend(is_over.then_some(Change::Drop(*place)));
            !is_over
        });
        self.shrink();
        dropped
    }
}

impl State {
    /// Has replicas keep the table from now on; the feature level must allow it.
    pub(crate) fn replicate_watches(&mut self) {
        self.watches.is_replicated = true;
    }

    /// At the primary: starts to watch a key, and returns the token to check at EXEC. It may log a record.
    pub(crate) fn watch(&mut self, db: u8, key: &[u8], now: Mono, wall: Wall) -> WatchToken {
        let place = (db, self.store.hash(key));
        let known = self.watches.keys.get(&place).map(|entry| entry.token);
        let token = WatchToken {
            version: known.map_or_else(|| self.last(), |known| known.version),
            exists: self.store.peek(db, key, place.1, wall).is_some(),
        };
        self.watches.apply(Change::Set(place, token));
        if known != Some(token) {
            self.log_watches(&[Change::Set(place, token)], now);
        }
        token
    }

    /// Whether a watched key is untouched since its token was given.
    pub(crate) fn unchanged(&self, db: u8, key: &[u8], token: &WatchToken, now: Wall) -> bool {
        if token.version.epoch != self.primary_epoch && planted("forget-what-was-watched") {
            return true;
        }
        let hash = self.store.hash(key);
        let version = self.watches.keys.get(&(db, hash)).map(|entry| entry.token.version);
        // The table may lack the key, if its record was lost with a former primary or is not replicated yet.
        // Without any record since the version, nothing has changed either.
        (version == Some(token.version) || self.last() == token.version)
            && self.store.peek(db, key, hash, now).is_some() == token.exists
    }

    /// At the primary: drops the watches that no client renews. It may log a record.
    pub(crate) fn sweep_watches(&mut self, now: Mono) {
        // A partition that is being handed over logs nothing more.
        if !self.watches.is_empty() && !self.is_handing_over && self.primary().is_some() {
            let dropped = self.watches.sweep();
            self.log_watches(&dropped, now);
        }
    }

    /// At the primary: logs the whole table, which a sync does not copy.
    pub(super) fn log_all_watches(&mut self, now: Mono) {
        if self.watches.is_empty() {
            return;
        }
        let all = self.watches.keys.iter().map(|(place, entry)| Change::Set(*place, entry.token));
        let changes: Vec<Change> = [Change::Clear].into_iter().chain(all).collect();
        self.log_watches(&changes, now);
    }

    fn log_watches(&mut self, changes: &[Change], now: Mono) {
        if !self.watches.is_replicated || !self.primary().is_some_and(|primary| primary.has_peers()) {
            return;
        }
        assert!(self.record.is_empty(), "replicas would not get the pending effects");
        for some in changes.chunks(RECORD_CHANGES_MAX) {
            let mut encoded = Vec::new();
            let mut record = RecordBuilder::new();
            some.iter().for_each(|change| change.encode(&mut encoded));
            record.push(&Effect::Metadata { kind: Metadata::WatchedKeys, record: &encoded });
            self.log_with(Some(record.bytes()), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: WatchToken = WatchToken { version: Seq { epoch: Epoch(2), counter: 7 }, exists: true };

    #[test]
    fn changes_are_read_as_they_were_written() {
        let missing = WatchToken { exists: false, ..TOKEN };
        for change in
            [Change::Clear, Change::Drop((3, 9)), Change::Set((255, 1), TOKEN), Change::Set((0, 0), missing)]
        {
            let mut bytes = Vec::new();
            change.encode(&mut bytes);
            assert_eq!(Change::decode(bytes[..].try_into().expect("the size of a change")), change);
        }
    }

    #[test]
    fn only_renewed_keys_stay() {
        let mut watches = Watches { is_replicated: true, ..Watches::default() };
        (0..=CROWDED_KEYS as u64).for_each(|hash| watches.apply(Change::Set((0, hash), TOKEN)));
        for _ in 0..CROWDED_IDLE_SWEEPS_MAX {
            assert_eq!(watches.sweep(), []);
            watches.renew((0, 1));
        }
        assert_eq!(watches.sweep().len(), CROWDED_KEYS);
        let later: Vec<Change> = (0..IDLE_SWEEPS_MAX).flat_map(|_| watches.sweep()).collect();
        assert_eq!(later, [Change::Drop((0, 1))]);
        assert!(watches.is_empty());
    }
}
