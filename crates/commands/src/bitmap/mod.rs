//! The bitmap family: strings as rows of bits, numbered from the highest bit of the first byte on.
//!
//! [`bits`] counts and searches in 64-bit words, [`integer`] has BITFIELD's integers; the other files are the
//! commands. Their effects splice only the bytes that change, whatever the length of the string; only BITOP
//! writes a whole new string.

mod bits;
mod integer;

pub mod bit;
pub mod combine;
pub mod count;
pub mod field;

use crate::Command;
use crate::error::{CommandError, Outcome};
use crate::table::{Categories, Group, KeyFlags, KeySpec, Keys};
use stdx::limits;

/// Defaults for every row of the family.
pub(crate) const ROW: Command =
    Command { categories: Categories::BITMAP, group: Group::Bitmap, ..Command::BLANK };
/// Key of a command that only reads.
pub(crate) const READS: Keys = Keys(&[KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS))]);

/// Bits of the longest string.
const BITS_MAX: u64 = limits::BULK_BYTES_MAX as u64 * 8;
const BAD_OFFSET: CommandError = CommandError::Other("bit offset is not an integer or out of range");

/// Parses a bit offset, which must lie within the longest allowed string.
fn bit_offset(arg: &[u8]) -> Outcome<u64> {
    scaled_offset(arg, 1)
}

/// Parses an offset given in units of `scale` bits.
fn scaled_offset(arg: &[u8], scale: u32) -> Outcome<u64> {
    let offset = protocol::parse_i64(arg).and_then(|units| u64::try_from(units).ok());
    let offset = offset.and_then(|units| units.checked_mul(u64::from(scale)));
    offset.filter(|offset| *offset < BITS_MAX).ok_or(BAD_OFFSET)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_end_with_the_longest_string() {
        assert_eq!(bit_offset(b"4294967295"), Ok(u64::from(u32::MAX)));
        assert_eq!(bit_offset(b"4294967296"), Err(BAD_OFFSET));
        assert_eq!(bit_offset(b"-1"), Err(BAD_OFFSET));
        assert_eq!(bit_offset(b"#1"), Err(BAD_OFFSET));
        assert_eq!(scaled_offset(b"67108863", 64), Ok(67_108_863 * 64));
        assert_eq!(scaled_offset(b"67108864", 64), Err(BAD_OFFSET));
        assert_eq!(scaled_offset(b"9223372036854775807", 63), Err(BAD_OFFSET));
    }
}
