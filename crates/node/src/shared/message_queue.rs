//! Hands pub/sub messages to the workers of their subscribers. All subscribers of a node get them in one order.

use crate::base::{Outgoing, PublishedMessage};
use crate::shared::{Mail, Shared};

/// The messages that one worker has for the subscribers of its node.
#[derive(Default)]
pub(crate) struct MessageQueue {
    /// They have no place in the node's order yet.
    pub(crate) messages: Vec<Outgoing>,
    /// The registry has messages for this worker, which no other one will wake it for.
    has_queued: bool,
}

impl MessageQueue {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty() && !self.has_queued
    }

    /// Gives the messages of a transaction their place, behind this worker's earlier ones. Its keys must still be locked.
    pub(crate) fn publish<'a>(
        &mut self,
        shared: &Shared,
        worker: usize,
        messages: impl Iterator<Item = PublishedMessage<'a>>,
    ) {
        for PublishedMessage { kind, channel, payload } in messages {
            self.messages.extend(shared.registry.receivers(kind, channel, payload));
        }
        if !self.messages.is_empty() && !stdx::planted("queue-messages-after-the-locks") {
            self.queue(shared, worker);
        }
    }

    /// Hands all messages on, and takes those for this worker's clients.
    pub(crate) fn exchange(&mut self, shared: &Shared, worker: usize) -> Vec<Outgoing> {
        self.queue(shared, worker);
        self.has_queued = false;
        shared.registry.take_queued(worker)
    }

    fn queue(&mut self, shared: &Shared, worker: usize) {
        self.has_queued = true;
        let idle = shared.registry.queue(std::mem::take(&mut self.messages));
        for other in idle.into_iter().map(usize::from).filter(|other| *other != worker) {
            shared.node.post(other, Mail::Publish(Vec::new()));
        }
    }
}
