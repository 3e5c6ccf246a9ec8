//! Forwarded commands that come back, break or time out: each is routed again, or fails.

use crate::admit::script_flags::may_write;
use crate::base::{Cause, Counter, Delivery, IN_DOUBT, NO_QUORUM, Owner, ReplyTo, SlabId, TRY_AGAIN};
use crate::observation::worker as observe;
use crate::observation::worker::Note;
use crate::wire::{Message, Scope, Status};
use crate::worker::Worker;
use crate::worker::connection::order::Sent;
use crate::worker::deferred::Deferred;
use crate::worker::execute::stale_reads::needs_quorum;
use crate::worker::peer::Forward;
use crate::worker::peer::forwards::is_for_client;
use crate::worker::peer::request_ids::Tracking;
use crate::worker::peer::request_ids::is_exactly_once;
use crate::worker::route::notes::charge_wait;
use commands::Flags;
use std::collections::HashMap;
use stdx::{Mono, NodeId, planted};

/// Charges a request with its wait for another node, which has given this reply or none.
pub(crate) fn observe_response(worker: &mut Worker, forward: &Forward, reply: Option<&[u8]>) {
    if matches!(forward.message, Message::Await { .. } | Message::Cancel { .. }) {
        return;
    }
    if forward
        .message
        .as_command()
        .zip(reply)
        .is_some_and(|(request, reply)| observe::is_whole(request.scope, reply))
    {
        worker.queues.observer.note(forward.reply_to, Note::RanElsewhere);
    }
    let node = worker.peers.link(forward.link).map(|link| link.peer.node);
    charge_wait(worker, forward.reply_to, node.map_or(Cause::CLUSTER, Cause::node));
}

/// Takes over a forward if this reply only says that its primary could not confirm it.
pub(crate) fn is_unanswered(worker: &mut Worker, key: SlabId, reply: &[u8]) -> bool {
    let Some(forward) = worker.peers.forwards.get(key) else { return false };
    match forward.tracking {
        Tracking::Own { .. } => {
            worker.peers.ids.reply_bytes += reply.len();
            let is_lost_step = reply.is_empty() && matches!(forward.message, Message::Transaction(_));
            (reply == IN_DOUBT || reply == TRY_AGAIN || is_lost_step) && worker.peers.begin_doubt(key)
        }
        Tracking::Read | Tracking::None if reply == TRY_AGAIN && may_repeat(&worker.env, forward) => {
            // Later reads of its key may have been answered by that replica, with an older value than it will get.
            let mut lost = match forward.reply_to.owner {
                Owner::Connection(conn_id) if forward.is_nearby() && !planted("keep-later-nearby-reads") => {
                    let routes = forward.routes.clone();
                    worker.peers.take_nearby_reads(conn_id, &routes)
                }
                _ => Vec::new(),
            };
            lost.extend(worker.peers.take_forward(key));
            lost.into_iter().for_each(|forward| handle_lost(worker, forward, false));
            true
        }
        _ => false,
    }
}

/// Whether it is a read that no write of its client has followed.
fn may_repeat(env: &crate::worker::env::Env, forward: &Forward) -> bool {
    let command = forward.message.as_command().and_then(|request| request.command());
    forward.tracking == Tracking::Read
        || is_exactly_once(env)
            && command.is_some_and(|it| {
                it.is(commands::ConnectionOp::Watch)
                    || matches!(Sent::of(it), Sent::UnrecordedRead | Sent::ReadOnlyScript)
            })
}

/// The response to a forwarded command.
pub(crate) fn take_response(worker: &mut Worker, id: u64, status: Status, reply: &[u8]) {
    let key = SlabId::from_bits(id);
    if status == Status::Calls {
        return worker.peers.take_calls(&worker.env, &mut worker.queues, key, reply);
    }
    if matches!(status, Status::Working | Status::Proceed) {
        return worker.peers.extend_forward(&worker.env, &mut worker.queues, key, status == Status::Proceed);
    }
    if status == Status::Done && is_unanswered(worker, key, reply) {
        return;
    }
    let Some(forward) = worker.peers.take_forward(key) else { return };
    observe_response(worker, &forward, (status == Status::Done).then_some(reply));
    match status {
        Status::Done | Status::Working | Status::Proceed | Status::Calls => {
            worker.queues.deliveries.push_back((forward.reply_to, Delivery::Bytes(reply.to_vec())));
        }
        Status::Stale => {
            if forward.message.is_notice()
                && let Some(link) = worker.peers.link(forward.link)
            {
                worker.peers.note_missed(&worker.env, link.peer.node, &forward.message);
            }
            reroute(worker, forward);
        }
        Status::Throttled => {
            worker.clients.note_throttled(
                &worker.env,
                &mut worker.queues,
                worker.fan_outs.root(forward.reply_to),
                reply.try_into().ok().map(u64::from_le_bytes),
            );
            let deadline = worker.env.deadline();
            reroute(worker, Forward { deadline, ..forward });
        }
    }
}

/// Defers a forwarded command that was not executed, to route it again.
pub(super) fn reroute(worker: &mut Worker, forward: Forward) {
    worker.queues.should_retry |= forward.is_nearby();
    let Forward { message, reply_to, deadline, tracking, .. } = forward.for_primary();
    if !is_for_client(&message) || matches!(tracking, Tracking::Repetition(_)) {
        return worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(Vec::new())));
    }
    let Message::Command(request) = &message else {
        // The transaction's coordinator starts again.
        return worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(TRY_AGAIN.to_vec())));
    };
    if needs_quorum(&worker.env, request) {
        worker.peers.note_missed_part(&worker.env, &worker.fan_outs, reply_to, &message);
        return worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(NO_QUORUM.to_vec())));
    }
    let root = worker.fan_outs.root(reply_to);
    let mut is_reordered = false;
    if let Owner::Connection(key) = root.owner
        && let Some(connection) = worker.clients.get_mut(key)
    {
        connection.set_deferred(root.slot, true);
        is_reordered = true;
    }
    worker.env.stat(Counter::HeldBack, 1);
    worker.deferred.take_back(Deferred { message, reply_to, deadline, blocker: None }, is_reordered);
}

/// Handles a broken link: it is unknown which of its in-flight commands were executed.
///
/// For those with an id, that is found out. Another read is retried, unless its client sent a later write, which it might then see.
pub(crate) fn lose_all(worker: &mut Worker, link: SlabId, peer: NodeId) {
    let mut keys = worker.peers.forwards.keys();
    keys.retain(|key| worker.peers.forwards.get(*key).is_some_and(|forward| forward.link == link));

    let place = |worker: &Worker, forward: &Forward| match worker.fan_outs.root(forward.reply_to) {
        ReplyTo { owner: Owner::Connection(connection), slot, .. } => Some((connection, slot)),
        _ => None,
    };
    let mut last_writes: HashMap<SlabId, u64> = HashMap::new();
    for forward in keys
        .iter()
        .filter_map(|key| worker.peers.forwards.get(*key))
        .filter(|forward| may_have_written(&forward.message))
    {
        if let Some((connection, slot)) = place(worker, forward) {
            let last = last_writes.entry(connection).or_default();
            *last = slot.max(*last);
        }
    }
    for key in keys {
        if let Some(forward) = worker.peers.forwards.get(key).filter(|it| is_for_client(&it.message)) {
            // The link is gone, and with it the name of its node.
            charge_wait(worker, forward.reply_to, Cause::node(peer));
        }
        if !planted("deny-what-is-in-doubt")
            && !planted("retry-what-is-in-doubt")
            && worker.peers.begin_doubt(key)
        {
            continue;
        }
        let Some(forward) = worker.peers.take_forward(key) else { continue };
        let is_overtaken = forward.tracking != Tracking::Read
            && place(worker, &forward).is_some_and(|(connection, slot)| {
                last_writes.get(&connection).is_some_and(|last| slot < *last)
            });
        worker.peers.note_missed(&worker.env, peer, &forward.message);
        handle_lost(worker, forward, is_overtaken);
    }
}

/// Handles a forwarded command whose outcome is unknown after a broken link or a timeout. `is_overtaken`:
/// a later write of its client may have been executed.
pub(super) fn handle_lost(worker: &mut Worker, forward: Forward, is_overtaken: bool) {
    observe_response(worker, &forward, None);
    let Forward { message, reply_to, deadline, .. } = &forward;
    if !is_for_client(message) {
        return reroute(worker, forward);
    }
    let reply = if matches!(message, Message::Transaction(_)) {
        IN_DOUBT
    } else if message.as_command().is_some_and(|request| request.scope == Scope::Node)
        || planted("deny-what-is-in-doubt")
    {
        TRY_AGAIN
    } else if may_have_written(message) && !planted("retry-what-is-in-doubt") {
        worker.env.stat(Counter::InDoubt, 1);
        IN_DOUBT
    } else if is_overtaken || worker.env.now >= *deadline {
        TRY_AGAIN
    } else {
        return reroute(worker, forward);
    };
    worker.queues.deliveries.push_back((*reply_to, Delivery::Bytes(reply.to_vec())));
}

/// Fails the requests that have timed out.
pub(crate) fn time_out_forwards(worker: &mut Worker) {
    for key in worker.peers.forwards.keys() {
        let Some(forward) =
            worker.peers.forwards.get(key).filter(|forward| forward.deadline <= worker.env.now)
        else {
            continue;
        };
        let link = worker.peers.link(forward.link).map(|link| (link.peer.node, link.outbox.progress_at));
        if !forward.is_over(
            worker.env.now,
            link.map_or(Mono(0), |(_, at)| at),
            worker.env.node.config.forward_timeout,
        ) {
            continue;
        }

        let Some(forward) = worker.peers.take_forward(key) else { continue };
        // Frames queued behind it may be able to go now.
        worker.peers.refill_link(&worker.env, &mut worker.queues, forward.link);
        worker.peers.queue_link_flush(&mut worker.queues, forward.link);
        if matches!(forward.message, Message::Await { .. }) {
            worker.sender().cancel_forward(key, &forward);
        }
        if let Some((node, _)) = link {
            worker.peers.note_missed(&worker.env, node, &forward.message);
        }
        handle_lost(worker, forward, false);
    }
}

/// Whether a message may write; an unknown command counts as a write.
fn may_have_written(message: &Message) -> bool {
    match message {
        Message::Command(request) => {
            request.scope == Scope::Multi
                || request
                    .command()
                    .is_none_or(|command| command.flags.has(Flags::WRITE) || may_write(command))
        }
        Message::Transaction(_) => true,
        _ => false,
    }
}
