//! The commands of a script or MULTI are counted and shown on its client's node, wherever they run.
//!
//! The node that runs them reports them on the request's link, ahead of the reply.

use crate::base::{Owner, ReplyTo, SlabId};
use crate::observation::worker as observe;
use crate::wire::Status;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;
use cluster::FeatureLevel;

impl PeerLinks {
    /// Whether the calls of this request are wanted for MONITOR.
    pub(crate) fn is_monitored(&self, env: &Env, reply_to: ReplyTo) -> bool {
        match link_to_client(reply_to) {
            Some(link) => self.link(link).is_some_and(|link| link.is_monitored),
            None => env.node.is_monitored(),
        }
    }

    /// Hands the queued calls to the node of the request's client.
    pub(crate) fn report_calls(&mut self, env: &Env, queues: &mut Queues, reply_to: ReplyTo) {
        if queues.calls.is_empty() {
            return;
        }
        match link_to_client(reply_to) {
            Some(link) => {
                if env.routing.map.feature_level() < FeatureLevel::V0_2 {
                    // The client's node may not understand these.
                    observe::count_failures(env, &mut queues.calls);
                    observe::log_without_client(env, &mut queues.calls);
                }
                let encoded = queues.calls.encode(env.routing.me);
                self.respond(env, queues, link, reply_to.slot, Status::Calls, &encoded.bytes);
            }
            None => queues.observer.called(env, reply_to, &mut queues.calls),
        }
        queues.calls.clear();
    }

    /// Takes the calls of a forwarded request.
    pub(crate) fn take_calls(&mut self, env: &Env, queues: &mut Queues, forward: SlabId, body: &[u8]) {
        let reply_to = self.forwards.get(forward).map_or_else(|| env.discarded_reply(), |it| it.reply_to);
        queues.calls.add_encoded(body);
        self.report_calls(env, queues, reply_to);
    }
}

/// The link that a request came on.
fn link_to_client(reply_to: ReplyTo) -> Option<SlabId> {
    match reply_to.owner {
        Owner::Link(link) => Some(link),
        _ => None,
    }
}
