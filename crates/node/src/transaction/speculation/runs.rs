//! What a run takes over from the one before: the operations that participants need not run again, and the requests
//! that need not be planned again.
//!
//! A script makes the same calls whenever it gets the same replies. So a request whose guesses were right is *kept*:
//! its operations go into the log as they were, and its reply stays. Those that a participant has undone meanwhile
//! run again, and their former results are assumptions like any other.

use super::log::{Logged, Outcome};
use super::predictor::Prediction;
use super::{Need, ROUND_OPERATIONS_MAX, Speculation};
use std::collections::VecDeque;
use stdx::planted;

/// The operations of a request, if they are the first.
fn leading(all: &VecDeque<Logged>, member: u16) -> impl Iterator<Item = &Logged> {
    all.iter().take_while(move |it| it.member == member)
}

impl Speculation {
    /// Begins a run after [`Review::Wrong`](super::Review::Wrong). `may_keep` says of each request that has ended
    /// whether its reply and its operations are all that it has done.
    pub(crate) fn run_again(&mut self, may_keep: impl Iterator<Item = bool>) {
        self.predictor.run_again();
        self.drop_undone(u16::MAX);
        self.right = may_keep.map(|it| it.then_some(0)).collect();
        for logged in self.log.drain(..).rev() {
            if let Some(count) = self.right.get_mut(usize::from(logged.member)) {
                let is_right = !logged.is_wrong || planted("keep-a-request-with-a-wrong-guess");
                // Keeping does not yield to other clients.
                *count = count.filter(|it| is_right && *it < ROUND_OPERATIONS_MAX).map(|it| it + 1);
            }
            self.shares[logged.participant].ahead.push_front(logged);
        }
        (self.executed, self.executed_here, self.made_before_round) = (0, 0, 0);
        for participant in 0..self.shares.len() {
            if std::mem::take(&mut self.shares[participant].has_overtaken) {
                self.diverge(participant);
            }
        }
    }

    /// Makes the operations that the next request has made in the former run. False if it has to be planned again.
    pub(crate) fn keep(&mut self, member: u16) -> bool {
        let is_kept = self.can_keep(member);
        for participant in (0..self.shares.len()).filter(|_| is_kept) {
            while let Some(logged) = self.shares[participant].ahead.pop_front_if(|it| it.member == member) {
                let logged = self.repeat(logged);
                self.log.push(logged);
            }
            while let Some(logged) = self.shares[participant].undone.pop_front_if(|it| it.member == member) {
                let outcome = Outcome::Pending(logged.result().cloned().map(Prediction::exact));
                let logged = self.repeat(Logged { outcome, ..logged });
                self.push_pending(logged);
                (self.has_assumptions, self.has_ever_assumed) = (true, true);
            }
        }
        self.drop_undone(member);
        is_kept
    }

    fn can_keep(&mut self, member: u16) -> bool {
        if self.right.get(usize::from(member)).is_none_or(Option::is_none) {
            return false;
        }
        for participant in 0..self.shares.len() {
            if self.shares[participant].ahead.front().is_some_and(|it| it.member < member) {
                self.diverge(participant);
            }
        }
        let found =
            self.shares.iter().flat_map(|it| leading(&it.ahead, member).chain(leading(&it.undone, member)));
        // There are more if a run before the former one has made more.
        self.right[usize::from(member)].take() == Some(found.count())
            && self.predictor.finds_the_same(self.shares.iter().flat_map(|it| leading(&it.undone, member)))
    }

    fn repeat(&mut self, logged: Logged) -> Logged {
        self.budget.work(1);
        self.predictor.repeat(&logged, self.log.len());
        // The request may have waited for the result.
        Logged { assumed: logged.assumed.or(Some(Need::Result)), slot: None, ..logged }
    }

    /// No request up to this one will be kept any more.
    pub(super) fn drop_undone(&mut self, member: u16) {
        self.right.iter_mut().take(usize::from(member) + 1).for_each(|it| *it = None);
        for share in &mut self.shares {
            while let Some(logged) = share.undone.pop_front_if(|it| it.member <= member) {
                self.bytes -= logged.log_bytes();
            }
        }
    }

    /// If a participant has run operations that the run has not made, it undoes all, and gets those of the run again.
    pub(super) fn diverge(&mut self, participant: usize) {
        let share = &mut self.shares[participant];
        if share.ahead.is_empty() {
            return;
        }
        for logged in share.ahead.drain(..) {
            match self.right.get(usize::from(logged.member)) {
                Some(Some(_)) => share.undone.push_back(logged),
                _ => self.bytes -= logged.log_bytes(),
            }
        }
        for (at, logged) in self.log.iter_mut().enumerate().filter(|(_, it)| it.participant == participant) {
            // A command that waited for another participant has taken this result since, and freed its slot.
            if at < self.made_before_round && !planted("keep-a-freed-slot") && logged.slot.take().is_some() {
                logged.assumed = Some(Need::Result);
            }
            logged.outcome = Outcome::Pending(logged.result().cloned().map(Prediction::exact));
            self.has_assumptions |= logged.assumed.is_some();
            (self.pending, self.pending_bytes) =
                (self.pending + 1, self.pending_bytes + logged.round_bytes());
        }
        (self.executed, self.executed_here, share.needs_undo) = (0, 0, true);
        self.has_remote |= !share.is_here;
    }

    /// No further operation of the former run will be made again.
    pub(super) fn diverge_all(&mut self) {
        (0..self.shares.len()).for_each(|participant| self.diverge(participant));
    }
}
