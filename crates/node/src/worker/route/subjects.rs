//! Routes what followers and searches ask for, so that they need not know the whole worker.

use super::fan_out::{send_to_node, start_fan_out};
use super::order::writes;
use super::stores::change_stores;
use crate::base::{Delivery, Owner, ReplyTo};
use crate::followers::worker::{Feeder, FeederRequest};
use crate::search::wire::Room;
use crate::search::worker::MergeJob;
use crate::search::worker::route::{self as search, Begun, Next, Origin};
use crate::transaction::worker::scheduling::Hints;
use crate::wire::Request;
use crate::worker::Worker;
use crate::worker::fan_out::then::{Searching, Then};
use crate::worker::fan_out::{FanOut, Parts};
use crate::worker::request::{Invocation, Outcome, new_meta, refuse};
use commands::Args;
use commands::table::SearchOp;
use protocol::Version;
use std::borrow::Cow;
use stdx::planted;

/// Runs a step of backups or feeds, and sends its requests.
#[cold]
pub(crate) fn with_feeder<T>(worker: &mut Worker, step: impl FnOnce(&mut Feeder<'_>) -> T) -> T {
    let Worker { env, queues, clients, spare_buffers, fan_outs, backups, feeds, .. } = worker;
    let mut feeder =
        Feeder { env, queues, clients, spare_buffers, fan_outs, backups, feeds, requests: Vec::new() };
    let outcome = step(&mut feeder);
    for (request, reply_to) in feeder.requests {
        match request {
            FeederRequest::ToNode(node, message) => {
                send_to_node(worker, node, Cow::Owned(message), reply_to, worker.env.deadline());
            }
            FeederRequest::Checkpoints(argument) => {
                let command = commands::table::lookup(b"sync").expect("it is in the table");
                let (argv, mut out) = ([&b"sync"[..], &argument], Vec::new());
                let meta = new_meta(&worker.env, 0, Version::Resp2);
                let call = Invocation { command, args: Args::new(&argv), meta: &meta, reply_to };
                if worker.transaction_runner().begin_transaction(&call, Hints::default(), &mut out)
                    == Outcome::Ready
                {
                    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(out)));
                }
            }
        }
    }
    outcome
}

pub(super) fn attempt_search(
    worker: &mut Worker,
    call: &Invocation<'_>,
    op: SearchOp,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    let operation =
        if let Owner::FanOut(key) = call.reply_to.owner { worker.fan_outs.get_mut(key) } else { None };
    let paused = operation.and_then(|it| if let Then::Exec(plan) = &it.then { plan.paused } else { None });
    let transaction = paused.and_then(|key| worker.transactions.id_of_paused(key));
    let client = worker.fan_outs.root(call.reply_to);
    let is_gone = |key| !worker.clients.is_open(key) || worker.clients.get(key).is_some_and(|it| it.is_gone);
    let room = match client.owner {
        Owner::Connection(key) if is_gone(key) && !writes(call.command) => {
            return Some(refuse("ERR the client has disconnected", call.meta, out));
        }
        // A transaction must not wait for memory while it holds locks, and another node's client cannot.
        Owner::Link(_) => Room::Any,
        _ if transaction.is_some() || planted("search-without-room") => Room::Any,
        _ if worker.clients.has_reservation(client) => Room::Reserved,
        _ => worker.queues.searches.unreserved_room(&worker.env),
    };
    let origin = Origin { transaction, room };
    match search::begin(&mut worker.env, &mut worker.scripts, call, op, origin, out)? {
        Begun::Merge(job) => {
            merge(worker, job, call.reply_to);
            Some(Outcome::Deferred)
        }
        Begun::AskHolder(fan_out) => {
            start_fan_out(worker, *fan_out);
            Some(Outcome::Deferred)
        }
        Begun::Replied => Some(Outcome::Ready),
        Begun::Change(request) => change_stores(worker, call.reply_to, request),
        Begun::Ask(state, requests) => {
            ask(worker, state, requests, call.reply_to);
            // It may be sent again, so the client's later commands wait for its end.
            Some(Outcome::Deferred)
        }
    }
}

/// Replies, begins the next phase, or has the command begin again.
pub(crate) fn search_answered(
    worker: &mut Worker,
    mut state: Box<Searching>,
    reply_to: ReplyTo,
    parts: Vec<Vec<u8>>,
) {
    worker.queues.searches.asking -= 1;
    let client = if let Owner::Connection(id) = reply_to.owner { worker.clients.get(id) } else { None };
    let is_routed = match search::answered(
        &mut worker.env,
        &mut state,
        parts,
        client.map_or(&[], |it| &it.session.lib_name),
    ) {
        Some(Next::Reply(bytes)) => {
            return worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
        }
        Some(Next::Merge(job)) => return merge(worker, job, reply_to),
        Some(Next::Ask(requests)) => return ask(worker, state, requests, reply_to),
        Some(Next::Reserve(bytes)) => {
            let client = worker.fan_outs.root(reply_to);
            worker.clients.note_throttled(&worker.env, &mut worker.queues, client, Some(bytes));
            // It gets no reservation if there is plenty of memory.
            if worker.clients.is_unreserved(client)
                && let Some(requests) = search::shares(&worker.env, &state)
            {
                return ask(worker, state, requests, reply_to);
            } else if let Owner::Connection(key) = client.owner {
                // The driver closes it if its client has already stopped sending.
                worker.clients.flush_now(&mut worker.queues, key);
            }
            false
        }
        Some(Next::Change(request)) => change_stores(worker, reply_to, request).is_some(),
        None => false,
    };
    if !is_routed {
        worker.deferred.defer(&worker.env, &mut worker.queues, state.request, reply_to, state.deadline);
    }
}

fn merge(worker: &mut Worker, job: MergeJob, reply_to: ReplyTo) {
    let reply = worker.queues.searches.begin_merge(job, reply_to, worker.env.now, &*worker.env.node.platform);
    reply.into_iter().for_each(|bytes| deliver_merged(worker, reply_to, Delivery::Bytes(bytes)));
}

/// Does a step of a search's share, and one of a merge.
pub(crate) fn advance_searches(worker: &mut Worker) {
    let Worker { env, queues, .. } = worker;
    queues.should_retry |= queues.searches.advance(env);
    if let Some((reply_to, reply)) =
        queues.searches.advance_merge(env.now, env.node.config.forward_timeout, &*env.node.platform)
    {
        queues.should_retry = true;
        deliver_merged(worker, reply_to, reply);
    }
}

fn deliver_merged(worker: &mut Worker, reply_to: ReplyTo, reply: Delivery) {
    worker.clients.release_early(&worker.env, worker.fan_outs.root(reply_to));
    worker.queues.deliveries.push_back((reply_to, reply));
}

fn ask(worker: &mut Worker, state: Box<Searching>, requests: Vec<Request>, reply_to: ReplyTo) {
    let parts = Parts::Routed { command: requests[0].command().expect("it is in the table"), requests };
    let (deadline, version) = (state.deadline, state.request.version);
    worker.queues.searches.asking += 1;
    worker.queues.searches.parsed.clone_from(&state.parsed);
    start_fan_out(worker, FanOut { parts, deadline, then: Then::Search(state), reply_to, version });
    worker.queues.searches.parsed = None;
}
