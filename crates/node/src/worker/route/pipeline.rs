//! Runs consecutive commands of a pipeline as one transaction, where their order would cost a round trip each.
//!
//! The transaction only saves time. If it meets a fault, a limit or contention, it is undone and its commands
//! run one by one, so each succeeds, waits or fails as it would have alone.

mod steps;

pub(crate) use self::steps::Upcoming;
use self::steps::{Kind, Waits, is_multi_key_script, is_never_located};
use crate::base::Counter;
use crate::base::SlabId;
use crate::transaction::multi::is_publish;
use crate::worker::Worker;
use crate::worker::connection::order::Grouping;
use crate::worker::connection::{Connection, knows_cluster};
use crate::worker::env::Env;
use crate::worker::parse::Step;
use crate::worker::request::{Invocation, Outcome};
use crate::worker::route::invalidate::merged;
use crate::worker::route::order::{is_multi_of, is_plain};
use crate::worker::route::submit;
use crate::worker::scripts::script_of;
use cluster::FeatureLevel;

use commands::{Command, ConnectionOp, Run};

/// A transaction takes two round trips, and more processor time than its commands do.
const WAITS_MIN: usize = 4;
/// Scripts with so many keys nearly fill a parsed batch, so their pipeline is likely to be long.
const SCRIPT_KEYS_MIN: usize = 48;

/// No run begins beside so many transactions, or deferred commands, of its worker. Their clients keep the links
/// busy anyway, and a fault would add every run to the deferred commands at once.
const TRANSACTIONS_MAX: usize = 64;
const DEFERRED_MAX: usize = 256;

/// Where commands wait wherever their keys are, `steps` are looked at before the first has waited.
#[inline]
pub(crate) fn expect_waits(env: &Env, connection: &mut Connection, steps: &[Step]) {
    let waits = || {
        is_multi_key_script(&steps[0])
            || is_never_located(&steps[0])
            || env.wanted_events().tells_commands()
            || env.shared.read_leases.are_in_use(env.now)
                && steps[..2].iter().any(|step| step.command.is_some_and(Command::notifies))
    };
    if steps.len() > WAITS_MIN && waits() && env.routing.has_partners() {
        connection.note_order_wait(env.now);
    }
}

/// Decides whether the first upcoming command is part of such a run. Returns false if it has to wait for replies.
#[inline(never)]
pub(crate) fn choose_grouping(
    worker: &Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    upcoming: &Upcoming<'_>,
) -> bool {
    let (env, steps) = (&worker.env, upcoming.steps);
    let kind = upcoming
        .kind(env, 0)
        .filter(|_| allows_grouping(env, conn_id, connection) && may_join(connection, &steps[0]));
    if connection.deferred > 0 {
        return match connection.grouping {
            Grouping::On => kind
                .zip(worker.transactions.first_of_open_group(conn_id))
                .is_some_and(|(kind, first)| Kind::of(first).takes(kind)),
            Grouping::Merging => kind == Some(Kind::Tags) && worker.queues.invalidations.has_room(),
            _ => true,
        };
    }
    connection.grouping = Grouping::Considered;
    let is = |op| steps[0].command.is_some_and(|command| command.is(op));
    if is(ConnectionOp::Multi) || connection.transaction.is_some() && !is(ConnectionOp::Exec) {
        // Its EXEC decides.
        return true;
    }
    if kind == Some(Kind::Tags) && upcoming.kind(env, 1) == kind {
        connection.grouping = Grouping::Merging;
        return connection.in_flight == 0 && connection.gated == 0;
    }
    let has_room =
        worker.transactions.count() < TRANSACTIONS_MAX && worker.deferred.commands.len() < DEFERRED_MAX;
    // A few scripts on several keys do better to gather with those of other clients.
    let may_contend = || {
        is_multi_key_script(&steps[0])
            && (steps.iter().map(|step| step.locations.len()).sum::<usize>() < SCRIPT_KEYS_MIN
                || worker.transactions.have_scripts())
    };
    let waits = match kind {
        Some(kind) if has_room && !may_contend() => upcoming.expected_waits(env, kind),
        _ => Waits::default(),
    };
    if waits.for_nodes + waits.for_replicas < WAITS_MIN {
        connection.grouping = Grouping::Off;
        return true;
    }
    // The steps of a transaction would overtake requests that wait at other nodes.
    if connection.in_flight > 0 || connection.gated > 0 {
        return false;
    }
    if waits.for_nodes < WAITS_MIN {
        // Only replica reads make this a transaction, and they pause where they cost more than they save.
        env.stat(Counter::ReplicaReadWaits, waits.for_replicas as u64);
    }
    connection.grouping = Grouping::On;
    true
}

/// Like [`submit`], for the command that a connection has come to.
#[inline(always)]
pub(crate) fn submit_next(
    worker: &mut Worker,
    connection: &Connection,
    call: &Invocation<'_>,
    out: &mut Vec<u8>,
) -> Outcome {
    match connection.grouping {
        Grouping::On => {
            if let Run::Script(scripted) = call.command.run {
                // EVAL caches its script. What is wrong with one comes up again when it runs.
                let _: Option<Result<_, String>> = script_of(&worker.env, scripted, call.args);
            }
            worker.transaction_runner().join_pipeline(call, out)
        }
        Grouping::Merging => merged::collect(worker, call),
        _ => submit(worker, call, out),
    }
}

fn allows_grouping(env: &Env, conn_id: SlabId, connection: &Connection) -> bool {
    let session = &connection.session;
    // With redirects, nodes do not exchange the marks that keep events in order.
    !(env.wanted_events().tells_commands() && env.limits.redirects)
        && env.routing.map.feature_level() >= FeatureLevel::V0_2
        && env.now >= connection.ungrouped_until && !env.is_over_budget
        && !env.is_configuring
        && env.routing.layout().closed().is_none()
        // These get pushes, which have their places among the replies.
        && session.tracking.is_none()
        && session.subscriptions.total() == 0
        && !knows_cluster(env, conn_id, connection)
}

fn may_join(connection: &Connection, step: &Step) -> bool {
    let is_exec = step.command.is_some_and(|command| command.is(ConnectionOp::Exec));
    !is_exec || is_multi_of(connection, |it| is_plain(it) || is_publish(it))
}
