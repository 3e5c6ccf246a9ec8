//! The removal of a key that an evictor has chosen. It is logged and replicated like any write.

use crate::partition::{Role, State};
use commands::context::Touched;
use commands::events::Event;
use std::sync::atomic::Ordering::Relaxed;
use stdx::{Mono, Wall};
use store::eviction::{Policy, Scope, Token};

impl State {
    /// Once before a hand-over: logs the use of keys that the periodic pass may not have sent yet. A small cache
    /// has much of its order in that. Returns whether there was any.
    pub(crate) fn log_latest_uses(&mut self, now: Mono, wall: Wall) -> bool {
        const KEYS_MAX: usize = 1_024;
        const UNSENT_MS: u64 = 2_000;
        if self.meter.copies_uses.load(Relaxed)
            && std::mem::replace(&mut self.uses_logged_in, self.epoch) != self.epoch
        {
            let during = Wall(wall.0.saturating_sub(UNSENT_MS))..wall;
            self.store.copy_uses(0..store::PLACE_END, KEYS_MAX, Some(during), &mut self.record);
        }
        let has_any = !self.record.is_empty();
        if has_any {
            self.log(now);
        }
        has_any
    }

    fn may_evict(&self) -> bool {
        !self.is_handing_over && matches!(self.role, Role::Primary(_))
    }

    /// Removes the key of a token, and returns it; `None` if it cannot be removed here and now.
    pub(crate) fn evict(
        &mut self,
        policy: Policy,
        token: Token,
        wall: Wall,
        now: Mono,
        events: Option<&mut Vec<Event>>,
    ) -> Option<Vec<u8>> {
        if !self.may_evict() {
            return None;
        }
        // Its TTL may have been removed since the evictor looked at it.
        let has_deadline = || self.store.facts(token, wall).is_some_and(|facts| facts.expires);
        if matches!(policy, Policy::Evict(Scope::Volatile, _)) && !has_deadline() {
            return None;
        }
        let (key, hash) = self.store.key_of(token)?;
        if self.branches.locks.is_locked(token.db(), hash) {
            return None;
        }
        let key = key.to_vec();
        let effect = effect::Effect::Remove { db: token.db(), key: &key, cause: effect::Cause::Evicted };
        self.store.apply(&effect, hash, wall);
        if self.is_logged() {
            self.record.push(&effect);
        }
        self.touched.push(Touched::by(&effect, hash));
        self.conclude(now);
        if let Some(events) = events {
            events.push(Event::evicted(token.db(), &key));
        }
        Some(key)
    }
}
