//! How blocking ends: a reply, timeout, CLIENT UNBLOCK or disconnect. The client leaves all its wait queues.

use crate::base::{Delivery, Owner, SlabId};
use crate::observation::worker::Note;
use crate::partition::Refusal;
use crate::wire::Message;
use crate::worker::Worker;
use crate::worker::blocked::{Await, Blocked, By, End, State};
use crate::worker::route::blocking::begin_round;
use commands::host::Unblock;
use protocol::Reply;
use std::cmp::Reverse;
use stdx::DatabaseSet;

/// The reply to a client unblocked by CLIENT UNBLOCK with ERROR.
const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// Ends the wait: immediately, or after the attempt in flight, which may still find data.
fn end_blocked(worker: &mut Worker, key: SlabId, end: End) {
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    match blocked.state {
        State::Awaiting => stop_waiting(worker, key, end),
        State::Polling | State::Attempting | State::LookingUp | State::Gated { by: By::Lookup, .. } => {
            blocked.end = Some(end);
        }
        State::Gated { by: By::Attempt, .. } => {}
    }
}

/// Replies that there is no data.
pub(super) fn stop_waiting(worker: &mut Worker, key: SlabId, end: End) {
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };

    let mut out = Vec::new();
    let mut reply = Reply::new(&mut out, blocked.request.version);
    match end {
        End::Nothing => (blocked.blocking.nothing)(&mut reply, true),
        End::Error => reply.error(UNBLOCKED),
    }
    answer_blocked(worker, key, out);
}

/// Removes the client from all its wait queues. `has_attempted`: an attempt has run since it was queued.
pub(super) fn cancel_awaits(worker: &mut Worker, key: SlabId, has_attempted: bool) {
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    let blocked_at = blocked.since;
    let awaits = std::mem::take(&mut blocked.awaits);
    // An attempt dequeues its client wherever it looks, but it may stop at the first of several primaries.
    let is_dequeued = has_attempted && blocked.has_tried_all && awaits.len() == 1;
    // The write that has woken a mover may wait for its cancel.
    let is_needed = !is_dequeued || blocked.moves();
    for Await { request, routes, reply_to, sent } in awaits {
        if let Some((link, id)) = sent {
            let is_unanswered = worker.peers.take_forward(id).is_some();
            if (is_unanswered || is_needed) && worker.peers.link(link).is_some() {
                let original = Message::Await { request: Box::new(request), blocked_at };
                worker.sender().cancel_request(link, id, original, routes, reply_to);
            }
            continue;
        }
        // If this is refused, the end of the primary epoch has already dequeued the client.
        let _: Result<(), Refusal> = worker.local().cancel_await(&request, &routes, blocked_at, reply_to);
    }
}

/// Has the clients that wait in these databases try again.
pub(crate) fn wake_blocked_in(worker: &mut Worker, databases: DatabaseSet, before: &stdx::Layout) {
    for key in worker.blocking.blocked.keys() {
        let Some(blocked) = worker.blocking.blocked.get(key) else { continue };
        let (db, layout) = (blocked.request.db, worker.env.routing.layout());
        let has_moved = |name: &[u8]| before.partition_of(db, name) != layout.partition_of(db, name);
        if (databases.contains(db) || blocked.request.argv.iter().any(has_moved))
            && matches!(blocked.state, State::Awaiting)
        {
            // Their keys may be in other partitions now.
            cancel_awaits(worker, key, false);
            begin_round(worker, key);
        }
    }
}

/// Unblocks the clients whose timeout has expired.
pub(crate) fn time_out_blocked(worker: &mut Worker) {
    while let Some(&Reverse((until, index, generation))) = worker.blocking.deadlines.peek() {
        if until > worker.env.now {
            return;
        }
        worker.blocking.deadlines.pop();
        let key = SlabId { index, generation };
        // Any other notices it when its request has ended.
        if worker.blocking.blocked.get(key).is_some_and(|blocked| matches!(blocked.state, State::Awaiting)) {
            begin_round(worker, key);
        }
    }
}

/// Unblocks a connection (CLIENT UNBLOCK).
pub(crate) fn unblock(worker: &mut Worker, connection: SlabId, how: Unblock) {
    if let Some(key) = worker.blocking.by_connection.get(&connection).copied() {
        end_blocked(
            worker,
            key,
            match how {
                Unblock::Timeout => End::Nothing,
                Unblock::Error => End::Error,
            },
        );
    } else {
        worker.clients.unblock_wait(
            &worker.env,
            &mut worker.queues,
            connection,
            (how == Unblock::Error).then_some(UNBLOCKED),
        );
    }
}

/// Drops the blocking command of a closed connection.
pub(crate) fn forget_blocked(worker: &mut Worker, connection: SlabId) {
    if let Some(key) = worker.blocking.by_connection.remove(&connection) {
        cancel_awaits(worker, key, false);
        if let Some(blocked) = worker.blocking.blocked.remove(key) {
            worker.clients.note_blocked(&worker.env, blocked.reply_to, false);
        }
    }
}

pub(super) fn answer_blocked(worker: &mut Worker, key: SlabId, reply: Vec<u8>) {
    // An error may be a refusal to run the attempt.
    let is_attempt = |blocked: &Blocked| !matches!(blocked.state, State::Awaiting);
    cancel_awaits(
        worker,
        key,
        worker.blocking.blocked.get(key).is_some_and(is_attempt) && !reply.starts_with(b"-"),
    );
    let Some(blocked) = worker.blocking.blocked.remove(key) else { return };
    if let Owner::Connection(connection) = blocked.reply_to.owner {
        worker.blocking.by_connection.remove(&connection);
    }
    if matches!(blocked.state, State::Awaiting) {
        worker.queues.observer.note(blocked.reply_to, Note::BlockedUntil(worker.env.now));
    }
    worker.clients.note_blocked(&worker.env, blocked.reply_to, false);
    worker.queues.deliveries.push_back((blocked.reply_to, Delivery::Bytes(reply)));
}
