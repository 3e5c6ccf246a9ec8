//! The one notification of changes. State that is derived from keys subscribes here.
//!
//! Whatever changes a stored key (its value, expiry time or attributes) runs within
//! [`Partition::notifying`]: an effect, a rollback, a moved value, a filter command, the sweep, a flush. Only a
//! [swap](super::swap) tells them itself.
//! Observers see the old state before it and the new one after it. Notifications do not nest, and one may
//! turn out to have changed nothing. The observers are checkpoints, outgoing values, probes, search indexes and the evictor; the indexes
//! within a database (expiry times, labels) are part of what changes.
//!
//! Time and pending invalidations only hide a key, so an observer hears of them when the key is settled or
//! removed. Access data, transaction records, compression and moves in memory are not reported.

#[cfg(test)]
mod tests;

use super::Partition;
use crate::Locator;
use effect::{Attributes, Effect};

/// What is being changed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Notice<'a> {
    /// One key, which may be missing before or after.
    Key { db: u8, key: &'a [u8], at: Locator, change: KeyChange<'a> },
    /// All keys of a database: a flush, or its rollback.
    Database { db: u8 },
}

/// How a key changes.
#[derive(Clone, Copy, Debug)]
pub(super) enum KeyChange<'a> {
    /// Its value is set.
    Value,
    /// A part of its string or collection is changed.
    Part,
    /// Its filter or JSON document is changed in place.
    Edit,
    Expiry,
    Attributes(&'a Attributes<'a>),
    /// It is deleted, expired or evicted.
    Removal,
    /// A pending invalidation is written into it.
    Invalidation,
    /// Any of the others is undone.
    Rollback,
}

impl KeyChange<'_> {
    /// Whether a client has set or changed the value.
    #[inline]
    pub(super) fn is_of_value(self) -> bool {
        matches!(self, KeyChange::Value | KeyChange::Part | KeyChange::Edit)
    }
}

impl<'a> Notice<'a> {
    /// `None` if the effect changes no stored key.
    #[inline(always)]
    pub(super) fn of(effect: &'a Effect<'a>, at: Locator) -> Option<Notice<'a>> {
        let change = match effect {
            Effect::Flush { db } => return Some(Notice::Database { db: *db }),
            Effect::Remove { .. } => KeyChange::Removal,
            Effect::ExpireAt { .. } => KeyChange::Expiry,
            Effect::SetAttributes { attributes, .. } => KeyChange::Attributes(attributes),
            _ if effect.needs_whole_value() => KeyChange::Edit,
            Effect::Splice { .. }
            | Effect::PutElements { .. }
            | Effect::DropElements { .. }
            | Effect::ExpireFields { .. } => KeyChange::Part,
            _ => KeyChange::Value,
        };
        Some(Notice::Key { db: effect.db(), key: effect.key()?, at, change })
    }
}

impl Partition {
    /// Runs `change`, and tells every observer of it.
    #[inline(always)]
    pub(super) fn notifying<T>(&mut self, notice: Notice<'_>, change: impl FnOnce(&mut Partition) -> T) -> T {
        #[cfg(test)]
        tests::before(self, notice);
        let result = match notice {
            Notice::Key { db, key, at, change: how } => {
                self.copy_on_write(db, key, at);
                if !self.outgoing.is_empty() {
                    self.protect_outgoing(db, key, how);
                }
                if self.probes.is_some() {
                    self.raise_probes(db, key, how);
                }
                let covered = self.covered(db, key, at);
                let tracked = self.tracked_len(db);
                let result = change(self);
                if let Some(covered) = covered {
                    self.note_for_indexes(db, key, at, covered);
                }
                if self.compression.is_some() && (how.is_of_value() || matches!(how, KeyChange::Rollback)) {
                    self.place_written(db, key, at, !matches!(how, KeyChange::Value));
                }
                if self.hooks.is_attached() {
                    self.note_change(db, key, at, how, tracked);
                }
                result
            }
            Notice::Database { db } => {
                self.copy_on_flush(db);
                self.outgoing.end_in(db);
                let result = change(self);
                self.note_replaced(db);
                self.reset_indexes(db);
                result
            }
        };
        #[cfg(test)]
        tests::after(self, notice);
        result
    }

    /// Call when an observer, an undo log or an invalidation comes or goes. While there is none,
    /// [`Partition::apply`] skips the notification, unless an index needs it.
    pub(super) fn refresh_write_path(&mut self) {
        let has_observers = self.has_checkpoints()
            || self.probes.is_some()
            || self.hooks.is_attached()
            || self.compression.is_some();
        let is_copying = self.incoming.is_some() || !self.outgoing.is_empty();
        self.has_slow_writes.set(has_observers || is_copying || self.is_recording || self.has_invalidations);
    }
}
