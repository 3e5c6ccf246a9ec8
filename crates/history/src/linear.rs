//! Linearizability of one key: is there an order of its operations, each at a moment between its request and
//! its reply, in which every reply is right?
//!
//! The search is Wing and Gong's with Lowe's memoisation: the operations ordered so far are a bit set, and no
//! set is visited twice with the same value of the key. Keys are independent, so each is searched alone.
//!
//! The search has a step budget. A history not decided within it is reported as undecided, never as correct.

use crate::{Action, End, OPERATIONS_PER_KEY_MAX, Operation, Seen};
use std::collections::HashSet;
use stdx::Mono;

/// Steps of the search for one key.
pub const STEPS_MAX: usize = 2_000_000;

/// What the search has found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// There is such an order.
    Linearizable,
    /// There is none.
    Violated,
    /// The budget is spent.
    Undecided,
}

/// An operation that has to be put in order, or may be.
struct Candidate {
    action: Action,
    begun: Mono,
    /// The latest moment and the answer; `None` if it may also never have happened.
    answered: Option<(Mono, Seen)>,
}

/// Decides about the operations of one key that did not exist before, in at most `steps_max` steps.
///
/// # Panics
/// If there are more operations than [`OPERATIONS_PER_KEY_MAX`] and a few.
pub fn check(operations: &[Operation], steps_max: usize) -> Verdict {
    let mut candidates: Vec<Candidate> = operations
        .iter()
        .filter_map(|operation| {
            let answered = match operation.end {
                End::Answered(at, seen) => Some((at, seen)),
                End::Unknown if operation.action.writes() => None,
                End::Unknown | End::Refused => return None,
            };
            Some(Candidate { action: operation.action, begun: operation.begun, answered })
        })
        .collect();
    candidates.sort_by_key(|candidate| candidate.begun);
    assert!(
        candidates.len() <= u128::BITS as usize,
        "more than {OPERATIONS_PER_KEY_MAX} operations of a key"
    );
    search(&candidates, steps_max)
}

fn search(candidates: &[Candidate], steps_max: usize) -> Verdict {
    let answered: u128 = bits(candidates, |candidate| candidate.answered.is_some());
    let mut known: HashSet<(u128, Option<i64>)> = HashSet::new();
    let mut open: Vec<(u128, Option<i64>)> = vec![(0, None)];
    let mut steps = 0;
    while let Some((done, value)) = open.pop() {
        if done & answered == answered {
            return Verdict::Linearizable;
        }
        steps += 1;
        if steps > steps_max {
            return Verdict::Undecided;
        }
        let is_open = |index: usize| done & (1 << index) == 0;
        let remaining = candidates.iter().enumerate().filter(|(index, _)| is_open(*index));
        // An operation that begins after another has ended is ordered after it.
        let ends = remaining.clone().filter_map(|(_, candidate)| candidate.answered).map(|(at, _)| at);
        let first_end = ends.min().expect("something is not in order yet");
        let begun = open.len();
        for (index, candidate) in remaining.take_while(|(_, candidate)| candidate.begun <= first_end) {
            let (next, seen) = candidate.action.apply(value);
            let fits = candidate.answered.is_none_or(|(_, answer)| answer == seen);
            let has_effect = candidate.answered.is_some() || next != value;
            if fits && has_effect && known.insert((done | (1 << index), next)) {
                open.push((done | (1 << index), next));
            }
        }
        // What may never have happened is tried last.
        open[begun..].sort_by_key(|(next, _)| next & !done & answered != 0);
    }
    Verdict::Violated
}

fn bits(candidates: &[Candidate], holds: impl Fn(&Candidate) -> bool) -> u128 {
    candidates.iter().enumerate().filter(|(_, candidate)| holds(candidate)).map(|(index, _)| 1 << index).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Action::{Del, Get, Incr, Set, SetNx};
    use Verdict::{Linearizable, Undecided, Violated};

    /// Operations as action, begin, end and answer; an end of 0 is an unknown one.
    fn decide(operations: &[(Action, u64, u64, Seen)]) -> Verdict {
        let operations: Vec<Operation> = operations
            .iter()
            .map(|&(action, begun, ended, seen)| Operation {
                session: 0,
                action,
                begun: Mono(begun),
                end: if ended == 0 { End::Unknown } else { End::Answered(Mono(ended), seen) },
            })
            .collect();
        check(&operations, 10_000)
    }

    const DONE: Seen = Seen::Done;

    fn value(value: i64) -> Seen {
        Seen::Value(Some(value))
    }

    #[test]
    fn stale_reads_and_lost_writes_are_violations() {
        assert_eq!(decide(&[(Set(1), 1, 2, DONE), (Get, 3, 4, value(1))]), Linearizable);
        assert_eq!(decide(&[(Set(1), 1, 2, DONE), (Get, 3, 4, Seen::Value(None))]), Violated);
        assert_eq!(decide(&[(Set(1), 1, 5, DONE), (Get, 3, 4, Seen::Value(None))]), Linearizable);
        let stale = [(Set(1), 1, 2, DONE), (Set(2), 3, 4, DONE), (Get, 5, 6, value(1))];
        assert_eq!(decide(&stale), Violated);
        // A read that saw a write before its answer: a later read must not miss it.
        let back = [(Set(1), 1, 9, DONE), (Get, 2, 3, value(1)), (Get, 4, 5, Seen::Value(None))];
        assert_eq!(decide(&back), Violated);
        let returned = [(Set(1), 1, 2, DONE), (Del, 3, 4, Seen::Number(1)), (Get, 5, 6, value(1))];
        assert_eq!(decide(&returned), Violated, "a deleted key is back");
    }

    #[test]
    fn a_write_in_doubt_applies_at_most_once_and_may_be_late() {
        let doubt = (Set(7), 1, 0, DONE);
        assert_eq!(decide(&[doubt, (Get, 3, 4, Seen::Value(None)), (Get, 8, 9, value(7))]), Linearizable);
        assert_eq!(decide(&[doubt, (Get, 3, 4, value(7)), (Get, 8, 9, Seen::Value(None))]), Violated);
        let twice = [(Incr, 1, 0, DONE), (Get, 3, 4, value(1)), (Get, 5, 6, value(2))];
        assert_eq!(decide(&twice), Violated);
    }

    #[test]
    fn results_of_conditional_writes_are_checked() {
        let taken =
            [(SetNx(1), 1, 3, Seen::Number(1)), (SetNx(2), 2, 4, Seen::Number(0)), (Get, 5, 6, value(1))];
        assert_eq!(decide(&taken), Linearizable);
        let both = [(SetNx(1), 1, 3, Seen::Number(1)), (SetNx(2), 2, 4, Seen::Number(1))];
        assert_eq!(decide(&both), Violated);
    }

    #[test]
    fn an_exhausted_search_budget_fails_the_check() {
        let mut operations: Vec<_> = (1..40).map(|number| (Set(number), 1, 0, DONE)).collect();
        operations.push((Get, 2, 3, value(100)));
        assert_eq!(decide(&operations), Undecided);
    }
}
