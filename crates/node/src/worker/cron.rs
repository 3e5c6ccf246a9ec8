//! Background work between turns: expiry, eviction and defragmentation.

mod defrag;
pub(crate) mod expiry;
mod maxmemory;
mod replica_memory;
