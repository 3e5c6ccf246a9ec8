//! Reads of keys, for `keyspace_hits` and `keyspace_misses`.

/// How many keys were found, and how many were not.
#[derive(Clone, Copy, Default)]
pub(crate) struct LookupCounts {
    pub(crate) hits: u64,
    pub(crate) misses: u64,
}

impl LookupCounts {
    #[inline]
    pub(crate) fn of(keys: usize, hits: u64) -> LookupCounts {
        LookupCounts { hits, misses: keys as u64 - hits }
    }
}
