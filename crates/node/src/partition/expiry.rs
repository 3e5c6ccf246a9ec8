//! Expiry in one partition: effects remove what has expired, in the background or when a command meets it.

use crate::base::{Counter, Stats};
use crate::partition::State;
use crate::transaction::partition::branch::Branch;
use commands::context::Touched;
use commands::events::Event;
use effect::{Attributes, Cause, Effect, Elements, INVALIDATED, Kind};
use stdx::{Mono, Wall};
use store::{DueFields, Hidden, Swept};

/// A sweep undoes open transactions, which then apply their effects again. It waits for larger ones to end.
const REDONE_BYTES_MAX: usize = 64 * 1024;

/// The time of a removal, and where it is counted and announced.
pub(crate) struct Removal<'a> {
    pub(crate) wall: Wall,
    pub(crate) stats: &'a Stats,
    pub(crate) events: Option<&'a mut Vec<Event>>,
}

impl State {
    /// Removes at most `budget` hidden keys or marks them stale, as one record. Returns how many.
    pub(crate) fn expire(
        &mut self,
        wall: Wall,
        now: Mono,
        budget: usize,
        stats: &Stats,
        events: Option<&mut Vec<Event>>,
    ) -> usize {
        let removed = self.remove_due_keys(budget, &mut Removal { wall, stats, events });
        self.conclude(now);
        removed
    }

    /// As [`State::expire`], but leaves the effects pending, as a command does.
    pub(crate) fn remove_due_keys(&mut self, budget: usize, removal: &mut Removal<'_>) -> usize {
        let mut due: Vec<(u8, Vec<u8>, u64)> = Vec::new();
        self.store.expired(removal.wall, budget, &mut |db, key, hash| due.push((db, key.to_vec(), hash)));
        due.retain(|(db, _, hash)| !self.branches.locks.is_locked(*db, *hash));
        for (db, key, hash) in &due {
            self.remove_hidden(*db, key, *hash, removal);
        }
        due.len()
    }

    /// Removes a key that has expired, or else up to `budget` of its fields that have. Leaves the effects pending.
    pub(crate) fn remove_due(&mut self, db: u8, key: &[u8], budget: usize, removal: &mut Removal<'_>) {
        if !self.remove_hidden(db, key, self.store.hash(key), removal)
            && let Some(due) = self.store.expired_fields_of(db, key, removal.wall, budget)
        {
            self.remove_fields(&due, removal.wall, removal.events.as_deref_mut());
        }
    }

    /// Removes a key or marks it stale; false if it is not hidden.
    fn remove_hidden(&mut self, db: u8, key: &[u8], hash: u64, removal: &mut Removal<'_>) -> bool {
        let wall = removal.wall;
        let Some(Hidden { cause, stale_until }) = self.store.hidden(db, key, hash, wall) else {
            return false;
        };
        if let Some(at) = self.store.due_since(db, key, hash, wall) {
            self.branches.history.note_expired(hash, at, wall);
        }
        match stale_until {
            Some(until) => self.mark_stale(db, key, hash, until, wall),
            None => self.apply_to_hidden(&Effect::Remove { db, key, cause }, hash, wall),
        }
        let is_expired = cause == Cause::Expired || stale_until.is_some();
        removal.stats.add_in(db, Counter::Expired, u64::from(is_expired));
        if let Some(events) = &mut removal.events {
            events.push(if is_expired { Event::expired(db, key) } else { Event::invalidated(db, key) });
        }
        true
    }

    /// Makes an expired key due again at the end of its stale window. Tracking clients hear of it now.
    fn mark_stale(&mut self, db: u8, key: &[u8], hash: u64, until: Wall, wall: Wall) {
        let entry = self.store.peek_stale(db, key, hash, wall);
        let former = entry.and_then(|entry| self.store.attributes(db, entry)).unwrap_or_default();
        let attributes = Attributes { stale_ms: until.0, ..former.borrowed() };
        self.apply_to_hidden(&Effect::SetAttributes { db, key, attributes }, hash, wall);
        self.apply_to_hidden(&Effect::ExpireAt { db, key, at: Some(INVALIDATED) }, hash, wall);
    }

    /// Changes a key that is missing for commands before and after, so that WATCH sees no change.
    fn apply_to_hidden(&mut self, effect: &Effect<'_>, hash: u64, wall: Wall) {
        self.apply_removal(effect, hash, wall);
        self.touched.push(Touched { ends_watches: false, ..Touched::by(effect, hash) });
    }

    fn apply_removal(&mut self, effect: &Effect<'_>, hash: u64, wall: Wall) {
        self.store.apply(effect, hash, wall);
        // A transaction needs its effects to apply them again.
        if self.is_logged() || self.store.is_recording() {
            self.record.push(effect);
        }
    }

    /// Turns about `budget` invalidated keys into expired ones, in any role: see [`store::Partition::sweep`].
    pub(crate) fn sweep(&mut self, budget: usize, may_search: bool, wall: Wall) -> Swept {
        self.store.expire_probes(wall);
        let open_bytes = || self.branches.open.iter().map(Branch::effects_len).sum::<usize>();
        if !self.store.has_invalidations() || open_bytes() > REDONE_BYTES_MAX {
            return Swept::default();
        }
        self.hide_branches();
        let swept = self.store.sweep(budget, may_search, wall);
        self.count_data();
        swept
    }

    /// Once the last key has gone, frees the tables and buffers that were kept for reuse.
    pub(crate) fn shrink_if_empty(&mut self) {
        if self.touched.capacity() > 0 && self.branches.open.is_empty() && self.store.is_empty() {
            self.touched.shrink_to_fit();
            self.store.free_empty_tables();
            self.count_data();
        }
    }

    /// As [`State::expire`], for hash fields. A hash is removed with its last field.
    pub(crate) fn expire_fields(
        &mut self,
        wall: Wall,
        now: Mono,
        budget: usize,
        mut events: Option<&mut Vec<Event>>,
    ) -> usize {
        let mut due = self.store.expired_fields(wall, budget);
        due.retain(|due| !self.branches.locks.is_locked(due.db, due.hash));
        due.iter().for_each(|due| self.remove_fields(due, wall, events.as_deref_mut()));
        self.conclude(now);
        due.iter().map(|due| due.fields.len()).sum()
    }

    fn remove_fields(&mut self, due: &DueFields, wall: Wall, events: Option<&mut Vec<Event>>) {
        let DueFields { db, ref key, hash, ref fields, is_all } = *due;
        let argv: Vec<&[u8]> = fields.iter().map(Vec::as_slice).collect();
        let effect = if is_all {
            Effect::Remove { db, key, cause: Cause::Expired }
        } else {
            Effect::DropElements { db, key, kind: Kind::Hash, elements: Elements::words(&argv) }
        };
        self.apply_removal(&effect, hash, wall);
        self.touched.push(Touched::by(&effect, hash));
        // No field of them has expired later than this.
        self.branches.history.note_expired(hash, wall, wall);
        if let Some(events) = events {
            Event::fields_expired(db, key, fields, is_all, events);
        }
    }
}
