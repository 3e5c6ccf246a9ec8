//! How a transaction's operations give way to woken clients ([`crate::partition::blocked_clients`]) and to
//! running invalidations ([`crate::partition::running_invalidations`]).
//!
//! Both may need locks to finish. So a transaction that holds any does not wait for them, but restarts, and
//! waits for that key before it takes another lock.

use super::{Lock, Step, Wanted};
use crate::execute::{Executor, Stop};
use crate::partition::{ALL_KEYS, Blocker, LockedState, State};
use crate::transaction::locks::Mode;
use crate::transaction::message::{Action, Refused};
use cluster::FeatureLevel;
use commands::Properties;
use stdx::Wall;

/// A command on all keys also waits for reservations made this long after its transaction, by another clock.
const CLOCK_SKEW_MS: u64 = 100;
const WAIT: Stop = Stop::Wait(Some(Blocker::Ending));

impl Executor<'_> {
    /// Whether the current operation may take these locks before the clients that are blocked on them.
    pub(super) fn give_way(
        &mut self,
        step: &mut Step,
        states: &mut [LockedState<'_>],
        locks: &[Wanted<'_>],
        mode: Mode,
    ) -> Result<(), Stop> {
        if states.iter().all(|(_, state)| state.blocked.is_empty() && state.running_invalidations.is_empty())
        {
            return Ok(());
        }
        for Wanted { lock, .. } in locks {
            let Ok(at) = states.binary_search_by_key(&lock.0, |(id, _)| *id) else { continue };
            let state = &mut *states[at].1;
            if lock.1 != ALL_KEYS {
                self.give_way_on_key(step, state, *lock, mode)?;
            } else if mode == Mode::Exclusive && !state.branches.has(step.header.id) {
                // It cannot restart for every reservation in the cluster. Those that it blocks expire.
                let made_by =
                    Wall(self.shared.transactions.time_of_age(step.header.age_us).0 + CLOCK_SKEW_MS);
                if state.blocked.holds_all_keys(made_by, self.reply_to.worker) {
                    return Err(WAIT);
                }
            }
        }
        Ok(())
    }

    fn give_way_on_key(
        &mut self,
        step: &mut Step,
        state: &mut State,
        lock: Lock,
        mode: Mode,
    ) -> Result<(), Stop> {
        let header = step.header;
        let place = (self.db, lock.1);
        // After a restart, nothing would wait for a token that is due but not reserved yet.
        let mut intent = self.intent(mode, step.properties.without(Properties::GRANTS_TOKEN));
        intent.is_in_burst = step.is_in_burst;
        let is_reserved = match step.action {
            // A lock names no command, and may be for all databases.
            Action::Lock => {
                let places = state.blocked.reserved_places(lock.1);
                places.into_iter().any(|place| state.is_reserved(place, &intent, self.wall))
                    || state.running_invalidations.hold(|_| true, intent.worker, self.now)
            }
            // A long script is not restarted, and the lock that the woken client waits for may be its own.
            _ if header.is_long() && state.branches.locks.is_locked(self.db, lock.1) => false,
            _ => state.is_reserved(place, &intent, self.wall),
        };
        if is_reserved {
            if state.blocked.is_moving((step.locked_db.unwrap_or(self.db), lock.1), self.wall) {
                step.awaited = Some((step.conflict(lock), self.now));
            }
            return Err(if step.is_unlocked() {
                Stop::Refused(Refused::NeedsLocks)
            } else if header.holds_locks && !header.is_long() {
                Stop::Refused(Refused::Conflict(step.conflict(lock)))
            } else {
                WAIT
            });
        }
        let may_cut = step.link.is_none() || self.routing.map.feature_level() >= FeatureLevel::V0_2;
        if may_cut
            && step.action != Action::Lock
            && state.is_owed_to_blocked(place, header.id, step.member, &intent, self.wall)
        {
            let lock = (self.routing.map.feature_level() >= FeatureLevel::V0_3).then(|| step.conflict(lock));
            let refused = Refused::BehindBlocked(step.member, lock);
            if !header.is_awaited || lock.is_none() {
                return Err(Stop::Refused(refused));
            }
            // Only a guess may have led here. The coordinator has all this undone, and needs the other results.
            step.overtaking.get_or_insert(refused);
        }
        Ok(())
    }

    /// The current operation has its lock. If it is a woken client's, that has had its turn once it commits.
    pub(super) fn note_attempt(&mut self, step: &Step, state: &mut State, lock: Lock) {
        let Some(client) = self.client().filter(|_| !state.blocked.is_empty()) else { return };
        if step.is_unlocked() {
            state.end_attempt((self.db, lock.1), client, self.wall, self.woken);
        } else {
            state.blocked.note_attempt(step.header.id, (self.db, lock.1), client);
        }
    }
}
