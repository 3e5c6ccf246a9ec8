//! Runs the commands of a MULTI that have no keys, one by one, on the client's node.

use crate::base::{Argv, Delivery, Owner, Queued, ReplyTo, SlabId};
use crate::observation::worker as observe;
use crate::users::worker::{refresh_user, refusal_in_exec};
use crate::wire::query::CommandQuery;
use crate::wire::{Request, Scope};
use crate::worker::Worker;
use crate::worker::clients::wait::answer_wait;
use crate::worker::connection::refresh_record;
use crate::worker::exec_plan::ExecPlan;
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::queries::Receivers;
use crate::worker::fan_out::then::{AfterQuery, Then};
use crate::worker::route::fan_out::route_part;
use crate::worker::route::notes::pass_notes;
use commands::other_nodes::Answers;
use commands::{Args, Command, ConnectionOp, Properties, Run};
use protocol::{Reply, Version};
use stdx::Mono;

/// Handles the reply to one part of an EXEC: that of all keyed commands, or of one of the others.
pub(crate) fn finish_exec(
    worker: &mut Worker,
    mut plan: ExecPlan,
    reply_to: ReplyTo,
    version: Version,
    parts: Vec<Vec<u8>>,
) {
    let answer = parts.into_iter().next().unwrap_or_default();
    if !plan.awaits_keyed() {
        if let Some(command) = plan.running {
            observe::queued_reply(&worker.env, command, &answer);
        }
        plan.rest.push(answer);
    } else if let Some(transaction) = worker.transactions.take_paused(reply_to) {
        plan.paused = Some(transaction);
    } else if !plan.take_keyed(&answer) {
        return end_exec(worker, plan.connection, reply_to, answer);
    }
    if std::mem::take(&mut plan.is_caching)
        && let Some(tracking) =
            worker.clients.get_mut(plan.connection).and_then(|it| it.session.tracking.as_mut())
    {
        tracking.caching = true;
    }
    run_rest(worker, plan, reply_to, version);
}

/// Runs commands until one has to wait. Then ends the pause of the keyed commands, or replies.
fn run_rest(worker: &mut Worker, mut plan: ExecPlan, reply_to: ReplyTo, version: Version) {
    while let Some(queued) = plan.next() {
        let connection = plan.connection;
        let started = worker.env.node.clock.mono();
        if let Some(error) = late_refusal(worker, connection, &queued) {
            plan.rest.push(format!("-{error}\r\n").into_bytes());
            continue;
        }
        let Queued { command, db, argv } = queued;
        plan.running = Some(command);
        if matches!(command.run, Run::Session(_) | Run::Connection(_) | Run::Container) {
            let (reply, query) = run_late(worker, connection, command, &argv, None);
            observe_queued(worker, reply_to, command, &argv, started, &reply);
            if let Some(query) = query {
                let op = worker.fan_outs.begin(reply_to, version, Then::Exec(plan), 1);
                let reply_to = worker.env.reply_to(Owner::FanOut(op), 0);
                let then = AfterQuery::Rerun { conn_id: connection, command, argv, reply_to };
                return worker.queues.fan_outs.push(FanOut::of_question(&worker.env, query, then));
            }
            if command.has(Properties::CONFIRMS_SUBSCRIPTION)
                && let Some(told) = worker.sender().send_subscription_changes()
            {
                return await_receipt(worker, plan, reply_to, version, told, reply);
            }
            plan.rest.push(reply);
            continue;
        }
        observe_queued(worker, reply_to, command, &argv, started, &[]);
        // An earlier HELLO may have changed it.
        let version = worker.clients.get(connection).map_or(version, |it| it.session.version);
        let op = worker.fan_outs.begin(reply_to, version, Then::Exec(plan), 1);
        let mut caller = None;
        if matches!(command.run, Run::Search(_)) {
            // Without its client there is no user to check the keys against.
            let Some(client) = worker.clients.get(connection) else {
                let part = worker.env.reply_to(Owner::FanOut(op), 0);
                return worker
                    .queues
                    .deliveries
                    .push_back((part, Delivery::Bytes(crate::base::errors::TRY_AGAIN.to_vec())));
            };
            caller = worker.scripts.caller_of(&worker.env, client);
        }
        let request = Request { db, version, touch: true, caller, ..Request::internal(Scope::Keys, argv) };
        let deferred = route_part(worker, op, 0, command, &request, worker.env.deadline());
        if deferred && let Some(connection) = worker.clients.get_mut(connection) {
            connection.set_deferred(reply_to.slot, true);
        }

        return;
    }
    let conn_id = plan.connection;
    let Some(transaction) = plan.paused.take() else {
        return end_exec(worker, conn_id, reply_to, plan.reply(version));
    };
    if let Some(mut connection) = worker.clients.take(conn_id) {
        refresh_user(&worker.blocking, &worker.env, conn_id, &mut connection);
        worker.transaction_runner().follow_client(transaction, conn_id, &mut connection);
        worker.clients.put_back(conn_id, connection);
    }
    let op = worker.fan_outs.begin(reply_to, version, Then::Exec(plan), 1);
    let part = worker.env.reply_to(Owner::FanOut(op), 0);
    worker.transaction_runner().end_pause(transaction, part);
}

/// As outside MULTI, the `reply` to a change of subscriptions waits until the `told` nodes know of it.
fn await_receipt(
    worker: &mut Worker,
    mut plan: ExecPlan,
    exec: ReplyTo,
    version: Version,
    told: Receivers,
    reply: Vec<u8>,
) {
    plan.running = None;
    if let Some(connection) = worker.clients.get_mut(plan.connection) {
        connection.confirmation = Some(exec.slot);
    }
    let op = worker.fan_outs.begin(exec, version, Then::Exec(plan), 1);
    let part = (worker.env.reply_to(Owner::FanOut(op), 0), Delivery::Bytes(reply));
    worker.queues.fan_outs.push(FanOut::of_confirmation(&worker.env, told, part));
}

/// Reports a command as those with keys are. `reply` is empty if it is still to come.
fn observe_queued(
    worker: &mut Worker,
    exec: ReplyTo,
    command: &'static Command,
    argv: &Argv,
    started: Mono,
    reply: &[u8],
) {
    worker.env.now = worker.env.node.clock.mono();
    let nanos = worker.env.now.0 - started.0;
    let argv = argv.slices();
    worker.queues.calls.count(command, nanos, reply);
    worker.queues.calls.count_nested(reply);
    worker.queues.calls.log_if_slow(&worker.env.limits, command, Args::new(&argv), nanos);
    worker.peers.report_calls(&worker.env, &mut worker.queues, exec);
    // The next command may read or reset the slow log.
    pass_notes(worker);
}

fn end_exec(worker: &mut Worker, conn_id: SlabId, reply_to: ReplyTo, reply: Vec<u8>) {
    if let Some(connection) = worker.clients.get_mut(conn_id) {
        connection.session.end_caching();
    }
    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
}

/// The error of a command that is not allowed after an earlier AUTH or ACL command of its MULTI.
fn late_refusal(worker: &mut Worker, conn_id: SlabId, queued: &Queued) -> Option<String> {
    let connection = worker.clients.get_mut(conn_id)?;
    refresh_user(&worker.blocking, &worker.env, conn_id, connection);
    let argv = queued.argv.slices();
    refusal_in_exec(&worker.env, connection, queued.db, queued.command, Args::new(&argv))
}

/// Runs a session command when its turn in a transaction has come, or the `answers` that it asked for.
/// Returns its reply, which is empty if it has a query for the other nodes.
pub(crate) fn run_late(
    worker: &mut Worker,
    conn_id: SlabId,
    command: &'static Command,
    argv: &Argv,
    answers: Option<Answers>,
) -> (Vec<u8>, Option<CommandQuery>) {
    let Some(mut connection) = worker.clients.take(conn_id) else {
        return (Vec::new(), None);
    };
    let list = argv.slices();
    let mut bytes = Vec::new();
    let mut query = None;
    let mut reply = Reply::new(&mut bytes, connection.session.version);
    match command.run {
        Run::Session(run) => {
            let mut host = worker.queues.host(&worker.env, Some(conn_id));
            host.answers = answers;
            let mut ctx = commands::session::SessionCtx { session: &mut connection.session, host: &mut host };
            run(&mut ctx, Args::new(&list), &mut reply);
            query = host.query;
        }
        Run::Connection(ConnectionOp::Unwatch) => reply.ok(),
        Run::Connection(ConnectionOp::Monitor) => reply.error(commands::server::monitor::DENIED),
        // WAIT cannot block in a MULTI: reply with the current state.
        _ => {
            let op = if command.is(ConnectionOp::Wait) { ConnectionOp::Wait } else { ConnectionOp::WaitAof };
            query = answer_wait(&worker.env, op, Args::new(&list), answers, &mut reply);
        }
    }
    connection.closing |= connection.session.close_after_reply;
    worker.notify.follow_tracking(&worker.env, &mut worker.queues, &mut worker.peers, conn_id, &connection);
    if command.has(Properties::SETS_CONFIG) {
        // The commands that follow see the change; other workers apply it on their next tick.
        worker.env.refresh_limits();
    }
    if command.has(Properties::CHANGES_CLIENT_INFO) {
        refresh_record(&worker.env, &mut connection);
    }
    worker.clients.put_back(conn_id, connection);
    (bytes, query)
}
