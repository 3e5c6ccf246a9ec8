//! How a command becomes operations at the primaries of its keys.
//!
//! | the command | its operations |
//! |---|---|
//! | has one primary | itself |
//! | works on any subset of its keys (MGET, DEL), or on all keys | itself, on each primary's share |
//! | moves one element (LMOVE, SMOVE) | a read of both keys, then a push and a pop: [`moves`] |
//! | takes from, or reads, whichever key has something (BLPOP, XREAD) | itself, key by key: [`each`] |
//! | any other | small operands go to the primary of the large ones, and the effects back: [`copies`] |

mod copies;
mod each;
mod moves;

pub(crate) use self::each::EmptyParts;

use super::message::Action;
use super::round::Slot;
use crate::base::{ScanPlan, merge_parts};
use crate::shared::{Routing, Shared};
use crate::transaction::locks::Mode;
use crate::transaction::{Operation, Rounds};
use crate::wire::Scope;
use commands::cross_shard;
use commands::generic::{scan, sort};
use commands::table::Blocking;
use commands::{Args, Command, ConnectionOp, Merge, Run};
use protocol::{Reply, Version};
use smallvec::SmallVec;
use stdx::{PartitionId, Wall};

/// A command that is being planned, and where its operations go.
pub(crate) struct Planner<'a> {
    pub(crate) rounds: &'a mut Rounds,
    pub(crate) routing: &'a Routing,
    pub(crate) wall: Wall,
    pub(crate) shared: &'a Shared,
    pub(crate) command: &'static Command,
    pub(crate) args: Args<'a>,
    /// Whether a blocking command is an attempt of a client that would block.
    pub(crate) scope: Scope,
    /// What its operations have in common.
    pub(crate) operation: Operation,
    /// How many requests right behind it are the same command.
    pub(crate) repeats: usize,
}

/// A command whose next operations depend on results.
pub(crate) enum Plan {
    Copies(Box<copies::Copies>),
    Each(Box<each::Each>),
    Move(Box<moves::Move>),
}

/// A command that needs no further operations.
pub(crate) enum Answer {
    Known(Vec<u8>),
    Result(Slot),
    /// For [`Merge::PerKey`], with the places of each result's elements.
    Merged(Merge, SmallVec<Slot, 4>, Vec<Vec<usize>>),
    /// Arrays or maps that are joined, or the reply if all are empty.
    Joined(Vec<Slot>, Vec<u8>),
    Scan(ScanPlan, Vec<Slot>),
}

/// How far a command has come.
pub(crate) enum Next {
    /// It goes on after the next round.
    Wait(Plan),
    Done(Answer),
}

impl Answer {
    /// The reply, once the operations have run.
    pub(crate) fn resolve(self, rounds: &mut Rounds, version: Version) -> Vec<u8> {
        let mut take = |slots: &[Slot]| slots.iter().map(|slot| rounds.take(*slot)).collect::<Vec<_>>();
        let mut bytes = Vec::new();
        let reply = &mut Reply::new(&mut bytes, version);
        match self {
            Answer::Known(known) => return known,
            Answer::Result(slot) => return rounds.take(slot),
            Answer::Merged(merge, slots, places) => merge_parts(merge, &take(&slots), &places, false, reply),
            Answer::Joined(slots, nothing) => return each::join(take(&slots)).unwrap_or(nothing),
            Answer::Scan(plan, slots) => plan.merge(&take(&slots), reply),
        }
        bytes
    }
}

fn is_no_room(reply: &[u8]) -> bool {
    reply.strip_prefix(b"-").is_some_and(|text| text.starts_with(commands::error::NO_ROOM.as_bytes()))
}

impl Planner<'_> {
    /// Adds the first operations of the command.
    pub(crate) fn begin(&mut self) -> Next {
        let command = self.command;
        let args = self.args;
        self.rounds.takes_locks = true;
        if let Some(error) = command.refusal_between_databases(args, self.routing.layout(), self.operation.db)
        {
            return self.error(error);
        }
        if command.run.is_everywhere() {
            return self.everywhere();
        }
        if command.is(ConnectionOp::Sync) {
            let slots = self.at_all_primaries(Action::Checkpoint, args.tail(1));
            return Next::Done(Answer::Merged(Merge::Concat, slots.into(), Vec::new()));
        }
        if let Run::Blocking(blocking) = command.run
            && let Err(text) = (blocking.wait)(args)
        {
            return self.error(&text);
        }
        let derives_keys = command.derives_keys_from(args);
        // A participant of 0.2.0 may have refused to run such a SORT in one step.
        let fetches_keys = derives_keys
            && (sort::reaches_other_slots(args, self.routing.layout().prefix_rules())
                || self.rounds.checks_sizes);
        let partitions = partitions_of(self.routing, self.operation.db, command, args);
        match command.run {
            _ if self.rounds.checks_sizes && cross_shard::stores_from_keys(command, args) => {
                copies::begin(self, false)
            }
            _ if self.has_one_primary(&partitions) && !fetches_keys => {
                let participant = self.include(&partitions)[0];
                let action = self.action_or(Action::Run);
                Next::Done(Answer::Result(self.run(participant, action, args.as_slice())))
            }
            Run::Fanout { group, merge, .. } if !partitions.is_empty() => {
                let participants = self.include(&partitions);
                self.fan_out(&participants, usize::from(group), merge)
            }
            _ => moves::begin(self)
                .or_else(|| each::begin(self))
                .unwrap_or_else(|| copies::begin(self, derives_keys)),
        }
    }

    #[inline]
    fn has_one_primary(&self, partitions: &[PartitionId]) -> bool {
        let mut primaries = partitions.iter().map(|partition| self.rounds.primary(self.routing, *partition));
        primaries.next().is_some_and(|first| primaries.all(|other| other == first))
    }

    /// Goes on with the results of the last round.
    pub(crate) fn resume(&mut self, plan: Plan) -> Next {
        match plan {
            Plan::Copies(copies) => {
                let next = copies.resume(self);
                self.rounds.lacks_room |= matches!(&next, Next::Done(Answer::Known(it)) if is_no_room(it));
                next
            }
            Plan::Each(each) => each.resume(self),
            Plan::Move(moved) => moved.resume(self),
        }
    }

    /// Adds a command on one key whose reply is known whatever the key holds.
    pub(crate) fn write_blindly(&mut self) {
        let participant = self.participant_of(self.args.at(1));
        (self.rounds.takes_locks, self.rounds.has_writes) = (true, true);
        self.rounds.push_blind(participant, self.operation, self.args.as_slice());
    }

    fn participant_of(&mut self, key: &[u8]) -> usize {
        self.rounds.include(self.routing, self.routing.layout().partition_of(self.operation.db, key))
    }

    /// The participant of each partition.
    fn include(&mut self, partitions: &[PartitionId]) -> SmallVec<usize, 4> {
        partitions.iter().map(|partition| self.rounds.include(self.routing, *partition)).collect()
    }

    /// Adds an operation that writes if the command does.
    fn run(&mut self, participant: usize, action: Action, arguments: &[&[u8]]) -> Slot {
        self.rounds.has_writes |= Mode::of(self.command).writes();
        self.read(participant, action, arguments)
    }

    /// Adds one that changes nothing, though it locks as the command does.
    fn read(&mut self, participant: usize, action: Action, arguments: &[&[u8]]) -> Slot {
        self.rounds.push(participant, Operation { action, ..self.operation }, arguments)
    }

    fn action_or(&self, plain: Action) -> Action {
        match self.scope {
            Scope::Attempt => Action::Attempt,
            Scope::Reattempt | Scope::Claim => Action::Reattempt,
            Scope::LastAttempt => Action::LastAttempt,
            Scope::KeyLookup => Action::KeyLookup,
            _ => plain,
        }
    }

    fn reply(&self, write: impl FnOnce(&mut Reply<'_>)) -> Vec<u8> {
        let mut bytes = Vec::new();
        write(&mut Reply::new(&mut bytes, self.operation.version));
        bytes
    }

    fn error(&self, text: &str) -> Next {
        Next::Done(Answer::Known(self.reply(|reply| reply.error(text))))
    }

    /// The reply of a blocking command that has found nothing: none for an attempt.
    fn nothing(&self, blocking: &Blocking) -> Vec<u8> {
        if self.scope.is_attempt() {
            Vec::new()
        } else {
            self.reply(|reply| (blocking.nothing)(reply, false))
        }
    }

    /// Each primary runs the command on its keys, which come with `group` arguments each.
    fn fan_out(&mut self, participants: &[usize], group: usize, merge: Merge) -> Next {
        let args = self.args;
        let mut slots = SmallVec::new();
        let mut places = Vec::new();
        for participant in 0..self.rounds.participants.len() {
            let own = || (0..participants.len()).filter(|place| participants[*place] == participant);
            let mut argv: SmallVec<&[u8], 16> = SmallVec::inline([args.name()]);
            own().for_each(|place| argv.extend(args.tail(1 + place * group).iter().take(group).copied()));
            if argv.len() > 1 {
                slots.push(self.run(participant, Action::Run, &argv));
                places.extend((merge == Merge::PerKey).then(|| own().collect()));
            }
        }
        Next::Done(Answer::Merged(merge, slots, places))
    }

    /// Adds an operation on all partitions for every primary.
    fn at_all_primaries(&mut self, action: Action, arguments: &[&[u8]]) -> Vec<Slot> {
        for partition in self.routing.all() {
            self.rounds.include(self.routing, partition);
        }
        (0..self.rounds.participants.len())
            .map(|participant| self.run(participant, action, arguments))
            .collect()
    }

    /// Every primary runs the command on all its partitions.
    fn everywhere(&mut self) -> Next {
        let args = self.args;
        if let Run::Partitions { validate, merge, .. } = self.command.run {
            if let Err(text) = validate(args) {
                return self.error(&text);
            }
            let slots = self.at_all_primaries(Action::Run, args.as_slice());
            return Next::Done(Answer::Merged(merge, slots.into(), Vec::new()));
        }
        if let Some(home) = self.routing.layout().home(self.operation.db) {
            let participant = self.rounds.include(self.routing, home);
            return Next::Done(Answer::Result(self.run(participant, Action::Run, args.as_slice())));
        }
        let partitions = self.routing.partitions();
        let form = match scan::parse_scan(self.command, args, self.routing.layout(), self.operation.db) {
            Ok(request) => request.form,
            Err(text) => return self.error(&text),
        };
        let slots = self.at_all_primaries(Action::Run, args.as_slice());
        let lasts = self.rounds.participants.iter().filter_map(|it| Some(it.routes.last()?.partition));
        let stores = std::sync::Arc::clone(self.routing.map.stores());
        Next::Done(Answer::Scan(
            ScanPlan { lasts: lasts.collect(), next: 0, partitions, stores, form },
            slots,
        ))
    }
}

/// The partition of each key of a command.
fn partitions_of(routing: &Routing, db: u8, command: &Command, args: Args<'_>) -> SmallVec<PartitionId, 4> {
    let keys = command.key_positions(args).filter_map(|at| args.get(at));
    keys.map(|key| routing.layout().partition_of(db, key)).collect()
}

pub(super) fn is_error(reply: &[u8]) -> bool {
    reply.first() == Some(&b'-')
}
