//! A coordinator's view of one attempt: its participants, the next round's operations, and the results.
//!
//! Operations are collected until a result is needed. So a request whose parts do not depend on each other
//! takes one round, which ends with the prepare.

use super::message::{Action, End, Header, Kind, encode_partitions};
use super::plan::EmptyParts;
use super::timers::{Spent, Timer, Timers};
use crate::base::{Argv, ArgvIter, TransactionId};
use crate::shared::Routing;
use crate::transaction::Operation;
use crate::wire::Route;
use smallvec::SmallVec;
use std::collections::VecDeque;
use stdx::{DatabaseSet, NodeId, PartitionId};

/// Where the result of an operation will be.
pub(crate) type Slot = usize;

/// A node that is primary of partitions of the transaction.
pub(crate) struct Participant {
    pub(crate) node: NodeId,
    /// Ascending, each under the primary epoch in which it was first used.
    pub(crate) routes: SmallVec<[Route; 1]>,
    /// Those of the next round, or of the one in flight.
    operations: Argv,
    slots: SmallVec<[Awaited; 4]>,
    has_room: bool,
}

/// Where the result and the time of an operation go.
struct Awaited {
    slot: Option<Slot>,
    timer: Timer,
    member: u16,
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
    /// Rounds that have been sent.
    pub(crate) sent: u32,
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
    id: TransactionId,
    queued_bytes: usize,
}

impl Rounds {
    pub(crate) fn new(id: TransactionId, checks_sizes: bool) -> Rounds {
        Rounds { id, checks_sizes, ..Rounds::default() }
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
        let participant = &mut self.participants[participant];
        let before = participant.operations.len_bytes();
        operation.encode(arguments, &mut participant.operations);
        participant.slots.push(Awaited { slot, timer: self.timers.current, member: operation.member });
        self.databases.insert(operation.db);
        self.uses_time |=
            !matches!(operation.action, Action::Lock | Action::Clock | Action::Complete | Action::Publish);
        self.queued_bytes += participant.operations.len_bytes() - before;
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
    pub(crate) fn addressed(&self, end: End) -> SmallVec<[usize; 4]> {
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
        for awaited in slots.iter() {
            let Some(result) = results.next() else { return false };
            if let Some(slot) = awaited.slot {
                self.results[slot] = result.to_vec();
            }
        }
        // Release 0.1.0 sends no times.
        let mut times =
            results.next().unwrap_or_default().as_chunks().0.iter().copied().map(u64::from_le_bytes);
        for of_member in slots.chunk_by(|a, b| a.member == b.member) {
            let mut total = 0u64;
            for (awaited, nanos) in of_member.iter().zip(&mut times) {
                self.timers.add(awaited.timer, Spent { nanos, node: Some(*node) });
                total = total.saturating_add(nanos);
            }
            ran(of_member[0].member, total);
        }
        slots.clear();
        true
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
            self.participants.iter().flat_map(|it| &it.slots).all(|awaited| awaited.slot < Some(slot)),
            "no slot is freed while its result is awaited"
        );
        self.results.truncate(slot);
    }
}
