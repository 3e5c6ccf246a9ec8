//! The command table and its handlers.
//!
//! One const table ([`table`]) of rows, each a description and a function; the families' files hold row and
//! function side by side. A row's [`table::Run`] decides what its function may touch ([`context`]), so that a
//! reading command cannot write, and a writing command cannot forget to log, replicate or announce what it
//! did: all it can do is emit an effect. Adding a command is one row, one function and one golden script.
//! Must not know connections or disk.

pub mod acl;
pub mod agree;
pub mod args;
pub mod attributes;
pub mod bitmap;
pub mod blocking;
pub mod client;
pub mod cluster_commands;
pub mod config_commands;
pub mod connection;
pub mod context;
pub mod cross_shard;
pub mod dialect;
mod distinct;
pub mod docs;
pub mod error;
pub mod events;
mod families;
pub mod fast_op;
pub mod filter;
pub mod flags;
pub mod follower;
pub mod gather;
pub mod generic;
pub mod geo;
pub mod glob;
pub mod hash;
pub mod host;
pub mod hyperloglog;
pub mod info;
pub mod json;
pub mod key_specs;
pub mod latency;
pub mod list;
pub mod lookup;
pub mod other_nodes;
pub mod pubsub;
mod sample;
pub mod scripting;
pub mod search;
pub mod secrets;
pub mod server;
pub mod session;
pub mod set;
pub mod site;
pub mod slowlog;
pub mod sorted_set;
pub mod stores;
pub mod stream;
pub mod string;
pub mod syntax;
pub mod table;
pub mod tags;
pub mod top_keys;
pub mod transaction;

pub use args::Args;
pub use context::{Access, Placed, ReadCtx, WriteCtx};
pub use gather::Gather;
pub use table::{Command, ConnectionOp, FindError, Flags, Merge, Properties, Run, Shortcut, find, find_row};
