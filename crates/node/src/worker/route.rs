//! Where a command runs: here, on another node, on several, or later.
//!
//! One attempt executes the command, forwards it, makes it a transaction, or finds that it cannot run now. In
//! the last case nothing has happened yet, so it is deferred and retried when the map, the lease or a link
//! has changed, until its deadline. So clients notice a failover or migration only if it takes too long.

pub(crate) mod blocking;
pub(crate) mod doubts;
pub(crate) mod fan_out;
pub(crate) mod invalidate;
pub(crate) mod metadata;
pub(crate) mod notes;
pub(crate) mod order;
pub(crate) mod outcome;
pub(crate) mod pause;
mod peer_messages;
pub(crate) mod peer_queries;
pub(crate) mod peer_requests;
pub(crate) mod pipeline;
pub(crate) mod redirect;
pub(crate) mod replica_reads;
pub(crate) mod reroute;
pub(crate) mod retry;
mod scan;
pub(crate) mod scatter;
pub(crate) mod site;
pub(crate) mod stores;
pub(crate) mod subjects;

use self::blocking::attempt_blocking;
use self::fan_out::send_to_node;
use self::invalidate::begin_invalidation;
use self::metadata::attempt_agreed;
use self::redirect::{answers_as_shard, partitions_for};
use self::scan::attempt_scan;
use self::scatter::{scatter_nodes, scatter_partitions};
use self::subjects::attempt_search;
use crate::base::{CLUSTER_DOWN, Counter, NO_QUORUM, Owner};
use crate::partition::Refusal;
use crate::shared::Destination;
use crate::transaction::worker::scheduling::Hints;
use crate::wire::{Request, Route, Scope};
use crate::worker::Worker;
use crate::worker::admit::stores::pass_stores;
use crate::worker::env::Env;
use crate::worker::execute::stale_reads::link_to_copies;
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::then::AfterQuery;
use crate::worker::request::{Invocation, Meta, Outcome, Routes, only_reads, partitions_of, refuse};
use crate::worker::scripts::{needs_text, script_of, whole};
use commands::other_nodes::Question;
use commands::table::{Scripted, lookup};
use commands::{Args, Gather, Merge, Properties, Run};
use protocol::Reply;
use smallvec::SmallVec;
use std::borrow::Cow;
use std::ops::ControlFlow;
use std::sync::Arc;
use stdx::{PartitionId, Random};

/// Most deferred commands per worker; further ones are refused at once.
const DEFERRED_MAX: usize = 100_000;

/// Runs, forwards or defers a command.
pub(crate) fn submit(worker: &mut Worker, call: &Invocation<'_>, out: &mut Vec<u8>) -> Outcome {
    let Invocation { args, meta, reply_to, .. } = *call;
    let mark = out.len();
    if let Some(outcome) = attempt(worker, call, out) {
        return outcome;
    }
    out.truncate(mark);
    if worker.deferred.commands.len() >= DEFERRED_MAX {
        out.extend_from_slice(CLUSTER_DOWN);
        return Outcome::Ready;
    }
    if worker.env.node.serving.is_cut_off() {
        out.extend_from_slice(NO_QUORUM);
        return Outcome::Ready;
    }
    worker.deferred.defer(&worker.env, &mut worker.queues, meta.request(args), reply_to, meta.deadline);
    Outcome::Deferred
}

fn attempt(worker: &mut Worker, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
    let Invocation { command, args, meta, reply_to } = *call;
    if matches!(command.run, Run::Partitions { merge: Merge::Ok, .. })
        && stores::drops_indexes_first(worker, call)
    {
        return None;
    }
    if let ControlFlow::Break(outcome) = pass_stores(&worker.env, call, out) {
        return outcome;
    }
    if worker.env.node.serving.is_cut_off()
        && let Some(outcome) = attempt_copies(worker, call, out)
    {
        return Some(outcome);
    }
    match (meta.scope, command.run) {
        (Scope::Keys, Run::Search(op)) => attempt_search(worker, call, op, out),
        (Scope::Partitions, Run::Search(_)) => scatter_partitions(worker, call, Merge::Concat, out),
        (Scope::Keys, Run::Partitions { merge, validate, .. }) => match validate(args) {
            Ok(()) if command.has(Properties::INVALIDATES) => begin_invalidation(worker, call, out),
            Ok(()) => attempt_keyspace(worker, call, merge, out),
            Err(text) => Some(refuse(&text, meta, out)),
        },
        // A share that returned unexecuted: its partitions may have different primaries by now.
        (scope, Run::Partitions { merge, .. }) if scope.is_share() => {
            scatter_partitions(worker, call, merge, out)
        }
        (Scope::Keys | Scope::Partitions, Run::Scan) => attempt_scan(worker, call, out),
        (Scope::Keys, Run::Blocking(blocking)) => attempt_blocking(worker, call, blocking, out),
        (Scope::Keys, Run::Script(scripted)) => attempt_script(worker, call, scripted, out),
        // A cluster-aware client asks every node itself.
        (Scope::Keys, Run::Nodes { .. })
            if command.has(Properties::PER_SHARD) && answers_as_shard(worker, reply_to) =>
        {
            run_here(worker, &Invocation { meta: &Meta { scope: Scope::Node, ..*meta }, ..*call }, &[], out)
                .ok()
        }
        (Scope::Keys, Run::Nodes { merge, .. }) => Some(scatter_nodes(worker, call, merge, out)),
        (Scope::Keys, Run::Agree(plan)) => attempt_agreed(worker, call, plan, out),
        (Scope::Node, _) => {
            match worker.fan_outs.node_of_part(reply_to) {
                // Another node returned its part unexecuted; this node has already run its own.
                Some(node) => {
                    send_to_node(
                        worker,
                        node,
                        Cow::Owned(meta.request(args).into()),
                        reply_to,
                        meta.deadline,
                    );
                    Some(Outcome::Elsewhere)
                }
                None => run_here(worker, call, &[], out).ok(),
            }
        }
        (Scope::Copy, _) => {
            attempt(worker, &Invocation { meta: &Meta { scope: Scope::Keys, ..*meta }, ..*call }, out)
        }
        _ => attempt_routed(worker, call, out),
    }
}

/// A command on all keys, such as KEYS or FLUSHDB.
fn attempt_keyspace(
    worker: &mut Worker,
    call: &Invocation<'_>,
    merge: Merge,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    let Invocation { command, meta, reply_to, .. } = *call;
    let partitions = partitions_for(&worker.env, command, answers_as_shard(worker, reply_to));
    if partitions.is_empty() && worker.env.routing.partitions() > 0 {
        let nothing = Gather::new(Random::seeded(worker.env.random.next_u64()));
        nothing.finish(merge, &mut Reply::new(out, meta.version));
        return Some(Outcome::Ready);
    }
    if needs_transaction(&worker.env, &partitions, merge) {
        let mut runner = worker.transaction_runner();
        return Some(runner.begin_transaction(call, Hints::default(), out));
    }
    let meta = Meta { scope: Scope::Partitions, partitions: &partitions, ..*meta };
    scatter_partitions(worker, &Invocation { meta: &meta, ..*call }, merge, out)
}

fn attempt_routed(worker: &mut Worker, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
    let Invocation { command, args, meta, reply_to } = *call;
    let mut partitions = partitions_of(&worker.env, command, args, meta)?;
    let may_read_anywhere = meta.scope == Scope::Keys
        && command.derives_keys()
        && commands::generic::sort::reaches_other_slots(args, worker.env.routing.layout().prefix_rules())
        && worker.env.routing.layout().home(meta.db).is_none();
    if may_read_anywhere {
        partitions = SmallVec::from_vec(worker.env.routing.all());
    }
    let destination = match (reply_to.owner, worker.env.routing.destination(&partitions)) {
        (Owner::Connection(key), _) if worker.transactions.has_open_group(key) => Destination::Split,
        (Owner::Connection(_), _) if follows_script(worker, call, 0) => Destination::Split,
        _ if worker.notify.tracker_of_script(&worker.fan_outs, reply_to).is_some() => Destination::Split,
        (_, Destination::There(_) | Destination::Nowhere) if may_read_anywhere => Destination::Split,
        (Owner::Connection(_), Destination::Split) if meta.scope == Scope::Keys => {
            match worker.transactions.contended.home_of(&worker.env, meta.db, command, args) {
                Some(home) => {
                    partitions = SmallVec::from(&[home]);
                    worker.env.routing.destination(&partitions)
                }
                None => Destination::Split,
            }
        }
        (_, destination) => destination,
    };
    let routes = |env: &Env| match partitions[..] {
        [id] => Routes::inline([env.routing.route(id)]),
        _ if let Some(share) = env.routing.whole_share(&partitions) => Routes::from(&share.routes[..]),
        _ => partitions.iter().map(|id| env.routing.route(*id)).collect(),
    };
    match destination {
        Destination::Here if let Some(share) = worker.env.routing.whole_share(&partitions) => {
            run_here(worker, call, &Arc::clone(&share.routes), out).ok()
        }
        Destination::Here => run_here(worker, call, &routes(&worker.env), out).ok(),
        Destination::There(node) => {
            let link = worker.peers.link_to(node)?;
            let routes = routes(&worker.env);
            worker.sender().forward(link, routes, meta.request(args).into(), reply_to, meta.deadline);
            Some(Outcome::Elsewhere)
        }
        Destination::Nowhere => None,
        Destination::Split => {
            Some(worker.transaction_runner().begin_transaction(call, Hints::default(), out))
        }
    }
}

/// Whether it is a script that joins the transaction of its client's script before.
#[inline]
fn follows_script(worker: &Worker, call: &Invocation<'_>, client_number: u32) -> bool {
    matches!((call.meta.scope, call.command.run), (Scope::Keys, Run::Script(_)))
        && worker.transactions.has_group_for_script_of((call.reply_to.owner, client_number))
}

/// Runs a request on local partitions, as one step or else as a transaction. `Err` if it did not run.
#[inline]
fn run_here(
    worker: &mut Worker,
    call: &Invocation<'_>,
    routes: &[Route],
    out: &mut Vec<u8>,
) -> Result<Outcome, Refusal> {
    run_here_for(worker, call, 0, routes, out)
}

/// Like [`run_here`], for the client that has this number on the link of the request.
fn run_here_for(
    worker: &mut Worker,
    call: &Invocation<'_>,
    client_tag: u32,
    routes: &[Route],
    out: &mut Vec<u8>,
) -> Result<Outcome, Refusal> {
    let Invocation { command, args, meta, .. } = *call;
    let mark = out.len();
    let evicts_after =
        worker.enforcer.make_room_for_value(&worker.env, &mut worker.queues, command, args, meta.db);
    let has_several_keys = || {
        matches!(meta.scope, Scope::Keys | Scope::Attempt | Scope::Reattempt | Scope::LastAttempt)
            && (routes.len() > 1 || command.key_positions(args).nth(1).is_some())
    };
    worker.queues.calls.is_monitored = worker.peers.is_monitored(&worker.env, call.reply_to);
    let ran = if client_tag > 0 && follows_script(worker, call, client_tag) {
        Err(worker.local().refusal_of_one_step(call, routes))
    } else {
        worker.local().run_one_step(call, client_tag, routes, out)
    };
    match ran {
        Ok(_) => worker.peers.report_calls(&worker.env, &mut worker.queues, call.reply_to),
        // They were undone.
        Err(_) => worker.queues.calls.clear(),
    }
    if let Some(patience) = evicts_after {
        worker.enforcer.make_room(&worker.env, &mut worker.queues, patience);
    }
    match ran {
        // One key is unlocked sooner or later; several might never be unlocked at the same time.
        Err(Refusal::Locked(blocker)) if !has_several_keys() => {
            worker.queues.blocker = Some(blocker);
            Err(Refusal::Locked(blocker))
        }
        Err(refusal @ (Refusal::Locked(_) | Refusal::NeedsTransaction)) => {
            out.truncate(mark);
            let forwarded = worker.queues.request_id.take().map(|id| Box::new((id, Routes::from(routes))));
            let hints =
                Hints { refusal: Some(refusal), forwarded, client_number: client_tag, ..Hints::default() };
            Ok(worker.transaction_runner().begin_transaction(call, hints, out))
        }
        ran => ran,
    }
}

/// Serves a stale read; `None` if stale reads are off or do not apply, or if no replica is reachable.
fn attempt_copies(worker: &mut Worker, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
    let Invocation { command, args, meta, reply_to } = *call;
    let is_wanted = worker.env.limits.stale_reads && meta.scope == Scope::Keys;
    if !is_wanted || !only_reads(command) {
        return None;
    }
    let partitions = partitions_of(&worker.env, command, args, meta)?;
    if worker.local().read_copies(call, &partitions, out) {
        worker.env.stat(Counter::StaleReads, 1);
        return Some(Outcome::Ready);
    }
    let link = link_to_copies(&worker.peers, &worker.env, &partitions)?;
    let request = Request { scope: Scope::Copy, ..meta.request(args) };
    worker.sender().forward(link, Routes::new(), request.into(), reply_to, meta.deadline);
    Some(Outcome::Elsewhere)
}

/// Runs or forwards a script. One that is given by its digest goes with the request, since the primary may lack it.
fn attempt_script(
    worker: &mut Worker,
    call: &Invocation<'_>,
    scripted: Scripted,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    let Invocation { args, meta, .. } = *call;
    if !meta.scripts.is_empty() {
        // It is being routed again.
        return attempt_routed(worker, call, out);
    }
    let script = match script_of(&worker.env, scripted, args)? {
        Ok(Some(script)) => script,
        Ok(None) => return attempt_routed(worker, call, out),
        Err(text) if text == scripting::Refusal::NoScript.text() && worker.env.routing.has_partners() => {
            let then = AfterQuery::Script {
                request: meta.request(args),
                reply_to: call.reply_to,
                deadline: meta.deadline,
            };
            worker.queues.fan_outs.push(FanOut::of_question(
                &worker.env,
                Question::Scripts(&[args.at(1)]).into(),
                then,
            ));
            return Some(Outcome::Deferred);
        }
        Err(text) => return Some(refuse(&text, meta, out)),
    };
    if needs_text(&worker.env, &script) {
        let mut argv = args.as_slice().to_vec();
        (argv[0], argv[1]) = (whole(scripted), script.body());
        let command = lookup(argv[0]).expect("EVAL is in the table");
        return attempt_routed(worker, &Invocation { command, args: Args::new(&argv), ..*call }, out);
    }
    let meta = Meta { scripts: std::slice::from_ref(&script), ..*meta };
    attempt_routed(worker, &Invocation { meta: &meta, ..*call }, out)
}

/// Whether a command over these partitions needs a transaction. Not if it only counts and one node has
/// them all, nor if a cluster-aware client asks each node for its own.
fn needs_transaction(env: &Env, partitions: &[PartitionId], merge: Merge) -> bool {
    let destination = env.routing.destination(partitions);
    let is_count = matches!(merge, Merge::Sum | Merge::AnyOne);
    match destination {
        _ if partitions.is_empty() || partitions.len() < usize::from(env.routing.partitions()) => false,
        Destination::Here => !is_count || env.shared.read_leases.has_readers(env.now),
        _ => true,
    }
}
