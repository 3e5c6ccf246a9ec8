//! Shared transaction state: whether writes need a prepare, which partitions have some, and their clocks.

use crate::shared::Shared;
use crossbeam_utils::CachePadded;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::{PartitionId, Wall, planted};

/// Each probe forgets one part in this many of a longer round trip.
const DECAY_SHARE: u64 = 8;
const BITS: u16 = u64::BITS as u16;
/// A partition has at least one slot.
const PARTITIONS_MAX: u16 = 16_384;

/// A set of partitions.
pub(super) type PartitionBits = CachePadded<[AtomicU64; (PARTITIONS_MAX / BITS) as usize]>;

pub(super) fn no_partitions() -> PartitionBits {
    CachePadded::new([const { AtomicU64::new(0) }; _])
}

impl Shared {
    /// Whether a write to several partitions needs a transaction, lest a failure keep only part of it.
    pub(crate) fn needs_prepare(&self) -> bool {
        !self.serving.is_sole_member.load(Ordering::Acquire)
            || self.followers.exist.load(Ordering::Relaxed)
            || self.durability.has_journal.load(Ordering::Acquire)
    }

    /// The age of a transaction that begins now, by a hybrid logical clock: it is younger than all that this
    /// node has seen. By wall clocks, a node that is ahead would lose every conflict.
    pub(crate) fn next_age_us(&self) -> u64 {
        self.clock.wall_us().saturating_add(self.age_offset_us.load(Ordering::Relaxed))
    }

    /// When a transaction of this age began, by this node's wall clock.
    pub(crate) fn time_of_age(&self, age_us: u64) -> Wall {
        Wall(age_us.saturating_sub(self.age_offset_us.load(Ordering::Relaxed)) / 1_000)
    }

    /// Follows the clock of a peer's transaction. `wall` is a recent reading, which mostly saves another.
    pub(crate) fn note_age(&self, age_us: u64, wall: Wall) {
        if self.time_of_age(age_us) > wall && !planted("age-by-the-wall-clock") {
            let offset_us = age_us.saturating_sub(self.clock.wall_us());
            // Even a write that changes nothing takes the cache line from the other workers.
            if offset_us > self.age_offset_us.load(Ordering::Relaxed) {
                self.age_offset_us.fetch_max(offset_us, Ordering::Relaxed);
            }
        }
    }

    /// The size of the completion records in all partitions.
    pub fn completion_bytes(&self) -> usize {
        self.partition_locks().iter().map(|it| it.state.lock().completions.len_bytes()).sum()
    }

    /// About the longest round trip to a peer in the last second.
    pub(crate) fn round_trip(&self) -> Duration {
        Duration::from_nanos(self.round_trip_nanos.load(Ordering::Relaxed))
    }

    /// A probe has come back. Only one worker sends them.
    pub(crate) fn note_round_trip(&self, nanos: u64) {
        let former = self.round_trip_nanos.load(Ordering::Relaxed);
        self.round_trip_nanos.store(nanos.max(former - former / DECAY_SHARE), Ordering::Relaxed);
    }

    /// A partition has a branch or an outcome record. Its mutex must be held.
    pub(crate) fn note_transactions(&self, partition: PartitionId) {
        let (word, bit) = self.bit_of(partition);
        if word.load(Ordering::Relaxed) & bit == 0 {
            word.fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// A partition has no branch or outcome record. Its mutex must be held.
    pub(crate) fn note_no_transactions(&self, partition: PartitionId) {
        let (word, bit) = self.bit_of(partition);
        word.fetch_and(!bit, Ordering::Relaxed);
    }

    /// The partitions of a worker that may have branches or outcome records, ascending.
    pub(crate) fn partitions_with_transactions(&self, worker: usize) -> impl Iterator<Item = PartitionId> {
        let words =
            (0..).zip(self.transacting[worker].iter()).map(|(at, word)| (at, word.load(Ordering::Relaxed)));
        words.filter(|(_, bits)| *bits != 0).flat_map(|(at, bits)| {
            (0..BITS).filter(move |bit| bits >> bit & 1 == 1).map(move |bit| PartitionId(at * BITS + bit))
        })
    }

    fn bit_of(&self, partition: PartitionId) -> (&AtomicU64, u64) {
        (
            &self.transacting[self.owner_of(partition)][usize::from(partition.0 / BITS)],
            1 << (partition.0 % BITS),
        )
    }
}
