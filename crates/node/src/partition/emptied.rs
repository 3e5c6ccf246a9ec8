//! Databases that the cluster map has emptied, by dropping or placing their stores.
//!
//! A partition's data includes the version of the stores up to which that has been carried out. So whatever
//! copy becomes primary, even an old snapshot, deletes exactly the keys that are void, before it serves.

use crate::partition::{ALL_KEYS, State};
use commands::context::Touched;
use effect::Effect;
use stdx::stores::Stores;
use stdx::{DatabaseSet, Mono, Wall};

impl State {
    /// At a primary: deletes the keys that `stores` makes void. Returns whether it has logged a record.
    pub(crate) fn empty_databases(&mut self, stores: &Stores, now: Mono, wall: Wall) -> bool {
        let done = self.store.stores_version();
        let due = stores.last_emptied_at();
        if done >= due || self.primary().is_none() {
            return false;
        }
        let void: DatabaseSet = stores.emptied_since(done).map(|(db, _)| db).collect();
        if self.strip_branches(void, now).is_err() {
            return false;
        }
        self.void_cache_leases(void);
        for db in self.store.used_databases().filter(|db| void.contains(*db)) {
            let flush = Effect::Flush { db };
            self.store.apply(&flush, ALL_KEYS, wall);
            self.record.push(&flush);
            self.touched.push(Touched::by(&flush, ALL_KEYS));
        }
        let version = Effect::Metadata { kind: effect::Metadata::StoresVersion, record: &due.to_le_bytes() };
        self.store.apply(&version, 0, wall);
        self.record.push(&version);
        self.log(now);
        true
    }

    /// At a primary: whether a closed database is empty in every in-sync copy; `None` if that is still open.
    pub(crate) fn is_empty_for_good(&self, db: u8) -> Option<bool> {
        if self.branches.open.iter().any(|branch| branch.writes_to(|other| other == db)) {
            None
        } else if self.store.len(db) > 0 {
            Some(false)
        } else {
            (self.dirty_counter_of_all(db) == 0).then_some(true)
        }
    }
}
