//! Which partitions of a node have transactions, the clock that gives those their age, and whose messages it has shown.

pub(crate) mod publication_numbers;

use self::publication_numbers::Shown;
use crate::shared::local_node::LocalNode;
use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use stdx::{PartitionId, Wall, planted};

const BITS: u16 = u64::BITS as u16;
/// A partition has at least one slot.
const PARTITIONS_MAX: u16 = 16_384;

/// A set of partitions.
type PartitionBits = CachePadded<[AtomicU64; (PARTITIONS_MAX / BITS) as usize]>;

/// What all workers of a node know of its transactions.
pub(crate) struct SharedTransactions {
    node: Arc<LocalNode>,
    /// The partitions that may have branches or outcome records, by the worker that replicates them.
    active: Box<[PartitionBits]>,
    /// How far the clock that gives transactions their age is ahead of the wall clock.
    age_offset_us: AtomicU64,
    /// Locked while messages are queued, so that a repeated query is not answered before the first has had its effect.
    pub(crate) shown: Mutex<Shown>,
}

impl SharedTransactions {
    pub(crate) fn new(node: &Arc<LocalNode>) -> SharedTransactions {
        let active =
            (0..node.config.workers).map(|_| CachePadded::new([const { AtomicU64::new(0) }; _])).collect();
        SharedTransactions {
            node: Arc::clone(node),
            active,
            age_offset_us: AtomicU64::new(0),
            shown: Mutex::default(),
        }
    }

    /// The age of a transaction that begins now, by a hybrid logical clock: it is younger than all that this
    /// node has seen. By wall clocks, a node that is ahead would lose every conflict.
    pub(crate) fn next_age_us(&self) -> u64 {
        self.node.clock.wall_us().saturating_add(self.age_offset_us.load(Ordering::Relaxed))
    }

    /// When a transaction of this age began, by this node's wall clock.
    pub(crate) fn time_of_age(&self, age_us: u64) -> Wall {
        Wall(age_us.saturating_sub(self.age_offset_us.load(Ordering::Relaxed)) / 1_000)
    }

    /// Follows the clock of a peer's transaction. `wall` is a recent reading, which mostly saves another.
    pub(crate) fn note_age(&self, age_us: u64, wall: Wall) {
        if self.time_of_age(age_us) > wall && !planted("age-by-the-wall-clock") {
            let offset_us = age_us.saturating_sub(self.node.clock.wall_us());
            // Even a write that changes nothing takes the cache line from the other workers.
            if offset_us > self.age_offset_us.load(Ordering::Relaxed) {
                self.age_offset_us.fetch_max(offset_us, Ordering::Relaxed);
            }
        }
    }

    /// A partition has a branch or an outcome record. Its mutex must be held.
    pub(crate) fn note_active(&self, partition: PartitionId) {
        let (word, bit) = self.bit_of(partition);
        if word.load(Ordering::Relaxed) & bit == 0 {
            word.fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// A partition has no branch or outcome record. Its mutex must be held.
    pub(crate) fn note_idle(&self, partition: PartitionId) {
        let (word, bit) = self.bit_of(partition);
        word.fetch_and(!bit, Ordering::Relaxed);
    }

    /// The partitions of a worker that may have branches or outcome records, ascending.
    pub(crate) fn active_partitions(&self, worker: usize) -> impl Iterator<Item = PartitionId> {
        let words =
            (0..).zip(self.active[worker].iter()).map(|(at, word)| (at, word.load(Ordering::Relaxed)));
        words.filter(|(_, bits)| *bits != 0).flat_map(|(at, bits)| {
            (0..BITS).filter(move |bit| bits >> bit & 1 == 1).map(move |bit| PartitionId(at * BITS + bit))
        })
    }

    fn bit_of(&self, partition: PartitionId) -> (&AtomicU64, u64) {
        (
            &self.active[self.node.owner_of(partition)][usize::from(partition.0 / BITS)],
            1 << (partition.0 % BITS),
        )
    }
}
