//! What a worker records about commands: hot keys and the slow log.

pub(crate) mod hot_key_sampling;
mod slowlog;
