//! How far a run may go on guesses, and how often it may be repeated.
//!
//! Work is counted in operations. The runs that were in vain may take a fixed multiple of the work that has proved
//! right, so an attempt's CPU time stays linear even if every guess is wrong.

/// How far beyond its first open guess a run may go at first: so much for each command or script, up to a limit.
const AHEAD_PER_STATEMENT: u64 = 128;
const AHEAD_AT_FIRST_MAX: u64 = 4_096;
/// It may go further by this multiple of the work before that guess.
const AHEAD_PER_CONFIRMED: u64 = 2;
/// The work in vain that each unit of confirmed work allows. It pays for seven runs of each stretch, so for that
/// depth of dependence.
const WASTE_PER_CONFIRMED: u64 = 32;

/// That of one attempt.
pub(crate) struct Budget {
    ahead_at_first: u64,
    /// So many more results are awaited before the first guess.
    waits_left: u8,
    /// The work of the present run, and what that was at its first open guess.
    position: u64,
    first_guess: Option<u64>,
    /// The most work from the start that has proved right, and what that was at the last wrong guess.
    confirmed: u64,
    last_wrong: u64,
    /// The work of the earlier runs.
    wasted: u64,
}

impl Budget {
    /// For so many commands and scripts, which await their first `waits` results.
    pub(crate) fn new(statements: usize, waits: u8) -> Budget {
        Budget {
            ahead_at_first: (AHEAD_PER_STATEMENT * statements as u64).min(AHEAD_AT_FIRST_MAX),
            waits_left: waits,
            position: 0,
            first_guess: None,
            confirmed: 0,
            last_wrong: 0,
            wasted: 0,
        }
    }

    pub(super) fn work(&mut self, operations: u64) {
        self.position += operations;
    }

    /// Whether the run could be repeated from where it is.
    pub(super) fn has_run_left(&self) -> bool {
        let allowed = WASTE_PER_CONFIRMED * (self.ahead_at_first / 2 + self.confirmed);
        self.has_open_guess() || self.wasted + self.position <= allowed
    }

    /// Whether the next unknown result is guessed and not awaited.
    pub(super) fn may_guess(&mut self) -> bool {
        let may_guess = self.waits_left == 0;
        self.waits_left = self.waits_left.saturating_sub(1);
        may_guess
    }

    /// Whether the later half of the confirmed work has had no wrong guess.
    pub(super) fn has_been_right_for_long(&self) -> bool {
        self.last_wrong < self.confirmed / 2
    }

    pub(super) fn open_guess(&mut self) {
        self.first_guess.get_or_insert(self.position);
    }

    pub(super) fn has_open_guess(&self) -> bool {
        self.first_guess.is_some()
    }

    /// Whether the open guesses have to be checked before the run goes on.
    pub(super) fn is_far_ahead(&self) -> bool {
        self.first_guess.is_some_and(|at| self.position - at > self.ahead_at_first + AHEAD_PER_CONFIRMED * at)
    }

    /// The run has been right so far.
    pub(super) fn confirm(&mut self) {
        (self.confirmed, self.first_guess) = (self.confirmed.max(self.position), None);
    }

    /// The run was right for so many operations, and starts again.
    pub(super) fn run_again(&mut self, right: u64) {
        self.confirmed = self.confirmed.max(right);
        self.wasted += std::mem::take(&mut self.position);
        (self.last_wrong, self.first_guess) = (self.confirmed, None);
    }
}
