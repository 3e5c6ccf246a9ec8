//! A completion record: the proof that a forwarded request has run, with its reply.
//!
//! ```text
//! id 16 | attempt u32 | parts u16 | age in seconds u16 | length u32 | reply      (little-endian)
//! ```

use crate::base::errors::IN_DOUBT;
use crate::base::request_id::RequestId;

/// The longest reply that is kept. It is replicated with the write, in one record.
pub(crate) const REPLY_BYTES_MAX: usize = 4 * 1024 * 1024;
const HEADER_BYTES: usize = 28;
const AGE_AT: usize = 22;

/// One record, in one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Completion<'a> {
    pub(crate) id: RequestId,
    /// Tells the attempts of a transaction apart.
    pub(crate) attempt: u32,
    /// The request has taken effect if so many partitions have a record of this attempt. With 0 it has changed
    /// nothing, and its reply is not known.
    pub(crate) parts: u16,
    pub(crate) age_seconds: u16,
    /// Empty in all parts but one.
    pub(crate) reply: &'a [u8],
}

/// What the records of all its partitions say about a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict<'a> {
    Executed(&'a [u8]),
    /// It has changed nothing, but a later request of its client may have.
    Unanswered,
    NotExecuted,
}

impl<'a> Completion<'a> {
    /// For a request that has written.
    #[inline]
    pub(crate) fn of_write(id: RequestId, reply: &'a [u8]) -> Completion<'a> {
        let reply = if reply.len() > REPLY_BYTES_MAX { IN_DOUBT } else { reply };
        Completion { id, attempt: 0, parts: 1, age_seconds: 0, reply }
    }

    /// For one that has changed nothing.
    pub(crate) fn of_read(id: RequestId, reply: Option<&'a [u8]>) -> Completion<'a> {
        match reply.filter(|reply| reply.len() <= REPLY_BYTES_MAX) {
            Some(reply) => Completion::of_write(id, reply),
            None => Completion { parts: 0, ..Completion::of_write(id, &[]) },
        }
    }

    #[inline]
    pub(crate) fn len_bytes(&self) -> usize {
        HEADER_BYTES + self.reply.len()
    }

    #[inline]
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let mut header = [0; HEADER_BYTES];
        header[..16].copy_from_slice(&self.id.to_bytes());
        header[16..20].copy_from_slice(&self.attempt.to_le_bytes());
        header[20..AGE_AT].copy_from_slice(&self.parts.to_le_bytes());
        Completion::set_age(&mut header, self.age_seconds);
        header[24..].copy_from_slice(&(self.reply.len() as u32).to_le_bytes());
        out.extend_from_slice(&header);
        out.extend_from_slice(self.reply);
    }

    /// Changes the record at the start of `encoded`.
    #[inline]
    pub(crate) fn set_age(encoded: &mut [u8], seconds: u16) {
        encoded[AGE_AT..][..2].copy_from_slice(&seconds.to_le_bytes());
    }

    /// The record at the start of `bytes`.
    #[inline]
    pub(crate) fn decode(bytes: &'a [u8]) -> Option<Completion<'a>> {
        let (header, body) = bytes.split_first_chunk::<HEADER_BYTES>()?;
        let (id, rest) = header.split_first_chunk()?;
        let (attempt, rest) = rest.split_first_chunk()?;
        let (parts, rest) = rest.split_first_chunk()?;
        let (age, len) = rest.split_first_chunk()?;
        Some(Completion {
            id: RequestId::from_bytes(*id),
            attempt: u32::from_le_bytes(*attempt),
            parts: u16::from_le_bytes(*parts),
            age_seconds: u16::from_le_bytes(*age),
            reply: body.get(..u32::from_le_bytes(*len.first_chunk()?) as usize)?,
        })
    }

    pub(crate) fn all_in(mut bytes: &'a [u8]) -> impl Iterator<Item = Completion<'a>> {
        std::iter::from_fn(move || Completion::decode(bytes).inspect(|it| bytes = &bytes[it.len_bytes()..]))
    }
}

impl<'a> Verdict<'a> {
    /// From all records of one request, in the order of their attempts.
    pub(crate) fn of(records: &[Completion<'a>]) -> Verdict<'a> {
        for attempt in records.chunk_by(|a, b| a.attempt == b.attempt) {
            let found = if stdx::planted("take-one-prepare-for-all") { usize::MAX } else { attempt.len() };
            let whole = attempt.iter().filter(|it| (1..=found).contains(&usize::from(it.parts)));
            if let Some(reply) = whole.map(|it| it.reply).max_by_key(|reply| reply.len()) {
                return Verdict::Executed(reply);
            }
        }
        if records.iter().any(|it| it.parts == 0) { Verdict::Unanswered } else { Verdict::NotExecuted }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: RequestId = RequestId { sender: 1, sequence: 2 };

    #[test]
    fn a_transaction_needs_all_parts_of_one_attempt() {
        let part = |attempt, reply| Completion { attempt, parts: 2, ..Completion::of_write(ID, reply) };
        assert_eq!(Verdict::of(&[part(1, b"a"), part(2, b"")]), Verdict::NotExecuted);
        assert_eq!(Verdict::of(&[part(1, b"a"), part(2, b"b"), part(2, b"")]), Verdict::Executed(b"b"));
    }

    #[test]
    fn planted_bugs_are_caught() {
        assert!(stdx::planted::fails_with(
            "take-one-prepare-for-all",
            a_transaction_needs_all_parts_of_one_attempt
        ));
    }

    #[test]
    fn a_reply_that_is_too_long_never_makes_a_write_run_again() {
        let long = vec![0; REPLY_BYTES_MAX + 1];
        assert_eq!(Verdict::of(&[Completion::of_write(ID, &long)]), Verdict::Executed(IN_DOUBT));
        assert_eq!(Verdict::of(&[Completion::of_read(ID, Some(&long))]), Verdict::Unanswered);
    }

    #[test]
    fn bytes_are_as_documented() {
        let record = Completion { id: ID, attempt: 3, parts: 4, age_seconds: 5, reply: b"r" };
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        assert_eq!(bytes, b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03\0\0\0\x04\0\x05\0\x01\0\0\0r");
        assert_eq!(Completion::decode(&bytes), Some(record));
        assert_eq!(Completion::decode(&bytes[..HEADER_BYTES]), None);
    }
}
