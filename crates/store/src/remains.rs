//! Parts of values that a change has cut off. They leave with the partition's [garbage](crate::Garbage).

use std::fmt::Debug;

/// One part that is no longer in any value.
pub(crate) type Remains = Box<dyn SlowToFree>;

/// Something that should not be dropped under a partition's lock.
pub(crate) trait SlowToFree: Debug + Send {
    /// The memory that dropping it frees.
    fn memory_bytes(&self) -> usize;

    /// Roughly how many allocations it has.
    fn allocations(&self) -> usize {
        1
    }
}
