//! Requests that cannot run yet, in the order in which they are retried.

use crate::base::{Counter, Owner, ReplyTo};
use crate::partition::Blocker;
use crate::wire::Message;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOuts;
use crate::worker::queues::Queues;
use std::collections::VecDeque;
use stdx::Mono;

/// A message that could not be served yet and will be retried.
pub(crate) struct Deferred {
    pub(crate) message: Message,
    pub(crate) reply_to: ReplyTo,
    pub(crate) deadline: Mono,
    /// The lock that blocked its last attempt, if any.
    pub(crate) blocker: Option<Blocker>,
}

/// Commands that cannot run yet.
#[derive(Default)]
pub(crate) struct DeferredCommands {
    pub(crate) commands: VecDeque<Deferred>,
    /// Whether other nodes have returned commands unexecuted since `deferred` was last retried.
    pub(crate) is_unsorted: bool,
}

impl DeferredCommands {
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Deferred> {
        self.commands.iter()
    }

    /// Adds a command that another node has returned. `is_reordered`: its connection may have later ones here.
    pub(crate) fn take_back(&mut self, deferred: Deferred, is_reordered: bool) {
        self.is_unsorted |= is_reordered;
        self.commands.push_back(deferred);
    }

    pub(super) fn remove(&mut self, is_it: impl Fn(&Deferred) -> bool) -> Option<Deferred> {
        self.commands.remove(self.commands.iter().position(is_it)?)
    }

    pub(crate) fn defer(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        message: impl Into<Message>,
        reply_to: ReplyTo,
        deadline: Mono,
    ) {
        env.stat(Counter::HeldBack, 1);
        let blocker = queues.blocker.take();
        env.stat(Counter::TransactionWaits, u64::from(blocker.is_some_and(|it| it != Blocker::Searches)));
        self.commands.push_back(Deferred { message: message.into(), reply_to, deadline, blocker });
    }

    /// Restores each connection's order: a returned command may be older than those already deferred.
    pub(crate) fn restore_order(&mut self, fan_outs: &FanOuts) {
        if !std::mem::take(&mut self.is_unsorted) {
            return;
        }
        let mut deferred = std::mem::take(&mut self.commands);
        deferred.make_contiguous().sort_by_key(|deferred| match fan_outs.root(deferred.reply_to) {
            ReplyTo { owner: Owner::Connection(_), slot, .. } => slot,
            _ => 0,
        });
        self.commands = deferred;
    }
}
