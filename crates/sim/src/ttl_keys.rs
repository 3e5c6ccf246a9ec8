//! The TTL workload: keys that are written once with a TTL, and perhaps persisted before they expire.
//!
//! When exactly a key expires depends on clocks. But a key whose `PERSIST` succeeded must exist forever,
//! whichever node is its primary by then, unless it is evicted.

use history::{Action, End, Operation, Seen};

/// Whether this is the history of such a key.
pub(crate) fn is_ttl_key(operations: &[Operation]) -> bool {
    operations.first().is_some_and(|operation| matches!(operation.action, Action::SetWithTtl(..)))
}

/// Checks a key that was read after everything had ended.
pub(crate) fn check(operations: &[Operation]) -> Result<(), String> {
    let Some(Action::SetWithTtl(value, _)) = operations.first().map(|operation| operation.action) else {
        return Err("it was never written".to_owned());
    };
    let mut answers = operations.iter().filter_map(|operation| match operation.end {
        End::Answered(_, seen) => Some((operation.action, seen)),
        _ => None,
    });
    let is_evicted = operations.iter().any(|operation| operation.action == Action::Del);
    let stays = !is_evicted && answers.clone().any(|answer| answer == (Action::Persist, Seen::Number(1)));
    match answers.rfind(|(action, _)| *action == Action::Get) {
        Some((_, Seen::Value(Some(last)))) if last != value => Err(format!("{last} was never written")),
        Some((_, Seen::Value(None))) if stays => Err("it was told to stay and is gone".to_owned()),
        // Without a final read the run has already failed for another reason.
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Mono;

    fn decide(persisted: i64, last: Option<i64>) -> Result<(), String> {
        let answers = [
            (Action::SetWithTtl(7, 100), Seen::Done),
            (Action::Persist, Seen::Number(persisted)),
            (Action::Get, Seen::Value(last)),
        ];
        let operation = |(at, (action, seen))| Operation {
            session: 0,
            action,
            begun: Mono(at),
            end: End::Answered(Mono(at), seen),
        };
        check(&(1..).zip(answers).map(operation).collect::<Vec<_>>())
    }

    #[test]
    fn a_persisted_key_must_not_expire() {
        assert_eq!(decide(1, Some(7)), Ok(()));
        assert_eq!(decide(0, None), Ok(()));
        assert!(decide(1, None).is_err());
        assert!(decide(1, Some(8)).is_err());
    }
}
