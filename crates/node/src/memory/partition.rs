//! What each partition counts and does for the memory limits, under its mutex.

pub(crate) mod batched_sum;
pub(crate) mod credit;
pub(crate) mod data_meter;
mod eviction;
