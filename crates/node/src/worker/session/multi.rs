//! MULTI, EXEC, DISCARD, WATCH and UNWATCH, and the other commands that a connection handles itself.
//!
//! The commands of a MULTI are queued on the client's node. Those on keys run in one step on their common
//! primary, or else as a transaction ([`crate::transaction`]); whole-keyspace commands (FLUSHDB, DBSIZE ...)
//! involve all partitions. `exec_plan` says when those without keys run. WATCH asks the primary for a token;
//! EXEC sends the tokens back, and the primary compares them.

mod deletions;
pub(crate) mod keyless;

use crate::base::{Delivery, Owner, Queued, SlabId};
use crate::followers::worker::backup::begin_backup;
use crate::followers::worker::feed::begin_feed;
use crate::observation::worker::Shown;
use crate::transaction::worker::scheduling::Hints;
use crate::users::worker::refusal_in_exec;
use crate::wire::{Request, Scope};
use crate::worker::Worker;
use crate::worker::clients::monitor::begin_monitoring;
use crate::worker::connection::answers::answer;
use crate::worker::connection::order::Path;
use crate::worker::connection::order::Sent;
use crate::worker::connection::{Connection, Fetch, Transaction, end_transaction};
use crate::worker::env::Env;
use crate::worker::exec_plan::{Entry, ExecPlan, Keyed, entries_of};
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::then::{AfterQuery, Then};
use crate::worker::request::{Invocation, Meta, Outcome, any_partition, meta_of};
use crate::worker::route::fan_out::route_part;
use crate::worker::route::order::path_to;
use crate::worker::route::outcome::{room_for_reply, take_outcome};
use crate::worker::route::pipeline::submit_next;
use crate::worker::route::subjects::with_feeder;
use crate::worker::session::watch::watch;
use cluster::FeatureLevel;
use commands::other_nodes::Question;
use commands::session::ReplyMode;
use commands::table::lookup;
use commands::{Args, Command, ConnectionOp, Run, transaction as texts};
use stdx::PartitionId;

/// Runs a command of `Run::Connection(_)`; `None` if it has to wait, else whether it answered with an error.
pub(crate) fn run_connection(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    op: ConnectionOp,
    args: Args<'_>,
    mode: ReplyMode,
) -> Option<bool> {
    match op {
        ConnectionOp::Multi if connection.transaction.is_some() => {
            answer(&worker.env, connection, Err(texts::MULTI_NESTED), mode)
        }
        ConnectionOp::Multi => {
            let db = connection.session.db;
            connection.transaction = Some(Transaction { db, ..Default::default() });
            (connection.session.in_multi, connection.session.multi_len) = (true, 0);
            answer(&worker.env, connection, Ok(()), mode)
        }
        ConnectionOp::Discard if connection.transaction.is_none() => {
            answer(&worker.env, connection, Err(texts::DISCARD_WITHOUT_MULTI), mode)
        }
        // Tokens of a pipelined WATCH that come later would outlive them.
        ConnectionOp::Discard | ConnectionOp::Unwatch if connection.watches_to_come > 0 => None,
        ConnectionOp::Discard => {
            end_transaction(connection);
            answer(&worker.env, connection, Ok(()), mode)
        }
        ConnectionOp::Unwatch => {
            connection.watches.clear();
            connection.session.watching = 0;
            answer(&worker.env, connection, Ok(()), mode)
        }
        ConnectionOp::Watch if connection.transaction.is_some() => {
            answer(&worker.env, connection, Err(texts::WATCH_INSIDE_MULTI), mode)
        }
        ConnectionOp::Watch => watch(worker, conn_id, connection, args, mode),
        ConnectionOp::Exec => exec(worker, conn_id, connection, mode),
        ConnectionOp::Wait | ConnectionOp::WaitAof => {
            connection.in_flight_version = worker.peers.in_flight_version(&worker.env, connection);
            worker.clients.wait(&worker.env, &mut worker.queues, conn_id, connection, op, args)
        }
        ConnectionOp::Psync => with_feeder(worker, |it| begin_feed(it, conn_id, connection, args, mode)),
        ConnectionOp::Sync => with_feeder(worker, |it| begin_backup(it, conn_id, connection, mode)),
        // A second MONITOR gets no reply.
        ConnectionOp::Monitor if connection.session.monitoring => Some(false),
        ConnectionOp::Monitor => {
            begin_monitoring(&worker.env, conn_id, connection);
            answer(&worker.env, connection, Ok(()), mode)
        }
    }
}

fn exec(worker: &mut Worker, conn_id: SlabId, connection: &mut Connection, mode: ReplyMode) -> Option<bool> {
    if connection.transaction.is_none() {
        return answer(&worker.env, connection, Err(texts::EXEC_WITHOUT_MULTI), mode);
    }
    // Wait for the tokens of a pipelined WATCH, and for a newly started process to join its cluster.
    let has_begun =
        || worker.env.now.since(worker.env.shared.started) < worker.env.node.config.forward_timeout;
    if connection.watches_to_come > 0 || (worker.env.routing.partitions() == 0 && has_begun()) {
        return None;
    }
    if fetches_scripts(worker, conn_id, connection) {
        return None;
    }
    let mut transaction = connection.transaction.take().unwrap_or_default();
    let watches = std::mem::take(&mut connection.watches);
    end_transaction(connection);
    if transaction.spoiled {
        return answer(&worker.env, connection, Err(texts::EXEC_ABORTED), mode);
    }
    show_queue(worker, conn_id, connection, &transaction);
    let (caller, scripts) = worker.scripts.complete_scripts(&worker.env, connection, &mut transaction.queue);
    if worker.env.routing.partitions() == 0 {
        return answer(&worker.env, connection, Err("CLUSTERDOWN The cluster has not been formed yet"), mode);
    }
    let layout = worker.env.routing.layout();
    let mut keyed = Keyed::new(&watches, layout, caller, scripts);
    let deleting = deletions::before_own_writes(&worker.env, &transaction.queue);
    let refusal = |at, db, command: &Command, args: Args<'_>| {
        refusal_in_exec(&worker.env, connection, db, command, args)
            .or_else(|| deleting.binary_search(&at).ok().map(|_| deletions::DELETES_LATER_WRITE.to_owned()))
    };
    let entries =
        entries_of(transaction.queue, layout, &mut keyed, worker.env.routing.orders_time(), refusal);
    // A command that names no keys after all runs anywhere.
    if keyed.partitions.is_empty() && keyed.commands > 0 {
        keyed.partitions.push(any_partition(&worker.env));
    }
    keyed.partitions.sort_unstable();
    keyed.partitions.dedup();
    if !keyed.partitions.is_empty()
        && keyed.commands == entries.len()
        && !must_coordinate(&worker.env, &keyed)
    {
        return Some(exec_keyed(worker, conn_id, connection, &keyed, mode));
    }
    exec_in_parts(worker, conn_id, connection, entries, keyed, mode);
    Some(false)
}

/// Feeds the commands of a transaction to MONITOR clients.
fn show_queue(worker: &mut Worker, conn_id: SlabId, connection: &Connection, transaction: &Transaction) {
    if !worker.env.node.is_monitored() {
        return;
    }
    // Each is shown with the database that it leaves selected.
    let databases = transaction.queue.iter().skip(1).map(|next| next.db).chain([transaction.db]);
    for (Queued { command, argv, .. }, db) in transaction.queue.iter().zip(databases) {
        let list = argv.slices();
        let shown = Shown { time: worker.env.wall, db, command, args: Args::new(&list) };
        worker.queues.observer.monitor.hold(
            conn_id,
            &connection.session.addr,
            connection.next_slot(),
            shown,
            true,
        );
    }
}

/// Asks the other nodes for the scripts of a MULTI that this one lacks; true until they have answered.
fn fetches_scripts(worker: &mut Worker, conn_id: SlabId, connection: &mut Connection) -> bool {
    let Some(transaction) = &mut connection.transaction else { return false };
    if transaction.fetch == Fetch::NotBegun {
        let by_digest = |queued: &&Queued| matches!(queued.command.run, Run::Script(it) if it.is_by_digest());
        let digests = transaction.queue.iter().filter(by_digest).filter_map(|it| it.argv.iter().nth(1));
        let missing: Vec<_> =
            digests.filter(|it| worker.env.shared.scripts.get(worker.env.index, it).is_none()).collect();
        if !missing.is_empty() && worker.env.routing.has_partners() {
            let query = Question::Scripts(&missing).into();
            worker.queues.fan_outs.push(FanOut::of_question(&worker.env, query, AfterQuery::Exec(conn_id)));
            transaction.fetch = Fetch::Pending;
        }
    }
    transaction.fetch == Fetch::Pending
}

/// Runs a MULTI of keyed commands only: the primary's answer, possibly an error, is the whole reply.
fn exec_keyed(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    keyed: &Keyed,
    mode: ReplyMode,
) -> bool {
    let argv = keyed.argv.slices();
    let partitions: &[PartitionId] = &keyed.partitions;
    let reply_to = worker.env.reply_to(Owner::Connection(conn_id), connection.next_slot());
    let meta = Meta {
        scope: Scope::Multi,
        db: connection.session.db,
        version: connection.session.version,
        touch: !connection.session.no_touch,
        partitions,
        locations: &[],
        caller: None,
        scripts: &keyed.scripts,
        deadline: worker.env.deadline(),
    };
    let mut buffer = room_for_reply(connection);
    let command = lookup(b"exec").expect("EXEC is in the table");
    let outcome = submit_next(
        worker,
        connection,
        &Invocation { command, args: Args::new(&argv), meta: &meta, reply_to },
        &mut buffer.out,
    );
    if outcome == Outcome::Elsewhere {
        connection.note_sent(
            path_to(&worker.peers, &worker.env, partitions),
            if keyed.has_scripts { Sent::Script } else { Sent::Plain },
        );
    }
    take_outcome(worker, conn_id, connection, command, outcome, buffer, mode)
}

/// Runs a MULTI that has commands for this node, or that this worker must coordinate.
fn exec_in_parts(
    worker: &mut Worker,
    key: SlabId,
    connection: &mut Connection,
    entries: Vec<Entry>,
    keyed: Keyed,
    mode: ReplyMode,
) {
    let reply_to = worker.env.reply_to(Owner::Connection(key), connection.next_slot());
    let command = lookup(b"exec").expect("EXEC is in the table");
    connection.in_flight_version = worker.peers.order_version(&worker.env);
    let discard = connection.discards(mode);
    // Later commands must see the database that the transaction selects, the users that it creates, and
    // the effects of its other keyless commands.
    let has_rest = entries.iter().any(|entry| matches!(entry, Entry::Here { .. }));
    let libraries = worker.local().libraries_of(&entries);
    // Only this node has these libraries yet.
    let coordinates = !libraries.is_empty() || must_coordinate(&worker.env, &keyed);
    if has_rest {
        connection.note_order_wait(worker.env.now);
    }
    connection.note_sent(Path::Other, Sent::Script);
    connection.await_reply(has_rest || coordinates, discard);
    let Keyed { argv, partitions, pauses, scripts, .. } = keyed;
    let version = connection.session.version;
    let plan = ExecPlan::new(key, &connection.session, entries);
    let op = worker.fan_outs.begin(reply_to, version, Then::Exec(plan), 1);
    worker.queues.observer.monitor.note_operation(op, reply_to);
    if partitions.is_empty() {
        let part = worker.env.reply_to(Owner::FanOut(op), 0);
        worker.queues.deliveries.push_back((part, Delivery::Bytes(b"*0\r\n".to_vec())));
        return;
    }
    let request = Request {
        scope: Scope::Multi,
        db: connection.session.db,
        version,
        touch: !connection.session.no_touch,
        partitions,
        argv,
        caller: None,
        scripts: scripts.into(),
    };
    if coordinates {
        let part = worker.env.reply_to(Owner::FanOut(op), 0);
        let argv = request.argv.iter().collect::<Vec<_>>();
        let meta = meta_of(&request, worker.env.deadline());
        let hints = Hints { libraries, pauses, ..Hints::default() };
        let mut out = Vec::new();
        if worker.transaction_runner().begin_transaction(
            &Invocation { command, args: Args::new(&argv), meta: &meta, reply_to: part },
            hints,
            &mut out,
        ) == Outcome::Ready
        {
            worker.queues.deliveries.push_back((part, Delivery::Bytes(out)));
        }
    } else if route_part(worker, op, 0, command, &request, worker.env.deadline()) {
        connection.set_deferred(reply_to.slot, true);
    }
}

/// Whether the client's worker must run these commands as a transaction, wherever their keys are.
#[inline]
fn must_coordinate(env: &Env, keyed: &Keyed) -> bool {
    // A primary of an earlier release takes no PUBLISH in a MULTI.
    !keyed.pauses.is_empty() || keyed.has_messages && env.routing.map.feature_level() < FeatureLevel::V0_2
}
