//! Frames that measure latency, from feature level 8.

use crate::base::Cause;
use crate::wire::{Malformed, frame};
use commands::latency::Phase;
use stdx::{Mono, NodeId};

/// Kinds of frames, beside those of [`crate::wire::frame`].
pub(crate) const PING: u8 = 30;
const PONG: u8 = 31;
pub(crate) const SPENT: u8 = 32;

/// What such a frame says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Message {
    /// `the sender's clock u64`.
    Ping(Mono),
    /// Returns the body of a ping.
    Pong(Mono),
    /// Ahead of a response, a part of the request's time: `id u64 | nanoseconds u64 | [node u64] | phase u8`.
    Spent { request: u64, nanos: u64, cause: Cause },
}

impl Message {
    /// Appends its frame.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let (kind, first) = match self {
            Message::Ping(sent_at) => (PING, sent_at.0),
            Message::Pong(sent_at) => (PONG, sent_at.0),
            Message::Spent { request, .. } => (SPENT, request),
        };
        let start = frame::begin(out, kind);
        out.extend_from_slice(&first.to_le_bytes());
        if let Message::Spent { nanos, cause, .. } = self {
            out.extend_from_slice(&nanos.to_le_bytes());
            if let Some(node) = cause.node {
                out.extend_from_slice(&node.0.to_le_bytes());
            }
            out.push(cause.phase as u8);
        }
        frame::end(out, start);
    }

    /// Reads the body of a frame of one of these kinds.
    #[inline(never)]
    pub(crate) fn decode(kind: u8, body: &[u8]) -> Result<Message, Malformed> {
        let number = |bytes: &[u8; 8]| u64::from_le_bytes(*bytes);
        match (kind, body.as_chunks()) {
            (PING, ([sent_at], [])) => Ok(Message::Ping(Mono(number(sent_at)))),
            (PONG, ([sent_at], [])) => Ok(Message::Pong(Mono(number(sent_at)))),
            (SPENT, ([request, nanos, node @ ..], [phase])) if node.len() <= 1 => {
                let phase = *Phase::ALL.get(usize::from(*phase)).ok_or(Malformed)?;
                let cause = Cause { phase, node: node.first().map(number).map(NodeId) };
                Ok(Message::Spent { request: number(request), nanos: number(nanos), cause })
            }
            _ => Err(Malformed),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_cut_ones_are_malformed() {
        let spent = |cause| Message::Spent { request: 7, nanos: 9, cause };
        for message in [
            Message::Ping(Mono(1)),
            Message::Pong(Mono(2)),
            spent(Cause::LOCK),
            spent(Cause::node(NodeId(3))),
        ] {
            let mut bytes = Vec::new();
            message.encode(&mut bytes);
            assert_eq!(Message::decode(bytes[4], &bytes[5..]), Ok(message));
            assert_eq!(Message::decode(bytes[4], &bytes[6..]), Err(Malformed));
        }
        assert_eq!(Message::decode(SPENT, &[6; 17]), Err(Malformed));
    }
}
