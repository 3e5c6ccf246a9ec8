//! A store's TTL: every effect that creates or replaces a key without an expiry time gets it here.
//!
//! The logged effects carry the absolute time, so replicas and the append-only log need no rule. An attribute
//! marks such a TTL, so that `EXPIRE ... NX` can tell it from one that a client has set.

use super::{Access, WriteCtx};
use effect::{Effect, OwnedAttributes};
use stdx::Wall;
use store::Locator;

impl Access<'_> {
    /// [`Access::emit`] in a partition where some database has a default TTL.
    #[cold]
    #[inline(never)]
    pub(super) fn emit_with_default_ttl(&mut self, effect: &Effect<'_>, at: Locator, now: Wall) {
        let db = effect.db();
        let mut effect = *effect;
        if let Effect::SetString { expire_at, .. }
        | Effect::SetCollection { expire_at, .. }
        | Effect::SetFilter { expire_at, .. } = &mut effect
        {
            let default = self.store.default_deadline(db, now).filter(|_| expire_at.is_none());
            *expire_at = expire_at.or(default);
            self.emit_exactly(&effect, at, now);
            if let Some(key) = effect.key().filter(|_| default.is_some()) {
                self.mark_default_ttl(db, key, at, now);
            }
            return;
        }
        let keys = self.store.len(db);
        self.emit_exactly(&effect, at, now);
        let is_new = self.store.len(db) > keys || matches!(effect, Effect::CreateFilter { .. });
        if let Some(key) = effect.key().filter(|_| is_new) {
            self.give_default_ttl(db, key, at, now);
        }
    }

    /// Gives a new key the TTL of its store, unless it has one.
    pub(super) fn give_default_ttl(&mut self, db: u8, key: &[u8], at: Locator, now: Wall) {
        if let Some(deadline) = self.store.default_deadline(db, now)
            && self.store.peek(db, key, at, now).is_some_and(|entry| entry.expire_at().is_none())
        {
            self.emit_exactly(&Effect::ExpireAt { db, key, at: Some(deadline) }, at, now);
            self.mark_default_ttl(db, key, at, now);
        }
    }

    /// Marks the TTL of a key whose value was just replaced, and which therefore has no other attribute.
    pub(super) fn mark_default_ttl(&mut self, db: u8, key: &[u8], at: Locator, now: Wall) {
        if self.store.marks_default_ttls() {
            let attributes = OwnedAttributes { has_default_ttl: true, ..OwnedAttributes::default() };
            self.emit_exactly(&Effect::SetAttributes { db, key, attributes: attributes.borrowed() }, at, now);
        }
    }

    /// [`WriteCtx::emit_keeping_ttl`] in a partition where some database has a default TTL.
    #[cold]
    #[inline(never)]
    fn emit_keeping_default_ttl(&mut self, key: &[u8], effect: &Effect<'_>, at: Locator, now: Wall) {
        let Some(entry) = self.store.peek(effect.db(), key, at, now) else {
            return self.emit_with_default_ttl(effect, at, now);
        };
        let is_changed =
            matches!(effect, Effect::SetString { expire_at, .. } if *expire_at != entry.expire_at());
        let is_default = entry.has_default_ttl() && !is_changed;
        self.emit_exactly(effect, at, now);
        if is_default {
            self.mark_default_ttl(effect.db(), key, at, now);
        }
    }
}

impl WriteCtx<'_> {
    /// When `key` expires if it is written now without a TTL.
    pub(crate) fn default_deadline(&self, key: &[u8]) -> Option<Wall> {
        self.set.of_ref(key).0.store.default_deadline(self.db, self.now)
    }

    /// Whether the TTL of `key` is the default of a store.
    pub(crate) fn has_default_ttl(&self, db: u8, key: &[u8]) -> bool {
        self.peek_in(db, key).is_some_and(|entry| entry.has_default_ttl())
    }

    /// As [`WriteCtx::set_string`], where `expire_at` is what the key has now.
    #[inline]
    pub(crate) fn set_string_keeping_ttl(&mut self, key: &[u8], value: &[u8], expire_at: Option<Wall>) {
        self.emit_keeping_ttl(key, Effect::SetString { db: self.db, key, value, expire_at });
    }

    pub(crate) fn partition_of(&mut self, key: &[u8]) -> &store::Partition {
        self.set.of(key).0.store
    }

    /// As [`WriteCtx::emit`] for an effect on `key` whose expiry time is final, even if it has none.
    pub(crate) fn emit_exactly(&mut self, key: &[u8], effect: Effect<'_>) {
        let (access, at) = self.set.of(key);
        access.emit_exactly(&effect, at, self.now);
    }

    /// As [`WriteCtx::emit`] for an effect that sets `key` with the expiry time that it has now, so that a
    /// persistent key stays so.
    #[inline]
    pub(crate) fn emit_keeping_ttl(&mut self, key: &[u8], effect: Effect<'_>) {
        let (access, at) = self.set.of(key);
        if access.store.has_default_ttls() {
            access.emit_keeping_default_ttl(key, &effect, at, self.now);
        } else {
            access.emit_exactly(&effect, at, self.now);
        }
    }
}
