//! Takes changes of stores to the cluster, and follows those of the map.

use crate::base::Delivery;
use crate::shared::Routing;
use crate::shared::shortcuts::Reason;
use crate::worker::Worker;
use crate::worker::admit::stores::uses;
use crate::worker::request::{Invocation, Outcome};
use crate::worker::route::blocking::unblock::wake_blocked_in;
use crate::worker::route::metadata::await_followers;
use crate::worker::stores::proposal::Proposal;
use commands::agree::Subject;
use std::sync::Arc;
use stdx::stores::StoreRequest;

/// Begins the change that a client asks for; `None` before there is a cluster.
pub(crate) fn change_stores(
    worker: &mut Worker,
    reply_to: crate::base::ReplyTo,
    request: StoreRequest,
) -> Option<Outcome> {
    if worker.env.routing.partitions() == 0
        || worker.env.is_configuring
        || worker.env.node.serving.is_cut_off()
    {
        return None;
    }
    worker.stores.asked.push((Proposal::new(&mut worker.env, request), reply_to));
    Some(Outcome::Deferred)
}

/// As in Redis, a flush drops the indexes of its databases. True while it has to wait for that.
#[cold]
pub(super) fn drops_indexes_first(worker: &mut Worker, call: &Invocation<'_>) -> bool {
    let Invocation { command, args, meta, .. } = *call;
    let is_flush = matches!((command.name, command.run), ("flushdb" | "flushall", commands::Run::Partitions { validate, .. }) if validate(args).is_ok());
    // The source of a standby tells it which indexes to have.
    if !is_flush || meta.scope != crate::wire::Scope::Keys || worker.env.node.is_standby() {
        return false;
    }
    let indexes = worker.env.routing.map.stores().indexes().iter();
    let ids: Vec<u64> = indexes
        .filter(|(_, it)| command.only_database(meta.db).is_none_or(|db| db == it.db))
        .map(|(id, _)| *id)
        .collect();
    if worker.stores.for_flush.is_none() && !ids.is_empty() {
        worker.stores.for_flush = Some(Proposal::new(&mut worker.env, StoreRequest::DropIndexes(ids)));
    }
    worker.stores.for_flush.is_some()
}

/// Applies what the new map has changed about stores.
pub(crate) fn follow_stores(worker: &mut Worker, before: &Arc<Routing>) {
    let routing = Arc::clone(&worker.env.routing);
    let former = before.map.stores();
    let stores = routing.map.stores();
    if stores.version() == former.version() {
        return;
    }
    (worker.stores.closed_at, worker.stores.report_at) = (worker.env.now, worker.env.now);
    if before.partitions() > 0 {
        worker.clients.follow_stores(former, stores);
    }
    let emptied = stores.emptied_since(former.last_emptied_at()).map(|(db, _)| db);
    wake_blocked_in(worker, emptied.chain(routing.layout().closed()).collect(), before.layout());
    note_obeyed_stores(worker);
}

/// Advances every change.
pub(crate) fn advance_stores(worker: &mut Worker) {
    note_obeyed_stores(worker);
    if worker.env.index == 0 {
        worker.stores.report(&worker.env);
        worker.stores.configured.advance(&mut worker.env);
    }
    worker.env.is_configuring = worker.env.node.shortcuts.has(Reason::ConfiguringStores);
    // If it has failed, the flush proposes it again until its own time is up.
    worker.stores.for_flush.take_if(|proposal| proposal.advance(&worker.env, true).is_some());
    for (mut proposal, reply_to) in std::mem::take(&mut worker.stores.asked) {
        match proposal.advance(&worker.env, worker.stores.asked.is_empty()) {
            None => worker.stores.asked.push((proposal, reply_to)),
            Some(Ok(())) => {
                let version = worker.env.routing.map.stores().version();
                await_followers(worker, Subject::Stores, version, reply_to, protocol::reply::OK.to_vec());
            }
            Some(Err(failure)) => {
                let reply = format!("-{failure}\r\n").into_bytes();
                worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
            }
        }
    }
}

/// A drop is obeyed only when no request for the store is left, which a later store could receive.
fn note_obeyed_stores(worker: &Worker) {
    let has_requests = worker.env.routing.dropped().is_some_and(|db| {
        let mut requests = worker.deferred.iter().map(|it| &it.message).chain(worker.peers.forwarded());
        requests.any(|request| uses(request, db)) || worker.transactions.use_database(db)
    });
    if !has_requests {
        worker
            .env
            .shared
            .store_progress
            .note_obeyed(worker.env.index, worker.env.routing.map.stores().version());
    }
}
