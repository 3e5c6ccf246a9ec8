//! The packed form of a short list, stored inline in the key's record.
//!
//! ```text
//!  0          8
//! +----------+---------------+=========+---------------+=========+
//! | revision | varint length | element | varint length | element | ...
//! |    8     |
//! +----------+---------------+=========+---------------+=========+
//! ```
//! Zero bytes are an empty list of revision 0. The format can only be read from the left, so it is kept
//! short.

use super::copies::PART;
use crate::packed::resize_range;
use crate::varint::{push_bytes, split_bytes, varint_len, write_varint};
use effect::Elements;

/// Most bytes of a packed list. Above this, the large form's overhead is a small share of the list.
pub(super) const PACKED_BYTES_MAX: usize = 512;
/// Most elements of a packed list.
pub(super) const PACKED_ENTRIES_MAX: usize = 64;
const REVISION_BYTES: usize = 8;

const _: () = assert!(PACKED_BYTES_MAX < 1 << 14, "a varint of two bytes");

/// Replaces `removed` elements from `index` on by these; false, and nothing is changed, if it does not fit
/// the packed form then. What is not there is not removed.
pub(crate) fn splice_packed(
    packed: &mut Vec<u8>,
    index: usize,
    removed: usize,
    elements: Elements<'_>,
) -> bool {
    let revision = packed_revision(packed);
    let old = packed.len().max(REVISION_BYTES);
    let entries = entries(packed);
    let (start, skipped) = skip(entries, index);
    let (cut, cut_count) = skip(&entries[start..], removed);
    let has_too_many =
        || skipped + elements.len() + skip(&entries[start + cut..], usize::MAX).1 > PACKED_ENTRIES_MAX;
    let added: usize = elements.iter().map(|element| varint_len(element.len()) + element.len()).sum();
    let len = old - cut + added;
    if len > PACKED_BYTES_MAX || elements.len() > cut_count && has_too_many() {
        return false;
    }
    debug_assert!(cut_count <= removed);
    let start = REVISION_BYTES + start;
    packed.resize(old, 0);
    resize_range(packed, start..start + cut, added);
    packed[..REVISION_BYTES].copy_from_slice(&(revision + 1).to_le_bytes());
    let mut at = start;
    for element in elements.iter() {
        at += write_varint(&mut packed[at..], element.len());
        packed[at..at + element.len()].copy_from_slice(element);
        at += element.len();
    }
    true
}

/// Fills an empty packed list from a serialized one (the revision, then the elements); false, and nothing is
/// changed, if it does not fit.
pub(crate) fn put_whole_packed(packed: &mut Vec<u8>, whole: Elements<'_>) -> bool {
    let mut elements = whole.iter();
    let revision = elements.next().map_or(0, packed_revision);
    let len: usize = elements.clone().map(|element| varint_len(element.len()) + element.len()).sum();
    if revision & PART != 0 || REVISION_BYTES + len > PACKED_BYTES_MAX || whole.len() > 1 + PACKED_ENTRIES_MAX
    {
        return false;
    }
    packed.clear();
    packed.extend_from_slice(&revision.to_le_bytes());
    for element in elements {
        push_bytes(packed, element);
    }
    true
}

/// How many splices the list has seen.
pub(crate) fn packed_revision(packed: &[u8]) -> u64 {
    packed.first_chunk().map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

/// The entries, without the revision before them.
#[inline]
pub(super) fn entries(packed: &[u8]) -> &[u8] {
    packed.get(REVISION_BYTES..).unwrap_or_default()
}

/// The last element of these entries.
#[inline]
pub(super) fn last(entries: &[u8]) -> Option<&[u8]> {
    let (mut start, mut end) = (0, 0);
    while let Some(next) = end_of(entries, end) {
        (start, end) = (end, next);
    }
    split_bytes(&entries[start..]).map(|(element, _)| element)
}

/// Where the entry at `start` ends, if there is a whole one.
#[inline(always)]
fn end_of(entries: &[u8], start: usize) -> Option<usize> {
    // No length within `PACKED_BYTES_MAX` takes more than two bytes.
    let end = match usize::from(*entries.get(start)?) {
        len @ ..0x80 => start + 1 + len,
        low => start + 2 + (low - 0x80) + usize::from(*entries.get(start + 1)?) * 0x80,
    };
    (end <= entries.len()).then_some(end)
}

/// Passes over `count` entries or all that there are: how many bytes and how many entries.
#[inline]
pub(super) fn skip(entries: &[u8], count: usize) -> (usize, usize) {
    let (mut end, mut passed) = (0, 0);
    while passed < count
        && let Some(next) = end_of(entries, end)
    {
        end = next;
        passed += 1;
    }
    (end, passed)
}
