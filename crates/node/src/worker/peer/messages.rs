//! Serves the messages of other nodes that are no commands.

use super::correlation;
use crate::base::{ReplyTo, SlabId};
use crate::partition::Refusal;
use crate::wire::{Message, Route, Status};
use crate::worker::{DeferredRoutes, Outcome, Worker};

impl Worker {
    /// Serves a message that need not wait behind its client's deferred requests; false for any other.
    pub(super) fn serve_at_once(&mut self, link_id: SlabId, message: &Message, reply_to: ReplyTo) -> bool {
        let Worker { env, queues, peers, deferred, .. } = self;
        match message {
            Message::Query(query) => self.serve_query(query, reply_to),
            Message::Backup { order, checkpoint } => {
                let reply = env.shared.serve_backup(*order, *checkpoint, env.now);
                peers.send_reply(env, queues, link_id, reply_to.slot, reply);
            }
            Message::Cancel { id, .. } if peers.take_cancel(env, queues, deferred, link_id, *id) => {
                peers.respond(env, queues, link_id, reply_to.slot, Status::Done, &[]);
            }
            _ => return false,
        }
        true
    }

    /// One attempt at a message whose turn has come; false if it cannot be served now.
    pub(super) fn try_message(
        &mut self,
        link_id: SlabId,
        routes: &DeferredRoutes,
        message: &Message,
        reply_to: ReplyTo,
    ) -> bool {
        let mut out = Vec::new();
        let result = match message {
            Message::Command(request) => {
                return self.try_command(link_id, routes, &request.as_ref(), reply_to);
            }
            _ if self.peers.overtakes(link_id, routes) => Err(Refusal::Stale),
            Message::Await { request, blocked_at } => {
                self.local().run_await(request, *blocked_at, routes.client, &routes.routes, reply_to)
            }
            Message::Cancel { id, original } => {
                self.cancel_for_peer(original, &routes.routes, ReplyTo { slot: *id, ..reply_to })
            }
            Message::Follow { subject, version } => {
                self.env.answer_follow(*subject, *version, &mut out).ok_or(Refusal::Behind)
            }
            Message::Correlation(correlation) => {
                correlation::log(correlation);
                Ok(Outcome::Ready)
            }
            Message::Notice(notice) => {
                self.local().take_notice(notice);
                Ok(Outcome::Ready)
            }
            Message::Transaction(_) | Message::Backup { .. } | Message::Query(_) => {
                unreachable!("these are served as they arrive")
            }
        };
        self.answer_link(link_id, reply_to.slot, routes, result, &mut out)
    }

    fn cancel_for_peer(
        &mut self,
        original: &Message,
        routes: &[Route],
        its_reply: ReplyTo,
    ) -> Result<Outcome, Refusal> {
        // A command that is neither deferred nor in a transaction has run already.
        if let Message::Await { request, .. } = original {
            self.local().cancel_await(request, routes, its_reply)?;
        }
        Ok(Outcome::Ready)
    }
}
