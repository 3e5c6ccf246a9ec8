//! What a worker records about commands: hot keys and the command logs.

pub(crate) mod hot_key_sampling;
mod large_commands;
mod slowlog;
