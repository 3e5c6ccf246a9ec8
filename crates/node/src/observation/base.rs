//! The counters and names that every layer reports with.

pub(crate) mod cause;
pub(super) mod log_arguments;
pub(crate) mod lookup_counts;
pub mod stats;
