//! The operations of a step.

use super::{bits, flags_of, place_in};
use crate::base::{Argv, ArgvIter};
use crate::transaction::locks::Mode;
use protocol::Version;
use smallvec::SmallVec;

/// What an operation does with its arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Only takes a lock: [`Conflict`].
    Lock,
    /// Compares a key with the token of its WATCH, which comes first. The result is empty if it has changed.
    Watch,
    /// Runs a command as MULTI would.
    Run,
    /// Like `Run`, preceded by copies of other nodes' keys; see [`crate::transaction::operands`].
    RunWithCopies,
    /// Runs a blocking command. The result is empty if there is nothing.
    Try,
    /// Like `Try`, for a client that would block.
    Attempt,
    /// Like `Attempt`, for a client that has blocked.
    Reattempt,
    LastAttempt,
    /// Runs a read for a client that would block. In release 0.1.0 it is empty if others were woken first.
    Peek,
    /// What a blocking command finds out about its keys before it runs.
    KeyLookup,
    /// [`commands::cross_shard::fetch`].
    Fetch,
    /// [`commands::cross_shard::apply`].
    Apply,
    /// Locks all partitions of the step, and begins their checkpoints for a backup.
    Checkpoint,
    /// Changes nothing. The result is empty unless a blocking command would find data.
    Probe,
    /// Gives the earliest `TIME` that the partitions of the step allow: microseconds, `u64`. Feature level 8.
    Clock,
    /// Undoes the operations so far, but keeps their locks and their time. Feature level 8.
    Undo,
    /// A step of moving a large value: see [`super::parts`]. Feature level 8.
    Part,
    /// Like `RunWithCopies`, preceded by such a step, whose workspace has large operands and gets a large result.
    RunInParts,
    /// Brings completion records for the last step. Feature level 8.
    Complete,
    /// Brings the transaction's messages, for a prepare record of the last step. Feature level 9.
    Publish,
    /// Refuses the step unless earlier results are as the coordinator has assumed. For each it has the index of the
    /// operation, `u32`, and [`digest_of`](super::digest_of) the result or [`digest_in_any_order`](super::digest_in_any_order), `u64`. Feature level 9.
    Expect,
}

pub(super) const ACTIONS: [Action; 21] = [
    Action::Lock,
    Action::Watch,
    Action::Run,
    Action::RunWithCopies,
    Action::Try,
    Action::Attempt,
    Action::Reattempt,
    Action::LastAttempt,
    Action::Peek,
    Action::KeyLookup,
    Action::Fetch,
    Action::Apply,
    Action::Checkpoint,
    Action::Probe,
    Action::Clock,
    Action::Undo,
    Action::Part,
    Action::RunInParts,
    Action::Complete,
    Action::Publish,
    Action::Expect,
];

/// An operation without its arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Operation {
    pub(crate) action: Action,
    pub(crate) db: u8,
    /// How its keys are locked.
    pub(crate) mode: Mode,
    pub(crate) version: Version,
    pub(crate) touch: bool,
    /// It looks at a key for a command that writes, which counts no hits and misses.
    pub(crate) is_uncounted: bool,
    /// A script has called its command, and that matters to it. A node below feature level 8 ignores this.
    pub(crate) is_in_script: bool,
    /// Its request has no script, or none that may run long as it shares the transaction. Release 0.1.0 never says so.
    pub(crate) has_no_script: bool,
    /// Its events follow those of the request before. Each request then is one operation on one key.
    pub(crate) orders_events: bool,
    /// Its transaction has so many requests that pushes do not wait for woken clients. Release 0.1.0 ignores this.
    pub(crate) is_in_burst: bool,
    /// Which request of the group it belongs to.
    pub(crate) member: u16,
}

impl Operation {
    /// Of an [`Action::Complete`] of release 0.2.0, whose mode says this: whether its transaction has published messages.
    pub(crate) fn has_messages(&self) -> bool {
        self.mode == Mode::Exclusive
    }

    pub(crate) fn encode(&self, arguments: &[&[u8]], out: &mut Argv) {
        let flags = bits([
            // One bit: a third mode needs another encoding, and a feature level.
            match self.mode {
                Mode::Shared => false,
                Mode::Exclusive => true,
            },
            self.version == Version::Resp3,
            self.touch,
            self.is_uncounted,
            self.is_in_script,
            self.has_no_script,
            self.orders_events,
            self.is_in_burst,
        ]);
        let mut head = [place_in(&ACTIONS, self.action), self.db, flags, 0, 0, 0, 0, 0, 0];
        head[3..5].copy_from_slice(&self.member.to_le_bytes());
        let count = u32::try_from(arguments.len()).expect("a command has fewer arguments");
        head[5..].copy_from_slice(&count.to_le_bytes());
        out.push(&head);
        arguments.iter().for_each(|argument| out.push(argument));
    }

    /// Decodes the next operation and its arguments, of which there is at least one.
    pub(crate) fn decode<'a>(argv: &mut ArgvIter<'a>) -> Option<(Operation, SmallVec<&'a [u8], 8>)> {
        let ([action, db, flags, low, high], count) = argv.next()?.split_first_chunk()?;
        let [
            is_exclusive,
            is_resp3,
            touch,
            is_uncounted,
            is_in_script,
            has_no_script,
            orders_events,
            is_in_burst,
        ] = flags_of(*flags);
        let operation = Operation {
            action: *ACTIONS.get(usize::from(*action))?,
            db: *db,
            mode: Mode::exclusive_if(is_exclusive),
            version: if is_resp3 { Version::Resp3 } else { Version::Resp2 },
            touch,
            is_uncounted,
            is_in_script,
            has_no_script,
            orders_events,
            is_in_burst,
            member: u16::from_le_bytes([*low, *high]),
        };
        let count = u32::from_le_bytes(count.try_into().ok()?) as usize;
        let arguments: SmallVec<&[u8], 8> = argv.take(count).collect();
        (count > 0 && arguments.len() == count).then_some((operation, arguments))
    }
}
