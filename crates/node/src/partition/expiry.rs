//! Active expiry in one partition: expired keys are removed by effects, as one record.

use crate::partition::State;
use commands::context::Touched;
use commands::events::Event;
use effect::{Cause, Effect, Elements, Kind};
use stdx::{Mono, Wall};
use store::DueFields;

impl State {
    /// Removes at most `budget` expired keys, as one record; returns how many.
    pub(crate) fn expire(
        &mut self,
        wall: Wall,
        now: Mono,
        budget: usize,
        events: Option<&mut Vec<Event>>,
    ) -> usize {
        let mut due: Vec<(u8, Vec<u8>, u64)> = Vec::new();
        self.store.expired(wall, budget, &mut |db, key, hash| due.push((db, key.to_vec(), hash)));
        due.retain(|(_, _, hash)| !self.branches.locks.is_locked(*hash));
        let log = self.is_logged();
        for (db, key, hash) in &due {
            let effect = Effect::Remove { db: *db, key, cause: Cause::Expired };
            self.store.apply(&effect, *hash, wall);
            if log {
                self.record.push(&effect);
            }
            self.touched.push(Touched::by(&effect, *hash));
        }
        self.conclude(now);
        if let Some(events) = events {
            events.extend(due.iter().map(|(db, key, _)| Event::expired(*db, key)));
        }
        due.len()
    }

    /// Likewise for expired hash fields. A hash is removed with its last field.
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
