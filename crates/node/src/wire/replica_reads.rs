//! Frames about reads at replicas (docs/internals/design/0027-replica-reads.md).

use crate::wire::{Malformed, frame};
use stdx::{Epoch, Mono, PartitionId, Wall};

/// Kinds of frames, beside those of [`crate::wire::frame`].
pub(crate) const SETTINGS: u8 = 20;
const ASK: u8 = 21;
const GRANT: u8 = 22;
const READS: u8 = 23;
pub(crate) const ACCESSES: u8 = 24;

/// Longest key that a [`Read`] can name.
pub(crate) const KEY_BYTES_MAX: usize = u16::MAX as usize;

/// What other nodes must know of the sender's configuration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    pub(crate) waits_for_in_sync: bool,
    pub(crate) has_strict_pipelines: bool,
}

/// A replica's request for a read lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Ask {
    pub(crate) partition: PartitionId,
    pub(crate) epoch: Epoch,
    /// The lease's end by the replica's clock; the primary only echoes it.
    pub(crate) until: Mono,
}

/// A read lease. A refusal has no frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Grant {
    pub(crate) ask: Ask,
    /// Counters of the primary's last record, and of its last committed one.
    pub(crate) last: u64,
    pub(crate) committed: u64,
    /// The primary's wall clock does not pass this during the lease.
    pub(crate) horizon: Wall,
}

/// A read that a replica has answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Read<'a> {
    pub(crate) partition: PartitionId,
    pub(crate) db: u8,
    pub(crate) is_hit: bool,
    pub(crate) key: &'a [u8],
}

/// One of these frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Message<'a> {
    Settings(Settings),
    Ask(Ask),
    Grant(Grant),
    /// Encoded [`Read`]s.
    Reads(&'a [u8]),
    /// From a primary: effects that say when keys were used ([`effect::Metadata::KeyUses`]).
    Accesses(PartitionId, &'a [u8]),
}

impl<'a> Read<'a> {
    /// Appends it; its key has at most [`KEY_BYTES_MAX`].
    #[inline]
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let [p0, p1] = self.partition.0.to_le_bytes();
        let [l0, l1] = (self.key.len() as u16).to_le_bytes();
        out.extend_from_slice(&[p0, p1, self.db, u8::from(self.is_hit), l0, l1]);
        out.extend_from_slice(self.key);
    }

    /// Takes the first off `bytes`.
    #[inline]
    pub(crate) fn decode(bytes: &mut &'a [u8]) -> Result<Read<'a>, Malformed> {
        let (&[p0, p1, db, hit, l0, l1], rest) = bytes.split_first_chunk().ok_or(Malformed)?;
        let (key, rest) = rest.split_at_checked(u16::from_le_bytes([l0, l1]).into()).ok_or(Malformed)?;
        *bytes = rest;
        Ok(Read { partition: PartitionId(u16::from_le_bytes([p0, p1])), db, is_hit: hit != 0, key })
    }
}

impl<'a> Message<'a> {
    /// Appends its frame.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let mut put = |kind, numbers: &[u64], bytes: &[u8]| {
            let start = frame::begin(out, kind);
            out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
            out.extend_from_slice(bytes);
            frame::end(out, start);
        };
        match self {
            Message::Settings(it) => {
                put(SETTINGS, &[], &[it.waits_for_in_sync.into(), it.has_strict_pipelines.into()]);
            }
            Message::Ask(ask) => put(ASK, &[ask.epoch.0, ask.until.0], &ask.partition.0.to_le_bytes()),
            Message::Grant(Grant { ask, last, committed, horizon }) => {
                let numbers = [ask.epoch.0, ask.until.0, last, committed, horizon.0];
                put(GRANT, &numbers, &ask.partition.0.to_le_bytes());
            }
            Message::Reads(reads) => put(READS, &[], reads),
            Message::Accesses(partition, effects) => put(ACCESSES, &[partition.0.into()], effects),
        }
    }

    /// Reads the body of a frame of one of these kinds.
    pub(crate) fn decode(kind: u8, body: &'a [u8]) -> Result<Message<'a>, Malformed> {
        let number = u64::from_le_bytes;
        let ask = |epoch, until, partition| Ask {
            partition: PartitionId(u16::from_le_bytes(partition)),
            epoch: Epoch(number(epoch)),
            until: Mono(number(until)),
        };
        match (kind, body.as_chunks::<8>()) {
            (SETTINGS, (&[], &[waits, strict])) => Ok(Message::Settings(Settings {
                waits_for_in_sync: waits != 0,
                has_strict_pipelines: strict != 0,
            })),
            (ASK, (&[epoch, until], &[p0, p1])) => Ok(Message::Ask(ask(epoch, until, [p0, p1]))),
            (GRANT, (&[epoch, until, last, committed, horizon], &[p0, p1])) => Ok(Message::Grant(Grant {
                ask: ask(epoch, until, [p0, p1]),
                last: number(last),
                committed: number(committed),
                horizon: Wall(number(horizon)),
            })),
            (ACCESSES, (&[[p0, p1, ..], ..], _)) => {
                Ok(Message::Accesses(PartitionId(u16::from_le_bytes([p0, p1])), &body[8..]))
            }
            (READS, _) => Ok(Message::Reads(body)),
            _ => Err(Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_as_written_and_refused_when_cut() {
        let ask = Ask { partition: PartitionId(300), epoch: Epoch(2), until: Mono(3) };
        for message in [
            Message::Settings(Settings { waits_for_in_sync: true, has_strict_pipelines: false }),
            Message::Ask(ask),
            Message::Grant(Grant { ask, last: 5, committed: 4, horizon: Wall(6) }),
        ] {
            let mut out = Vec::new();
            message.encode(&mut out);
            assert_eq!(Message::decode(out[4], &out[5..]), Ok(message));
            assert!((5..out.len()).all(|end| Message::decode(out[4], &out[5..end]).is_err()));
        }
        let read = Read { partition: ask.partition, db: 7, is_hit: true, key: b"key" };
        let mut out = Vec::new();
        read.encode(&mut out);
        assert_eq!(Read::decode(&mut &out[..]), Ok(read));
        assert!((0..out.len()).all(|end| Read::decode(&mut &out[..end]).is_err()));
    }
}
