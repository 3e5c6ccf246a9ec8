//! Scripts in transactions. A worker cannot wait for another node inside Lua, so such a script has its own
//! stack and is suspended, for a call's results and between time slices, while other clients are served.

use super::execution::resume_timed;
use super::observation::count_call;
use crate::base::{Owner, ReplyTo, SlabId};
use crate::execute::script::{Called, Question, Start, Step, Verdict, prepare};
use crate::execute::{INLINE_MAX, NodeHost, Rules, Suspended};
use crate::observation::wire::calls::Calls;
use crate::transaction::Operation;
use crate::transaction::plan::{Answer, Next};
use crate::transaction::publication::needs_transaction;
use crate::transaction::worker::early_locks::{EarlyLocks, script_time_us};
use crate::transaction::worker::execution::{Context, Pause, planner};
use crate::transaction::worker::group::Attempt;
use crate::transaction::worker::guesses::Call;
use crate::transaction::worker::member::{Member, Statement};
use crate::transaction::worker::run_ahead::{Way, choose_way};
use crate::transaction::worker::{TransactionRunner, Transactions};
use crate::wire::Scope;
use crate::worker::env::Env;
use commands::{Args, Command, Flags, Properties, Run, Shortcut};
use protocol::Reply;
use std::time::Duration;
use stdx::Mono;
use stdx::hash::hash64;

/// Longest run time of a transaction's scripts, excluding waits for other nodes; then they are rolled back.
const RUN_MAX: Duration = Duration::from_secs(60);
/// A time slice is half as long as the last turn, within these bounds: a script delays other clients in
/// proportion to their usual wait, and makes progress however busy the worker is.
const SLICE_MIN: Duration = Duration::from_micros(8);
const SLICE_MAX: Duration = Duration::from_millis(1);
/// Operations whose results a script does not need are sent once they exceed this many bytes.
const BLIND_BYTES_MAX: usize = 64 * 1024;
/// How long a script computes before its guesses are checked: about a million instructions.
const TICKS_ON_A_GUESS_MAX: u32 = 10;
/// Redis's error for a script that is killed while it calls a command.
const KILLED: &[u8] = b"-ERR Script killed by user with SCRIPT KILL...\r\n";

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
        let prepared = prepare(
            &self.env.shared,
            self.env.index,
            &libraries,
            scripted,
            Args::new(&argv),
            context.is_full,
        )?;
        attempt.rounds.needs_room |= prepared.code.declares_writes() && !prepared.code.allows_full();
        let rules = Rules::new(
            &prepared,
            statement.caller.as_ref().map(|caller| self.scripts.read_caller(self.env, caller)),
            context.is_full,
        );
        let random_state = attempt.guesses.may_repeat().then(|| {
            hash64(self.env.node.hash_seed() ^ u64::from(context.operation.member), &attempt.id.to_bytes())
        });
        let begun = Suspended::new(
            prepared,
            libraries,
            rules,
            Start { db: statement.db, version: context.operation.version, random_state },
            self.env.view(),
            &mut self.transactions.interpreters,
        );
        begun.map_err(|error| format!("ERR no memory for the script's stack: {error}"))
    }

    /// Starts or resumes a script, until it ends or has to wait.
    pub(super) fn run_suspended(
        &mut self,
        statement: &Statement,
        place: &mut Option<Box<Suspended>>,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<Answer, Pause> {
        let mut script = match place.take() {
            Some(script) => script,
            // By itself, it would depend on the memory of its primary, and a missing script would be fetched.
            None if context.is_pipelined && context.is_full => return Err(Pause::Failed(Vec::new())),
            None => match self.begin_script(statement, attempt, context) {
                Ok(script) => Box::new(script),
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
        if self.queues.calls.is_full() {
            self.peers.report_calls(self.env, self.queues, context.reply_to);
        }
        self.env.now = self.env.node.clock.mono();
        script.nanos += self.env.now.0 - began.0;
        attempt.script_time += self.env.now.since(began).max(Duration::from_nanos(1));
        match ran {
            Ok(reply) if script.verdict == Verdict::Continue => {
                attempt.rounds.timers.add_own(script.nanos);
                self.transactions.abandon_script(self.env, *script);
                Ok(Answer::Known(reply))
            }
            ran => {
                *place = Some(script);
                Err(ran.map_or_else(|pause| pause, Pause::Failed))
            }
        }
    }

    /// Gives the script's reply once it has ended.
    fn run_slice(
        &mut self,
        script: &mut Suspended,
        statement: &Statement,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<Vec<u8>, Pause> {
        let began = self.env.now;
        if let Some(called) = script.postponed.take() {
            self.begin_call(script, called, attempt, context)?;
        }
        loop {
            go_on_with_call(self.env, &mut self.queues.calls, script, attempt, context)?;
            let question = match script.resume(&mut self.transactions.interpreters) {
                Step::Ended(reply) => {
                    script.last_error.end(&mut self.queues.calls, &reply);
                    return Ok(reply);
                }
                Step::Asks(question) => question,
            };
            self.env.now = self.env.node.clock.mono();
            let is_tick = matches!(question, Question::Tick);
            if script.verdict == Verdict::Continue
                && (is_tick || self.env.now.since(script.began_at) > INLINE_MAX)
            {
                // A long script soon starts again by itself, which would forget a kill.
                let is_alone = !context.is_shared && !context.is_pipelined;
                if is_alone
                    && script.show(&self.env.shared.running_scripts[self.env.index], &statement.arguments())
                    || self.is_killed(context.reply_to)
                {
                    script.verdict = Verdict::Kill;
                } else if is_tick && attempt.script_time + self.env.now.since(began) > RUN_MAX {
                    script.verdict = Verdict::TimeOut;
                }
            }
            match question {
                Question::Tick => script.answer_tick(),
                Question::Call(_) if script.verdict == Verdict::Kill => return Ok(KILLED.to_vec()),
                Question::Call(called) => self.begin_call(script, called, attempt, context)?,
            }
            if is_tick
                && !attempt.has_named_locks
                && self.env.routing.orders_time()
                && attempt.script_time + self.env.now.since(began) > INLINE_MAX
            {
                attempt.early_locks = Some(EarlyLocks::LongScript);
                return Err(Pause::Round);
            }
            // A wrong guess may have led it into an endless loop.
            script.ticks_since_guess += u32::from(is_tick);
            if is_tick && attempt.guesses.has_open() && script.ticks_since_guess > TICKS_ON_A_GUESS_MAX {
                return Err(Pause::Round);
            }
            if self.env.now >= context.until {
                return Err(Pause::Yield);
            }
        }
    }

    fn begin_call(
        &mut self,
        script: &mut Suspended,
        called: Called,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<(), Pause> {
        let argv = called.argv.slices();
        let args = Args::new(&argv);
        let mut bytes = Vec::new();
        let mut refused = Vec::new();
        let mut reply = Reply::new(&mut bytes, called.version);
        let found = script.rules.find(self.env.view(), script.db, args, &mut refused);
        if !refused.is_empty() && attempt.guesses.has_open() {
            // The ACL log cannot be undone.
            drop(argv);
            script.postponed = Some(called);
            return Err(Pause::Round);
        }
        refused.into_iter().for_each(|refused| self.queues.note_denial(self.env, context.reply_to, refused));
        let command = match found {
            Ok(command) => command,
            Err(text) => {
                reply.error(&text);
                self.queues.calls.count_refusal(args);
                script.last_error.note(&mut self.queues.calls, &bytes);
                script.answer(bytes);
                return Ok(());
            }
        };
        if let Some(caller) = &script.rules.caller
            && let Some(reduced) = commands::acl::without_token(&caller.user, script.db, command, args)
        {
            let called = Called { argv: crate::base::Argv::copy_of(&reduced), version: called.version };
            return self.begin_call(script, called, attempt, context);
        }
        drop(argv);
        self.run_call(script, command, called, attempt, context)
    }

    /// Begins a call that the script may make.
    fn run_call(
        &mut self,
        script: &mut Suspended,
        command: &'static Command,
        called: Called,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<(), Pause> {
        let argv = called.argv.slices();
        let args = Args::new(&argv);
        let way = choose_way(self.env, attempt, script.db, command, args);
        if way == Way::Postponed {
            drop(argv);
            script.postponed = Some(called);
            return Err(Pause::Round);
        }
        let reads_clock = command.has(Properties::READS_CLOCK);
        let script_time_us =
            reads_clock.then(|| script_time_us(self.env, attempt, context.operation.member)).flatten();
        if reads_clock && script_time_us.is_none() {
            drop(argv);
            (script.postponed, attempt.early_locks) = (Some(called), Some(EarlyLocks::Time));
            return Err(Pause::Round);
        }
        attempt.rounds.needs_room |= script.rules.needs_room(command) && !context.is_full;
        self.notifier().remember_call(context.reply_to, command, args);
        script.rules.has_written |= command.flags.has(Flags::WRITE);
        self.queues.calls.show(self.env.wall, script.db, command, args);

        let first_slot = attempt.rounds.next_slot();
        let context = context_of_call(context, script, command, &called);
        if way != Way::Awaited {
            drop(argv);
            let call = Call { member: context.operation.member, db: script.db, command, called };
            return match way {
                Way::Guessed => self.guess_reply(script, call, attempt, context),
                Way::Queued => {
                    let guess = attempt.guesses.queue(call, context, &mut attempt.rounds);
                    self.answer_by_guess(script, guess, attempt)
                }
                _ => self.replay_call(script, &call, attempt),
            };
        }
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, called.version);
        let next = if !command.run.is_keyed() {
            let outgoing = &mut self.queues.outgoing.messages;
            let host = NodeHost::new(&self.env.shared, context.reply_to.worker, outgoing, self.env.now);
            let host = &mut NodeHost { script_time_us, ..host };
            script.rules.ask_node(host, &mut script.db, &mut attempt.published, command, args, &mut reply);
            Next::Done(Answer::Known(bytes))
        } else if command.shortcut_for(args.len()) == Shortcut::Set {
            planner(self.env, &mut attempt.rounds, command, args, context).write_blindly();
            reply.ok();
            Next::Done(Answer::Known(bytes))
        } else {
            planner(self.env, &mut attempt.rounds, command, args, context).begin()
        };
        drop(argv);
        take_next(self.env, &mut self.queues.calls, script, attempt, (command, called, first_slot), next)
    }

    /// Adds a call to the next round, and answers it with a guess. It is counted when its true reply comes.
    fn guess_reply(
        &mut self,
        script: &mut Suspended,
        call: Call,
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<(), Pause> {
        let rounds = &mut attempt.rounds;
        let timer = rounds.timers.open(1);
        let of_script = std::mem::replace(&mut rounds.timers.current, timer);
        let argv = call.called.argv.slices();
        let Next::Done(answer) = planner(self.env, rounds, call.command, Args::new(&argv), context).begin()
        else {
            unreachable!("only calls of one round are guessed")
        };
        drop(argv);
        rounds.timers.current = of_script;
        if matches!(answer, Answer::Known(_)) {
            let known = (call.command, call.called, rounds.next_slot());
            return take_next(self.env, &mut self.queues.calls, script, attempt, known, Next::Done(answer));
        }
        let guess = attempt.guesses.guess(call, answer, timer, rounds);
        self.answer_by_guess(script, guess, attempt)
    }

    fn answer_by_guess(
        &mut self,
        script: &mut Suspended,
        reply: Vec<u8>,
        attempt: &Attempt,
    ) -> Result<(), Pause> {
        script.ticks_since_guess = 0;
        script.last_error.note(&mut self.queues.calls, &reply);
        script.answer(reply);
        if attempt.guesses.is_full() { Err(Pause::Round) } else { Ok(()) }
    }

    /// Answers a call that the participants have run already. Stops the script if they have run another.
    fn replay_call(
        &mut self,
        script: &mut Suspended,
        call: &Call,
        attempt: &mut Attempt,
    ) -> Result<(), Pause> {
        let logged = attempt.guesses.replay(call).ok_or(Pause::Round)?;
        count_call(
            self.env,
            &mut self.queues.calls,
            call.command,
            &call.called.argv,
            logged.spent,
            &logged.reply,
        );
        script.last_error.note(&mut self.queues.calls, &logged.reply);
        script.answer(logged.reply.clone());
        Ok(())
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
        let slice = (self.env.now.since(last_turn_began) / 2).clamp(SLICE_MIN, SLICE_MAX);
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

/// Continues a call whose round has finished.
fn go_on_with_call(
    env: &Env,
    calls: &mut Calls,
    script: &mut Suspended,
    attempt: &mut Attempt,
    context: Context,
) -> Result<(), Pause> {
    let Some((call, next)) = script.call.take() else { return Ok(()) };
    let next = match next {
        Next::Done(answer) => Next::Done(Answer::Known(answer.resolve(&mut attempt.rounds, call.1.version))),
        Next::Wait(plan) => {
            let argv = call.1.argv.slices();
            let context = context_of_call(context, script, call.0, &call.1);
            resume_timed(env, &mut planner(env, &mut attempt.rounds, call.0, Args::new(&argv), context), plan)
        }
    };
    take_next(env, calls, script, attempt, call, next)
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

/// Answers a call if its reply is known.
fn take_next(
    env: &Env,
    calls: &mut Calls,
    script: &mut Suspended,
    attempt: &mut Attempt,
    call: (&'static Command, Called, usize),
    next: Next,
) -> Result<(), Pause> {
    let Next::Done(Answer::Known(reply)) = next else {
        script.call = Some((call, next));
        return Err(Pause::Round);
    };
    attempt.rounds.free_from(call.2);
    // The time of blind writes goes to the next call that waits for its result.
    let spent = attempt.rounds.timers.take(attempt.rounds.timers.current);
    script.nanos += spent.nanos;
    count_call(env, calls, call.0, &call.1.argv, spent, &reply);
    script.last_error.note(calls, &reply);
    if call.0.run.is_keyed() {
        let member = u16::try_from(attempt.at).expect("a group is small");
        attempt.guesses.record(
            Call { member, db: script.db, command: call.0, called: call.1 },
            &reply,
            spent,
        );
    }
    script.answer(reply);
    if attempt.rounds.queued_bytes() > BLIND_BYTES_MAX { Err(Pause::Round) } else { Ok(()) }
}
