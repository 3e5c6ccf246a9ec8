//! A coordinator's view of one attempt: its participants, the next round's operations, and the results.
//!
//! Operations are collected until a result is needed. So a request whose parts do not depend on each other
//! takes one round, which ends with the prepare. With [`Speculation`] they wait in its log until they are flushed.

use super::common_prefix::CommonPrefix;
use super::message::{Action, End, Header, Kind, Refused, Response, encode_partitions};
use super::plan::EmptyParts;
use super::speculation::{Need, Outgoing, Planned, Purpose, Speculation};
use super::timers::{Spent, Timer, Timers};
use crate::base::{Argv, ArgvIter, TransactionId};
use crate::shared::Routing;
use crate::transaction::Operation;
use crate::wire::Route;
use scripting::CallSite;
use smallvec::SmallVec;
use std::collections::VecDeque;
use stdx::{DatabaseSet, NodeId, PartitionId};

/// Without speculation, operations whose results are not needed are sent once they exceed this many bytes.
const BLIND_BYTES_MAX: usize = 64 * 1024;

/// Where the result of an operation will be.
pub(crate) type Slot = usize;

/// A node that is primary of partitions of the transaction.
pub(crate) struct Participant {
    pub(crate) node: NodeId,
    /// Ascending, each under the primary epoch in which it was first used.
    pub(crate) routes: SmallVec<Route, 1>,
    /// Those of the next round, or of the one in flight.
    operations: Argv,
    slots: SmallVec<Awaited, 4>,
    has_room: bool,
}

/// Where the result and the time of an operation go.
struct Awaited {
    target: Target,
    timer: Timer,
    member: u16,
}

#[derive(Clone, Copy)]
enum Target {
    Nowhere,
    Slot(Slot),
    Speculation(Purpose),
}

impl Participant {
    fn place_of(&self, partition: PartitionId) -> Result<usize, usize> {
        self.routes.binary_search_by_key(&partition, |route| route.partition)
    }
}

/// The rounds of one attempt.
#[derive(Default)]
pub(crate) struct Rounds {
    pub(crate) participants: Vec<Participant>,
    results: Vec<Vec<u8>>,
    /// Rounds that have been sent, and those of them that this node could not answer at once.
    pub(crate) sent: u32,
    pub(crate) awaited: u32,
    pub(crate) has_writes: bool,
    pub(crate) has_messages: bool,
    /// Every participant has to be below `maxmemory`.
    pub(crate) needs_room: bool,
    /// An operation of the next round may take a lock that the transaction does not hold.
    pub(crate) takes_locks: bool,
    /// An operation has used the attempt's time or will in the next round, and one has in an earlier round.
    pub(crate) uses_time: bool,
    pub(crate) has_used_time: bool,
    /// A partition has no primary.
    pub(crate) is_unavailable: bool,
    /// What the next requests, which repeat a move between two lists, will find in the source.
    pub(crate) next_elements: VecDeque<Slot>,
    pub(crate) empty_parts: EmptyParts,
    /// The databases of its operations.
    pub(crate) databases: DatabaseSet,
    pub(crate) timers: Timers,
    /// A participant has found a large value, so commands that copy values first ask for their sizes.
    pub(crate) checks_sizes: bool,
    /// The commands that have moved values in parts.
    pub(crate) commands_in_parts: u32,
    /// The memory of the values that they have staged.
    pub(crate) staged_bytes: u64,
    /// A command has found no room for a value. The attempt is refused as a whole, since `OOM` says that nothing was written.
    pub(crate) lacks_room: bool,
    pub(crate) speculation: Option<Box<Speculation>>,
    /// That of its first request, if the attempt is a sample.
    pub(crate) common_prefix: Option<Box<CommonPrefix>>,
    id: TransactionId,
    queued_bytes: usize,
}

impl Rounds {
    pub(crate) fn new(
        id: TransactionId,
        checks_sizes: bool,
        speculation: Option<Box<Speculation>>,
    ) -> Rounds {
        Rounds { id, checks_sizes, speculation, ..Rounds::default() }
    }

    /// A name for the workspace and the staged value of a command.
    pub(crate) fn new_name(&mut self) -> Vec<u8> {
        self.commands_in_parts += 1;
        [&self.id.to_bytes()[..], &self.commands_in_parts.to_le_bytes()].concat()
    }

    /// The node that the transaction asks about a partition.
    pub(crate) fn primary(&self, routing: &Routing, partition: PartitionId) -> Option<NodeId> {
        let known = self.participants.iter().find(|it| it.place_of(partition).is_ok());
        known.map(|it| it.node).or_else(|| routing.primary(partition))
    }

    /// Adds a partition, in which the transaction must then lock something; returns its participant's index.
    pub(crate) fn include(&mut self, routing: &Routing, partition: PartitionId) -> usize {
        // Its locks are at the primary that was asked first, whatever a newer map says.
        if let Some(at) = self.participants.iter().position(|it| it.place_of(partition).is_ok()) {
            return at;
        }
        self.is_unavailable |= routing.primary(partition).is_none();
        let node = routing.primary(partition).unwrap_or(routing.me);
        let at = self.participants.iter().position(|it| it.node == node).unwrap_or_else(|| {
            let (routes, operations, slots) = Default::default();
            self.participants.push(Participant { node, routes, operations, slots, has_room: false });
            self.participants.len() - 1
        });
        let participant = &mut self.participants[at];
        let (Ok(place) | Err(place)) = participant.place_of(partition);
        participant.routes.insert(place, routing.route(partition));
        debug_assert!(
            self.partitions().filter(|other| *other == partition).count() == 1,
            "a partition has one participant"
        );
        at
    }

    /// Adds an operation to the next round.
    pub(crate) fn push(&mut self, participant: usize, operation: Operation, arguments: &[&[u8]]) -> Slot {
        self.results.push(Vec::new());
        self.add(participant, operation, arguments, Some(self.results.len() - 1));
        self.results.len() - 1
    }

    /// Like [`Rounds::push`], but discards the result.
    pub(crate) fn push_blind(&mut self, participant: usize, operation: Operation, arguments: &[&[u8]]) {
        self.add(participant, operation, arguments, None);
    }

    fn add(&mut self, participant: usize, operation: Operation, arguments: &[&[u8]], slot: Option<Slot>) {
        self.databases.insert(operation.db);
        let timer = self.timers.current;
        if let Some(speculation) = self.speculation.as_mut().filter(|_| Speculation::logs(operation.action)) {
            let node = self.participants[participant].node;
            let planned = Planned { participant, node, operation, arguments, slot, timer };
            if let Some((result, spent)) = speculation.add(&planned) {
                slot.into_iter().for_each(|slot| self.results[slot] = result.to_vec());
                self.timers.add(timer, spent);
            }
            return;
        }
        let participant = &mut self.participants[participant];
        let before = participant.operations.len_bytes();
        operation.encode(arguments, &mut participant.operations);
        let target = slot.map_or(Target::Nowhere, Target::Slot);
        participant.slots.push(Awaited { target, timer, member: operation.member });
        self.uses_time |=
            !matches!(operation.action, Action::Lock | Action::Clock | Action::Complete | Action::Publish);
        self.queued_bytes += participant.operations.len_bytes() - before;
    }

    /// Stands for the operations from here on, until the next [`Rounds::begin_command`].
    pub(crate) fn mark(&self) -> usize {
        self.speculation.as_ref().map_or(0, |it| it.mark())
    }

    /// The mark of the first operation of a command, which a script may have called from a `site`.
    #[inline]
    pub(crate) fn begin_command(&mut self, site: CallSite) -> usize {
        self.speculation.as_mut().map_or(0, |it| it.begin_command(site))
    }

    /// Tries to go on without a round, although the operations from `mark` on are needed. Returns what is assumed
    /// of them: for [`Need::Result`], their slots are filled.
    pub(crate) fn assume(&mut self, mark: usize, need: Need) -> Option<Need> {
        self.speculation.as_mut()?.assume(mark, need, &mut self.results)
    }

    /// Whether planning relies on something that no round has confirmed yet.
    pub(crate) fn has_assumptions(&self) -> bool {
        self.speculation.as_ref().is_some_and(|it| it.has_assumptions())
    }

    pub(crate) fn has_open_guess(&self) -> bool {
        self.speculation.as_ref().is_some_and(|it| it.has_open_guess())
    }

    /// Whether a round has to follow, although no result is needed.
    pub(crate) fn is_due(&self) -> bool {
        self.speculation.as_ref().map_or(self.queued_bytes > BLIND_BYTES_MAX, |it| it.is_due())
    }

    /// Moves the speculation's next operations into the round. Returns whether planning `has_ended` and that
    /// round may be the last. `base` is for operations that belong to no command.
    pub(crate) fn flush(&mut self, has_ended: bool, base: Operation) -> bool {
        let Some(speculation) = &mut self.speculation else { return has_ended };
        let is_last = has_ended && speculation.finish();
        for participant in 0..self.participants.len() {
            if self.speculation.as_mut().is_some_and(|it| it.take_undo(participant)) {
                self.push_blind(participant, Operation { action: Action::Undo, ..base }, &[b""]);
            }
        }
        let Rounds { speculation, participants, queued_bytes, takes_locks, uses_time, .. } = self;
        *takes_locks &= *queued_bytes > 0;
        let queue = |Outgoing { participant, encoded, purpose, timer, member }: Outgoing<'_>| {
            participants[participant].operations.append_encoded(encoded);
            participants[participant].slots.push(Awaited {
                target: Target::Speculation(purpose),
                timer,
                member,
            });
            *queued_bytes += encoded.len();
            (*takes_locks, *uses_time) = (true, true);
        };
        speculation.as_mut().expect("it was there a moment ago").send(is_last, queue);
        is_last
    }

    /// For a round that ends the attempt: has the participants check what planning has assumed.
    pub(crate) fn push_expectations(&mut self, base: Operation) {
        for at in 0..self.participants.len() {
            let Some(speculation) = self.speculation.as_ref().filter(|it| it.has_assumptions()) else {
                return;
            };
            let mut expectations = Vec::new();
            for (index, awaited) in (0u32..).zip(&self.participants[at].slots) {
                if let Target::Speculation(purpose) = awaited.target
                    && let Some(digest) = speculation.expectation(purpose)
                {
                    expectations.extend_from_slice(&index.to_le_bytes());
                    expectations.extend_from_slice(&digest.to_le_bytes());
                }
            }
            if !expectations.is_empty() {
                self.push_blind(at, Operation { action: Action::Expect, ..base }, &[&expectations]);
            }
        }
    }

    /// Forgets what the planners have left here, for another run. The results stay if `keeps_results`.
    pub(crate) fn run_again(&mut self, keeps_results: bool) {
        if !keeps_results {
            self.results.clear();
        }
        self.next_elements.clear();
        self.empty_parts = EmptyParts::default();
        self.timers.reset();
    }

    /// Bytes of the operations of the next round.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// Whether the next round may take a lock.
    pub(crate) fn takes_more_locks(&self) -> bool {
        self.takes_locks && self.queued_bytes > 0
    }

    /// All partitions of the transaction.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.participants.iter().flat_map(|it| it.routes.iter().map(|route| route.partition))
    }

    /// The participants that take part in a round with this end: in the last one, all.
    pub(crate) fn addressed(&self, end: End) -> SmallVec<usize, 4> {
        let is_addressed = |at: &usize| end != End::Continue || !self.participants[*at].slots.is_empty();
        (0..self.participants.len()).filter(is_addressed).collect()
    }

    /// The step of one participant.
    pub(crate) fn step(&mut self, participant: usize, header: Header) -> Argv {
        // Prepare records name all partitions, so that any participant can find the outcome on its own.
        let is_last = matches!(header.kind, Kind::Step(End::Prepare | End::Decide));
        let partitions = if is_last { encode_partitions(self.partitions()) } else { SmallVec::new() };
        let participant = &mut self.participants[participant];
        let needs_room = self.needs_room && !std::mem::replace(&mut participant.has_room, true);
        let mut argv = Header { needs_room, ..header }.message();
        argv.push(&partitions);
        argv.append(&std::mem::take(&mut participant.operations));
        argv
    }

    /// All steps of a round have been made.
    pub(crate) fn round_sent(&mut self) {
        (self.sent, self.queued_bytes, self.takes_locks) = (self.sent + 1, 0, false);
        self.has_used_time = self.uses_time;
    }

    /// Takes the results of a participant's step; false if some are missing. `ran` gets the nanoseconds of each
    /// request.
    pub(crate) fn take_results(
        &mut self,
        participant: usize,
        results: &[u8],
        mut ran: impl FnMut(u16, u64),
    ) -> bool {
        let mut results = ArgvIter { bytes: results };
        let Participant { node, slots, .. } = &mut self.participants[participant];
        let mut rest = ArgvIter { bytes: results.bytes };
        if slots.len().checked_sub(1).is_some_and(|last| rest.nth(last).is_none()) {
            return false;
        }
        // Release 0.1.0 sends no times.
        let mut times = rest.next().unwrap_or_default().as_chunks().0.iter().copied().map(u64::from_le_bytes);
        for of_member in slots.chunk_by(|a, b| a.member == b.member) {
            let mut total = 0u64;
            for (awaited, result) in of_member.iter().zip(&mut results) {
                let spent = Spent { nanos: times.next().unwrap_or(0), node: Some(*node) };
                let slot = match (awaited.target, &mut self.speculation) {
                    (Target::Slot(slot), _) => Some(slot),
                    (Target::Speculation(purpose), Some(speculation)) => {
                        speculation.receive(purpose, result, spent)
                    }
                    _ => None,
                };
                slot.into_iter().for_each(|slot| self.results[slot] = result.to_vec());
                self.timers.add(awaited.timer, spent);
                total = total.saturating_add(spent.nanos);
            }
            ran(of_member[0].member, total);
        }
        slots.clear();
        match (rest.next().map(Response::decode), &mut self.speculation) {
            (Some(Response::Refused(Refused::BehindBlocked(member, Some(lock)))), Some(speculation)) => {
                speculation.note_overtaking(participant, member, lock);
                true
            }
            (other, _) => other.is_none(),
        }
    }

    /// A result that has come; it can be taken once.
    pub(crate) fn take(&mut self, slot: Slot) -> Vec<u8> {
        std::mem::take(&mut self.results[slot])
    }

    /// The slot of the next operation.
    pub(crate) fn next_slot(&self) -> Slot {
        self.results.len()
    }

    /// The results from this slot on have all been taken.
    pub(crate) fn free_from(&mut self, slot: Slot) {
        debug_assert!(
            self.participants
                .iter()
                .flat_map(|it| &it.slots)
                .all(|it| !matches!(it.target, Target::Slot(at) if at >= slot)),
            "no slot is freed while its result is awaited"
        );
        self.results.truncate(slot);
    }
}
