//! The log of an attempt's script calls, and the replies that are guessed from it ([`super::run_ahead`]).

mod queued;

use self::queued::Queued;
use crate::execute::script::Called;
use crate::transaction::plan::Answer;
use crate::transaction::round::Rounds;
use crate::transaction::timers::{Spent, Timer};
use crate::transaction::worker::member::Member;
use crate::transaction::worker::predictions::{CallSite, PredictionCache, Predictions, site_of};
use commands::Command;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use stdx::{Mono, planted};

/// Most bytes of the log. Calls beyond it wait for their replies.
const LOG_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes of arguments and guessed replies after which guesses are checked.
const OPEN_BYTES_MAX: usize = 64 * 1024;
const OPEN_BYTES_PER_SCRIPT: usize = 4 * 1024;
/// Open guesses that each script may have at first, and how many more every checked call allows.
const OPEN_AT_FIRST: usize = 128;
const OPEN_PER_CHECKED: usize = 4;
/// Most calls in one turn of a loop that is recognized.
const LOOP_CALLS_MAX: usize = 8;
/// A group of so many scripts is like a loop from its first call.
pub(super) const SCRIPTS_MIN: usize = 4;
/// Guessing ends after so many undos, or once each call has been replayed so often on average.
const UNDOS_MAX: usize = 3;
const REPLAYS_MAX: usize = 8;
/// So many scripts save the round trips for one more undo.
const SCRIPTS_PER_UNDO: usize = 32;
/// How far back a reply of the same command is looked for.
const LOOK_BACK_MAX: usize = 64;
/// The guess for a command that has not been called yet: most writes answer this.
const FIRST_GUESS: &[u8] = b":1\r\n";

/// A script's call of a command on keys.
pub(super) struct Call {
    pub(super) member: u16,
    pub(super) db: u8,
    pub(super) command: &'static Command,
    pub(super) called: Called,
}

/// A call that has been sent, with its reply or the guess of that.
pub(super) struct Logged {
    pub(super) call: Call,
    pub(super) reply: Vec<u8>,
    pub(super) spent: Spent,
}

/// A guess that has not been checked.
struct Open {
    /// Its place in the log.
    at: usize,
    /// `None` while the call is queued.
    answer: Option<Answer>,
    timer: Timer,
    /// Its site, if it is the reply of the last run.
    predicted: Option<CallSite>,
}

/// The guesses of one attempt. The default makes none.
#[derive(Default)]
pub(crate) struct Guesses {
    is_on: bool,
    /// If not, only predictions are used.
    guesses_repetitions: bool,
    /// The number of scripts; 0 if none may guess.
    scripts: usize,
    /// For each request, the first one of the same user. Empty if no user is restricted.
    users: Vec<usize>,
    /// What the participants have run or are about to, in order.
    log: Vec<Logged>,
    log_bytes: usize,
    /// How many of those calls the scripts have made since they last started.
    made: usize,
    open: Vec<Open>,
    open_bytes: usize,
    /// The last of the open calls, from the first one that takes several rounds.
    queued: VecDeque<Queued>,
    /// The round that brings the last result for an open guess.
    awaited_round: u32,
    /// The replies before the last undo, by request and command.
    former: BTreeMap<(u16, usize), VecDeque<Vec<u8>>>,
    replayed: usize,
    undos: usize,
    has_guessed: bool,
    has_diverged: bool,
    /// A hash of the script that learns from this attempt, and what its last run predicts until an undo.
    script: Option<u64>,
    predictions: Option<Arc<Predictions>>,
    /// The predictions that the last check found wrong, by their places in the log.
    mispredicted: Vec<(usize, CallSite)>,
    /// The one that is taken for the cause of an undo.
    misleading: Option<CallSite>,
    /// The newest open call has no likely reply. It only travels with the others, and the script waits for it.
    awaits_last: bool,
}

impl Guesses {
    pub(super) fn for_scripts(members: &[Member], guesses_repetitions: bool) -> Guesses {
        let user =
            |at: usize| members[at].statements[0].caller.as_ref().map(|it| (&it.user, &it.permissions));
        let first_alike = |at| (0..at).find(|other| user(*other) == user(at)).unwrap_or(at);
        let scripts = members.len();
        let is_restricted = (0..scripts).any(|at| user(at).is_some());
        let users = if is_restricted { (0..scripts).map(first_alike).collect() } else { Vec::new() };
        Guesses { is_on: true, guesses_repetitions, scripts, users, ..Guesses::default() }
    }

    /// Uses the last run of the script with this hash, which all requests run.
    pub(super) fn predict(&mut self, script: u64, cache: &mut PredictionCache, now: Mono) {
        self.script = Some(script);
        self.predictions = cache.get(script, now);
    }

    /// The attempt has committed, so its log predicts the next run.
    pub(super) fn teach(&mut self, cache: &mut PredictionCache, now: Mono) {
        if let Some(script) = self.script {
            self.predictions = None;
            cache.learn(script, &self.log, self.misleading, now);
        }
    }

    /// Whether the last run predicts this call's reply, or the call can share a round with some that it has.
    pub(super) fn follows_predictions(&self, member: u16, command: &Command) -> bool {
        self.is_on
            && self.predictions.is_some()
            && (self.has_open() || self.prediction(member, command).is_some())
    }

    fn prediction(&self, member: u16, command: &Command) -> Option<(CallSite, &[u8])> {
        let site = site_of(&self.log, member, command)?;
        Some((site, self.predictions.as_ref()?.reply(site)?))
    }

    pub(super) fn guesses_repetitions(&self) -> bool {
        self.is_on && self.guesses_repetitions
    }

    /// Makes no further guess. Those that are open are still checked.
    pub(super) fn stop(&mut self) {
        self.is_on = false;
    }

    /// Whether the attempt's scripts may run more than once.
    pub(super) fn may_repeat(&self) -> bool {
        self.scripts > 0
    }

    pub(super) fn has_guessed(&self) -> bool {
        self.has_guessed
    }

    pub(super) fn has_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Whether the open guesses must be checked before there are more.
    pub(super) fn is_full(&self) -> bool {
        let checked = self.open.first().map_or(0, |open| open.at);
        self.has_open()
            && (self.awaits_last
                || self.log_bytes > LOG_BYTES_MAX
                || self.open_bytes > OPEN_BYTES_MAX.max(OPEN_BYTES_PER_SCRIPT * self.scripts)
                || self.open.len() >= OPEN_AT_FIRST * self.scripts + OPEN_PER_CHECKED * checked)
    }

    /// Whether wrong guesses have cost more than they may.
    pub(super) fn is_futile(&self) -> bool {
        self.undos >= UNDOS_MAX + self.scripts / SCRIPTS_PER_UNDO
            || self.replayed > REPLAYS_MAX * self.log.len()
    }

    /// Whether a call of this command repeats what has gone before. Other guesses would seldom be right.
    pub(super) fn is_repetition(&self, command: &Command) -> bool {
        self.guesses_repetitions()
            && (self.scripts >= SCRIPTS_MIN || self.undos > 0 || last_turn(&self.log, command).is_some())
    }

    /// The last turn of a loop of this request's script, if a call of this command begins another.
    pub(super) fn loop_of(&self, member: u16, command: &Command) -> Option<&[Logged]> {
        let own = &self.log[self.log.partition_point(|it| it.call.member < member)..];
        last_turn(own, command).filter(|_| self.guesses_repetitions())
    }

    /// Logs a call whose reply is known.
    pub(super) fn record(&mut self, call: Call, reply: &[u8], spent: Spent) {
        // A replay needs every call behind an open guess.
        self.is_on &= self.log_bytes + call.called.argv.len_bytes() + reply.len() <= LOG_BYTES_MAX;
        if self.is_on || self.has_open() {
            self.take_former(&call);
            self.push(Logged { call, reply: reply.to_vec(), spent });
        }
    }

    /// Logs a call that the next round will answer, and guesses its reply.
    pub(super) fn guess(&mut self, call: Call, answer: Answer, timer: Timer, rounds: &Rounds) -> Vec<u8> {
        self.awaited_round = rounds.sent + 1;
        self.open_guess(call, Some(answer), timer)
    }

    fn open_guess(&mut self, call: Call, answer: Option<Answer>, timer: Timer) -> Vec<u8> {
        let is_repetition = self.is_repetition(call.command);
        let prediction = if is_repetition { None } else { self.prediction(call.member, call.command) };
        let (predicted, reply) = prediction.map(|(site, reply)| (site, reply.to_vec())).unzip();
        self.awaits_last = !is_repetition && predicted.is_none();
        let reply = reply.or_else(|| self.take_former(&call)).unwrap_or_else(|| {
            // A script can log its guess, so it never gets the reply to another user's call.
            let user = |call: &Call| self.users.get(usize::from(call.member));
            let is_alike = |it: &&Logged| {
                it.call.command.index() == call.command.index()
                    && it.call.called.version == call.called.version
                    && user(&it.call) == user(&call)
            };
            self.log
                .iter()
                .rev()
                .take(LOOK_BACK_MAX)
                .find(is_alike)
                .map_or(FIRST_GUESS, |it| &it.reply)
                .to_vec()
        });
        self.open.push(Open { at: self.log.len(), answer, timer, predicted });
        self.open_bytes += call.called.argv.len_bytes() + reply.len();

        self.has_guessed = true;
        self.push(Logged { call, reply: reply.clone(), spent: Spent::default() });
        reply
    }

    /// Replaces the open guesses by their replies if those have come, and shows each call to `checked`. False if
    /// one was wrong: the scripts must then start again, and their calls are replayed.
    pub(super) fn check(&mut self, rounds: &mut Rounds, mut checked: impl FnMut(&Logged)) -> bool {
        if !self.has_open() || self.has_queued() || rounds.sent < self.awaited_round {
            return true;
        }
        let mut are_right = true;
        self.mispredicted.clear();
        for Open { at, answer, timer, predicted } in self.open.drain(..) {
            let logged = &mut self.log[at];
            let reply = answer.expect("no call is queued").resolve(rounds, logged.call.called.version);
            let is_right = reply == logged.reply
                || planted("trust-a-guess")
                || predicted.is_some() && planted("trust-a-prediction");
            are_right &= is_right;
            self.mispredicted.extend(predicted.filter(|_| !is_right).map(|site| (at, site)));
            self.log_bytes = self.log_bytes + reply.len() - logged.reply.len();
            (logged.reply, logged.spent) = (reply, rounds.timers.take(timer));
            checked(logged);
        }
        self.open_bytes = 0;
        if !are_right {
            self.replayed += std::mem::take(&mut self.made);
        }
        self.is_on &= self.log_bytes <= LOG_BYTES_MAX && !self.is_futile();
        are_right
    }

    /// Whether the log has calls that the scripts have yet to make again.
    pub(super) fn is_replaying(&self) -> bool {
        self.made < self.log.len()
    }

    /// The next entry of the log if it is this call. Otherwise the scripts have diverged from it.
    pub(super) fn replay(&mut self, call: &Call) -> Option<&Logged> {
        let next = &self.log[self.made];
        self.has_diverged =
            (next.call.member, next.call.db) != (call.member, call.db) || next.call.called != call.called;
        self.made += usize::from(!self.has_diverged);
        (!self.has_diverged).then_some(next)
    }

    /// All scripts have ended. Returns whether they have made exactly the logged calls, and seen true replies.
    pub(super) fn finish(&mut self) -> bool {
        self.has_diverged = self.is_replaying();
        !self.has_diverged && !self.has_open()
    }

    /// Whether the participants have run calls that the scripts do not make.
    pub(super) fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    /// The participants undo all calls. Their replies are the next guesses.
    pub(super) fn undo(&mut self) {
        debug_assert!(!self.has_open(), "scripts diverge only in a replay, which guesses nothing");
        self.predictions = None;
        let misleading = self.mispredicted.drain(..).rfind(|(at, _)| *at < self.made);
        if let Some((_, site)) = misleading {
            // The next run waits for that reply. This one goes on as if it had had no predictions.
            self.misleading = Some(site);
            self.log.clear();
        } else {
            self.undos += 1;
        }
        self.former.clear();
        for Logged { call, reply, .. } in self.log.drain(..) {
            self.former.entry((call.member, call.command.index())).or_default().push_back(reply);
        }
        self.log_bytes = 0;
        self.made = 0;
        self.replayed = 0;
        self.has_diverged = false;
        self.is_on &= !self.is_futile();
    }

    fn take_former(&mut self, call: &Call) -> Option<Vec<u8>> {
        self.former.get_mut(&(call.member, call.command.index()))?.pop_front()
    }

    fn push(&mut self, logged: Logged) {
        debug_assert!(!self.is_replaying(), "no call is sent ahead of logged ones");
        self.log_bytes += size_of::<Logged>() + logged.call.called.argv.len_bytes() + logged.reply.len();
        self.log.push(logged);
        self.made += 1;
    }
}

/// The last calls, if they began with this command and as many before them did too.
fn last_turn<'a>(log: &'a [Logged], command: &Command) -> Option<&'a [Logged]> {
    let was =
        |back| log.len().checked_sub(back).is_some_and(|at| log[at].call.command.index() == command.index());
    let calls = (1..=LOOP_CALLS_MAX).find(|calls| was(*calls) && was(2 * calls))?;
    Some(&log[log.len() - calls..])
}
