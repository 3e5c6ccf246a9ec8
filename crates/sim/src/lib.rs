//! A deterministic simulator: whole clusters of production code on one thread, reproducible from a seed.
//!
//! ```text
//!   seed --> faults --> network, machines                        clients --> history --> linear, counters
//!                            |                                      ^                         |
//!                            v                                      v                         v
//!   one queue of events: data links ---- worker turns ---- connections                   violations
//!                        requests  ----- control planes ---------> invariants ----------------^
//! ```
//!
//! A run has five parts. Three nodes form a cluster. Clients work for some seconds while nodes join and
//! leave, processes are killed, stopped and started, the network is cut, links break, and clocks drift and
//! jump. All is repaired: within a bound all nodes must be members again, every replica in place, every
//! request answered. With data on disk, a total outage follows, which one disk does not survive intact.
//! Every key ever used is read once more. Finally each key's history is checked for
//! linearizability. Meanwhile other clients run the multi-key workloads of `workload`, which has its
//! checkers. One run in three ends with more faults under skewed clocks, for the checkers of TTLs and `TIME`.
//!
//! The seed also draws [`Options`], such as a memory limit, indexes and a standby. [`Coverage`] counts which have met.
//! Three options add parts with checkers of their own: clients that never retry (`failover`), what a power loss may cost
//! (`power_loss`), and switches of sites and the retention of backups (`sites`).
//!
//! What is real: workers, partitions, replication and hand-overs (`node`, `replication`, `store`); the
//! control plane (`control`) with its requests, their encoding and timeouts; `openraft`, on a single-threaded
//! runtime whose time only the simulation advances; the Raft log's journal; in runs with logs
//! `persistence`, on a disk that loses unsynced data in a crash. What is simulated: sockets, threads, the
//! disk of the Raft log, which is durable at once, and gossip, which here reports every node as up.
//!
//! A failure prints the seed, the violation, and for a key its last operations. The same seed reproduces it.
//! The checkers are tested too: [`BUGS`] are bugs in production code that are switched on by name.
//!
//! # Left out
//!
//! Concurrent threads: workers take turns.

#![cfg(feature = "simulator")]

mod bugs;
mod conditions;
mod counters;
mod coverage;
mod download;
mod failover;
mod machine;
#[cfg(test)]
mod memory;
mod network;
mod options;
mod platform;
mod power_loss;
mod raft_disk;
mod run;
mod scale;
mod setup;
mod sites;
mod ttl_keys;
mod world;

pub use bugs::{BUGS, Bug};
pub use coverage::Coverage;
pub use options::with_options;
pub use run::{run, run_with};
pub use scale::{Scale, scale};
pub use setup::{Report, Setup};
pub use workload::Options;
