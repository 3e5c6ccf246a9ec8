//! Workloads of transactions over several keys, and the checkers that judge their histories.
//!
//! - [`Workload::Append`]: append unique numbers to lists and read them; must be strictly serializable.
//! - [`Workload::Bank`]: transfer money between accounts and read them all; the total must never change.
//! - [`Workload::Generic`]: run every multi-key command of the command table beside single-key ones; one
//!   sequential store must explain all replies.
//! - [`Workloads::begin_cache_aside`]: fill a cache from a model database, and invalidate it; no read may be
//!   older than an answered invalidation. It has keys of its own, and no groups.
//! - [`Documents`]: values that fill the memory, and searches for them. A driver runs it by itself.
//! - [`ExactlyOnce`]: counters and jobs of clients that never retry. A driver runs it by itself.
//! - [`Messages`]: transactions that publish, and their subscribers. A driver runs it by itself.
//! - [`Timed`]: store `TIME`, and watch keys expire, under skewed clocks. A driver runs it by itself.
//!
//! A driver owns connections and time. It asks [`Workloads`] for a client's next commands, sends them as one
//! pipeline, and hands back the replies or reports a broken connection. Each operation stays within one
//! [`KeyGroup`]. A group is retired after a bounded number of operations, read a last time once the cluster
//! has healed, and checked alone: strict serializability of disjoint groups implies that of their union.
//!
//! The crate must not know servers, sockets or clocks, nor how a node executes transactions.
//!
//! # Left out of the groups
//!
//! Expiry, whole-keyspace commands (`KEYS`, `SCAN`, `FLUSHALL`), databases other than 0, and the order of
//! pipelined operations: a client has only one in flight. A needless abort by `WATCH` is not a violation.

mod append;
mod bank;
mod cache_aside;
mod documents;
mod exactly_once;
mod figures;
mod generic;
mod group;
mod messages;
mod operation;
mod options;
mod request;
mod timed;
mod violation;
mod workloads;

pub use cache_aside::create_store;
pub use documents::{DocumentFigures, DocumentOptions, Documents};
pub use exactly_once::ExactlyOnce;
pub use figures::{CacheFigures, Figures, held_by_transactions};
pub use generic::multi_key_commands;
pub use group::{KeyGroup, Workload};
pub use messages::Messages;
pub use operation::{Client, CommandLine, Operation};
pub use options::{OPTIONS, Options};
pub use request::load_library;
pub use timed::{Moment, TimeFigures, Timed};
pub use violation::{Anomaly, Violation};
pub use workloads::Workloads;

/// One of `choices`, which is not empty.
fn pick<'a, T>(random: &mut stdx::Random, choices: &'a [T]) -> &'a T {
    &choices[random.below(choices.len() as u64) as usize]
}
