//! Consecutive records in the format of the log and the wire. Each has its sequence (epoch, counter) and the
//! length of its effects, all little-endian and of fixed width, followed by the effects.
//!
//! Links are TCP and authenticated, so there is no checksum; records in a file have one.

use crate::CodecError;
use std::borrow::Cow;
use stdx::{Epoch, Seq};

/// Bytes in front of the effects of a record.
pub(crate) const RECORD_HEADER_BYTES: usize = 8 + 8 + 4;

/// The record buffer grows by doubling up to this size.
const DOUBLED_BYTES_MAX: usize = 64 * 1024;

/// A long record gets this share more, so that its completion does not make the buffer grow again.
const SPARE_SHARE: usize = 256;

/// Encoded records whose lengths are known to be valid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records<'a> {
    bytes: Cow<'a, [u8]>,
}

impl<'a> Records<'a> {
    /// Wraps bytes that this node encoded.
    pub(crate) fn encoded(bytes: &'a [u8]) -> Records<'a> {
        Records { bytes: Cow::Borrowed(bytes) }
    }

    /// Validates bytes received from another node.
    pub(crate) fn checked(bytes: &'a [u8]) -> Result<Records<'a>, CodecError> {
        let mut rest = bytes;
        while !rest.is_empty() {
            (_, _, rest) = split_record(rest).ok_or(CodecError)?;
        }
        Ok(Records::encoded(bytes))
    }

    /// Appends a record.
    pub fn push(&mut self, seq: Seq, effects: &[u8]) {
        put_record(self.bytes.to_mut(), seq, effects);
    }

    /// Sequence and effects of each, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (Seq, &[u8])> {
        let mut rest: &[u8] = &self.bytes;
        std::iter::from_fn(move || {
            let (seq, effects, after) = split_record(rest)?;
            rest = after;
            Some((seq, effects))
        })
    }

    /// Total size, including headers.
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Converts to records that own their bytes.
    pub fn into_owned(self) -> Records<'static> {
        Records { bytes: Cow::Owned(self.bytes.into_owned()) }
    }

    /// The wire encoding.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// What precedes so many bytes of effects.
#[inline]
pub(crate) fn header(seq: Seq, len: usize) -> [u8; RECORD_HEADER_BYTES] {
    let len = u32::try_from(len).expect("a record holds far less than 4 GiB");
    let mut header = [0; RECORD_HEADER_BYTES];
    let (epoch, rest) = header.split_at_mut(8);
    let (counter, length) = rest.split_at_mut(8);
    epoch.copy_from_slice(&seq.epoch.0.to_le_bytes());
    counter.copy_from_slice(&seq.counter.to_le_bytes());
    length.copy_from_slice(&len.to_le_bytes());
    header
}

/// Appends one record to `out`.
pub(crate) fn put_record(out: &mut Vec<u8>, seq: Seq, effects: &[u8]) {
    reserve(out, RECORD_HEADER_BYTES + effects.len());
    out.extend_from_slice(&header(seq, effects.len()));
    out.extend_from_slice(effects);
}

#[inline]
pub(crate) fn reserve(out: &mut Vec<u8>, bytes: usize) {
    if out.capacity() - out.len() < bytes {
        // Grow by an eighth: a small record after a huge one must not double the buffer.
        out.reserve_exact(
            (bytes + bytes / SPARE_SHARE).max(out.len() / 8).max(out.len().min(DOUBLED_BYTES_MAX)),
        );
    }
}

/// Updates the header of a record that has grown.
#[inline]
pub(crate) fn correct_length(record: &mut [u8]) {
    let len = u32::try_from(record.len() - RECORD_HEADER_BYTES).expect("a record holds far less than 4 GiB");
    record[RECORD_HEADER_BYTES - 4..RECORD_HEADER_BYTES].copy_from_slice(&len.to_le_bytes());
}

/// The record that fills `bytes` exactly.
pub(crate) fn only_record(bytes: &[u8]) -> Option<(Seq, &[u8])> {
    split_record(bytes).filter(|(.., rest)| rest.is_empty()).map(|(seq, effects, _)| (seq, effects))
}

/// The first record and the remaining bytes; `None` at the end, or if it is truncated.
fn split_record(bytes: &[u8]) -> Option<(Seq, &[u8], &[u8])> {
    let (epoch, rest) = bytes.split_first_chunk()?;
    let (counter, rest) = rest.split_first_chunk()?;
    let (len, rest) = rest.split_first_chunk()?;
    let (effects, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
    let seq = Seq { epoch: Epoch(u64::from_le_bytes(*epoch)), counter: u64::from_le_bytes(*counter) };
    Some((seq, effects, rest))
}
