//! What an evictor sees of the keys.

use crate::eviction::token::Token;
use stdx::{PartitionId, Random, Wall};

/// What is known of one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Facts {
    /// The use counter byte, in the policy's format.
    pub bits: u8,
    /// Redis's logarithmic counter, decayed until now.
    pub frequency: u8,
    /// Whole seconds since the last use.
    pub idle_seconds: u32,
    /// Memory that the key takes.
    pub bytes: u64,
    /// Whether the key has a TTL.
    pub expires: bool,
}

/// The keys of the partitions that an evictor chooses among.
pub trait Entries {
    /// What is known of a key; `None` if it is not there (any more).
    fn facts(&mut self, token: Token) -> Option<Facts>;

    /// Sets the use counter byte of an existing key.
    fn set_bits(&mut self, token: Token, bits: u8);

    /// The current time.
    fn now(&self) -> Wall;

    /// The number of partitions, numbered from 0. Those that allow no eviction look empty.
    fn partitions(&self) -> u16;

    /// Keys of a partition.
    fn keys_in(&mut self, id: PartitionId) -> u64;

    /// Visits a few keys of a partition: see [`crate::Partition::sample`].
    fn sample(&mut self, id: PartitionId, count: usize, random: &mut Random, visit: impl FnMut(Token, Facts));

    /// A time before which no key of a partition is due; `None` if none has a TTL.
    fn next_deadline(&mut self, id: PartitionId) -> Option<Wall>;

    /// The key of a partition that expires first, and when.
    fn soonest(&mut self, id: PartitionId) -> Option<(Wall, Token)>;
}
