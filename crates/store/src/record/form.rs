//! The form of a packed record: what lies before its header, and how long its block is.

use super::{Encoding, HEADER_BYTES};
use stdx::Wall;
use stdx::allocator::class_bytes;

/// As the header's value length: the length is in the bytes before the header.
pub(super) const LONG: u8 = u8::MAX;
pub(super) const LONG_BYTES: usize = size_of::<u16>();

/// Expiry times from late 2023 to 2058 are stored as an offset from here. Nothing on disk depends on it.
pub(super) const NEAR_START: u64 = 1_700_000_000_000;
pub(super) const NEAR_BYTES: usize = 5;
/// As the offset: the whole time is in the bytes before it.
pub(super) const FAR: u64 = (1 << (8 * NEAR_BYTES)) - 1;
pub(super) const FAR_BYTES: usize = size_of::<u64>();

#[derive(Clone, Copy)]
pub(super) struct Form {
    /// Bytes before the header.
    pub(super) prefix_len: usize,
    /// Bytes from the header on.
    rest_len: usize,
}

impl Form {
    #[inline]
    pub(super) fn new(encoding: Encoding, key_len: u8, value_len: usize, expire_at: Option<Wall>) -> Form {
        let len = HEADER_BYTES + usize::from(key_len) + value_len;
        Form {
            prefix_len: deadline_bytes(expire_at) + length_bytes(value_len),
            rest_len: if encoding.is_string() { len } else { collection_bytes(encoding, len) },
        }
    }

    #[inline]
    pub(super) fn block_len(self) -> usize {
        self.prefix_len + self.rest_len
    }

    /// Whether both have the same block, with the header at the same place.
    #[inline]
    pub(super) fn fits(self, other: Form) -> bool {
        self.prefix_len == other.prefix_len && self.rest_len == other.rest_len
    }
}

/// Nearly every write changes a collection's length, so it has room to do that in place.
#[inline]
fn collection_bytes(encoding: Encoding, len: usize) -> usize {
    let least = class_bytes(len + 1);
    (if encoding.has_shrunk() { class_bytes(least + 1) } else { least }) - 1
}

#[inline]
pub(super) fn length_bytes(value_len: usize) -> usize {
    if value_len < LONG.into() { 0 } else { LONG_BYTES }
}

#[inline]
pub(super) fn near_offset(at: Wall) -> u64 {
    at.0.wrapping_sub(NEAR_START).min(FAR)
}

#[inline]
pub(super) fn deadline_bytes(expire_at: Option<Wall>) -> usize {
    expire_at.map_or(0, |at| if near_offset(at) == FAR { NEAR_BYTES + FAR_BYTES } else { NEAR_BYTES })
}
