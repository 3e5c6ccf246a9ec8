//! Serving a connection: from bytes to commands to replies in order.

mod queue;

use self::queue::queue_in_multi;
use crate::admit::NotAdmitted;
use crate::base::{KeyLocation, Owner, SlabId};
use crate::observation::worker as observe;
use crate::observation::worker::{Ran, Shown};
use crate::shared::LARGE_BYTES;
use crate::users::worker::refresh_user;
use crate::wire::Scope;
use crate::worker::Worker;
use crate::worker::admit::admit_on_connection;
use crate::worker::admit::translate;
use crate::worker::clients::back_pressure::{expect_input, keeps_reply};
use crate::worker::clients::limits::yields;
use crate::worker::connection::BUFFER_KEEP_BYTES;
use crate::worker::connection::answers::{answer_error, limit_output, limit_query};
use crate::worker::connection::order::Grouping;
use crate::worker::connection::{Connection, end_transaction, refresh_record, slot_map_of};
use crate::worker::env::Env;
use crate::worker::notify::tracking::await_reads;
use crate::worker::parse::prefetch::prefetched_locations;
use crate::worker::parse::{Argv, ParsedBatch, Tail, parse_input};
use crate::worker::queues::Queues;
use crate::worker::request::{Invocation, Meta, Outcome, only_reads};
use crate::worker::route::blocking::movers::steps_before_moves;
use crate::worker::route::invalidate::merged;
use crate::worker::route::order::{awaits_own_messages, follows_replies, must_wait, would_overtake};
use crate::worker::route::outcome::{room_for_reply, take_outcome};
use crate::worker::route::pipeline::Upcoming;
use crate::worker::route::pipeline::{choose_grouping, expect_waits, submit_next};
use crate::worker::route::redirect::answer_in_place;
use crate::worker::route::replica_reads::{note_forwarded, read_replica};
use crate::worker::session::multi::run_connection;
use crate::worker::session::run_session;
use commands::acl::without_token;
use commands::{Args, Command, ConnectionOp, Properties, Run, transaction as texts};
use std::ops::Range;
use std::time::Duration;

/// What to do after a command.
enum Next {
    Continue,
    /// The command did not start: retry it later.
    Wait,
}

/// A connection's replies before a command.
struct Replies {
    unsent_bytes: usize,
    unknown: u32,
}

impl Worker {
    /// Runs the commands that have arrived on a connection, as far as they can be run now.
    pub fn process(&mut self, conn_id: SlabId) {
        let Some(mut connection) = self.clients.take(conn_id) else {
            return;
        };
        self.prepare_buffers(&mut connection);
        let mut input = std::mem::take(&mut connection.input);
        let mut batch = self.buffers.take_batch();
        (connection.stalled, self.queues.has_woken) = (false, false);
        if !std::mem::replace(&mut connection.active, true) {
            self.clients.active.push(conn_id);
        }
        self.env.note_work();
        let mut at = 0;
        let mut missing = 0;
        while !connection.closing {
            if must_wait(&self.peers, &mut self.env, &self.transactions, conn_id, &mut connection) {
                connection.stalled = true;
                break;
            }
            let prepared = if at == 0 { batch.take_client_range(conn_id) } else { None };
            let slot_map = slot_map_of(&self.env, &connection);
            let prepared = prepared.filter(|range| range.slot_map == slot_map);
            let is_own = prepared.is_none();
            let client_range = match prepared {
                Some(client_range) => client_range,
                None => parse_input(&self.env, &mut batch, conn_id, &mut connection, &input, at),
            };
            at = client_range.at;
            let complete =
                run_unless_held(self, conn_id, &mut connection, &batch, &input, client_range.steps, &mut at);
            connection.took(at - client_range.at);
            if !complete {
                // What was parsed and not run is parsed again when its turn comes.
                connection.parser.reset();
                connection.parsed.clear();
                if slot_map_of(&self.env, &connection) != slot_map {
                    // A SELECT has changed where its keys are.
                    self.queues.ready.push(conn_id);
                }
                break;
            }
            match client_range.tail {
                Tail::Open if at == input.len() => break,
                Tail::Open if yields(&mut self.queues, &self.env, conn_id, &mut connection) => break,
                Tail::Open => {}
                Tail::Incomplete { .. } if at == input.len() => break,
                // `prepare` keeps no parser state for a partial command, so parse it again.
                Tail::Incomplete { .. } if !is_own => {}
                Tail::Incomplete { needed } => {
                    // A large value arrives in many pieces.
                    missing = needed;
                    limit_query(&self.env, &mut connection, input.len() - at);
                    break;
                }
                Tail::Broken(error) => close_for_protocol_error(&self.env, &mut connection, error),
            }
        }
        self.buffers.put_back(batch);
        input.drain(..at);
        connection.timeline.consume(at, input.len(), self.env.turn_began);
        connection.input = input;
        if missing > BUFFER_KEEP_BYTES {
            self.spare_buffers.lend_input(&mut connection, missing);
        }
        settle_input(self, conn_id, &mut connection, at, missing);
        limit_output(&mut connection, &self.env.limits, self.env.node.stats.of(self.env.index));
        self.clients.put_back(conn_id, connection);
        self.clients.queue_flush(&self.env, &mut self.queues, conn_id);
    }

    #[inline(always)]
    fn prepare_buffers(&mut self, connection: &mut Connection) {
        if connection.flow.has_overflow() {
            connection.refill_input();
        }
        self.spare_buffers.lend_output(connection);
    }

    /// Parses the input of as many of these connections as fit in a batch, prefetches their keys, and returns
    /// how many. Call [`Worker::process`] for each of them next, in this order.
    pub fn prepare(&mut self, keys: &[SlabId]) -> usize {
        let mut batch = self.buffers.take_batch();
        let prepared = batch.prepare(&self.env, &self.clients, keys);
        self.buffers.put_back(batch);
        prepared
    }
}

impl Replies {
    fn of(connection: &Connection) -> Replies {
        Replies {
            unsent_bytes: connection.unsent_bytes(),
            unknown: connection.in_flight + connection.deferred,
        }
    }

    /// The size of that command's reply, if it is known by now.
    fn bytes_added(&self, connection: &Connection) -> Option<usize> {
        let now = Replies::of(connection);
        (now.unknown <= self.unknown).then(|| now.unsent_bytes.saturating_sub(self.unsent_bytes))
    }
}

/// Answers a command that was not admitted. That spoils an open transaction, and a refused EXEC ends it.
fn answer_rejected(env: &Env, connection: &mut Connection, args: Args<'_>, mut error: String) -> Next {
    let ends = args.is(0, "exec") && connection.transaction.is_some();
    if ends && !error.starts_with(texts::EXEC_REFUSED) {
        error.insert_str(0, texts::EXEC_REFUSED);
    }
    if error.starts_with(texts::EXEC_REFUSED) {
        // Tokens of a pipelined WATCH that come later would outlive it.
        if connection.watches_to_come > 0 {
            return Next::Wait;
        }
        end_transaction(connection);
    } else if let Some(transaction) = &mut connection.transaction {
        transaction.spoiled = true;
    }
    let mode = connection.session.reply_mode;
    answer_error(env, connection, &error, mode);
    Next::Continue
}

/// Like [`run_steps`], but stops before a command that has to see the move of a client which an earlier one wakes.
#[inline(always)]
fn run_unless_held(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    batch: &ParsedBatch,
    input: &[u8],
    steps: Range<usize>,
    at: &mut usize,
) -> bool {
    let has_movers = worker.env.shared.movers.any();
    let end = if has_movers {
        steps_before_moves(&worker.env, connection, batch, input, steps.clone())
    } else {
        steps.end
    };
    let is_complete = run_steps(worker, conn_id, connection, batch, input, steps.start..end, at);
    if is_complete && end < steps.end {
        connection.stalled = true;
        worker.queues.ready.extend(connection.is_direct().then_some(conn_id));
        return false;
    }
    is_complete
}

/// Runs commands that were parsed ahead; false if it stopped early. Advances `at` past those that ran.
fn run_steps(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    batch: &ParsedBatch,
    input: &[u8],
    steps: Range<usize>,
    at: &mut usize,
) -> bool {
    let mut next = steps.start;
    expect_waits(&worker.env, connection, batch.several(steps.clone()));
    while let Some(step) = batch.step(next).filter(|_| next < steps.end && !connection.closing) {
        let upcoming = || Upcoming { batch, input, steps: batch.several(next..steps.end), first: next };
        if next > steps.start
            && must_wait(&worker.peers, &mut worker.env, &worker.transactions, conn_id, connection)
            || connection.grouping != Grouping::Off
                && !choose_grouping(worker, conn_id, connection, &upcoming())
        {
            connection.stalled = true;
            return false;
        }
        connection.timeline.begin(step.span.end, worker.env.turn_began);
        let ran = worker.fast_path().run_fast_path(conn_id, connection, batch, input, next..steps.end);
        if ran > 0 {
            next += ran;
            connection.session.traffic.commands += ran as u64;
            *at = batch.step(next - 1).map_or(*at, |step| step.span.end);
            if next < steps.end
                && is_woken_before(&worker.queues, batch, next)
                && yields(&mut worker.queues, &worker.env, conn_id, connection)
            {
                return false;
            }
            continue;
        }
        let mut argv = Argv::new();
        batch.argv(next, input, &mut argv);
        let locations = prefetched_locations(&worker.env, batch, step);
        if step.command.is_none() && !translate(&worker.env, connection, &mut argv) {
            (*at, next) = (step.span.end, next + 1);
            continue;
        }
        let args = Args::new(&argv);
        let command = step.command.or_else(|| commands::find(args).ok());
        let slot_map = slot_map_of(&worker.env, connection);
        let started = worker.env.now;
        let before = Replies::of(connection);
        let is_last = step.span.end == input.len();
        if let Next::Wait = handle_command(worker, conn_id, connection, args, command, &locations, is_last) {
            connection.stalled = true;
            return false;
        }
        if let Some(command) = command {
            let added = before.bytes_added(connection);
            observe::sizes(&worker.env, &connection.observed(), command, args, step.span.len(), added);
        }
        (*at, next) = (step.span.end, next + 1);
        connection.session.traffic.commands += 1;
        if slot_map_of(&worker.env, connection) != slot_map {
            return false;
        }
        let is_over = || is_woken_before(&worker.queues, batch, next) || worker.env.ended_turn(started);
        if next < steps.end && is_over() && yields(&mut worker.queues, &worker.env, conn_id, connection) {
            return false;
        }
    }
    true
}

/// Runs one command of a connection, or queues it in its transaction. `is_last`: no input follows it.
fn handle_command(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    args: Args<'_>,
    command: Option<&'static Command>,
    locations: &[KeyLocation],
    is_last: bool,
) -> Next {
    let mode = connection.session.reply_mode;
    refresh_user(&worker.blocking, &worker.env, conn_id, connection);
    if connection.closing || closes_for_http(connection, args) {
        return Next::Continue;
    }

    let admitted = admit_on_connection(
        &worker.env,
        &mut worker.queues,
        &mut worker.enforcer,
        conn_id,
        connection,
        command,
        args,
    );
    let command = match admitted {
        Ok(command) => command,
        Err(NotAdmitted::Wait) => return Next::Wait,
        Err(NotAdmitted::Rejected { error, .. }) => {
            return answer_rejected(&worker.env, connection, args, error);
        }
    };
    if follows_replies(command, connection)
        || would_overtake(
            &worker.peers,
            &worker.env,
            &worker.transactions,
            conn_id,
            connection,
            command,
            args,
        )
        || awaits_own_messages(&mut worker.queues, conn_id, connection, command)
    {
        connection.note_order_wait(worker.env.now);
        return Next::Wait;
    }
    let reduced = without_token(&connection.session.user, connection.next_db(), command, args);
    let args = reduced.as_deref().map_or(args, Args::new);
    if connection.transaction.is_some() && !command.has(Properties::NOT_QUEUED) {
        worker.queues.observer.sample(&mut worker.env, command, args);
        return queue_in_multi(&worker.env, connection, command, args, mode);
    }
    run_admitted(worker, conn_id, connection, command, args, locations, is_last)
}

/// Runs a command that has been admitted, and shows it to all that observe commands.
#[inline(always)]
fn run_admitted(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    command: &'static Command,
    args: Args<'_>,
    locations: &[KeyLocation],
    is_last: bool,
) -> Next {
    let mode = connection.session.reply_mode;
    let is_shown = worker.env.node.is_monitored() && show_ahead(worker, conn_id, connection, command, args);
    // The SELECTs of a MULTI may take effect later.
    let exec_db = connection
        .transaction
        .as_ref()
        .filter(|it| command.is(ConnectionOp::Exec) && !it.spoiled)
        .map(|it| it.db);
    let started = worker.env.now;
    let reads = worker.notifier().remember_reads(conn_id, connection, command, args);
    let slot = connection.next_slot();
    let ran = match command.run {
        Run::Session(run) => Some(run_session(worker, conn_id, connection, command, run, args, mode)),
        Run::Connection(op) => run_connection(worker, conn_id, connection, op, args, mode),
        _ => run_routed(worker, conn_id, connection, command, args, locations, is_last),
    };
    if !worker.queues.observer.monitor.is_empty() {
        worker
            .queues
            .observer
            .monitor
            .end_request(&worker.env.shared.telemetry, conn_id, |slot| connection.awaits(slot));
    }
    let Some(has_failed) = ran else { return Next::Wait };
    await_reads(&worker.blocking, conn_id, connection, command, args, reads);
    if !is_shown && worker.env.node.is_monitored() {
        let shown =
            Shown { time: worker.env.wall, db: exec_db.unwrap_or(connection.session.db), command, args };
        let monitor = &mut worker.queues.observer.monitor;
        monitor.add(
            &worker.env.shared.telemetry,
            conn_id,
            &connection.session.addr,
            connection.next_slot(),
            shown,
        );
    }
    let progress = connection.progress_of(slot);
    end_command(worker, conn_id, connection, slot, Ran { command, args, started, progress, has_failed });
    Next::Continue
}

/// Gives MONITOR a script, whose line precedes its calls, or a write. False for other commands, which it gets
/// once they have run.
#[cold]
fn show_ahead(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &Connection,
    command: &Command,
    args: Args<'_>,
) -> bool {
    let shown = Shown { time: worker.env.wall, db: connection.session.db, command, args };
    let monitor = &mut worker.queues.observer.monitor;
    let addr = &connection.session.addr;
    match command.run {
        Run::Script(_) => {
            monitor.add(&worker.env.shared.telemetry, conn_id, addr, connection.next_slot(), shown);
        }
        _ if observe::may_be_refused(command) => {
            monitor.hold(conn_id, addr, connection.next_slot(), shown, false);
        }
        _ => return false,
    }
    true
}

/// Runs a command that is routed by its keys, partitions or nodes; true if it answered with an error at
/// once. `None` for a read that must wait for memory for its reply.
fn run_routed(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    command: &'static Command,
    args: Args<'_>,
    locations: &[KeyLocation],
    is_last: bool,
) -> Option<bool> {
    let mode = connection.session.reply_mode;
    let mut buffer = room_for_reply(connection);
    let reply_to = worker.env.reply_to(Owner::Connection(conn_id), connection.next_slot());
    // What a script calls, and what a search finds, is checked where it runs.
    let has_caller = matches!(command.run, Run::Script(_) | Run::Search(_));
    let caller = if has_caller { worker.scripts.caller_of(&worker.env, connection) } else { None };
    let session = &connection.session;
    let meta = Meta {
        scope: Scope::Keys,
        caller: caller.as_ref(),
        scripts: &[],
        db: session.db,
        version: session.version,
        touch: !session.no_touch,
        partitions: &[],
        locations,
        deadline: worker.env.deadline(),
    };
    let call = Invocation { command, args, meta: &meta, reply_to };
    // The MGETs of a pipeline share one transaction instead.
    let is_alone = is_last && locations.len() > 1 && connection.deferred == 0 && session.tracking.is_none();
    let outcome = match answer_in_place(&mut worker.local(), &call, conn_id, connection, &mut buffer.out) {
        true => Outcome::Ready,
        false if let Some(outcome) = read_replica(worker, &call, conn_id, connection, &mut buffer.out) => {
            outcome
        }
        false if is_alone && worker.transaction_runner().begin_split_read(&call).is_some() => {
            Outcome::Deferred
        }
        false => {
            let outcome = submit_next(worker, connection, &call, &mut buffer.out);
            if outcome == Outcome::Elsewhere {
                note_forwarded(worker, &call, connection);
            }
            outcome
        }
    };
    let may_wait = matches!(outcome, Outcome::Ready | Outcome::Gated(_))
        && buffer.out.len() - buffer.mark > LARGE_BYTES
        && only_reads(command);
    if may_wait
        && connection.session.tracking.is_none()
        && !keeps_reply(&mut worker.env, conn_id, connection, buffer.out.len() - buffer.mark)
    {
        if buffer.direct {
            connection.output = buffer.out[..buffer.mark].to_vec();
        }
        if let Outcome::Gated(gates) = outcome {
            // The commit notifications will still arrive for this slot.
            connection.gate(&[], gates);
        }
        return None;
    }
    Some(take_outcome(worker, conn_id, connection, command, outcome, buffer, mode))
}

/// Observes a command that has just run, before which `slot` was the next, and updates its session.
fn end_command(worker: &mut Worker, conn_id: SlabId, connection: &mut Connection, slot: u64, ran: Ran<'_>) {
    let request = worker.env.reply_to(Owner::Connection(conn_id), slot);
    worker.queues.observer.ran(&mut worker.env, connection.observed(), request, ran);
    connection.session.last_command = ran.command.name;
    connection.session.last_interaction = worker.env.now;
    if !ran.command.has(Properties::SETS_ASKING) {
        connection.session.asking = false;
    }
    if ran.command.has(Properties::CHANGES_CLIENT_INFO) {
        refresh_record(&worker.env, connection);
    }
}

/// After `taken` bytes of input have been run, with `missing` bytes of the next command still to come.
#[inline]
fn settle_input(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    taken: usize,
    mut missing: usize,
) {
    if connection.grouping == Grouping::Merging {
        connection.grouping = Grouping::Considered;
        merged::start(worker);
    }
    if taken > 0 {
        connection.session.traffic.pipelines += 1;
        connection.spend_room();
    } else if connection.stalled {
        // Nothing was parsed.
        missing = connection.flow.expected_bytes.saturating_sub(connection.input.len());
    }
    expect_input(&mut worker.queues, &worker.env, conn_id, connection, missing);
    if taken > LARGE_BYTES {
        // Evict now: the next write may never come.
        worker.enforcer.make_room(&worker.env, &mut worker.queues, Duration::ZERO);
    }
}

/// Whether a woken client must be served before the next step. Not between XADDs: a stream reader removes
/// nothing, and can read several entries at once.
fn is_woken_before(queues: &Queues, batch: &ParsedBatch, next: usize) -> bool {
    let appends = |at: usize| {
        batch.step(at).and_then(|step| step.command).is_some_and(|it| it.has(Properties::APPENDS_ENTRY))
    };
    queues.has_woken && !(appends(next) && appends(next - 1))
}

/// Closes a connection on which a web page has sent an HTTP request (Redis's `securityWarningCommand`).
#[inline]
fn closes_for_http(connection: &mut Connection, args: Args<'_>) -> bool {
    let is_http = args.is(0, "post") || args.is(0, "host:");
    if is_http {
        let client = &connection.session.addr;
        tracing::warn!(client, "an HTTP request on the port for Redis clients: closed");
        (connection.killed, connection.closing) = (true, true);
    }
    is_http
}

/// Nothing behind such an error can be parsed, so the connection ends with it.
#[cold]
fn close_for_protocol_error(env: &Env, connection: &mut Connection, error: protocol::ProtocolError) {
    let mode = connection.session.reply_mode;
    answer_error(env, connection, &format!("ERR {}", error.message()), mode);
    connection.closing = true;
}
