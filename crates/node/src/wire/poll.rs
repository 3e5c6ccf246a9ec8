//! The reply to [`super::Message::Poll`]: what a primary's keys hold for a client in a blocking pop.
//!
//! ```text
//! one byte for each key | nanoseconds in the queues u64, little-endian, if the client is in all of them
//! ```

use std::time::Duration;

/// What a key holds for the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Finding {
    /// Nothing, and no change of it is under way.
    Empty = 0,
    /// A value that the command cannot pop from.
    OtherType = 1,
    /// Elements that are reserved for it.
    Reserved = 2,
    /// Elements for clients that have waited longer.
    Promised = 3,
    /// A write is not committed or confirmed yet.
    Changing = 4,
    /// Elements that nobody waits for, or anything else that only an attempt can settle.
    NeedsAttempt = 5,
    /// Nothing now, but a transaction may have taken elements since the client came. It counts as queued from now on.
    /// A node of release 0.2.0 takes this for a failure, and polls again too.
    Emptied = 6,
}

const FINDINGS: [Finding; 7] = [
    Finding::Empty,
    Finding::OtherType,
    Finding::Reserved,
    Finding::Promised,
    Finding::Changing,
    Finding::NeedsAttempt,
    Finding::Emptied,
];

/// The findings for the keys of one primary.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Polled {
    pub(crate) findings: Vec<Finding>,
    /// For how long the client has been in the queues of all these keys.
    pub(crate) queued_for: Option<Duration>,
}

impl Polled {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.extend(self.findings.iter().map(|finding| *finding as u8));
        if let Some(time) = self.queued_for {
            out.extend(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX).to_le_bytes());
        }
    }

    /// `None` for what comes in place of a reply when the primary has given none.
    pub(crate) fn decode(bytes: &[u8], keys: usize) -> Option<Polled> {
        let (codes, rest) = bytes.split_at_checked(keys)?;
        let findings =
            codes.iter().map(|code| FINDINGS.get(usize::from(*code)).copied()).collect::<Option<_>>()?;
        let queued_for = match rest {
            [] => None,
            _ => Some(Duration::from_nanos(u64::from_le_bytes(rest.try_into().ok()?))),
        };
        Some(Polled { findings, queued_for })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_keeps_its_bytes_and_nothing_else_is_taken_for_one() {
        let polled = Polled { findings: FINDINGS.to_vec(), queued_for: Some(Duration::from_nanos(9)) };
        let mut bytes = Vec::new();
        polled.encode(&mut bytes);
        assert_eq!(bytes, [0, 1, 2, 3, 4, 5, 6, 9, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(Polled::decode(&bytes, 7), Some(polled));
        for other in [&b""[..], b"-ERR\r\n", &bytes[..8]] {
            assert_eq!(Polled::decode(other, 7), None);
        }
    }
}
