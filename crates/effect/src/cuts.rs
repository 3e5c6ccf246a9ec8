//! What logs say about cuts (`docs/design/0031-cuts.md`): effects of fixed ids, with little-endian `u64`s.

use crate::{Effect, decode, write_transaction};

/// The cut of its record and of those behind it. An empty one says that they have none.
pub const CUT_ID: [u8; 16] = *b"hypercache:cut  ";
/// Only on disk: a [`Seal`].
pub const SEAL_ID: [u8; 16] = *b"hypercache:seal ";
/// Only on disk: the partition's records after the first cut, and up to the second, are void.
pub const VOID_ID: [u8; 16] = *b"hypercache:void ";

/// How far one node's log is complete.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Seal {
    /// It has all records up to this cut, of the partitions in which the node is in sync.
    pub cut: u64,
    /// All nodes had this cut on disk seconds before, so no recovery goes further back.
    pub settled: u64,
    /// The node has stopped cleanly, or writes no seals any more.
    pub is_last: bool,
    /// What tells this run of the operating system from others; 0 if that is not known.
    pub boot: u64,
}

impl Seal {
    /// As an effect.
    pub fn encode(self) -> Vec<u8> {
        note(SEAL_ID, &[self.cut, self.settled, self.is_last.into(), self.boot])
    }

    /// From the record of that effect.
    pub fn decode(record: &[u8]) -> Option<Seal> {
        words(record).map(|[cut, settled, is_last, boot]| Seal { boot, cut, settled, is_last: is_last > 0 })
    }
}

/// The encoded effect of a fixed id whose record is these numbers.
pub fn note(id: [u8; 16], words: &[u64]) -> Vec<u8> {
    let record: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
    let mut out = Vec::new();
    write_transaction(&mut out, &id, &record);
    out
}

/// Exactly so many numbers.
pub fn words<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (words, []) = bytes.as_chunks() else { return None };
    Some(<[[u8; 8]; N]>::try_from(words).ok()?.map(u64::from_le_bytes))
}

/// The last cut that these effects name; 0 for an empty mark.
pub fn cut_in(effects: &[u8]) -> Option<u64> {
    let cut = |effect| match effect {
        Effect::Transaction { id: CUT_ID, record } => Some(words(record).map_or(0, |[cut]| cut)),
        _ => None,
    };
    decode(effects).flatten().filter_map(cut).last()
}
