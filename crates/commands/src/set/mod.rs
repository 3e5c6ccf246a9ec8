//! The set family: members, random sampling, algebra, and what its files share.

pub mod algebra;
pub mod random;
pub mod read;
pub mod write;

use crate::Command;
use crate::error::{CommandError, Outcome};
use crate::table::{Categories, Group};
use store::{EntryRef, SetRef, ValueRef};

/// Defaults for every row of the family.
pub(crate) const ROW: Command = Command { categories: Categories::SET, group: Group::Set, ..Command::BLANK };

/// The set that an entry holds, or WRONGTYPE; `None` for no entry.
#[inline(always)]
pub(crate) fn set_of<'e>(entry: Option<EntryRef<'e>>) -> Outcome<Option<SetRef<'e>>> {
    match entry.map(|entry| entry.value()) {
        None => Ok(None),
        Some(ValueRef::Set(set)) => Ok(Some(set)),
        Some(_) => Err(CommandError::WrongType),
    }
}
