//! Commands that pop from their first non-empty key (BLPOP, LMPOP), or read all non-empty ones (XREAD).
//!
//! They run on neighbouring keys of one primary at a time, and pass over those that one round has found
//! missing. The keys that were found empty stay locked.

use super::{Answer, Next, Plan, is_error, partitions_of};
use crate::base::Argv;
use crate::base::merge::append_elements;
use crate::shared::Routing;
use crate::transaction::message::Action;
use crate::transaction::round::Slot;
use crate::transaction::{Operation, Planner};
use crate::wire::Scope;
use cluster::FeatureLevel;
use commands::cross_shard::waiting_form;
use commands::table::{Blocking, OnSomeFn};
use commands::{Args, Command, Run};
use protocol::Value;
use smallvec::SmallVec;
use std::collections::{BTreeSet, VecDeque};
use stdx::planted;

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
    /// How many keys of each part exist, but for the last.
    Counting(Vec<Slot>, VecDeque<Argv>),
    /// The first of these parts runs.
    Taking(Slot, VecDeque<Argv>),
    /// The request is a lookup itself, and these are its parts.
    LookingUp(Vec<Slot>),
    /// The probes of a blocked client's attempt, and its reply if one of them finds data.
    Probing(Vec<Slot>, Answer),
}

/// The parts that consecutive first attempts of a group have found empty. They are locked, and no pop fills a
/// key, so the workers of a queue look at its empty lists once for all.
#[derive(Default)]
pub(crate) struct EmptyParts {
    /// The request and the database for which they hold.
    next: Option<(u16, u8)>,
    parts: BTreeSet<Vec<u8>>,
}

impl EmptyParts {
    fn begin(&mut self, operation: Operation, scope: Scope) {
        if self.next != Some((operation.member, operation.db)) && !planted("take-a-filled-list-for-empty") {
            self.parts.clear();
        }
        self.next = (scope == Scope::Attempt).then_some((operation.member + 1, operation.db));
    }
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
        return Some(Next::Wait(Plan::Each(Box::new(each))));
    }
    planner.rounds.empty_parts.begin(planner.operation, planner.scope);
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
    Some(if is_ready { each.resume(planner) } else { Next::Wait(Plan::Each(Box::new(each))) })
}

impl Each {
    pub(super) fn resume(mut self, planner: &mut Planner<'_>) -> Next {
        let parts: VecDeque<Argv> = match &mut self.stage {
            Stage::Counting(counts, parts) => without_missing(planner, counts, std::mem::take(parts)),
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
                nothing if nothing.is_empty() => {
                    planner
                        .rounds
                        .empty_parts
                        .parts
                        .extend(parts.pop_front().map(|part| part.bytes.to_vec()));
                    std::mem::take(parts)
                }
                error if is_error(&error) && must_probe(planner, self.blocking) => {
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
        self.run_parts(planner, parts)
    }

    /// Goes on with the parts that are not known to be empty.
    fn run_parts(mut self, planner: &mut Planner<'_>, mut parts: VecDeque<Argv>) -> Next {
        let is_blocked = planner.scope.is_reattempt() && self.blocking.kind.is_some();
        let must_probe = must_probe(planner, self.blocking);
        let is_counted = matches!(self.stage, Stage::Counting(..));
        while parts.len() > 1
            && planner.scope == Scope::Attempt
            && self.blocking.takes.is_some()
            && planner.rounds.empty_parts.parts.contains(&parts[0].bytes[..])
        {
            parts.pop_front();
        }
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
        if parts.len() > 2 && !is_counted {
            let counts = parts.range(..parts.len() - 1).map(|part| self.count_keys(planner, part)).collect();
            self.stage = Stage::Counting(counts, parts);
            return Next::Wait(Plan::Each(Box::new(self)));
        }
        let Some(first) = parts.front() else { return Next::Done(Answer::Known(nothing)) };
        // Without probes, a blocked client skips keys of other types.
        let action = if is_blocked && !must_probe { Action::LastAttempt } else { Action::Try };
        self.stage = Stage::Taking(self.run(planner, first, action), parts);
        Next::Wait(Plan::Each(Box::new(self)))
    }

    /// A key of another type is an error to a blocked client only once one of its keys has data.
    fn probe(mut self, planner: &mut Planner<'_>, parts: &VecDeque<Argv>, answer: Answer) -> Next {
        planner.rounds.takes_locks = true;
        let probes = parts.iter().map(|part| self.run(planner, part, Action::Probe)).collect();
        self.stage = Stage::Probing(probes, answer);
        Next::Wait(Plan::Each(Box::new(self)))
    }

    fn count_keys(&self, planner: &mut Planner<'_>, part: &Argv) -> Slot {
        let argv: SmallVec<&[u8], 16> = part.iter().collect();
        let mut exists: Vec<&[u8]> = vec![b"exists"];
        exists.extend(self.command.key_positions(Args::new(&argv)).map(|at| argv[at]));
        let participant = self.participant(planner, &argv);
        planner.read(participant, Action::Run, &exists)
    }

    fn run(&self, planner: &mut Planner<'_>, part: &Argv, action: Action) -> Slot {
        let argv: SmallVec<&[u8], 16> = part.iter().collect();
        let participant = self.participant(planner, &argv);
        planner.run(participant, action, &argv)
    }

    fn participant(&self, planner: &mut Planner<'_>, part: &[&[u8]]) -> usize {
        let partitions = partitions_of(planner.routing, planner.operation.db, self.command, Args::new(part));
        *planner.include(&partitions).first().expect("a part has keys")
    }
}

/// Whether [`Each::probe`] applies.
fn must_probe(planner: &Planner<'_>, blocking: &Blocking) -> bool {
    planner.scope.is_reattempt()
        && blocking.kind.is_some()
        && planner.routing.map.feature_level() >= FeatureLevel::V0_2
}

/// The parts that have to run: a key that exists ends the pop, unless its client has blocked.
fn without_missing(planner: &mut Planner<'_>, counts: &[Slot], parts: VecDeque<Argv>) -> VecDeque<Argv> {
    let mut left = VecDeque::new();
    for (at, part) in parts.into_iter().enumerate() {
        if counts.get(at).is_some_and(|slot| planner.rounds.take(*slot) == b":0\r\n") {
            planner.rounds.empty_parts.parts.insert(part.bytes.to_vec());
        } else if left.is_empty() || planner.scope.is_reattempt() {
            left.push_back(part);
        }
    }
    left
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
