//! The string family, one file per concern, and what its files share: the type check and the TTL options.

pub mod bounded;
pub mod cache;
pub mod compare;
pub mod get;
pub mod lcs;
pub mod many;
pub mod number;
pub mod range;
pub mod set;
pub mod throttle;

use crate::Command;
use crate::error::{CommandError, Outcome, integer};
use crate::table::{Categories, Group};
use protocol::Reply;
use stdx::{Wall, limits};
use store::{EntryRef, StringRef, ValueRef};

/// Defaults for every row of the family.
pub(crate) const ROW: Command =
    Command { categories: Categories::STRING, group: Group::String, ..Command::BLANK };

/// The string that an entry holds, or WRONGTYPE.
#[inline(always)]
pub(crate) fn string_of<'e>(entry: &'e EntryRef<'_>) -> Outcome<StringRef<'e>> {
    match entry.value() {
        ValueRef::String(string) => Ok(string),
        _ => Err(CommandError::WrongType),
    }
}

/// Writes the string of an entry, null for none, or the error.
#[inline]
pub(crate) fn reply_string(reply: &mut Reply<'_>, entry: Option<EntryRef<'_>>) -> Outcome<()> {
    match entry {
        None => reply.null(),
        Some(entry) => reply.bulk(&entry.whole_string().ok_or(CommandError::WrongType)?.bytes()),
    }
    Ok(())
}

/// Refuses a string that would become longer than a bulk may be.
pub(crate) fn check_length(length: u64, more: usize) -> Outcome<()> {
    let fits = length.checked_add(more as u64).is_some_and(|total| total <= limits::BULK_BYTES_MAX as u64);
    if fits { Ok(()) } else { Err(CommandError::TooLong) }
}

/// The unit of an expiry option.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unit {
    /// Seconds from now (EX).
    Seconds,
    /// Milliseconds from now (PX).
    Milliseconds,
    /// Unix time in seconds (EXAT).
    UnixSeconds,
    /// Unix time in milliseconds (PXAT).
    UnixMilliseconds,
}

impl Unit {
    /// The unit that an option of SET or GETEX names.
    pub(crate) fn from_option(arg: &[u8]) -> Option<Unit> {
        match arg {
            [b'E' | b'e', b'X' | b'x'] => Some(Unit::Seconds),
            [b'P' | b'p', b'X' | b'x'] => Some(Unit::Milliseconds),
            _ if arg.eq_ignore_ascii_case(b"exat") => Some(Unit::UnixSeconds),
            _ if arg.eq_ignore_ascii_case(b"pxat") => Some(Unit::UnixMilliseconds),
            _ => None,
        }
    }

    /// The Unix time that an amount of this unit means; `None` if it overflows.
    pub(crate) fn unix_milliseconds(self, amount: i64, now: Wall) -> Option<i64> {
        match self {
            Unit::Seconds => amount.checked_mul(1_000)?.checked_add(signed(now)),
            Unit::Milliseconds => amount.checked_add(signed(now)),
            Unit::UnixSeconds => amount.checked_mul(1_000),
            Unit::UnixMilliseconds => Some(amount),
        }
    }

    /// The expiry time that `arg` gives in this unit: positive and within 64 bits, as Redis's
    /// `getExpireMillisecondsOrReply` requires.
    pub(crate) fn deadline(self, arg: &[u8], now: Wall, command: &'static str) -> Outcome<Wall> {
        let amount = integer(arg)?;
        let deadline = self.unix_milliseconds(amount, now).filter(|_| amount > 0);
        let deadline = deadline.and_then(|at| u64::try_from(at).ok());
        deadline.map(Wall).ok_or(CommandError::InvalidExpire(command))
    }
}

/// A reading of the wall clock as Redis computes with it.
pub(crate) fn signed(at: Wall) -> i64 {
    i64::try_from(at.0).unwrap_or(i64::MAX)
}
