//! Staged values: large ones that a transaction builds in parts, before one small effect gives them a key.
//!
//! They are the keys of a partition within the partition, so they are built, counted and copied like any other.
//! A snapshot takes them first. Then either its receiver has all of a value when it is installed, or the key is
//! still to come.

#[cfg(test)]
mod tests;

use super::changes::{KeyChange, Notice};
use crate::access::Moment;
use crate::key_record::{KeyRecord, renamed};
use crate::{Locator, PLACE_END, Partition};
use effect::{Cause, Effect, RecordBuilder};
use stdx::{Cursor, Wall};

impl Partition {
    /// Whether any value is staged.
    #[inline]
    pub fn has_staged(&self) -> bool {
        self.staged.is_some()
    }

    /// Like [`Partition::copy_piece`], for the staged values. All their pieces must precede the first key.
    pub fn copy_staged(&self, cursor: Cursor, bytes_max: usize, out: &mut RecordBuilder) -> Option<Cursor> {
        let mut piece = RecordBuilder::new();
        let next = match &self.staged {
            Some(staged) => staged.copy_piece(cursor, PLACE_END, bytes_max, &mut piece),
            // The cursor may be within a value that has gone.
            None => Partition::new(self.hash_seed).copy_piece(cursor, PLACE_END, bytes_max, &mut piece),
        };
        effect::decode(piece.bytes()).flatten().for_each(|effect| push_staged(&effect, out));
        next
    }

    /// Removes the staged values with such names, and pushes the effects that do so.
    pub fn unstage(&mut self, is_unwanted: impl Fn(&[u8]) -> bool, out: &mut RecordBuilder) {
        let Some(staged) = &self.staged else { return };
        let mut names = Vec::new();
        for db in staged.used_databases() {
            staged.visit_all(db, Wall(0), &mut |name, _| names.push((db, name.to_vec())));
        }
        for (db, name) in names.into_iter().filter(|(_, name)| is_unwanted(name)) {
            let removed = self.with_staged(|staged| staged.take_record(db, &name));
            self.garbage.discard_record(removed);
            push_staged(&Effect::Remove { db, key: &name, cause: Cause::Deleted }, out);
        }
    }

    /// Applies an [`Effect::Stage`]; false if it is corrupt.
    #[cold]
    pub(super) fn stage(&mut self, db: u8, effects: &[u8]) -> bool {
        self.with_staged(|staged| {
            // Staging soon ends, so a snapshot rather starts the value again than copies it.
            staged.outgoing.end_in(db);
            effect::decode(effects).all(|effect| match effect {
                Err(_) | Ok(Effect::Stage { .. }) => false,
                Ok(effect) => effect.db() == db && staged.apply_unfinished(&effect),
            })
        })
    }

    /// Applies an [`Effect::Install`].
    #[cold]
    pub(super) fn install(&mut self, effect: &Effect<'_>, at: Locator, moment: Moment) {
        let Effect::Install { db, key, name, expire_at } = *effect else { return };
        let value = if name.is_empty() {
            self.take_incoming()
        } else {
            self.with_staged(|staged| staged.take_record(db, name))
        };
        match value {
            Some(value) => {
                self.set_record(db, key, at, moment, |access| renamed(value, key, expire_at, access));
            }
            None => self.remove(db, key, at.mark()),
        }
    }

    /// Stages the key's value again.
    pub(super) fn uninstall(&mut self, db: u8, key: &[u8], at: Locator, name: &[u8]) {
        self.database_mut(db).decompress(at, key);
        if let Some(value) = self.unlink(db, key, at.mark()) {
            let at = self.hash(name).into();
            self.with_staged(|staged| {
                staged
                    .set_record(db, name, at, Moment::plain(0), |access| renamed(value, name, None, access));
            });
        }
    }

    /// The memory of staged values.
    #[cold]
    pub fn staged_bytes(&self) -> u64 {
        self.staged.as_ref().map_or(0, |it| it.memory_bytes())
    }

    /// The memory of staged values, and of one that a snapshot is bringing.
    #[cold]
    pub fn unfinished_bytes(&self) -> u64 {
        self.staged_bytes() + self.incoming.as_ref().map_or(0, |it| it.memory_bytes())
    }

    /// Applies an effect to a value that no client uses yet.
    pub(super) fn apply_unfinished(&mut self, effect: &Effect<'_>) -> bool {
        self.apply(effect, effect.key().map_or(0, |key| self.hash(key)), Wall(0))
    }

    pub(super) fn take_record(&mut self, db: u8, key: &[u8]) -> Option<KeyRecord> {
        let at: Locator = self.hash(key).into();
        let notice = Notice::Key { db, key, at, change: KeyChange::Removal };
        self.notifying(notice, |partition| partition.unlink(db, key, at.mark()))
    }

    /// Makes the few, large values of another partition the garbage of this one.
    pub fn discard_partition(&mut self, mut other: Partition) {
        other.drop_incoming();
        for db in other.used_databases() {
            let records = other.database(db).into_iter().flat_map(|database| database.table().iter());
            let keys: Vec<_> =
                records.filter(|record| record.is_large()).map(|record| record.key().to_vec()).collect();
            keys.iter().for_each(|key| self.garbage.discard_record(other.take_record(db, key)));
        }
        self.garbage.append(other.take_garbage());
    }

    fn with_staged<T>(&mut self, change: impl FnOnce(&mut Partition) -> T) -> T {
        let staged = self.staged.get_or_insert_with(|| Box::new(Partition::new(self.hash_seed)));
        let result = change(staged);
        self.garbage.append(staged.take_garbage());
        self.staged.take_if(|staged| staged.is_empty() && staged.incoming.is_none());
        result
    }
}

fn push_staged(effect: &Effect<'_>, out: &mut RecordBuilder) {
    let mut inner = RecordBuilder::new();
    inner.push(effect);
    out.push(&Effect::Stage { db: effect.db(), effects: inner.bytes() });
}
