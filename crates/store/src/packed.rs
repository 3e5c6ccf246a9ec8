//! Runs of short byte strings: the packed form of small hashes and sets.
//!
//! ```text
//! | count: u16 | length: u8, bytes | length: u8, bytes | ...
//! ```
//! Entries are at most [`ENTRY_BYTES_MAX`] long, so one byte holds the length, and are found by a linear
//! scan. An empty run has no bytes. Entries are in insertion order, as in Redis's small collections.

/// Longest entry of a packed collection (`hash-max-listpack-value`, `set-max-listpack-value`).
pub(crate) const ENTRY_BYTES_MAX: usize = 64;

/// Bytes before the first entry.
const HEAD_BYTES: usize = 2;

/// Whether an entry is short enough.
#[inline]
pub(crate) fn fits(entry: &[u8]) -> bool {
    entry.len() <= ENTRY_BYTES_MAX
}

/// The first entry from offset `at` on that equals `wanted`. `next` gives the offset of the next candidate
/// from the end of one.
#[inline(always)]
pub(crate) fn scan<'a>(
    bytes: &'a [u8],
    mut at: usize,
    wanted: &[u8],
    next: impl Fn(usize) -> Option<usize>,
) -> Option<Entry<'a>> {
    // Names often share a prefix, so the last byte spares most calls of `memcmp`. An empty entry ends with
    // its length.
    let last = wanted.last().copied().unwrap_or(0);
    loop {
        let len = usize::from(*bytes.get(at)?);
        let end = at + 1 + len;
        if *bytes.get(at + len)? == last && bytes[at + 1..end] == *wanted {
            return Some(Entry { bytes: &bytes[at + 1..end], at, end });
        }
        at = next(end)?;
    }
}

/// The entry that equals `wanted`.
#[inline]
pub(crate) fn find<'a>(run: &'a [u8], wanted: &[u8]) -> Option<Entry<'a>> {
    scan(run, HEAD_BYTES, wanted, Some)
}

/// In a run of pairs, the one whose first entry equals `wanted`.
#[inline(always)]
pub(crate) fn find_pair<'a>(run: &'a [u8], wanted: &[u8]) -> Option<(Entry<'a>, Entry<'a>)> {
    let first = scan(run, HEAD_BYTES, wanted, |end| Some(end + 1 + usize::from(*run.get(end)?)))?;
    Some((first, Entries { rest: run.get(first.end..)?, at: first.end }.next()?))
}

/// Replaces `range` by `len` bytes, which the caller has to fill.
#[inline]
pub(crate) fn resize_range(bytes: &mut Vec<u8>, range: std::ops::Range<usize>, len: usize) -> &mut [u8] {
    let old = bytes.len();
    let new = bytes.len() - range.len() + len;
    bytes.resize(old.max(new), 0);
    bytes.copy_within(range.end..old, range.start + len);
    bytes.truncate(new);
    &mut bytes[range.start..][..len]
}

/// How many entries there are.
#[inline]
pub(crate) fn count(run: &[u8]) -> usize {
    run.first_chunk::<HEAD_BYTES>().map_or(0, |count| usize::from(u16::from_le_bytes(*count)))
}

fn set_count(run: &mut [u8], count: usize) {
    let count = u16::try_from(count).expect("the limits of every packed form are far below");
    run[..HEAD_BYTES].copy_from_slice(&count.to_le_bytes());
}

/// The entries in order.
#[inline]
pub(crate) fn entries(run: &[u8]) -> Entries<'_> {
    Entries { rest: run.get(HEAD_BYTES..).unwrap_or_default(), at: HEAD_BYTES }
}

/// Adds an entry, which [`fits`], at the end.
pub(crate) fn push(run: &mut Vec<u8>, entry: &[u8]) {
    push_all(run, 0, std::iter::once(entry));
}

/// Adds entries, all of which [`fits`], at the end of the run that begins at `start`.
pub(crate) fn push_all<'a>(bytes: &mut Vec<u8>, start: usize, entries: impl Iterator<Item = &'a [u8]>) {
    let mut count = count(&bytes[start..]);
    if count == 0 {
        bytes.resize(start + HEAD_BYTES, 0);
    }
    for entry in entries {
        debug_assert!(fits(entry));
        bytes.push(entry.len() as u8);
        bytes.extend_from_slice(entry);
        count += 1;
    }
    set_count(&mut bytes[start..], count);
}

/// Replaces the bytes `from..to` by one entry. Both offsets are an [`Entry::at`] or [`Entry::end`].
pub(crate) fn replace(run: &mut Vec<u8>, from: usize, to: usize, entry: &[u8]) {
    debug_assert!(fits(entry));
    run[from] = entry.len() as u8;
    resize_range(run, from + 1..to, entry.len()).copy_from_slice(entry);
}

/// Removes the bytes `from..to`, which hold `entries` entries, of the run that begins at `start`.
pub(crate) fn remove(bytes: &mut Vec<u8>, start: usize, from: usize, to: usize, entries: usize) {
    let left = count(&bytes[start..]) - entries;
    bytes.drain(start + from..start + to);
    if left == 0 {
        bytes.truncate(start);
    } else {
        set_count(&mut bytes[start..], left);
    }
}

/// One entry and its offsets.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a> {
    pub(crate) bytes: &'a [u8],
    /// Offset of its length byte.
    pub(crate) at: usize,
    /// Offset after its last byte.
    pub(crate) end: usize,
}

/// Walks over the entries of a run.
#[derive(Clone, Debug)]
pub(crate) struct Entries<'a> {
    rest: &'a [u8],
    at: usize,
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        let (&length, rest) = self.rest.split_first()?;
        let (bytes, rest) = rest.split_at_checked(usize::from(length))?;
        let at = self.at;
        self.rest = rest;
        self.at += 1 + bytes.len();
        Some(Entry { bytes, at, end: self.at })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(run: &[u8]) -> Vec<&[u8]> {
        entries(run).map(|entry| entry.bytes).collect()
    }

    #[test]
    fn only_whole_entries_are_found_and_values_are_passed_over() {
        let (mut run, all) = (Vec::new(), [&b"a\0"[..], b"", b"\0", b"ba", b"", b"a\0", b"aa", b"a"]);
        push_all(&mut run, 0, all.into_iter());
        for wanted in all.into_iter().chain([&b"ca"[..], b"\x01"]) {
            let first = entries(&run).find(|entry| entry.bytes == wanted);
            assert_eq!(find(&run, wanted).map(|entry| entry.at), first.map(|entry| entry.at));
            let value = all.chunks(2).find(|pair| pair[0] == wanted).map(|pair| pair[1]);
            assert_eq!(find_pair(&run, wanted).map(|(_, value)| value.bytes), value);
        }
    }

    #[test]
    fn entries_come_and_go() {
        let mut run = Vec::new();
        assert_eq!((count(&run), entries(&run).count()), (0, 0));
        for entry in [&b"one"[..], b"", &[b'x'; ENTRY_BYTES_MAX]] {
            push(&mut run, entry);
        }
        assert_eq!(texts(&run), [&b"one"[..], b"", &[b'x'; ENTRY_BYTES_MAX]]);
        assert_eq!(count(&run), 3);
        let second = entries(&run).nth(1).expect("there are three");
        let (at, end) = (second.at, second.end);
        replace(&mut run, at, end, b"second");
        assert_eq!(texts(&run)[1], b"second");
        let first = entries(&run).next().expect("there are three");
        let (at, end) = (first.at, first.end);
        remove(&mut run, 0, at, end, 1);
        assert_eq!((count(&run), texts(&run)[0]), (2, &b"second"[..]));
        let all = run.len();
        remove(&mut run, 0, HEAD_BYTES, all, 2);
        assert!(run.is_empty());
    }
}
