//! The key locks of one partition.
//!
//! A key is known by its hash, and [`ALL_KEYS`] stands for every key. A lock holds in one database, or in all.
//!
//! **No deadlock** (wait-die): a transaction that holds locks waits only for younger ones, and for those that
//! need no further lock. Otherwise it has to restart. One that holds nothing may wait for any.
//!
//! **No starvation.** Requests wait at their workers and leave only a mark here. A release wakes every worker
//! with a mark, which removes its marks and retries. Until then no transaction takes a lock that an older
//! mark wants. Commands outside transactions take no locks and ignore marks; their own count as oldest.

use crate::base::errors::BUSY;
use crate::base::{Cause, IdHasher, TransactionId};
use commands::{Command, Flags, Properties, Run};
use smallvec::SmallVec;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use std::time::Duration;
use stdx::{Mono, planted};

/// How a key is locked, from the weakest mode to the strongest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Mode {
    /// Others may read it.
    Shared,
    /// Others may do nothing with it.
    Exclusive,
}

impl Mode {
    /// The lock mode for a command's keys. A write locks all exclusively: it may delete an expired source.
    pub(crate) fn of(command: &Command) -> Mode {
        let writes = match command.run {
            Run::Script(scripted) => !scripted.is_read_only(),
            _ => command.flags.has(Flags::WRITE) || command.has(Properties::GRANTS_TOKEN),
        };
        Mode::exclusive_if(writes)
    }

    pub(crate) fn exclusive_if(is_exclusive: bool) -> Mode {
        if is_exclusive { Mode::Exclusive } else { Mode::Shared }
    }

    /// The mode for one key. Finding it expired deletes it, whatever the command does.
    pub(crate) fn for_key(self, has_expired: bool) -> Mode {
        if has_expired { Mode::Exclusive } else { self }
    }

    /// Whether its holder may change the key.
    pub(crate) fn writes(self) -> bool {
        match self {
            Mode::Shared => false,
            Mode::Exclusive => true,
        }
    }

    pub(crate) fn conflicts_with(self, other: Mode) -> bool {
        self == Mode::Exclusive || other == Mode::Exclusive
    }
}

/// In the place of a key's hash: every key of the partition.
pub(crate) const ALL_KEYS: u64 = commands::context::TOUCHED_ALL;
/// A mark that no retry has renewed for this long belongs to a request that has ended.
const MARK_LIFE: Duration = Duration::from_millis(100);
/// A holder counts as advancing for so long after it was said to: a few heartbeats.
const ADVANCE_LIFE: Duration = Duration::from_secs(1);
/// Capacity that an empty table retains.
const ENTRIES_KEPT_MAX: usize = 16;

/// Decides conflicts; smaller is older. The coordinator's logical clock in microseconds, then the attempt.
pub(crate) type Age = (u64, TransactionId);

/// What a lock covers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LockName {
    /// `None` for all databases.
    pub(crate) db: Option<u8>,
    pub(crate) hash: u64,
}

impl LockName {
    pub(crate) fn in_database(db: u8, hash: u64) -> LockName {
        LockName { db: Some(db), hash }
    }

    pub(crate) fn overlaps(self, other: LockName) -> bool {
        self.reaches(other.db) && (self.hash == other.hash || self.hash == ALL_KEYS || other.hash == ALL_KEYS)
    }

    fn reaches(self, db: Option<u8>) -> bool {
        self.db.zip(db).is_none_or(|(own, other)| own == other)
    }
}

/// A transaction that asks for a lock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requester {
    pub(crate) age: Age,
    /// It may hold locks, here or elsewhere.
    pub(crate) holds_locks: bool,
    /// It is long-running, and is not restarted for the sake of a request that only waits.
    pub(crate) is_long: bool,
    pub(crate) is_script: bool,
}

/// What a request waits for. Of several holders, the one that comes first here counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Blocker {
    /// A script that has run past `busy-reply-threshold`. Nothing waits for it.
    Busy,
    /// Another script that is still executing, and is not known to make progress.
    Running,
    /// Any other such transaction, or other waiting requests.
    Ending,
    /// A transaction that makes progress. Waiting for it is no failure.
    Advancing,
    /// Neither is it for woken clients that are being served one after the other.
    MovingQueue,
    /// Nor is it for a share of a search that runs in steps, or waits for its turn: each has a time limit of its own.
    Searches,
}

impl Blocker {
    /// Whether the timeout of a request begins again while it waits for this.
    pub(crate) fn makes_progress(self) -> bool {
        self >= Blocker::Advancing
    }

    /// What that wait counts as in the latency of the request.
    pub(crate) fn cause(self) -> Cause {
        if self == Blocker::Searches { Cause::QUEUE } else { Cause::LOCK }
    }
}

/// What a coordinator's heartbeat says of its transaction, from feature level 9.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Activity {
    /// It has ended a round, or run a script, since its last heartbeat.
    pub(crate) has_advanced: bool,
    pub(crate) is_busy: bool,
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
    /// The strongest of its locks in each database.
    strongest: Holders,
    keys: SmallVec<u64, 2>,
    /// When it took its first lock here.
    since: Mono,
    /// It has locked a key for a script, and is not prepared yet.
    runs_script: bool,
    /// It will ask for no further lock anywhere.
    has_all_locks: bool,
    /// By its heartbeats: see [`Activity`].
    advances_until: Mono,
    is_busy: bool,
}

/// Requests of a worker wait for a key.
struct Mark {
    key: LockName,
    mode: Mode,
    age: Age,
    worker: u16,
    renewed_at: Mono,
    /// The worker has been told to retry.
    is_woken: bool,
    /// It waits only until a woken mark is gone.
    follows: bool,
}

/// A transaction's lock on a key in one database, or in all.
#[derive(Clone, Copy)]
struct Holder {
    id: TransactionId,
    db: Option<u8>,
    mode: Mode,
}

type Holders = SmallVec<Holder, 1>;

/// Lock holders and waiters.
#[derive(Default)]
pub(crate) struct LockTable {
    holders: HashMap<u64, Holders, BuildHasherDefault<IdHasher>>,
    owners: Vec<Owner>,
    marks: Vec<Mark>,
}

impl LockTable {
    /// Frees its spare capacity.
    pub(crate) fn shrink_to_fit(&mut self) {
        self.holders.shrink_to_fit();
        self.owners.shrink_to_fit();
    }

    /// Locks that are held.
    pub(crate) fn len(&self) -> usize {
        self.holders.len()
    }

    /// Whether a transaction has locked this key, in any mode.
    pub(crate) fn is_locked(&self, db: u8, hash: u64) -> bool {
        !self.owners.is_empty()
            && self.conflicts(LockName::in_database(db, hash), Mode::Exclusive, None).next().is_some()
    }

    /// The mode in which a transaction holds a key, by a lock on it or on all keys.
    pub(crate) fn mode_held(&self, id: TransactionId, key: LockName) -> Option<Mode> {
        let holders = [key.hash, ALL_KEYS].into_iter().filter_map(|hash| self.holders.get(&hash)).flatten();
        holders.filter(|it| it.id == id && (it.db.is_none() || it.db == key.db)).map(|it| it.mode).max()
    }

    /// Since when the transactions other than `own` that are in the way of this lock have been here.
    pub(crate) fn held_since(&self, key: LockName, mode: Mode, own: Option<TransactionId>) -> Option<Mono> {
        self.conflicts(key, mode, own).map(|owner| owner.since).min()
    }

    /// Whether a command outside of transactions may use a key now. If not, `worker` is woken to retry.
    pub(crate) fn check(&mut self, key: LockName, mode: Mode, worker: u16, now: Mono) -> Result<(), Blocker> {
        let Some(blocker) = blocker_among(self.conflicts(key, mode, None), now) else { return Ok(()) };
        self.mark(key, mode, Age::default(), worker, now, false);
        Err(blocker)
    }

    /// Locks a key for a transaction whose step `worker` runs.
    pub(crate) fn acquire(
        &mut self,
        key: LockName,
        mode: Mode,
        requester: Requester,
        worker: u16,
        now: Mono,
    ) -> Result<(), Denial> {
        let Requester { age, holds_locks, is_long, .. } = requester;
        if let Some(blocker) = blocker_among(self.conflicts(key, mode, Some(age.1)), now) {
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

            let is_before =
                |mark: &&Mark| mark.age.0 < age.0 && mark.key.overlaps(key) && mark.mode.conflicts_with(mode);
            if let Some(are_woken) = self.marks.iter().filter(is_before).map(|mark| mark.is_woken).min() {
                if holds_locks && !are_woken {
                    return Err(Denial::Restart);
                }
                self.mark(key, mode, age, worker, now, are_woken);
                return Err(Denial::Wait(Blocker::Ending));
            }
        }
        self.grant(key, mode, requester, now);
        Ok(())
    }

    /// Locks a key whatever others hold: for transactions that were prepared under another primary.
    pub(crate) fn grant(&mut self, key: LockName, mode: Mode, requester: Requester, now: Mono) {
        let age = requester.age;
        let at = self.owners.iter().position(|owner| owner.age.1 == age.1).unwrap_or_else(|| {
            self.owners.push(Owner {
                age,
                strongest: Holders::new(),
                keys: SmallVec::new(),
                since: now,
                runs_script: false,
                has_all_locks: false,
                advances_until: Mono(0),
                is_busy: false,
            });
            self.owners.len() - 1
        });
        let owner = &mut self.owners[at];
        owner.runs_script |= requester.is_script;
        let holder = Holder { id: age.1, db: key.db, mode };
        add_holder(&mut owner.strongest, holder);
        if add_holder(self.holders.entry(key.hash).or_default(), holder) {
            owner.keys.push(key.hash);
        }
    }

    /// A transaction is prepared here.
    pub(crate) fn prepared(&mut self, id: TransactionId, has_all_locks: bool) {
        if let Some(owner) = self.owners.iter_mut().find(|owner| owner.age.1 == id) {
            (owner.runs_script, owner.has_all_locks) = (false, has_all_locks);
            owner.is_busy = false;
        }
    }

    /// Takes a heartbeat of a transaction.
    pub(crate) fn note_activity(&mut self, id: TransactionId, activity: Activity, now: Mono) {
        if let Some(owner) = self.owners.iter_mut().find(|owner| owner.age.1 == id) {
            owner.is_busy = activity.is_busy;
            if activity.has_advanced {
                owner.advances_until = now + ADVANCE_LIFE;
            }
        }
    }

    /// Releases all locks of a transaction, and names the workers that are to retry.
    pub(crate) fn release(&mut self, id: TransactionId, wake: impl FnMut(u16)) {
        let Some(at) = self.owners.iter().position(|owner| owner.age.1 == id) else { return };
        for key in self.owners.swap_remove(at).keys {
            if let Some(holders) = self.holders.get_mut(&key) {
                holders.retain(|holder| holder.id != id);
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
    fn conflicts(
        &self,
        key: LockName,
        mode: Mode,
        own: Option<TransactionId>,
    ) -> impl Iterator<Item = &Owner> {
        let of = |hash: u64| self.holders.get(&hash).map_or(&[][..], |holders| &holders[..]);
        let (of_key, of_all) =
            if self.owners.is_empty() { (&[][..], &[][..]) } else { (of(key.hash), of(ALL_KEYS)) };
        let mode = if planted("share-an-exclusive-lock") && own.is_some() { Mode::Shared } else { mode };
        self.owners.iter().filter(move |owner| {
            let id = owner.age.1;
            let excludes = |it: &Holder| it.id == id && key.reaches(it.db) && it.mode.conflicts_with(mode);
            Some(id) != own
                && match key.hash {
                    ALL_KEYS => owner.strongest.iter().any(excludes),
                    _ => of_key.iter().chain(of_all).any(excludes),
                }
        })
    }

    fn mark(&mut self, key: LockName, mode: Mode, age: Age, worker: u16, now: Mono, follows: bool) {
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

/// Returns false if it only strengthens a lock.
fn add_holder(holders: &mut Holders, new: Holder) -> bool {
    let Some(held) = holders.iter_mut().find(|it| (it.id, it.db) == (new.id, new.db)) else {
        holders.push(new);
        return true;
    };
    held.mode = held.mode.max(new.mode);
    false
}

fn blocker_among<'a>(owners: impl Iterator<Item = &'a Owner>, now: Mono) -> Option<Blocker> {
    let of_one = |owner: &Owner| match owner {
        Owner { is_busy: true, .. } => Blocker::Busy,
        _ if now < owner.advances_until && !planted("time-out-behind-progress") => Blocker::Advancing,
        Owner { runs_script: true, .. } => Blocker::Running,
        _ => Blocker::Ending,
    };
    owners.map(of_one).min()
}

/// The reply to a command that waits no longer for a lock. Unless coordinators `report_activity`, any script may be busy.
pub(crate) fn locked_out(blocker: Blocker, report_activity: bool) -> &'static [u8] {
    match blocker {
        Blocker::Busy => BUSY,
        Blocker::Running if !report_activity => BUSY,
        _ => b"-TRYAGAIN A key is locked by a transaction whose outcome is not known yet\r\n",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn born(at: u64, holds_locks: bool) -> Requester {
        Requester {
            age: (at, TransactionId { coordinator: 1, sequence: at }),
            holds_locks,
            is_long: false,
            is_script: true,
        }
    }

    fn key(hash: u64) -> LockName {
        LockName::in_database(0, hash)
    }

    #[test]
    fn locks_conflict_only_in_a_common_database() {
        let names = [Some(0), Some(1), None].map(|db| [1, 2, ALL_KEYS].map(|hash| LockName { db, hash }));
        let mut conflicts = 0;
        for held in names.as_flattened() {
            for wanted in names.as_flattened() {
                let mut table = LockTable::default();
                assert_eq!(table.acquire(*held, Mode::Exclusive, born(1, true), 0, Mono(0)), Ok(()));
                let waits = table.check(*wanted, Mode::Shared, 0, Mono(0)).is_err();
                assert_eq!(waits, held.overlaps(*wanted), "{held:?} and {wanted:?}");
                conflicts += u32::from(waits);
            }
        }
        assert_eq!(conflicts, 7 * 7);
    }

    #[test]
    fn the_older_waits_and_the_younger_restarts() {
        let mut table = LockTable::default();
        assert_eq!(table.acquire(key(1), Mode::Exclusive, born(5, true), 0, Mono(0)), Ok(()));
        assert_eq!(table.acquire(key(1), Mode::Shared, born(6, true), 0, Mono(0)), Err(Denial::Restart));
        assert_eq!(
            table.acquire(key(1), Mode::Shared, born(6, false), 0, Mono(0)),
            Err(Denial::Wait(Blocker::Running))
        );
        assert_eq!(
            table.acquire(key(1), Mode::Shared, born(4, true), 0, Mono(0)),
            Err(Denial::Wait(Blocker::Running))
        );
        table.prepared(born(5, true).age.1, true);
        assert_eq!(
            table.acquire(key(1), Mode::Shared, born(7, true), 0, Mono(0)),
            Err(Denial::Wait(Blocker::Ending))
        );
    }

    #[test]
    fn readers_share_and_the_whole_partition_conflicts_with_any_key() {
        let mut table = LockTable::default();
        assert_eq!(table.acquire(key(1), Mode::Shared, born(1, true), 0, Mono(0)), Ok(()));
        assert_eq!(table.acquire(key(ALL_KEYS), Mode::Shared, born(2, true), 0, Mono(0)), Ok(()));
        assert_eq!(table.check(key(9), Mode::Shared, 0, Mono(0)), Ok(()));
        assert_eq!(table.check(key(9), Mode::Exclusive, 0, Mono(0)), Err(Blocker::Running));
        assert_eq!(
            table.acquire(key(ALL_KEYS), Mode::Exclusive, born(2, true), 0, Mono(0)),
            Err(Denial::Restart)
        );
    }

    #[test]
    fn a_waiting_command_goes_before_the_next_transaction() {
        let mut table = LockTable::default();
        let mut woken = Vec::new();
        assert_eq!(table.acquire(key(1), Mode::Exclusive, born(1, true), 0, Mono(0)), Ok(()));
        assert_eq!(table.check(key(1), Mode::Shared, 3, Mono(0)), Err(Blocker::Running));
        table.release(born(1, true).age.1, |worker| woken.push(worker));
        assert_eq!(
            table.acquire(key(1), Mode::Exclusive, born(2, true), 0, Mono(0)),
            Err(Denial::Wait(Blocker::Ending))
        );
        table.unmark(3, |worker| woken.push(worker));
        assert_eq!(woken, [3, 0]);
        assert_eq!(table.acquire(key(1), Mode::Exclusive, born(2, true), 0, Mono(0)), Ok(()));
    }
}
