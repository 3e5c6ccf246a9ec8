//! Linearizability of a key group: Wing and Gong's search with Lowe's memoization, on the sequential store.
//!
//! Each operation takes effect at one moment between its request and its reply; one in doubt, at any moment
//! after its request, or never. Exhausting the step budget is a violation of its own kind, never a pass.

use super::model::{Model, State, explains};
use crate::operation::{show, writes};
use crate::{Anomaly, CommandLine, Operation, Violation};
use std::collections::HashSet;
use std::rc::Rc;

/// Operations that the search may execute for one history.
pub(crate) const STEPS_MAX: usize = 500_000;
/// Operations of the longest valid order that a witness shows.
const SHOWN_MAX: usize = 6;

/// A valid order of some of the operations.
#[derive(Clone, Default)]
struct Prefix {
    /// Indices of operations.
    order: Vec<u8>,
    /// The same operations as a bit set.
    done: u64,
    state: Rc<State>,
}

/// Looks for an order that explains `history` on new keys. `read_all` shows those keys in a witness.
///
/// # Panics
/// If more than 64 operations may have taken effect.
pub(crate) fn check(history: &[Operation], read_all: &[CommandLine], steps_max: usize) -> Option<Violation> {
    let mut operations: Vec<&Operation> = history
        .iter()
        .filter(|operation| operation.is_acknowledged() || operation.is_write_in_doubt())
        .collect();
    assert!(operations.len() <= u64::BITS as usize, "a group is retired long before");
    // The stack tries the last first: acknowledged operations by reply time, then those in doubt.
    operations.sort_by_key(|operation| std::cmp::Reverse((!operation.is_acknowledged(), operation.ended)));
    let acknowledged = operations.iter().enumerate().filter(|(_, operation)| operation.is_acknowledged());
    let required: u64 = acknowledged.map(|(index, _)| 1 << index).sum();
    let mut stack = vec![Prefix::default()];
    let mut visited = HashSet::new();
    let mut longest = Prefix::default();
    let mut steps = 0;
    while let Some(prefix) = stack.pop() {
        if prefix.done & required == required {
            return None;
        }
        for index in candidates(&operations, prefix.done) {
            steps += 1;
            if steps > steps_max {
                let summary = format!("no order was found in {steps_max} steps");
                return Some(Violation::new(Anomaly::Undecided, &summary, &operations));
            }
            let Some(state) = apply(operations[index], &prefix.state) else { continue };
            let done = prefix.done | 1 << index;
            if visited.insert((done, Rc::clone(&state))) {
                stack.push(Prefix { order: [&prefix.order[..], &[index as u8]].concat(), done, state });
            }
        }
        if (prefix.done & required).count_ones() > (longest.done & required).count_ones() {
            longest = prefix;
        }
    }
    Some(witness(&operations, &longest, read_all))
}

/// The operations that may come next: no other that is left was acknowledged before they were sent.
fn candidates<'a>(operations: &'a [&Operation], done: u64) -> impl Iterator<Item = usize> + 'a {
    let left = (0..operations.len()).filter(move |index| done & 1 << index == 0);
    let acknowledged = left.clone().map(|index| operations[index]).filter(|other| other.is_acknowledged());
    let first_reply = acknowledged.map(|other| other.ended).min();
    left.filter(move |index| first_reply.is_none_or(|first| operations[*index].begun <= first))
}

/// The state after `operation`, if it can come now.
fn apply(operation: &Operation, before: &Rc<State>) -> Option<Rc<State>> {
    let mut model = Model::restore(before);
    if !explains(&model.execute(operation), operation) {
        return None;
    }
    let after =
        if operation.commands.iter().any(writes) { Rc::new(model.state()) } else { Rc::clone(before) };
    // An operation in doubt that changes nothing may as well not have happened.
    (operation.is_acknowledged() || after != *before).then_some(after)
}

/// The end of the longest valid order, what the keys hold then, and why no operation can follow.
fn witness(operations: &[&Operation], longest: &Prefix, read_all: &[CommandLine]) -> Violation {
    let shown = &longest.order[longest.order.len().saturating_sub(SHOWN_MAX)..];
    let shown: Vec<&Operation> = shown.iter().map(|index| operations[usize::from(*index)]).collect();
    let summary = format!("the longest valid order has {} operations and ends with", longest.order.len());
    let mut violation = Violation::new(Anomaly::NotLinearizable, &summary, &shown);
    let mut model = Model::restore(&longest.state);
    let reads = read_all.iter().map(|read| format!("{} -> {}", read.join(" "), show(&model.call(read))));
    let reads = reads.collect::<Vec<_>>().join("; ");
    violation.witness.push_str(&format!("\n  then the keys hold: {reads}\n  and none of these can follow:"));
    for index in candidates(operations, longest.done) {
        let expected = Model::restore(&longest.state).execute(operations[index]);
        let expected = expected.iter().map(show).collect::<Vec<_>>().join("; ");
        violation
            .witness
            .push_str(&format!("\n{}\n{:23}one store replies: {expected}", operations[index], ""));
    }
    violation
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::handmade::history;
    use crate::operation::{Form, Outcome, Script};

    fn anomaly(history: &[Operation]) -> Option<Anomaly> {
        check(history, &[], 1_000).map(|violation| violation.anomaly)
    }

    /// `before` is linearizable if followed by `good`, and is not if followed by `bad`.
    fn check_ending(before: &[&str], good: &str, bad: &str) {
        assert_eq!(anomaly(&history(&[before, &[good]].concat())), None, "{good}");
        assert_eq!(anomaly(&history(&[before, &[bad]].concat())), Some(Anomaly::NotLinearizable), "{bad}");
    }

    #[test]
    fn commands_with_several_keys_are_atomic() {
        let msets = ["1 4 MSET a 1 b 1 -> OK", "2 3 MSET a 2 b 2 -> OK"];
        check_ending(&msets, "5 6 MGET a b -> [1 1]", "5 6 MGET a b -> [1 2]");
        let union = ["1 2 SADD a 1 -> :1", "3 6 SUNIONSTORE a a b -> :1", "4 5 SADD a 2 -> :1"];
        check_ending(&union, "7 8 SMEMBERS a -> [2 1]", "7 8 SMEMBERS a -> [1]");
        let renames = ["1 2 SET a 1 -> OK", "3 5 RENAME a b -> OK", "3 5 RENAME a c -> -ERR no such key"];
        check_ending(&renames, "6 7 EXISTS b c -> :1", "6 7 EXISTS b c -> :2");
    }

    #[test]
    fn a_move_in_doubt_happens_wholly_or_not_at_all_and_a_refused_one_never() {
        let in_doubt = ["1 2 RPUSH a 1 -> :1", "3 ? BLMOVE a b LEFT LEFT 1", "4 5 LLEN a -> :1"];
        check_ending(&in_doubt, "6 7 LLEN a -> :0; LLEN b -> :1", "6 7 LLEN a -> :0; LLEN b -> :0");
        check_ending(&in_doubt, "6 7 LLEN a -> :1; LLEN b -> :0", "6 7 LLEN a -> :1; LLEN b -> :1");
        check_ending(
            &["1 2 RPUSH a 1 -> :1", "3 refused RPOPLPUSH a b"],
            "4 5 LLEN b -> :0",
            "4 5 LLEN b -> :1",
        );
    }

    #[test]
    fn a_blocking_pop_times_out_only_if_its_lists_were_empty() {
        check_ending(&["2 3 RPUSH b 1 -> :1"], "1 9 BLPOP a b 1 -> nil", "4 9 BLPOP a b 1 -> nil");
    }

    #[test]
    fn an_error_ends_a_script_and_undoes_nothing() {
        for (read, expected) in [("[1 nil]", None), ("[nil nil]", Some(Anomaly::NotLinearizable))] {
            let mut history = history(&["1 2 SET a 1; LPOP a; SET b 1", &format!("3 4 MGET a b -> {read}")]);
            history[0].form = Form::Script(Script { command: "EVAL", declared_max: 0, stops_at_error: true });
            history[0].outcome = Outcome::Stopped("WRONGTYPE in a script".to_owned());
            assert_eq!(anomaly(&history), expected, "{read}");
        }
    }

    #[test]
    fn an_exhausted_search_budget_fails_the_check() {
        let pushes: Vec<String> = (0..12).map(|element| format!("1 ? RPUSH a {element}")).collect();
        let operations: Vec<&str> = pushes.iter().map(String::as_str).chain(["2 3 LLEN a -> :99"]).collect();
        assert_eq!(anomaly(&history(&operations)), Some(Anomaly::Undecided));
    }
}
