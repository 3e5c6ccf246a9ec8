//! Starts operations, sends their parts, and repeats and times out queries.

use crate::base::{Delivery, IN_DOUBT, Owner, ReplyTo, SlabId, TRY_AGAIN};
use crate::shared::Routing;
use crate::wire::{Message, Request, Scope};
use crate::worker::Worker;
use crate::worker::fan_out::operations::{Repeat, Target};
use crate::worker::fan_out::then::{AfterQuery, Then};
use crate::worker::fan_out::{FanOut, Parts};
use crate::worker::notify::tracking::Part;
use crate::worker::request::{Invocation, Outcome, Routes, meta_of};
use crate::worker::route::metadata::answer_follow;
use crate::worker::route::peer_queries::serve_query;
use crate::worker::route::{run_here, submit};
use commands::{Args, Command};
use std::borrow::Cow;
use stdx::{Mono, NodeId};

/// Starts an operation. It is [`Outcome::Deferred`] if a routed part is.
pub(crate) fn start_fan_out(worker: &mut Worker, fan_out: FanOut) -> Outcome {
    let FanOut { parts, deadline, then, reply_to, version } = fan_out;
    let mut is_deferred = false;
    match parts {
        Parts::Routed { command, requests } => {
            debug_assert!(!requests.is_empty(), "no reply would end it");
            let key = worker.fan_outs.begin(reply_to, version, then, requests.len());
            for (part, request) in requests.into_iter().enumerate() {
                is_deferred |= route_part(worker, key, part, command, &request, deadline);
            }
        }
        Parts::Nodes { nodes, message } => {
            let key = worker.fan_outs.begin(reply_to, version, then, nodes.len());
            start_on_nodes(worker, key, &nodes, message, deadline);
        }
    }
    if is_deferred { Outcome::Deferred } else { Outcome::Elsewhere }
}

/// Routes one part like a client's command; true if it is deferred.
pub(crate) fn route_part(
    worker: &mut Worker,
    key: SlabId,
    part: usize,
    command: &'static Command,
    request: &Request,
    deadline: Mono,
) -> bool {
    let reply_to = reply_to_part(worker, key, part);
    worker.notify.note_part(&worker.fan_outs, Part::FanOut(key), reply_to);
    let argv = request.argv.slices();
    let meta = meta_of(request, deadline);
    let mut out = Vec::new();
    let outcome =
        submit(worker, &Invocation { command, args: Args::new(&argv), meta: &meta, reply_to }, &mut out);
    match outcome {
        Outcome::Ready => worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(out))),
        Outcome::Gated(gates) => worker.fan_outs.gate_part(key, reply_to.slot, out, gates),
        Outcome::Elsewhere | Outcome::Deferred => {}
    }
    outcome == Outcome::Deferred
}

/// Sends a message to a node, which may be this one. False if there is no way to it now; `reply_to` then
/// gets the reply of a lost message, unless that is a query, which the timer repeats.
pub(crate) fn send_to_node(
    worker: &mut Worker,
    node: NodeId,
    message: Cow<'_, Message>,
    reply_to: ReplyTo,
    deadline: Mono,
) -> bool {
    if node == worker.env.routing.me {
        serve_own_part(worker, &message, reply_to, deadline);
        return true;
    }
    let link = worker.peers.link_to(node);
    if let Some(link) = link.filter(|_| worker.env.routing.map.is_alive(node)) {
        worker.sender().forward(link, Routes::new(), message.into_owned(), reply_to, deadline);
        return true;
    }
    worker.peers.note_missed(&worker.env, node, &message);
    let reply = match *message {
        Message::Query(_) => return false,
        Message::Command(_) => TRY_AGAIN.to_vec(),
        _ => Vec::new(),
    };
    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
    false
}

fn start_on_nodes(worker: &mut Worker, key: SlabId, nodes: &[NodeId], message: Message, deadline: Mono) {
    let target = |node: &NodeId| Target::new(*node, live_incarnation(&worker.env.routing, *node));
    let targets = nodes.iter().map(target).collect();
    if let Message::Query(query) = message {
        worker.fan_outs.address(key, targets, Some(Repeat { query, until: deadline }));
        return advance_query(worker, key);
    }
    worker.fan_outs.address(key, targets, None);
    let Some((last, others)) = nodes.split_last() else { return worker.queues.ended_fan_outs.push(key) };
    for (part, node) in others.iter().enumerate() {
        send_to_node(worker, *node, Cow::Borrowed(&message), reply_to_part(worker, key, part), deadline);
    }
    // The last node gets the original, which saves a copy of a large PUBLISH.
    send_to_node(worker, *last, Cow::Owned(message), reply_to_part(worker, key, others.len()), deadline);
}

pub(crate) fn advance_query(worker: &mut Worker, key: SlabId) {
    let Some(operation) = worker.fan_outs.get_mut(key) else { return };
    let (Some(repeat), Then::Answers(after)) = (operation.repeat.clone(), &operation.then) else {
        unreachable!("only a query is repeated, and its answers are taken")
    };
    let is_abandoned = matches!(**after, AfterQuery::Wait(client) if !worker.clients.is_waiting(client));
    // A node that returns, and asks for pauses, is about to get its links and its lease.
    let is_cut_off = worker.env.node.serving.is_cut_off() && !matches!(**after, AfterQuery::Pause { .. });
    if is_abandoned || worker.env.now >= repeat.until {
        return worker.queues.ended_fan_outs.push(key);
    }
    operation.skip_failed(|node| live_incarnation(&worker.env.routing, node));
    let mut parts = operation.unsent();
    parts.retain(|(part, node)| {
        let message = Cow::Owned(Message::Query(repeat.query.clone()));
        // Each attempt times out like any request, even that of a WAIT without an end.
        send_to_node(worker, *node, message, reply_to_part(worker, key, *part), worker.env.deadline())
    });
    let operation = worker.fan_outs.get_mut(key).expect("replies are queued, so sending ends nothing");
    parts.into_iter().for_each(|(part, _)| operation.mark_sent(part));
    // Without a quorum, a node that cannot be reached will not be declared failed either.
    if operation.is_complete() || (is_cut_off && !operation.has_parts_in_flight()) {
        worker.queues.ended_fan_outs.push(key);
    }
}

fn serve_own_part(worker: &mut Worker, message: &Message, reply_to: ReplyTo, deadline: Mono) {
    let mut reply = Vec::new();
    match message {
        Message::Query(query) => return serve_query(worker, query, reply_to),
        Message::Command(request) => {
            debug_assert_eq!(request.scope, Scope::Node, "other commands are routed");
            let argv = request.argv.slices();
            let args = Args::new(&argv);
            let command = request.scope.command(args).expect("it has been found before");
            let meta = meta_of(request, deadline);
            if run_here(worker, &Invocation { command, args, meta: &meta, reply_to }, &[], &mut reply)
                .is_err()
            {
                reply = TRY_AGAIN.to_vec();
            }
        }
        Message::Follow { subject, version } => {
            if answer_follow(&worker.env, *subject, *version, &mut reply).is_none() {
                return worker.deferred.defer(
                    &worker.env,
                    &mut worker.queues,
                    message.clone(),
                    reply_to,
                    deadline,
                );
            }
        }
        Message::Pull(pull) => reply = worker.env.shared.followers.serve_pull(pull),
        Message::Backup { order, checkpoint } => {
            reply = worker.env.shared.backups.serve(*order, *checkpoint, worker.env.now);
        }
        _ => unreachable!("other messages are no parts for a node"),
    }
    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
}

fn reply_to_part(worker: &Worker, key: SlabId, part: usize) -> ReplyTo {
    worker.env.reply_to(Owner::FanOut(key), part as u64)
}

fn live_incarnation(routing: &Routing, node: NodeId) -> Option<u64> {
    routing.map.member(node).filter(|member| member.is_alive()).map(|member| member.incarnation)
}

/// Whether some parts of a write were executed, or may have been, and others not: an error that says "not
/// executed" would then be wrong.
pub(crate) fn is_half_done(parts: &[Vec<u8>]) -> bool {
    let failed = |part: &Vec<u8>| part.first() == Some(&b'-');
    parts.iter().any(failed) && parts.iter().any(|part| !failed(part) || part == IN_DOUBT)
}
