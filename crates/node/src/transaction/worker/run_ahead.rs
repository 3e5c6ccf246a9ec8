//! Scripts run ahead of their replies, so that calls share a round: those of a loop, of a group's scripts, or of
//! a script that has run before ([`super::predictions`]).
//!
//! ```text
//!  run, and guess replies --> round --> all were right: go on, or commit
//!     ^                         | one was wrong
//!     |                         v
//!     |       run again on the true replies --> the same calls: go on, or commit
//!     |                         | other calls
//!     +-- participants undo all, and keep their locks
//! ```
//! So what commits is always a run that has seen only true replies, and has made exactly the calls that were
//! executed. `TIME`, `math.random` and draws such as `SPOP` are the same in all runs of an attempt.
//!
//! A run on a wrong guess can still write to the server's log. So a restricted user's guesses come only from the
//! replies to that same user.

use super::execution::Pause;
use super::guesses::Call;
use crate::shared::routing::Destination;
use crate::transaction::message::{Action, Operation};
use crate::transaction::worker::TransactionRunner;
use crate::transaction::worker::group::{Attempt, Group};
use crate::transaction::worker::guesses::{Guesses, Logged, SCRIPTS_MIN};
use crate::transaction::worker::member::Member;
use crate::transaction::worker::observation::count_call;
use crate::transaction::worker::predictions::PredictionCache;
use crate::wire::Scope;
use crate::worker::env::Env;
use cluster::FeatureLevel;
use commands::{Args, Command, Flags, Properties, Run, Shortcut};
use std::collections::BTreeSet;
use std::collections::VecDeque;
use std::time::Duration;
use stdx::Mono;
use stdx::planted;

/// An older attempt guesses no more: running it again would take long, and `TIME` is about to move on.
const AGE_MAX: Duration = Duration::from_secs(2);
/// For how long a script guesses no repetitions after that was futile, and how many such scripts a worker remembers.
const PAUSE: Duration = Duration::from_secs(10);
const PAUSED_MAX: usize = 64;

/// What a worker has learnt of the scripts that it has coordinated.
#[derive(Default)]
pub(super) struct ScriptHistory {
    /// Those whose calls depend on their replies too much: a hash of each, and the end of its pause.
    unpredictable: VecDeque<(u64, Mono)>,
    pub(super) predictions: PredictionCache,
}

/// How a script's call gets its reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    Replayed,
    Guessed,
    /// Guessed too, but it begins only once the script stops.
    Queued,
    /// It begins once the open guesses have been checked.
    Postponed,
    /// The script waits for it, unless it is known at once.
    Awaited,
}

impl ScriptHistory {
    /// The guesses of an attempt that begins.
    pub(super) fn guesses_for(&mut self, env: &Env, group: &Group) -> Guesses {
        while self.unpredictable.pop_front_if(|(_, until)| *until <= env.now).is_some() {}
        let may_guess = group.may_guess
            && group
                .members
                .iter()
                .all(|member| member.scope == Scope::Keys && can_run_on_guesses(member.command))
            && env.routing.has_partners()
            && env.routing.map.feature_level() >= FeatureLevel::V0_2
            && !env.is_over_budget;
        if !may_guess {
            return Guesses::default();
        }
        let script = first_script(env, group);
        let is_paused = self.is_paused(script);
        let mut guesses = Guesses::for_scripts(&group.members, !is_paused);
        // Predictions are kept by script alone, so restricted users neither get nor teach them.
        let is_alike =
            |it: &Member| it.statements[0].caller.is_none() && script_of(it) == script_of(&group.members[0]);
        if (is_paused || group.members.len() < SCRIPTS_MIN) && group.members.iter().all(is_alike) {
            guesses.predict(script, &mut self.predictions, env.now);
        }
        guesses
    }

    fn is_paused(&self, script: u64) -> bool {
        self.unpredictable.iter().any(|(other, _)| *other == script)
    }

    fn pause(&mut self, script: u64, now: Mono) {
        if !self.is_paused(script) && self.unpredictable.len() < PAUSED_MAX {
            self.unpredictable.push_back((script, now + PAUSE));
        }
    }
}

impl TransactionRunner<'_> {
    /// Plans the queued calls, and checks the guesses that a round has answered.
    pub(super) fn check_guesses(&mut self, group: &mut Group) -> Result<(), Pause> {
        let Group { attempt, members, .. } = group;
        let had_queued = attempt.guesses.has_queued();
        attempt.guesses.plan_queued(self.env, &mut attempt.rounds);
        let are_right = attempt.guesses.check(&mut attempt.rounds, |Logged { call, reply, spent }| {
            let calls = members[usize::from(call.member)].calls.get_or_insert_default();
            count_call(self.env, calls, call.command, &call.called.argv, *spent, reply);
        });
        if !are_right {
            self.run_again(group);
        }
        if had_queued && group.attempt.guesses.has_open() { Err(Pause::Round) } else { Ok(()) }
    }

    /// Has the participants undo all calls, ahead of those of the next run.
    pub(super) fn undo_calls(&mut self, group: &mut Group, base: Operation) {
        let rounds = &mut group.attempt.rounds;
        for participant in 0..rounds.participants.len() {
            rounds.push_blind(participant, Operation { action: Action::Undo, ..base }, &[b""]);
        }
        group.attempt.guesses.undo();
        self.run_again(group);
    }

    /// Forgets all that the scripts have done at the coordinator.
    fn run_again(&mut self, group: &mut Group) {
        if group.attempt.guesses.is_futile() {
            self.transactions.script_history.pause(first_script(self.env, group), self.env.now);
        }
        for member in &mut group.members {
            let progress = std::mem::take(&mut member.progress);
            member.progress.long_steps = progress.long_steps;
            member.calls = None;
            if let Some(script) = progress.script {
                self.transactions.abandon_script(self.env, *script);
            }
        }
        let attempt = &mut group.attempt;
        attempt.at = 0;
        attempt.published = Default::default();
    }
}

/// Chooses the way of a call in database `db`.
pub(super) fn choose_way(env: &Env, attempt: &mut Attempt, db: u8, command: &Command, args: Args<'_>) -> Way {
    let guesses = &mut attempt.guesses;
    if !command.run.is_keyed() {
        return Way::Awaited;
    }
    if guesses.is_replaying() {
        return Way::Replayed;
    }
    // Unlike a draw from one key, RANDOMKEY would draw anew after an undo, and so favour results that lead to none.
    let draws_anew = command.has(Properties::DRAWS_AT_RANDOM) && command.run.is_everywhere();
    if draws_anew || env.now.since(attempt.began_at) > AGE_MAX {
        guesses.stop();
    }
    let has_queued = guesses.has_queued() && !planted("overtake-a-queued-call");
    if command.shortcut_for(args.len()) == Shortcut::Set && !has_queued {
        return Way::Awaited;
    }

    let member = u16::try_from(attempt.at).expect("a group is small");
    let keys = || command.key_positions(args).filter_map(|at| args.get(at));
    let is_remote = |key| env.routing.own_primary_epoch(env.routing.layout().partition_of(db, key)).is_none();
    let has_likely_reply = || guesses.is_repetition(command) || guesses.follows_predictions(member, command);
    let guessed = if has_queued { Way::Queued } else { Way::Guessed };
    let way = match command.run {
        // Even with one key it then takes several rounds.
        _ if attempt.rounds.checks_sizes && commands::cross_shard::stores_from_keys(command, args) => None,
        // Each call needs the cursor of the one before.
        Run::Scan => None,
        // A flush on a wrong guess is expensive.
        Run::Partitions { .. }
            if command.flags.has(Flags::WRITE) && !command.has(Properties::INVALIDATES) =>
        {
            guesses.loop_of(member, command).map(|_| guessed)
        }
        Run::Partitions { .. } => has_likely_reply().then_some(guessed),
        _ if command.derives_keys_from(args) || !(guesses.has_open() || keys().any(is_remote)) => None,
        run if matches!(run, Run::Fanout { .. }) || keys().count() == 1 => {
            has_likely_reply().then_some(guessed)
        }
        _ => guesses
            .loop_of(member, command)
            .filter(|turn| shares_rounds(env, turn, args))
            .map(|_| Way::Queued),
    };
    way.unwrap_or(if guesses.has_open() { Way::Postponed } else { Way::Awaited })
}

/// Whether a call on several keys needs no round beyond those of the last `turn` of its loop. Otherwise each
/// call on a wrong guess would cost one.
fn shares_rounds(env: &Env, turn: &[Logged], args: Args<'_>) -> bool {
    let Call { command, db, ref called, .. } = turn[0].call;
    let argv: Vec<&[u8]> = called.argv.iter().collect();
    let former: BTreeSet<&[u8]> =
        command.key_positions(Args::new(&argv)).filter_map(|at| argv.get(at).copied()).collect();
    let repeats_move =
        turn.len() == 1 && command.has(Properties::MOVES_LIST_ELEMENT) && argv == args.as_slice();
    repeats_move
        || !matches!(
            env.routing.destination(&env.routing.partitions_named(db, command, args)),
            Destination::Split
        )
        || command.key_positions(args).filter_map(|at| args.get(at)).all(|key| !former.contains(key))
}

/// A hash of the body, digest or function that the first request names.
fn first_script(env: &Env, group: &Group) -> u64 {
    env.node.hash(script_of(&group.members[0]))
}

fn script_of(member: &Member) -> &[u8] {
    member.statements[0].argv.iter().nth(1).unwrap_or_default()
}

/// Whether it is a script. A function could keep a wrong guess in a local variable of its library.
pub(crate) fn can_run_on_guesses(command: &Command) -> bool {
    matches!(command.run, Run::Script(scripted) if !scripted.is_function())
}
