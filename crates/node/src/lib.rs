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
//! A [`Worker`] is driven by one thread at a time and shares the partitions with other workers through
//! [`Shared`]. Must not know sockets, files or threads: the `net` crate or the simulator supplies those.
//!
//! The modules are layers, and each uses only those before it: `base`, `wire`, `partition`, `shared`,
//! `admit`, `transaction`, `execute`, `worker`.

mod admit;
mod base;
mod execute;
mod partition;
mod shared;
mod transaction;
mod wire;
mod worker;

pub use base::argv::{Argv, Argv as Words};
pub use base::cut_clock::CUT_PERIOD;
pub use base::lease::Lease;
pub use base::local_call::{CALLER, Call};
pub use base::platform::{Ended, Fragmentation, Job, Limits, Platform, SoftLimit, Unread};
pub use base::proposal::{ProposalAnswer, ProposalOutcome, replace_users};
pub use base::slab::{SlabId, SlabId as Key};
pub use base::stats;
pub use partition::journal::{Journal, Tail};
pub use shared::archive::{Archive, WholeCopy};
pub use shared::backup::{BackupStats, TOO_MANY_BACKUPS};
pub use shared::coordinator::Coordinator;
pub use shared::cuts::Recovery;
pub use shared::memory::{LARGE_BYTES, Reservation, STALL_MAX};
pub use shared::pipe::{Pipe, PipeClosed};
pub use shared::snapshot::{LiveCopy, NoCopy};
pub use shared::{NodeConfig, Place, Shared, Waker};
#[cfg(any(test, feature = "fuzzing"))]
pub use wire::check::check_frame_decoders;
pub use worker::{Flush, LinkPeer, MAX_CLIENTS_REACHED, WantedLink, Worker};
