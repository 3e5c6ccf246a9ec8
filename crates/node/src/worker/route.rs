//! Where a command runs: on this node, on another, or later.

mod deferred;
mod deliver;
pub(crate) mod dispatch;
mod notes;
pub(crate) mod replica_reads;
pub(crate) mod scripts;
pub(crate) mod stale_reads;

use crate::worker::{Deferred, Env, Eviction, Notifications, Queues, ScriptRuns};
use std::collections::VecDeque;

/// Commands that cannot run yet.
#[derive(Default)]
pub(crate) struct DeferredCommands {
    commands: VecDeque<Deferred>,
    /// Whether other nodes have returned commands unexecuted since `deferred` was last retried.
    is_unsorted: bool,
}

impl DeferredCommands {
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Deferred> {
        self.commands.iter()
    }

    /// Adds a command that another node has returned. `is_reordered`: its connection may have later ones here.
    pub(super) fn take_back(&mut self, deferred: Deferred, is_reordered: bool) {
        self.is_unsorted |= is_reordered;
        self.commands.push_back(deferred);
    }

    pub(super) fn remove(&mut self, is_it: impl Fn(&Deferred) -> bool) -> Option<Deferred> {
        self.commands.remove(self.commands.iter().position(is_it)?)
    }
}

/// Runs requests on this node's partitions. It routes nothing, and knows no connection or link.
pub(crate) struct LocalRunner<'w> {
    pub(super) env: &'w mut Env,
    pub(super) queues: &'w mut Queues,
    pub(super) notify: &'w mut Notifications,
    pub(super) scripts: &'w mut ScriptRuns,
    pub(super) eviction: &'w mut Eviction,
}
