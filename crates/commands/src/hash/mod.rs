//! The hash family: writing, counting, reading, expiry times of fields, and what its files share.

pub mod expire;
pub mod extended;
pub mod number;
pub mod random;
pub mod read;
pub mod ttl;
pub mod write;

use crate::Command;
use crate::error::{CommandError, Outcome};
use crate::table::{Categories, Group};
use store::{EntryRef, HashRef, ValueRef};

/// Defaults for every row of the family.
pub(crate) const ROW: Command =
    Command { categories: Categories::HASH, group: Group::Hash, ..Command::BLANK };

/// The hash that an entry holds, or WRONGTYPE; `None` for no entry.
#[inline(always)]
pub(crate) fn hash_of<'e>(entry: Option<EntryRef<'e>>) -> Outcome<Option<HashRef<'e>>> {
    match entry.map(|entry| entry.value()) {
        None => Ok(None),
        Some(ValueRef::Hash(hash)) => Ok(Some(hash)),
        Some(_) => Err(CommandError::WrongType),
    }
}
