//! Whole clusters in one thread, on the code that runs in production, by a seed that repeats.
//!
//! ```text
//!   seed --> faults --> weather, machines                        clients --> history --> linear, counters
//!                            |                                      ^                         |
//!                            v                                      v                         v
//!   one queue of events: data links ---- worker turns ---- connections                   violations
//!                        requests  ----- control planes ---------> invariants ----------------^
//! ```
//!
//! A run has five parts. Three nodes form a cluster. Then clients work while, for some seconds, others join, processes are
//! killed, stopped and started, nodes leave, directions of the network are cut, links break, clocks run apart and are set. Everything is
//! mended: within a bound all nodes have to be members again, every copy in its place, every question answered. Every key that
//! was ever used is read once more. Then it is asked whether all answers can be explained by one copy of each key. Other
//! clients run the multi-key workloads of the crate `workload` meanwhile, and its checkers judge those.
//!
//! What is real: workers, partitions, replication and hand-overs (`node`, `replication`, `store`); the control plane of the
//! `hypercache` crate with its requests, their encoding and time-outs; `openraft`, on a runtime of one thread whose time stands
//! still until the simulation moves it; the Raft log's journal; in a quarter of the runs `persistence`, on a disk that loses in a
//! crash what was not synced. What is played: sockets, threads, the disk of the Raft log, which is durable at once, and gossip,
//! which here says of everybody that he is there.
//!
//! What a failure looks like: the seed, what was violated, and for a key its last operations. The same seed does it again.
//! Whether checkers see anything is checked too: [`BUGS`] are mistakes in production code that are switched on by name.
//!
//! # Left out
//!
//! Threads that run at once: turns of workers follow each other. Snapshots of data on disk. Limits of memory.

#![cfg(feature = "simulator")]

mod bugs;
mod busy;
mod clients;
mod conditions;
mod connection;
mod counters;
mod faults;
mod invariants;
mod lent;
mod links;
mod machine;
mod multi_key;
mod platform;
mod post;
mod raft_disk;
mod run;
mod scale;
mod setup;
mod world;

pub use bugs::{BUGS, Bug};
pub use run::{run, run_with};
pub use scale::{Scale, scale};
pub use setup::{Report, Setup};
