//! Commands that change or read their own connection.

pub(crate) mod multi;
pub(crate) mod watch;

use crate::base::{Argv, Owner, SlabId};
use crate::base::{Delivery, ReleasedBy};
use crate::observation::worker as observe;
use crate::worker::Worker;
use crate::worker::clients::monitor::end_monitoring;
use crate::worker::connection::{Connection, refresh_record};
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::then::AfterQuery;
use commands::session::{ReplyMode, SessionCtx};
use commands::table::SessionFn;
use commands::{Args, Command, Properties};
use protocol::Reply;
use std::time::Duration;

/// Runs a command of the session; true if it answered with an error.
pub(crate) fn run_session(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    command: &'static Command,
    run: SessionFn,
    args: Args<'_>,
    mode: ReplyMode,
) -> bool {
    if command.has(Properties::CLIENT_SUBCOMMAND) {
        refresh_record(&worker.env, connection);
    }
    let mut bytes = Vec::new();
    let reply_to = worker.env.reply_to(Owner::Connection(conn_id), connection.next_slot());
    let mut host = worker.queues.host_answering(
        &worker.env,
        Some(conn_id),
        Some((reply_to, connection.session.version)),
    );
    let mut reply = Reply::new(&mut bytes, connection.session.version);
    run(&mut SessionCtx { session: &mut connection.session, host: &mut host }, args, &mut reply);
    let is_late = host.is_late || host.query.is_some();
    if let Some(query) = host.query {
        let then = AfterQuery::Rerun { conn_id, command, argv: Argv::copy_of(args.as_slice()), reply_to };
        worker.queues.fan_outs.push(FanOut::of_question(&worker.env, query, then));
    }
    after_session(worker, conn_id, connection);
    if command.has(Properties::SETS_CONFIG) {
        // This worker applies the change at once, the others on their next tick.
        worker.env.refresh_limits();
        worker.peers.send_settings(&worker.env, &mut worker.queues);
        worker.enforcer.make_room(&worker.env, &mut worker.queues, Duration::ZERO);
    }
    let failed = observe::error(&worker.env, &bytes);
    // Confirmations of subscriptions are messages, not replies.
    let is_message = command.has(Properties::CONFIRMS_SUBSCRIPTION);
    let discard = connection.discards(mode) && !is_message;
    let told = if is_message { worker.sender().send_subscription_changes() } else { None };
    if is_late {
        connection.await_reply(true, discard);
    } else if let Some(told) = told {
        // Once the client has its confirmation, scripts on every node must count it.
        connection.confirmation = Some(reply_to.slot);
        connection.gate(&bytes, 1);
        let confirmation = (reply_to, Delivery::Released(ReleasedBy::Cluster));
        worker.queues.fan_outs.push(FanOut::of_confirmation(&worker.env, told, confirmation));
    } else if !discard {
        connection.reply(&bytes);
    }
    failed
}

/// Applies what a session command has changed.
fn after_session(worker: &mut Worker, conn_id: SlabId, connection: &mut Connection) {
    if !connection.session.monitoring {
        end_monitoring(&worker.env, conn_id);
    }
    worker.notify.follow_tracking(&worker.env, &mut worker.queues, &mut worker.peers, conn_id, connection);
    if !connection.session.in_multi {
        connection.transaction = None;
    }
    if connection.session.watching == 0 {
        connection.watches.clear();
    }
    connection.closing |= connection.session.close_after_reply;
}
