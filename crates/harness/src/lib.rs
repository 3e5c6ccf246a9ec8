//! Shared by scenarios and benchmarks: real clusters, other servers, clients, load and reports.
//!
//! Must not know the server's code. Its clients have their own codecs: a shared one would hide mutual bugs.

#![allow(clippy::print_stdout, reason = "printing figures is what this program is for")]
#![allow(
    clippy::disallowed_methods,
    reason = "measures other processes from outside, by the wall clock; nothing here is simulated"
)]

pub mod cluster;
pub mod container;
pub mod context;
pub mod delay;
pub mod filler;
pub mod floor;
pub mod framing;
pub mod generator;
pub mod histogram;
pub mod http_client;
pub mod kernel_counts;
pub mod load;
pub mod machine;
pub mod multi_key;
pub mod network;
pub mod panics;
pub mod placement;
pub mod ports;
pub mod processors;
pub mod report;
pub mod resp_client;
pub mod servers;
pub mod values;

/// The error of any scenario or benchmark: a message for the user, never matched on.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The result of a step of a scenario or benchmark.
pub type Result<T> = std::result::Result<T, Error>;

/// The exit code for a command line that cannot be understood.
pub const EXIT_USAGE: u8 = 2;
