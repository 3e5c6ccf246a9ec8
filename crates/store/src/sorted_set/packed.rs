//! Small sorted sets: the elements one after the other, in order.
//!
//! ```text
//! 0               1        1 + length  9 + length
//! +---------------+========+-----------+ - - -
//! | member length | member | score     | the next element
//! |     1         |        |   8       |
//! +---------------+========+-----------+ - - -
//! ```
//! The length is a varint, and of one byte because members are short. The limits are the defaults of Redis's
//! `zset-max-listpack-entries` and `zset-max-listpack-value`, so that both call the same sets a listpack.
//! Everything is found by walking, of a few kilobytes at most.

use super::{Entry, compare, compare_scores, unsigned_zero};
use crate::packed::{resize_range, scan};
use std::ops::Range;

/// Most elements of a packed set.
pub(super) const ENTRIES_MAX: usize = 128;
/// Longest member of a packed set.
pub(super) const MEMBER_BYTES_MAX: usize = 64;
const SCORE_BYTES: usize = 8;
const ENTRY_BYTES_MAX: usize = 1 + MEMBER_BYTES_MAX + SCORE_BYTES;

const _: () = assert!(MEMBER_BYTES_MAX < 128, "a varint of one byte");

/// Fills an empty packed set with distinct members; `false`, and no change, if they do not fit.
pub(crate) fn put_whole_packed<'a>(packed: &mut Vec<u8>, elements: impl Iterator<Item = Entry<'a>>) -> bool {
    let mut elements: Vec<Entry<'_>> = elements.take(ENTRIES_MAX + 1).collect();
    if elements.len() > ENTRIES_MAX || elements.iter().any(|(_, member)| member.len() > MEMBER_BYTES_MAX) {
        return false;
    }
    elements.sort_by(|a, b| compare(*a, *b));
    for (score, member) in elements {
        packed.push(member.len() as u8);
        packed.extend_from_slice(member);
        packed.extend_from_slice(&unsigned_zero(score).to_le_bytes());
    }
    true
}

/// Sets a member's score; `false`, and nothing is changed, if the set no longer fits the packed form.
pub(crate) fn put_packed(packed: &mut Vec<u8>, score: f64, member: &[u8]) -> bool {
    if member.len() > MEMBER_BYTES_MAX {
        return false;
    }
    if rescore_packed(packed, score, member) {
        return true;
    }
    if walk(packed).count() >= ENTRIES_MAX {
        return false;
    }
    let place = bytes_before(packed, (score, member));
    write(resize_range(packed, place..place, entry_bytes(member)), score, member);
    true
}

/// Changes a member's score in place; `false`, and nothing is changed, if it is no member.
pub(crate) fn rescore_packed(packed: &mut [u8], score: f64, member: &[u8]) -> bool {
    let Some((former, Range { start, end })) = find(packed, member) else { return false };
    let place = if compare_scores(score, former).is_lt() {
        let place = bytes_before(&packed[..start], (score, member));
        packed.copy_within(place..start, place + (end - start));
        place
    } else {
        let passed = bytes_before(&packed[end..], (score, member));
        packed.copy_within(end..end + passed, start);
        start + passed
    };
    write(&mut packed[place..], score, member);
    true
}

/// Bytes of the elements that sort before `entry`.
fn bytes_before(packed: &[u8], entry: Entry<'_>) -> usize {
    let is_before = |here: &Entry<'_>| here.0 < entry.0 || compare(*here, entry).is_lt();
    walk(packed).take_while(is_before).map(|(_, member)| entry_bytes(member)).sum()
}

/// Writes an element at the start of `out`.
fn write(out: &mut [u8], score: f64, member: &[u8]) {
    out[0] = member.len() as u8;
    out[1..=member.len()].copy_from_slice(member);
    out[1 + member.len()..][..SCORE_BYTES].copy_from_slice(&unsigned_zero(score).to_le_bytes());
}

/// Takes a member out; nothing happens if it is not here.
pub(crate) fn drop_packed(packed: &mut Vec<u8>, member: &[u8]) {
    if let Some((_, range)) = find(packed, member) {
        packed.drain(range);
    }
}

/// The elements in order.
#[inline]
pub(super) fn walk(packed: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    let mut rest = packed;
    std::iter::from_fn(move || {
        let (entry, behind) = first(rest)?;
        rest = behind;
        Some(entry)
    })
}

/// Where each element begins: any can be read then, from either end.
#[derive(Clone, Debug)]
pub(super) struct Places {
    offsets: [u16; ENTRIES_MAX],
}

const _: () = assert!(ENTRIES_MAX * ENTRY_BYTES_MAX <= u16::MAX as usize);

impl Places {
    pub(super) fn new(packed: &[u8]) -> Places {
        let mut places = Places { offsets: [0; ENTRIES_MAX] };
        let mut offset = 0;
        for (place, (_, member)) in places.offsets.iter_mut().zip(walk(packed)) {
            *place = offset as u16;
            offset += entry_bytes(member);
        }
        places
    }

    /// The element of a rank that the set has.
    pub(super) fn entry<'a>(&self, packed: &'a [u8], rank: usize) -> Option<Entry<'a>> {
        let offset = *self.offsets.get(rank)?;
        first(packed.get(usize::from(offset)..)?).map(|(entry, _)| entry)
    }
}

/// The score of a member and the bytes of the element.
#[inline]
pub(super) fn find(packed: &[u8], member: &[u8]) -> Option<(f64, Range<usize>)> {
    let found = scan(packed, 0, member, |end| Some(end + SCORE_BYTES))?;
    let score = f64::from_le_bytes(*packed.get(found.end..)?.first_chunk()?);
    Some((score, found.at..found.end + SCORE_BYTES))
}

/// The first element, and the bytes behind it.
#[inline]
fn first(packed: &[u8]) -> Option<(Entry<'_>, &[u8])> {
    let (&len, rest) = packed.split_first()?;
    let (member, rest) = rest.split_at_checked(usize::from(len))?;
    let (score, rest) = rest.split_first_chunk::<SCORE_BYTES>()?;
    Some(((f64::from_le_bytes(*score), member), rest))
}

#[inline]
fn entry_bytes(member: &[u8]) -> usize {
    1 + member.len() + SCORE_BYTES
}
