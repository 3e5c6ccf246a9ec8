//! Serving a connection: from bytes to commands to replies in order.

use super::ahead::{Ahead, Tail};
use super::connections::changes_record;
use super::dispatch::{Meta, Outcome};
use super::scripts::may_write;
use super::{OUT_OF_MEMORY, Worker, ahead, transaction};
use crate::connection::{Connection, OPEN_REPLIES_MAX, Queued};
use crate::frame::{Scope, Words};
use crate::spot::Spot;
use crate::stats::Counter;
use crate::target::{Key, Owner};
use commands::acl::{LogContext, check_command};
use commands::host::Pause;
use commands::server::{debug, monitor};
use commands::session::{ReplyMode, SessionCtx};
use commands::table::{SessionFn, lookup};
use commands::{Args, Command, FindError, Flags, Run, pubsub, transaction as texts};
use protocol::{Limits as ParseLimits, Reply};
use std::ops::Range;
use std::time::Duration;

/// Most bytes for which room is made because a client has announced them.
const RESERVED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// What to do after a command.
enum Next {
    /// Go on with the next one.
    Continue,
    /// This one was not begun: come back to it later.
    Wait,
}

impl Worker {
    /// Runs the commands that have arrived on a connection, as far as they can be run now.
    pub fn process(&mut self, key: Key) {
        let Some(mut connection) = self.connections.get_mut(key).and_then(Option::take) else { return };
        let mut input = std::mem::take(&mut connection.input);
        let mut ahead = self.ahead.take().unwrap_or_default();
        (connection.stalled, self.has_woken) = (false, false);
        if !std::mem::replace(&mut connection.active, true) {
            self.active.push(key);
        }
        let (mut at, mut missing) = (0, 0);
        while !connection.closing {
            if self.must_wait(&connection) {
                connection.stalled = true;
                break;
            }
            let prepared = if at == 0 { ahead.take_seat(key) } else { None };
            let is_own = prepared.is_none();
            let seat = match prepared {
                Some(seat) => seat,
                None => self.look_at(&mut ahead, key, &mut connection, &input, at),
            };
            at = seat.at;
            let complete = self.run_steps(key, &mut connection, &ahead, &input, seat.steps, &mut at);
            if !complete {
                // What was parsed and not run is parsed again when its turn comes.
                connection.parser.reset();
                connection.parsed.clear();
                break;
            }
            match seat.tail {
                Tail::Open if at == input.len() => break,
                Tail::Open if self.yields(key, &mut connection) => break,
                Tail::Open => {}
                Tail::Incomplete { .. } if at == input.len() => break,
                // Whoever only looked has kept nothing of a partial command.
                Tail::Incomplete { .. } if !is_own => {}
                Tail::Incomplete { needed } => {
                    // A large value arrives in many pieces.
                    missing = needed.min(RESERVED_BYTES_MAX);
                    connection.closing |= input.len() - at > self.limits.query_bytes_max;
                    break;
                }
                Tail::Broken(error) => {
                    let mode = connection.session.reply_mode;
                    self.answer_error(&mut connection, &format!("ERR {}", error.message()), mode);
                    connection.closing = true;
                }
            }
        }
        self.ahead = Some(ahead);
        input.drain(..at);
        input.reserve(missing);
        connection.input = input;
        self.limit_output(&mut connection);
        if let Some(place) = self.connections.get_mut(key) {
            *place = Some(connection);
        }
        self.queue_flush(key);
    }

    /// Runs commands that were parsed ahead; false if it had to stop before the last. `at` moves behind what was run.
    fn run_steps(
        &mut self,
        key: Key,
        connection: &mut Connection,
        ahead: &Ahead,
        input: &[u8],
        steps: Range<usize>,
        at: &mut usize,
    ) -> bool {
        let mut next = steps.start;
        while let Some(step) = ahead.step(next).filter(|_| next < steps.end && !connection.closing) {
            if next > steps.start && self.must_wait(connection) {
                connection.stalled = true;
                return false;
            }
            let ran = self.run_lane(key, connection, ahead, input, next..steps.end);
            if ran > 0 {
                next += ran;
                *at = ahead.step(next - 1).map_or(*at, |step| step.span.end);
                if next < steps.end && self.is_woken_before(ahead, next) && self.yields(key, connection) {
                    return false;
                }
                continue;
            }
            let mut words = ahead::Words::new();
            ahead.words(next, input, &mut words);
            let spots = self.warm_spots(ahead, step);
            match self.handle(key, connection, Args::new(&words), step.command, &spots) {
                Next::Continue => {
                    (*at, next) = (step.span.end, next + 1);
                    let is_over = || self.is_woken_before(ahead, next) || self.is_turn_over();
                    if next < steps.end && is_over() && self.yields(key, connection) {
                        return false;
                    }
                }
                Next::Wait => {
                    connection.stalled = true;
                    return false;
                }
            }
        }
        true
    }

    /// Whether somebody was woken who has to come before the next step. Who reads a stream takes nothing from it, and may as well read
    /// several entries at once.
    fn is_woken_before(&self, ahead: &Ahead, next: usize) -> bool {
        let name = |step: usize| ahead.step(step).and_then(|step| step.command).map(|command| command.name);
        self.has_woken && (name(next), name(next - 1)) != (Some("xadd"), Some("xadd"))
    }

    /// Whether the next command has to wait for replies of earlier ones.
    fn must_wait(&self, connection: &Connection) -> bool {
        connection.held > 0
            || connection.open_replies() >= OPEN_REPLIES_MAX
            || (connection.in_flight > 0 && connection.in_flight_version != self.way_version())
    }

    pub(super) fn parse_limits(&self, connection: &Connection) -> ParseLimits {
        if connection.session.authenticated {
            ParseLimits { bulk_bytes_max: self.limits.bulk_bytes_max, ..ParseLimits::default() }
        } else {
            ParseLimits::unauthenticated()
        }
    }

    /// Runs one command of a connection, or queues it in its transaction.
    fn handle(
        &mut self,
        key: Key,
        connection: &mut Connection,
        args: Args<'_>,
        command: Option<&'static Command>,
        spots: &[Spot],
    ) -> Next {
        let mode = connection.session.reply_mode;
        self.refresh_user(key, connection);
        if connection.closing {
            return Next::Continue;
        }
        // The first line or a header of an HTTP request that a web page has had somebody's browser send here
        // (`securityWarningCommand`).
        if args.is(0, "post") || args.is(0, "host:") {
            tracing::warn!(
                client = connection.session.addr,
                "an HTTP request on the port for Redis clients: closed"
            );
            connection.killed = true;
            connection.closing = true;
            return Next::Continue;
        }
        let command = match self.admit(connection, args, command) {
            Ok(command) => command,
            Err(mut error) => {
                let ends = args.is(0, "exec") && connection.transaction.is_some();
                if ends && !error.starts_with(texts::EXEC_REFUSED) {
                    error.insert_str(0, texts::EXEC_REFUSED);
                }
                if error.starts_with(texts::EXEC_REFUSED) {
                    // Tokens of a pipelined WATCH that come later would outlive it.
                    if connection.watches_to_come > 0 {
                        return Next::Wait;
                    }
                    transaction::end_transaction(connection);
                } else if let Some(transaction) = &mut connection.transaction {
                    transaction.spoiled = true;
                }
                self.answer_error(connection, &error, mode);
                return Next::Continue;
            }
        };
        if self.paused(command, args, Some((key, connection))) || is_hasty(command, connection) {
            return Next::Wait;
        }
        if connection.transaction.is_some() && !is_immediate(command) {
            return self.queue(connection, command, args, mode);
        }
        self.show_script(&connection.session, connection.session.db, command, args);
        let (started, reads) = (self.now, self.remember_reads(key, connection, command, args));
        let (commands_before, failed) = match command.run {
            Run::Session(run) => (1, self.run_session(key, connection, command, run, args, mode)),
            Run::Connection => match self.run_connection(key, connection, command, args, mode) {
                Some(failed) => (1, failed),
                None => return Next::Wait,
            },
            _ => (1, self.run_routed(key, connection, command, (args, spots), mode)),
        };
        self.await_reads(key, connection, (command, args), reads);
        self.show_command(&connection.session, connection.session.db, command, args);
        self.stat(Counter::Commands, commands_before);
        self.account((key, connection), command, args, started, failed);
        Next::Continue
    }

    /// Finds the command and checks whether this session may run it now.
    fn admit(
        &mut self,
        connection: &mut Connection,
        args: Args<'_>,
        command: Option<&'static Command>,
    ) -> Result<&'static Command, String> {
        let command = match command {
            Some(command) => command,
            None => match commands::find(args) {
                Ok(command) => command,
                Err(FindError::Uneven(name)) if connection.transaction.is_some() => {
                    lookup(name.as_bytes()).expect("it has just been found")
                }
                Err(error) => {
                    if let FindError::Arity(name) | FindError::Uneven(name) = error {
                        let command = lookup(name.as_bytes()).expect("it has just been found");
                        self.shared.stats.of(self.index).rejected(command.index());
                    }
                    return Err(error.to_string());
                }
            },
        };
        connection.session.last_command = command.name;
        let session = &connection.session;
        let refusal = if !session.authenticated && !command.flags.has(Flags::NO_AUTH) {
            Some("NOAUTH Authentication required.".to_owned())
        } else if connection.transaction.is_some() && command.flags.has(Flags::NO_MULTI) {
            Some(texts::NOT_IN_TRANSACTION.to_owned())
        } else if let Err(denial) = check_command(&session.user, command, args) {
            let in_multi = connection.transaction.is_some();
            let context = if in_multi { LogContext::Multi } else { LogContext::Toplevel };
            self.note_denial(connection, &denial, context);
            Some(denial.error(&session.user))
        } else if session.restricted_by_subscription() && !pubsub::allowed_while_subscribed(command) {
            Some(pubsub::refused_while_subscribed(command.name))
        } else if session.monitoring && !monitor::allows(command) {
            Some(monitor::NO_KEYS.to_owned())
        } else if self.shared.is_loading.load(std::sync::atomic::Ordering::Acquire)
            && !command.flags.has(Flags::LOADING)
        {
            Some("LOADING Redis is loading the dataset in memory".to_owned())
        } else if connection.needs_room(command) && self.is_out_of_memory() {
            Some(OUT_OF_MEMORY.to_owned())
        } else if command.flags.has(Flags::ADMIN) && !debug::is_allowed(command, self.limits.debug, session) {
            Some(debug::NOT_ALLOWED.to_owned())
        } else {
            None
        };
        match refusal {
            Some(text) => {
                self.shared.stats.of(self.index).rejected(command.index());
                Err(text)
            }
            None => Ok(command),
        }
    }

    fn answer_error(&mut self, connection: &mut Connection, text: &str, mode: ReplyMode) {
        self.shared.stats.of(self.index).error(text.as_bytes());
        connection.session.end_caching();
        if connection.discards(mode) {
            return;
        }
        let mut bytes = Vec::new();
        Reply::new(&mut bytes, connection.session.version).error(text);
        connection.reply(&bytes);
    }

    /// Whether CLIENT PAUSE holds this command back, or one that EXEC would run on this connection.
    pub(super) fn paused(
        &self,
        command: &Command,
        args: Args<'_>,
        connection: Option<(Key, &Connection)>,
    ) -> bool {
        if !self.shared.is_paused.load(std::sync::atomic::Ordering::Acquire) {
            return false;
        }
        let is_write = |command: &Command, args: Args<'_>| {
            command.flags.has_any(Flags::WRITE.with(Flags::MAY_REPLICATE))
                || (may_write(command) && !self.declares_no_writes(command, args))
        };
        let is_queued_write =
            |queued: &Queued| is_write(queued.command, Args::new(&queued.words.iter().collect::<Vec<_>>()));
        let transaction = connection.and_then(|(_, connection)| connection.transaction.as_ref());
        let queue = transaction.filter(|_| command.name == "exec");
        let writes = is_write(command, args)
            || queue.is_some_and(|transaction| transaction.queue.iter().any(is_queued_write));
        let mut paused = self.shared.paused.lock();
        let Some(paused) = paused.as_mut().filter(|paused| paused.until > self.now) else { return false };
        let holds = (paused.what == Pause::All || writes) && command.name != "client|unpause";
        if holds && let Some((key, _)) = connection {
            paused.clients.insert((u16::try_from(self.index).expect("workers are few"), key));
        }
        holds
    }

    fn queue(
        &mut self,
        connection: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
        mode: ReplyMode,
    ) -> Next {
        let Some(transaction) = &mut connection.transaction else { return Next::Continue };
        let db = transaction.db;
        if command.name == "select" {
            let chosen = args.get(1).and_then(protocol::parse_i64).and_then(|db| u8::try_from(db).ok());
            transaction.db = chosen.filter(|db| *db < stdx::limits::DATABASES).unwrap_or(db);
        }
        let words = Words::copy_of(args.as_slice());
        transaction.bytes += words.len_bytes();
        if let Run::Script(scripted) = command.run
            && scripted.is_by_digest()
        {
            // Whoever runs it is sent the script itself.
            transaction.bytes +=
                self.shared.scripts.lock().get(args.at(1)).map_or(0, |script| script.body().len());
        }
        // As Redis does, which counts them as unread requests.
        connection.closing |= transaction.bytes > self.limits.query_bytes_max;
        transaction.queue.push(Queued { command, db, words });
        connection.session.multi_len = transaction.queue.len();
        if !connection.discards(mode) {
            connection.reply(protocol::reply::QUEUED);
        }
        Next::Continue
    }

    /// Runs a command of the session; true if it answered with an error.
    pub(super) fn run_session(
        &mut self,
        key: Key,
        connection: &mut Connection,
        command: &'static Command,
        run: SessionFn,
        args: Args<'_>,
        mode: ReplyMode,
    ) -> bool {
        if command.name.starts_with("client|") {
            self.refresh_record(connection);
        }
        let mut bytes = Vec::new();
        let target = self.target(Owner::Connection(key), connection.next_slot());
        let mut host = self.host_answering(Some(key), Some((target, connection.session.version)));
        let mut reply = Reply::new(&mut bytes, connection.session.version);
        run(&mut SessionCtx { session: &mut connection.session, host: &mut host }, args, &mut reply);
        let is_late = host.is_late;
        self.after_session(key, connection);
        if command.name == "config|set" {
            // Here at once, elsewhere with the next tick.
            self.refresh_limits();
            self.has_room(Duration::ZERO);
        }
        let failed = bytes.first() == Some(&b'-');
        if failed {
            self.shared.stats.of(self.index).error(&bytes[1..]);
        }
        // Confirmations of subscriptions are messages, not replies.
        let is_message = command.flags.has(Flags::PUBSUB) && command.name.ends_with("subscribe");
        let discard = connection.discards(mode) && !is_message;
        if is_late {
            connection.await_reply(true, discard);
        } else if !discard {
            connection.reply(&bytes);
        }
        failed
    }

    /// Looks at what a session command has changed.
    fn after_session(&mut self, key: Key, connection: &mut Connection) {
        if !connection.session.monitoring {
            self.end_monitoring(key);
        }
        self.follow_tracking(key, connection);
        if !connection.session.in_multi {
            connection.transaction = None;
        }
        if connection.session.watching == 0 {
            connection.watches.clear();
        }
        connection.closing |= connection.session.close_after_reply;
    }

    /// Runs a command that is routed by its keys, partitions or nodes; true if it answered with an error at once.
    fn run_routed(
        &mut self,
        key: Key,
        connection: &mut Connection,
        command: &'static Command,
        (args, spots): (Args<'_>, &[Spot]),
        mode: ReplyMode,
    ) -> bool {
        let (mut out, mark, direct) = Self::room_for_reply(connection);
        let target = self.target(Owner::Connection(key), connection.next_slot());
        // What a script calls is checked where it runs.
        let caller = if matches!(command.run, Run::Script(_)) { self.caller_of(connection) } else { None };
        let words: Vec<&[u8]>;
        let (scope, args) = match &caller {
            None => (Scope::Keys, args),
            Some(caller) => {
                words = args.as_slice().iter().copied().chain(caller.iter()).collect();
                (Scope::Limited, Args::new(&words))
            }
        };
        let session = &connection.session;
        let meta = Meta {
            scope,
            db: session.db,
            version: session.version,
            touch: !session.no_touch,
            partitions: &[],
            spots,
            pass: None,
            deadline: self.deadline(),
        };
        let outcome = match self.answer_in_place(connection, (command, args), &meta, target, &mut out) {
            true => Outcome::Ready,
            false => self.submit(command, args, &meta, target, &mut out),
        };
        self.take_outcome(key, connection, outcome, (out, mark, direct), mode)
    }

    /// Statistics and slow log of a command that has just run.
    fn account(
        &mut self,
        (key, connection): (Key, &mut Connection),
        command: &'static Command,
        args: Args<'_>,
        started: stdx::Mono,
        failed: bool,
    ) {
        // Running a command on partitions has read the clock at its end, for the lease.
        if self.now == started {
            self.now = self.shared.clock.mono();
        }
        let ended = self.now;
        let nanos = ended.0 - started.0;
        // Whoever waits for data, or for a script that goes on aside, has not run yet; see `account_late`.
        let waits = match command.run {
            Run::Blocking(_) => connection.session.blocked,
            Run::Script(_) => self.has_aside(key),
            _ => false,
        };
        if !waits {
            self.shared.stats.of(self.index).ran(command.index(), 1, nanos, u64::from(failed));
        }
        connection.session.last_command = command.name;
        connection.session.last_interaction = ended;
        if command.name != "asking" {
            connection.session.asking = false;
        }
        if self.is_slow(nanos) && !waits {
            self.log_if_slow(connection, command, args, nanos);
        }
        self.sample_command(command, args);
        if matches!(command.run, Run::Session(_) | Run::Connection) && changes_record(command) {
            self.refresh_record(connection);
        }
    }

    /// Runs a call from outside the workers.
    pub(super) fn run_call(&mut self, call: crate::call::Call) {
        let words: Vec<&[u8]> = call.words.iter().collect();
        let args = Args::new(&words);
        let command = match commands::find(args) {
            Ok(command) => command,
            Err(error) => {
                let mut bytes = Vec::new();
                Reply::new(&mut bytes, call.version).error(&error.to_string());
                (call.respond)(bytes);
                return;
            }
        };
        if let Some(user) = &call.user
            && let Err(text) = self.check_call(user, command, args)
        {
            let mut bytes = Vec::new();
            Reply::new(&mut bytes, call.version).error(&text);
            (call.respond)(bytes);
            return;
        }
        let is_limited = call.user.as_ref().is_some_and(|user| !user.is_unrestricted());
        if matches!(command.run, Run::Session(_) | Run::Connection | Run::Container)
            || is_limited && matches!(command.run, Run::Script(_))
        {
            let mut bytes = Vec::new();
            Reply::new(&mut bytes, call.version).error("ERR this command needs a connection of its own");
            (call.respond)(bytes);
            return;
        }
        if self.paused(command, args, None) {
            self.paused_calls.push(call);
            return;
        }
        self.sample_command(command, args);
        let caller = super::Caller { reply: Vec::new(), gates: 0, respond: call.respond };
        let key = self.callers.insert(caller);
        let target = self.target(Owner::Call(key), 0);
        let meta = self.new_meta(call.db, call.version);
        let mut out = Vec::new();
        let started = self.now;
        let outcome = if command.flags.has(Flags::DENYOOM) && self.is_out_of_memory() {
            Reply::new(&mut out, call.version).error(OUT_OF_MEMORY);
            Outcome::Ready
        } else {
            self.submit(command, args, &meta, target, &mut out)
        };
        self.stat(Counter::Commands, 1);
        self.now = self.shared.clock.mono();
        let failed = matches!(outcome, Outcome::Ready) && out.first() == Some(&b'-');
        let nanos = self.now.0 - started.0;
        self.shared.stats.of(self.index).ran(command.index(), 1, nanos, u64::from(failed));
        match outcome {
            Outcome::Ready => self.deliver_to_caller(key, crate::target::Delivery::Bytes(out)),
            Outcome::Gated(gates) => self.deliver_gated(target, out, gates),
            Outcome::Elsewhere | Outcome::Held => {}
        }
    }
}

/// Whether a command has to wait for what its client sent before it.
fn is_hasty(command: &Command, connection: &Connection) -> bool {
    match command.run {
        // Users and functions are changed everywhere at once: what was sent elsewhere before has to have found the old ones.
        Run::Agree(_) => connection.in_flight > 0 && connection.transaction.is_none(),
        // Tokens of a pipelined WATCH that come later would outlive it.
        _ => command.name == "reset" && connection.watches_to_come > 0,
    }
}

/// Commands that run at once even between MULTI and EXEC.
fn is_immediate(command: &Command) -> bool {
    matches!(command.name, "multi" | "exec" | "discard" | "watch" | "quit" | "reset")
}
