//! Invalidations by tag and prefix: applied in constant time, and then *settled* key by key.
//!
//! To settle a key is to write into its record what pending invalidations mean for it: the expiry time
//! [`INVALIDATED`] and what is left of its stale window. From then on it is an expired key like any other.
//! Reads, digests and snapshots treat every key as if it were settled, so settling needs no effect, and each
//! copy of a partition does it at its own pace: in a sweep, and before it changes a key.

use super::Partition;
use super::changes::{KeyChange, Notice};
use crate::Locator;
use crate::database::{Database, LATEST};
use crate::labels::{LabelKind, Retired};
use crate::table::POSITIONS;
use crate::undo::Inverse;
use effect::{Effect, INVALIDATED};
use std::ops::ControlFlow;
use stdx::Wall;

/// Examining this many keys for tombstones costs about as much as settling one.
const EXAMINED_PER_SETTLED: usize = 8;
/// With more tombstones than this in a database, their memory matters more than the cost of the sweep.
const TOMBSTONES_FEW: usize = 64;

/// A database keeps up to twice this many tombstones, or two for so many keys.
const TOMBSTONES_KEPT: u64 = 8;
const KEYS_PER_TOMBSTONE: u64 = 256;

/// What a step of the sweep has done.
#[derive(Debug, Default)]
pub struct Swept {
    /// Its cost, in keys settled or the equivalent. Below the budget only if nothing more can be done.
    pub work: usize,
    /// How much of that went into searching the table for few results.
    pub searched: usize,
    /// The keys that an invalidation has made stale, with their databases.
    pub stale: Vec<(u8, Vec<u8>)>,
}

impl Partition {
    /// Whether [`Partition::sweep`] may have work.
    #[inline]
    pub fn has_invalidations(&self) -> bool {
        self.has_invalidations
    }

    /// Settles about `budget` invalidated keys, which [`Partition::expired`] then finds. The keys of a tag
    /// are indexed; those of a prefix are searched for only with `may_search`. No undo log may hold changes.
    pub fn sweep(&mut self, budget: usize, may_search: bool, now: Wall) -> Swept {
        let mut swept = Swept::default();
        let used = self.used_databases();
        let turn = self.expiry_turn;
        for db in used.clone().filter(|db| *db >= turn).chain(used.filter(|db| *db < turn)) {
            while swept.work < budget && self.sweep_tag(db, budget, now, &mut swept).is_some() {}
            while may_search && swept.work < budget && self.sweep_table(db, budget, now, &mut swept).is_some()
            {
            }
        }
        self.has_invalidations = self.databases.iter().any(Database::has_invalidations);
        self.refresh_write_path();
        swept
    }

    /// Settles keys of a retired tag; `None` if there is none.
    fn sweep_tag(&mut self, db: u8, budget: usize, now: Wall, swept: &mut Swept) -> Option<()> {
        let database = self.database(db)?;
        let labels = database.labels()?;
        let (id, _) = labels.all_retired().next()?;
        let marks = labels.marks(id).iter_from(0).take(budget - swept.work);
        let mut keys = Vec::new();
        for record in marks.flat_map(|mark| database.labelled(id, mark)) {
            if record.expire_at() != Some(INVALIDATED) && database.lifetime(record).1 > now.0 {
                swept.stale.push((db, record.key().to_vec()));
            }
            keys.push(record.key().to_vec());
        }
        swept.work += keys.len().max(1);
        keys.iter().for_each(|key| self.settle(db, key, self.hash(key).into(), now));
        Some(())
    }

    /// Moves the cursor of the tombstones on; `None` if there are none.
    fn sweep_table(&mut self, db: u8, budget: usize, now: Wall, swept: &mut Swept) -> Option<()> {
        let database = self.database(db)?;
        let tombstones = database.tombstones()?;
        let mut keys = Vec::new();
        let mut examined = 0;
        let next = database.table().walk(tombstones.position()..POSITIONS, |record| {
            match tombstones.cover(record.key(), LATEST) {
                true => keys.push(record.key().to_vec()),
                false => examined += 1,
            }
            let is_spent = swept.work + keys.len() + examined / EXAMINED_PER_SETTLED >= budget;
            if is_spent { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        let searched = examined / EXAMINED_PER_SETTLED + 1;
        swept.work += keys.len() + searched;
        if tombstones.len() <= TOMBSTONES_FEW {
            swept.searched += searched.saturating_sub(keys.len());
        }
        keys.iter().for_each(|key| self.settle(db, key, self.hash(key).into(), now));
        self.database_mut(db).change_tombstones(|tombstones| tombstones.advance(next));
        self.free_if_empty(db);
        Some(())
    }

    /// Before a prefix is deleted: if there are many tombstones, sweeps so much that they end as fast as they come.
    #[cold]
    pub(super) fn pace_tombstones(&mut self, db: u8, now: Wall) {
        let kept = TOMBSTONES_KEPT.max(self.len(db) / KEYS_PER_TOMBSTONE);
        let count = self.database(db).and_then(Database::tombstones).map_or(0, |it| it.len() as u64);
        if count > kept && !self.is_recording {
            let budget = (self.len(db) / kept) as usize / EXAMINED_PER_SETTLED + 1;
            let mut swept = Swept::default();
            while swept.work < budget && self.sweep_table(db, budget, now, &mut swept).is_some() {}
        }
    }

    /// The part of [`Partition::memory_bytes`] that the sweep will free without removing a key.
    pub fn tombstone_bytes(&self) -> u64 {
        self.databases.iter().filter_map(Database::tombstones).map(|it| it.bytes() as u64).sum()
    }

    /// Call before a key changes: settles it, and exempts what it becomes from the tombstones so far.
    #[inline]
    pub(super) fn settle_for_write(&mut self, db: u8, key: &[u8], at: Locator, now: Wall) {
        if self.has_invalidations {
            self.settle_and_exempt(db, key, at, now);
        }
    }

    #[inline(never)]
    fn settle_and_exempt(&mut self, db: u8, key: &[u8], at: Locator, now: Wall) {
        self.settle(db, key, at, now);
        if self.database(db).and_then(Database::tombstones).is_some_and(|it| it.cover(key, LATEST)) {
            let serial = Some(self.serial);
            let former = self.database_mut(db).change_tombstones(|it| it.set_written(key, serial));
            if self.is_recording {
                self.undo.push(db, key, at.hash(), Inverse::Written(former));
            }
        }
    }

    fn settle(&mut self, db: u8, key: &[u8], at: Locator, now: Wall) {
        let Some(database) = self.database(db).filter(|it| it.has_invalidations()) else { return };
        let record = database.table().find(at, key);
        let Some(record) = record.filter(|it| database.invalidation_of(it, LATEST).is_some()) else { return };
        let left = record.has_attributes().then(|| database.attributes(record).unwrap_or_default());
        let moment = self.moment(db, now);
        self.notifying(Notice::Key { db, key, at, change: KeyChange::Invalidation }, |partition| {
            if let Some(left) = left {
                partition.apply_recorded(
                    &Effect::SetAttributes { db, key, attributes: left.borrowed() },
                    at,
                    moment,
                );
            }
            partition.apply_recorded(&Effect::ExpireAt { db, key, at: Some(INVALIDATED) }, at, moment);
        });
    }

    #[cold]
    pub(super) fn invalidate_tag(&mut self, db: u8, tag: &[u8], until: Wall) {
        let Some(labels) = self.database(db).and_then(Database::labels) else { return };
        let ids: Vec<_> = labels.ids((LabelKind::Tag, tag)).map(|id| (id, labels.retired(id))).collect();
        for (id, former) in ids {
            let serial = self.begin_invalidation(db, Inverse::Retired(id, former));
            let retired = match former {
                Some(former) => Retired { until: former.until.min(until), ..former },
                None => Retired { serial, until },
            };
            self.database_mut(db).change_labels(|labels| labels.set_retired(id, Some(retired)));
        }
    }

    #[cold]
    pub(super) fn remove_prefix(&mut self, db: u8, prefix: &[u8]) {
        if self.len(db) > 0 {
            let serial = self.begin_invalidation(db, Inverse::Tombstone);
            self.database_mut(db).change_tombstones(|tombstones| tombstones.push(prefix, serial));
        }
    }

    /// Returns the serial number of a new invalidation.
    fn begin_invalidation(&mut self, db: u8, inverse: Inverse) -> u64 {
        if self.is_recording {
            self.undo.push_barrier(db, inverse);
        }
        self.has_invalidations = true;
        self.refresh_write_path();
        self.serial += 1;
        self.serial
    }

    /// No invalidation so far has a greater serial number, and every later one has.
    pub(crate) fn serial(&self) -> u64 {
        self.serial
    }
}
