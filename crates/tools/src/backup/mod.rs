//! `hypercache backup` and `hypercache restore`: a cluster's keys, functions and users in one file.
//!
//! The file is what a node sends for SYNC (`docs/internals/formats/backup.md`). One function checks it: while it
//! arrives, and again before a restore changes anything. Connections and loading are those of the import.

pub mod command;
pub(crate) mod contents;
mod fetch;
mod location;
mod pick;
mod restore;
mod s3;
pub mod schedule;
mod stores;

/// Bytes of a file that are read or written at once.
const BUFFER_BYTES: usize = 256 * 1024;
