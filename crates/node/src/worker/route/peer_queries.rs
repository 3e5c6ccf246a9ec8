//! Answers queries ([`crate::wire::query`]).

use crate::base::{Argv, Delivery, Invalidation, Owner, ReplyTo};
use crate::search::worker::route::for_own_cursor;
use crate::shared::Mail;
use crate::shared::notifications::follow_subscribers;
use crate::transaction::worker::publishing::show_publications;
use crate::wire::query::{Query, SubscriptionChange};
use crate::worker::Worker;
use crate::worker::execute::watch::renew_watches;
use crate::worker::route::outcome::deliver_gated;
use commands::acl::User;
use commands::events::Audience;
use commands::session::{Session, SessionCtx};
use commands::{Args, Run};
use protocol::{Reply, Version};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const UNKNOWN: &str = "ERR a node sent a query that this version does not know";
const YES: &[u8] = b":1\r\n";
const NO: &[u8] = b":0\r\n";

/// Answers a query, now or later.
pub(super) fn serve_query(worker: &mut Worker, query: &Query, reply_to: ReplyTo) {
    let shared = &worker.env.shared;
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, Version::Resp2);
    match query {
        Query::Replicated => return await_replicas(worker, reply_to),
        Query::Durable => return await_disk(worker, reply_to),
        Query::Client { arguments } => run_client_subcommand(worker, arguments, &mut reply),
        Query::Invalidate { client, keys } => invalidate(worker, *client, keys, &mut reply),
        Query::Watches(renewals) => {
            renew_watches(&worker.env, renewals);
            reply.ok();
        }
        Query::Publish(publications) => {
            // An empty answer has the query repeated.
            if show_publications(&worker.env, &mut worker.queues, publications) {
                reply.ok();
            }
        }
        Query::Cursor { read, request } => match for_own_cursor(&worker.env, *read, request, reply_to) {
            Some(fan_out) => {
                super::fan_out::start_fan_out(worker, fan_out);
                return;
            }
            None => reply.null(),
        },
        Query::Indexed => reply.bulk(&shared.indexes.indexed_partitions()),
        Query::KeyCounts => shared.telemetry.count_keys().encode(&mut reply),
        Query::Confirmed => shared.durability.confirmed_so_far(&shared.node).encode(&mut reply),
        Query::Pause => shared.clients.pauses.lock().report(worker.env.now).encode(&mut reply),
        Query::StoreUsage { report } => {
            match shared.memory.store_limits.exchange_usage(&shared.memory.compression, report) {
                Some(own) => reply.bulk(&own),
                None => reply.error(UNKNOWN),
            }
        }
        Query::StoreFigures { db } => reply.bulk(&shared.telemetry.count_store(*db)),
        Query::KeepScripts { texts } => {
            shared.scripts.keep_backup(texts);
            reply.integer(1);
        }
        Query::LinkScripts { is_whole, texts } => {
            if let Owner::Link(link_id) = reply_to.owner {
                worker.peers.receive_scripts(link_id, *is_whole, texts);
            }
            reply.ok();
        }
        Query::Scripts { digests } => {
            let scripts = shared.scripts.lock();
            let found: BTreeSet<_> = digests.iter().filter_map(|it| Some(scripts.get(it)?.body())).collect();
            reply.array(found.len());
            found.into_iter().for_each(|body| reply.bulk(body));
        }
        Query::Subscriber { .. } | Query::Subscriptions(_) | Query::Monitored(_) | Query::AtRisk { .. } => {
            note_on_link(worker, query, reply_to);
            reply.ok();
        }
    }
    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
}

/// The asking node has checked the permissions of its client.
fn run_client_subcommand(worker: &mut Worker, arguments: &Argv, reply: &mut Reply<'_>) {
    let argv: Vec<&[u8]> = std::iter::once(&b"client"[..]).chain(arguments.iter()).collect();
    let args = Args::new(&argv);
    let Ok(Run::Session(run)) = commands::find(args).map(|command| command.run) else {
        return reply.error(UNKNOWN);
    };
    let user = Arc::new(User::unrestricted());
    let mut session = Session::new(0, String::new(), String::new(), worker.env.now, user);
    run(
        &mut SessionCtx { session: &mut session, host: &mut worker.queues.host(&worker.env, None) },
        args,
        reply,
    );
}

fn invalidate(worker: &Worker, id: u64, keys: &Invalidation, reply: &mut Reply<'_>) {
    let place = worker.env.shared.clients.records.lock().get(&id).map(|it| (it.worker, it.connection));
    if let Some((index, connection)) = place {
        worker.env.node.post(usize::from(index), Mail::Invalidation(connection, keys.clone()));
    }
    reply.integer(i64::from(place.is_some()));
}

/// Takes what the worker at the other end of the query's link says about itself.
fn note_on_link(worker: &mut Worker, query: &Query, reply_to: ReplyTo) {
    let Owner::Link(link_id) = reply_to.owner else { return };
    let Some(link) = worker.peers.link_mut(link_id) else { return };
    let place = (reply_to.worker, link_id);
    let mut subscriptions = worker.env.shared.remote_subscriptions.write();
    match query {
        Query::Monitored(is_monitored) => link.is_monitored = *is_monitored,
        Query::Subscriber { worker: index } => {
            subscriptions.begin(place, (link.peer.node, *index), link.peer.incarnation, worker.env.now);
        }
        Query::Subscriptions(changes) => {
            for SubscriptionChange { kind, has_begun, name } in changes {
                subscriptions.change(place, *kind, *has_begun, name);
            }
        }
        Query::AtRisk { worker: index, is_whole, channels } => {
            let sender = ((link.peer.node, *index), link.peer.incarnation);
            if *is_whole {
                subscriptions.at_risk.remove(&sender);
            }
            for (node, channel) in channels.iter() {
                subscriptions.at_risk.entry(sender).or_default().add(node, channel);
            }
        }
        _ => unreachable!("other queries are not about their sender"),
    }
    drop(subscriptions);
    let is_of_events = |it: &SubscriptionChange| Audience::of(it.kind, &it.name) != Audience::Nobody;
    if matches!(query, Query::Subscriptions(changes) if changes.iter().any(is_of_events)) {
        follow_subscribers(&worker.env.shared);
    }
}

fn await_replicas(worker: &mut Worker, reply_to: ReplyTo) {
    let gates = worker.env.node.fold_primaries(0, |gates, state| {
        gates + u32::from(state.wait_for(state.last().counter, reply_to, false))
    });
    match gates {
        0 => worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(YES.to_vec()))),
        _ => deliver_gated(worker, reply_to, YES.to_vec(), gates),
    }
}

fn await_disk(worker: &mut Worker, reply_to: ReplyTo) {
    match worker.env.shared.durability.journal.read().as_ref() {
        Some(journal) => {
            worker.peers.awaiting_disk.push((journal.position(), reply_to, worker.env.deadline()));
        }
        None => worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(NO.to_vec()))),
    }
    answer_durable(worker);
}

/// Answers the queries whose part of the log is on disk. An overdue one counts as lost, and is repeated.
pub(crate) fn answer_durable(worker: &mut Worker) {
    let durable = worker.env.shared.durability.durable_up_to.load(Ordering::Acquire);
    let due = worker
        .peers
        .awaiting_disk
        .extract_if(.., |(at, _, until)| *at <= durable || *until <= worker.env.now);
    for (position, reply_to, _) in due {
        let answer = if position <= durable { YES.to_vec() } else { Vec::new() };
        worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(answer)));
    }
}
