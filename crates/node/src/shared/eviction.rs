//! Eviction on a node: the evictor chooses among the keys that this node is primary of, and removals are effects.
//!
//! Replicas never evict by themselves: they hear of removals as of any other change (rule 10 of the design). A node counts
//! all that it holds against its limit, copies of others' partitions too, and makes room among what it may change. What keeps
//! those copies from crowding out its own keys is [`crate::shared::memory_budget`].

use super::Shared;
use crate::partition::locks::PartitionLocks;
use crate::partition::{Role, State};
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

/// Keys evicted at a time. Then a command may go on if the limit is nearly kept; the rest is evicted between commands.
const EVICTIONS_MAX: usize = 256;
/// Nearly: by this share of it.
const EXCESS_SHARE: u64 = 128;
/// Keys that the evictor is told of at a time, when the policy or a role is new.
const ENROLLED_KEYS_MAX: usize = 512;

/// The node's evictor.
pub(crate) struct Eviction {
    evictor: Mutex<Evictor>,
    /// Whether the policy evicts at all.
    is_on: AtomicBool,
    /// Partitions with keys that the evictor does not know yet. Who holds this waits for no partition.
    enrolling: Mutex<VecDeque<PartitionId>>,
    /// Whether there are any.
    is_enrolling: AtomicBool,
    /// Keys are evicted above so many bytes for the sake of replicas: see [`crate::shared::memory_budget`].
    pub(crate) allowed_bytes: AtomicU64,
}

/// How making room went.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Room {
    /// There is room, or as much was made as one command may wait for.
    Enough,
    /// Much is missing until what has been removed is freed.
    Soon,
    /// There is none to be made.
    None,
}

/// What came of trying to evict a key.
enum Attempt {
    /// There is room without it, or will be.
    Needless(Room),
    /// It is gone; the partition, if it has something to send now.
    Evicted(Option<PartitionId>),
    /// It could not be, here and now, and has lost its place in the order; another may.
    GivenBack,
    /// None was found in the time that one choice may take.
    NotThisOne,
    /// There is none that may.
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
        // Also one that is being handed over: the evictor would take its keys for gone if it did not see them.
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
        // It may have lost its deadline since the evictor looked at it.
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

    /// Tells the evictor of this partition's keys, or no longer does, by its role.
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

    /// A partition may have become one whose keys may be evicted, or ceased to be.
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

    /// Whether there are keys that the evictor has not been told of.
    pub(crate) fn is_enrolling(&self) -> bool {
        self.eviction.is_enrolling.load(Ordering::Acquire)
    }

    /// Tells the evictor of a few of them. All at once would hold up a failover, and all clients, for a second for every ten million.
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

    /// Lets the evictor take in what partitions told it, if nobody else is at it.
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

    /// What the calling thread allocates counts no longer against `maxmemory`, or does again; see [`crate::Platform::set_apart`].
    pub fn set_apart(&self, is_apart: bool) {
        self.platform.set_apart(is_apart);
    }

    /// Evicts keys until no more than `limit` bytes are in use, or nearly so; for not much longer than `patience`. `evicted` is
    /// called after each, without any lock, with the partition if it has something to send now.
    pub(crate) fn make_room(
        &self,
        limit: u64,
        (now, patience): (Mono, Duration),
        evicted: &mut dyn FnMut(Option<PartitionId>),
    ) -> Room {
        if !self.eviction.is_on.load(Ordering::Acquire) || !self.may_serve(now) {
            return self.room_at_hand(limit);
        }
        // Most of the time the first keys make room enough, and the time is of no interest.
        let mut until = None;
        let is_near = || self.memory_kept() <= limit + limit / EXCESS_SHARE;
        loop {
            // So there are more keys to choose from than go.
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
                    // While a transaction has all keys locked, trying on would only make the oldest keys the newest.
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

    /// The room that there is without evicting. For what has been removed and is not freed yet nothing is evicted, and nothing refused.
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
        let mut events = self.happened.lock();
        let notes = self.events().is_on().then_some(&mut *events);
        if !state.evict((evictor.policy(), victim), wall, now, notes) {
            drop((state, events));
            evictor.give_back(victim);
            return Attempt::GivenBack;
        }
        let queue = state.has_peers() && !std::mem::replace(&mut state.is_replication_queued, true);
        let garbage = state.store.take_garbage();
        drop((state, events));
        // The next to evict has to find it counted as good as free.
        self.free(garbage);
        Attempt::Evicted(queue.then_some(cell.id))
    }
}
