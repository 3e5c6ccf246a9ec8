//! What handlers do with attributes, and with keys that are hidden because they expired or were invalidated.

use super::{ReadCtx, WriteCtx};
use crate::Gather;
use effect::{Effect, OwnedAttributes};
use stdx::Wall;
use store::{EntryRef, Hidden, Probed};

macro_rules! reads {
    ($context:ident) => {
        impl $context<'_> {
            /// The entry of `key` while it is stale, which hides it from all other look-ups.
            pub fn peek_stale(&self, key: &[u8]) -> Option<EntryRef<'_>> {
                let (access, at) = self.set.of_ref(key);
                access.store.peek_stale(self.db, key, at, self.now)
            }

            /// The attributes of `entry`, which is that of `key`.
            pub fn attributes_of(&self, key: &[u8], entry: EntryRef<'_>) -> Option<OwnedAttributes> {
                self.set.of_ref(key).0.store.attributes(self.db, entry)
            }

            /// The attributes of `key`, if it exists and has any.
            pub fn attributes(&self, key: &[u8]) -> Option<OwnedAttributes> {
                self.attributes_of(key, self.peek(key).filter(EntryRef::has_attributes)?)
            }
        }
    };
}

reads!(ReadCtx);
reads!(WriteCtx);

impl WriteCtx<'_> {
    /// Reads a probe of the only partition, whose keys the command invalidates, and adds its version to the
    /// sum. Returns whether none of them was written since the last such invalidation.
    pub(crate) fn probe(&mut self, probed: Probed<'_>, gather: &mut Gather) -> bool {
        let reading = self.set.accesses[0].store.probe(self.db, probed, self.now);
        gather.sum = gather.sum.wrapping_add_unsigned(reading.version);
        reading.is_unchanged
    }

    /// Gives a key whose value was just replaced these attributes, if there are any.
    pub(crate) fn carry_attributes(&mut self, db: u8, key: &[u8], attributes: Option<OwnedAttributes>) {
        if let Some(mut attributes) = attributes {
            // The new value may just have got its store's TTL.
            attributes.has_default_ttl |= self.has_default_ttl(db, key);
            self.emit(Effect::SetAttributes { db, key, attributes: attributes.borrowed() });
        }
    }

    /// Like [`WriteCtx::set_string`] for a change in place: the key keeps its attributes.
    pub(crate) fn update_string(&mut self, key: &[u8], value: &[u8], expire_at: Option<Wall>) {
        let mut attributes = self.attributes(key);
        if let Some(attributes) = attributes.as_mut().filter(|it| it.has_default_ttl) {
            attributes.has_default_ttl = self.peek(key).is_some_and(|entry| entry.expire_at() == expire_at);
        }
        self.set_string_keeping_ttl(key, value, expire_at);
        self.carry_attributes(self.db, key, attributes);
    }

    /// For a command that would have deleted `key`, but found it missing: deletes its stale value, if any,
    /// and voids its tokens.
    pub(crate) fn remove_stale(&mut self, key: &[u8]) {
        if self.peek_stale(key).is_some() {
            self.remove(key);
        } else {
            self.void_tokens(key);
        }
    }

    /// Removes `key` if it is hidden. Call this before an effect that builds on the stored value, because a
    /// replica applies effects without looking at a clock.
    pub fn bury_expired(&mut self, key: &[u8]) {
        self.bury_if(key, |_| true);
    }

    /// Like [`WriteCtx::bury_expired`], but a stale value stays.
    pub fn bury_unless_stale(&mut self, key: &[u8]) {
        self.bury_if(key, |hidden| hidden.stale_until.is_none());
    }

    fn bury_if(&mut self, key: &[u8], is_wanted: fn(&Hidden) -> bool) {
        let db = self.db;
        let (access, at) = self.set.of(key);
        if let Some(Hidden { cause, .. }) = access.store.hidden(db, key, at, self.now).filter(is_wanted) {
            self.emit(Effect::Remove { db, key, cause });
        }
    }
}
