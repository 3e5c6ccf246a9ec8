//! The partitions of a node and their mutexes. The locks that transactions hold on keys are [`crate::transaction::locks`].
//!
//! A mutex guards a *group* of neighbouring partitions. With several workers a group is one partition, so they
//! rarely contend. With one worker all partitions are one group: other threads need the mutex only briefly,
//! and the worker keeps it for a whole batch instead of paying for an atomic exchange per command and stage.
//!
//! Only scripts lock partitions on demand ([`PartitionLocks::lock_more`]), and only one thread at a time may
//! wait for a lock while it holds another; a second one is refused. So there is no deadlock.

use crate::partition::State;
use crate::wire::Route;
use crossbeam_utils::CachePadded;
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use smallvec::SmallVec;
use std::time::Duration;
use stdx::PartitionId;

type GroupLock = Mutex<Box<[State]>>;

/// All partitions, in order.
pub(crate) struct PartitionLocks {
    groups: Box<[CachePadded<GroupLock>]>,
    /// Partitions of a group, as a power of two.
    group_bits: u32,
    len: u16,
    /// Held by the thread that waits for a lock while it holds others.
    waiter: CachePadded<Mutex<()>>,
}

/// One partition.
#[derive(Clone, Copy)]
pub(crate) struct PartitionHandle<'a> {
    pub(crate) id: PartitionId,
    pub(crate) state: StateLock<'a>,
}

/// The lock of a partition's state.
#[derive(Clone, Copy)]
pub(crate) struct StateLock<'a> {
    group: &'a GroupLock,
    index: usize,
}

impl<'a> StateLock<'a> {
    /// Waits for the lock. The caller must hold no other partition: see [`PartitionLocks::lock`].
    pub(crate) fn lock(self) -> MappedMutexGuard<'a, State> {
        MutexGuard::map(self.group.lock(), |states| &mut states[self.index])
    }

    /// The state, unless another thread has it locked: for work that can be postponed. A script or a command
    /// on a large value may hold the lock for long.
    pub(crate) fn try_lock(self) -> Option<MappedMutexGuard<'a, State>> {
        Some(MutexGuard::map(self.group.try_lock()?, |states| &mut states[self.index]))
    }

    /// Like `try_lock`, but waits up to `patience`.
    pub(crate) fn try_lock_for(self, patience: Duration) -> Option<MappedMutexGuard<'a, State>> {
        if patience.is_zero() {
            return self.try_lock();
        }
        Some(MutexGuard::map(self.group.try_lock_for(patience)?, |states| &mut states[self.index]))
    }
}

impl PartitionLocks {
    /// `len` empty partitions (a power of two, or none), grouped for `workers` workers.
    pub(crate) fn new(len: u16, hash_seed: u64, workers: usize) -> PartitionLocks {
        assert!(len == 0 || len.is_power_of_two(), "the map refuses any other number of partitions");
        let group_len = if workers == 1 { usize::from(len).max(1) } else { 1 };
        let mut states = (0..len).map(|number| {
            let mut state = State::new(hash_seed);
            state.store.set_number(number);
            state
        });
        let groups = (0..usize::from(len) / group_len)
            .map(|_| CachePadded::new(Mutex::new(states.by_ref().take(group_len).collect())))
            .collect();
        PartitionLocks { groups, group_bits: group_len.trailing_zeros(), len, waiter: CachePadded::default() }
    }

    pub(crate) fn len(&self) -> u16 {
        self.len
    }

    pub(crate) fn get(&self, id: PartitionId) -> Option<PartitionHandle<'_>> {
        let (group, index) = self.place(id);
        Some(PartitionHandle { id, state: StateLock { group: self.groups.get(group)?, index } })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = PartitionHandle<'_>> {
        (0..self.len).filter_map(|id| self.get(PartitionId(id)))
    }

    /// Locks a partition that exists, and takes the changes of open transactions out of its store.
    pub(crate) fn without_branches(&self, id: PartitionId) -> MappedMutexGuard<'_, State> {
        let mut state = self.get(id).expect("the number of partitions never changes").state.lock();
        state.hide_branches();
        state
    }

    /// Group of a partition, and its place there.
    #[inline]
    fn place(&self, id: PartitionId) -> (usize, usize) {
        let id = usize::from(id.0);
        (id >> self.group_bits, id & ((1 << self.group_bits) - 1))
    }

    /// All states at once, if they are one group and its lock is free.
    pub(crate) fn try_lock_all(&self) -> Option<Group<'_>> {
        match &*self.groups {
            [all] => all.try_lock(),
            _ => None,
        }
    }

    /// Locks partitions given in any order, repeats allowed; `None` if another thread holds one.
    pub(crate) fn try_lock_each(&self, ids: impl Iterator<Item = PartitionId>) -> Option<LockedEach<'_>> {
        let mut locked = LockedEach { groups: SmallVec::new(), places: SmallVec::new() };
        for (group, index) in ids.map(|id| self.place(id)) {
            let at = match self.groups.get(group)?.try_lock() {
                Some(guard) => {
                    locked.groups.push((group, guard));
                    locked.groups.len() - 1
                }
                None => locked.groups.iter().position(|(held, _)| *held == group)?,
            };
            locked.places.push((at, index));
        }
        Some(locked)
    }

    /// Locks the partitions of `routes`, which are sorted by partition.
    pub(crate) fn lock<'a>(&'a self, routes: &[Route]) -> Option<Locked<'a>> {
        if let [route] = routes {
            let group = self.place(route.partition).0;
            let guard = self.groups.get(group)?.lock();
            return Some(Locked {
                groups: SmallVec::inline([(group, guard)]),
                partition_locks: self,
                has_skipped: false,
            });
        }
        debug_assert!(
            routes.is_sorted_by_key(|route| route.partition),
            "unsorted routes could lock a group twice"
        );
        let mut wanted: SmallVec<usize, 2> =
            routes.iter().map(|route| self.place(route.partition).0).collect();
        wanted.dedup();
        if wanted.last().is_some_and(|last| *last >= self.groups.len()) {
            return None;
        }
        // Wait only for the lock that was busy at the last try.
        let mut awaited = 0;
        loop {
            let mut first = wanted.get(awaited).map(|group| self.groups[*group].lock());
            let mut locked = Locked { groups: SmallVec::new(), partition_locks: self, has_skipped: false };
            for (at, group) in wanted.iter().enumerate() {
                let guard = if at == awaited { first.take() } else { self.groups[*group].try_lock() };
                match guard {
                    Some(guard) => locked.groups.push((*group, guard)),
                    None => {
                        awaited = at;
                        break;
                    }
                }
            }
            if locked.groups.len() == wanted.len() {
                return Some(locked);
            }
        }
    }

    /// Locks one more partition out of order. If this fails, the caller must release those that it holds.
    #[must_use]
    pub(crate) fn lock_more<'a>(&'a self, locked: &mut Locked<'a>, route: Route) -> bool {
        let group = self.place(route.partition).0;
        if let Err(at) = locked.groups.binary_search_by_key(&group, |(held, _)| *held) {
            let Some(guard) = self.lock_out_of_order(group) else { return false };
            locked.groups.insert(at, (group, guard));
        }
        true
    }

    fn lock_out_of_order(&self, group: usize) -> Option<Group<'_>> {
        let lock = self.groups.get(group)?;
        lock.try_lock().or_else(|| {
            let _waiter = self.waiter.try_lock()?;
            Some(lock.lock())
        })
    }
}

/// A locked group.
pub(crate) type Group<'a> = MutexGuard<'a, Box<[State]>>;

/// The locks of several partitions.
pub(crate) struct Locked<'a> {
    groups: SmallVec<(usize, Group<'a>), 1>,
    partition_locks: &'a PartitionLocks,
    /// [`LockedStates::visit`] has left a partition out, since waiting for it might have deadlocked.
    pub(crate) has_skipped: bool,
}

/// The locks of partitions that were named one by one.
pub(crate) struct LockedEach<'a> {
    groups: SmallVec<(usize, Group<'a>), 32>,
    /// For each that was named, which of the groups has it, and where.
    places: SmallVec<(usize, usize), 32>,
}

impl LockedEach<'_> {
    /// Their states, as they were named.
    pub(crate) fn states(&self) -> impl Iterator<Item = &State> {
        let groups = self.groups.as_slice();
        self.places.iter().map(|&(at, index)| &groups[at].1[index])
    }
}

/// A locked partition.
pub(crate) type LockedState<'s> = (PartitionId, &'s mut State);

impl Locked<'_> {
    /// The state of one partition among those that were locked.
    pub(crate) fn state(&mut self, id: PartitionId) -> Option<&mut State> {
        let (group, index) = self.partition_locks.place(id);
        let groups = self.groups.as_mut_slice();
        let at = groups.binary_search_by_key(&group, |(held, _)| *held).ok()?;
        groups[at].1.get_mut(index)
    }

    /// The states of the partitions that were locked, given by the same `routes`.
    #[inline(always)]
    pub(crate) fn states<'s>(&'s mut self, routes: &[Route]) -> SmallVec<LockedState<'s>, 1> {
        let [Route { partition, .. }] = *routes else { return self.several_states(routes) };
        self.state(partition).map_or_else(SmallVec::new, |state| SmallVec::inline([(partition, state)]))
    }

    fn several_states<'s>(&'s mut self, routes: &[Route]) -> SmallVec<LockedState<'s>, 1> {
        let mut states = SmallVec::with_capacity(routes.len());
        let mut routes = routes.iter().peekable();
        for (group, guard) in &mut self.groups {
            let mut rest = &mut guard[..];
            let mut passed = 0;
            while let Some(route) =
                routes.next_if(|route| self.partition_locks.place(route.partition).0 == *group)
            {
                let index = self.partition_locks.place(route.partition).1;
                // Each route once and in order, so every state lies behind the ones before it.
                let Some((state, behind)) =
                    std::mem::take(&mut rest).get_mut(index - passed..).and_then(<[State]>::split_first_mut)
                else {
                    break;
                };
                states.push((route.partition, state));
                (rest, passed) = (behind, index + 1);
            }
        }
        states
    }
}

/// Partitions that the caller has already locked, for code that visits all partitions meanwhile.
pub(crate) trait LockedStates {
    /// Visits a partition, which is locked meanwhile if it is not among these.
    fn visit(&mut self, id: PartitionId, look: &mut dyn FnMut(&mut State));
}

impl LockedStates for Locked<'_> {
    fn visit(&mut self, id: PartitionId, look: &mut dyn FnMut(&mut State)) {
        let (group, index) = self.partition_locks.place(id);
        if let Some(state) = self.state(id) {
            look(state);
        } else if let Some(mut states) = self.partition_locks.lock_out_of_order(group) {
            look(&mut states[index]);
        } else {
            self.has_skipped = true;
        }
    }
}

/// A guard that is kept from one partition to the next as long as they are in the same group.
#[derive(Default)]
pub(crate) struct CachedGuard<'a> {
    held: Option<(usize, Group<'a>)>,
}

impl<'a> CachedGuard<'a> {
    /// The state of a partition. If it is in another group, releases the old lock and waits for the new.
    #[inline]
    pub(crate) fn switch_to(
        &mut self,
        partition_locks: &'a PartitionLocks,
        id: PartitionId,
    ) -> Option<&mut State> {
        let (group, index) = partition_locks.place(id);
        if self.held.as_ref().is_none_or(|(held, _)| *held != group) {
            self.held = None;
            self.held = Some((group, partition_locks.groups.get(group)?.lock()));
        }
        self.held.as_mut()?.1.get_mut(index)
    }

    /// All states, if they are one group; waits for its lock.
    #[inline]
    pub(crate) fn all(&mut self, partition_locks: &'a PartitionLocks) -> Option<&mut [State]> {
        let [all] = &*partition_locks.groups else { return None };
        let held = self.held.get_or_insert_with(|| (0, all.lock()));
        Some(&mut held.1)
    }

    /// Like [`CachedGuard::switch_to`], but does not wait: `None` if another thread has the lock.
    #[inline]
    pub(crate) fn try_switch_to(
        &mut self,
        partition_locks: &'a PartitionLocks,
        id: PartitionId,
    ) -> Option<&mut State> {
        let (group, index) = partition_locks.place(id);
        if self.held.as_ref().is_none_or(|(held, _)| *held != group) {
            self.held = None;
            self.held = Some((group, partition_locks.groups.get(group)?.try_lock()?));
        }
        self.held.as_mut()?.1.get_mut(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Epoch;

    fn routes(ids: &[u16]) -> Vec<Route> {
        ids.iter().map(|&id| Route { partition: PartitionId(id), primary_epoch: Epoch(1) }).collect()
    }

    #[test]
    fn the_states_that_were_asked_for_in_their_order() {
        for workers in [1, 2] {
            let partition_locks = PartitionLocks::new(16, 7, workers);
            for id in 0..16 {
                partition_locks.get(PartitionId(id)).expect("there").state.lock().epoch =
                    Epoch(u64::from(id));
            }
            for ids in [&[3][..], &[0, 15], &[1, 2, 3, 9], &[]] {
                let routes = routes(ids);
                let mut locked = partition_locks.lock(&routes).expect("all exist");
                let states = locked.states(&routes);
                let found: Vec<_> = states.iter().map(|(id, state)| (id.0, state.epoch.0 as u16)).collect();
                assert_eq!(found, ids.iter().map(|&id| (id, id)).collect::<Vec<_>>());
            }
            assert!(partition_locks.lock(&routes(&[3, 16])).is_none());
            let mut locked = partition_locks.lock(&routes(&[5])).expect("there");
            for id in [9, 2, 5, 16] {
                assert_eq!(
                    partition_locks.lock_more(&mut locked, routes(&[id])[0]),
                    id < partition_locks.len()
                );
            }
            let found: Vec<u16> =
                locked.states(&routes(&[2, 5, 9])).iter().map(|(_, state)| state.epoch.0 as u16).collect();
            assert_eq!(found, [2, 5, 9]);
            drop(locked);
            let mut lock = CachedGuard::default();
            for id in [4, 4, 12, 0] {
                let state = lock.switch_to(&partition_locks, PartitionId(id)).expect("there");
                assert_eq!(state.epoch, Epoch(u64::from(id)));
            }
            assert!(lock.switch_to(&partition_locks, PartitionId(16)).is_none());
        }
    }

    #[test]
    fn partitions_in_any_order_are_locked_unless_one_is_taken() {
        let partition_locks = PartitionLocks::new(8, 7, 2);
        let ids = [5, 1, 5, 7, 1].map(PartitionId);
        partition_locks.iter().for_each(|handle| handle.state.lock().epoch = Epoch(u64::from(handle.id.0)));
        let taken = partition_locks.lock(&routes(&[7]));
        assert!(partition_locks.try_lock_each(ids.into_iter()).is_none());
        drop(taken);
        let locked = partition_locks.try_lock_each(ids.into_iter()).expect("nothing has stayed locked");
        assert_eq!(locked.states().map(|state| state.epoch.0).collect::<Vec<_>>(), [5, 1, 5, 7, 1]);
    }

    #[test]
    fn a_waiting_thread_holds_no_other_partition() {
        let partition_locks = PartitionLocks::new(8, 7, 2);
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let partition_locks = &partition_locks;
                scope.spawn(move || {
                    for round in 0..2_000 {
                        let a = round % 8;
                        let b = (round * 3 + thread) % 8;
                        if thread % 2 == 0 {
                            // As a script: one, and then others in any order.
                            let mut locked = partition_locks.lock(&routes(&[a])).expect("there");
                            if partition_locks.lock_more(&mut locked, routes(&[b])[0]) {
                                locked.visit(PartitionId(7 - b), &mut |_| ());
                            }
                        } else {
                            let mut ids = [a, b];
                            ids.sort_unstable();
                            let several = if a == b { routes(&ids[..1]) } else { routes(&ids) };
                            assert!(partition_locks.lock(&several).is_some());
                        }
                    }
                });
            }
        });
    }

    #[test]
    fn of_two_that_want_each_others_partition_one_is_refused() {
        let partition_locks = PartitionLocks::new(2, 7, 2);
        let both_hold = std::sync::Barrier::new(2);
        let cross = |own: u16| {
            let mut locked = partition_locks.lock(&routes(&[own])).expect("there");
            both_hold.wait();
            partition_locks.lock_more(&mut locked, routes(&[1 - own])[0])
        };
        std::thread::scope(|scope| {
            let other = scope.spawn(|| cross(1));
            assert_ne!(cross(0), other.join().expect("no panic"));
        });
    }

    #[test]
    fn no_partitions_before_the_first_map() {
        let partition_locks = PartitionLocks::new(0, 7, 1);
        assert_eq!((partition_locks.len(), partition_locks.iter().count()), (0, 0));
        assert!(partition_locks.get(PartitionId(0)).is_none());
    }
}
