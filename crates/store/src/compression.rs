//! Compression of values with dictionaries that are trained on their neighbours (`docs/internals/design/0033-compression.md`).
//!
//! It is private to each copy: no effect, digest or file has a compressed byte. This module has what the
//! partitions of a node share, and knows no records; `database::compression` applies it to them.

mod compressor;
pub(crate) mod dictionary;
mod family;
pub(crate) mod frame;
mod lz4;
mod pending;
mod trainer;
mod zstd;

pub use self::compressor::{Compressor, Reuse, StoreCompressor, Writes};
pub use self::dictionary::{Codec, codec_bytes};
pub(crate) use self::family::Families;
pub use self::pending::{Pending, ValueId};
pub(crate) use self::trainer::SampledValue;
pub use self::trainer::{Sample, Samples, Survey, Trainer};

/// Longer strings stay plain: reading one would hold a worker for about a millisecond.
pub(crate) const STRING_BYTES_MAX: usize = 512 * 1024;
/// The same for release 0.2.
pub(crate) const FORMER_STRING_BYTES_MAX: usize = 128 * 1024;
/// Longer strings are compressed outside their partition's lock, and gain nothing from a dictionary.
pub(crate) const LONG_BYTES: usize = 64 * 1024;
/// The limit for hashes and JSON documents, which are also taken apart and rebuilt.
pub(crate) const COLLECTION_BYTES_MAX: usize = 32 * 1024;

/// Sums over compressed values.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CompressedTotals {
    /// How many there are.
    pub keys: u64,
    /// The memory that they would take uncompressed.
    pub plain_bytes: u64,
    /// The memory that they take.
    pub stored_bytes: u64,
}

impl CompressedTotals {
    /// The memory that compression saves.
    pub fn saved_bytes(&self) -> u64 {
        self.plain_bytes.saturating_sub(self.stored_bytes)
    }
}

impl std::ops::AddAssign for CompressedTotals {
    fn add_assign(&mut self, other: CompressedTotals) {
        self.keys += other.keys;
        self.plain_bytes += other.plain_bytes;
        self.stored_bytes += other.stored_bytes;
    }
}

impl std::ops::SubAssign for CompressedTotals {
    fn sub_assign(&mut self, other: CompressedTotals) {
        self.keys -= other.keys;
        self.plain_bytes -= other.plain_bytes;
        self.stored_bytes -= other.stored_bytes;
    }
}
