//! Commands that pop from their first non-empty key (BLPOP, LMPOP), or read all non-empty ones (XREAD).
//!
//! They run on neighbouring keys of one primary at a time. The keys that were found empty stay locked.

use super::{Answer, Next, Plan, is_error, partitions_of};
use crate::base::Argv;
use crate::base::merge::append_elements;
use crate::shared::Routing;
use crate::transaction::Planner;
use crate::transaction::message::Action;
use crate::transaction::round::Slot;
use crate::wire::Scope;
use cluster::FeatureLevel;
use commands::cross_shard::waiting_form;
use commands::table::{Blocking, OnSomeFn};
use commands::{Args, Command, Run};
use protocol::Value;
use smallvec::SmallVec;
use std::collections::VecDeque;

/// Such a command in progress.
pub(crate) struct Each {
    command: &'static Command,
    blocking: &'static Blocking,
    on_some: OnSomeFn,
    stage: Stage,
}

enum Stage {
    /// What has to be known first, with the position that each answer takes among these arguments.
    Asking(Argv, Vec<(usize, Slot)>),
    /// The first of these parts runs.
    Taking(Slot, VecDeque<Argv>),
    /// The request is a lookup itself, and these are its parts.
    LookingUp(Vec<Slot>),
    /// The probes of a blocked client's attempt, and its reply if one of them finds data.
    Probing(Vec<Slot>, Answer),
}

/// `None` if it is not such a command.
pub(super) fn begin(planner: &mut Planner<'_>) -> Option<Next> {
    let waiting = waiting_form(planner.command);
    let command = waiting.unwrap_or(planner.command);
    let Run::Blocking(blocking @ Blocking { on_some: Some(on_some), .. }) = command.run else { return None };
    let argv = match waiting {
        Some(waiting) => [&[waiting.name.as_bytes(), b"0"], planner.args.tail(1)].concat(),
        None => planner.args.as_slice().to_vec(),
    };
    let args = Args::new(&argv);
    if let Err(text) = (blocking.wait)(args) {
        return Some(planner.error(&text));
    }
    let positions: Vec<usize> = command.key_positions(args).collect();
    if positions.is_empty() {
        return None;
    }
    if planner.scope == Scope::KeyLookup {
        let mut each = Each { command, blocking, on_some: *on_some, stage: Stage::LookingUp(Vec::new()) };
        let parts = parts_by_primary(planner.routing, planner.operation.db, command, args, *on_some);
        each.stage =
            Stage::LookingUp(parts.iter().map(|it| each.run(planner, it, Action::KeyLookup)).collect());
        return Some(Next::Wait(Plan::Each(each)));
    }
    let mut lookups = Vec::new();
    for at in positions.iter().copied() {
        let id = at + positions.len();
        if blocking.key_lookup.zip(args.get(id)).is_some_and(|(it, id)| (it.is_needed)(id, true)) {
            let participant = planner.participant_of(args.at(at));
            let one = on_some(args, &[at]);
            let one: Vec<&[u8]> = one.iter().map(Vec::as_slice).collect();
            lookups.push((id, planner.read(participant, Action::KeyLookup, &one)));
        }
    }
    let is_ready = lookups.is_empty();
    let each =
        Each { command, blocking, on_some: *on_some, stage: Stage::Asking(Argv::copy_of(&argv), lookups) };
    Some(if is_ready { each.resume(planner) } else { Next::Wait(Plan::Each(each)) })
}

impl Each {
    pub(super) fn resume(mut self, planner: &mut Planner<'_>) -> Next {
        let is_blocked = planner.scope.is_reattempt() && self.blocking.kind.is_some();
        let must_probe = is_blocked && planner.routing.map.feature_level() >= FeatureLevel::V0_2;
        let parts: VecDeque<Argv> = match &mut self.stage {
            Stage::Asking(argv, lookups) => {
                let mut argv: Vec<Vec<u8>> = argv.iter().map(<[u8]>::to_vec).collect();
                for (at, slot) in lookups {
                    let answer = planner.rounds.take(*slot);
                    let Ok(Some((Value::Bulk(id), _))) = protocol::decode(&answer) else {
                        return Next::Done(Answer::Known(answer));
                    };
                    argv[*at] = id;
                }
                let argv: Vec<&[u8]> = argv.iter().map(Vec::as_slice).collect();
                parts_by_primary(
                    planner.routing,
                    planner.operation.db,
                    self.command,
                    Args::new(&argv),
                    self.on_some,
                )
                .into()
            }
            Stage::Taking(slot, parts) => match planner.rounds.take(*slot) {
                nothing if nothing.is_empty() => parts.split_off(1),
                error if is_error(&error) && must_probe => {
                    let parts = std::mem::take(parts);
                    return self.probe(planner, &parts, Answer::Known(error));
                }
                found => return Next::Done(Answer::Known(found)),
            },
            Stage::LookingUp(slots) => {
                let ids: Vec<Vec<u8>> = slots.iter().map(|slot| planner.rounds.take(*slot)).collect();
                let error = ids.iter().find(|part| is_error(part)).cloned();
                return Next::Done(Answer::Known(error.unwrap_or_else(|| ids.concat())));
            }
            Stage::Probing(probes, answer) => {
                let has_data = probes.iter().any(|slot| !planner.rounds.take(*slot).is_empty());
                let answer = std::mem::replace(answer, Answer::Known(Vec::new()));
                return Next::Done(if has_data { answer } else { Answer::Known(Vec::new()) });
            }
        };
        planner.rounds.takes_locks = true;
        let nothing = planner.nothing(self.blocking);
        if self.blocking.takes.is_none() && must_probe {
            let reads = parts.iter().map(|part| self.run(planner, part, Action::Try)).collect();
            return self.probe(planner, &parts, Answer::Joined(reads, nothing));
        }
        if self.blocking.takes.is_none() || parts.len() == 1 {
            return Next::Done(Answer::Joined(
                parts.iter().map(|part| self.run(planner, part, planner.action_or(Action::Try))).collect(),
                nothing,
            ));
        }
        let Some(first) = parts.front() else { return Next::Done(Answer::Known(nothing)) };
        // Without probes, a blocked client skips keys of other types.
        let action = if is_blocked && !must_probe { Action::LastAttempt } else { Action::Try };
        self.stage = Stage::Taking(self.run(planner, first, action), parts);
        Next::Wait(Plan::Each(self))
    }

    /// A key of another type is an error to a blocked client only once one of its keys has data.
    fn probe(mut self, planner: &mut Planner<'_>, parts: &VecDeque<Argv>, answer: Answer) -> Next {
        planner.rounds.takes_locks = true;
        let probes = parts.iter().map(|part| self.run(planner, part, Action::Probe)).collect();
        self.stage = Stage::Probing(probes, answer);
        Next::Wait(Plan::Each(self))
    }

    fn run(&self, planner: &mut Planner<'_>, part: &Argv, action: Action) -> Slot {
        let argv: SmallVec<[&[u8]; 16]> = part.iter().collect();
        let args = Args::new(&argv);
        let partitions = partitions_of(planner.routing, planner.operation.db, self.command, args);
        let participant = *planner.include(&partitions).first().expect("a part has keys");
        planner.run(participant, action, &argv)
    }
}

/// Splits the command into runs of neighbouring keys with the same primary, keeping their order.
fn parts_by_primary(
    routing: &Routing,
    db: u8,
    command: &Command,
    args: Args<'_>,
    on_some: OnSomeFn,
) -> Vec<Argv> {
    let primary_of = |at: &usize| routing.primary(routing.layout().partition_of(db, args.at(*at)));
    let positions: Vec<usize> = command.key_positions(args).collect();
    let part = |positions: &[usize]| {
        Argv::copy_of(&on_some(args, positions).iter().map(Vec::as_slice).collect::<Vec<_>>())
    };
    positions.chunk_by(|a, b| primary_of(a) == primary_of(b)).map(part).collect()
}

/// What the parts have found, as one reply, or the first error; `None` if there is nothing.
pub(super) fn join(parts: Vec<Vec<u8>>) -> Option<Vec<u8>> {
    let mut whole = Vec::new();
    for part in parts.into_iter().filter(|part| !part.is_empty()) {
        if is_error(&part) {
            return Some(part);
        }
        append_elements(&mut whole, part);
    }
    Some(whole).filter(|whole| !whole.is_empty())
}
