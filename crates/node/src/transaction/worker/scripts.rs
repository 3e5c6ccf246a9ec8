//! Scripts in transactions. A worker cannot wait for another node inside Lua, so such a script has its own
//! stack and is suspended, for a call's results and between time slices, while other clients are served.

use super::execution::resume_timed;
use super::observation::count_call;
use super::run_ahead::{HeldCall, Output, run_ahead};
use super::scan_pages::{self, Page, ScanPages};
use crate::base::{Owner, ReplyTo, SlabId};
use crate::execute::script::{Called, Checkpoint, Question, Sources, Start, Step, Verdict, prepare};
use crate::execute::{INLINE_MAX, NodeHost, Rules, Suspended};
use crate::transaction::Operation;
use crate::transaction::locks::Mode;
use crate::transaction::plan::{Answer, Next};
use crate::transaction::publication::needs_transaction;
use crate::transaction::round::Slot;
use crate::transaction::speculation::Need;
use crate::transaction::worker::early_locks::{EarlyLocks, script_time_us};
use crate::transaction::worker::execution::{Context, Pause, planner};
use crate::transaction::worker::group::Attempt;
use crate::transaction::worker::member::{Member, Statement};
use crate::transaction::worker::{TransactionRunner, Transactions};
use crate::wire::Scope;
use crate::worker::env::Env;
use commands::{Args, Command, Flags, Properties, Run, Shortcut};
use protocol::Reply;
use scripting::Usage;
use std::time::Duration;
use stdx::hash::hash64;
use stdx::{Mono, planted};

/// Longest run time of a transaction's scripts, excluding waits for other nodes; then they are rolled back.
const RUN_MAX: Duration = Duration::from_secs(60);
/// A time slice is half as long as the last turn, within these bounds: a script delays other clients in
/// proportion to their usual wait, and makes progress however busy the worker is.
const SLICE_MIN: Duration = Duration::from_micros(8);
const SLICE_MAX: Duration = Duration::from_millis(1);
/// The instructions between two ticks take about as long as so many operations.
const OPERATIONS_PER_TICK: u64 = 64;
/// Redis's error for a script that is killed while it calls a command.
pub(super) const KILLED: &[u8] = b"-ERR Script killed by user with SCRIPT KILL...\r\n";

/// A script of a transaction, with the call at which it has stopped.
pub(crate) struct Script {
    pub(super) suspended: Suspended,
    /// A call that waits for a round, and how far it has come.
    waiting: Option<(Call, Next)>,
    /// What is answered after the next round.
    postponed: Option<Question>,
    pages: Option<Box<ScanPages>>,
}

/// A call that has begun.
struct Call {
    command: &'static Command,
    called: Box<Called>,
    first_slot: Slot,
    first_mark: usize,
    /// It is a SCAN that has run with a larger COUNT.
    reads_ahead: bool,
}

impl TransactionRunner<'_> {
    fn begin_script(
        &mut self,
        statement: &Statement,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<Suspended, String> {
        let Run::Script(scripted) = statement.command.run else { unreachable!("it was looked at") };
        let argv = statement.arguments();
        let libraries =
            statement.libraries.clone().unwrap_or_else(|| self.env.shared.libraries.of(self.env.index));
        let scripts = statement.script.as_deref().map_or(&[][..], std::slice::from_ref);
        let sources =
            Sources { shared: &self.env.shared, worker: self.env.index, libraries: &libraries, scripts };
        let prepared = prepare(sources, scripted, Args::new(&argv), context.is_full)?;
        // It may change the local variables of its library.
        attempt.held.has_other_effects = prepared.code.is_function();
        attempt.rounds.needs_room |= prepared.code.declares_writes() && !prepared.code.allows_full();
        let rules = Rules::new(
            &prepared,
            statement.caller.as_ref().map(|caller| self.scripts.read_caller(self.env, caller)),
            context.is_full,
        );
        let random_state = attempt.rounds.speculation.is_some().then(|| {
            hash64(self.env.node.hash_seed() ^ u64::from(context.operation.member), &attempt.id.to_bytes())
        });
        let checkpoint = match attempt.rounds.speculation {
            None => Checkpoint::None,
            Some(_) if attempt.held.is_tainted => Checkpoint::Kept,
            Some(_) => Checkpoint::New,
        };
        // It runs in the interpreter that was put back last.
        attempt
            .held
            .interpreter
            .take()
            .into_iter()
            .for_each(|it| self.transactions.interpreters.put_back(it));
        let begun = Suspended::new(
            prepared,
            libraries,
            rules,
            Start { db: statement.db, version: context.operation.version, random_state, checkpoint },
            self.env.view(),
            &mut self.transactions.interpreters,
        );
        begun.map_err(|error| format!("ERR no memory for the script's stack: {error}"))
    }

    /// Starts or resumes a script, until it ends or has to wait.
    pub(super) fn run_suspended(
        &mut self,
        statement: &Statement,
        place: &mut Option<Box<Script>>,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<Answer, Pause> {
        let mut script = match place.take() {
            Some(script) => script,
            // By itself, it would depend on the memory of its primary, and a missing script would be fetched.
            None if context.is_pipelined && context.is_full => return Err(Pause::Failed(Vec::new())),
            None => match self.begin_script(statement, attempt, context) {
                Ok(suspended) => Box::new(Script { suspended, waiting: None, postponed: None, pages: None }),
                Err(_) if context.is_pipelined => return Err(Pause::Failed(Vec::new())),
                Err(text) => {
                    let mut bytes = Vec::new();
                    Reply::new(&mut bytes, context.operation.version).error(&text);
                    return Ok(Answer::Known(bytes));
                }
            },
        };
        let began = self.env.now;
        let ran = self.run_slice(&mut script, statement, attempt, context);
        self.env.now = self.env.node.clock.mono();
        script.suspended.nanos += self.env.now.0 - began.0;
        attempt.script_time += self.env.now.since(began).max(Duration::from_nanos(1));
        match ran {
            Ok(reply) if script.suspended.verdict == Verdict::Continue => {
                attempt.rounds.timers.add_own(script.suspended.nanos);
                self.transactions.abandon_script(self.env, script.suspended);
                if attempt.held.is_tainted {
                    attempt.held.interpreter = self.transactions.interpreters.reserve_last();
                }
                Ok(Answer::Known(reply))
            }
            Ok(reply) => {
                self.transactions.discard_run(self.env, Some(script), &mut attempt.held);
                Err(Pause::Failed(reply))
            }
            Err(pause) => {
                *place = Some(script);
                Err(pause)
            }
        }
    }

    /// Gives the script's reply once it has ended.
    fn run_slice(
        &mut self,
        script: &mut Script,
        statement: &Statement,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<Vec<u8>, Pause> {
        let began = self.env.now;
        if let Some(question) = script.postponed.take() {
            self.answer(script, question, attempt, context)?;
        } else if let Some((call, next)) = script.waiting.take() {
            self.resume_call(script, call, next, attempt, context)?;
        }
        loop {
            if attempt.rounds.is_due() || attempt.held.is_full() {
                return Err(Pause::Round);
            }
            let suspended = &mut script.suspended;
            attempt.held.is_tainted |= suspended.is_function() && attempt.rounds.has_assumptions();
            let question = match suspended.resume(&mut self.transactions.interpreters) {
                Step::Ended(reply) => {
                    suspended.last_error.end(&mut self.queues.calls, &reply);
                    return Ok(reply);
                }
                Step::Asks(question) => question,
            };
            self.env.now = self.env.node.clock.mono();
            let is_tick = matches!(question, Question::Tick);
            let script_time = attempt.script_time + self.env.now.since(began);
            if is_tick || self.env.now.since(suspended.began_at) > INLINE_MAX {
                self.judge(suspended, statement, is_tick && script_time > RUN_MAX, context);
            }
            if matches!(question, Question::Call(_)) && suspended.verdict == Verdict::Kill {
                return Ok(KILLED.to_vec());
            }
            self.answer(script, question, attempt, context)?;
            // Requests that only share a transaction are not long because they are many.
            let before = if context.is_shared { attempt.before_member.script_time } else { Duration::ZERO };
            if is_tick
                && !attempt.has_named_locks
                && self.env.routing.orders_time()
                && script_time > before + INLINE_MAX
            {
                attempt.early_locks = Some(EarlyLocks::LongScript);
                return Err(Pause::Round);
            }
            if self.env.now >= context.until {
                return Err(Pause::Yield);
            }
        }
    }

    fn answer(
        &mut self,
        script: &mut Script,
        question: Question,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<(), Pause> {
        match question {
            Question::Call(called) => return self.begin_call(script, called, attempt, context),
            // A wrong guess may have led it into an endless loop.
            Question::Tick => {
                attempt.rounds.speculation.iter_mut().for_each(|it| it.work(OPERATIONS_PER_TICK));
            }
            Question::Log(level, text) => {
                let is_assumed = attempt.rounds.has_assumptions();
                attempt.held.output(self.env, self.queues, Output::Line(level, text), is_assumed);
            }
            Question::NoRollBack if planted("guess-for-a-library-that-cannot-be-saved") => {}
            Question::NoRollBack => {
                if attempt.rounds.speculation.as_mut().is_some_and(|it| !it.end_runs()) {
                    script.postponed = Some(question);
                    return Err(Pause::Round);
                }
            }
        }
        script.suspended.answer_tick();
        Ok(())
    }

    /// Decides whether a script that has run for a while may go on.
    fn judge(&self, script: &mut Suspended, statement: &Statement, is_overdue: bool, context: Context) {
        // A long script soon starts again by itself, which would forget a kill.
        let is_alone = !context.is_shared && !context.is_pipelined;
        let running = &self.env.shared.running_scripts[self.env.index];
        if script.verdict != Verdict::Continue {
            return;
        }
        if is_alone && script.show(running, &statement.arguments()) || self.is_killed(context.reply_to) {
            script.verdict = Verdict::Kill;
        } else if is_overdue {
            script.verdict = Verdict::TimeOut;
        }
    }

    fn begin_call(
        &mut self,
        script: &mut Script,
        called: Box<Called>,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<(), Pause> {
        let Suspended { rules, db, last_error, .. } = &mut script.suspended;
        let argv = called.argv.slices();
        let args = Args::new(&argv);
        let mut refused = Vec::new();
        let found = rules.find(self.env.view(), *db, args, &mut refused);
        for refused in refused {
            let is_assumed = attempt.rounds.has_assumptions();
            attempt.held.output(self.env, self.queues, Output::Denial(context.reply_to, refused), is_assumed);
        }
        let command = match found {
            Ok(command) => command,
            Err(text) => {
                let mut bytes = Vec::new();
                Reply::new(&mut bytes, called.version).error(&text);
                self.queues.calls.count_refusal(args);
                last_error.note(&mut self.queues.calls, &bytes);
                script.suspended.answer(bytes);
                return Ok(());
            }
        };
        if let Some(caller) = &rules.caller
            && let Some(reduced) = commands::acl::without_token(&caller.user, *db, command, args)
        {
            let called = Box::new(Called { argv: crate::base::Argv::copy_of(&reduced), ..*called });
            return self.begin_call(script, called, attempt, context);
        }
        drop(argv);
        let Some(script_time_us) = self.may_begin(command, attempt, context) else {
            script.postponed = Some(Question::Call(called));
            return Err(Pause::Round);
        };
        self.run_call(script, command, called, script_time_us, attempt, context)
    }

    /// `None` if a round has to come before a call of this command; otherwise its `TIME`, if it asks for that.
    fn may_begin(
        &mut self,
        command: &Command,
        attempt: &mut Attempt,
        context: Context,
    ) -> Option<Option<u64>> {
        let is_everywhere = command.run.is_everywhere();
        // Another run would show MONITOR the calls again. It would also draw another RANDOMKEY, and so favour the
        // keys that lead to no further run.
        let is_final =
            self.queues.calls.is_full() || is_everywhere && command.has(Properties::DRAWS_AT_RANDOM);
        if is_final && attempt.rounds.speculation.as_mut().is_some_and(|it| !it.end_runs()) {
            return None;
        }
        if self.queues.calls.is_full() {
            self.peers.report_calls(self.env, self.queues, context.reply_to);
        }
        // A wrong guess must not lock all keys, or flush them.
        if is_everywhere {
            let is_new = attempt.all_keys_mode < Some(Mode::of(command));
            (!is_new || !attempt.rounds.has_open_guess()).then_some(())?;
            attempt.all_keys_mode = attempt.all_keys_mode.max(Some(Mode::of(command)));
        }
        if !command.has(Properties::READS_CLOCK) {
            return Some(None);
        }
        let time_us = script_time_us(self.env, attempt, context.operation.member);
        if time_us.is_none() {
            attempt.early_locks = Some(EarlyLocks::Time);
        }
        time_us.map(Some)
    }

    /// Begins a call that the script may make.
    fn run_call(
        &mut self,
        script: &mut Script,
        command: &'static Command,
        called: Box<Called>,
        script_time_us: Option<u64>,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<(), Pause> {
        let context = context_of_call(context, &script.suspended, command, &called);
        let Suspended { rules, db, .. } = &mut script.suspended;
        let argv = called.argv.slices();
        let args = Args::new(&argv);
        attempt.rounds.needs_room |= rules.needs_room(command) && !context.is_full;
        self.notifier().remember_call(context.reply_to, command, args);
        rules.has_written |= command.flags.has(Flags::WRITE);
        self.queues.calls.show(self.env.wall, *db, command, args);

        let rounds = &mut attempt.rounds;
        let (first_slot, first_mark) = (rounds.next_slot(), rounds.begin_command(called.site));
        let page = scan_pages::begin_call(&mut script.pages, self.env, *db, command, args, called.version);
        let reads_ahead = matches!(page, Page::Larger(_));
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, called.version);
        let (mark, next) = match page {
            Page::Known(page) => {
                drop(argv);
                self.count(
                    script,
                    Call { command, called, first_slot, first_mark, reads_ahead },
                    &page,
                    attempt,
                );
                script.suspended.answer(page);
                return Ok(());
            }
            Page::Larger(larger) => {
                (first_mark, planner(self.env, rounds, command, Args::new(&larger.slices()), context).begin())
            }
            Page::Plain if !command.run.is_keyed() => {
                attempt.held.has_other_effects = true;
                let outgoing = &mut self.queues.outgoing.messages;
                let host = NodeHost::new(&self.env.shared, context.reply_to.worker, outgoing, self.env.now);
                let host = &mut NodeHost { script_time_us, ..host };
                rules.ask_node(host, db, &mut attempt.published, command, args, &mut reply);
                (first_mark, Next::Done(Answer::Known(bytes)))
            }
            Page::Plain if command.shortcut_for(args.len()) == Shortcut::Set => {
                planner(self.env, rounds, command, args, context).write_blindly();
                reply.ok();
                (first_mark, Next::Done(Answer::Known(bytes)))
            }
            Page::Plain => {
                let planner = &mut planner(self.env, rounds, command, args, context);
                let next = planner.begin();
                run_ahead(self.env, planner, first_mark, next)
            }
        };
        drop(argv);
        self.take_next(
            script,
            Call { command, called, first_slot, first_mark, reads_ahead },
            mark,
            next,
            attempt,
        )
    }

    /// Continues a call whose round has finished.
    fn resume_call(
        &mut self,
        script: &mut Script,
        call: Call,
        next: Next,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<(), Pause> {
        let (rounds, version) = (&mut attempt.rounds, call.called.version);
        let (mark, next) = match next {
            Next::Done(answer) => (rounds.mark(), Next::Done(Answer::Known(answer.resolve(rounds, version)))),
            Next::Wait(plan) => {
                let (argv, mark) = (call.called.argv.slices(), rounds.mark());
                let context = context_of_call(context, &script.suspended, call.command, &call.called);
                let planner = &mut planner(self.env, rounds, call.command, Args::new(&argv), context);
                let next = resume_timed(self.env, planner, plan);
                run_ahead(self.env, planner, mark, next)
            }
        };
        self.take_next(script, call, mark, next, attempt)
    }

    /// Answers a call if its reply is known or can be assumed. `mark` stands for its last operations.
    fn take_next(
        &mut self,
        script: &mut Script,
        call: Call,
        mark: usize,
        next: Next,
        attempt: &mut Attempt,
    ) -> Result<(), Pause> {
        let (rounds, version) = (&mut attempt.rounds, call.called.version);
        let is_scan = matches!(call.command.run, Run::Scan);
        let need = match (call.called.site.usage, &next) {
            (Usage::Discarded, _) if !is_scan => Need::Success,
            // Other answers are computed from several results.
            (Usage::Compared { only_with: Some(number), .. }, Next::Done(Answer::Result(_))) => {
                Need::Equality(number)
            }
            _ => Need::Result,
        };
        let reply = match next {
            Next::Done(Answer::Known(reply)) => reply,
            Next::Done(answer) if let Some(assumed) = rounds.assume(mark, need) => match assumed {
                Need::Success => protocol::reply::OK.to_vec(),
                Need::Equality(_) | Need::Result => answer.resolve(rounds, version),
            },
            next => {
                script.waiting = Some((call, next));
                return Err(Pause::Round);
            }
        };
        rounds.free_from(call.first_slot);
        let reply = match script.pages.as_mut().filter(|_| is_scan) {
            Some(pages) => pages.end_call(self.env, reply, version, call.reads_ahead),
            None => reply,
        };
        self.count(script, call, &reply, attempt);
        script.suspended.answer(reply);
        Ok(())
    }

    /// Counts a call, or holds it until its operations have run.
    fn count(&mut self, script: &mut Script, call: Call, reply: &[u8], attempt: &mut Attempt) {
        let (Call { command, called, first_mark, .. }, rounds) = (call, &mut attempt.rounds);
        script.suspended.last_error.note(&mut self.queues.calls, reply);
        let marks = first_mark..rounds.mark();
        let spent = match &rounds.speculation {
            Some(speculation) => speculation.spent(marks.clone()),
            None => {
                // The time of blind writes goes to the next call that waits for its result.
                let spent = rounds.timers.take(rounds.timers.current);
                script.suspended.nanos += spent.nanos;
                Some(spent)
            }
        };
        match spent {
            Some(spent) => count_call(self.env, &mut self.queues.calls, command, &called.argv, spent, reply),
            None => {
                let member = u16::try_from(attempt.at).expect("a group is small");
                attempt.held.calls.push(HeldCall {
                    member,
                    command,
                    called,
                    marks,
                    has_failed: reply.starts_with(b"-"),
                });
            }
        }
    }

    /// Whether `reply_to`'s client was killed. One that only disconnected stays until its commands have run.
    pub(crate) fn is_killed(&self, reply_to: ReplyTo) -> bool {
        match self.fan_outs.root(reply_to) {
            ReplyTo { owner: Owner::Connection(key), .. } => !self.clients.is_open(key),
            ReplyTo { owner: Owner::Link(key), slot, .. } => {
                self.peers.link(key).is_some_and(|link| link.waiting.is_cancelled(slot))
            }
            _ => false,
        }
    }

    /// Lets a script that has yielded run on.
    pub(crate) fn give_time_slice(&mut self, key: SlabId, last_turn_began: Mono) {
        // One of many short scripts. Outside a transaction those would not yield at all.
        let is_short = self.transactions.group(key).is_some_and(|group| match group.script() {
            Some(script) => Duration::from_nanos(script.nanos) < SLICE_MAX,
            None => group.members.len() > 1 && group.attempt.rounds.commands_in_parts == 0,
        });
        let share = self.env.now.since(last_turn_began) / 2;
        let slice = if is_short { SLICE_MAX } else { share.clamp(SLICE_MIN, SLICE_MAX) };
        self.resume(key, self.env.now + slice);
    }
}

impl Transactions {
    /// Ends a script, however far it has come.
    pub(super) fn abandon_script(&mut self, env: &Env, script: Suspended) {
        self.script_ended_at = env.now;
        script.end(&env.shared.running_scripts[env.index], &mut self.interpreters);
    }

    /// The transaction whose script gets the next time slice.
    pub(crate) fn next_yielded(&mut self) -> Option<SlabId> {
        self.yielded.pop_front()
    }
}

/// Records whether a script needed a transaction, so its next run can skip a futile one-step attempt.
pub(super) fn note_script_outcome(env: &Env, member: &Member, attempt: &Attempt, was_prepared: bool) {
    if let ([statement], false) =
        (&member.statements[..], member.scope == Scope::Multi || member.pipelined.is_some())
        && let Some(arg) = statement.argv.iter().nth(1).filter(|_| statement.is_script())
    {
        let is_remote = attempt.rounds.participants.iter().any(|it| it.node != env.routing.me);
        // Any message makes it prepare, also one that nobody hears.
        let needed_prepare = was_prepared
            && (attempt.published.is_empty()
                || attempt.rounds.partitions().nth(1).is_some()
                || needs_transaction(&env.shared, &env.routing, &attempt.published));
        let was_needed = needed_prepare || is_remote || attempt.script_time > INLINE_MAX;
        env.shared.scripts.of(env.index).note_transactional(arg, was_needed);
    }
}

fn context_of_call(context: Context, script: &Suspended, command: &Command, called: &Called) -> Context {
    // Only SORT depends on it.
    let is_in_script = command.derives_keys();
    let operation = Operation { db: script.db, is_in_script, version: called.version, ..context.operation };
    Context { operation, scope: Scope::Keys, ..context }
}
