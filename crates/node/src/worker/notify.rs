//! What clients are sent without asking: keyspace events, invalidations and MONITOR lines.

mod invalidation;
mod keyspace;
mod monitor;
pub(crate) mod tracking;
mod tracking_table;
