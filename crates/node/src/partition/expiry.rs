//! Active expiry in one partition: expired keys are removed by effects, as one record.

use crate::base::{Counter, Stats};
use crate::partition::State;
use crate::partition::branch::Branch;
use commands::context::Touched;
use commands::events::Event;
use effect::{Attributes, Cause, Effect, Elements, INVALIDATED, Kind};
use stdx::{Mono, Wall};
use store::{DueFields, Hidden, Swept};

/// A sweep undoes open transactions, which then apply their effects again. It waits for larger ones to end.
const REDONE_BYTES_MAX: usize = 64 * 1024;

impl State {
    /// Removes at most `budget` hidden keys or marks them stale, as one record. Returns how many.
    pub(crate) fn expire(
        &mut self,
        wall: Wall,
        now: Mono,
        budget: usize,
        stats: &Stats,
        mut events: Option<&mut Vec<Event>>,
    ) -> usize {
        let mut due: Vec<(u8, Vec<u8>, u64)> = Vec::new();
        self.store.expired(wall, budget, &mut |db, key, hash| due.push((db, key.to_vec(), hash)));
        due.retain(|(_, _, hash)| !self.branches.locks.is_locked(*hash));
        for (db, key, hash) in &due {
            let Some(Hidden { cause, stale_until }) = self.store.hidden(*db, key, *hash, wall) else {
                continue;
            };
            match stale_until {
                Some(until) => self.mark_stale((*db, key, *hash), until, wall),
                None => self.apply_to_hidden(&Effect::Remove { db: *db, key, cause }, *hash, wall),
            }
            let is_expired = cause == Cause::Expired || stale_until.is_some();
            stats.add_in(*db, Counter::Expired, u64::from(is_expired));
            if let Some(events) = &mut events {
                events.push(if is_expired { Event::expired(*db, key) } else { Event::invalidated(*db, key) });
            }
        }
        self.conclude(now);
        due.len()
    }

    /// Makes an expired key due again at the end of its stale window. Tracking clients hear of it now.
    fn mark_stale(&mut self, (db, key, hash): (u8, &[u8], u64), until: Wall, wall: Wall) {
        let entry = self.store.peek_stale(db, key, hash, wall);
        let former = entry.and_then(|entry| self.store.attributes(db, entry)).unwrap_or_default();
        let attributes = Attributes { stale_ms: until.0, ..former.borrowed() };
        self.apply_to_hidden(&Effect::SetAttributes { db, key, attributes }, hash, wall);
        self.apply_to_hidden(&Effect::ExpireAt { db, key, at: Some(INVALIDATED) }, hash, wall);
    }

    /// Changes a key that is missing for commands before and after, so that WATCH sees no change.
    fn apply_to_hidden(&mut self, effect: &Effect<'_>, hash: u64, wall: Wall) {
        self.store.apply(effect, hash, wall);
        if self.is_logged() {
            self.record.push(effect);
        }
        self.touched.push(Touched { ends_watches: false, ..Touched::by(effect, hash) });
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
        events: Option<&mut Vec<Event>>,
    ) -> usize {
        let mut due = self.store.expired_fields(wall, budget);
        due.retain(|due| !self.branches.locks.is_locked(due.hash));
        if due.is_empty() {
            return 0;
        }
        let log = self.is_logged();
        for DueFields { db, key, hash, fields, is_all } in &due {
            let argv: Vec<&[u8]> = fields.iter().map(Vec::as_slice).collect();
            let (db, kind) = (*db, Kind::Hash);
            let effect = if *is_all {
                Effect::Remove { db, key, cause: Cause::Expired }
            } else {
                Effect::DropElements { db, key, kind, elements: Elements::words(&argv) }
            };
            self.store.apply(&effect, *hash, wall);
            if log {
                self.record.push(&effect);
            }
            self.touched.push(Touched::by(&effect, *hash));
        }
        self.conclude(now);
        if let Some(events) = events {
            due.iter()
                .for_each(|due| Event::fields_expired(due.db, &due.key, &due.fields, due.is_all, events));
        }
        due.iter().map(|due| due.fields.len()).sum()
    }
}
