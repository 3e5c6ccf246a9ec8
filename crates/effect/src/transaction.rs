//! What a partition knows of a transaction over several partitions: the bytes in [`Effect::Transaction`].
//!
//! ```text
//! +--------------------------+-----------+-------------------+--------------------+---------------------------+
//! | 1 prepared, 2 committed, | count u16 | count partitions, | if 3: length u32,  | if prepared: the effects, |
//! | 3 prepared with messages |           | u16 each          | the publication    | encoded                   |
//! +--------------------------+-----------+-------------------+--------------------+---------------------------+
//! ```
//! Numbers are little-endian. A transaction has committed if one participant has a committed record, or all
//! have prepared ones.
//!
//! [`Effect::Transaction`]: crate::Effect::Transaction

use crate::Corrupt;
use crate::varint::Reader;
use stdx::PartitionId;

const PREPARED: u8 = 1;
const COMMITTED: u8 = 2;
const PREPARED_WITH_MESSAGES: u8 = 3;

/// One participant's record of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionRecord<'a> {
    /// All partitions that take part.
    pub participants: Vec<PartitionId>,
    /// This partition's encoded effects, not yet applied; `None` once the transaction has committed here.
    pub prepared: Option<&'a [u8]>,
    /// The transaction's pub/sub messages, encoded, or nothing. One prepared record has them, from feature level 9.
    pub publication: &'a [u8],
}

impl<'a> TransactionRecord<'a> {
    /// A record without messages.
    pub fn new(participants: Vec<PartitionId>, prepared: Option<&'a [u8]>) -> Self {
        TransactionRecord { participants, prepared, publication: &[] }
    }

    /// Appends the record to `out`.
    ///
    /// # Panics
    /// If there are more participants than a cluster can have partitions, or the messages take 4 GiB.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let count = u16::try_from(self.participants.len()).expect("a cluster counts its partitions in a u16");
        let state = match (self.prepared, self.publication) {
            (None, _) => COMMITTED,
            (Some(_), []) => PREPARED,
            (Some(_), _) => PREPARED_WITH_MESSAGES,
        };
        out.push(state);
        out.extend_from_slice(&count.to_le_bytes());
        out.extend(self.participants.iter().flat_map(|partition| partition.0.to_le_bytes()));
        if state == PREPARED_WITH_MESSAGES {
            let len = u32::try_from(self.publication.len()).expect("messages have a lower limit");
            out.extend_from_slice(&len.to_le_bytes());
            out.extend_from_slice(self.publication);
        }
        out.extend_from_slice(self.prepared.unwrap_or_default());
    }

    /// Reads a record. The prepared effects are not decoded.
    /// Fails if the state is unknown, the participants or messages are cut short, or bytes follow those of a committed
    /// record.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, Corrupt> {
        let mut reader = Reader::new(bytes);
        let state = reader.byte()?;
        if !matches!(state, PREPARED | COMMITTED | PREPARED_WITH_MESSAGES) {
            return Err(reader.corrupt("unknown state of a transaction"));
        }
        let count = u16::from_le_bytes(reader.array()?);
        let ids = reader.take(2 * usize::from(count))?.as_chunks().0;
        let participants = ids.iter().map(|id| PartitionId(u16::from_le_bytes(*id))).collect();
        if state == COMMITTED && !reader.is_empty() {
            return Err(reader.corrupt("bytes after a committed transaction"));
        }
        let len = if state == PREPARED_WITH_MESSAGES { u32::from_le_bytes(reader.array()?) } else { 0 };
        let (publication, effects) = (reader.take(len as usize)?, reader.rest());
        Ok(TransactionRecord { participants, prepared: (state != COMMITTED).then_some(effects), publication })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The examples of `docs/internals/formats/effects.md`.
    #[test]
    fn bytes_are_as_documented() {
        for (prepared, publication, bytes) in [
            (Some(&b"\x04\0\x01k"[..]), &b""[..], &b"\x01\x02\0\x07\0\x2c\x01\x04\0\x01k"[..]),
            (Some(b""), b"", b"\x01\x02\0\x07\0\x2c\x01"),
            (None, b"", b"\x02\x02\0\x07\0\x2c\x01"),
            (Some(b"\x04\0\x01k"), b"m", b"\x03\x02\0\x07\0\x2c\x01\x01\0\0\0m\x04\0\x01k"),
        ] {
            let participants = vec![PartitionId(7), PartitionId(300)];
            let record = TransactionRecord { participants, prepared, publication };
            let mut out = Vec::new();
            record.encode(&mut out);
            assert_eq!(out, bytes);
            assert_eq!(TransactionRecord::decode(bytes), Ok(record));
        }
    }

    #[test]
    fn damage_is_refused() {
        for (bytes, what) in [
            (&b""[..], "cut short"),
            (b"\x04\0\0", "unknown state of a transaction"),
            (b"\x03\0\0\x02\0\0\0m", "cut short"),
            (b"\x01\x01", "cut short"),
            (b"\x01\x02\0\x07\0\x2c", "cut short"),
            (b"\x02\x01\0\x07\0\x09", "bytes after a committed transaction"),
        ] {
            assert_eq!(TransactionRecord::decode(bytes).expect_err("corrupt").what, what);
        }
    }
}
