//! Frames by which primary and replica agree on how much memory the primary may use.

use crate::wire::{Malformed, frame};

/// Kinds of frames, beside those of [`crate::wire::frame`].
pub(crate) const USES: u8 = 6;

const MAY_USE: u8 = 7;

pub(crate) const WANTS_TO_STOP: u8 = 8;

/// What a frame says about memory, in bytes as they count against the primary's `maxmemory`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Message {
    /// Primary: its usage after the records that it has sent.
    Uses(u64),
    /// Replica: how much the primary may use.
    MayUse(u64),
    /// Primary: it wants to stop and holds the last replicas, so do not wait for down members.
    WantsToStop,
}

impl Message {
    /// Appends its frame.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let (kind, bytes) = match self {
            Message::Uses(bytes) => (USES, bytes),
            Message::MayUse(bytes) => (MAY_USE, bytes),
            Message::WantsToStop => (WANTS_TO_STOP, 0),
        };
        let start = frame::begin(out, kind);
        out.extend_from_slice(&bytes.to_le_bytes());
        frame::end(out, start);
    }

    /// Reads the body of a frame of one of these kinds.
    pub(crate) fn decode(kind: u8, body: &[u8]) -> Result<Message, Malformed> {
        let bytes = u64::from_le_bytes(body.try_into().map_err(|_| Malformed)?);
        match kind {
            USES => Ok(Message::Uses(bytes)),
            MAY_USE => Ok(Message::MayUse(bytes)),
            WANTS_TO_STOP => Ok(Message::WantsToStop),
            _ => Err(Malformed),
        }
    }
}
