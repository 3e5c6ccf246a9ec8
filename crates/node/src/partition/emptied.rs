//! Databases that the cluster map has emptied, by dropping or placing their stores, and keys whose prefix rule has changed.
//!
//! A partition's data includes the version of the stores up to which that has been carried out. So whatever
//! copy becomes primary, even an old snapshot, deletes exactly the keys that are void, before it serves.

use crate::partition::{ALL_KEYS, State};
use cluster::ClusterMap;
use commands::context::Touched;
use effect::{Cause, Effect};
use stdx::{DatabaseSet, Mono, PartitionId, Wall};

impl State {
    /// At a primary: deletes the keys that `map` makes void. Returns whether it has logged a record.
    pub(crate) fn empty_databases(
        &mut self,
        map: &ClusterMap,
        id: PartitionId,
        now: Mono,
        wall: Wall,
    ) -> bool {
        let stores = map.stores();
        let done = self.store.stores_version();
        let due = stores.last_emptied_at();
        if done >= due || self.primary().is_none() {
            return false;
        }
        let void: DatabaseSet = stores.emptied_since(done).map(|(db, _)| db).collect();
        let changed_at = stores.prefix_rules_changed_at();
        let may_have_strays = done < changed_at
            && !self.has_searched(changed_at)
            && !stdx::planted("keep-keys-of-former-prefix-rules");
        let belongs_elsewhere = |db: u8, key: &[u8]| {
            stores.of_db(db).is_none_or(|store| store.home.is_none())
                && stores.prefix_rules().partition_of(key, map.partitions) != id
        };
        if self.strip_branches(void, |db, key| may_have_strays && belongs_elsewhere(db, key), now).is_err() {
            return false;
        }
        self.void_cache_leases(void);
        for db in self.store.used_databases().filter(|db| void.contains(*db)) {
            let flush = Effect::Flush { db };
            self.store.apply(&flush, ALL_KEYS, wall);
            self.record.push(&flush);
            self.touched.push(Touched::by(&flush, ALL_KEYS));
        }
        for db in self.store.used_databases().filter(|_| may_have_strays) {
            let strays = self.store.names(db).filter(|key| belongs_elsewhere(db, key)).map(<[u8]>::to_vec);
            for key in strays.collect::<Vec<_>>() {
                let (removal, hash) =
                    (Effect::Remove { db, key: &key, cause: Cause::Deleted }, self.store.hash(&key));
                self.store.apply(&removal, hash, wall);
                self.record.push(&removal);
                self.touched.push(Touched::by(&removal, hash));
            }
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
