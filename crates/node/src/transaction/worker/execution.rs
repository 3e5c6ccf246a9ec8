//! A coordinator turns the requests of a transaction into operations, as far as it can without results.

use crate::base::{OUT_OF_MEMORY, ReplyTo};
use crate::transaction::locks::Mode;
use crate::transaction::message::{Action, Refused};
use crate::transaction::plan::Next;
use crate::transaction::plan::Plan;
use crate::transaction::worker::TransactionRunner;
use crate::transaction::worker::early_locks::{EarlyLocks, lock_early};
use crate::transaction::worker::group::{Attempt, Effort, Group};
use crate::transaction::worker::keyless::{lock_named_keys, plan_without_keys};
use crate::transaction::worker::member::{Member, Statement};
use crate::transaction::worker::patience;
use crate::transaction::worker::run_ahead::run_ahead;
use crate::transaction::{Operation, Planner, Rounds, encode_token};
use crate::wire::Scope;
use crate::worker::env::Env;
use commands::transaction::EXEC_REFUSED;
use commands::{Args, Command, Flags};
use protocol::Reply;
use scripting::CallSite;
use stdx::{Mono, Wall, planted};

/// Once the replies of scripts that share a transaction have so many bytes, it takes no further script.
const REPLIES_BYTES_MAX: usize = 1024 * 1024;

/// Why planning has stopped.
pub(crate) enum Pause {
    /// Results are needed, or enough operations have collected.
    Round,
    /// A script has used up its time slice.
    Yield,
    /// Commands without keys come next.
    Keyless,
    /// A script was killed, or cannot run: the request is rolled back and gets this reply.
    Failed(Vec<u8>),
    /// The attempt cannot go on.
    Refused(Refused),
}

/// What the operations of one request have in common.
#[derive(Clone, Copy)]
pub(super) struct Context {
    pub(super) operation: Operation,
    pub(super) scope: Scope,
    pub(super) reply_to: ReplyTo,
    pub(super) is_full: bool,
    pub(super) is_pipelined: bool,
    /// See [`Member::is_shared`].
    pub(super) is_shared: bool,
    /// When the attempt began; all its commands see this time.
    pub(super) wall: Wall,
    /// The end of the time slice.
    pub(super) until: Mono,
    /// See [`Planner::repeats`].
    pub(super) repeats: usize,
}

impl TransactionRunner<'_> {
    /// Plans as far as possible; `Ok` if nothing but the last round is left.
    pub(super) fn plan_group(&mut self, group: &mut Group, until: Mono) -> Result<(), Pause> {
        if group.attempt.rounds.speculation.is_none() {
            return self.plan_run(group, until);
        }
        let planned = self.review(group).and_then(|()| self.plan_run(group, until));
        let base = context_of(&group.members[0], 0, Mode::Shared, Wall(0), until).operation;
        let rounds = &mut group.attempt.rounds;
        match planned {
            _ if rounds.speculation.as_ref().is_some_and(|it| it.needs_parts()) => {
                Err(Pause::Refused(Refused::NeedsParts))
            }
            Ok(()) | Err(Pause::Round) => {
                rounds.flush(planned.is_ok(), base).then_some(()).ok_or(Pause::Round)
            }
            Err(pause) => Err(pause),
        }
    }

    fn plan_run(&mut self, group: &mut Group, until: Mono) -> Result<(), Pause> {
        loop {
            // The lock of a conflict comes first, while the attempt holds nothing.
            if let Some(why) = group.attempt.early_locks.take_if(|_| group.conflict.is_none()) {
                let base = context_of(&group.members[0], 0, Mode::Shared, Wall(0), until).operation;
                if lock_early(self.env, group, why, base) {
                    return Err(Pause::Round);
                }
            }
            let planned = self.plan_members(group, until);
            self.env.now = self.env.node.clock.mono();
            // A script may have stopped to ask for locks.
            if matches!(group.attempt.early_locks, None | Some(EarlyLocks::Restart)) {
                return planned;
            }
        }
    }

    fn plan_members(&mut self, group: &mut Group, until: Mono) -> Result<(), Pause> {
        let Group { members, attempt, .. } = group;
        let began = Wall(attempt.began_us / 1_000);
        if let Some(conflict) = group.conflict.take() {
            let mode = Mode::exclusive_if(group.writes || group.repeats_conflict);
            let operation = context_of(&members[0], 0, mode, began, until).operation;
            let participant = attempt.rounds.include(&self.env.routing, conflict.partition);
            let lock = Operation { action: Action::Lock, ..operation };
            attempt.rounds.push_blind(participant, lock, &[&conflict.to_bytes()]);
            return Err(Pause::Round);
        }
        while let Some((member, later)) = members[attempt.at..].split_first_mut() {
            let mode = Mode::exclusive_if(group.locks_exclusively && member.writes());
            let may_lead = member.is_list_move()
                && !member.progress.has_begun
                && attempt.rounds.next_elements.is_empty();
            let repeats = later.iter().take_while(|next| may_lead && next.repeats(member)).count();
            self.plan_member(
                member,
                later,
                attempt,
                Context { repeats, ..context_of(member, attempt.at, mode, began, until) },
            )?;
            attempt.at += 1;
            if let Some(lock) = attempt.rounds.speculation.as_ref().and_then(|it| it.woken_key())
                && !later.is_empty()
            {
                let at = attempt.at;
                group.cut_behind_blocked(at, Some(lock));
                break;
            }
            if !attempt.script_time.is_zero() {
                attempt.before_member = attempt.effort();
                attempt.reply_bytes += member.known_reply_bytes();
                if should_commit_early(self.env, attempt) && member.pipelined.is_none() {
                    break;
                }
            }
        }
        if group.attempt.at < group.members.len() {
            group.cut(group.attempt.at);
        }
        Ok(())
    }

    fn plan_member(
        &mut self,
        member: &mut Member,
        later: &mut [Member],
        attempt: &mut Attempt,
        context: Context,
    ) -> Result<(), Pause> {
        if self.env.routing.dropped().is_some_and(|db| member.uses_database(db)) {
            return Err(Pause::Failed(format!("-{}\r\n", commands::stores::placement::CLOSED).into_bytes()));
        }
        if std::mem::take(&mut member.progress.is_of_former_run) {
            if !attempt.rounds.speculation.as_mut().is_some_and(|it| it.keep(context.operation.member)) {
                member.run_again();
            } else if self.env.node.clock.mono() >= context.until {
                return Err(Pause::Yield);
            }
        }
        if !std::mem::replace(&mut member.progress.has_begun, true) {
            attempt.rounds.timers.current =
                member.progress.open_timers(&mut attempt.rounds, member.statements.len());
            begin_member(self.env, member, &mut attempt.rounds, context)?;
            compare_watched(self.env, member, later, &mut attempt.rounds, context.operation)?;
        }
        let progress = &mut member.progress;
        if progress.comparisons.drain(..).any(|slot| attempt.rounds.take(slot).is_empty()) {
            Reply::new(progress.refusal.insert(Vec::new()), member.version).null_array();
        }
        while let Some(statement) =
            member.statements.get(progress.answers.len()).filter(|_| progress.refusal.is_none())
        {
            attempt.rounds.timers.current = progress.first_timer + progress.answers.len();
            if let Some(answer) = plan_without_keys(self.env, statement, attempt)? {
                progress.answers.push(answer);
                continue;
            }
            let Statement { db, version, touch, .. } = *statement;
            let context =
                Context { operation: Operation { db, version, touch, ..context.operation }, ..context };
            if statement.is_script() {
                let calls = &mut **member.calls.get_or_insert_default();
                calls.is_monitored = self.peers.is_monitored(self.env, context.reply_to);
                std::mem::swap(calls, &mut self.queues.calls);
                let answer = self.run_suspended(statement, &mut progress.script, attempt, context);
                std::mem::swap(calls, &mut self.queues.calls);
                progress.answers.push(answer?);
                calls.end_script();
                let has_other_effects = std::mem::take(&mut attempt.held.has_other_effects);
                progress.may_be_kept = member.scope == Scope::Keys
                    && (!has_other_effects || planted("keep-a-request-with-other-effects"));
                continue;
            }
            let argv = statement.arguments();
            let mark = attempt.rounds.begin_command(CallSite::default());
            let planner =
                &mut planner(self.env, &mut attempt.rounds, statement.command, Args::new(&argv), context);
            let next = match progress.plan.take() {
                Some(plan) => resume_timed(self.env, planner, plan),
                None => planner.begin(),
            };
            match run_ahead(self.env, planner, mark, next).1 {
                Next::Done(answer) => progress.answers.push(answer),
                Next::Wait(plan) => {
                    progress.plan = Some(plan);
                    return Err(Pause::Round);
                }
            }
        }
        Ok(())
    }
}

/// Whether the requests so far have taken so much time or memory that the others are left to a later transaction.
fn should_commit_early(env: &Env, attempt: &Attempt) -> bool {
    let speculation = attempt.rounds.speculation.as_ref();
    attempt.reply_bytes > REPLIES_BYTES_MAX && !planted("hold-the-replies-of-all-scripts")
        || patience::is_long(env, attempt, Effort::default())
            && speculation.is_none_or(|it| !it.has_open_guess() && !it.was_right(attempt.at))
}

/// Refuses a request for which there is no memory, and locks the keys of one that pauses.
fn begin_member(env: &Env, member: &mut Member, rounds: &mut Rounds, context: Context) -> Result<(), Pause> {
    let mut statements = member.statements.iter().take_while(|_| env.memory.store_limits.exist());
    let error = match member.needs_room() && member.is_full {
        _ if env.node.shortcuts.concern_site()
            && let Some(error) = member.late_refusal(env) =>
        {
            Some(error.to_owned())
        }
        true => Some(OUT_OF_MEMORY.to_owned()),
        false => statements
            .find_map(|it| env.memory.store_limits.refusal(it.command, Args::new(&it.arguments()), it.db)),
    };
    if let Some(error) = error {
        if member.orders_events {
            // The events of the next request would wait for its mark.
            return Err(Pause::Failed(Vec::new()));
        }
        let prefix = if member.scope == Scope::Multi { EXEC_REFUSED } else { "" };
        member.progress.comparisons.clear();
        let refusal = member.progress.refusal.insert(Vec::new());
        Reply::new(refusal, member.version).error(&format!("{prefix}{error}"));
        return Ok(());
    }
    rounds.needs_room |= member.needs_room();
    if member.has_pauses {
        lock_named_keys(env, member, rounds, context.operation, Mode::Exclusive);
    }
    Ok(())
}

/// Has a round compare the watched keys of a request and of the `later` ones, unless one has. `base` is for the first.
fn compare_watched(
    env: &Env,
    first: &mut Member,
    later: &mut [Member],
    rounds: &mut Rounds,
    base: Operation,
) -> Result<(), Pause> {
    if first.watches.is_empty() || !first.progress.comparisons.is_empty() || first.progress.refusal.is_some()
    {
        return Ok(());
    }
    let later = later.iter_mut().filter(|_| !planted("compare-watches-one-by-one"));
    for member in std::iter::once(first).chain(later) {
        let mode = Mode::exclusive_if(member.writes());
        for watched in &member.watches {
            let partition = env.routing.layout().partition_of(watched.db, &watched.key);
            let participant = rounds.include(&env.routing, partition);
            let operation = Operation { action: Action::Watch, db: watched.db, mode, ..base };
            let argv = [&encode_token(&watched.token)[..], &watched.key];
            member.progress.comparisons.push(rounds.push(participant, operation, &argv));
        }
    }
    Err(Pause::Round)
}

/// Continues a command, which may now run here on copies of its keys.
pub(super) fn resume_timed(env: &Env, planner: &mut Planner<'_>, plan: Plan) -> Next {
    let started = env.node.clock.mono();
    let next = planner.resume(plan);
    planner.rounds.timers.add_own(env.node.clock.mono().0 - started.0);
    next
}

pub(super) fn planner<'a>(
    env: &'a Env,
    rounds: &'a mut Rounds,
    command: &'static Command,
    args: Args<'a>,
    context: Context,
) -> Planner<'a> {
    if let Some(common) = rounds.common_prefix.as_mut().filter(|_| context.operation.member == 0) {
        for key in command.key_positions(args).filter_map(|at| args.get(at)) {
            common.add(key, env.routing.layout().partition_of(context.operation.db, key));
        }
    }
    Planner {
        rounds,
        routing: &env.routing,
        wall: context.wall,
        shared: &env.shared,
        command,
        args,
        scope: context.scope,
        repeats: context.repeats,
        operation: Operation {
            mode: context.operation.mode.max(Mode::of(command)),
            is_uncounted: Mode::of(command).writes() && !command.flags.has(Flags::READONLY),
            ..context.operation
        },
    }
}

/// `mode` is the weakest mode in which its keys are locked.
pub(super) fn context_of(member: &Member, at: usize, mode: Mode, wall: Wall, until: Mono) -> Context {
    let Member { version, touch, scope, reply_to, is_full, orders_events, is_in_burst, is_shared, .. } =
        *member;
    let is_pipelined = member.pipelined.is_some();
    let has_no_script = member.is_shared || !member.has_scripts();
    let member = u16::try_from(at).expect("a group is small");
    Context {
        operation: Operation {
            action: Action::Run,
            db: 0,
            mode,
            version,
            touch,
            is_uncounted: false,
            is_in_script: false,
            has_no_script,
            orders_events,
            is_in_burst,
            member,
        },
        scope,
        reply_to,
        is_full,
        is_pipelined,
        is_shared,
        wall,
        until,
        repeats: 0,
    }
}
