//! What logs and links say about a partition, apart from its keys and transactions.
//!
//! An [`Effect::Metadata`](crate::Effect::Metadata) is encoded as the record of a transaction with a reserved id, so
//! that releases which do not know its kind can pass over it. Numbers in its record are little-endian `u64`s.

use crate::codec::write_record;

/// The beginning of the reserved ids, except for the two oldest.
const PREFIX: &[u8; 11] = b"hypercache:";

/// What the record of an [`Effect::Metadata`](crate::Effect::Metadata) holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Metadata {
    /// The version of the cluster's stores up to which the partition has deleted the keys of emptied databases.
    StoresVersion,
    /// The latest `TIME`, in microseconds, of a script that has written to the partition.
    ScriptTime,
    /// How far a standby has followed its source.
    StandbyPosition,
    /// The cut of the log record with this effect, and of later ones. It is empty if they have none.
    Cut,
    /// When keys were last used, for eviction.
    KeyUses,
    /// Only on disk: a [`Seal`](crate::Seal).
    Seal,
    /// Only on disk: two cuts. The partition's log records after the first, and up to the second, are void.
    VoidCuts,
    /// Only on links, last in its log record: the replies of forwarded requests.
    Completions,
    /// Only on links, alone in its log record: changes of the table of watched keys.
    WatchedKeys,
    /// Only on links, alone in its log record: the backlog for followers, which a new replica needs.
    Backlog,
    /// A kind of a later release, with the end of its id. It changes nothing.
    Unknown([u8; 5]),
}

impl Metadata {
    /// The kind for which `id` is reserved; `None` for the id of a transaction.
    #[inline]
    pub(crate) fn of_id(id: &[u8; 16]) -> Option<Metadata> {
        let Some(name) = id.strip_prefix(PREFIX) else {
            return match u128::from_be_bytes(*id) {
                0 => Some(Metadata::StoresVersion),
                1 => Some(Metadata::ScriptTime),
                _ => None,
            };
        };
        Some(match name {
            b"place" => Metadata::StandbyPosition,
            b"cut  " => Metadata::Cut,
            b"usage" => Metadata::KeyUses,
            b"seal " => Metadata::Seal,
            b"void " => Metadata::VoidCuts,
            b"reply" => Metadata::Completions,
            b"watch" => Metadata::WatchedKeys,
            b"feed " => Metadata::Backlog,
            _ => Metadata::Unknown(*name.first_chunk()?),
        })
    }

    #[inline]
    fn id(self) -> [u8; 16] {
        let name = match &self {
            Metadata::StoresVersion => return 0_u128.to_be_bytes(),
            Metadata::ScriptTime => return 1_u128.to_be_bytes(),
            Metadata::StandbyPosition => b"place",
            Metadata::Cut => b"cut  ",
            Metadata::KeyUses => b"usage",
            Metadata::Seal => b"seal ",
            Metadata::VoidCuts => b"void ",
            Metadata::Completions => b"reply",
            Metadata::WatchedKeys => b"watch",
            Metadata::Backlog => b"feed ",
            Metadata::Unknown(name) => name,
        };
        let mut id = [0; 16];
        id[..PREFIX.len()].copy_from_slice(PREFIX);
        id[PREFIX.len()..].copy_from_slice(name);
        id
    }

    /// Appends an encoded effect of this kind.
    #[inline]
    pub fn write(self, out: &mut Vec<u8>, record: &[u8]) {
        write_record(out, &self.id(), record);
    }

    /// The encoded effect of this kind whose record is these numbers.
    pub fn encode_words(self, words: &[u64]) -> Vec<u8> {
        let record: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        let mut out = Vec::new();
        self.write(&mut out, &record);
        out
    }

    /// The length of an encoded effect of any kind with this record.
    #[inline]
    pub fn encoded_len(record: &[u8]) -> usize {
        2 + 16 + (record.len() | 1).ilog2() as usize / 7 + 1 + record.len()
    }

    /// False if the first of these encoded effects is not of this kind. This is far cheaper than decoding it.
    #[inline]
    pub fn may_begin(self, effects: &[u8]) -> bool {
        effects.get(2..18) == Some(&self.id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Effect, RecordBuilder, decode};

    #[test]
    fn each_kind_keeps_its_released_id() {
        for (kind, id) in [
            (Metadata::StoresVersion, &[0; 16]),
            (Metadata::ScriptTime, &[0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]),
            (Metadata::StandbyPosition, b"hypercache:place"),
            (Metadata::Cut, b"hypercache:cut  "),
            (Metadata::KeyUses, b"hypercache:usage"),
            (Metadata::Seal, b"hypercache:seal "),
            (Metadata::VoidCuts, b"hypercache:void "),
            (Metadata::Completions, b"hypercache:reply"),
            (Metadata::WatchedKeys, b"hypercache:watch"),
            (Metadata::Backlog, b"hypercache:feed "),
            (Metadata::Unknown(*b"later"), b"hypercache:later"),
        ] {
            let effect = Effect::Metadata { kind, record: b"hi" };
            let bytes = [&b"\x18\0"[..], id, b"\x02hi"].concat();
            let mut written = RecordBuilder::new();
            written.push(&effect);
            assert_eq!(written.bytes(), bytes, "{kind:?}");
            assert!(kind.may_begin(&bytes) && decode(&bytes).eq([Ok(effect)]), "{kind:?}");
        }
    }
}
