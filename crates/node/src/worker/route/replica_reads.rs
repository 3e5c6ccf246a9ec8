//! The general path's reads of one key at an in-sync replica: this node's own, or a *nearby* one in its zone.
//!
//! A nearby replica answers under the same conditions as for its own clients, and otherwise replies `TRYAGAIN`: the
//! read then goes to the primary. Before a later command on its key goes to the primary, the read is sent there too,
//! and the replica's answer is ignored (`send::overtaken_reads`). See `docs/internals/design/0027-replica-reads.md`.

use crate::base::{KeyLocation, SlabId, TRY_AGAIN};
use crate::wire::{Request, Scope};
use crate::worker::Worker;
use crate::worker::connection::order::{Grouping, Path, Sent};
use crate::worker::connection::{Connection, knows_cluster};
use crate::worker::env::Env;
use crate::worker::execute::replica_reads::{ReplicaReader, handler};
use crate::worker::request::{Invocation, Outcome, Routes, allows_replica_reads};
use crate::worker::route::order::path_of;
use commands::Run;
use commands::fast_op::Client;
use commands::table::ReadFn;
use protocol::Reply;

/// Answers a client's read from this node's replica, or sends it to a nearby one. `None` if it is for the primary.
#[inline]
pub(crate) fn read_replica(
    worker: &mut Worker,
    call: &Invocation<'_>,
    conn_id: SlabId,
    connection: &mut Connection,
    out: &mut Vec<u8>,
) -> Option<Outcome> {
    let env = &worker.env;
    let [location] = call.meta.locations else { return None };
    let is_own = env.routing.followed(location.partition).is_some();
    if !is_own && env.routing.nearby(location.partition).is_none() || !allows_replica_reads(env) {
        return None;
    }
    let Some(read) = handler_of(call) else {
        // OBJECT FREQ and IDLETIME must count the client's earlier reads.
        worker.peers.send_to_primaries(&mut worker.queues, matches!(call.command.run, Run::Read(_)));
        return None;
    };
    let is_open = connection.deferred == 0
        && connection.grouping != Grouping::On
        && connection.pending().admits_replica_read(location.locator.hash(), env.limits.has_strict_pipelines)
        && connection.session.tracking.is_none()
        && !knows_cluster(env, conn_id, connection)
        && is_serving(env);
    is_open.then_some(())?;
    if is_own {
        return read_own(worker, call, read, location, out).then_some(Outcome::Ready);
    }
    send_nearby(worker, call, location)?;
    connection.note_read_sent(Path::Other, None);
    Some(Outcome::Elsewhere)
}

/// Records a client's command that has gone to its primary.
#[inline]
pub(crate) fn note_forwarded(worker: &Worker, call: &Invocation<'_>, connection: &mut Connection) {
    let (Invocation { command, args, meta, .. }, routing) = (*call, &worker.env.routing);
    let path = path_of(&worker.peers, &worker.env, meta.db, command, args);
    match meta.locations {
        // Reads of other keys may still go to replicas.
        [location] if handler_of(call).is_some() => {
            let has_replica =
                routing.followed(location.partition).or(routing.nearby(location.partition)).is_some();
            connection.note_read_sent(path, has_replica.then(|| location.locator.hash()));
        }
        _ => connection.note_sent(path, Sent::of(command)),
    }
}

/// Sends a read that belongs to no connection to a nearby replica. `None` if it is for the primary.
#[inline]
pub(crate) fn call_nearby(worker: &mut Worker, call: &Invocation<'_>) -> Option<Outcome> {
    let env = &worker.env;
    (env.routing.has_zone() && allows_replica_reads(env) && is_serving(env)).then_some(())?;
    handler_of(call)?;
    send_nearby(worker, call, &locate(&worker.env, call)).map(|()| Outcome::Elsewhere)
}

/// Answers a read of another node in this zone. False if this node cannot, which its reply then says.
pub(super) fn answer_peer(worker: &mut Worker, call: &Invocation<'_>, out: &mut Vec<u8>) -> bool {
    let env = &worker.env;
    let read = handler_of(call).filter(|_| allows_replica_reads(env) && is_serving(env));
    let is_answered = read.is_some_and(|read| {
        let location = locate(&worker.env, call);
        worker.env.routing.followed(location.partition).is_some()
            && read_own(worker, call, read, &location, out)
    });
    if !is_answered {
        out.extend_from_slice(TRY_AGAIN);
    }
    is_answered
}

/// Subcommands (OBJECT, MEMORY, XINFO) have their key later, and show the state of one copy.
fn handler_of(call: &Invocation<'_>) -> Option<ReadFn> {
    handler(call.command).filter(|_| call.command.key_positions(call.args).eq([1]))
}

fn is_serving(env: &Env) -> bool {
    !env.shared.telemetry.is_tracking_hot_keys() && env.node.may_serve(env.now)
}

/// Of a command that has a [`handler_of`].
fn locate(env: &Env, call: &Invocation<'_>) -> KeyLocation {
    let (db, key) = (call.meta.db, call.args.at(1));
    let partition = env.routing.layout().partition_of(db, key);
    KeyLocation { db, partition, locator: env.node.hash(key).into(), here: false }
}

fn read_own(
    worker: &mut Worker,
    call: &Invocation<'_>,
    read: ReadFn,
    location: &KeyLocation,
    out: &mut Vec<u8>,
) -> bool {
    let (env, meta) = (&worker.env, call.meta);
    let Some(handle) = env.partition_locks.get(location.partition) else { return false };
    let client = Client { db: meta.db, touch: meta.touch, now: env.wall };
    let mut reader = ReplicaReader::new(env, &mut worker.queues.for_primaries);
    let reply = &mut Reply::new(out, meta.version);
    let lookups = reader.run(&mut handle.state.lock(), location, read, call.args, client, reply);
    lookups.inspect(|lookups| env.node.stats.of(env.index).looked_up(meta.db, *lookups)).is_some()
}

fn send_nearby(worker: &mut Worker, call: &Invocation<'_>, location: &KeyLocation) -> Option<()> {
    let link = worker.peers.link_to(worker.env.routing.nearby(location.partition)?)?;
    let routes = Routes::inline([worker.env.routing.route(location.partition)]);
    let request = Request { scope: Scope::Replica, ..call.meta.request(call.args) };
    worker.sender().forward(link, routes, request.into(), call.reply_to, call.meta.deadline);
    Some(())
}
