//! What a pop from the keys of several partitions does next, given their answers to a poll.
//!
//! A poll takes no locks, yet shows the keys of a queued client as of one moment, its start. A key that is empty
//! has had nothing for the client since it was queued, or that would be reserved; and a reserved element stays
//! until the client takes it. So the client may pop that element alone, or answer that there is none.

use crate::transaction::time::outlasts;
use crate::wire::poll::{Finding, Polled};
use std::time::Duration;
use stdx::{Mono, planted};

/// How long keys may stay without a clear answer before an attempt, which takes locks, settles them. Less for a
/// client with a reservation, since other commands wait for that.
const UNCLEAR_MAX: Duration = Duration::from_secs(1);
const UNCLEAR_WITH_RESERVATION_MAX: Duration = Duration::from_millis(100);
/// And for how many polls at least: on a starved node, one may take that long.
const UNCLEAR_POLLS_MIN: u32 = 8;
/// Beyond so many attempts, clients wait without locks. First attempts share transactions; later ones cannot.
const FIRST_ATTEMPTS_MAX: usize = 128;
const LATER_ATTEMPTS_MAX: usize = 2;
/// The pause between polls doubles within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(160);

/// What follows a poll. Numbers count the command's keys from 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Next {
    /// An attempt on all keys.
    Attempt,
    /// A first attempt on the keys up to this one.
    AttemptUpTo(usize),
    /// A pop of the elements that are reserved in this key.
    Claim(usize),
    /// The client joins the queues anew.
    Await,
    PollAgain,
    PollAfter(Duration),
    /// The reply that there is no data.
    Nothing,
    /// The error that a primary cannot be reached.
    Unavailable,
}

/// What counts besides the answers.
#[derive(Clone, Copy)]
pub(crate) struct Situation {
    pub(crate) now: Mono,
    /// The client's timeout has passed.
    pub(crate) is_over: bool,
    /// How many attempts on several keys the polls of this worker have under way.
    pub(crate) attempts: usize,
    /// How long a command waits for a primary.
    pub(crate) patience: Duration,
}

/// The keys that one primary is asked about.
pub(crate) struct Part {
    pub(crate) keys: Vec<usize>,
    /// It answers as the poll starts.
    pub(crate) is_local: bool,
    /// It had woken the client before the poll started.
    pub(crate) has_woken: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Answer {
    #[default]
    Awaited,
    Failed,
    NotQueued,
    Found(Finding),
}

/// What is known of a key since the client was last queued.
#[derive(Clone, Copy, Default)]
struct Key {
    answer: Answer,
    /// The answer to the poll before.
    former: Answer,
    /// The client was queued, or had its reservation, when this poll started.
    held_at_start: bool,
    /// In this poll, or in an earlier one at whose start the client was queued on all keys.
    has_been_empty: bool,
}

/// The polls of one client.
#[derive(Default)]
pub(crate) struct Polls {
    keys: Vec<Key>,
    parts: Vec<Part>,
    /// The round of the first part; each has its own.
    first_round: u64,
    started_at: Mono,
    has_blocked: bool,
    /// A wake-up has come during this poll.
    pub(crate) is_woken: bool,
    unclear_since: Option<Mono>,
    unclear_polls: u32,
    pause: Duration,
}

impl Polls {
    pub(crate) fn start(&mut self, parts: Vec<Part>, first_round: u64, now: Mono) {
        self.keys.resize(parts.iter().map(|part| part.keys.len()).sum(), Key::default());
        // Otherwise an element may have gone from a key that was not watched yet to one that had been empty.
        let was_one_moment = self.keys.iter().all(|key| key.held_at_start);
        for key in &mut self.keys {
            key.former = std::mem::take(&mut key.answer);
            key.has_been_empty &= was_one_moment;
            key.held_at_start = false;
        }
        self.parts = parts;
        self.first_round = first_round;
        self.started_at = now;
        self.is_woken = false;
    }

    /// The client joins the queues anew, so earlier answers say nothing.
    pub(crate) fn note_queued(&mut self) {
        self.keys.clear();
        self.has_blocked = true;
    }

    /// Takes a primary's reply; false if it is none to this poll.
    pub(crate) fn take(&mut self, round: u64, reply: &[u8], now: Mono) -> bool {
        let at = round.checked_sub(self.first_round).and_then(|at| usize::try_from(at).ok());
        let Some(part) = at.and_then(|at| self.parts.get(at)) else { return false };
        let Some(Polled { findings, queued_for }) = Polled::decode(reply, part.keys.len()) else {
            part.keys.iter().for_each(|at| self.keys[*at].answer = Answer::Failed);
            return true;
        };
        let was_queued = queued_for.is_some_and(|time| outlasts(time, now.since(self.started_at)));
        let was_reserved =
            part.has_woken && findings.iter().filter(|it| **it == Finding::Reserved).count() == 1;
        for (at, finding) in part.keys.iter().zip(findings) {
            let key = &mut self.keys[*at];
            key.answer = if self.has_blocked && queued_for.is_none() {
                Answer::NotQueued
            } else {
                Answer::Found(finding)
            };
            key.has_been_empty |= matches!(key.answer, Answer::Found(Finding::Empty | Finding::OtherType));
            key.held_at_start = match finding {
                Finding::Emptied => false,
                _ if part.is_local => true,
                Finding::Reserved => was_reserved || key.former == key.answer,
                _ => was_queued || matches!(key.former, Answer::Found(_)),
            };
        }
        true
    }

    /// `None` while that depends on replies which are yet to come.
    pub(crate) fn next(&mut self, situation: Situation) -> Option<Next> {
        if !self.has_blocked {
            return self.next_before_blocking(situation.attempts);
        }
        let next = match self.claim() {
            Some(next) => next,
            None if self.has(Answer::Awaited) => return None,
            None => self.next_without_claim(situation),
        };
        if matches!(next, Next::Claim(_)) {
            self.unclear_since = None;
        }
        Some(next)
    }

    /// Such a poll is only a hint: the attempt looks again, and so does the await.
    fn next_before_blocking(&self, attempts: usize) -> Option<Next> {
        for (at, key) in self.keys.iter().enumerate() {
            match key.answer {
                Answer::Awaited => return None,
                Answer::Found(Finding::Empty | Finding::Promised | Finding::Changing) => {}
                Answer::Found(Finding::NeedsAttempt) | Answer::Failed if attempts >= FIRST_ATTEMPTS_MAX => {
                    break;
                }
                Answer::Found(Finding::NeedsAttempt) => return Some(Next::AttemptUpTo(at)),
                _ => return Some(Next::Attempt),
            }
        }
        Some(Next::Await)
    }

    /// What follows if the first key with elements is reserved for the client.
    fn claim(&self) -> Option<Next> {
        let is_passed = |key: &Key| {
            matches!(key.answer, Answer::Found(Finding::Empty | Finding::OtherType))
                || key.answer == Answer::Awaited && planted("claim-before-earlier-keys-are-known")
        };
        let at = self.keys.iter().position(|key| !is_passed(key))?;
        let keys = &self.keys[..=at];
        if keys[at].answer != Answer::Found(Finding::Reserved) {
            return None;
        }
        if keys.iter().any(|key| key.answer == Answer::Found(Finding::OtherType)) {
            return Some(Next::Attempt);
        }
        let has_one_primary = self.parts.iter().any(|part| part.keys.get(at) == Some(&at));
        let is_one_moment = has_one_primary || keys.iter().all(|key| key.held_at_start);
        (is_one_moment || planted("claim-before-earlier-keys-are-known")).then_some(Next::Claim(at))
    }

    fn next_without_claim(&mut self, situation: Situation) -> Next {
        let Situation { now, is_over, attempts, patience } = situation;
        let has_failed = self.has(Answer::Failed);
        let is_reserved = self.has(Answer::Found(Finding::Reserved));
        // While elements go to older clients, this one is moving up.
        let is_unclear = has_failed
            || (is_over || is_reserved)
                && self.has(Answer::Found(Finding::Changing))
                && !self.has(Answer::Found(Finding::Promised));
        self.unclear_since = self.unclear_since.or(Some(now)).filter(|_| is_unclear);
        let unclear_max = if is_reserved { UNCLEAR_WITH_RESERVATION_MAX } else { UNCLEAR_MAX };
        self.unclear_polls = if is_unclear { self.unclear_polls.saturating_add(1) } else { 0 };
        let unclear_for = self.unclear_since.map_or(Duration::ZERO, |at| now.since(at));
        if has_failed && unclear_for > patience {
            return Next::Unavailable;
        }
        // Its attempt would wait there for younger clients too, which may be waiting for it.
        if self.has(Answer::NotQueued) && !has_failed {
            return Next::Await;
        }
        let stays_unclear = unclear_for > unclear_max && self.unclear_polls >= UNCLEAR_POLLS_MIN;
        // Attempts that are under way may be waiting for this client's reservation.
        if (stays_unclear || self.has(Answer::Found(Finding::NeedsAttempt)))
            && (is_reserved || attempts < LATER_ATTEMPTS_MAX && !has_failed)
        {
            self.unclear_since = None;
            return Next::Attempt;
        }
        if self.has(Answer::NotQueued) || !(has_failed || is_reserved || is_over) {
            return Next::Await;
        }
        let has_nothing = !has_failed && !is_reserved && self.keys.iter().all(|key| key.has_been_empty);
        if has_nothing && self.keys.iter().all(|key| key.held_at_start) {
            return Next::Nothing;
        }
        let is_emptied = self.has(Answer::Found(Finding::Emptied));
        if has_nothing || self.is_woken || (is_reserved || is_emptied) && !has_failed {
            // Without a round trip, nothing could change between two polls.
            let is_local = self.parts.iter().all(|part| part.is_local);
            return if is_local { Next::PollAfter(PAUSE_MIN) } else { Next::PollAgain };
        }
        self.pause = (self.pause * 2).clamp(PAUSE_MIN, PAUSE_MAX);
        Next::PollAfter(self.pause)
    }

    fn has(&self, answer: Answer) -> bool {
        self.keys.iter().any(|key| key.answer == answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What follows the last of these polls of a client that has timed out on two keys of two other nodes. Each answer
    /// is a finding, and whether the client was queued there long before.
    fn after(answers: &[[(Finding, bool); 2]]) -> Option<Next> {
        let (mut polls, now) = (Polls::default(), Mono(0) + Duration::from_millis(1));
        polls.note_queued();
        let mut next = None;
        for answers in answers {
            let parts = (0..2).map(|at| Part { keys: vec![at], is_local: false, has_woken: false });
            polls.start(parts.collect(), 0, Mono(0));
            for (round, (finding, is_early)) in (0..).zip(*answers) {
                let (mut reply, queued_for) = (Vec::new(), Duration::from_secs(u64::from(is_early)));
                Polled { findings: vec![finding], queued_for: Some(queued_for) }.encode(&mut reply);
                assert!(polls.take(round, &reply, now));
            }
            next = polls.next(Situation { now, is_over: true, attempts: 0, patience: Duration::MAX });
        }
        next
    }

    #[test]
    fn keys_that_were_empty_at_different_times_are_nothing_only_if_all_were_watched_throughout() {
        let (empty, changing) = ((Finding::Empty, true), (Finding::Changing, true));
        assert_eq!(after(&[[changing, empty], [empty, changing]]), Some(Next::Nothing));
        for late in [(Finding::Emptied, true), (Finding::Empty, false), (Finding::Changing, false)] {
            assert_ne!(after(&[[late, empty]]), Some(Next::Nothing), "{late:?}");
            assert_ne!(after(&[[late, empty], [empty, changing]]), Some(Next::Nothing), "{late:?}");
            assert_eq!(after(&[[late, empty], [empty, empty]]), Some(Next::Nothing), "{late:?}");
        }
    }
}
