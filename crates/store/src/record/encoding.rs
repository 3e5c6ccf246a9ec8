//! How a record's value is to be read: a field of five bits in its header. Nothing on disk depends on it.
//!
//! | number | value |
//! |---|---|
//! | 0, 1, 2 | a string: as it was set, changed in place, an integer of 8 bytes |
//! | 3 | a compressed value of any type |
//! | 4, 5 | free |
//! | 6 to 29 | a collection: two numbers for each of up to 12 [`Kind`]s, the odd one if it has shrunk |
//! | 30 | a filter |
//! | 31 | only in a header: the record is large, and has its encoding in a field of its own |
//!
//! The order lets a GET recognise plain bytes, and a large record, by one test each.

use effect::Kind;

/// The bits below are the header's flags.
const SHIFT: u32 = 3;
pub(super) const ENCODING_MASK: u8 = u8::MAX << SHIFT;
/// The field in the header of a large record. No [`Encoding`] has this number.
pub(super) const LARGE: u8 = ENCODING_MASK;
/// The bits that are zero in [`Encoding::STRING`] and [`Encoding::RAW`], and in no other.
pub(super) const NOT_PLAIN: u8 = ENCODING_MASK & !Encoding::RAW.0;

const COLLECTION_FIRST: u8 = 6;
const SHRUNK: u8 = 1 << SHIFT;

const _: () = assert!(
    COLLECTION_FIRST as usize + 2 * Kind::ALL.len() <= (Encoding::FILTER.0 >> SHIFT) as usize,
    "every kind has two numbers"
);

/// The number, shifted to its place in the header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Encoding(u8);

impl Encoding {
    pub(crate) const STRING: Encoding = Encoding(0);
    pub(crate) const RAW: Encoding = Encoding(1 << SHIFT);
    pub(crate) const INTEGER: Encoding = Encoding(2 << SHIFT);
    pub(crate) const COMPRESSED: Encoding = Encoding(3 << SHIFT);
    pub(crate) const FILTER: Encoding = Encoding(30 << SHIFT);

    #[inline]
    pub(crate) fn collection(kind: Kind) -> Encoding {
        Encoding((COLLECTION_FIRST + 2 * (kind as u8 - 1)) << SHIFT)
    }

    /// From the header of a packed record.
    #[inline]
    pub(super) fn from_bits(bits: u8) -> Encoding {
        debug_assert!(bits < LARGE);
        Encoding(bits & ENCODING_MASK)
    }

    #[inline]
    pub(super) fn bits(self) -> u8 {
        self.0
    }

    #[inline]
    pub(super) fn is_string(self) -> bool {
        self.0 < COLLECTION_FIRST << SHIFT
    }

    #[inline]
    pub(super) fn collection_kind(self) -> Option<Kind> {
        Kind::from_number((self.0 >> (SHIFT + 1)).wrapping_sub(COLLECTION_FIRST / 2 - 1))
    }

    /// Whether a packed collection has shrunk, and kept its block of the next size.
    #[inline]
    pub(super) fn has_shrunk(self) -> bool {
        self.0 & SHRUNK != 0
    }

    /// A collection for which [`Encoding::has_shrunk`] is true.
    #[inline]
    pub(super) fn shrunk(kind: Kind) -> Encoding {
        Encoding(Encoding::collection(kind).0 | SHRUNK)
    }
}
