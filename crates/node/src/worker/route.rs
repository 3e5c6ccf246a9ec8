//! Where a command runs: on this node, on another, or later.

mod deferred;
mod deliver;
pub(crate) mod dispatch;
pub(crate) mod scripts;
pub(crate) mod stale_reads;
