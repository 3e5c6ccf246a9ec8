//! What logs say about cuts (`docs/internals/design/0031-cuts.md`).

use crate::{Effect, Metadata, decode};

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
        Metadata::Seal.encode_words(&[self.cut, self.settled, self.is_last.into(), self.boot])
    }

    /// From the record of that effect.
    pub fn decode(record: &[u8]) -> Option<Seal> {
        words(record).map(|[cut, settled, is_last, boot]| Seal { boot, cut, settled, is_last: is_last > 0 })
    }
}

/// Exactly so many numbers.
pub fn words<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (words, []) = bytes.as_chunks() else { return None };
    Some(<[[u8; 8]; N]>::try_from(words).ok()?.map(u64::from_le_bytes))
}

/// The last cut that these effects name; 0 for an empty mark.
pub fn cut_in(effects: &[u8]) -> Option<u64> {
    let cut = |effect| match effect {
        Effect::Metadata { kind: Metadata::Cut, record } => Some(words(record).map_or(0, |[cut]| cut)),
        _ => None,
    };
    decode(effects).flatten().filter_map(cut).last()
}
