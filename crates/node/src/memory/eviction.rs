//! Eviction: the evictor chooses among the keys that this node is primary of, and removals are effects.
//!
//! Replicas never evict by themselves: they receive removals like any other change. A node
//! counts all its data against its limit, replicas included, but evicts only as primary.
//! By [`crate::memory::credit`] it has the primaries of its replicas evict too.
//!
//! A store with a policy has an evictor of its own, which serves both its limit and the node's.

use crate::memory::credit::Credits;
use crate::memory::partition::credit::Credit;
use crate::memory::partition::data_meter::{Policies, Pool};
use crate::memory::usage::Usage;
use crate::partition::{PartitionLocks, Role, State};
use crate::shared::local_node::LocalNode;
use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;
use stdx::stores::Stores;
use stdx::{DatabaseSet, Mono, PartitionId, Wall, planted};
use store::Partition;
use store::evictable::{Group, Partitions};
use store::eviction::{Evictor, Policy};

/// Keys evicted in one batch. If usage is then near the limit, the rest is evicted between commands.
const EVICTIONS_MAX: usize = 256;
/// Near the limit means at most `limit / EXCESS_SHARE` above it.
pub(super) const EXCESS_SHARE: u64 = 128;
/// One of several workers evicts up to this many keys while it has the evictor, and goes up to
/// `limit / AHEAD_SHARE` below the limit, so that the next writes need no evictor.
const RUN_KEYS_MAX: usize = 64;
const AHEAD_SHARE: u64 = 1_024;
/// For a replica, a node also evicts colder keys that this does not hold, until their nodes have this share of
/// its limit free. That keeps one order, and makes room for partitions to move there.
const IDLE_SHARE: u64 = 8;
/// Keys registered with the evictor at a time, after a change of policy or role.
const ENROLLED_KEYS_MAX: usize = 512;

/// The evictor of each pool.
struct Evictors {
    node: Evictor,
    /// The databases that `node` evicts from.
    common: DatabaseSet,
    stores: BTreeMap<u8, Evictor>,
}

impl Evictors {
    fn all(&mut self) -> impl Iterator<Item = &mut Evictor> {
        self.stores.values_mut().chain([&mut self.node])
    }

    fn of(&mut self, pool: Pool) -> Option<(&mut Evictor, DatabaseSet)> {
        match pool {
            Pool::Node | Pool::Replicated => Some((&mut self.node, self.common)),
            Pool::Store(db) => Some((self.stores.get_mut(&db)?, DatabaseSet::from_iter([db]))),
        }
    }

    fn policies(&self) -> Option<Arc<Policies>> {
        let mut policies: Policies = [(Pool::Node, self.node.policy()); _];
        for (db, evictor) in &self.stores {
            policies[usize::from(*db)] = (Pool::Store(*db), evictor.policy());
        }
        (!self.stores.is_empty()).then(|| Arc::new(policies))
    }
}

/// The node's evictors.
pub(crate) struct Eviction {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    credits: Arc<Credits>,
    evictors: CachePadded<Mutex<Evictors>>,
    has_store_policies: AtomicBool,
    /// Whether any policy evicts.
    is_on: AtomicBool,
    /// Partitions with unregistered keys. A thread that holds this lock must not wait for a partition.
    enrolling: Mutex<VecDeque<PartitionId>>,
    /// Whether `enrolling` has any.
    is_enrolling: AtomicBool,
    /// The partitions below this number may have invalidated keys to free.
    reclaimable: AtomicU16,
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

/// Which victims to take.
#[derive(Clone, Copy)]
struct Search {
    databases: DatabaseSet,
    /// Those stay whose replicas have room.
    spares: bool,
    now: Mono,
    wall: Wall,
}

/// The result of trying to evict a key.
enum Attempt {
    /// There is enough memory without it, or will be.
    Needless(Room),
    /// This many were evicted.
    Evicted(usize),
    /// It cannot be evicted now, and has lost its place in the order; another key may be.
    GivenBack,
    /// None was found in the time that one choice may take.
    NotThisOne,
    /// No evictable key is left.
    NothingLeft,
}

impl Eviction {
    pub(crate) fn new(node: &Arc<LocalNode>, usage: &Arc<Usage>, credits: &Arc<Credits>) -> Eviction {
        Eviction {
            node: Arc::clone(node),
            usage: Arc::clone(usage),
            credits: Arc::clone(credits),
            evictors: Mutex::new(Evictors {
                node: Evictor::new(Policy::NoEviction, 0),
                common: DatabaseSet::ALL,
                stores: BTreeMap::new(),
            })
            .into(),
            has_store_policies: AtomicBool::new(false),
            is_on: AtomicBool::new(false),
            enrolling: Mutex::default(),
            is_enrolling: AtomicBool::new(false),
            reclaimable: AtomicU16::new(0),
        }
    }

    /// Starts or stops reporting a partition's keys to the evictor, according to its role.
    fn watch(&self, state: &mut State, id: PartitionId, evictors: &Evictors) {
        let watched = self.is_on.load(Ordering::Acquire) && matches!(state.role, Role::Primary(_));
        if watched {
            let own = evictors.stores.iter().map(|(db, evictor)| (*db, evictor.access_clock()));
            state.store.watch_each(id, evictors.node.access_clock(), own);
        } else if state.watched {
            state.store.watch(None);
        }
        state.watched = watched;
        if !state.store.is_enrolled() {
            let mut enrolling = self.enrolling.lock();
            enrolling.push_back(id);
            self.is_enrolling.store(true, Ordering::Release);
        }
    }

    /// Whether any store has a policy of its own.
    #[inline]
    pub(crate) fn has_store_policies(&self) -> bool {
        self.has_store_policies.load(Ordering::Relaxed)
    }

    /// Whether the node's policy or that of any store evicts.
    pub(crate) fn evicts(&self) -> bool {
        self.is_on.load(Ordering::Acquire)
    }

    /// Whether some keys are not registered with the evictor yet.
    pub(crate) fn is_enrolling(&self) -> bool {
        self.is_enrolling.load(Ordering::Acquire) || self.usage.data.needs_enrolment.load(Ordering::Relaxed)
    }

    /// Notes that this partition, and perhaps those below it, have invalidated keys.
    pub(crate) fn note_reclaimable(&self, id: PartitionId) {
        self.reclaimable.fetch_max(id.0 + 1, Ordering::Relaxed);
    }

    /// Where to look for invalidated keys before a live one is evicted.
    pub(crate) fn next_to_reclaim(&self) -> Option<PartitionId> {
        self.reclaimable.load(Ordering::Relaxed).checked_sub(1).map(PartitionId)
    }

    /// Moves on to the partition below, unless another worker has, or a new invalidation has come.
    pub(crate) fn note_reclaimed(&self, id: PartitionId) {
        _ = self.reclaimable.compare_exchange(id.0 + 1, id.0, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// The policy in force.
    pub(crate) fn policy(&self) -> Policy {
        self.evictors.lock().node.policy()
    }

    /// Evicts by `policy` from now on.
    pub(crate) fn set_policy(&self, policy: Policy) {
        let mut evictors = self.evictors.lock();
        if evictors.node.policy() != policy {
            evictors.node = Evictor::new(policy, self.node.clock.mono().0);
            self.attach_evictors(&mut evictors);
        }
    }

    /// Gives every store with a policy its evictor. `begin_counting` runs before the partitions get them.
    pub(super) fn set_store_policies(&self, stores: &Stores, begin_counting: impl FnOnce()) {
        let evictors = &mut *self.evictors.lock();
        let mut before = std::mem::take(&mut evictors.stores);
        for (db, policy) in stores.iter().filter_map(|it| Some((it.db, Policy::of_store(&it.rules)?))) {
            let kept = before.remove(&db).filter(|evictor| evictor.policy() == policy);
            evictors
                .stores
                .insert(db, kept.unwrap_or_else(|| Evictor::new(policy, self.node.clock.mono().0)));
        }
        evictors.common = DatabaseSet::ALL.iter().filter(|db| !evictors.stores.contains_key(db)).collect();
        self.has_store_policies.store(!evictors.stores.is_empty(), Ordering::Relaxed);
        begin_counting();
        self.attach_evictors(evictors);
    }

    /// Replaces the evictors whose last key has gone. They drop dead tokens only as other keys come and go.
    pub(crate) fn renew_idle_evictors(&self, now: Mono) {
        let Some(mut evictors) = self.evictors.try_lock() else { return };
        let Evictors { node, common, stores } = &mut *evictors;
        let is_empty = |state: &State| !state.watched || state.store.len_within(*common) == 0;
        let is_idle = node.was_used()
            && self
                .node
                .partition_locks()
                .iter()
                .all(|handle| handle.state.try_lock().is_some_and(|state| is_empty(&state)));
        let idle = stores.iter_mut().filter_map(|(db, evictor)| {
            (evictor.was_used() && self.usage.data.usage(Pool::Store(*db)).used == 0).then_some(evictor)
        });
        let mut has_renewed = false;
        for evictor in idle.chain(is_idle.then_some(node)) {
            (*evictor, has_renewed) = (Evictor::new(evictor.policy(), now.0), true);
        }
        if has_renewed {
            self.attach_evictors(&mut evictors);
        }
    }

    fn attach_evictors(&self, evictors: &mut Evictors) {
        self.count_evictors(evictors);
        let is_on = evictors.all().any(|evictor| evictor.policy() != Policy::NoEviction);
        self.is_on.store(is_on, Ordering::Release);
        self.usage.data.evicts.store(is_on, Ordering::Relaxed);
        self.choose_what_copies_carry();
        let policies = evictors.policies();
        for handle in self.node.partition_locks().iter() {
            let mut state = handle.state.lock();
            state.set_policies(policies.clone());
            self.watch(&mut state, handle.id, evictors);
        }
    }

    /// After a change of a policy, or of the map.
    pub(crate) fn choose_what_copies_carry(&self) {
        let is_current = self.node.map().feature_level() >= cluster::FeatureLevel::V0_2;
        self.usage.data.copies_uses.store(is_current && self.evicts(), Ordering::Relaxed);
        self.usage.data.knows_parts.store(is_current, Ordering::Relaxed);
    }

    /// Updates a partition's eviction hooks after a possible change of role.
    pub(crate) fn watch_by_role(&self, id: PartitionId) {
        let evictors = self.evictors.lock();
        let is_on = self.is_on.load(Ordering::Acquire);
        if let Some(handle) = self.node.partition_locks().get(id) {
            let mut state = handle.state.lock();
            if state.watched != (is_on && matches!(state.role, Role::Primary(_))) {
                self.watch(&mut state, id, &evictors);
            }
        }
    }

    /// Registers a few keys. All at once would stall a failover and all clients: 1 s per ten million.
    pub(crate) fn enrol(&self) {
        let partition_locks = self.node.partition_locks();
        let mut enrolling = self.enrolling.lock();
        if self.usage.data.needs_enrolment.load(Ordering::Relaxed) {
            self.is_enrolling.store(true, Ordering::Release);
            self.usage.data.needs_enrolment.store(false, Ordering::Release);
            *enrolling = partition_locks.iter().map(|handle| handle.id).collect();
        }
        if let Some(handle) = enrolling.pop_front().and_then(|id| partition_locks.get(id)) {
            let is_done = handle.state.try_lock().is_some_and(|mut state| {
                state.store.enrol(ENROLLED_KEYS_MAX, self.node.clock.wall());
                state.store.is_enrolled()
            });
            if !is_done {
                enrolling.push_back(handle.id);
            }
        }
        self.is_enrolling.store(!enrolling.is_empty(), Ordering::Release);
        drop(enrolling);
        self.digest();
    }

    /// Lets the evictor process the partitions' reports, unless another thread has it locked.
    pub(crate) fn digest(&self) {
        if self.is_on.load(Ordering::Acquire)
            && let Some(mut evictors) = self.evictors.try_lock()
        {
            evictors.all().for_each(Evictor::digest);
            if self.node.config.workers > 1 {
                evictors.all().for_each(|evictor| evictor.allow_for_threads());
            }
            self.count_evictors(&mut evictors);
        }
    }

    /// Where the platform does not count memory, the limit is one of data alone.
    fn count_evictors(&self, evictors: &mut Evictors) {
        if self.node.platform.memory_used().is_some() {
            self.usage
                .evictor_bytes
                .store(evictors.all().map(|it| it.memory_bytes()).sum(), Ordering::Relaxed);
        }
    }

    /// Evicts keys until a store, or the whole node, uses about `limit` bytes at most, for not much longer
    /// than `patience`. Calls `evicted` after each, with no partition locked, with its database, and the
    /// partition if that has to be queued for replication.
    pub(crate) fn make_room(
        &self,
        pool: Pool,
        limit: u64,
        now: Mono,
        patience: Duration,
        evicted: &mut dyn FnMut(u8, Option<PartitionId>),
    ) -> Room {
        if !self.is_on.load(Ordering::Acquire) || !self.node.may_serve(now) {
            return self.room_in(pool, limit);
        }
        if self.node.shortcuts.concern_site() && !self.node.is_standby() {
            // The keys are being handed over as they are. Only writes that were already running still come.
            return Room::Enough;
        }
        // Usually the first batch frees enough, so the clock is read only later.
        let mut until = None;
        let is_near = || self.room_in(pool, limit + limit / EXCESS_SHARE) != Room::None;
        loop {
            // Register keys faster than they are evicted, so that there is a choice.
            let is_enrolling = self.is_enrolling();
            if is_enrolling {
                self.enrol();
            }
            let mut count = 0;
            let mut has_given_back = false;
            for _ in 0..EVICTIONS_MAX {
                if count >= EVICTIONS_MAX {
                    break;
                }
                match self.evict_run(pool, limit, now, evicted) {
                    Attempt::Needless(room) => return room,
                    Attempt::Evicted(keys) => count += keys,
                    // If a transaction has locked all keys, going on only makes the oldest keys the newest.
                    Attempt::GivenBack if pool != Pool::Replicated && is_near() => return Room::Enough,
                    Attempt::GivenBack => has_given_back = true,
                    Attempt::NotThisOne => {}
                    Attempt::NothingLeft if is_enrolling || self.is_enrolling() => return Room::Enough,
                    Attempt::NothingLeft => return Room::None,
                }
            }
            // A new value may be as large as thousands of old ones.
            let time = self.node.clock.mono();
            if is_near() || (count == 0 && has_given_back) || time >= *until.get_or_insert(time + patience) {
                return Room::Enough;
            }
        }
    }

    /// Whether a store, or the whole node, is within `limit`.
    pub(crate) fn room_in(&self, pool: Pool, limit: u64) -> Room {
        match pool {
            Pool::Node => self.usage.room_at_hand(limit),
            // A replica that has just room for its partitions counts like this node at its own limit.
            Pool::Replicated => match self.credits.excess() {
                Some(excess) if self.usage.limit().saturating_add_signed(excess) > limit => Room::None,
                _ => Room::Enough,
            },
            Pool::Store(_) if self.usage.data.usage(pool).used <= limit => Room::Enough,
            Pool::Store(_) => Room::None,
        }
    }

    /// The pool that gives way when the node is full: the one with the most to evict.
    fn largest_pool(&self, evictors: &Evictors) -> Pool {
        let pools = evictors.stores.keys().map(|db| Pool::Store(*db)).chain([Pool::Node]);
        pools.max_by_key(|pool| self.usage.data.usage(*pool).evictable).unwrap_or(Pool::Node)
    }

    /// Evicts a key, and with several workers a few more under the same lock.
    fn evict_run(
        &self,
        pool: Pool,
        limit: u64,
        now: Mono,
        evicted: &mut dyn FnMut(u8, Option<PartitionId>),
    ) -> Attempt {
        let mut evictors = match self.evictors.try_lock() {
            Some(evictors) => evictors,
            // Its holder is making room, or waits for a partition. The next tick evicts what is left.
            None if pool == Pool::Node
                && self.room_in(pool, limit + limit / EXCESS_SHARE) == Room::Enough =>
            {
                return Attempt::Needless(Room::Enough);
            }
            None => self.evictors.lock(),
        };
        // Under the lock: another worker may just have evicted something large.
        if let room @ (Room::Enough | Room::Soon) = self.room_in(pool, limit) {
            return Attempt::Needless(room);
        }
        let from = if matches!(pool, Pool::Store(_)) { pool } else { self.largest_pool(&evictors) };
        let Some((evictor, databases)) = evictors.of(from) else { return Attempt::NothingLeft };
        let partition_locks = self.node.partition_locks();
        let spares = pool == Pool::Replicated
            && (self.usage.kept_bytes() < limit - limit / IDLE_SHARE || self.credits.need_warm_victims());
        let search = Search { databases, spares, now, wall: self.node.clock.wall() };
        evictor.digest();
        let keys_max = if self.node.config.workers > 1 { RUN_KEYS_MAX } else { 1 };
        let mut count = 0;
        while count == 0
            || (count < keys_max && self.room_in(pool, limit - limit / AHEAD_SHARE) == Room::None)
        {
            match self.evict_one(evictor, &partition_locks, search, evicted) {
                Attempt::Evicted(keys) => count += keys,
                failure if count == 0 => return failure,
                _ => break,
            }
        }
        Attempt::Evicted(count)
    }

    fn evict_one(
        &self,
        evictor: &mut Evictor,
        partition_locks: &PartitionLocks,
        search: Search,
        evicted: &mut dyn FnMut(u8, Option<PartitionId>),
    ) -> Attempt {
        let Search { databases, spares, now, wall } = search;
        let victim =
            evictor.next_victim(&mut Group::new(&mut Evictable(partition_locks), wall).within(databases));
        let Some((victim, handle)) =
            victim.and_then(|victim| Some((victim, partition_locks.get(victim.partition())?)))
        else {
            // Policies that keep tokens may have to look at more of them than one call does.
            return if evictor.is_empty() { Attempt::NothingLeft } else { Attempt::NotThisOne };
        };
        let mut state = handle.state.lock();
        let has_plenty = |credit: &Arc<Credit>| credit.left() > self.usage.limit() / IDLE_SHARE;
        let stays = spares && state.credits.iter().all(has_plenty);
        let mut events = self.node.events.enabled().is_on().then(|| self.node.events.unpublished.lock());
        let key = if stays {
            None
        } else {
            state.evict(evictor.policy(), victim, wall, now, events.as_deref_mut())
        };
        let Some(key) = key else {
            // Under LRU it would be the oldest again, and no other key would have its turn.
            if !planted("try-the-same-victim-again") {
                state.store.spare(victim);
            }
            drop((state, events));
            evictor.give_back(victim);
            return Attempt::GivenBack;
        };
        if self.node.config.workers > 1 {
            state.recount_data();
        }
        let queue = state.has_peers() && !std::mem::replace(&mut state.is_replication_queued, true);
        let garbage = state.store.take_garbage();
        drop((state, events));
        // Before unlocking the evictor: the next eviction must count these bytes as freed.
        self.node.free(garbage);
        self.node.platform.note_eviction(victim.db(), &key);
        evicted(victim.db(), queue.then_some(handle.id));
        Attempt::Evicted(1)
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
