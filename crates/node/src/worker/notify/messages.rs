//! The order of pub/sub messages.
//!
//! On one node, all subscribers get their messages in one order, whichever workers serve them.
//!
//! The messages of a script or MULTI go to the other nodes from the worker that ran it. The client's next
//! message may take another path, so the reply waits until the nodes with subscribers have confirmed them.

use crate::base::{ArgvIter, Delivery, Published, ReleasedBy, ReplyTo};
use crate::worker::env::Env;
use crate::worker::fan_out::queries::QUERY_TIMEOUT;
use crate::worker::notify::Notifications;
use crate::worker::queues::Queues;
use commands::session::ChannelKind;
use std::collections::BTreeSet;
use stdx::NodeId;

/// Replies that wait for the messages which have not been sent yet.
#[derive(Default)]
pub(crate) struct HeldReplies {
    pub(crate) deliveries: Vec<(ReplyTo, Delivery)>,
    /// The nodes that have subscribers of those messages.
    pub(crate) nodes: BTreeSet<NodeId>,
    /// Bytes of the unsent messages, of channels and of shard channels, whose subscribers have been looked up.
    examined: [usize; 2],
}

impl Notifications {
    /// Whether scripts or transactions have messages for other nodes.
    #[inline]
    pub(crate) fn has_unsent_messages(&self) -> bool {
        !self.published.is_empty()
    }

    /// After a request has run as one step: 1 if its reply must wait for its messages, else 0.
    #[inline]
    pub(crate) fn gate_on_messages(&mut self, env: &mut Env, reply_to: ReplyTo) -> u32 {
        if !self.has_unsent_messages() || !self.find_subscribers(env) {
            return 0;
        }
        self.held.deliveries.push((reply_to, Delivery::Released(ReleasedBy::Cluster)));
        env.awaits_messages_until = env.now + 2 * QUERY_TIMEOUT;
        1
    }

    /// Publishes the messages of a committed transaction. Its replies, which are the deliveries from
    /// `first_reply` on, wait for them.
    #[inline(never)]
    pub(crate) fn publish_committed(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        messages: &Published,
        first_reply: usize,
    ) {
        self.published.append(messages);
        if self.find_subscribers(env) {
            self.held.deliveries.extend(queues.deliveries.drain(first_reply..));
        }
    }

    /// Notes the nodes that have subscribers of the messages since the last call; false if there are none.
    #[inline(never)]
    fn find_subscribers(&mut self, env: &Env) -> bool {
        let remote = env.shared.remote_subscriptions.read();
        let Published { channels, shards } = &self.published;
        let kinds = [(ChannelKind::Channel, channels), (ChannelKind::Shard, shards)];
        let mut has_any = false;
        for ((kind, messages), examined) in kinds.into_iter().zip(&mut self.held.examined) {
            let from = std::mem::replace(examined, messages.len_bytes());
            for channel in (ArgvIter { bytes: &messages.bytes[from..] }).step_by(2) {
                for node in remote.nodes_of(kind, channel) {
                    self.held.nodes.insert(node);
                    has_any = true;
                }
            }
        }
        has_any
    }
}
