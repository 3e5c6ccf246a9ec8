//! Where a key is stored: computed once per command, before it runs.

use stdx::PartitionId;
use store::Locator;

/// A key's database, partition, hash and, after prefetching, where it was seen.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyLocation {
    pub(crate) db: u8,
    pub(crate) partition: PartitionId,
    pub(crate) locator: Locator,
    /// Whether this node will look the key up, so that prefetching pays.
    pub(crate) here: bool,
}
