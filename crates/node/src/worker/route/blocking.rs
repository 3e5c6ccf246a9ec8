//! Blocking commands (BLPOP and similar).
//!
//! ```text
//!  (first, for XREAD: what `$` stands for)
//!  attempt: all keys, as a transaction if need be    -- found something -->  the reply
//!     ^                    | nothing at all
//!     |                    v
//!     +---- woken ---- await: at every primary of the keys, until one of them is ready
//! ```
//! Only attempts change data, and a client has at most one in flight, so it gets at most one element,
//! wherever its keys are. A wake-up carries no data: the primary reserves the key for the attempt
//! ([`crate::partition::blocked_clients`]). So an await that ends for any reason (broken link, primary change,
//! timeout) loses nothing and just leads to another attempt, after which the client awaits again at its old
//! queue position. Awaits are cancelled only when the attempt has ended, which frees what it has not taken.
//! A blocked client's later commands do not run.
//!
//! A pop from the keys of several primaries first polls them ([`poll`]), which mostly saves it the transaction.
//! So does a woken pop from several partitions, and a move between two before it waits and at its timeout.

pub(crate) mod movers;
mod poll;
pub(crate) mod unblock;

use self::poll::{may_poll, start_poll, take_polled};
use self::unblock::{answer_blocked, cancel_awaits, stop_waiting};
use crate::base::{Delivery, Owner, ReplyTo, SlabId, unconfirmed};
use crate::partition::Refusal;
use crate::shared::Destination;
use crate::worker::blocked::Share;
use crate::worker::blocked::poll::Polls;

use crate::observation::worker::Note;
use crate::users::worker::refusal_of_waiting;
use crate::wire::{Message, Request, Scope};
use crate::worker::Worker;
use crate::worker::blocked::lookups::{Lookup, ids_in, keys_to_look_up, lookups_of};
use crate::worker::blocked::{Await, Blocked, By, End, State};
use crate::worker::request::{Invocation, Meta, Outcome, Routes, meta_of, partitions_of};
use crate::worker::route::{attempt_routed, submit};
use commands::Args;
use commands::table::{Blocking, Wait};
use protocol::Reply;
use std::cmp::Reverse;
use std::time::Duration;
use stdx::Mono;

/// How long an await stays in flight at another node before it is renewed.
const AWAIT_MAX: Duration = Duration::from_secs(30);

/// Runs a blocking command. `None` if it cannot run now.
pub(super) fn attempt_blocking(
    worker: &mut Worker,
    call: &Invocation<'_>,
    blocking: &'static Blocking,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    let Invocation { command, args, meta, .. } = *call;
    let until = match (blocking.wait)(args) {
        Err(text) => {
            Reply::new(out, meta.version).error(&text);
            return Some(Outcome::Ready);
        }
        Ok(Wait::No) => return attempt_routed(worker, call, out),
        Ok(Wait::For(time)) => Some(worker.env.now + time),
        Ok(Wait::Forever) => None,
    };
    let partitions = partitions_of(&worker.env, command, args, meta)?;
    match worker.env.routing.destination(&partitions) {
        Destination::Nowhere => return None,
        Destination::Here if keys_to_look_up(command, blocking, args).is_empty() => {
            let mark = out.len();
            let routes: Routes = partitions.iter().map(|id| worker.env.routing.route(*id)).collect();
            let meta = Meta { scope: Scope::Attempt, ..*meta };
            match worker.local().run_one_step(&Invocation { meta: &meta, ..*call }, 0, &routes, out) {
                Ok(outcome) if out.len() > mark => return Some(outcome),
                Ok(_) | Err(Refusal::Locked(_) | Refusal::NeedsTransaction) => {}
                Err(_) => return None,
            }
        }
        Destination::Here | Destination::There(_) | Destination::Split => {}
    }
    Some(block(worker, call, blocking, until))
}

/// Blocks the client and starts the first round; `until` is its timeout.
fn block(
    worker: &mut Worker,
    call: &Invocation<'_>,
    blocking: &'static Blocking,
    until: Option<Mono>,
) -> Outcome {
    let Invocation { command, args, meta, reply_to } = *call;
    let blocked = Blocked {
        command,
        blocking,
        request: Request { scope: Scope::Attempt, ..meta.request(args) },
        reply_to,
        until,
        since: worker.blocking.next_since(&worker.env),
        round: 0,
        await_round: 0,
        polls: Polls::default(),
        has_tried_all: false,
        awaits: Vec::new(),
        lookups: lookups_of(command, blocking, args, worker.env.routing.map.feature_level()),
        answers: Vec::new(),
        state: State::LookingUp,
        end: None,
    };
    let key = worker.blocking.blocked.insert(blocked);
    if let Some(until) = until {
        worker.blocking.deadlines.push(Reverse((until, key.index, key.generation)));
        worker.blocking.forget_answered();
    }
    if let Owner::Connection(connection) = reply_to.owner {
        worker.blocking.by_connection.insert(connection, key);
    }
    worker.clients.note_blocked(&worker.env, reply_to, true);
    look_up(worker, key);
    Outcome::Deferred
}

/// Routes the keys again and polls them, or makes an attempt.
fn begin_round(worker: &mut Worker, key: SlabId) {
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    if matches!(blocked.state, State::Awaiting) {
        worker.queues.observer.note(blocked.reply_to, Note::BlockedUntil(worker.env.now));
    }
    let command = blocked.command;
    let blocked_for = blocked.reply_to;
    let request = blocked.request.clone();
    let argv = request.argv.slices();
    let args = Args::new(&argv);
    if let Some(error) =
        refusal_of_waiting(&worker.clients, &worker.env, blocked_for, request.db, command, args)
    {
        let mut out = Vec::new();
        Reply::new(&mut out, request.version).error(&error);
        return answer_blocked(worker, key, out);
    }
    // A mover has one source, so a poll would add nothing to its wake-up.
    let is_woken_mover =
        blocked.moves() && request.scope == Scope::Reattempt && !blocked.is_over(worker.env.now);
    if !is_woken_mover && may_poll(worker, key) {
        start_poll(worker, key);
    } else {
        attempt_all(worker, key);
    }
}

/// Makes an attempt on all keys. After the timeout that is the last, an ordinary read: a wake-up may be on its
/// way, or the write that emptied the client's keys may be unconfirmed.
fn attempt_all(worker: &mut Worker, key: SlabId) {
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    if blocked.is_over(worker.env.now) && blocked.request.scope == Scope::Reattempt {
        blocked.request.scope = Scope::LastAttempt;
        blocked.end.get_or_insert(End::Nothing);
    }
    blocked.has_tried_all = true;
    let request = blocked.request.clone();
    send_attempt(worker, key, &request);
}

fn send_attempt(worker: &mut Worker, key: SlabId, request: &Request) {
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    blocked.round += 1;
    blocked.state = State::Attempting;
    let round = blocked.round;
    send_part(worker, key, round, request, worker.env.deadline());
}

/// Runs a request of a blocked client here or elsewhere; the answer is delivered to it.
fn send_part(worker: &mut Worker, key: SlabId, round: u64, request: &Request, deadline: Mono) {
    let reply_to = worker.env.reply_to(Owner::Blocked(key), round);
    let list = request.argv.slices();
    let meta = meta_of(request, deadline);
    let mut out = Vec::new();
    let Some(command) = request.scope.command(Args::new(&list)) else {
        Reply::new(&mut out, request.version).error("ERR the command cannot be run on a part of its keys");
        return worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(out)));
    };
    match submit(worker, &Invocation { command, args: Args::new(&list), meta: &meta, reply_to }, &mut out) {
        Outcome::Ready => worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(out))),
        Outcome::Gated(gates) => {
            worker.blocking.gate_blocked(&worker.env, &mut worker.queues, key, out, gates);
        }
        Outcome::Elsewhere | Outcome::Deferred => {}
    }
}

/// Waits for data after an attempt or a poll has found none.
fn await_data(worker: &mut Worker, key: SlabId) {
    cancel_awaits(worker, key, true);
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    blocked.request.scope = Scope::Reattempt;
    let is_over = blocked.is_over(worker.env.now);
    if blocked.end.is_none() && is_over && !may_poll(worker, key) {
        return begin_round(worker, key);
    }
    let Some(reply_to) = begin_wait(worker, key) else { return };
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    blocked.await_round = reply_to.slot;
    blocked.polls.note_queued();
    let mut is_queued = true;
    for share in blocked.shares(&worker.env.routing) {
        is_queued &= send_await(worker, key, share, reply_to).is_some();
    }
    if !is_queued {
        worker.blocking.wake_later(reply_to, worker.env.now);
    } else if is_over {
        begin_round(worker, key);
    }
}

/// Has the client wait, and returns where its wake-up goes; `None` if it is to wait no longer, and was answered.
fn begin_wait(worker: &mut Worker, key: SlabId) -> Option<ReplyTo> {
    let blocked = worker.blocking.blocked.get_mut(key)?;
    if let Owner::Connection(connection) = blocked.reply_to.owner {
        // The client may have disconnected meanwhile.
        worker.clients.flush_now(&mut worker.queues, connection);
    }
    if let Some(end) = blocked.end {
        stop_waiting(worker, key, end);
        return None;
    }
    blocked.round += 1;
    blocked.state = State::Awaiting;
    let reply_to = worker.env.reply_to(Owner::Blocked(key), blocked.round);
    movers::announce(worker, key);
    Some(reply_to)
}

/// Queues the client at one primary; `None` if that is not possible now, or it may find data.
fn send_await(worker: &mut Worker, key: SlabId, share: Share, reply_to: ReplyTo) -> Option<()> {
    let Share { primary, keys, routes } = share;
    let blocked = worker.blocking.blocked.get(key)?;
    let request = blocked.on_keys(keys.into_iter(), Scope::Keys);
    let blocked_at = blocked.since;
    let sent = if primary? == worker.env.routing.me {
        if worker.local().run_await(&request, blocked_at, 0, &routes, reply_to) != Ok(Outcome::Elsewhere) {
            return None;
        }
        None
    } else {
        let link = worker.peers.link_to(primary?)?;
        let message = Message::Await { request: Box::new(request.clone()), blocked_at };
        let deadline = worker.env.now + AWAIT_MAX;
        Some((link, worker.sender().forward(link, routes.clone(), message, reply_to, deadline)))
    };
    worker.blocking.blocked.get_mut(key)?.awaits.push(Await { request, routes, reply_to, sent });
    Some(())
}

pub(crate) fn deliver_to_blocked(worker: &mut Worker, key: SlabId, round: u64, delivery: Delivery) {
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    let is_wake_up = round == blocked.await_round;
    match (&mut blocked.state, delivery) {
        (State::Polling, Delivery::Bytes(_)) if is_wake_up => blocked.polls.is_woken = true,
        (State::Polling, Delivery::Bytes(reply)) => take_polled(worker, key, round, &reply),
        (State::Awaiting, Delivery::Bytes(_)) if is_wake_up || round == blocked.round => {
            begin_round(worker, key);
        }
        _ if round != blocked.round => {}
        (State::Attempting, Delivery::Bytes(reply)) if reply.is_empty() => await_data(worker, key),
        (State::Attempting, Delivery::Bytes(reply)) => answer_blocked(worker, key, reply),
        (State::LookingUp, Delivery::Bytes(reply)) => looked_up(worker, key, reply),

        (State::Gated { reply, gates, by }, Delivery::Released(_)) => {
            *gates = gates.saturating_sub(1);
            if *gates > 0 {
                return;
            }
            let reply = std::mem::take(reply);
            match by {
                By::Lookup => {
                    blocked.state = State::LookingUp;
                    looked_up(worker, key, reply);
                }
                By::Attempt if reply.is_empty() => await_data(worker, key),
                By::Attempt => answer_blocked(worker, key, reply),
            }
        }
        (State::Gated { .. }, Delivery::Unconfirmed { wrote }) => {
            answer_blocked(worker, key, unconfirmed(wrote).to_vec());
        }
        // Left over from an attempt that found nothing.
        (_, Delivery::Bytes(_) | Delivery::Released(_) | Delivery::Unconfirmed { .. }) => {}
    }
}

/// Runs the next lookup, last key first; makes the first attempt when none is left.
fn look_up(worker: &mut Worker, key: SlabId) {
    let deadline = worker.env.deadline();
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    let Some(Lookup { argv, .. }) = blocked.lookups.last() else {
        blocked.take_answers();
        return begin_round(worker, key);
    };
    blocked.state = State::LookingUp;
    let Request { db, version, touch, .. } = blocked.request;
    let scope = Scope::KeyLookup;
    let argv = argv.clone();
    let partitions = blocked.request.partitions.clone();
    let request = Request { db, version, touch, partitions, ..Request::internal(scope, argv) };
    let round = blocked.round;
    send_part(worker, key, round, &request, deadline);
}

/// Handles the result of the latest lookup of [`look_up`].
fn looked_up(worker: &mut Worker, key: SlabId, reply: Vec<u8>) {
    let Some(ids) = ids_in(&reply) else { return answer_blocked(worker, key, reply) };
    let Some(blocked) = worker.blocking.blocked.get_mut(key) else { return };
    let Some(Lookup { positions, .. }) = blocked.lookups.pop() else { return };
    blocked.answers.extend(positions.into_iter().zip(ids));
    look_up(worker, key);
}
