//! LMOVE, SMOVE and similar between two primaries: only the element is sent, not the collections.

use super::{Answer, Next, Plan, is_error};
use crate::transaction::message::Action;
use crate::transaction::round::Slot;
use crate::transaction::{Operation, Planner};
use crate::wire::Scope;
use commands::Run;
use commands::cross_shard::{Transfer, transfer};
use protocol::Value;

/// A move whose keys are being read.
pub(crate) struct Move {
    transfer: Transfer,
    /// The element of a list, or whether the set has it.
    found: Answer,
    /// The lengths of destination and source, or WRONGTYPE.
    destination: Option<Slot>,
    source: Option<Slot>,
}

/// `None` if the command moves no element.
pub(super) fn begin(planner: &mut Planner<'_>) -> Option<Next> {
    let args = planner.args;
    let transfer = match transfer(planner.command, args)? {
        Ok(transfer) => transfer,
        Err(text) => return Some(planner.error(&text.to_string())),
    };
    if let Some(slot) = planner.rounds.next_elements.pop_front() {
        // Both keys are locked, and the first of the run has shown that the destination is a list.
        let found = planner.rounds.take(slot);
        if let Some((Value::Bulk(element), _)) = protocol::decode(&found).ok().flatten() {
            push_and_pop(planner, &transfer, &element);
        }
        return Some(Next::Done(Answer::Known(found)));
    }
    let from = planner.participant_of(args.at(1));
    let look =
        if matches!(planner.scope, Scope::Attempt | Scope::Reattempt) { Action::Peek } else { Action::Run };
    let found =
        planner.read(from, look, &[transfer.look, args.at(1), transfer.index.unwrap_or_else(|| args.at(3))]);
    // An idle consumer does not need the destination. One that has been woken does.
    let destination = (!planner.scope.is_attempt() || planner.scope == Scope::Reattempt)
        .then(|| look_at_destination(planner, &transfer));
    let source =
        transfer.index.is_none().then(|| planner.read(from, Action::Run, &[transfer.len, args.at(1)]));
    if let (Some(index), Scope::Keys, Run::Write(_)) = (transfer.index, planner.scope, planner.command.run) {
        look_ahead(planner, from, transfer.look, index);
    }
    Some(Next::Wait(Plan::Move(Box::new(Move {
        transfer,
        found: Answer::Result(found),
        destination,
        source,
    }))))
}

/// Consumers of a queue send the same command: one round reads the elements for all consecutive ones.
fn look_ahead(planner: &mut Planner<'_>, from: usize, look: &[u8], index: &[u8]) {
    for batch in 1..=planner.repeats {
        let index = if index == b"0" { batch.to_string() } else { format!("-{}", batch + 1) };
        let slot = planner.read(from, Action::Run, &[look, planner.args.at(1), index.as_bytes()]);
        planner.rounds.next_elements.push_back(slot);
    }
}

fn push_and_pop(planner: &mut Planner<'_>, transfer: &Transfer, element: &[u8]) {
    let args = planner.args;
    let from = planner.participant_of(args.at(1));
    let to = planner.participant_of(args.at(2));
    let operation = Operation { action: Action::Run, ..planner.operation };
    let take = [transfer.take, args.at(1), element];
    planner.rounds.push_blind(to, operation, &[transfer.add, args.at(2), element]);
    planner.rounds.push_blind(from, operation, &take[..if transfer.index.is_some() { 2 } else { 3 }]);
    planner.rounds.has_writes = true;
}

fn look_at_destination(planner: &mut Planner<'_>, transfer: &Transfer) -> Slot {
    let args = planner.args;
    let to = planner.participant_of(planner.args.at(2));
    planner.read(to, Action::Run, &[transfer.len, args.at(2)])
}

impl Move {
    pub(super) fn resume(self, planner: &mut Planner<'_>) -> Next {
        let found = self.found.resolve(planner.rounds, planner.operation.version);
        let has_source = self.source.is_some_and(|slot| planner.rounds.take(slot) != b":0\r\n");
        let decoded = protocol::decode(&found).ok().flatten().map(|(value, _)| value);
        let args = planner.args;
        let element = match (&decoded, planner.command.run) {
            (Some(Value::Bulk(element)), _) => Some(&element[..]),
            // A guess may be a number for a list too.
            (Some(Value::Integer(1)), _) if self.transfer.index.is_none() => Some(args.at(3)),
            // To a client that has blocked, a key of another type is one that has nothing.
            (Some(Value::Error(_)), _) if !planner.scope.is_reattempt() => {
                return Next::Done(Answer::Known(found));
            }
            (_, Run::Blocking(blocking)) => return Next::Done(Answer::Known(planner.nothing(blocking))),
            _ => None,
        };
        let Some(destination) = self.destination.map(|slot| planner.rounds.take(slot)) else {
            planner.rounds.takes_locks = true;
            let destination = Some(look_at_destination(planner, &self.transfer));
            return Next::Wait(Plan::Move(Box::new(Move {
                found: Answer::Known(found),
                destination,
                ..self
            })));
        };
        // The type of the destination matters if there is a source, though that may lack the element.
        if is_error(&destination) && (element.is_some() || has_source) {
            planner.rounds.next_elements.clear();
            return Next::Done(Answer::Known(destination));
        }
        if let Some(element) = element {
            push_and_pop(planner, &self.transfer, element);
        }
        Next::Done(Answer::Known(found))
    }
}
