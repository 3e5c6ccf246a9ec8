//! HyperCache as a library: run a node with [`server::run`], or the whole command line with [`cli::run`].
//!
//! `examples/embedded.rs` shows the first. This crate wires the others together, and offers their public
//! items under the paths that `tests/public_api.rs` pins.

mod background;
pub mod cli;
mod daemon;
mod lazy_free;
mod open_files;
pub mod platform;
pub mod server;
mod shutdown;

/// The HTTP client of the command line.
pub mod admin_client {
    pub use net::admin_client::{AdminClient, ClientError, Response};
}

/// mimalloc as the process's allocator.
pub mod allocator {
    pub use process::allocator::{Mimalloc, collect, delay_purges, report};
}

/// Directives, and loading them from a file, the environment and flags.
pub mod config {
    pub use ::config::{
        Acks, BindAddress, BufferLimit, BufferLimits, Checked, Config, DATABASES, DIRECTIVES, Directive,
        Directives, Fsync, HostPort, IoBackend, Kind, Loaded, Mistake, NAME_LEN_MAX, Place, Refusal,
        SavePoint, SavePoints, Secret, Section, Settings, TlsFiles, Value, WITNESS_FLAGS, check_file,
        check_text, load, markdown, process_environment, redis_names, toml_document,
    };
}

/// The control plane: membership, Raft, leases and links.
pub mod control {
    #[cfg(feature = "test-support")]
    pub use ::control::simulated;
    pub use ::control::{
        Addresses, ClusterEvent, Control, ControlError, DataLinks, Disk, DiskError, EVENTS_CHANNEL,
        EVENTS_RECENT_MAX, LINK_PATH, MemberStatus, NodeStats, OlderCopies, Percentiles, Plane, RequestStats,
        RingEntry, Sample, StartConfig, Status, disk, hex, refuse_copy,
    };
}

/// The page of the dashboard.
pub mod dashboard {
    pub use http_api::dashboard::page;
}

/// `hypercache demo`.
pub mod demo {
    pub use tools::demo::run;
}

/// The HTTP port.
pub mod http {
    pub use http_api::{
        Admin, Backend, CONNECTIONS_MAX, CommandFigures, EventFeed, Figures, FilterFigures, Gate,
        GossipFigures, HttpState, JSON_MARK, Lag, NodeBackend, OpenGate, Pending, Place, RaftFigures,
        Respond, STREAMS_MAX, Secured, TTL_SECONDS_MAX, UsersGate, serve,
    };
}

/// `hypercache import`.
pub mod import {
    pub use tools::import::command;
}

/// The threads that serve RESP clients and links.
pub mod io {
    pub use net::io::{Backend, Connection, Handle, LinkRequest, Settings, Threads, start};
}

/// `hypercache bench`: the load generator.
pub mod load {
    pub use tools::load::{
        CONNECTIONS_MAX, Command, Distribution, Format, KEYS_MAX, MGET_KEYS_MAX, Options, PIPELINE_MAX,
        Protocol, Report, command, run,
    };
}

/// The append-only log and snapshots.
pub mod persist {
    #[cfg(feature = "test-support")]
    pub use durability::simulated;
    pub use durability::{OnlyHere, Persistence, make_room};
}
