//! Workloads of transactions over several keys, and the checkers that judge their histories.
//!
//! | workload | what clients do | what must hold |
//! |---|---|---|
//! | [`Workload::Append`] | append unique numbers to lists, and read the lists | no dependency cycle: strict serializability |
//! | [`Workload::Bank`] | transfer money between accounts, and read all accounts | the total never changes |
//! | [`Workload::Generic`] | run every multi-key command of the command table beside single-key ones | one sequential store explains all replies |
//!
//! A driver owns connections and time. It asks [`Workloads`] for the commands that a client sends next, sends them as one
//! pipeline, and hands back the replies, or says that the connection broke. Each operation stays within one [`KeyGroup`]. A group is
//! retired after a bounded number of operations, read a last time once the cluster has healed, and checked alone: strict
//! serializability of disjoint groups implies that of all of them together.
//!
//! The crate must not know servers, sockets or clocks, nor how a node executes transactions.
//!
//! # Left out
//!
//! Expiry, commands over the whole keyspace (`KEYS`, `SCAN`, `FLUSHALL`), databases other than 0, and the order of pipelined
//! operations: a client has one operation under way. An `EXEC` that `WATCH` aborts without need is not a violation.

mod append;
mod bank;
mod figures;
mod generic;
mod group;
mod operation;
mod request;
mod violation;
mod workloads;

pub use figures::{Figures, held_by_transactions};
pub use generic::multi_key_commands;
pub use group::{KeyGroup, Workload};
pub use operation::{Client, CommandLine, Operation};
pub use request::load_library;
pub use violation::{Anomaly, Violation};
pub use workloads::Workloads;

/// One of `choices`, which is not empty.
fn pick<'a, T>(random: &mut stdx::Random, choices: &'a [T]) -> &'a T {
    &choices[random.below(choices.len() as u64) as usize]
}
