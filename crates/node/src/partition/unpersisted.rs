//! `PERSIST no`: keeps databases out of the journal and of snapshots, and brings them back in.
//!
//! Every record still goes to the journal, without the effects on those databases. The copy on disk is then
//! *partial*: it has the sequence number of the others but not their content, so replication never resumes
//! from it. See `docs/internals/design/0008-restarts.md`.

use crate::partition::{Kept, State};
use cluster::ClusterMap;
use effect::{Cause, Effect, RecordBuilder, TransactionRecord};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{DatabaseSet, Epoch, Mono, Wall};
use store::Partition;

/// Bytes of keys that a backfill logs under one lock.
const BACKFILL_BYTES: usize = 32 * 1024;

/// What the disk lacks of one partition.
#[derive(Default)]
pub(crate) struct Unpersisted {
    /// Whether `omitted` or `backfills` has anything.
    is_filtering: bool,
    /// The data in memory was restored from a partial copy.
    pub(crate) is_partial: bool,
    /// The databases of stores with `PERSIST no`.
    pub(crate) databases: DatabaseSet,
    /// Those that the journal does not get: also former ones, until their backfill begins.
    omitted: DatabaseSet,
    backfills: BTreeMap<u8, Backfill>,
    /// At a replica: the position that its last answer had to wait for, if the journal has got no effect since.
    answered_at: Option<u64>,
}

/// A database whose existing keys are being logged. The journal has each key whole or not at all.
#[derive(Default)]
struct Backfill {
    /// The keys before this position are logged.
    position: u64,
    /// Hashes of later keys that are logged because they were written.
    written: BTreeSet<u64>,
}

/// `effects` without those on these databases, also within prepare records.
pub(crate) fn without(databases: DatabaseSet, effects: &[u8]) -> Cow<'_, [u8]> {
    let stays =
        |it: Effect<'_>| !matches!(it, Effect::Transaction { .. }) && it.without(databases) == Some(it);
    let all = || effect::decode(effects).flatten();
    if databases.is_empty() || all().all(stays) {
        return Cow::Borrowed(effects);
    }
    let mut kept = RecordBuilder::new();
    for effect in all().filter_map(|effect| effect.without(databases)) {
        if let Effect::Transaction { id, record } = effect
            && let Ok(whole @ TransactionRecord { prepared: Some(inner), .. }) =
                TransactionRecord::decode(record)
        {
            let mut record = Vec::new();
            TransactionRecord { prepared: Some(&without(databases, inner)), ..whole }.encode(&mut record);
            kept.push(&Effect::Transaction { id, record: &record });
        } else {
            kept.push(&effect);
        }
    }
    Cow::Owned(kept.take())
}

impl Unpersisted {
    /// What the journal gets for effects that have been applied to `store`.
    #[inline]
    pub(crate) fn for_journal<'e>(&mut self, store: &Partition, effects: &'e [u8]) -> Cow<'e, [u8]> {
        if self.is_filtering { self.filter(store, effects) } else { Cow::Borrowed(effects) }
    }

    #[inline(never)]
    fn filter<'e>(&mut self, store: &Partition, effects: &'e [u8]) -> Cow<'e, [u8]> {
        let is_marker = effects.is_empty();
        for effect in effect::decode(effects).flatten() {
            // A database may get keys that the journal lacks.
            if let Effect::Swap { db, other } = effect
                && !self.omitted.contains(db)
                && (self.omitted.contains(other) || self.backfills.contains_key(&other))
            {
                self.backfills.insert(db, Backfill::default());
            }
        }
        let effects = without(self.omitted, effects);
        if is_marker || !effects.is_empty() {
            self.answered_at = None;
        }
        if self.backfills.is_empty() {
            return effects;
        }
        let mut record = RecordBuilder::new();
        record.extend(&effects);
        // A change of a key that the journal lacks is followed by the whole key.
        for (db, key) in effect::decode(&effects).flatten().filter_map(|it| Some((it.db(), it.key()?))) {
            if let Some(backfill) = self.backfills.get_mut(&db)
                && store.position_of(key) >= backfill.position
                && backfill.written.insert(store.hash(key))
            {
                record.push(&Effect::Remove { db, key, cause: Cause::Deleted });
                store.with_key(db, key, store.hash(key).into(), &mut |effect| record.push(&effect));
            }
        }
        Cow::Owned(record.take())
    }

    /// The partition starts over, empty or with a sync, and so does its journal.
    pub(super) fn start_over(&mut self, kept: Option<&Kept>, born: Epoch) {
        (self.is_partial, self.omitted) = (false, self.databases);
        self.backfills.clear();
        self.mark(kept.filter(|_| !self.databases.is_empty()), born);
    }

    /// Tells the journal whether its copy is partial.
    pub(super) fn mark(&mut self, kept: Option<&Kept>, born: Epoch) {
        self.answered_at = None;
        self.is_filtering = !self.omitted.is_empty() || !self.backfills.is_empty();
        if let Some(Kept { journal, partition, .. }) = kept {
            journal.set_partial(*partition, born, self.is_filtering || self.is_partial);
        }
    }

    /// Whether a snapshot that is taken now is partial.
    pub(crate) fn is_snapshot_partial(&self) -> bool {
        self.is_partial || !self.databases.is_empty()
    }

    /// Whether the journal lacks keys that it should have.
    pub(crate) fn needs_backfill(&self) -> bool {
        self.omitted != self.databases || !self.backfills.is_empty()
    }
}

impl State {
    /// Follows the `PERSIST` of a map's stores. `is_restored`: the data has just come from the disk.
    /// Returns whether files may hold keys that they should not.
    pub(crate) fn set_unpersisted(&mut self, map: &ClusterMap, is_restored: bool) -> bool {
        let stores = map.stores();
        // A dropped store has no rules any more, but keys for as long as its database is closed.
        let closed =
            map.closed_database().map(|it| it.db).filter(|db| self.unpersisted.databases.contains(*db));
        let databases: DatabaseSet =
            stores.iter().filter(|it| !it.rules.persist).map(|it| it.db).chain(closed).collect();
        if std::mem::replace(&mut self.unpersisted.databases, databases) == databases {
            return false;
        }
        // A snapshot starts this partition again, unless it has all of it.
        self.copying.take_if(|copying| copying.tail.is_none());
        let before = self.unpersisted.omitted;
        let mut flushes = RecordBuilder::new();
        for db in self.store.used_databases().filter(|db| databases.contains(*db) && !before.contains(*db)) {
            flushes.push(&Effect::Flush { db });
            if is_restored {
                self.store.apply(&Effect::Flush { db }, 0, Wall(0));
                self.unpersisted.is_partial = true;
            }
        }
        let kept = self.kept.as_ref().filter(|_| self.is_whole().is_some());
        // The keys of a dropped store are about to be deleted.
        let is_wanted = |db: &u8| kept.is_some() && stores.emptied_at(*db) <= self.store.stores_version();
        self.unpersisted.omitted = databases.iter().chain(before.iter().filter(is_wanted)).collect();
        self.unpersisted.backfills.retain(|db, _| !databases.contains(*db));
        self.unpersisted.mark(kept, self.born);
        if let Some(Kept { journal, partition, .. }) = kept.filter(|_| !flushes.is_empty()) {
            journal.amend(*partition, flushes.bytes());
        }
        self.backfill();
        !flushes.is_empty()
    }

    /// Logs some keys of stores that are persisted again; false if there are none, or during a sync.
    pub(crate) fn backfill(&mut self) -> bool {
        if !self.unpersisted.needs_backfill() || self.is_whole() != Some(true) {
            return false;
        }
        self.hide_branches();
        // The journal lacks the first parts of such a value.
        if self.store.has_staged() && self.unpersisted.omitted != self.unpersisted.databases {
            return false;
        }
        let Unpersisted { databases, omitted, backfills, .. } = &mut *self.unpersisted;
        let begun = std::mem::replace(omitted, *databases).iter().filter(|db| !databases.contains(*db));
        backfills.extend(begun.map(|db| (db, Backfill::default())));
        let mut keys = RecordBuilder::new();
        backfills.retain(|db, backfill| {
            let next = self.store.copy_database(*db, backfill.position, BACKFILL_BYTES, &mut keys);
            next.inspect(|next| backfill.position = *next).is_some()
        });
        if let Some(Kept { journal, partition, .. }) = self.kept.as_ref().filter(|_| !keys.is_empty()) {
            journal.amend(*partition, keys.bytes());
        }
        if backfills.is_empty() {
            self.unpersisted.mark(self.kept.as_ref(), self.born);
        }
        true
    }

    /// How far the journal must be durable before this replica answers; `None` if answers never wait for it.
    #[inline]
    pub(crate) fn position_to_confirm(&mut self) -> Option<u64> {
        let journal = &self.kept.as_ref().filter(|kept| kept.journal.confirms())?.journal;
        let position = self.unpersisted.answered_at.unwrap_or_else(|| journal.position());
        self.unpersisted.answered_at =
            (self.unpersisted.is_filtering && self.is_whole() == Some(true)).then_some(position);
        Some(position)
    }

    /// Notes that the restored data lacks some databases.
    pub(crate) fn restored_partially(&mut self) {
        self.unpersisted.is_partial = true;
    }

    /// Makes partial data the partition's, at a new primary without peers yet. It logs a record that its
    /// backlog does not keep, so that no node which still has the lost keys can resume.
    pub(super) fn adopt_partial_copy(&mut self, now: Mono) {
        if self.unpersisted.is_partial && self.primary().is_some() {
            self.log(now);
            self.unpersisted.is_partial = false;
            self.unpersisted.mark(self.kept.as_ref(), self.born);
        }
    }
}
