//! How an operation gets its locks, and enters the branches of its transaction.

use super::time::late;
use super::{Lock, Step, Stop, UNAVAILABLE, Wanted};
use crate::base::TransactionId;
use crate::execute::Executor;
use crate::partition::{Blocker, LockedState, Refusal, State};
use crate::transaction::locks::Mode;
use crate::transaction::locks::{Denial, Requester};
use crate::transaction::message::{Action, Header, Lateness, Refused};
use crate::transaction::partition::history::LockedKey;
use crate::wire::Route;
use smallvec::SmallVec;
use stdx::limits::COPIED_BYTES_MAX;
use stdx::{Wall, planted};

impl Executor<'_> {
    /// Takes locks, then runs `body` in the branches of their partitions.
    pub(super) fn with_locks(
        &mut self,
        step: &mut Step,
        locks: &[Wanted<'_>],
        mode: Mode,
        body: impl FnOnce(&mut Self, &mut [LockedState<'_>], &mut Vec<u8>),
    ) -> Result<(), Stop> {
        let routes: Option<SmallVec<Route, 2>> = locks.iter().map(|it| step.route(it.lock.0)).collect();
        let mut routes = routes.ok_or(UNAVAILABLE)?;
        routes.sort_unstable_by_key(|route| route.partition);
        routes.dedup();
        let mut locked = self.lock(&routes).map_err(|_| Stop::Wait(None))?;
        let mut states = locked.states(&routes);
        self.admit_step(&step.header, &routes, &states)?;
        if step.is_write {
            self.admit_write(&states)?;
        }
        self.give_way(step, &mut states, locks, mode)?;
        let time = self.time_of_step(step, &states);
        // The keys that have expired, each with the index of its partition.
        let mut expired = Vec::new();
        for wanted in locks {
            let Wanted { lock: (partition, hash), key } = *wanted;
            let at =
                routes.binary_search_by_key(&partition, |route| route.partition).map_err(|_| UNAVAILABLE)?;
            // Removing an expired key is a write, so even a read needs the exclusive lock for it.
            let due = key.filter(|key| states[at].1.store.due_since(self.db, key, hash, time).is_some());
            if due.is_some() && step.is_unlocked() {
                return Err(Stop::Refused(Refused::NeedsLocks));
            }
            if due.is_some() {
                self.may_expire(time).map_err(|_| Stop::Wait(None))?;
            }
            self.take_lock(step, states[at].1, *wanted, mode.for_key(due.is_some()), time)?;
            self.note_attempt(step, states[at].1, wanted.lock);
            expired.extend(due.map(|key| (at, key)));
        }
        if step.action == Action::Lock {
            // The transaction's time is still open.
            return Ok(());
        }
        if step.is_unlocked() {
            body(self, &mut states, &mut step.out);
            self.shared.node.events.note(self.events);
            return Ok(());
        }
        let id = step.header.id;
        let wall = self.wall;
        debug_assert!(
            locks.iter().all(|wanted| holds(&states, step, wanted.lock, mode)),
            "an operation runs only under all its locks"
        );
        enter_branches(id, time, &mut states)?;
        (self.wall, step.time.frozen) = (time, Some(time));
        for (at, key) in expired {
            let (partition, state) = &mut states[at];
            self.expire_key(*partition, state, key);
        }
        // Even without replicas: a branch that is hidden is applied again from its effects.
        let encodes = std::mem::replace(&mut self.encodes, true);
        body(self, &mut states, &mut step.out);
        (self.wall, self.encodes) = (wall, encodes);
        leave_branches(id, &mut states).inspect_err(|_| self.events.clear())?;
        self.keep_observed(step, locks, &mut states);
        let is_too_large = |(_, state): &mut LockedState<'_>| {
            state.is_logged()
                && state.branches.get_mut(id).is_some_and(|it| it.effects_len() > COPIED_BYTES_MAX)
        };
        if states.iter_mut().any(is_too_large) { Err(Stop::Refused(Refused::TooLarge)) } else { Ok(()) }
    }

    /// Whether the replicas and the disk allow a write to these partitions.
    #[inline]
    fn admit_write(&self, states: &[LockedState<'_>]) -> Result<(), Stop> {
        if states.iter().any(|(_, state)| state.lacks_replicas(self.limits, self.now)) {
            return Err(Stop::Refused(Refused::NoReplicas));
        }
        if self.shared.node.shortcuts.cannot_persist() {
            // An older node would not know the refusal.
            let waits = self.awaits_takeover(states)
                || self.shared.node.map().feature_level() < cluster::FeatureLevel::V0_2;
            return Err(if waits { UNAVAILABLE } else { Stop::Refused(Refused::CannotPersist) });
        }
        Ok(())
    }

    fn take_lock(
        &mut self,
        step: &mut Step,
        state: &mut State,
        wanted: Wanted<'_>,
        mode: Mode,
        time: Wall,
    ) -> Result<(), Stop> {
        let Header { id, age_us, holds_locks, .. } = step.header;
        let worker = self.reply_to.worker;
        let lock = wanted.lock;
        let name = step.name_of(lock.1);
        if step.is_unlocked() {
            step.unlocked.push((lock, self.db));
            let checked = state.branches.locks.check(name, Mode::Shared, worker, self.now);
            return match checked {
                Err(_) if !planted("read-through-locks") => Err(Stop::Refused(Refused::NeedsLocks)),
                _ => Ok(()),
            };
        }
        if self.is_too_early_for(
            step,
            state,
            LockedKey { db: self.db, hash: lock.1, name: wanted.key },
            mode,
            time,
        ) {
            return Err(late(step.conflict(lock), Lateness::Changed));
        }
        let requester = Requester {
            age: (age_us, id),
            holds_locks,
            is_long: step.header.is_long() && step.is_script,
            is_script: step.is_script,
        };
        match state.branches.locks.acquire(name, mode, requester, worker, self.now) {
            Ok(()) => {
                step.header.holds_locks = true;
                state.open_branch(id, step.link, self.now, time);
                self.shared.transactions.note_active(lock.0);
                if self.awaits_readers(state, name) {
                    step.awaited = Some((step.conflict(lock), self.now));
                    return Err(Stop::Wait(None));
                }
                Ok(())
            }
            Err(Denial::Wait(blocker)) => {
                let held_since = state.branches.locks.held_since(name, mode, Some(id));
                step.awaited = Some((step.conflict(lock), held_since.unwrap_or(self.now)));
                if step.has_used_time() {
                    step.time.waiting = Some((step.time.waiting.map_or(self.now, |(since, _)| since), lock));
                }
                Err(Stop::Wait(Some(blocker)))
            }
            Err(Denial::Restart) => Err(Stop::Refused(Refused::Conflict(step.conflict(lock)))),
        }
    }

    /// Whether a transaction may work in these partitions now. During a hand-over, one that has a branch may
    /// continue; others are refused, except long-running ones, which wait.
    pub(super) fn admit_step(
        &self,
        header: &Header,
        routes: &[Route],
        states: &[LockedState<'_>],
    ) -> Result<(), Stop> {
        match self.is_primary(routes, states) {
            Ok(()) => {}
            Err(Refusal::Behind) => return Err(Stop::Wait(None)),
            Err(_) => return Err(UNAVAILABLE),
        }
        for (_, state) in states.iter().filter(|(_, state)| !state.branches.has(header.id)) {
            if state.branches.is_fenced(header.id) || (state.is_handing_over && !header.is_long()) {
                return Err(UNAVAILABLE);
            }
            if state.is_handing_over {
                return Err(Stop::Wait(None));
            }
        }
        if self.shared.node.may_serve(self.now) { Ok(()) } else { Err(Stop::Wait(None)) }
    }
}

/// Whether a transaction has a lock in at least this mode.
fn holds(states: &[LockedState<'_>], step: &Step, lock: Lock, mode: Mode) -> bool {
    let (partition, hash) = lock;
    let at = states.binary_search_by_key(&partition, |(partition, _)| *partition);
    at.is_ok_and(|at| states[at].1.branches.locks.mode_held(step.header.id, step.name_of(hash)) >= Some(mode))
}

/// Enters a transaction's branch in all these partitions, or in none.
fn enter_branches(id: TransactionId, time: Wall, states: &mut [LockedState<'_>]) -> Result<(), Stop> {
    for at in 0..states.len() {
        if states[at].1.enter_branch(id, time).is_err() {
            leave_branches(id, &mut states[..at])?;
            return Err(UNAVAILABLE);
        }
    }
    Ok(())
}

/// Leaves a transaction's branch in all these partitions, even if one of them stops.
fn leave_branches(id: TransactionId, states: &mut [LockedState<'_>]) -> Result<(), Stop> {
    let mut has_stopped = false;
    for (_, state) in states {
        has_stopped |= state.leave_branch(id).is_err();
    }
    // The request fails instead of starting again, which would stop the next primary too.
    if has_stopped { Err(Stop::Refused(Refused::TimedOut(Blocker::Ending))) } else { Ok(()) }
}
