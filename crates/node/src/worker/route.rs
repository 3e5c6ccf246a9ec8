//! Where a command runs: on this node, on another, or later.

mod deferred;
mod deliver;
pub(crate) mod dispatch;
pub(crate) mod scripts;
pub(crate) mod stale_reads;

use crate::worker::Deferred;
use crate::worker::cron::Cron;
use crate::worker::env::Env;
use crate::worker::notify::Notifications;
use crate::worker::queues::Queues;
use crate::worker::route::scripts::ScriptRuns;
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

/// Runs requests on this node's partitions. It routes nothing, and knows no connection or link.
pub(crate) struct LocalRunner<'w> {
    pub(super) env: &'w mut Env,
    pub(super) queues: &'w mut Queues,
    pub(super) notify: &'w mut Notifications,
    pub(super) scripts: &'w mut ScriptRuns,
    pub(super) cron: &'w mut Cron,
}
