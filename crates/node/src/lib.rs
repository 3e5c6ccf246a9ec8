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
//! The request path has layers, and each uses only those before it: `base`, `wire`, `partition`, `shared`,
//! `admit`, `transaction`, `execute`, `worker`. A subject that spans several has a folder of its own: `cuts`,
//! `followers`, `memory`, `observation`, `search`, `transaction` and `users`. ARCHITECTURE.md has the rule.

mod admit;
mod base;
mod cuts;
mod execute;
mod followers;
mod memory;
mod observation;
mod partition;
mod search;
mod shared;
mod transaction;
mod users;
mod wire;
mod worker;

pub use crate::cuts::Recovery;
pub use crate::cuts::clock::CUT_PERIOD;
pub use crate::followers::checkpoints::{BackupStats, TOO_MANY_BACKUPS};
pub use crate::memory::usage::{LARGE_BYTES, Reservation, STALL_MAX};
pub use crate::observation::base::stats;
pub use base::argv::{Argv, Argv as Words};
pub use base::lease::Lease;
pub use base::local_call::{CALLER, Call};
pub use base::platform::{Ended, Fragmentation, Job, Limits, Platform, SoftLimit, Unread};
pub use base::proposal::{ProposalAnswer, ProposalOutcome, replace_users};
pub use base::slab::{SlabId, SlabId as Key};
pub use partition::journal::{Journal, Tail};
pub use shared::archive::{Archive, WholeCopy};
pub use shared::pipe::{Pipe, PipeClosed};
pub use shared::proposer::{Proposer, Proposer as Coordinator};
pub use shared::snapshot::{LiveCopy, NoCopy};
pub use shared::{NodeConfig, Place, Shared, Waker};
#[cfg(any(test, feature = "fuzzing"))]
pub use wire::check::check_frame_decoders;
pub use worker::{Flush, LinkPeer, MAX_CLIENTS_REACHED, WantedLink, Worker};
