//! A standby's link, its promotion, and scheduled backups, as state machines.
//!
//! A driver gives each machine the time and the results of its I/O, so the simulator runs the same code as a server.
//! This crate must not know sockets, files or threads.

pub mod redact;
pub mod resp;
pub mod rewrite;
pub mod schedule;
pub mod standby;
