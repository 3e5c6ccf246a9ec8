//! The HyperLogLog family: how many different elements were seen, within one per cent, in at most 12 KiB.
//!
//! A sketch is a string in Redis's own format, byte for byte, so GET, SET and DUMP can move it between
//! servers. A client may have stored anything there, so every read validates it. From the bottom up: [`hash`]
//! maps an element to a register and value, [`dense`] and [`sparse`] are the encodings, [`estimate`] computes
//! the cardinality, and [`sketch`] joins them. The other files are the commands.
//!
//! A sketch has 16,384 registers, each of which holds the longest run of zeros that a hash of its elements
//! ended in, plus one. Its bytes are a header and the registers:
//! ```text
//! "HYLL" | encoding: 0 dense, 1 sparse | 3 bytes of zeros | cached count: 8 bytes, lowest first
//! ```
//! The highest bit of the cached count marks it stale. PFCOUNT is a read here, so it does not cache the
//! count; a count that came with a sketch from Redis is used while it is valid.

mod dense;
mod estimate;
mod hash;
mod selftest;
mod sketch;
mod sparse;

pub mod debug;
pub mod read;
pub mod write;

use crate::Command;
use crate::error::{CommandError, Outcome};
use crate::string::string_of;
use crate::table::{Categories, Group};
use store::{EntryRef, StringBytes};

/// Defaults for every row of the family.
pub(crate) const ROW: Command = Command {
    categories: Categories::HYPERLOGLOG,
    group: Group::HyperLogLog,
    since: "2.8.9",
    ..Command::BLANK
};

/// Bits of a hash that choose the register.
const INDEX_BITS: u32 = 14;
/// Registers of a sketch.
const REGISTERS: usize = 1 << INDEX_BITS;
/// Bits of a hash that are searched for its run of zeros.
const RUN_BITS: u32 = u64::BITS - INDEX_BITS;

/// The value is not a sketch.
const NO_SKETCH: CommandError = CommandError::Bare("WRONGTYPE Key is not a valid HyperLogLog string value.");
/// The header is valid, but the registers are corrupt.
const CORRUPT: CommandError = CommandError::Bare("INVALIDOBJ Corrupted HLL object detected");

/// The sketch in an entry, with only its header checked.
fn sketch_of<'e>(entry: &'e EntryRef<'_>) -> Outcome<StringBytes<'e>> {
    let bytes = string_of(entry)?.bytes();
    sketch::encoding_of(&bytes).map(|_| bytes)
}
