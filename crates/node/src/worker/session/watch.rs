//! WATCH: the primaries of keys give tokens, by which EXEC finds out whether the keys have changed. They keep
//! a watch for as long as its client's worker renews it (`partition::watched_keys`).

use crate::base::{Owner, SlabId};
use crate::transaction::Watched;
use crate::wire::frame::Argv;
use crate::wire::query::{Query, WatchRenewal};
use crate::wire::{Message, Request, Scope};
use crate::worker::Worker;
use crate::worker::clients::Clients;
use crate::worker::connection::Connection;
use crate::worker::connection::answers::answer;
use crate::worker::connection::order::Path;
use crate::worker::connection::order::Sent;
use crate::worker::execute::watch::renew_watches;
use crate::worker::fan_out::then::Then;
use crate::worker::fan_out::{FanOut, Parts};
use crate::worker::request::Outcome;
use crate::worker::route::fan_out::start_fan_out;
use cluster::FeatureLevel;
use commands::Args;
use commands::session::ReplyMode;
use commands::table::lookup;
use protocol::Reply;
use std::collections::{BTreeMap, BTreeSet};
use stdx::NodeId;

/// Most watches in one query.
const QUERY_RENEWALS_MAX: usize = 4_096;

/// Once a second: renews the watches of this worker's clients, and sweeps those of its partitions.
pub(crate) fn maintain_watches(worker: &mut Worker) {
    let mut by_primary: BTreeMap<NodeId, BTreeSet<WatchRenewal>> = BTreeMap::new();
    for watched in worker.clients.watched_keys() {
        let partition = worker.env.routing.layout().partition_of(watched.db, &watched.key);
        let Some(primary) = worker.env.routing.primary(partition) else { continue };
        let renewal =
            WatchRenewal { partition, db: watched.db, key_hash: worker.env.node.hash(&watched.key) };
        by_primary.entry(primary).or_default().insert(renewal);
    }
    for (primary, renewals) in by_primary {
        let renewals: Vec<WatchRenewal> = renewals.into_iter().collect();
        for some in renewals.chunks(QUERY_RENEWALS_MAX) {
            send_renewals(worker, primary, some);
        }
    }
    for handle in
        worker.env.partition_locks.iter().skip(worker.env.index).step_by(worker.env.node.config.workers)
    {
        // A partition that is busy is swept a second later.
        if let Some(mut state) = handle.state.try_lock() {
            worker.queues.replicating(handle.id, &mut state, |state| state.sweep_watches(worker.env.now));
        }
    }
}

/// A renewal that is lost is made up for by the next.
fn send_renewals(worker: &mut Worker, primary: NodeId, renewals: &[WatchRenewal]) {
    if primary == worker.env.routing.me {
        renew_watches(&worker.env, renewals);
    } else if worker.env.routing.map.feature_level() >= FeatureLevel::V0_2
        && let Some(link) = worker.peers.link_to(primary)
    {
        worker.sender().tell(link, Message::Query(Query::Watches(renewals.to_vec())));
    }
}

/// Keeps the tokens that the primaries have given, and answers the WATCH.
pub(crate) fn finish_watch(
    clients: &mut Clients,
    connection: SlabId,
    keys: Vec<(u8, Vec<u8>)>,
    parts: &[Vec<u8>],
    reply: &mut Reply<'_>,
) {
    if let Some(connection) = clients.get_mut(connection) {
        connection.watches_to_come -= 1;
    }
    let mut watched = Vec::new();
    for ((db, key), part) in keys.into_iter().zip(parts) {
        match crate::transaction::multi::decode_token(part) {
            Some(token) => watched.push(Watched { db, key, token }),
            None => {
                reply.raw(part);
                return;
            }
        }
    }
    if let Some(connection) = clients.get_mut(connection) {
        connection.watches.extend(watched);
        connection.session.watching = connection.watches.len();
    }
    reply.ok();
}

pub(super) fn watch(
    worker: &mut Worker,
    key: SlabId,
    connection: &mut Connection,
    args: Args<'_>,
    mode: ReplyMode,
) -> Option<bool> {
    let db = connection.session.db;
    let keys: Vec<(u8, Vec<u8>)> = args.tail(1).iter().map(|arg| (db, arg.to_vec())).collect();
    if let Some(tokens) = worker.local().tokens_here(&keys) {
        let watched = keys.into_iter().zip(tokens).map(|((db, key), token)| Watched { db, key, token });
        connection.watches.extend(watched);
        connection.session.watching = connection.watches.len();
        return answer(&worker.env, connection, Ok(()), mode);
    }
    let reply_to = worker.env.reply_to(Owner::Connection(key), connection.next_slot());
    connection.in_flight_version = worker.peers.in_flight_version(&worker.env, connection);
    connection.watches_to_come += 1;
    let discard = connection.discards(mode);
    connection.note_sent(Path::Other, Sent::UnrecordedRead);
    connection.await_reply(false, discard);
    let command = lookup(b"watch").expect("WATCH is in the table");
    let request =
        |name: &&[u8]| Request { db, ..Request::internal(Scope::Watch, Argv::copy_of(&[b"watch", name])) };
    let fan_out = FanOut {
        parts: Parts::Routed { command, requests: args.tail(1).iter().map(request).collect() },
        deadline: worker.env.deadline(),
        then: Then::Watch { connection: key, keys },
        reply_to,
        version: connection.session.version,
    };
    if start_fan_out(worker, fan_out) == Outcome::Deferred {
        connection.set_deferred(reply_to.slot, true);
    }
    Some(false)
}
