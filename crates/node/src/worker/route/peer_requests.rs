//! The requests of other nodes: each runs here, waits, or is returned to be routed again.

use crate::admit::{Entrance, NotAdmitted, Source};
use crate::base::{Cause, Owner, ReplyTo, SlabId};
use crate::observation::worker as observe;
use crate::partition::{Blocker, Refusal, locked_out};
use crate::wire::{Received, RequestRef, Scope, Status};
use crate::worker::Worker;
use crate::worker::admit::admit_command;
use crate::worker::admit::stores::agrees_with_routes;
use crate::worker::completions::record_read;
use crate::worker::deferred::Deferred;
use crate::worker::peer::links::outbox::whole_bytes_max;
use crate::worker::peer::requests::DeferredRoutes;
use crate::worker::request::{Invocation, Meta, Outcome, only_reads, orders_by_commit};
use crate::worker::route::outcome::pending_reply;
use crate::worker::route::peer_messages::{serve_at_once, try_message};
use crate::worker::route::replica_reads::answer_peer;
use crate::worker::route::run_here_for;
use commands::{Args, Command, Run};
use protocol::Reply;
use smallvec::SmallVec;
use std::time::Duration;

/// Runs a peer's request here, only under the primary epochs that it was routed by.
pub(crate) fn serve_request(
    worker: &mut Worker,
    link_id: SlabId,
    id: u64,
    routes: DeferredRoutes,
    received: Received<'_>,
) {
    let reply_to = worker.env.reply_to(Owner::Link(link_id), id);
    worker.peers.batching.hurry();
    let message = match received {
        Received::Relay => {
            return worker.peers.refuse_request(&worker.env, &mut worker.queues, link_id, id, routes.client);
        }
        Received::Transaction(body) => {
            return worker.transaction_runner().take_remote_message(body, routes, reply_to);
        }
        Received::Command(request) => {
            let scripts = worker.peers.link(link_id).and_then(|link| link.received_scripts.clone());
            let request = match &scripts {
                Some(scripts) => request.with_scripts(scripts),
                None => request,
            };
            // A stale read promises no order.
            let has_turn = request.scope == Scope::Copy
                || has_turn(worker, link_id, routes.client)
                || worker.peers.link(link_id).is_some_and(|link| !link.waiting.has_deferred(routes.client))
                    && joins_transaction(worker, link_id, routes.client, &request);
            if has_turn && try_command(worker, link_id, &routes, &request, reply_to) {
                return;
            }
            request.to_request(&routes.routes).into()
        }
        Received::Other(message) => {
            if serve_at_once(worker, link_id, &message, reply_to)
                || (has_turn(worker, link_id, routes.client)
                    && try_message(worker, link_id, &routes, &message, reply_to))
            {
                return;
            }
            *message
        }
    };
    if !has_turn(worker, link_id, routes.client) {
        // This request was not tried, so the recorded blocker is another request's.
        worker.queues.blocker.take();
    }
    if let Some(link) = worker.peers.link_mut(link_id) {
        link.waiting.defer(routes.client);
        link.deferred_routes.insert(id, DeferredRoutes { since: worker.env.now, ..routes });
    }
    worker.deferred.defer(&worker.env, &mut worker.queues, message, reply_to, worker.env.deadline_for_link());
}

/// Whether no earlier request of this client of a link is deferred or in a transaction.
fn has_turn(worker: &Worker, link_id: SlabId, client: u32) -> bool {
    worker.peers.link(link_id).is_none_or(|link| !link.waiting.has(client))
}

/// Whether a request is a script that can join those of its client which are in a transaction.
pub(super) fn joins_transaction(
    worker: &Worker,
    link_id: SlabId,
    client: u32,
    request: &RequestRef<'_>,
) -> bool {
    let waiting = worker.peers.link(link_id).map_or(0, |link| link.waiting.in_transaction(client));
    let command = || request.argv().next().and_then(commands::table::lookup);
    request.scope == Scope::Keys
        && worker.transactions.takes_script_of((Owner::Link(link_id), client), waiting)
        && command().is_some_and(|it| matches!(it.run, Run::Script(_)))
}

/// One attempt at a command of a peer; false if it cannot run now.
pub(super) fn try_command(
    worker: &mut Worker,
    link_id: SlabId,
    routes: &DeferredRoutes,
    request: &RequestRef<'_>,
    reply_to: ReplyTo,
) -> bool {
    let argv: SmallVec<&[u8], 16> = request.argv().collect();
    let args = Args::new(&argv);
    let id = reply_to.slot;
    let link = worker.peers.link_mut(link_id);
    let mut out = link.map(|link| std::mem::take(&mut link.scratch)).unwrap_or_default();
    let command = request.scope.command(args);
    let is_plain = matches!(request.scope, Scope::Keys | Scope::Multi | Scope::Replica);
    let result = if worker.peers.overtakes(link_id, routes) {
        Err(Refusal::Stale)
    } else if is_plain && worker.peers.throttles(&worker.env, link_id, routes.client) {
        return worker.peers.throttle(&worker.env, &mut worker.queues, link_id, id, routes, &[]);
    } else if worker.peers.awaits_confirmation(
        &worker.env,
        link_id,
        routes.client,
        request.scope,
        command,
        args,
    ) {
        Err(Refusal::NotNow)
    } else {
        worker.queues.request_id = routes.request_id;
        run_for_peer(worker, command, args, request, routes, reply_to, &mut out)
    };
    if let Some(id) = worker.queues.request_id.take()
        && matches!(result, Ok(Outcome::Ready | Outcome::Gated(_)))
        && !request.scope.is_share()
    {
        record_read(&worker.env, id, &routes.routes, &out);
        if command.is_some_and(only_reads) {
            // It is a repetition, whose sender wants only that record.
            out.clear();
        }
    }

    let may_wait = is_plain
        && matches!(result, Ok(Outcome::Ready | Outcome::Gated(_)))
        && command.is_some_and(only_reads);
    if result.is_ok() && !worker.peers.admits_reply(&worker.env, link_id, routes.client, out.len(), may_wait)
    {
        let size = (out.len() as u64).to_le_bytes();
        return worker.peers.throttle(&worker.env, &mut worker.queues, link_id, id, routes, &size);
    }
    let result = match result {
        // An attempt's empty result is not sent to the client yet, so it need not wait.
        Ok(Outcome::Gated(_)) if out.is_empty() && request.scope != Scope::LastAttempt => Ok(Outcome::Ready),
        other => other,
    };
    let is_taken = answer_link(worker, link_id, id, routes, result, &mut out);
    worker.peers.give_scratch_back(link_id, out);
    is_taken
}

/// Runs a peer's request, and counts it in the statistics.
fn run_for_peer(
    worker: &mut Worker,
    command: Option<&'static Command>,
    args: Args<'_>,
    request: &RequestRef<'_>,
    DeferredRoutes { routes, client, request_id, .. }: &DeferredRoutes,
    reply_to: ReplyTo,
    out: &mut Vec<u8>,
) -> Result<Outcome, Refusal> {
    let RequestRef { scope, db, version, touch, .. } = *request;
    let started = worker.env.now;
    let Some(command) = command.filter(|_| scope.is_for_node() || !routes.is_empty()) else {
        out.extend_from_slice(b"-ERR a node sent a command that this version does not know\r\n");
        return Ok(Outcome::Ready);
    };
    let source = Source { entrance: Entrance::Peer, user: None, db };
    match admit_command(&worker.env, &mut worker.queues, &mut worker.enforcer, source, command, args) {
        Ok(()) => {}
        Err(NotAdmitted::Wait) => return Err(Refusal::NotNow),
        Err(NotAdmitted::Rejected { error, .. }) => {
            Reply::new(out, version).error(&error);
            return Ok(Outcome::Ready);
        }
    }
    let meta = Meta {
        scope,
        db,
        version,
        touch,
        partitions: &[],
        locations: &[],
        caller: request.caller.as_ref(),
        scripts: request.scripts,
        deadline: started,
    };
    let call = Invocation { command, args, meta: &meta, reply_to };
    if !agrees_with_routes(&worker.env, command, args, &meta, routes) {
        return Err(Refusal::Stale);
    }
    let outcome = match scope {
        Scope::Replica if answer_peer(worker, &call, out) => Outcome::Ready,
        // It counts where it runs.
        Scope::Replica => return Ok(Outcome::Ready),
        _ => run_here_for(worker, &call, *client, routes, out)?,
    };
    if request_id.is_none() || !only_reads(command) {
        observe::ran_for_peer(&mut worker.env, command, scope, started, out);
    }
    if let Owner::Link(link_id) = reply_to.owner {
        worker.peers.report_time(
            &worker.env,
            &worker.queues.observer,
            link_id,
            reply_to.slot,
            Cause::EXECUTION,
            started,
        );
    }
    Ok(outcome)
}

/// Answers an attempted request, now or after its commits; false if it could not run now.
pub(super) fn answer_link(
    worker: &mut Worker,
    key: SlabId,
    id: u64,
    routes: &DeferredRoutes,
    result: Result<Outcome, Refusal>,
    out: &mut Vec<u8>,
) -> bool {
    let Worker { env, queues, peers, .. } = worker;
    match result {
        Ok(Outcome::Ready) if out.len() > whole_bytes_max(env) => {
            peers.send_reply(env, queues, key, id, std::mem::take(out));
        }
        Ok(Outcome::Ready) => peers.respond(env, queues, key, id, Status::Done, out),

        Ok(Outcome::Gated(gates)) => {
            peers.gate_reply(env, key, id, pending_reply(out, 0), gates);
            if let Some(link) = peers.link_mut(key).filter(|_| orders_by_commit(env)) {
                link.note_unconfirmed(id, routes.client);
            }
        }
        Ok(Outcome::Elsewhere) => {}
        Ok(Outcome::Deferred) => {
            if let Some(link) = peers.link_mut(key) {
                link.waiting.begin_transaction(id, routes.client);
                link.reported_until.insert(id, env.now);
            }
        }
        Err(Refusal::Stale) => peers.refuse_request(env, queues, key, id, routes.client),
        Err(Refusal::Behind | Refusal::NotNow | Refusal::Locked(_) | Refusal::NeedsTransaction) => {
            return false;
        }
    }
    true
}

/// Retries a peer's deferred request.
pub(super) fn retry_for_link(
    worker: &mut Worker,
    link_id: SlabId,
    mut deferred: Deferred,
) -> Option<Deferred> {
    let id = deferred.reply_to.slot;
    let timeout = worker.env.node.config.forward_timeout;
    let mut routes = worker.peers.link_mut(link_id)?.deferred_routes.remove(&id)?;
    if deferred.blocker.is_none_or(|blocker| {
        let Worker { env, queues, peers, .. } = worker;
        peers.report_time(env, &queues.observer, link_id, id, blocker.cause(), routes.since)
    }) {
        routes.since = worker.env.now;
    }
    // It waits for a lock as long as a local client would; the sender gets `Status::Working` meanwhile.
    let is_over =
        worker.env.now >= deferred.deadline + deferred.blocker.map_or(Duration::ZERO, |_| timeout / 2);
    match deferred.blocker {
        Some(blocker) if is_over || blocker == Blocker::Busy => worker.peers.respond(
            &worker.env,
            &mut worker.queues,
            link_id,
            id,
            Status::Done,
            locked_out(blocker, worker.env.routing.reports_activity()),
        ),
        _ if is_over || worker.env.node.serving.is_cut_off() => {
            worker.peers.refuse_request(&worker.env, &mut worker.queues, link_id, id, routes.client);
        }
        _ if try_message(worker, link_id, &routes, &deferred.message, deferred.reply_to) => {}
        _ => {
            deferred.blocker = worker.queues.blocker.take();
            worker.peers.link_mut(link_id)?.deferred_routes.insert(id, routes);
            return Some(deferred);
        }
    }
    worker.peers.link_mut(link_id)?.waiting.undefer(routes.client);
    None
}
