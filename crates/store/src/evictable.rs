//! The keys of a group of partitions, as the [`Entries`] among which an evictor chooses.

use crate::Partition;
use crate::eviction::{Entries, Facts, Token};
use stdx::{DatabaseSet, PartitionId, Random, Wall};

/// Access to partitions, whatever locks protect them.
pub trait Partitions {
    /// How many there are, the first being 0.
    fn len(&self) -> u16;

    /// Whether there are none.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Runs `f` on a partition if keys may be evicted from it here and now.
    fn with<R>(&mut self, id: PartitionId, f: impl FnOnce(&mut Partition) -> R) -> Option<R>;
}

/// The keys of partitions at one time.
#[derive(Debug)]
pub struct Group<'a, P> {
    partitions: &'a mut P,
    now: Wall,
    databases: DatabaseSet,
}

impl<'a, P: Partitions> Group<'a, P> {
    /// The keys of `partitions`; `now` is what idleness is counted to.
    pub fn new(partitions: &'a mut P, now: Wall) -> Group<'a, P> {
        Group { partitions, now, databases: DatabaseSet::ALL }
    }

    /// Only the keys of these databases.
    #[must_use]
    pub fn within(self, databases: DatabaseSet) -> Group<'a, P> {
        Group { databases, ..self }
    }
}

impl<P: Partitions> Entries for Group<'_, P> {
    fn facts(&mut self, token: Token) -> Option<Facts> {
        self.databases.contains(token.db()).then_some(())?;
        let now = self.now;
        self.partitions.with(token.partition(), |partition| partition.facts(token, now))?
    }

    fn set_bits(&mut self, token: Token, bits: u8) {
        self.partitions.with(token.partition(), |partition| partition.set_bits(token, bits));
    }

    fn now(&self) -> Wall {
        self.now
    }

    fn partitions(&self) -> u16 {
        self.partitions.len()
    }

    fn keys_in(&mut self, id: PartitionId) -> u64 {
        self.partitions.with(id, |partition| partition.len_within(self.databases)).unwrap_or(0)
    }

    fn sample(
        &mut self,
        id: PartitionId,
        count: usize,
        random: &mut Random,
        visit: impl FnMut(Token, Facts),
    ) {
        self.partitions
            .with(id, |partition| partition.sample(id, self.databases, count, random, self.now, visit));
    }

    fn next_deadline(&mut self, id: PartitionId) -> Option<Wall> {
        self.partitions.with(id, |partition| partition.next_deadline_within(self.databases))?
    }

    fn soonest(&mut self, id: PartitionId) -> Option<(Wall, Token)> {
        self.partitions.with(id, |partition| partition.soonest_token(id, self.databases))?
    }
}
