//! A coordinator's part in [speculation](crate::transaction::speculation): which attempts speculate, how they run
//! again, and what their scripts may show only once it is confirmed.

use super::execution::{Pause, resume_timed};
use super::group::{Attempt, Group, Speculating};
use super::member::{Member, Statement};
use super::observation::count_call;
use super::scripts::{KILLED, Script};
use super::{TransactionRunner, Transactions};
use crate::base::ReplyTo;
use crate::execute::script::{Called, Reserved};
use crate::transaction::Planner;
use crate::transaction::message::Refused;
use crate::transaction::plan::Next;
use crate::transaction::speculation::{Budget, Need, Review, Setup, Speculation};
use crate::wire::Scope;
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use cluster::FeatureLevel;
use commands::{Args, Command, Run};
use scripting::Level;
use std::ops::Range;

/// The log of an attempt may take this share of `maxmemory`, within these bounds.
const LOG_SHARE: u64 = 8;
const LOG_BYTES_MIN: u64 = 16 * 1024 * 1024;
const LOG_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The results that a script by itself awaits before it guesses. Most need no second round of reads.
const WAITS_OF_SCRIPT: u8 = 1;
/// Most bytes of log lines that wait for a round.
const HELD_BYTES_MAX: usize = 64 * 1024;

/// What a script shows beside its keys and its reply.
pub(super) enum Output {
    Line(Level, Vec<u8>),
    Denial(ReplyTo, commands::acl::Refused),
}

/// A call that is counted once its operations have run.
pub(super) struct HeldCall {
    pub(super) member: u16,
    pub(super) command: &'static Command,
    pub(super) called: Box<Called>,
    pub(super) marks: Range<usize>,
    pub(super) has_failed: bool,
}

/// What the scripts of a run have done on assumptions.
#[derive(Default)]
pub(crate) struct Held {
    pub(super) calls: Vec<HeldCall>,
    outputs: Vec<Output>,
    output_bytes: usize,
    /// The outputs that this run has made, and those that any run has shown.
    made: usize,
    shown: usize,
    /// The present script has done more than to call commands on keys.
    pub(super) has_other_effects: bool,
    /// A function has run on an assumption, which it may have kept in a local variable of its library.
    pub(super) is_tainted: bool,
    /// Its interpreter, while no script of the attempt runs in it.
    pub(super) interpreter: Option<Reserved>,
}

impl Held {
    /// Shows an output once, and only if the run is right up to it.
    pub(super) fn output(&mut self, env: &Env, queues: &mut Queues, output: Output, is_assumed: bool) {
        (self.made, self.has_other_effects) = (self.made + 1, true);
        if self.made > self.shown {
            self.output_bytes +=
                size_of::<Output>() + if let Output::Line(_, text) = &output { text.len() } else { 0 };
            self.outputs.push(output);
        }
        if !is_assumed {
            self.show(env, queues);
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.output_bytes > HELD_BYTES_MAX
    }

    fn show(&mut self, env: &Env, queues: &mut Queues) {
        for output in self.outputs.drain(..) {
            match output {
                Output::Line(level, text) => crate::shared::script_cache::log(level, &text),
                Output::Denial(reply_to, refused) => queues.note_denial(env, reply_to, refused),
            }
        }
        (self.shown, self.output_bytes) = (self.shown.max(self.made), 0);
    }
}

/// That of an attempt which begins, if it would gain by it.
pub(super) fn speculation_for(env: &Env, group: &Group) -> Option<Box<Speculation>> {
    let members = &group.members;
    if !(members.iter().any(Member::has_scripts) || has_several_waits(members)) {
        return None;
    }
    let level = env.routing.map.feature_level();
    // Neither a pause, nor a blocked client's attempt, nor the comparison of a watched key can be repeated.
    let can_run_again =
        members.iter().all(|it| matches!(it.scope, Scope::Keys | Scope::Multi) && !it.has_pauses)
            && members[1..].iter().all(|it| it.watches.is_empty());
    if group.speculating == Speculating::No
        || group.needs_parts
        || !can_run_again
        || !env.routing.has_partners()
        || level < FeatureLevel::V0_2
    {
        return None;
    }
    let statements = || members.iter().flat_map(|it| &it.statements);
    let waits = if statements().count() == 1 { WAITS_OF_SCRIPT } else { 0 };
    let bytes_max = match env.shared.memory.usage.limit() {
        0 => LOG_BYTES_MAX,
        limit => (limit / LOG_SHARE).clamp(LOG_BYTES_MIN, LOG_BYTES_MAX),
    };
    Some(Box::new(Speculation::new(Setup {
        me: env.routing.me,
        hash_seed: env.node.hash_seed(),
        wall: env.wall,
        budget: Budget::new(statements().count(), waits),
        bytes_max: bytes_max as usize,
        can_expect: level >= FeatureLevel::V0_3,
        takes_risks: group.speculating == Speculating::Freely,
        users: users_of(members),
    })))
}

/// Whether two commands may each need results for their further operations. Equal moves share a round anyway.
fn has_several_waits(members: &[Member]) -> bool {
    let may_wait = |it: &&Statement| {
        let has_several_keys = || it.command.key_positions(Args::new(&it.arguments())).nth(1).is_some();
        !it.command.is_single_key_fast()
            && !matches!(it.command.run, Run::Fanout { .. })
            && (it.command.derives_keys() || has_several_keys())
    };
    let distinct = members.iter().enumerate().filter(|(at, it)| *at == 0 || !it.repeats(&members[at - 1]));
    distinct.flat_map(|(_, it)| &it.statements).filter(may_wait).nth(1).is_some()
}

/// See [`Setup::users`].
fn users_of(members: &[Member]) -> Vec<u16> {
    fn user(member: &Member) -> Option<impl PartialEq> {
        member.statements.iter().find_map(|it| it.caller.as_ref()).map(|it| (&it.user, &it.permissions))
    }
    if members.iter().all(|it| user(it).is_none()) {
        return Vec::new();
    }
    // Only the requests with scripts name their user.
    let first_alike = |(at, member): (u16, &Member)| {
        let is_alike = |other: &Member| other.has_scripts() && user(other) == user(member);
        (0..at).find(|other| member.has_scripts() && is_alike(&members[usize::from(*other)])).unwrap_or(at)
    };
    (0..).zip(members).map(first_alike).collect()
}

/// Continues a command for as long as the results that it waits for can be assumed. `mark` stands for the operations
/// that `next` has added, and is returned for the last ones.
#[inline]
pub(super) fn run_ahead(
    env: &Env,
    planner: &mut Planner<'_>,
    mut mark: usize,
    mut next: Next,
) -> (usize, Next) {
    loop {
        match next {
            Next::Wait(plan) if planner.rounds.assume(mark, Need::Result).is_some() => {
                mark = planner.rounds.mark();
                next = resume_timed(env, planner, plan);
            }
            next => return (mark, next),
        }
    }
}

impl TransactionRunner<'_> {
    /// After a round: lets the run go on if it was right, and otherwise begins the next.
    pub(super) fn review(&mut self, group: &mut Group) -> Result<(), Pause> {
        match group.attempt.rounds.speculation.as_mut().and_then(|it| it.review()) {
            None => Ok(()),
            Some(Review::Incomplete) => Err(Pause::Round),
            Some(Review::Partial(mark)) => {
                group.attempt.rounds.assume(mark, Need::Result).map(drop).ok_or(Pause::Round)
            }
            Some(Review::Failed) => Err(Pause::Refused(Refused::Mispredicted)),
            Some(Review::Wrong) => self.run_again(group),
            Some(Review::Right) => {
                self.release_held(group);
                Ok(())
            }
        }
    }

    /// All that the run has assumed was right.
    pub(super) fn release_held(&mut self, group: &mut Group) {
        self.count_held(group);
        let held = &mut group.attempt.held;
        held.show(self.env, self.queues);
        held.is_tainted = false;
        held.interpreter.take().into_iter().for_each(|it| self.transactions.interpreters.put_back(it));
    }

    /// Adds the calls whose operations have run to those of their requests.
    fn count_held(&self, group: &mut Group) {
        let Attempt { held, rounds, .. } = &mut group.attempt;
        let Some(speculation) = &rounds.speculation else { return };
        for HeldCall { member, command, called, marks, has_failed } in held.calls.drain(..) {
            // Its request may have been left to a later transaction.
            let Some(member) = group.members.get_mut(usize::from(member)) else { continue };
            let (calls, spent) =
                (member.calls.get_or_insert_default(), speculation.spent(marks).unwrap_or_default());
            count_call(self.env, calls, command, &called.argv, spent, if has_failed { b"-" } else { b"" });
        }
    }

    /// Forgets what the run has done at the coordinator, except for the requests that the next one may keep.
    fn run_again(&mut self, group: &mut Group) -> Result<(), Pause> {
        let running = &self.env.shared.running_scripts[self.env.index];
        let mut scripts = group.members.iter_mut().filter_map(|it| it.progress.script.as_mut());
        if scripts.any(|script| script.suspended.is_killed(running)) {
            return Err(Pause::Failed(KILLED.to_vec()));
        }
        self.count_held(group);
        let attempt = &mut group.attempt;
        let script = group.members.iter_mut().find_map(|it| it.progress.script.take());
        self.transactions.discard_run(self.env, script, &mut attempt.held);
        for (at, member) in group.members.iter_mut().enumerate() {
            member.progress.is_of_former_run = at < attempt.at && member.progress.may_be_kept;
            if !member.progress.is_of_former_run {
                member.run_again();
            }
        }
        if let Some(speculation) = &mut attempt.rounds.speculation {
            speculation.run_again(group.members.iter().map(|it| it.progress.is_of_former_run));
        }
        attempt.rounds.run_again(attempt.clocks.is_some());
        attempt.script_clock.iter_mut().for_each(|clock| clock.run_again());
        (attempt.at, attempt.reply_bytes, attempt.published) = Default::default();
        Ok(())
    }
}

impl Transactions {
    /// Ends the script of a run that is given up, and drops what that run has done on assumptions.
    pub(super) fn discard_run(&mut self, env: &Env, script: Option<Box<Script>>, held: &mut Held) {
        let Held { is_tainted, mut interpreter, shown, .. } = std::mem::take(held);
        held.shown = shown;
        if let Some(script) = script {
            self.abandon_script(env, script.suspended);
            interpreter = interpreter.or_else(|| self.interpreters.reserve_last());
        }
        if let Some(mut interpreter) = interpreter {
            if is_tainted && !stdx::planted("keep-a-guess-in-a-library") {
                interpreter.roll_back();
            }
            self.interpreters.put_back(interpreter);
        }
    }
}
