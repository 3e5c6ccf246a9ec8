//! The key locks of one partition.
//!
//! A key is known by its hash, in whatever database; [`ALL_KEYS`] stands for the whole partition.
//!
//! **No deadlock** (wait-die): a transaction that holds locks waits only for younger ones, and for those that
//! need no further lock. Otherwise it has to restart. One that holds nothing may wait for any.
//!
//! **No starvation.** Requests wait at their workers and leave only a mark here. A release wakes every worker
//! with a mark, which removes its marks and retries. Until then no transaction takes a lock that an older
//! mark wants. Commands outside transactions take no locks and ignore marks; their own count as oldest.

use crate::base::errors::BUSY;
use crate::base::transaction_id::Mode;
use crate::base::{IdHasher, TransactionId};
use smallvec::SmallVec;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::time::Duration;
use stdx::{Mono, planted};

/// In the place of a key's hash: every key of the partition.
pub(crate) const ALL_KEYS: u64 = commands::context::TOUCHED_ALL;
/// A mark that no retry has renewed for this long belongs to a request that has ended.
const MARK_LIFE: Duration = Duration::from_millis(100);
/// Capacity that an empty table retains.
const ENTRIES_KEPT_MAX: usize = 16;

/// Decides conflicts; smaller is older. The coordinator's wall clock in microseconds, then the attempt.
pub(crate) type Age = (u64, TransactionId);

/// A transaction that asks for a lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    pub(crate) age: Age,
    /// It may hold locks, here or elsewhere.
    pub(crate) holds_locks: bool,
    /// It is long-running, and is not restarted for the sake of a request that only waits.
    pub(crate) is_long: bool,
}

/// What a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Blocker {
    /// A transaction that is still executing; if that takes long, it is a script.
    Running,
    /// A prepared transaction, or other waiting requests.
    Ending,
}

/// Why a lock was not granted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Denial {
    /// The requester's worker is woken when it is worth trying again.
    Wait(Blocker),
    /// Waiting could deadlock.
    Restart,
}

struct Owner {
    age: Age,
    /// The strongest of its locks.
    mode: Mode,
    keys: SmallVec<[u64; 2]>,
    is_prepared: bool,
    /// It will ask for no further lock anywhere.
    has_all_locks: bool,
}

/// Requests of a worker wait for a key.
struct Mark {
    key: u64,
    mode: Mode,
    age: Age,
    worker: u16,
    renewed_at: Mono,
    /// The worker has been told to retry.
    is_woken: bool,
    /// It waits only until a woken mark is gone.
    follows: bool,
}

type Holders = SmallVec<[(TransactionId, Mode); 1]>;

/// Lock holders and waiters.
#[derive(Default)]
pub(crate) struct LockTable {
    holders: HashMap<u64, Holders, BuildHasherDefault<IdHasher>>,
    owners: Vec<Owner>,
    marks: Vec<Mark>,
}

impl LockTable {
    /// Locks that are held.
    pub(crate) fn len(&self) -> usize {
        self.holders.len()
    }

    /// Whether a transaction has locked this key, in any mode.
    pub(crate) fn is_locked(&self, key: u64) -> bool {
        !self.owners.is_empty() && self.conflicts(key, Mode::Exclusive, None).next().is_some()
    }

    /// The mode in which a transaction holds a key, by a lock on it or on all keys.
    pub(crate) fn mode_held(&self, id: TransactionId, key: u64) -> Option<Mode> {
        let holders = [key, ALL_KEYS].into_iter().filter_map(|key| self.holders.get(&key)).flatten();
        holders.filter(|(holder, _)| *holder == id).map(|(_, mode)| *mode).max()
    }

    /// Whether a command outside of transactions may use a key now. If not, `worker` is woken to retry.
    pub(crate) fn check(&mut self, key: u64, mode: Mode, worker: u16, now: Mono) -> Result<(), Blocker> {
        let Some(blocker) = blocker_among(self.conflicts(key, mode, None)) else { return Ok(()) };
        self.mark(key, mode, Age::default(), worker, now, false);
        Err(blocker)
    }

    /// Locks a key for a transaction whose step `worker` runs.
    pub(crate) fn acquire(
        &mut self,
        key: u64,
        mode: Mode,
        requester: Requester,
        worker: u16,
        now: Mono,
    ) -> Result<(), Denial> {
        let Requester { age, holds_locks, is_long } = requester;
        if let Some(blocker) = blocker_among(self.conflicts(key, mode, Some(age.1))) {
            let may_wait_for = |owner: &Owner| owner.age > age || owner.has_all_locks;
            if holds_locks && !self.conflicts(key, mode, Some(age.1)).all(may_wait_for) {
                return Err(Denial::Restart);
            }
            self.mark(key, mode, age, worker, now, false);
            return Err(Denial::Wait(blocker));
        }
        // The key is free, but older waiters go first. Not before an owner: they may be waiting for it.
        let is_here = self.owners.iter().any(|owner| owner.age.1 == age.1);
        if !self.marks.is_empty() && !is_here && !is_long {
            self.marks.retain(|mark| now.since(mark.renewed_at) < MARK_LIFE);
            let overlaps = |mark: &Mark| mark.key == key || mark.key == ALL_KEYS || key == ALL_KEYS;
            let is_before =
                |mark: &&Mark| mark.age.0 < age.0 && overlaps(mark) && mark.mode.conflicts_with(mode);
            if let Some(are_woken) = self.marks.iter().filter(is_before).map(|mark| mark.is_woken).min() {
                if holds_locks && !are_woken {
                    return Err(Denial::Restart);
                }
                self.mark(key, mode, age, worker, now, are_woken);
                return Err(Denial::Wait(Blocker::Ending));
            }
        }
        self.grant(key, mode, age);
        Ok(())
    }

    /// Locks a key whatever others hold: for transactions that were prepared under another primary.
    pub(crate) fn grant(&mut self, key: u64, mode: Mode, age: Age) {
        let at = self.owners.iter().position(|owner| owner.age.1 == age.1).unwrap_or_else(|| {
            self.owners.push(Owner {
                age,
                mode,
                keys: SmallVec::new(),
                is_prepared: false,
                has_all_locks: false,
            });
            self.owners.len() - 1
        });
        let owner = &mut self.owners[at];
        let holders = self.holders.entry(key).or_default();
        owner.mode = owner.mode.max(mode);
        match holders.iter_mut().find(|(id, _)| *id == age.1) {
            Some((_, held)) => *held = mode.max(*held),
            None => {
                holders.push((age.1, mode));
                owner.keys.push(key);
            }
        }
    }

    /// A transaction is prepared here.
    pub(crate) fn prepared(&mut self, id: TransactionId, has_all_locks: bool) {
        if let Some(owner) = self.owners.iter_mut().find(|owner| owner.age.1 == id) {
            (owner.is_prepared, owner.has_all_locks) = (true, has_all_locks);
        }
    }

    /// Releases all locks of a transaction, and names the workers that are to retry.
    pub(crate) fn release(&mut self, id: TransactionId, wake: impl FnMut(u16)) {
        let Some(at) = self.owners.iter().position(|owner| owner.age.1 == id) else { return };
        for key in self.owners.swap_remove(at).keys {
            if let Some(holders) = self.holders.get_mut(&key) {
                holders.retain(|(holder, _)| *holder != id);
                if holders.is_empty() {
                    self.holders.remove(&key);
                }
            }
        }
        debug_assert!(
            self.owners.is_empty() == self.holders.is_empty(),
            "every lock has an owner, and every owner a lock"
        );
        if self.holders.is_empty() {
            self.holders.shrink_to(ENTRIES_KEPT_MAX);
        }
        self.wake(|_| true, wake);
    }

    /// Removes the marks of a worker that is about to retry, and wakes the workers that waited for that.
    pub(crate) fn unmark(&mut self, worker: u16, wake: impl FnMut(u16)) {
        self.marks.retain(|mark| mark.worker != worker);
        self.wake(|mark| mark.follows, wake);
    }

    fn wake(&mut self, is_wanted: impl Fn(&Mark) -> bool, mut wake: impl FnMut(u16)) {
        for mark in self.marks.iter_mut().filter(|mark| !mark.is_woken && is_wanted(mark)) {
            mark.is_woken = true;
            wake(mark.worker);
        }
    }

    /// The transactions other than `own` whose locks conflict with this one.
    fn conflicts(&self, key: u64, mode: Mode, own: Option<TransactionId>) -> impl Iterator<Item = &Owner> {
        let of = |key: u64| self.holders.get(&key).map_or(&[][..], |holders| &holders[..]);
        let (of_key, of_all) =
            if self.owners.is_empty() { (&[][..], &[][..]) } else { (of(key), of(ALL_KEYS)) };
        let mode = if planted("share-an-exclusive-lock") && own.is_some() { Mode::Shared } else { mode };
        self.owners.iter().filter(move |owner| {
            let id = owner.age.1;
            let excludes =
                |(holder, held): &(TransactionId, Mode)| *holder == id && held.conflicts_with(mode);
            Some(id) != own
                && match key {
                    ALL_KEYS => owner.mode.conflicts_with(mode),
                    _ => of_key.iter().chain(of_all).any(excludes),
                }
        })
    }

    fn mark(&mut self, key: u64, mode: Mode, age: Age, worker: u16, now: Mono, follows: bool) {
        let is_same =
            |mark: &&mut Mark| (mark.key, mark.mode, mark.worker, mark.age.0) == (key, mode, worker, age.0);
        match self.marks.iter_mut().find(is_same) {
            Some(mark) => (mark.renewed_at, mark.follows) = (now, mark.follows || follows),
            None => {
                self.marks.push(Mark { key, mode, age, worker, renewed_at: now, is_woken: false, follows });
            }
        }
    }
}

fn blocker_among<'a>(owners: impl Iterator<Item = &'a Owner>) -> Option<Blocker> {
    let are_prepared = owners.map(|owner| owner.is_prepared).min()?;
    Some(if are_prepared { Blocker::Ending } else { Blocker::Running })
}

/// The reply to a command that timed out waiting for a lock.
pub(crate) fn locked_out(blocker: Blocker) -> &'static [u8] {
    match blocker {
        Blocker::Running => BUSY,
        Blocker::Ending => b"-TRYAGAIN A key is locked by a transaction whose outcome is not known yet\r\n",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn born(at: u64, holds_locks: bool) -> Requester {
        Requester { age: (at, TransactionId { coordinator: 1, sequence: at }), holds_locks, is_long: false }
    }

    #[test]
    fn the_older_waits_and_the_younger_restarts() {
        let mut table = LockTable::default();
        assert_eq!(table.acquire(1, Mode::Exclusive, born(5, true), 0, Mono(0)), Ok(()));
        assert_eq!(table.acquire(1, Mode::Shared, born(6, true), 0, Mono(0)), Err(Denial::Restart));
        assert_eq!(
            table.acquire(1, Mode::Shared, born(6, false), 0, Mono(0)),
            Err(Denial::Wait(Blocker::Running))
        );
        assert_eq!(
            table.acquire(1, Mode::Shared, born(4, true), 0, Mono(0)),
            Err(Denial::Wait(Blocker::Running))
        );
        table.prepared(born(5, true).age.1, true);
        assert_eq!(
            table.acquire(1, Mode::Shared, born(7, true), 0, Mono(0)),
            Err(Denial::Wait(Blocker::Ending))
        );
    }

    #[test]
    fn readers_share_and_the_whole_partition_conflicts_with_any_key() {
        let mut table = LockTable::default();
        assert_eq!(table.acquire(1, Mode::Shared, born(1, true), 0, Mono(0)), Ok(()));
        assert_eq!(table.acquire(ALL_KEYS, Mode::Shared, born(2, true), 0, Mono(0)), Ok(()));
        assert_eq!(table.check(9, Mode::Shared, 0, Mono(0)), Ok(()));
        assert_eq!(table.check(9, Mode::Exclusive, 0, Mono(0)), Err(Blocker::Running));
        assert_eq!(table.acquire(ALL_KEYS, Mode::Exclusive, born(2, true), 0, Mono(0)), Err(Denial::Restart));
    }

    #[test]
    fn a_waiting_command_goes_before_the_next_transaction() {
        let mut table = LockTable::default();
        let mut woken = Vec::new();
        assert_eq!(table.acquire(1, Mode::Exclusive, born(1, true), 0, Mono(0)), Ok(()));
        assert_eq!(table.check(1, Mode::Shared, 3, Mono(0)), Err(Blocker::Running));
        table.release(born(1, true).age.1, |worker| woken.push(worker));
        assert_eq!(
            table.acquire(1, Mode::Exclusive, born(2, true), 0, Mono(0)),
            Err(Denial::Wait(Blocker::Ending))
        );
        table.unmark(3, |worker| woken.push(worker));
        assert_eq!(woken, [3, 0]);
        assert_eq!(table.acquire(1, Mode::Exclusive, born(2, true), 0, Mono(0)), Ok(()));
    }
}
