//! Where a command runs: on this node, on another, or later.

mod deferred;
mod deliver;
pub(crate) mod dispatch;
pub(crate) mod scripts;
pub(crate) mod stale_reads;

use crate::worker::Deferred;
use std::collections::VecDeque;
use stdx::Mono;

/// Commands that cannot run yet.
pub(crate) struct DeferredCommands {
    pub(super) commands: VecDeque<Deferred>,
    /// Whether other nodes have returned commands unexecuted since `deferred` was last retried.
    pub(super) has_come_back: bool,
    pub(super) retry_at: Mono,
}

impl DeferredCommands {
    pub(super) fn new(now: Mono) -> DeferredCommands {
        DeferredCommands { commands: VecDeque::new(), has_come_back: false, retry_at: now }
    }
}
