//! Recording the inverses of changes, and applying them. [`crate::undo`] describes what an inverse holds.

#[cfg(test)]
mod tests;

use super::Partition;
use super::changes::{KeyChange, Notice};
use crate::access::Moment;
use crate::collection::Change;
use crate::key_record::{KeyRecord, collection_mut, filter_mut};
use crate::remains::Remains;
use crate::tombstones::Tombstones;
use crate::undo::{Entry, Inverse};
use crate::{Locator, Undo};
use effect::Effect;
use stdx::Wall;

impl Partition {
    /// From now on every change appends its inverse to `undo`, which may hold earlier ones of this partition.
    ///
    /// Until the log is rolled back or discarded, the keys in it may change only while it records, and no
    /// snapshot piece may include them. Other keys may change in any way, also into other logs. A log with a
    /// flush or an invalidation needs the partition to itself.
    ///
    /// # Panics
    /// If the partition is recording already.
    pub fn begin_undo(&mut self, mut undo: Undo) {
        self.begin_new_undo();
        self.cache_leases.begin_undo(undo.cache_leases.take());
        // The partition's own log is empty too, and may have buffers.
        if !undo.is_empty() {
            self.undo = undo;
        }
    }

    /// [`Partition::begin_undo`] with an empty log.
    #[inline]
    pub fn begin_new_undo(&mut self) {
        assert!(!self.is_recording, "one log records at a time");
        debug_assert!(self.undo.is_empty());
        self.is_recording = true;
        self.has_slow_writes.set(true);
        self.cache_leases.begin_undo(None);
    }

    /// Stops recording and returns the log.
    pub fn end_undo(&mut self) -> Undo {
        self.is_recording = false;
        self.refresh_write_path();
        self.undo.cache_leases = self.cache_leases.end_undo();
        std::mem::take(&mut self.undo)
    }

    /// Stops recording and discards the log, as [`Partition::discard_undo`] does.
    pub fn keep_changes(&mut self) {
        self.is_recording = false;
        self.refresh_write_path();
        if let Some(leases) = self.cache_leases.end_undo() {
            self.cache_leases.keep(&leases);
        }
        if !self.undo.is_empty() {
            self.undo.clear(&mut self.garbage);
        }
    }

    /// Applies the inverses, newest first. `now` only sets access clocks.
    ///
    /// # Panics
    /// If the partition is recording. May panic if a key of the log was changed outside the log.
    pub fn roll_back(&mut self, undo: Undo, now: Wall) {
        assert!(!self.is_recording, "a roll-back is not recorded");
        if let Some(leases) = undo.cache_leases {
            self.cache_leases.roll_back(*leases);
        }
        for Entry { db, hash, key, inverse } in undo.entries.into_iter().rev() {
            let key = &undo.keys[key];
            let at = hash.into();
            let notice = match inverse {
                Inverse::Database(_) => Notice::Database { db },
                // Pending invalidations are in no stored key, and a swap tells the observers itself.
                Inverse::Swap(_)
                | Inverse::Retired(..)
                | Inverse::Tombstone
                | Inverse::Position(_)
                | Inverse::Written(_) => {
                    self.restore(db, key, at, inverse, now);
                    continue;
                }
                _ => Notice::Key { db, key, at, change: KeyChange::Rollback },
            };
            self.notifying(notice, |partition| partition.restore(db, key, at, inverse, now));
        }
    }

    /// The changes stay; large values that the log kept become the partition's garbage.
    pub fn discard_undo(&mut self, mut undo: Undo) {
        self.keep_cache_leases(&mut undo);
        undo.clear(&mut self.garbage);
        if !self.is_recording {
            self.undo = undo;
        }
    }

    /// Makes the log's changes of cache leases final. Needed before a rollback that is to be reversed by
    /// applying the effects again: no effect carries these changes.
    pub fn keep_cache_leases(&self, undo: &mut Undo) {
        if let Some(leases) = undo.cache_leases.take() {
            self.cache_leases.keep(&leases);
        }
    }

    /// Whether changes leave their inverses in an undo log.
    pub fn is_recording(&self) -> bool {
        self.is_recording
    }

    /// Whether a change of this key has to leave an inverse.
    pub(super) fn needs_inverse(&self, db: u8, key: &[u8], at: Locator) -> bool {
        self.is_recording && !self.undo.covers(db, key, at.hash())
    }

    /// The inverse of a change of this record's attributes.
    fn inverse_of_attributes(&self, db: u8, record: &KeyRecord) -> Option<Inverse> {
        Some(Inverse::Attributes(self.database(db)?.save_attributes(record)))
    }

    /// The inverse of any change of a packed or compressed value.
    #[inline]
    fn copy_of(&self, db: u8, record: &KeyRecord) -> Inverse {
        let compressed = record.frame().and_then(|_| self.database(db)?.save_compressed(record));
        compressed.map_or_else(|| Inverse::Key(Some(record.copy_packed())), Inverse::Compressed)
    }

    /// Applies an effect, and records its inverse if that is needed.
    #[inline(never)]
    pub(super) fn apply_recorded(&mut self, effect: &Effect<'_>, at: Locator, moment: Moment) -> bool {
        let db = effect.db();
        if self.is_recording && matches!(effect, Effect::Flush { .. }) {
            self.undo.push_barrier(db, Inverse::Database(self.databases.take(db)));
        }
        if let Effect::Install { key, name, .. } = *effect {
            self.replacing(db, key, at, |partition| partition.apply_unrecorded(effect, at, moment));
            self.undo.push_installed(db, key, at.hash(), name);
            return true;
        }
        let Some(key) = effect.key().filter(|key| self.needs_inverse(db, key, at)) else {
            return self.apply_unrecorded(effect, at, moment);
        };
        let record = self.database(db).and_then(|database| database.table().find(at, key));
        let inverse = match (*effect, record) {
            (
                Effect::SetString { .. }
                | Effect::SetFilter { .. }
                | Effect::CreateFilter { .. }
                | Effect::SetCollection { .. }
                | Effect::Remove { .. },
                _,
            ) => {
                return self
                    .replacing(db, key, at, |partition| partition.apply_unrecorded(effect, at, moment));
            }
            // `change_filter_recorded` records these.
            (Effect::AddToFilter { .. } | Effect::DeleteFromFilter { .. } | Effect::LoadFilter { .. }, _) => {
                None
            }
            (_, None) => Some(Inverse::Key(None)),
            (Effect::ExpireAt { .. }, Some(record)) => {
                let deadline = record.expire_at();
                if record.has_default_ttl()
                    && let Some(inverse) = self.inverse_of_attributes(db, record)
                {
                    self.undo.push(db, key, at.hash(), inverse);
                }
                Some(Inverse::Deadline(deadline))
            }
            (Effect::SetAttributes { .. }, Some(record)) => self.inverse_of_attributes(db, record),
            (_, Some(record)) if record.is_packed() || record.frame().is_some() => {
                let copy = self.copy_of(db, record);
                if record.has_attributes()
                    && let Some(inverse) = self.inverse_of_attributes(db, record)
                {
                    self.undo.push(db, key, at.hash(), inverse);
                }
                Some(copy)
            }
            (Effect::Splice { offset, bytes, .. }, Some(record)) => {
                record.before_splice(offset, bytes.len()).map(Inverse::Splice)
            }
            (_, Some(record)) => match Change::of(effect) {
                Some((kind, change)) if record.collection_kind() == Some(kind) => {
                    self.change_large_collection(db, key, at, change, moment);
                    return true;
                }
                _ => None,
            },
        };
        if let Some(inverse) = inverse {
            self.undo.push(db, key, at.hash(), inverse);
        }
        self.apply_unrecorded(effect, at, moment)
    }

    /// Records the inverse of an effect that moves a standby's position. The other records outlast a rollback.
    #[inline]
    pub(super) fn record_position(&mut self, effect: &Effect<'_>) {
        if self.is_recording
            && matches!(effect, Effect::Metadata { kind: effect::Metadata::StandbyPosition, .. })
        {
            self.undo.push(0, &[], 0, Inverse::Position(self.standby_position().into()));
        }
    }

    /// Records a key's value before `replace` replaces or removes it. If `replace` returns false, it has
    /// changed nothing and nothing is recorded.
    pub(super) fn replacing(
        &mut self,
        db: u8,
        key: &[u8],
        at: Locator,
        replace: impl FnOnce(&mut Partition) -> bool,
    ) -> bool {
        if !self.needs_inverse(db, key, at) {
            return replace(self);
        }
        let record = self.database(db).and_then(|database| database.table().find(at, key));
        let is_large = record.is_some_and(|it| it.is_large() && it.frame().is_none());
        let mut former = record.filter(|_| !is_large).map_or(Inverse::Key(None), |it| self.copy_of(db, it));
        let attributes =
            record.filter(|it| it.has_attributes()).and_then(|it| self.inverse_of_attributes(db, it));
        if !replace(self) {
            return false;
        }
        if is_large {
            let mut record = self.garbage.take_last_record();
            record.set_attributes(&[], 0, false);
            former = Inverse::Key(Some(record));
        }
        if let Some(inverse) = attributes {
            self.undo.push(db, key, at.hash(), inverse);
        }
        self.undo.push(db, key, at.hash(), former);
        true
    }

    fn change_large_collection(
        &mut self,
        db: u8,
        key: &[u8],
        at: Locator,
        change: Change<'_>,
        moment: Moment,
    ) {
        let undo = self.change_record(db, key, at, |record, remains| {
            record.set_access(record.access().at(moment));
            collection_mut(record)?.change_recorded(change, remains)
        });
        if let Some(undo) = undo {
            self.undo.push(db, key, at.hash(), Inverse::Collection(undo));
        }
    }

    fn restore(&mut self, db: u8, key: &[u8], at: Locator, inverse: Inverse, now: Wall) {
        match inverse {
            Inverse::Database(former) => {
                self.flush(db);
                if let Some(former) = former {
                    self.databases.insert(db, former);
                }
            }
            Inverse::Retired(id, former) => {
                self.database_mut(db).change_labels(|labels| labels.set_retired(id, former));
            }
            Inverse::Tombstone => self.database_mut(db).change_tombstones(Tombstones::pop),
            Inverse::Written(former) => {
                self.database_mut(db).change_tombstones(|tombstones| tombstones.set_written(key, former));
            }
            Inverse::Attributes(saved) => {
                let database = self.databases.get_or_create(db, self.hash_seed);
                database.restore_attributes(at, key, &saved, &mut self.serial);
            }
            Inverse::Position(former) => {
                self.transactions.set_metadata(effect::Metadata::StandbyPosition, &former);
            }
            Inverse::Swap(other) => self.swap(db, other),
            Inverse::Installed(name) => self.uninstall(db, key, at, &name),
            Inverse::Key(None) => self.remove(db, key, at.mark()),
            Inverse::Key(Some(record)) => self.set_record(db, key, at, self.moment(db, now), |_| record),
            Inverse::Compressed(saved) => {
                let record = saved.into_plain(self.hash_seed);
                self.set_record(db, key, at, self.moment(db, now), |_| record);
            }
            Inverse::Deadline(deadline) => self.database_mut(db).expire_at(at, key, deadline),
            Inverse::Splice(undo) => self.change_record(db, key, at, |record, _| record.undo_splice(&undo)),
            Inverse::Collection(undo) => self.change_record(db, key, at, |record, remains| {
                collection_mut(record).expect("the key holds what the change left").roll_back(undo, remains);
            }),
            Inverse::Filter(undo) => self.change_record(db, key, at, |record, remains| {
                undo.roll_back(filter_mut(record).expect("the key holds what the change left"), remains);
            }),
        }
    }

    /// Changes the value of a key that is there.
    fn change_record<T>(
        &mut self,
        db: u8,
        key: &[u8],
        at: Locator,
        change: impl FnOnce(&mut KeyRecord, &mut Vec<Remains>) -> T,
    ) -> T {
        let remains = &mut self.garbage.remains;
        let database = self.databases.get_mut(db);
        let changed =
            database.and_then(|database| database.change_record(at, key, |record| change(record, remains)));
        changed.expect("a key of an undo log is removed only through that log")
    }
}
