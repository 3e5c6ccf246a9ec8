//! Runs consecutive commands of a pipeline as one transaction, where their order would cost a round trip each.
//!
//! The transaction only saves time. If it meets a fault, a limit or contention, it is undone and its commands
//! run one by one, so each succeeds, waits or fails as it would have alone.

use crate::base::Counter;
use crate::base::SlabId;
use crate::transaction::multi::is_publish;
use crate::worker::Worker;
use crate::worker::connection::order::Grouping;
use crate::worker::connection::{Connection, knows_cluster};
use crate::worker::env::Env;
use crate::worker::parse::{ParsedBatch, Step};
use crate::worker::request::{Invocation, Outcome};
use crate::worker::route::order::{is_multi_of, is_plain};
use crate::worker::route::submit;
use crate::worker::scripts::script_of;
use crate::worker::transaction::run_ahead::can_run_on_guesses;
use cluster::FeatureLevel;
use commands::table::Group;
use commands::{Command, ConnectionOp, Flags, Run};

/// A transaction takes two round trips, and more processor time than its commands do.
const WAITS_MIN: usize = 4;
/// Scripts with so many keys nearly fill a parsed batch, so their pipeline is likely to be long.
const SCRIPT_KEYS_MIN: usize = 48;
/// A transaction sends its effects twice. For a longer command that costs about as much as a round trip.
const COMMAND_BYTES_MAX: usize = 64 * 1024;
/// No run begins beside so many transactions, or deferred commands, of its worker. Their clients keep the links
/// busy anyway, and a fault would add every run to the deferred commands at once.
const TRANSACTIONS_MAX: usize = 64;
const DEFERRED_MAX: usize = 256;

/// Where commands wait wherever their keys are, `steps` are looked at before the first has waited.
#[inline]
pub(crate) fn expect_waits(env: &Env, connection: &mut Connection, steps: &[Step]) {
    let waits = || {
        is_multi_key_script(&steps[0])
            || env.wanted_events().tells_commands()
            || env.shared.read_leases.are_in_use(env.now)
                && steps[..2].iter().any(|step| step.command.is_some_and(Command::notifies))
    };
    if steps.len() > WAITS_MIN && waits() && env.routing.has_partners() {
        connection.note_order_wait(env.now);
    }
}

/// Decides whether the first of `steps` is part of such a run. Returns false if it has to wait for replies.
#[inline(never)]
pub(crate) fn choose_grouping(
    worker: &Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    batch: &ParsedBatch,
    steps: &[Step],
) -> bool {
    let env = &worker.env;
    let joins = allows_grouping(env, conn_id, connection) && may_join(env, connection, batch, &steps[0]);
    if connection.deferred > 0 {
        // Scripts guess their replies only among themselves.
        let is_alike = is_script(&steps[0]) == worker.transactions.has_open_group_of_scripts(conn_id);
        return joins && is_alike || connection.grouping != Grouping::On;
    }
    connection.grouping = Grouping::Considered;
    let is = |op| steps[0].command.is_some_and(|command| command.is(op));
    if is(ConnectionOp::Multi) || connection.transaction.is_some() && !is(ConnectionOp::Exec) {
        // Its EXEC decides.
        return true;
    }
    let has_room =
        worker.transactions.count() < TRANSACTIONS_MAX && worker.deferred.commands.len() < DEFERRED_MAX;
    // A few scripts on several keys do better to gather with those of other clients.
    let may_contend = || {
        is_multi_key_script(&steps[0])
            && (steps.iter().map(|step| step.locations.len()).sum::<usize>() < SCRIPT_KEYS_MIN
                || worker.transactions.have_scripts())
    };
    let waits = if joins && has_room && !may_contend() {
        expected_waits(env, batch, steps)
    } else {
        Waits::default()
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
        _ => submit(worker, call, out),
    }
}

fn allows_grouping(env: &Env, conn_id: SlabId, connection: &Connection) -> bool {
    let session = &connection.session;
    // With redirects, nodes do not exchange the marks that keep events in order.
    !(env.wanted_events().tells_commands() && env.limits.redirects)
        && env.routing.map.feature_level() >= FeatureLevel::V0_2
        && env.now >= connection.ungrouped_until && !env.is_pressed
        && !env.is_configuring
        && env.routing.layout().closed().is_none()
        // These get pushes, which have their places among the replies.
        && session.tracking.is_none()
        && session.subscriptions.total() == 0
        && !knows_cluster(env, conn_id, connection)
}

fn may_join(env: &Env, connection: &Connection, batch: &ParsedBatch, step: &Step) -> bool {
    let is_exec = step.command.is_some_and(|command| command.is(ConnectionOp::Exec));
    fits(env, batch, step) && (!is_exec || is_multi_of(connection, |it| is_plain(it) || is_publish(it)))
}

/// Whether a run may hold this command, as far as the command itself tells.
fn fits(env: &Env, batch: &ParsedBatch, step: &Step) -> bool {
    step.span.len() <= COMMAND_BYTES_MAX
        && step.command.is_some_and(|command| match command.run {
            _ if is_independent(command) => true,
            // Only their events can be kept in order.
            _ if env.wanted_events().tells_commands() => {
                is_plain(command)
                    && !command.derives_keys()
                    && command.first_database().is_none()
                    && batch.locations(step).len() == 1
            }
            Run::Connection(ConnectionOp::Multi | ConnectionOp::Exec) => true,
            Run::Script(_) => can_run_on_guesses(command) && !batch.locations(step).is_empty(),
            _ => {
                is_publish(command)
                    || is_plain(command) && !command.derives_keys() && !batch.locations(step).is_empty()
            }
        })
}

/// How many commands would wait for the one before.
#[derive(Default)]
struct Waits {
    /// That is at another node.
    for_nodes: usize,
    /// It is at the same node, whose replicas answer reads.
    for_replicas: usize,
}

/// The waits of the commands that fit.
fn expected_waits(env: &Env, batch: &ParsedBatch, steps: &[Step]) -> Waits {
    let mut waits = Waits::default();
    let mut last_primary = None;
    let mut has_changed_node = false;
    let mut is_queued = false;
    for step in
        steps.iter().take_while(|step| fits(env, batch, step) && is_script(step) == is_script(&steps[0]))
    {
        let Some(command) = step.command else { break };
        let locations = batch.locations(step);
        for primary in locations.iter().map(|location| env.routing.primary(location.partition)) {
            has_changed_node |= last_primary.replace(primary).is_some_and(|last| last != primary);
        }
        // A message goes to all nodes.
        has_changed_node |= is_publish(command) && last_primary.take().is_some();
        let is_exec = command.is(ConnectionOp::Exec);
        is_queued = command.is(ConnectionOp::Multi) || is_queued && !is_exec;
        let is_ordered = is_exec
            || is_script(step)
            || env.limits.has_strict_pipelines
            || command.notifies()
            || command.flags.has(Flags::WRITE) && env.wanted_events().tells_commands()
            || locations.len() > 1;
        if is_ordered && !is_queued {
            if std::mem::take(&mut has_changed_node) {
                waits.for_nodes += 1;
            } else {
                waits.for_replicas += usize::from(env.shared.read_leases.are_in_use(env.now));
            }
        }
    }
    waits
}

/// PING and the like, which are answered at once within a run.
fn is_independent(command: &Command) -> bool {
    command.group == Group::Connection
        && command.flags.has(Flags::FAST)
        && !command.flags.has(Flags::NOSCRIPT)
}

fn is_script(step: &Step) -> bool {
    step.command.is_some_and(|command| matches!(command.run, Run::Script(_)))
}

fn is_multi_key_script(step: &Step) -> bool {
    step.locations.len() > 1 && is_script(step)
}
