//! A whole node without I/O: dispatch, commit gate, forwarding, events, coordinator.
//!
//! ```text
//!   driver (threads, sockets)                       control plane (gossip, Raft)
//!        |  bytes                                        |  maps, leases
//!        v                                               v
//!   Worker --- connection --- dispatch --- here? --> Shared: partitions, routing, lease
//!        |                       |                       ^
//!        |                       +--- there? --> Link ---|--> another node's Worker
//!        +--- commit gate <--- acknowledgements of replicas and of the Journal
//! ```
//!
//! A [`Worker`] is driven by one thread at a time and shares the partitions with the others through [`Shared`].
//! Must not know sockets, files or threads: the `hypercache` crate brings those, and so does the simulator.

mod agreed;
mod allowance;
mod big_keys;
mod blocked;
mod call;
mod cells;
mod changes;
mod connection;
mod coordinator;
mod copy;
mod eviction;
mod execute;
mod figures;
mod frame;
mod host;
mod hot_keys;
mod inspect;
mod journal;
mod lease;
mod libraries;
mod live_copy;
mod memory;
mod merge;
mod min_replicas;
mod partition;
mod platform;
mod pubsub;
mod routing;
mod script;
mod shared;
mod spot;
pub mod stats;
mod target;
mod tracking;
mod transaction;
mod upkeep;
mod users;
mod watches;
mod words;
mod worker;

pub use agreed::{ProposalAnswer, ProposalOutcome, replace_users};
pub use call::{CALLER, Call};
pub use coordinator::Coordinator;
pub use journal::Journal;
pub use lease::Lease;
pub use live_copy::{LiveCopy, NoCopy};
pub use memory::{LARGE_BYTES, Reservation, STALL_MAX};
pub use platform::{Ended, Fragmentation, Limits, Platform, SoftLimit, Unread};
pub use shared::{NodeConfig, Place, Shared, Waker};
pub use target::Key;
pub use words::Words;
pub use worker::connections::MAX_CLIENTS_REACHED;
pub use worker::{Flush, LinkPeer, WantedLink, Worker};
