//! Frames by which a replica gives its primaries credit for its memory (`docs/internals/formats/links.md`).

use crate::wire::frame::{self, Malformed};

/// Kinds of frames, beside those of [`crate::wire::frame`].
pub(crate) const USES: u8 = 6;
const MAY_USE: u8 = 7;
pub(crate) const WANTS_TO_STOP: u8 = 8;
pub(crate) const HAS_GROWN: u8 = 10;

/// The keys that a primary could evict from some partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Victims {
    /// 0 if there are none to speak of.
    pub(crate) bytes: u64,
    /// For how long the least recently used ones have been idle.
    pub(crate) idle_ms: u64,
}

/// One of these frames. Only differences between their byte counts have a meaning. Below feature level 8, the
/// optional parts are left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Message {
    /// Primary: the size of the partitions that the replica holds, after the records that it has sent.
    Uses { bytes: u64, victims: Option<Victims> },
    /// Replica: from which size on the primary is to evict from them, and to refuse writes if it cannot.
    MayUse { evict_above: u64, refuse_above: Option<u64> },
    /// Replica: its answers are out of date.
    HasGrown,
    /// Primary: it wants to stop and holds the last replicas, so do not wait for down members.
    WantsToStop,
}

impl Message {
    /// Appends its frame.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let (kind, numbers): (u8, &[u64]) = match self {
            Message::Uses { bytes, victims: None } => (USES, &[bytes]),
            Message::Uses { bytes, victims: Some(it) } => (USES, &[bytes, it.bytes, it.idle_ms]),
            Message::MayUse { evict_above, refuse_above: None } => (MAY_USE, &[evict_above]),
            Message::MayUse { evict_above, refuse_above: Some(most) } => (MAY_USE, &[evict_above, most]),
            Message::HasGrown => (HAS_GROWN, &[]),
            Message::WantsToStop => (WANTS_TO_STOP, &[0]),
        };
        let start = frame::begin(out, kind);
        out.extend(numbers.iter().flat_map(|number| number.to_le_bytes()));
        frame::end(out, start);
    }

    /// Reads the body of a frame of one of these kinds.
    pub(crate) fn decode(kind: u8, body: &[u8]) -> Result<Message, Malformed> {
        let number = u64::from_le_bytes;
        let (numbers, []) = body.as_chunks() else { return Err(Malformed) };
        Ok(match (kind, numbers) {
            (USES, &[bytes]) => Message::Uses { bytes: number(bytes), victims: None },
            (USES, &[bytes, evictable, idle]) => Message::Uses {
                bytes: number(bytes),
                victims: Some(Victims { bytes: number(evictable), idle_ms: number(idle) }),
            },
            (MAY_USE, &[bytes] | &[bytes, _]) => Message::MayUse {
                evict_above: number(bytes),
                refuse_above: numbers.get(1).copied().map(number),
            },
            (HAS_GROWN, []) => Message::HasGrown,
            (WANTS_TO_STOP, [_]) => Message::WantsToStop,
            _ => return Err(Malformed),
        })
    }
}
