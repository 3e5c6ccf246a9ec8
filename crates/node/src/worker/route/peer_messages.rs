//! Serves the messages of other nodes that are no commands.

use crate::base::{ReplyTo, SlabId};
use crate::partition::Refusal;
use crate::wire::{Message, Notice, Route, Status};
use crate::worker::Worker;
use crate::worker::peer::requests::DeferredRoutes;
use crate::worker::request::Outcome;
use crate::worker::route::metadata::answer_follow;
use crate::worker::route::peer_queries::serve_query;
use crate::worker::route::peer_requests::{answer_link, try_command};
use crate::worker::send::correlation::log;

/// Serves a message that need not wait behind its client's deferred requests; false for any other.
pub(super) fn serve_at_once(
    worker: &mut Worker,
    link_id: SlabId,
    message: &Message,
    reply_to: ReplyTo,
) -> bool {
    let Worker { env, queues, peers, deferred, .. } = worker;
    match message {
        Message::Pull(pull) => {
            peers.send_reply(env, queues, link_id, reply_to.slot, env.shared.followers.serve_pull(pull));
        }
        Message::Query(query) => serve_query(worker, query, reply_to),
        Message::Backup { order, checkpoint } => {
            let reply = env.shared.backups.serve(*order, *checkpoint, env.now);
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
    worker: &mut Worker,
    link_id: SlabId,
    routes: &DeferredRoutes,
    message: &Message,
    reply_to: ReplyTo,
) -> bool {
    let mut out = Vec::new();
    let result = match message {
        Message::Command(request) => {
            return try_command(worker, link_id, routes, &request.as_ref(), reply_to);
        }
        _ if worker.peers.overtakes(link_id, routes) => Err(Refusal::Stale),
        Message::Await { request, blocked_at } => {
            worker.local().run_await(request, *blocked_at, routes.client, &routes.routes, reply_to)
        }
        Message::Poll { request, blocked_at } => {
            let polled =
                worker.local().run_poll(request, *blocked_at, routes.client, &routes.routes, reply_to);
            polled.map(|polled| {
                polled.encode(&mut out);
                Outcome::Ready
            })
        }
        Message::Cancel { id, original } => {
            cancel_for_peer(worker, original, &routes.routes, ReplyTo { slot: *id, ..reply_to })
        }
        Message::Follow { subject, version } => {
            answer_follow(&worker.env, *subject, *version, &mut out).ok_or(Refusal::Behind)
        }
        Message::Correlation(correlation) => {
            log(correlation);
            Ok(Outcome::Ready)
        }
        Message::Notice(Notice::Movers { buckets, are_all }) => {
            let counted = worker.peers.link_mut(link_id).map(|link| &mut link.mover_buckets);
            counted.into_iter().for_each(|it| worker.env.shared.movers.update(it, buckets, *are_all));
            Ok(Outcome::Ready)
        }
        Message::Notice(notice) => {
            worker.local().take_notice(notice);
            Ok(Outcome::Ready)
        }
        Message::Transaction(_) | Message::Backup { .. } | Message::Query(_) | Message::Pull(_) => {
            unreachable!("these are served as they arrive")
        }
    };
    answer_link(worker, link_id, reply_to.slot, routes, result, &mut out)
}

fn cancel_for_peer(
    worker: &mut Worker,
    original: &Message,
    routes: &[Route],
    its_reply: ReplyTo,
) -> Result<Outcome, Refusal> {
    // A command that is neither deferred nor in a transaction has run already.
    if let Message::Await { request, blocked_at } = original {
        worker.local().cancel_await(request, routes, *blocked_at, its_reply)?;
    }
    Ok(Outcome::Ready)
}
