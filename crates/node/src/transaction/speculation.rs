//! Speculation: an attempt goes on with predicted results, so that its rounds follow the depth of dependence and not
//! the number of its commands. See `docs/internals/design/0039-speculation.md`.
//!
//! ```text
//!  plan on predicted results --> rounds --> all were right: go on, or commit
//!     ^                            | one was wrong
//!     |                            v
//!     |       plan again on the true results --> the same operations: go on, or commit
//!     |                            | another operation
//!     +-- its participant undoes all, keeps its locks, and gets its operations again
//! ```
//! Each plan from the start is a *run*. The participants execute every operation. What commits is a run that has made
//! exactly the operations of each since its last undo, and has seen their true results. So a [prediction](predictor) decides
//! only how many rounds that takes, and the [`budget`] how much work it may waste. Neither reads a clock.

mod budget;
mod chains;
mod copies;
mod log;
mod predictor;
mod runs;

pub(crate) use self::budget::Budget;

use self::chains::Chains;
use self::log::{Logged, Outcome, Share};
use self::predictor::{Prediction, Predictor};
use super::Operation;
use super::message::{Action, Conflict, SKIPPED, digest_in_any_order, digest_of};
use super::round::Slot;
use super::timers::{Spent, Timer};
use crate::base::{Argv, ArgvIter};
use scripting::CallSite;
use std::ops::Range;
use stdx::{NodeId, Wall, planted};

/// Most operations of a round, and most bytes of their arguments and predicted results. A participant runs its
/// share in one go.
const ROUND_OPERATIONS_MAX: usize = 4_096;
const ROUND_BYTES_MAX: usize = 1024 * 1024;
/// About what the predictor's tables take for each operation.
const TABLE_BYTES: usize = 128;
/// True results may exceed the limit of the log so many times before the attempt is given up.
const OVERRUN_MAX: usize = 4;

/// What an attempt's speculation begins with.
pub(crate) struct Setup {
    pub(crate) me: NodeId,
    pub(crate) hash_seed: u64,
    pub(crate) wall: Wall,
    pub(crate) budget: Budget,
    /// Beyond so many bytes the log is dropped, and no further run is possible.
    pub(crate) bytes_max: usize,
    /// Whether participants check assumptions in the last round: [`Action::Expect`].
    pub(crate) can_expect: bool,
    /// Whether it makes assumptions whose failure would cost the whole attempt, not just a run.
    pub(crate) takes_risks: bool,
    /// For each request, the first one of the same user. Empty if no user is restricted.
    pub(crate) users: Vec<u16>,
}

/// How much of a result its consumer looks at.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Need {
    /// Only whether it is an error.
    Success,
    /// Only that, and whether it is this number.
    Equality(i16),
    Result,
}

/// What the rounds have shown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Review {
    /// Further rounds have to follow.
    Incomplete,
    /// This node has answered. What the operations from this mark on await of others has yet to be assumed or awaited.
    Partial(usize),
    /// All assumptions so far were right.
    Right,
    /// One was wrong: [`Speculation::run_again`] has to follow.
    Wrong,
    /// No new run is possible.
    Failed,
}

/// An operation that a planner has made.
pub(super) struct Planned<'a> {
    pub(super) participant: usize,
    pub(super) node: NodeId,
    pub(super) operation: Operation,
    pub(super) arguments: &'a [&'a [u8]],
    pub(super) slot: Option<Slot>,
    pub(super) timer: Timer,
}

/// What the result of an operation in a round is for.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    /// It is at this place in the log.
    Logged(usize),
    /// It fetches the copy with this number.
    Copy(usize),
}

/// An operation for the next round.
pub(super) struct Outgoing<'a> {
    pub(super) participant: usize,
    pub(super) encoded: &'a [u8],
    pub(super) purpose: Purpose,
    pub(super) timer: Timer,
    pub(super) member: u16,
}

fn is_error(result: &[u8]) -> bool {
    result.starts_with(b"-")
}

fn is_number(result: &[u8], number: i16) -> bool {
    let digits = result.strip_prefix(b":").and_then(|it| str::from_utf8(it.trim_ascii_end()).ok());
    digits.and_then(|it| it.parse().ok()) == Some(number)
}

/// The log of an attempt's operations, and what its present run has assumed of them.
pub(crate) struct Speculation {
    me: NodeId,
    /// The operations of the present run.
    log: Vec<Logged>,
    shares: Vec<Share>,
    /// For each request that it may yet keep from the former run, how many operations that has made.
    right: Vec<Option<usize>>,
    /// How many of them are pending. None before `executed` is, and none for this node before `executed_here`.
    pending: usize,
    executed: usize,
    executed_here: usize,
    /// How many of them the run had made at its last round.
    made_before_round: usize,
    /// Some pending operation, or undo, is for another node.
    has_remote: bool,
    pending_bytes: usize,
    /// Rounds are under way until no operation is pending.
    is_sending: bool,
    /// The next round, or the one under way, is for this node alone, and for the operations from this mark on. It leaves
    /// the assumptions about others open.
    round_here: Option<usize>,
    has_assumptions: bool,
    has_ever_assumed: bool,
    /// One of the open guesses is not [likely](Predictor::is_likely).
    has_doubts: bool,
    first_wrong: Option<usize>,
    /// An operation that ran again after the same writes had another result, as a draw from a large set may. Further
    /// runs could go on undoing each other.
    is_unrepeatable: bool,
    /// The requests before this one were right in the former run.
    wrong_member: u16,
    /// A key that clients are blocked on, and that several requests of a run have used.
    awaited_key: Option<Conflict>,
    bytes: usize,
    bytes_max: usize,
    /// The log goes back to the attempt's start, so there can be another run.
    is_whole: bool,
    /// An operation has come that no undo would take back.
    needs_parts: bool,
    can_expect: bool,
    takes_risks: bool,
    budget: Budget,
    chains: Chains,
    predictor: Predictor,
    /// The buffer in which each operation is encoded.
    encoded: Argv,
}

impl Speculation {
    pub(crate) fn new(setup: Setup) -> Speculation {
        let Setup { me, hash_seed, wall, budget, bytes_max, can_expect, takes_risks, users } = setup;
        Speculation {
            me,
            log: Vec::new(),
            shares: Vec::new(),
            right: Vec::new(),
            pending: 0,
            executed: 0,
            executed_here: 0,
            made_before_round: 0,
            has_remote: false,
            pending_bytes: 0,
            is_sending: false,
            round_here: None,
            has_assumptions: false,
            has_ever_assumed: false,
            has_doubts: false,
            first_wrong: None,
            is_unrepeatable: false,
            wrong_member: 0,
            awaited_key: None,
            bytes: 0,
            bytes_max,
            is_whole: true,
            needs_parts: false,
            can_expect: can_expect && takes_risks,
            takes_risks,
            budget,
            chains: Chains::default(),
            predictor: Predictor::new(hash_seed, wall, users),
            encoded: Argv::default(),
        }
    }

    /// Whether operations with this action go through the log. The others only concern locks, or the commit.
    pub(crate) fn logs(action: Action) -> bool {
        use Action::{Apply, Fetch, KeyLookup, Part, Run, RunInParts, RunWithCopies, Try};
        matches!(action, Run | RunWithCopies | Try | KeyLookup | Fetch | Apply | Part | RunInParts)
    }

    /// Adds an operation. Returns its result and time if the participant has already run it at this place.
    pub(super) fn add(&mut self, planned: &Planned<'_>) -> Option<(&[u8], Spent)> {
        let &Planned { participant, node, operation, arguments, slot, timer } = planned;
        if matches!(operation.action, Action::Part | Action::RunInParts) {
            self.needs_parts = true;
            return None;
        }
        self.encoded.clear();
        operation.encode(arguments, &mut self.encoded);
        if self.shares.len() <= participant {
            self.shares.resize_with(participant + 1, Share::default);
        }
        let share = &mut self.shares[participant];
        share.is_here = node == self.me;
        let replayed = share.ahead.pop_front_if(|it| *it.encoded == *self.encoded.bytes);
        self.budget.work(1);
        let (names, prediction) = self.predictor.step(planned, self.log.len());
        if let Some(logged) = replayed {
            let was_used = logged.assumed != Some(Need::Success);
            self.log.push(Logged { names, slot, timer, assumed: None, is_wrong: false, ..logged });
            let logged = self.log.last()?;
            let result = logged.result().expect("a new run begins only when all have run");
            if was_used {
                self.predictor.see(names, result);
            }
            return Some((result, logged.spent));
        }
        prediction.iter().for_each(|it| self.predictor.see(names, &it.result));
        self.diverge(participant);
        let logged = Logged {
            encoded: Box::from(&*self.encoded.bytes),
            participant,
            member: operation.member,
            names,
            slot,
            timer,
            spent: Spent::default(),
            assumed: None,
            is_wrong: false,
            outcome: Outcome::Pending(prediction),
        };
        self.bytes += logged.log_bytes();
        self.push_pending(logged);
        None
    }

    fn push_pending(&mut self, logged: Logged) {
        self.has_remote |= !self.shares[logged.participant].is_here;
        (self.pending, self.pending_bytes) = (self.pending + 1, self.pending_bytes + logged.round_bytes());
        self.log.push(logged);
    }

    /// The place of the next operation.
    pub(super) fn mark(&self) -> usize {
        self.log.len()
    }

    /// Like [`Speculation::mark`], but earlier marks are of no more use.
    pub(super) fn begin_command(&mut self, site: CallSite) -> usize {
        self.predictor.site = site;
        if (!self.is_whole || self.bytes > self.bytes_max)
            && !self.has_pending()
            && self.shares.iter().all(|it| it.ahead.is_empty())
        {
            self.drop_log();
        }
        self.log.len()
    }

    fn drop_log(&mut self) {
        self.log.clear();
        self.drop_undone(u16::MAX);
        self.predictor.forget();
        (self.executed, self.executed_here, self.bytes, self.is_whole) = (0, 0, 0, false);
    }

    /// Before something that must not be repeated: rules out a further run. False if a round has to come first.
    pub(crate) fn end_runs(&mut self) -> bool {
        self.diverge_all();
        if !self.has_pending() {
            self.drop_log();
            self.takes_risks = false;
        }
        !self.has_pending()
    }

    /// Lets the run go on without a round, as far as it needs the operations from `mark` on. Puts what it is to see
    /// into `results`. Returns what it has assumed, or `None` if it has to wait.
    pub(super) fn assume(&mut self, mark: usize, need: Need, results: &mut [Vec<u8>]) -> Option<Need> {
        let mut wanted = self.log[mark..].iter().filter(|it| it.slot.is_some());
        let may_fail = wanted.clone().any(|it| it.result().is_some_and(|result| is_error(result)));
        let need = if may_fail { Need::Result } else { need };
        let is_pending = wanted.any(Logged::is_pending);
        if self.needs_parts || is_pending && !self.may_assume() {
            return None;
        }
        if is_pending && need != Need::Success {
            self.predict(mark)?;
        }
        for logged in &mut self.log[mark..] {
            let Some(slot) = logged.slot.take() else { continue };
            logged.assumed = Some(need);
            if let (Outcome::Pending(Some(prediction)), false) = (&logged.outcome, need == Need::Success) {
                results[slot] = prediction.result.to_vec();
            }
        }
        self.has_assumptions |= is_pending;
        self.has_ever_assumed |= is_pending;
        Some(need)
    }

    fn may_assume(&self) -> bool {
        !self.is_due() && if self.is_whole { self.budget.has_run_left() } else { self.takes_risks }
    }

    /// Gives each operation from `mark` on a prediction, if it needs one and all can have one.
    fn predict(&mut self, mark: usize) -> Option<()> {
        let is_certain = |it: &Logged| match &it.outcome {
            Outcome::Pending(prediction) => {
                it.slot.is_none() || prediction.as_ref().is_some_and(|it| it.is_exact)
            }
            Outcome::Known(_) => true,
        };
        if self.log[mark..].iter().all(is_certain) {
            return Some(());
        }
        // A round within this node costs less than a wrong guess.
        let mut awaited = self.log[mark..].iter().filter(|it| it.slot.is_some() && it.is_pending());
        let may_guess_here = planted("guess-here-beside-another-node") && awaited.clone().count() > 1;
        if self.has_remote && awaited.any(|it| self.shares[it.participant].is_here) && !may_guess_here {
            self.round_here = Some(mark);
            return None;
        }
        if !(self.has_remote
            && (self.is_whole || self.budget.has_been_right_for_long())
            && self.budget.may_guess())
            || self.log[mark..].iter().any(|it| !is_certain(it) && self.chains.waits(it.names))
        {
            return None;
        }
        for (at, logged) in (mark..).zip(&mut self.log[mark..]) {
            self.has_doubts |= !is_certain(logged) && !self.predictor.is_likely(logged.names);
            if let (Outcome::Pending(prediction @ None), Some(_)) = (&mut logged.outcome, logged.slot) {
                let (operation, arguments) = Operation::decode(&mut ArgvIter { bytes: &logged.encoded })?;
                let result =
                    self.predictor.guess(logged.names, operation, &arguments, logged.participant, at)?;
                self.pending_bytes += result.len();
                *prediction = Some(Prediction { result, is_exact: false });
            }
        }
        self.budget.open_guess();
        Some(())
    }

    /// Counts work of the run that makes no operation, in operations.
    pub(crate) fn work(&mut self, operations: u64) {
        self.budget.work(operations);
    }

    fn has_pending(&self) -> bool {
        self.pending > 0 || self.shares.iter().any(|it| it.needs_undo)
    }

    /// Whether the run has to stop for a round.
    pub(super) fn is_due(&self) -> bool {
        let is_full =
            if self.budget.has_open_guess() { self.budget.is_far_ahead() } else { !self.fits_one_round() };
        self.has_pending() && (is_full || self.bytes + self.pending_bytes > self.bytes_max)
    }

    fn fits_one_round(&self) -> bool {
        self.pending < ROUND_OPERATIONS_MAX && self.pending_bytes < ROUND_BYTES_MAX
    }

    /// Whether the run relies on something that no round has confirmed yet.
    pub(crate) fn has_assumptions(&self) -> bool {
        self.has_assumptions
    }

    /// Whether that is more than results which it has seen before, and the success of commands.
    pub(crate) fn has_open_guess(&self) -> bool {
        self.budget.has_open_guess()
    }

    /// Whether this request has ended in the former run before any wrong guess.
    pub(crate) fn was_right(&self, member: usize) -> bool {
        member < usize::from(self.wrong_member) && !planted("cut-off-what-has-proved-right")
    }

    pub(crate) fn has_ever_assumed(&self) -> bool {
        self.has_ever_assumed
    }

    /// Whether a command moves a large value in parts, which needs an attempt without speculation.
    pub(crate) fn needs_parts(&self) -> bool {
        self.needs_parts
    }

    /// The time of these operations; `None` while one is pending.
    pub(crate) fn spent(&self, marks: Range<usize>) -> Option<Spent> {
        let mut spent = Spent::default();
        for logged in &self.log[marks] {
            (!logged.is_pending()).then(|| spent.add(logged.spent))?;
        }
        Some(spent)
    }

    /// The run has ended. Returns whether all that is pending may go with the last round.
    pub(super) fn finish(&mut self) -> bool {
        self.diverge_all();
        self.fits_one_round()
            && !self.has_doubts
            && !self.predictor.has_mixed_orders()
            && (self.can_expect || !self.has_assumptions)
    }

    /// Whether a participant has to begin the next round with an undo.
    pub(super) fn take_undo(&mut self, participant: usize) -> bool {
        let share = self.shares.get_mut(participant).filter(|it| it.is_here || self.round_here.is_none());
        let needs_undo = share.is_some_and(|share| std::mem::take(&mut share.needs_undo));
        self.is_sending |= needs_undo;
        needs_undo
    }

    /// Hands out the operations of the next round.
    pub(super) fn send(&mut self, is_last: bool, mut out: impl FnMut(Outgoing<'_>)) {
        self.made_before_round = self.log.len();
        if self.pending == 0 {
            return;
        }
        let is_round_here = self.round_here.is_some();
        if !is_last && self.is_whole && !is_round_here {
            let is_unchanged = |participant: usize, first_write: Option<usize>| {
                self.shares[participant].ahead.is_empty()
                    && first_write.is_none_or(|at| self.log[at].is_pending())
            };
            self.predictor.fetch_copies(self.pending == self.log.len(), is_unchanged, &mut out);
        }
        self.is_sending = true;
        let mut bytes = 0;
        let first = if is_round_here { self.executed_here } else { self.executed };
        let is_due = |it: &Logged| it.is_pending() && (!is_round_here || self.shares[it.participant].is_here);
        for (at, logged) in
            (first..).zip(&self.log[first..]).filter(|(_, it)| is_due(it)).take(ROUND_OPERATIONS_MAX)
        {
            let &Logged { ref encoded, participant, timer, member, .. } = logged;
            out(Outgoing { participant, encoded, purpose: Purpose::Logged(at), timer, member });
            bytes += logged.round_bytes();
            if bytes >= ROUND_BYTES_MAX && !is_last {
                break;
            }
        }
    }

    /// The digest for [`Action::Expect`], if the run relies on this result.
    pub(super) fn expectation(&self, purpose: Purpose) -> Option<u64> {
        let Purpose::Logged(at) = purpose else { return None };
        let logged = &self.log[at];
        Some(match (logged.assumed?, logged.exact_prediction()) {
            (Need::Success, _) => digest_of(None),
            (_, Some(seen)) if self.predictor.allows_any_order() => digest_in_any_order(seen),
            _ => digest_of(logged.result().map(|it| &**it)),
        })
    }

    /// Takes a result. Returns its slot if the run waits for it.
    pub(super) fn receive(&mut self, purpose: Purpose, result: &[u8], spent: Spent) -> Option<Slot> {
        let at = match purpose {
            _ if result == SKIPPED => return None,
            Purpose::Copy(number) => {
                self.bytes += result.len();
                self.predictor.take_copy(number, result);
                return None;
            }
            Purpose::Logged(at) => at,
        };
        let logged = &mut self.log[at];
        (self.pending, self.pending_bytes) = (self.pending - 1, self.pending_bytes - logged.round_bytes());
        let foreseen = logged.result().filter(|it| ***it == *result).cloned().or_else(|| {
            logged.exact_prediction().filter(|seen| self.predictor.keeps_order_of(seen, result)).cloned()
        });
        let is_right = match logged.assumed {
            Some(Need::Success) => !is_error(result) || planted("overlook-the-error-of-an-unused-reply"),
            Some(_) if foreseen.is_some() || planted("trust-a-guess") => true,
            Some(Need::Equality(number)) => {
                let outcome = |it: &[u8]| (!is_error(it)).then(|| is_number(it, number));
                outcome(result).is_some() && logged.result().and_then(|it| outcome(it)) == outcome(result)
            }
            Some(Need::Result) => false,
            None => true,
        };
        logged.is_wrong = !is_right;
        self.is_unrepeatable |=
            !is_right && logged.exact_prediction().is_some() && !planted("repeat-what-differs-each-time");
        if !is_right {
            self.first_wrong = self.first_wrong.into_iter().chain([at]).min();
        }
        let result = foreseen.unwrap_or_else(|| {
            self.bytes += result.len();
            result.into()
        });
        // No run will ask for a result that was only needed to succeed.
        if !is_right || logged.assumed != Some(Need::Success) {
            self.bytes += usize::from(self.predictor.learn(logged.names, &result)) * TABLE_BYTES;
        }
        (logged.outcome, logged.spent) = (Outcome::Known(result), spent);
        logged.slot.take()
    }

    /// A participant has let this request use a key before the clients that earlier ones wake. That makes the run wrong.
    pub(super) fn note_overtaking(&mut self, participant: usize, member: u16, key: Conflict) {
        let at = self.log.partition_point(|it| it.member < member);
        if !planted("overtake-blocked-clients-on-a-guess") {
            self.first_wrong = self.first_wrong.into_iter().chain([at]).min();
            self.shares[participant].has_overtaken = true;
            self.awaited_key = Some(key);
        }
    }

    /// The key of [`Speculation::note_overtaking`], once the present run has written to it.
    pub(crate) fn woken_key(&self) -> Option<Conflict> {
        self.awaited_key.filter(|lock| self.predictor.has_written(lock.key))
    }

    /// Judges the run after a round; `None` if that had none of its operations.
    pub(crate) fn review(&mut self) -> Option<Review> {
        if !self.is_sending {
            return None;
        }
        let is_done_here = |it: &&Logged| !it.is_pending() || !self.shares[it.participant].is_here;
        self.executed_here += self.log[self.executed_here..].iter().take_while(is_done_here).count();
        if let Some(mark) = self.round_here.take()
            && self.executed_here == self.log.len()
            && self.first_wrong.is_none()
        {
            self.is_sending = false;
            return Some(Review::Partial(mark));
        }
        self.executed += self.log[self.executed..].iter().take_while(|it| !it.is_pending()).count();
        if self.has_pending() {
            return Some(if self.bytes > OVERRUN_MAX * self.bytes_max {
                Review::Failed
            } else {
                Review::Incomplete
            });
        }
        (self.is_sending, self.has_assumptions, self.has_doubts, self.has_remote) = Default::default();
        if self.predictor.has_mixed_orders() || self.is_unrepeatable {
            return Some(Review::Failed);
        }
        let Some(wrong) = self.first_wrong.take() else {
            self.budget.confirm();
            return Some(Review::Right);
        };
        if !self.is_whole {
            return Some(Review::Failed);
        }
        self.wrong_member = self.log.get(wrong).map_or(0, |it| it.member);
        self.chains.note_wrong(self.log.get(..=wrong).unwrap_or_default());
        self.budget.run_again(wrong as u64);
        Some(Review::Wrong)
    }
}
