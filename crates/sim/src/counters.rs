//! Keys that are only ever incremented: a checker that needs no search, for histories of any length.
//!
//! Every `INCR` returns its position in the order. So replies are distinct and follow real time, and the
//! final value is at least the number of acknowledged increments, plus at most those in doubt.

use history::{Action, End, Operation, Seen};
use stdx::Mono;

/// Checks a counter up to its first eviction, which the history has as a `DEL`. `last` is its final value, if that was read.
pub(crate) fn check(operations: &[Operation], last: Option<i64>) -> Result<(), String> {
    let evicted_at = operations.iter().find(|it| it.action == Action::Del).map(|it| it.begun);
    let increments = operations.iter().filter(|operation| operation.action == Action::Incr);
    let (mut answered, mut in_doubt): (Vec<(Mono, Mono, i64)>, i64) = (Vec::new(), 0);
    for operation in increments {
        match operation.end {
            End::Answered(at, _) if evicted_at.is_some_and(|evicted_at| evicted_at <= at) => {}
            End::Answered(at, Seen::Number(number)) => answered.push((operation.begun, at, number)),
            End::Answered(_, seen) => return Err(format!("INCR answered {seen:?}")),
            End::Unknown => in_doubt += 1,
            End::Refused => {}
        }
    }
    let mut numbers: Vec<i64> = answered.iter().map(|(.., number)| *number).collect();
    numbers.sort_unstable();
    if let Some(twice) = numbers.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(format!("two increments were answered {}", twice[0]));
    }
    let mut by_end = answered.clone();
    by_end.sort_by_key(|(_, end, _)| *end);
    answered.sort_by_key(|(begun, ..)| *begun);
    let (mut ended, mut highest) = (by_end.iter().peekable(), 0);
    for (begun, _, number) in &answered {
        while let Some((.., earlier)) = ended.next_if(|(_, end, _)| end < begun) {
            highest = highest.max(*earlier);
        }
        if *number <= highest {
            return Err(format!(
                "an increment was answered {number} after another had been answered {highest}"
            ));
        }
    }
    let Some(last) = last.filter(|_| evicted_at.is_none()) else { return Ok(()) };
    let least = answered.len() as i64;
    if last < least || last > least + in_doubt {
        return Err(format!("{least} increments acknowledged, {in_doubt} in doubt, but it stands at {last}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decide(increments: &[(u64, u64, i64)], last: i64) -> Result<(), String> {
        let operations: Vec<Operation> = increments
            .iter()
            .map(|&(begun, ended, number)| Operation {
                session: 0,
                action: Action::Incr,
                begun: Mono(begun),
                end: if ended == 0 { End::Unknown } else { End::Answered(Mono(ended), Seen::Number(number)) },
            })
            .collect();
        check(&operations, Some(last))
    }

    #[test]
    fn every_rule_has_its_case() {
        assert_eq!(decide(&[(1, 3, 2), (2, 4, 1), (5, 0, 0)], 2), Ok(()));
        assert_eq!(decide(&[(1, 3, 2), (2, 4, 1), (5, 0, 0)], 3), Ok(()));
        for (increments, last, rule) in [
            (&[(1, 3, 1), (2, 4, 1)][..], 2, "two increments"),
            (&[(1, 2, 2), (3, 4, 1)][..], 2, "after another"),
            (&[(1, 2, 1), (3, 4, 2)][..], 1, "stands at 1"),
            (&[(1, 2, 1), (3, 0, 0)][..], 3, "stands at 3"),
        ] {
            let broken = decide(increments, last).expect_err(rule);
            assert!(broken.contains(rule), "{broken}");
        }
    }
}
