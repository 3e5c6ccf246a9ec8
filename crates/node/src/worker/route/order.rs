//! The order of one connection's pipeline.
//!
//! Commands for the same partition take effect there in order. Those for different ones run concurrently,
//! which another client can notice only by reading their keys. A command waits for all requests in flight to
//! other partitions if it can wake or notify another client, if it has several keys, or under `pipeline-order
//! strict`. Since a script may touch any key, every later command waits for it in the same way.
//!
//! While replicas answer reads, such a command also waits until the earlier ones are confirmed.
//!
//! Many such waits in a row give way to one transaction: see [`super::pipeline`].

use crate::admit::script_flags::may_write;

use crate::base::{Counter, Owner, Queued, SlabId};
use crate::shared::Destination;
use crate::transaction::worker::Transactions;
use crate::worker::admit::stores::may_hold_requests;
use crate::worker::clients::back_pressure::is_backed_up;
use crate::worker::connection::Connection;
use crate::worker::connection::order::Grouping;
use crate::worker::connection::order::Path;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;
use crate::worker::request::{is_ordered, orders_by_commit};
use crate::worker::scripts::script_of;
use commands::{Args, Command, ConnectionOp, Properties, Run};
use stdx::PartitionId;

/// Whether a command that ends subscriptions must wait for its connection's earlier publishes.
pub(crate) fn awaits_own_messages(
    queues: &mut Queues,
    conn_id: SlabId,
    connection: &Connection,
    command: &Command,
) -> bool {
    let is_on_the_way = connection.in_flight > 0 || !queues.outgoing.is_empty();
    if !is_on_the_way
        || !command.has(Properties::UNSUBSCRIBES)
        || connection.session.subscriptions.total() == 0
    {
        return false;
    }
    if connection.in_flight == 0 {
        // Messages are delivered before connections resume.
        queues.ready.push(conn_id);
    }
    true
}

/// Whether a command has to wait for what its connection has sent before.
pub(crate) fn would_overtake(
    peers: &PeerLinks,
    env: &Env,
    transactions: &Transactions,
    conn_id: SlabId,
    connection: &Connection,
    command: &Command,
    args: Args<'_>,
) -> bool {
    let is_exec = command.is(ConnectionOp::Exec) && connection.transaction.is_some();
    if connection.deferred > 0 {
        // Deferred commands may belong to a transaction that has not started, which this one can join.
        return connection.grouping != Grouping::Merging
            && !(transactions.may_extend_group(conn_id, connection) && may_join(connection, command, args))
            && !(takes_script(transactions, conn_id, connection) && is_routable_script(env, command, args));
    }
    let is_routed =
        !matches!(command.run, Run::Session(_) | Run::Connection(_)) && connection.transaction.is_none();
    if connection.gated > 0
        && orders_by_commit(env)
        && (is_exec || is_routed && is_ordered(env, command, args))
    {
        env.stat(Counter::ReplicaReadWaits, 1);
        return true;
    }
    let path = || match is_exec {
        true => path_of_multi(peers, env, connection),
        false => path_of(peers, env, connection.session.db, command, args),
    };
    if connection.in_flight == 0 || !(is_exec || is_routed || command.is(ConnectionOp::Watch)) {
        return false;
    }
    let pending = connection.pending();
    pending.holds_writes_back() && (is_exec || writes(command))
        || !pending.admits(is_exec || is_ordered(env, command, args), path)
}

pub(super) fn writes(command: &Command) -> bool {
    command.flags.has(commands::Flags::WRITE) || may_write(command)
}

pub(crate) fn path_of(peers: &PeerLinks, env: &Env, db: u8, command: &Command, args: Args<'_>) -> Path {
    match command.run {
        Run::Nodes { .. } if peers.are_complete(env) => Path::Broadcast,
        // It may be resent any number of times.
        Run::Blocking(_) if !command.is_single_key_fast() || command.may_block(args) => Path::Other,
        _ => path_to(peers, env, &env.routing.partitions_named(db, command, args)),
    }
}

/// The path of a request on these partitions.
pub(crate) fn path_to(peers: &PeerLinks, env: &Env, partitions: &[PartitionId]) -> Path {
    match env.routing.destination(partitions) {
        Destination::There(node) if peers.link_to(node).is_some() => match partitions {
            [first, rest @ ..] if rest.iter().all(|it| it == first) => Path::Link(*first),
            _ => Path::Partitions,
        },
        _ => Path::Other,
    }
}

fn path_of_multi(peers: &PeerLinks, env: &Env, connection: &Connection) -> Path {
    let mut partitions: Vec<_> =
        connection.watches.iter().map(|it| env.routing.layout().partition_of(it.db, &it.key)).collect();
    for queued in connection.transaction.iter().flat_map(|transaction| &transaction.queue) {
        let argv = queued.argv.slices();
        let named = env.routing.partitions_named(queued.db, queued.command, Args::new(&argv));
        if named.is_empty() {
            return Path::Other;
        }
        partitions.extend(named);
    }
    path_to(peers, env, &partitions)
}

/// Whether a command may run while earlier ones of its connection wait for their transaction: it joins the
/// transaction, or only builds a MULTI that can.
fn may_join(connection: &Connection, command: &Command, args: Args<'_>) -> bool {
    match (&connection.transaction, command.run) {
        _ if connection.grouping == Grouping::On => true,
        (Some(_), Run::Connection(ConnectionOp::Exec)) => is_multi_of(connection, is_plain),
        (Some(_), _) => is_plain(command),
        (None, Run::Connection(ConnectionOp::Multi)) => true,
        (None, _) => {
            is_plain(command) && !connection.session.readonly && command.key_positions(args).nth(1).is_some()
        }
    }
}

/// Whether all deferred commands of a connection are scripts in a transaction that takes a further one.
fn takes_script(transactions: &Transactions, conn_id: SlabId, connection: &Connection) -> bool {
    // The keys that a script reads are tracked for one request at a time.
    connection.session.tracking.is_none()
        && transactions.takes_script_of((Owner::Connection(conn_id), 0), connection.deferred)
}

/// Whether it is a script that needs no wait before it is routed. After one, it could overtake the transaction.
fn is_routable_script(env: &Env, command: &Command, args: Args<'_>) -> bool {
    let Run::Script(scripted) = command.run else { return false };
    !may_hold_requests(env)
        && !env.node.serving.is_cut_off()
        && matches!(script_of(env, scripted, args), Some(Ok(_)))
}

/// Whether it works on keys, and is neither a script nor a blocking command.
pub(super) fn is_plain(command: &Command) -> bool {
    matches!(command.run, Run::Read(_) | Run::Write(_) | Run::Fanout { .. })
}

/// Whether the connection has queued only commands that fit, and none is refused, so that all run together.
pub(super) fn is_multi_of(connection: &Connection, fits: impl Fn(&Command) -> bool) -> bool {
    let is_sound = |it: &Queued| fits(it.command) && it.command.check_words(it.argv.count as usize).is_ok();
    connection.watches.is_empty()
        && connection.watches_to_come == 0
        && connection.session.user.is_unrestricted()
        && connection.transaction.as_ref().is_some_and(|multi| multi.queue.iter().all(is_sound))
}

/// Whether the next command has to wait for replies of earlier ones, or for its client to read them.
#[inline]
pub(crate) fn must_wait(
    peers: &PeerLinks,
    env: &mut Env,
    transactions: &Transactions,
    conn_id: SlabId,
    connection: &mut Connection,
) -> bool {
    connection.flow.is_backed_up = is_backed_up(env, connection);
    connection.flow.is_backed_up
        || (connection.deferred > 0
            && connection.grouping != Grouping::Merging
            && !transactions.may_extend_group(conn_id, connection)
            && !takes_script(transactions, conn_id, connection))
        || connection.is_saturated(env.is_over_budget)
        || (connection.in_flight > 0 && connection.in_flight_version != peers.order_version(env))
}

/// Whether a command has to wait for what its client sent before it.
pub(crate) fn follows_replies(command: &Command, connection: &Connection) -> bool {
    match command.run {
        // Users and functions change on all nodes at once: requests in flight must still see the old ones.
        // A search must see them.
        Run::Agree(_) | Run::Search(_) => connection.in_flight > 0 && connection.transaction.is_none(),
        // Tokens of a pipelined WATCH that come later would outlive it.
        _ => command.has(Properties::RESETS_CONNECTION) && connection.watches_to_come > 0,
    }
}
