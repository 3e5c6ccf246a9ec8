//! Prefetches the collections of a batch, after their keys: one pass per pointer on the way to an element.

use crate::base::KeyLocation;
use crate::partition::{CachedGuard, PartitionLocks};
use commands::Command;
use commands::table::Group;
use protocol::ShapedArgs;
use stdx::hash::hash64;

/// The argument that most likely names an element of a command's collection. A wrong guess costs only time.
#[derive(Clone, Copy)]
pub(super) enum Element {
    Unnamed,
    Third,
    Last,
}

/// The collections yet to be prefetched: the index of each one's location, and the hash of the element.
#[derive(Default)]
pub(super) struct WantedCollections(Vec<(usize, u64)>);

impl Element {
    /// `None` if the command is not for a collection.
    pub(super) fn of(command: &Command) -> Option<Element> {
        match command.group {
            Group::Hash | Group::Set => Some(Element::Third),
            Group::SortedSet => Some(Element::Last),
            Group::List | Group::Stream => Some(Element::Unnamed),
            _ => None,
        }
    }

    /// The hash of that argument of the command at the start of `input`.
    #[inline(always)]
    pub(super) fn hash(self, seed: u64, args: ShapedArgs, input: &[u8]) -> u64 {
        let element = match self {
            Element::Unnamed => None,
            Element::Third => args.third(input),
            Element::Last => args.last(input),
        };
        element.map_or(0, |element| hash64(seed, element))
    }
}

impl WantedCollections {
    #[inline]
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Adds the collection at the last of `locations`, unless it is remote or repeats the one before.
    #[inline]
    pub(super) fn add(&mut self, locations: &[KeyLocation], element: u64) {
        let Some(location) = locations.last().filter(|location| location.here) else { return };
        let is_same = |&(at, other): &(usize, u64)| {
            other == element && locations[at].locator.hash() == location.locator.hash()
        };
        if !self.0.last().is_some_and(is_same) {
            self.0.push((locations.len() - 1, element));
        }
    }

    /// Makes passes while the misses of several collections can overlap.
    #[inline]
    pub(super) fn prefetch(&mut self, partition_locks: &PartitionLocks, locations: &[KeyLocation]) {
        let mut depth = 0;
        while self.0.len() > 1 {
            self.pass(partition_locks, locations, depth);
            depth += 1;
        }
    }

    #[inline(never)]
    fn pass(&mut self, partition_locks: &PartitionLocks, locations: &[KeyLocation], depth: usize) {
        let mut lock = CachedGuard::default();
        let mut kept = 0;
        for index in 0..self.0.len() {
            let (at, element) = self.0[index];
            let KeyLocation { db, partition, locator, .. } = locations[at];
            if let Some(state) = lock.try_switch_to(partition_locks, partition)
                && state.store.prefetch_collection(db, locator, element, depth)
            {
                self.0[kept] = (at, element);
                kept += 1;
            }
        }
        self.0.truncate(kept);
    }
}
