//! Messages between coordinators and participants: the arguments and reply of a `Message::Transaction`.
//!
//! ```text
//! argument 0   kind u8 | id 16 | age u64 | flags u8 | patience in ms u32 | elapsed ms u32   (little-endian)
//!              once a script has read TIME (feature level 8): first us u64 | last us u64
//! of a step    argument 1: the participants, u16 each; then for each operation
//!              kind u8 | database u8 | flags u8 | member u16 | count u32, and `count` arguments
//! of Forget    for each record: id 16 | partition u16
//! of FindCompletions and OpenRequests   argument 1: sender u64 | ascending sequences, u64 each
//! reply        code u8 | for a step that ran: unchanged for ns u64, one argument for each operation,
//!              optionally one with the nanoseconds of each, u64, and then optionally one with a refusal
//! ```
//!
//! The frame's routes name the partitions concerned. A reply that begins with `-` is a link error.

mod operation;

pub(crate) use self::operation::{Action, Operation};

use crate::base::{Argv, ArgvIter, TransactionId};
use crate::partition::{Blocker, Votes};
use crate::transaction::locks::Activity;
use smallvec::SmallVec;
use std::time::Duration;
use stdx::PartitionId;

const HEADER_BYTES: usize = 34;
const READ_TIME_BYTES: usize = 16;
/// Bytes of the reply to a step before its results.
const DONE_BYTES: usize = 9;
/// See [`Header::is_long`].
const LONG: Duration = Duration::from_millis(50);

/// What a message asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Run operations, then do this.
    Step(End),
    /// All participants are prepared.
    Commit,
    /// Not all of them ever will be.
    Abort,
    /// The coordinator does not know the outcome, and leaves it to the participants.
    Abandon,
    /// The coordinator is still at work.
    Heartbeat,
    /// Answer with [`Votes`].
    Query,
    /// No participant will ask for these outcomes.
    Forget,
    /// Fence these requests, and answer with their completion records. Feature level 8, like the next.
    FindCompletions,
    /// The sender is done with all requests before the last of these, except the others.
    OpenRequests,
}

/// What follows the operations of a step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum End {
    /// More steps.
    Continue,
    /// Log prepare records.
    Prepare,
    /// This node has all participants: commit at once if one record is enough, else prepare.
    Decide,
    /// The transaction only reads: confirm that its locks are still held, and release them.
    Validate,
    /// The operations ran without locks: say for how long their keys have not changed.
    Unlocked,
}

const KINDS: [Kind; 13] = [
    Kind::Step(End::Continue),
    Kind::Step(End::Prepare),
    Kind::Step(End::Decide),
    Kind::Step(End::Validate),
    Kind::Step(End::Unlocked),
    Kind::Commit,
    Kind::Abort,
    Kind::Abandon,
    Kind::Heartbeat,
    Kind::Query,
    Kind::Forget,
    Kind::FindCompletions,
    Kind::OpenRequests,
];

/// The first argument of every message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Header {
    pub(crate) kind: Kind,
    pub(crate) id: TransactionId,
    pub(crate) age_us: u64,
    /// The transaction may hold locks before this step, or take some elsewhere meanwhile.
    pub(crate) holds_locks: bool,
    /// No step of this round takes a new lock.
    pub(crate) has_all_locks: bool,

    /// A node at `maxmemory` refuses the step.
    pub(crate) needs_room: bool,
    /// How long the step may wait, unless it is in a line that moves.
    pub(crate) patience: Duration,
    /// How long the attempt has been running. Its operations see the time at which it began.
    pub(crate) elapsed: Duration,
    /// That time is in use, in this round or since an earlier one. This and the following need feature level 8.
    pub(crate) uses_time: bool,
    /// It was in use before this round.
    pub(crate) is_continued: bool,
    pub(crate) read_time: Option<ReadTime>,
    /// Of a commit: a client waits for the response. Of [`Kind::OpenRequests`]: long replies take up memory. Of a
    /// step that `limits_results`: see [`SKIPPED`].
    pub(crate) is_awaited: bool,
    /// The participant has counted the hits and misses of these reads before. Release 0.1.0 ignores this.
    pub(crate) is_counted: bool,
    /// Results of more than [`LIMITED_RESULTS_BYTES_MAX`] are refused, as no back-pressure applies to them.
    pub(crate) limits_results: bool,
}

/// See [`Header::limits_results`].
pub(crate) const LIMITED_RESULTS_BYTES_MAX: usize = 256 * 1024;
/// The result of the commands beyond that limit, which have not run, if the step `is_awaited`. Release 0.2.0 refuses
/// such a step all the same.
pub(crate) const SKIPPED: &[u8] = b"?";

/// A digest of a result that does not depend on the order of its elements.
pub(crate) fn digest_in_any_order(result: &[u8]) -> u64 {
    result.iter().fold(0, |sum, byte| sum.wrapping_add(stdx::hash::mix64(u64::from(*byte) + 1)))
}

/// What [`Action::Expect`] says of a result; with `None`, that it is no error.
pub(crate) fn digest_of(result: Option<&[u8]>) -> u64 {
    result.map_or(0, |result| stdx::hash::hash64(0, result) | 1)
}

/// What `TIME` has answered the scripts of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadTime {
    pub(crate) first_us: u64,
    pub(crate) last_us: u64,
}

impl Header {
    /// The header of a message that is not a step.
    pub(crate) fn of(kind: Kind, id: TransactionId) -> Header {
        Header {
            kind,
            id,
            age_us: 0,
            holds_locks: false,
            has_all_locks: false,
            needs_room: false,
            patience: Duration::ZERO,
            elapsed: Duration::ZERO,
            uses_time: false,
            is_continued: false,
            read_time: None,
            is_awaited: false,
            is_counted: false,
            limits_results: false,
        }
    }

    /// The header of a heartbeat. Its first two flags, which only a step has otherwise, carry the activity.
    pub(crate) fn of_heartbeat(id: TransactionId, Activity { has_advanced, is_busy }: Activity) -> Header {
        Header { holds_locks: has_advanced, has_all_locks: is_busy, ..Header::of(Kind::Heartbeat, id) }
    }

    /// What [`Header::of_heartbeat`] was given; `None` for any other header.
    pub(crate) fn activity(&self) -> Option<Activity> {
        (self.kind == Kind::Heartbeat)
            .then_some(Activity { has_advanced: self.holds_locks, is_busy: self.has_all_locks })
    }

    /// Whether the attempt has run so long that it is not undone for a hand-over or a waiting request.
    pub(crate) fn is_long(&self) -> bool {
        self.elapsed >= LONG
    }

    pub(crate) fn kind_of(mut message: ArgvIter<'_>) -> Option<Kind> {
        KINDS.get(usize::from(*message.next()?.first()?)).copied()
    }

    /// A new message with only this header.
    pub(crate) fn message(&self) -> Argv {
        let mut bytes = [0; HEADER_BYTES + READ_TIME_BYTES];
        bytes[0] = place_in(&KINDS, self.kind);
        bytes[1..17].copy_from_slice(&self.id.to_bytes());
        bytes[17..25].copy_from_slice(&self.age_us.to_le_bytes());
        bytes[25] = bits([
            self.holds_locks,
            self.has_all_locks,
            self.needs_room,
            self.uses_time,
            self.is_continued,
            self.is_awaited,
            self.is_counted,
            self.limits_results,
        ]);
        let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX).to_le_bytes();
        bytes[26..30].copy_from_slice(&millis(self.patience));
        bytes[30..HEADER_BYTES].copy_from_slice(&millis(self.elapsed));
        let Some(read) = self.read_time else { return Argv::copy_of(&[&bytes[..HEADER_BYTES]]) };
        bytes[34..42].copy_from_slice(&read.first_us.to_le_bytes());
        bytes[42..].copy_from_slice(&read.last_us.to_le_bytes());
        Argv::copy_of(&[&bytes])
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Header> {
        let (kind, rest) = bytes.split_first()?;
        let (id, rest) = rest.split_first_chunk()?;
        let (age_us, rest) = rest.split_first_chunk()?;
        let (flags, rest) = rest.split_first()?;
        let (patience, rest) = rest.split_first_chunk()?;
        let (elapsed, rest) = rest.split_first_chunk()?;
        let read_time = match rest.as_chunks() {
            ([], []) => None,
            ([first, last], []) => {
                Some(ReadTime { first_us: u64::from_le_bytes(*first), last_us: u64::from_le_bytes(*last) })
            }
            _ => return None,
        };
        let [
            holds_locks,
            has_all_locks,
            needs_room,
            uses_time,
            is_continued,
            is_awaited,
            is_counted,
            limits_results,
        ] = flags_of(*flags);
        let time = |millis: [u8; 4]| Duration::from_millis(u32::from_le_bytes(millis).into());
        Some(Header {
            kind: *KINDS.get(usize::from(*kind))?,
            id: TransactionId::from_bytes(*id),
            age_us: u64::from_le_bytes(*age_us),
            holds_locks,
            has_all_locks,
            needs_room,
            patience: time(*patience),
            elapsed: time(*elapsed),
            uses_time,
            is_continued,
            read_time,
            is_awaited,
            is_counted,
            limits_results,
        })
    }
}

/// A lock that an older transaction holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Conflict {
    pub(crate) partition: PartitionId,
    pub(crate) key: u64,
    /// `None` for all databases, as all locks are below feature level 8.
    pub(crate) db: Option<u8>,
}

impl Conflict {
    pub(crate) fn to_bytes(self) -> SmallVec<u8, 11> {
        self.partition.0.to_le_bytes().into_iter().chain(self.key.to_le_bytes()).chain(self.db).collect()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Conflict> {
        let (partition, rest) = bytes.split_first_chunk()?;
        let (key, db @ ([] | [_])) = rest.split_first_chunk()? else { return None };
        Some(Conflict {
            partition: PartitionId(u16::from_le_bytes(*partition)),
            key: u64::from_le_bytes(*key),
            db: db.first().copied(),
        })
    }
}

/// Why a lock comes too late for the time of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Lateness {
    /// The transaction has waited long for it.
    Waited,
    /// Its key may have expired, or been written, at a later time.
    Changed,
}

/// Why a participant has not done what it was asked for, and never will.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Refused {
    /// Waiting could have deadlocked.
    Conflict(Conflict),
    /// The transaction must take this lock before its time. Only for a step that `uses_time`.
    Late(Conflict, Lateness),
    /// It timed out waiting for a lock.
    TimedOut(Blocker),
    /// A read without locks has met one, or a change.
    NeedsLocks,
    /// A command would copy a large value in one step. Feature level 8.
    NeedsParts,
    /// The node is at `maxmemory`.
    Full,
    /// It has no memory for all that the transaction copies. Feature level 8.
    NoRoom,
    /// A partition has fewer good replicas than `min-replicas-to-write`.
    NoReplicas,
    /// The participant's disk takes no writes.
    CannotPersist,
    /// The changes of one partition do not fit into a record.
    TooLarge,
    /// It is not the primary, has no lease, hands the partition over, or has lost the branch.
    Unavailable,
    /// Clients that earlier requests of the group will wake are to be served before this one runs. From feature
    /// level 9 with the lock of their key.
    BehindBlocked(u16, Option<Conflict>),
    /// A result is not as assumed, and the attempt cannot run again. Feature level 9.
    Mispredicted,
}

/// A participant's reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Response<'a> {
    /// Done as asked.
    Done {
        is_committed: bool,
        unchanged_for: Duration,
        results: &'a [u8],
    },
    Refused(Refused),
    /// With the messages that one of those prepare records has, if any.
    Votes(Votes, &'a [u8]),
    /// For how long the partitions have missed no completion record, and those that were asked for.
    Completions(Duration, &'a [u8]),
    /// No reply has come, or the replicas have not confirmed it.
    Unknown,
}

impl Response<'_> {
    /// The reply to a step, to which its results are added as to [`Argv`].
    pub(crate) fn begin() -> Vec<u8> {
        Response::with_room(0)
    }

    /// Like [`Response::begin`], for results that are expected to take `more` bytes than a short one.
    pub(crate) fn with_room(more: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(64 + more);
        bytes.extend_from_slice(&[b'D'; DONE_BYTES]);
        bytes
    }

    /// The results that have been added to [`Response::begin`] so far.
    pub(crate) fn results_in(bytes: &[u8]) -> ArgvIter<'_> {
        ArgvIter { bytes: &bytes[DONE_BYTES..] }
    }

    /// Appends the times of the operations, behind their results.
    pub(crate) fn add_times(bytes: &mut Vec<u8>, times: &[[u8; 8]]) {
        if let Ok(len @ 1..) = u32::try_from(size_of_val(times)) {
            bytes.extend_from_slice(&len.to_le_bytes());
            bytes.extend_from_slice(times.as_flattened());
        }
    }

    /// From feature level 9: appends, behind the times, that a step on guesses has gone on where any other is
    /// refused with [`Refused::BehindBlocked`]. Its operations must be undone.
    pub(crate) fn add_overtaking(bytes: &mut Vec<u8>, refused: Refused) {
        bytes.extend_from_slice(&Argv::copy_of(&[&Response::refusal(refused)]).bytes);
    }

    /// Completes what [`Response::begin`] has made.
    pub(crate) fn complete(bytes: &mut [u8], is_committed: bool, unchanged_for: Duration) {
        bytes[0] = if is_committed { b'C' } else { b'D' };
        let nanos = u64::try_from(unchanged_for.as_nanos()).unwrap_or(u64::MAX);
        bytes[1..DONE_BYTES].copy_from_slice(&nanos.to_le_bytes());
    }

    /// From feature level 8: adds to a completed prepare that the commit will wake a client that moves an element.
    pub(crate) fn announce_move(bytes: &mut [u8]) {
        bytes[0] = b'M';
    }

    /// Whether [`Response::announce_move`] has marked it.
    pub(crate) fn announces_move(bytes: &[u8]) -> bool {
        bytes.starts_with(b"M")
    }

    pub(crate) fn refusal(refused: Refused) -> Vec<u8> {
        match refused {
            Refused::Conflict(conflict) => [&b"x"[..], &conflict.to_bytes()].concat(),
            Refused::Late(lock, Lateness::Waited) => [&b"w"[..], &lock.to_bytes()].concat(),
            Refused::Late(lock, Lateness::Changed) => [&b"t"[..], &lock.to_bytes()].concat(),
            Refused::TimedOut(Blocker::Busy) => b"s".to_vec(),
            Refused::TimedOut(Blocker::Advancing) => b"a".to_vec(),
            Refused::TimedOut(Blocker::Running) => b"r".to_vec(),
            Refused::TimedOut(Blocker::Ending | Blocker::MovingQueue | Blocker::Searches) => b"e".to_vec(),
            Refused::NeedsLocks => b"n".to_vec(),
            Refused::Mispredicted => b"i".to_vec(),
            Refused::NeedsParts => b"p".to_vec(),
            Refused::NoRoom => b"m".to_vec(),
            Refused::Full => b"f".to_vec(),
            Refused::NoReplicas => b"g".to_vec(),
            Refused::CannotPersist => b"k".to_vec(),
            Refused::TooLarge => b"l".to_vec(),
            Refused::Unavailable => b"u".to_vec(),
            Refused::BehindBlocked(member, None) => [&b"b"[..], &member.to_le_bytes()].concat(),
            Refused::BehindBlocked(member, Some(lock)) => {
                [&b"b"[..], &member.to_le_bytes(), &lock.to_bytes()].concat()
            }
        }
    }

    pub(crate) fn completions(complete_for: Duration, records: &[u8]) -> Vec<u8> {
        let nanos = u64::try_from(complete_for.as_nanos()).unwrap_or(u64::MAX);
        [&b"c"[..], &nanos.to_le_bytes(), records].concat()
    }

    pub(crate) fn votes(votes: Votes, publication: &[u8]) -> Vec<u8> {
        [&[b'v', votes.0], publication].concat()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Response<'_> {
        let refused = match bytes {
            [code @ (b'C' | b'D' | b'M'), rest @ ..] => {
                let Some((nanos, results)) = rest.split_first_chunk() else { return Response::Unknown };
                let unchanged_for = Duration::from_nanos(u64::from_le_bytes(*nanos));
                return Response::Done { is_committed: *code == b'C', unchanged_for, results };
            }
            [b'c', rest @ ..] => {
                let Some((nanos, records)) = rest.split_first_chunk() else { return Response::Unknown };
                return Response::Completions(Duration::from_nanos(u64::from_le_bytes(*nanos)), records);
            }
            [b'v', votes, publication @ ..] => return Response::Votes(Votes(*votes), publication),
            [b'x', conflict @ ..] => Conflict::decode(conflict).map(Refused::Conflict),
            [b'w', lock @ ..] => Conflict::decode(lock).map(|lock| Refused::Late(lock, Lateness::Waited)),
            [b't', lock @ ..] => Conflict::decode(lock).map(|lock| Refused::Late(lock, Lateness::Changed)),
            b"s" => Some(Refused::TimedOut(Blocker::Busy)),
            b"a" => Some(Refused::TimedOut(Blocker::Advancing)),
            b"r" => Some(Refused::TimedOut(Blocker::Running)),
            b"e" => Some(Refused::TimedOut(Blocker::Ending)),
            b"i" => Some(Refused::Mispredicted),
            b"n" => Some(Refused::NeedsLocks),
            b"p" => Some(Refused::NeedsParts),
            b"m" => Some(Refused::NoRoom),
            b"f" => Some(Refused::Full),
            b"g" => Some(Refused::NoReplicas),
            b"k" => Some(Refused::CannotPersist),
            b"l" => Some(Refused::TooLarge),
            b"u" => Some(Refused::Unavailable),
            [b'b', low, high, lock @ ..] => {
                Some(Refused::BehindBlocked(u16::from_le_bytes([*low, *high]), Conflict::decode(lock)))
            }
            _ => None,
        };
        refused.map_or(Response::Unknown, Response::Refused)
    }
}

/// The argument that names the participants of a transaction.
pub(crate) fn encode_partitions(partitions: impl Iterator<Item = PartitionId>) -> SmallVec<u8, 16> {
    let mut bytes = SmallVec::new();
    partitions.for_each(|partition| bytes.extend_from_slice_copy(&partition.0.to_le_bytes()));
    bytes
}

pub(crate) fn decode_partitions(bytes: &[u8]) -> SmallVec<PartitionId, 8> {
    bytes.as_chunks().0.iter().map(|id| PartitionId(u16::from_le_bytes(*id))).collect()
}

/// An argument of [`Kind::Forget`].
pub(crate) fn encode_outcome(partition: PartitionId, id: TransactionId) -> [u8; 18] {
    let mut bytes = [0; 18];
    bytes[..16].copy_from_slice(&id.to_bytes());
    bytes[16..].copy_from_slice(&partition.0.to_le_bytes());
    bytes
}

pub(crate) fn decode_outcome(bytes: &[u8]) -> Option<(PartitionId, TransactionId)> {
    let (id, partition) = bytes.split_first_chunk()?;
    Some((PartitionId(u16::from_le_bytes(partition.try_into().ok()?)), TransactionId::from_bytes(*id)))
}

fn place_in<T: PartialEq>(all: &[T], one: T) -> u8 {
    all.iter().position(|other| *other == one).expect("the list has every variant") as u8
}

fn bits<const N: usize>(flags: [bool; N]) -> u8 {
    flags.iter().rev().fold(0, |bits, flag| bits << 1 | u8::from(*flag))
}

fn flags_of<const N: usize>(bits: u8) -> [bool; N] {
    let mut flags = [false; N];
    for (at, flag) in flags.iter_mut().enumerate() {
        *flag = bits >> at & 1 == 1;
    }
    flags
}

#[cfg(test)]
mod tests;
