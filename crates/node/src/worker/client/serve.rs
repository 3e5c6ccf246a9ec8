//! Serving a connection: from bytes to commands to replies in order.

mod admission;
mod calls;

use super::connection::Connection;
use super::connections::limit_output;
use crate::admit::NotAdmitted;
use crate::base::{Argv, KeyLocation, Owner, SlabId};
use crate::shared::LARGE_BYTES;
use crate::wire::Scope;
use crate::worker::admit::{admit_command, find_command, source_of};
use crate::worker::fan_out::{AfterQuery, FanOut};
use crate::worker::fast_path::parsed_batch::{self, Tail};
use crate::worker::observe::Shown;
use crate::worker::observe::{self, Ran};
use crate::worker::{
    Env, Invocation, Meta, Outcome, ParsedBatch, PeerLinks, Queues, Transactions, Worker, multi,
};
use commands::acl::without_token;
use commands::session::{ReplyMode, SessionCtx};
use commands::table::SessionFn;
use commands::{Args, Command, Properties, Run, transaction as texts};
use protocol::{Limits as ParseLimits, Reply};
use std::ops::Range;
use std::time::Duration;

/// What to do after a command.
enum Next {
    Continue,
    /// The command did not start: retry it later.
    Wait,
}

impl Env {
    /// Answers a command that was not admitted. That spoils an open transaction, and a refused EXEC ends it.
    fn refuse(&self, connection: &mut Connection, args: Args<'_>, mut error: String) -> Next {
        let ends = args.is(0, "exec") && connection.transaction.is_some();
        if ends && !error.starts_with(texts::EXEC_REFUSED) {
            error.insert_str(0, texts::EXEC_REFUSED);
        }
        if error.starts_with(texts::EXEC_REFUSED) {
            // Tokens of a pipelined WATCH that come later would outlive it.
            if connection.watches_to_come > 0 {
                return Next::Wait;
            }
            multi::end_transaction(connection);
        } else if let Some(transaction) = &mut connection.transaction {
            transaction.spoiled = true;
        }
        let mode = connection.session.reply_mode;
        self.answer_error(connection, &error, mode);
        Next::Continue
    }
}

impl Worker {
    /// Runs the commands that have arrived on a connection, as far as they can be run now.
    pub fn process(&mut self, conn_id: SlabId) {
        let Some(mut connection) = self.clients.take(conn_id) else {
            return;
        };
        if connection.flow.has_overflow() {
            connection.refill_input();
        }
        let mut input = std::mem::take(&mut connection.input);
        let mut batch = self.buffers.take_batch();
        (connection.stalled, self.queues.has_woken) = (false, false);
        if !std::mem::replace(&mut connection.active, true) {
            self.clients.active.push(conn_id);
        }
        let (mut at, mut missing) = (0, 0);
        while !connection.closing {
            if self.peers.must_wait(&mut self.env, &self.transactions, conn_id, &mut connection) {
                connection.stalled = true;
                break;
            }
            let prepared = if at == 0 { batch.take_client_range(conn_id) } else { None };
            let slot_map = self.env.slot_map_of(&connection);
            let prepared = prepared.filter(|range| range.slot_map == slot_map);
            let is_own = prepared.is_none();
            let client_range = match prepared {
                Some(client_range) => client_range,
                None => self.env.look_at(&mut batch, conn_id, &mut connection, &input, at),
            };
            at = client_range.at;
            let complete =
                self.run_steps(conn_id, &mut connection, &batch, &input, client_range.steps, &mut at);
            connection.took(at - client_range.at);
            if !complete {
                // What was parsed and not run is parsed again when its turn comes.
                connection.parser.reset();
                connection.parsed.clear();
                if self.env.slot_map_of(&connection) != slot_map {
                    // A SELECT has changed where its keys are.
                    self.queues.ready.push(conn_id);
                }
                break;
            }
            match client_range.tail {
                Tail::Open if at == input.len() => break,
                Tail::Open if self.queues.yields(&self.env, conn_id, &mut connection) => break,
                Tail::Open => {}
                Tail::Incomplete { .. } if at == input.len() => break,
                // `prepare` keeps no parser state for a partial command, so parse it again.
                Tail::Incomplete { .. } if !is_own => {}
                Tail::Incomplete { needed } => {
                    // A large value arrives in many pieces.
                    missing = needed;
                    self.env.limit_query(&mut connection, input.len() - at);
                    break;
                }
                Tail::Broken(error) => {
                    let mode = connection.session.reply_mode;
                    self.env.answer_error(&mut connection, &format!("ERR {}", error.message()), mode);
                    connection.closing = true;
                }
            }
        }
        self.buffers.put_back(batch);
        input.drain(..at);
        connection.timeline.consume(at, input.len(), self.env.turn_began);
        connection.input = input;
        self.settle_input(conn_id, &mut connection, at, missing);
        limit_output(&mut connection, &self.env.limits, self.env.shared.stats.of(self.env.index));
        self.clients.put_back(conn_id, connection);
        self.clients.queue_flush(&self.env, &mut self.queues, conn_id);
    }

    /// Runs commands that were parsed ahead; false if it stopped early. Advances `at` past those that ran.
    fn run_steps(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        batch: &ParsedBatch,
        input: &[u8],
        steps: Range<usize>,
        at: &mut usize,
    ) -> bool {
        let mut next = steps.start;
        while let Some(step) = batch.step(next).filter(|_| next < steps.end && !connection.closing) {
            if next > steps.start
                && self.peers.must_wait(&mut self.env, &self.transactions, conn_id, connection)
            {
                connection.stalled = true;
                return false;
            }
            connection.timeline.begin(step.span.end, self.env.turn_began);
            let ran = self.fast_path().run_fast_path(conn_id, connection, batch, input, next..steps.end);
            if ran > 0 {
                next += ran;
                connection.session.traffic.commands += ran as u64;
                *at = batch.step(next - 1).map_or(*at, |step| step.span.end);
                if next < steps.end
                    && self.queues.is_woken_before(batch, next)
                    && self.queues.yields(&self.env, conn_id, connection)
                {
                    return false;
                }
                continue;
            }
            let mut argv = parsed_batch::Argv::new();
            batch.argv(next, input, &mut argv);
            let locations = self.env.prefetched_locations(batch, step);
            if step.command.is_none() && !self.env.translate(connection, &mut argv) {
                (*at, next) = (step.span.end, next + 1);
                continue;
            }
            let args = Args::new(&argv);
            let command = step.command.or_else(|| commands::find(args).ok());
            let slot_map = self.env.slot_map_of(connection);
            let started = self.env.now;
            let before = Replies::of(connection);
            let is_last = step.span.end == input.len();
            if let Next::Wait = self.handle(conn_id, connection, args, command, &locations, is_last) {
                connection.stalled = true;
                return false;
            }
            if let Some(command) = command {
                let added = before.bytes_added(connection);
                observe::sizes(&self.env, &connection.observed(), command, args, step.span.len(), added);
            }
            (*at, next) = (step.span.end, next + 1);
            connection.session.traffic.commands += 1;
            if self.env.slot_map_of(connection) != slot_map {
                return false;
            }
            let is_over = || self.queues.is_woken_before(batch, next) || self.env.ended_turn(started);
            if next < steps.end && is_over() && self.queues.yields(&self.env, conn_id, connection) {
                return false;
            }
        }
        true
    }

    /// Runs one command of a connection, or queues it in its transaction. `is_last`: no input follows it.
    fn handle(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        args: Args<'_>,
        command: Option<&'static Command>,
        locations: &[KeyLocation],
        is_last: bool,
    ) -> Next {
        let mode = connection.session.reply_mode;
        self.blocking.refresh_user(&self.env, conn_id, connection);
        if connection.closing || closes_for_http(connection, args) {
            return Next::Continue;
        }

        let found =
            command.map_or_else(|| find_command(&self.env, args, connection.transaction.is_some()), Ok);
        let admitted = found.and_then(|command| {
            connection.session.last_command = command.name;
            let source = source_of(&self.env, conn_id, connection);
            admit_command(&self.env, &mut self.queues, &mut self.eviction, source, command, args)
                .map(|()| command)
        });
        let command = match admitted {
            Ok(command) => command,
            Err(NotAdmitted::Wait) => return Next::Wait,
            Err(NotAdmitted::Rejected { error, .. }) => return self.env.refuse(connection, args, error),
        };
        if follows_replies(command, connection)
            || self.peers.would_overtake(&self.env, &self.transactions, conn_id, connection, command, args)
            || self.queues.awaits_own_messages(conn_id, connection, command)
        {
            return Next::Wait;
        }
        let reduced = without_token(&connection.session.user, connection.next_db(), command, args);
        let args = reduced.as_deref().map_or(args, Args::new);
        if connection.transaction.is_some() && !command.has(Properties::NOT_QUEUED) {
            self.queues.observer.sample(&mut self.env, command, args);
            return self.env.queue(connection, command, args, mode);
        }
        let is_script = matches!(command.run, Run::Script(_));
        if is_script {
            self.show_to_monitors(conn_id, connection, command, args);
        }
        let (started, reads) =
            (self.env.now, self.notifier().remember_reads(conn_id, connection, command, args));
        let slot = connection.next_slot();
        let ran = match command.run {
            Run::Session(run) => Some(self.run_session(conn_id, connection, command, run, args, mode)),
            Run::Connection(op) => self.run_connection(conn_id, connection, op, args, mode),
            _ => self.run_routed(conn_id, connection, command, (args, locations), mode, is_last),
        };
        if !self.queues.observer.monitor.is_empty() {
            self.queues
                .observer
                .monitor
                .end_request(&self.env.shared, conn_id, |slot| connection.awaits(slot));
        }
        let Some(has_failed) = ran else { return Next::Wait };
        self.blocking.await_reads(conn_id, connection, (command, args), reads);
        if !is_script {
            self.show_to_monitors(conn_id, connection, command, args);
        }
        let progress = connection.progress_of(slot);
        self.end_command(conn_id, connection, slot, Ran { command, args, started, progress, has_failed });
        Next::Continue
    }

    #[inline]
    fn show_to_monitors(
        &mut self,
        conn_id: SlabId,
        connection: &Connection,
        command: &Command,
        args: Args<'_>,
    ) {
        if self.env.shared.is_monitored() {
            let shown = Shown { time: self.env.wall, db: connection.session.db, command, args };
            self.queues.observer.monitor.add(
                &self.env.shared,
                conn_id,
                &connection.session.addr,
                connection.next_slot(),
                shown,
            );
        }
    }

    /// Runs a command of the session; true if it answered with an error.
    pub(crate) fn run_session(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        command: &'static Command,
        run: SessionFn,
        args: Args<'_>,
        mode: ReplyMode,
    ) -> bool {
        if command.has(Properties::CLIENT_SUBCOMMAND) {
            self.env.refresh_record(connection);
        }
        let mut bytes = Vec::new();
        let reply_to = self.env.reply_to(Owner::Connection(conn_id), connection.next_slot());
        let mut host = self.queues.host_answering(
            &self.env,
            Some(conn_id),
            Some((reply_to, connection.session.version)),
        );
        let mut reply = Reply::new(&mut bytes, connection.session.version);
        run(&mut SessionCtx { session: &mut connection.session, host: &mut host }, args, &mut reply);
        let is_late = host.is_late || host.query.is_some();
        if let Some(query) = host.query {
            let then = AfterQuery::Rerun { conn_id, command, argv: Argv::copy_of(args.as_slice()), reply_to };
            self.queues.fan_outs.push(FanOut::of_question(&self.env, query, then));
        }
        self.after_session(conn_id, connection);
        if command.has(Properties::SETS_CONFIG) {
            // This worker applies the change at once, the others on their next tick.
            self.env.refresh_limits();
            self.peers.send_settings(&self.env, &mut self.queues);
            self.eviction.make_room(&self.env, &mut self.queues, Duration::ZERO);
        }
        let failed = observe::error(&self.env, &bytes);
        // Confirmations of subscriptions are messages, not replies.
        let is_message = command.has(Properties::CONFIRMS_SUBSCRIPTION);
        let discard = connection.discards(mode) && !is_message;
        let told = if is_message { self.sender().send_subscription_changes() } else { Vec::new() };
        if is_late {
            connection.await_reply(true, discard);
        } else if !told.is_empty() {
            // Once the client has its confirmation, scripts on every node must count it.
            connection.confirmation = Some(reply_to.slot);
            connection.gate(&bytes, 1);
            self.queues.fan_outs.push(FanOut::of_confirmation(&self.env, told, reply_to));
        } else if !discard {
            connection.reply(&bytes);
        }
        failed
    }

    /// Runs a command that is routed by its keys, partitions or nodes; true if it answered with an error at
    /// once. `None` for a read that must wait for memory for its reply.
    fn run_routed(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        command: &'static Command,
        (args, locations): (Args<'_>, &[KeyLocation]),
        mode: ReplyMode,
        is_last: bool,
    ) -> Option<bool> {
        let (mut out, mark, direct) = Self::room_for_reply(connection);
        let reply_to = self.env.reply_to(Owner::Connection(conn_id), connection.next_slot());
        // What a script calls is checked where it runs.
        let is_script = matches!(command.run, Run::Script(_));
        let caller = if is_script { self.scripts.caller_of(&self.env, connection) } else { None };
        let session = &connection.session;
        let meta = Meta {
            scope: Scope::Keys,
            caller: caller.as_ref(),
            db: session.db,
            version: session.version,
            touch: !session.no_touch,
            partitions: &[],
            locations,
            deadline: self.env.deadline(),
        };
        let call = Invocation { command, args, meta: &meta, reply_to };
        // The MGETs of a pipeline share one transaction instead.
        let is_alone =
            is_last && locations.len() > 1 && connection.deferred == 0 && session.tracking.is_none();
        let outcome = match self.local().answer_in_place(&call, conn_id, connection, &mut out) {
            true => Outcome::Ready,
            false if self.read_replica(&call, (conn_id, connection), &mut out) => Outcome::Ready,
            false if is_alone && self.transaction_runner().begin_split_read(&call).is_some() => {
                Outcome::Deferred
            }
            false => self.submit(&call, &mut out),
        };
        if outcome == Outcome::Elsewhere {
            connection.note_sent(self.peers.path_of(&self.env, meta.db, command, args), is_script);
        }
        let may_wait = matches!(outcome, Outcome::Ready | Outcome::Gated(_))
            && out.len() - mark > LARGE_BYTES
            && crate::worker::route::stale_reads::only_reads(command);
        if may_wait
            && connection.session.tracking.is_none()
            && !self.env.keeps_reply(conn_id, connection, out.len() - mark)
        {
            if direct {
                connection.output = out[..mark].to_vec();
            }
            if let Outcome::Gated(gates) = outcome {
                // The commit notifications will still arrive for this slot.
                connection.gate(&[], gates);
            }
            return None;
        }
        Some(self.take_outcome(conn_id, connection, outcome, (out, mark, direct), mode))
    }

    /// Observes a command that has just run, before which `slot` was the next, and updates its session.
    fn end_command(&mut self, conn_id: SlabId, connection: &mut Connection, slot: u64, ran: Ran<'_>) {
        let request = self.env.reply_to(Owner::Connection(conn_id), slot);
        self.queues.observer.ran(&mut self.env, connection.observed(), request, ran);
        connection.session.last_command = ran.command.name;
        connection.session.last_interaction = self.env.now;
        if !ran.command.has(Properties::SETS_ASKING) {
            connection.session.asking = false;
        }
        if ran.command.has(Properties::CHANGES_CLIENT_INFO) {
            self.env.refresh_record(connection);
        }
    }

    /// After `taken` bytes of input have been run, with `missing` bytes of the next command still to come.
    #[inline]
    fn settle_input(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        taken: usize,
        mut missing: usize,
    ) {
        if taken > 0 {
            connection.session.traffic.pipelines += 1;
            connection.spend_room();
        } else if connection.stalled {
            // Nothing was parsed.
            missing = connection.flow.expected_bytes.saturating_sub(connection.input.len());
        }
        self.queues.expect_input(&self.env, conn_id, connection, missing);
        if taken > LARGE_BYTES {
            // Evict now: the next write may never come.
            self.eviction.make_room(&self.env, &mut self.queues, Duration::ZERO);
        }
    }

    /// Applies what a session command has changed.
    fn after_session(&mut self, conn_id: SlabId, connection: &mut Connection) {
        if !connection.session.monitoring {
            self.env.end_monitoring(conn_id);
        }
        self.notify.follow_tracking(&self.env, &mut self.queues, &mut self.peers, conn_id, connection);
        if !connection.session.in_multi {
            connection.transaction = None;
        }
        if connection.session.watching == 0 {
            connection.watches.clear();
        }
        connection.closing |= connection.session.close_after_reply;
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

impl Env {
    pub(crate) fn parse_limits(&self, connection: &Connection) -> ParseLimits {
        if connection.session.authenticated {
            ParseLimits { bulk_bytes_max: self.limits.bulk_bytes_max, ..ParseLimits::default() }
        } else {
            ParseLimits::unauthenticated()
        }
    }
}

impl Queues {
    /// Whether a woken client must be served before the next step. Not between XADDs: a stream reader removes
    /// nothing, and can read several entries at once.
    fn is_woken_before(&self, batch: &ParsedBatch, next: usize) -> bool {
        let appends = |at: usize| {
            batch.step(at).and_then(|step| step.command).is_some_and(|it| it.has(Properties::APPENDS_ENTRY))
        };
        self.has_woken && !(appends(next) && appends(next - 1))
    }
}

impl PeerLinks {
    /// Whether the next command has to wait for replies of earlier ones, or for its client to read them.
    #[inline]
    fn must_wait(
        &self,
        env: &mut Env,
        transactions: &Transactions,
        conn_id: SlabId,
        connection: &mut Connection,
    ) -> bool {
        connection.flow.is_backed_up = env.is_backed_up(connection);
        connection.flow.is_backed_up
            || (connection.deferred > 0 && !transactions.may_extend_group(conn_id, connection))
            || connection.is_saturated(env.is_pressed)
            || (connection.in_flight > 0 && connection.in_flight_version != self.hop_version(env))
    }
}

/// Whether a command has to wait for what its client sent before it.
fn follows_replies(command: &Command, connection: &Connection) -> bool {
    match command.run {
        // Users and functions change on all nodes at once: requests in flight must still see the old ones.
        Run::Agree(_) => connection.in_flight > 0 && connection.transaction.is_none(),
        // Tokens of a pipelined WATCH that come later would outlive it.
        _ => command.has(Properties::RESETS_CONNECTION) && connection.watches_to_come > 0,
    }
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

/// A connection's replies before a command.
struct Replies {
    unsent_bytes: usize,
    unknown: u32,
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
