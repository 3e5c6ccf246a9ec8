//! How commands give, use and void the tokens of [`store::CacheLeases`].
//!
//! An effect on a key voids its tokens by itself. A delete or an invalidation must void them even if it finds
//! nothing, and so calls one of the methods here.

use super::{Access, ReadCtx, TOUCHED_ALL, Touched, WriteCtx};
use effect::Effect;
use stdx::planted;

impl Access<'_> {
    /// Voids the tokens of a key that has been written. The end of an old value's life is no write.
    #[cold]
    fn void_tokens_by(&mut self, touched: Touched, is_stream: bool) {
        // Creating a group may create its key, although WATCH ignores that.
        if touched.ends_watches || is_stream {
            self.store.cache_leases.void(touched.place);
        }
    }

    /// Keeps the cache leases in step with an effect.
    #[inline(always)]
    pub(super) fn note_for_leases(&mut self, effect: &Effect<'_>, hash: u64) {
        if !self.store.cache_leases.is_empty() {
            self.void_tokens_by(Touched::by(effect, hash), matches!(effect, Effect::ChangeStream { .. }));
        }
    }

    /// Makes the command end as a write does, if need be with an empty record: waiting clients are woken,
    /// and its reply waits for the replicas.
    fn touch_without_change(&mut self, place: (u8, u64), wakes_clients: bool) {
        self.touched.push(Touched { place, ends_watches: false, wakes_clients });
    }

    fn end_invalidation(&mut self, place: (u8, u64), has_voided: bool) {
        let is_unconfirmed = self.store.cache_leases.inherited_up_to().is_some();
        if has_voided || is_unconfirmed && !planted("delete-nothing-without-replicas") {
            self.touch_without_change(place, has_voided);
        }
    }
}

impl ReadCtx<'_> {
    /// Whether a client is loading the key.
    pub(crate) fn is_leased(&self, key: &[u8]) -> bool {
        let (access, at) = self.set.of_ref(key);
        access.store.cache_leases.is_held((self.db, at.hash()), self.now)
    }

    /// A token for the key, unless another client is loading it. A read may take it: it is no content.
    pub(crate) fn grant_token(&mut self, key: &[u8], lease_ms: u64) -> Option<u64> {
        let (access, at) = self.set.of(key);
        access.store.cache_leases.grant((self.db, at.hash()), key, self.now, lease_ms)
    }
}

impl WriteCtx<'_> {
    /// Uses a token up; whether the key may be filled with a value that has these tags.
    pub(crate) fn redeem_token(&mut self, key: &[u8], token: Option<u64>, tags: &[&[u8]]) -> bool {
        let (access, at) = self.set.of(key);
        let tags: Vec<u64> = tags.iter().map(|tag| access.store.hash(tag)).collect();
        let leases = &mut access.store.cache_leases;
        let place = (self.db, at.hash());
        let was_held = leases.is_held(place, self.now);
        let is_accepted = leases.redeem(place, token, tags.into_iter(), self.now);
        if !is_accepted && was_held && !leases.is_held(place, self.now) {
            access.touch_without_change(place, true);
        }
        is_accepted
    }

    /// Gives a token back; whether it was valid.
    pub(crate) fn release_token(&mut self, key: &[u8], token: u64) -> bool {
        let (access, at) = self.set.of(key);
        let place = (self.db, at.hash());
        let was_valid = access.store.cache_leases.release(place, token, self.now);
        if was_valid {
            access.touch_without_change(place, true);
        }
        was_valid
    }

    /// For a delete that has found no key.
    pub(crate) fn void_tokens(&mut self, key: &[u8]) {
        let (access, at) = self.set.of(key);
        let place = (self.db, at.hash());
        let has_voided = !planted("keep-the-token-of-a-missing-key") && access.store.cache_leases.void(place);
        access.end_invalidation(place, has_voided);
    }

    /// For a delete of all keys with a prefix, in one database or in all.
    pub(crate) fn void_tokens_of_prefix(&mut self, db: Option<u8>, prefix: &[u8]) {
        for access in self.set.accesses.iter_mut() {
            let leases = &mut access.store.cache_leases;
            let has_voided = !planted("keep-the-tokens-of-a-prefix") && leases.void_prefix(db, prefix);
            // The periodic sweep wakes the clients of other databases.
            access.end_invalidation((db.unwrap_or(self.db), TOUCHED_ALL), has_voided);
        }
    }

    /// For an invalidation of tags.
    pub(crate) fn void_tokens_of_tags(&mut self, tags: &[&[u8]]) {
        for access in self.set.accesses.iter_mut() {
            for tag in tags {
                let hash = access.store.hash(tag);
                access.store.cache_leases.invalidate_tag(self.db, hash);
            }
            access.end_invalidation((self.db, TOUCHED_ALL), false);
        }
    }
}
