//! Eviction: the evictor chooses among the keys that this node is primary of, and removals are effects.
//!
//! Replicas never evict by themselves: they receive removals like any other change (design rule 10). A node
//! counts all its data against its limit, replicas included, but evicts only as primary.
//! [`crate::shared::memory_budget`] keeps the replicas from crowding out its own keys.

use crate::partition::{PartitionLocks, Role, State};
use crate::shared::Shared;
use commands::context::Touched;
use commands::events::Event;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use stdx::{Mono, PartitionId, Wall};
use store::Partition;
use store::eviction::{Evictor, Group, Partitions, Policy, Scope, Token};

/// Keys evicted in one batch. If usage is then near the limit, the rest is evicted between commands.
const EVICTIONS_MAX: usize = 256;
/// Near the limit means at most `limit / EXCESS_SHARE` above it.
const EXCESS_SHARE: u64 = 128;
/// Keys registered with the evictor at a time, after a change of policy or role.
const ENROLLED_KEYS_MAX: usize = 512;

/// The node's evictor.
pub(crate) struct Eviction {
    evictor: Mutex<Evictor>,
    /// Whether the policy evicts at all.
    is_on: AtomicBool,
    /// Partitions with unregistered keys. A thread that holds this lock must not wait for a partition.
    enrolling: Mutex<VecDeque<PartitionId>>,
    /// Whether there are any.
    is_enrolling: AtomicBool,
    /// Keys are evicted above this size for the sake of replicas: see [`crate::shared::memory_budget`].
    pub(crate) allowed_bytes: AtomicU64,
}

/// The result of trying to free memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Room {
    /// There is enough memory, or as much was freed as one command may wait for.
    Enough,
    /// There will be enough once removed values have been freed.
    Soon,
    /// No memory can be freed.
    None,
}

/// The result of trying to evict a key.
enum Attempt {
    /// There is enough memory without it, or will be.
    Needless(Room),
    /// It was evicted; with the partition if that has to be queued for replication.
    Evicted(Option<PartitionId>),
    /// It cannot be evicted now, and has lost its place in the order; another key may be.
    GivenBack,
    /// None was found in the time that one choice may take.
    NotThisOne,
    /// No evictable key is left.
    NothingLeft,
}

impl Eviction {
    pub(crate) fn new() -> Eviction {
        Eviction {
            evictor: Mutex::new(Evictor::new(Policy::NoEviction, 0)),
            is_on: AtomicBool::new(false),
            enrolling: Mutex::default(),
            is_enrolling: AtomicBool::new(false),
            allowed_bytes: AtomicU64::new(u64::MAX),
        }
    }
}

/// The partitions of a node in which keys may be evicted.
struct Evictable<'a>(&'a PartitionLocks);

impl Partitions for Evictable<'_> {
    fn len(&self) -> u16 {
        self.0.len()
    }

    fn with<R>(&mut self, id: PartitionId, f: impl FnOnce(&mut Partition) -> R) -> Option<R> {
        // Include partitions being handed over, or the evictor would take their keys for deleted.
        let mut state = self.0.get(id)?.state.lock();
        state.watched.then(|| f(&mut state.store))
    }
}

impl State {
    fn may_evict(&self) -> bool {
        !self.is_handing_over && matches!(self.role, Role::Primary(_))
    }

    /// Removes the key of a token; false if it cannot be removed here and now.
    fn evict(
        &mut self,
        (policy, token): (Policy, Token),
        wall: Wall,
        now: Mono,
        events: Option<&mut Vec<Event>>,
    ) -> bool {
        if !self.may_evict() {
            return false;
        }
        // Its TTL may have been removed since the evictor looked at it.
        let has_deadline = || self.store.facts(token, wall).is_some_and(|facts| facts.expires);
        if matches!(policy, Policy::Evict(Scope::Volatile, _)) && !has_deadline() {
            return false;
        }
        let Some((key, hash)) = self.store.key_of(token) else { return false };
        if self.branches.locks.is_locked(hash) {
            return false;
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
        true
    }

    /// Starts or stops reporting this partition's keys to the evictor, according to its role.
    fn tell(&mut self, id: PartitionId, evictor: &Evictor, eviction: &Eviction) {
        let watched = evictor.policy() != Policy::NoEviction && matches!(self.role, Role::Primary(_));
        if watched || self.watched {
            self.store.watch(watched.then(|| (Arc::clone(evictor.access_clock()), id)));
        }
        self.watched = watched;
        if !self.store.is_enrolled() {
            let mut enrolling = eviction.enrolling.lock();
            enrolling.push_back(id);
            eviction.is_enrolling.store(true, Ordering::Release);
        }
    }
}

impl Shared {
    /// The policy in force.
    pub fn eviction_policy(&self) -> Policy {
        self.eviction.evictor.lock().policy()
    }

    /// Evicts by `policy` from now on.
    pub(crate) fn set_eviction_policy(&self, policy: Policy) {
        let mut evictor = self.eviction.evictor.lock();
        if evictor.policy() == policy {
            return;
        }
        *evictor = Evictor::new(policy, self.clock.mono().0);
        self.count_evictor(&evictor);
        let is_on = policy != Policy::NoEviction;
        self.eviction.is_on.store(is_on, Ordering::Release);
        for cell in self.cells().iter() {
            cell.state.lock().tell(cell.id, &evictor, &self.eviction);
        }
    }

    /// Updates a partition's eviction hooks after a possible change of role.
    pub(crate) fn watch_by_role(&self, id: PartitionId) {
        let evictor = self.eviction.evictor.lock();
        let is_on = self.eviction.is_on.load(Ordering::Acquire);
        if let Some(cell) = self.cells().get(id) {
            let mut state = cell.state.lock();
            if state.watched != (is_on && matches!(state.role, Role::Primary(_))) {
                state.tell(id, &evictor, &self.eviction);
            }
        }
    }

    /// Whether some keys are not registered with the evictor yet.
    pub(crate) fn is_enrolling(&self) -> bool {
        self.eviction.is_enrolling.load(Ordering::Acquire)
    }

    /// Registers a few keys. All at once would stall a failover and all clients: 1 s per ten million.
    pub(crate) fn enrol(&self) {
        let cells = self.cells();
        let mut enrolling = self.eviction.enrolling.lock();
        if let Some(cell) = enrolling.pop_front().and_then(|id| cells.get(id)) {
            let is_done = cell.state.try_lock().is_some_and(|mut state| {
                state.store.enrol(ENROLLED_KEYS_MAX);
                state.store.is_enrolled()
            });
            if !is_done {
                enrolling.push_back(cell.id);
            }
        }
        self.eviction.is_enrolling.store(!enrolling.is_empty(), Ordering::Release);
        drop(enrolling);
        self.digest_evictions();
    }

    /// Lets the evictor process the partitions' reports, unless another thread has it locked.
    pub(crate) fn digest_evictions(&self) {
        if self.eviction.is_on.load(Ordering::Acquire)
            && let Some(mut evictor) = self.eviction.evictor.try_lock()
        {
            evictor.digest();
            self.count_evictor(&evictor);
        }
    }

    /// Where the platform does not count memory, the limit is one of data alone.
    fn count_evictor(&self, evictor: &Evictor) {
        if self.platform.memory_used().is_some() {
            self.memory.evictor_bytes.store(evictor.memory_bytes(), Ordering::Relaxed);
        }
    }

    /// Excludes this thread's allocations from `maxmemory`, or not: see [`crate::Platform::set_apart`].
    pub fn set_apart(&self, is_apart: bool) {
        self.platform.set_apart(is_apart);
    }

    /// Evicts keys until about `limit` bytes at most are in use, for not much longer than `patience`. Calls
    /// `evicted` after each, with no lock held, with the partition if it has to be queued for replication.
    pub(crate) fn make_room(
        &self,
        limit: u64,
        (now, patience): (Mono, Duration),
        evicted: &mut dyn FnMut(Option<PartitionId>),
    ) -> Room {
        if !self.eviction.is_on.load(Ordering::Acquire) || !self.may_serve(now) {
            return self.room_at_hand(limit);
        }
        // Usually the first batch frees enough, so the clock is read only later.
        let mut until = None;
        let is_near = || self.memory_kept() <= limit + limit / EXCESS_SHARE;
        loop {
            // Register keys faster than they are evicted, so that there is a choice.
            let is_enrolling = self.is_enrolling();
            if is_enrolling {
                self.enrol();
            }
            let mut count = 0;
            for _ in 0..EVICTIONS_MAX {
                match self.evict_one(limit, now) {
                    Attempt::Needless(room) => return room,
                    Attempt::Evicted(to_replicate) => {
                        count += 1;
                        evicted(to_replicate);
                    }
                    // If a transaction has locked all keys, going on only makes the oldest keys the newest.
                    Attempt::GivenBack if is_near() => return Room::Enough,
                    Attempt::GivenBack | Attempt::NotThisOne => {}
                    Attempt::NothingLeft if is_enrolling => return Room::Enough,
                    Attempt::NothingLeft => return Room::None,
                }
            }
            // A new value may be as large as thousands of old ones.
            let time = self.clock.mono();
            if is_near() || count == 0 || time >= *until.get_or_insert(time + patience) {
                return Room::Enough;
            }
        }
    }

    /// The memory state without evicting. Bytes waiting for lazy free cause no eviction and no refusal.
    pub(crate) fn room_at_hand(&self, limit: u64) -> Room {
        match limit.checked_sub(self.memory_kept()) {
            None => Room::None,
            Some(free) if self.platform.discarded_bytes() > free.saturating_add(limit / EXCESS_SHARE) => {
                Room::Soon
            }
            Some(_) => Room::Enough,
        }
    }

    fn evict_one(&self, limit: u64, now: Mono) -> Attempt {
        let mut evictor = self.eviction.evictor.lock();
        // Under the lock: another worker may just have evicted something large.
        if let room @ (Room::Enough | Room::Soon) = self.room_at_hand(limit) {
            return Attempt::Needless(room);
        }
        let (cells, wall) = (self.cells(), self.clock.wall());
        let victim = evictor.victim(&mut Group::new(&mut Evictable(&cells), wall));
        let Some((victim, cell)) = victim.and_then(|victim| Some((victim, cells.get(victim.partition())?)))
        else {
            // Policies that keep tokens may have to look at more of them than one call does.
            return if evictor.is_empty() { Attempt::NothingLeft } else { Attempt::NotThisOne };
        };
        let mut state = cell.state.lock();
        let mut events = self.events.unpublished.lock();
        let notes = self.events().is_on().then_some(&mut *events);
        if !state.evict((evictor.policy(), victim), wall, now, notes) {
            drop((state, events));
            evictor.give_back(victim);
            return Attempt::GivenBack;
        }
        let queue = state.has_peers() && !std::mem::replace(&mut state.is_replication_queued, true);
        let garbage = state.store.take_garbage();
        drop((state, events));
        // Before unlocking the evictor: the next eviction must count these bytes as freed.
        self.free(garbage);
        Attempt::Evicted(queue.then_some(cell.id))
    }
}
