//! The arguments of a command, owned, in the encoding used on links.

use smallvec::SmallVec;
use std::ops::Deref;

/// Inline capacity: a SET of a short value, or anything smaller, needs no allocation.
const INLINE_BYTES: usize = 120;

/// Owned arguments of a command in one buffer: `length u32, bytes` each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Argv {
    pub(crate) count: u32,
    pub(crate) bytes: ArgvBytes,
}

/// Not a `SmallVec`, whose every extension costs more than copying a short argument.
#[derive(Clone, Debug, Eq)]
pub(crate) enum ArgvBytes {
    Inline { len: u8, buffer: [u8; INLINE_BYTES] },
    Heap(Vec<u8>),
}

impl ArgvBytes {
    #[inline(always)]
    fn with_capacity(bytes: usize) -> ArgvBytes {
        if bytes > INLINE_BYTES { ArgvBytes::Heap(Vec::with_capacity(bytes)) } else { ArgvBytes::default() }
    }

    #[inline(always)]
    pub(crate) fn from_slice(bytes: &[u8]) -> ArgvBytes {
        let mut copy = ArgvBytes::with_capacity(bytes.len());
        copy.extend_from_slice(bytes);
        copy
    }

    #[inline(always)]
    fn extend_from_slice(&mut self, more: &[u8]) {
        match self {
            ArgvBytes::Inline { len, buffer } if usize::from(*len) + more.len() <= INLINE_BYTES => {
                buffer[usize::from(*len)..][..more.len()].copy_from_slice(more);
                *len += more.len() as u8;
            }
            ArgvBytes::Inline { .. } => self.spill(more),
            ArgvBytes::Heap(bytes) => bytes.extend_from_slice(more),
        }
    }

    #[inline(never)]
    fn spill(&mut self, more: &[u8]) {
        let mut bytes = Vec::with_capacity(2 * INLINE_BYTES + more.len());
        bytes.extend_from_slice(self);
        bytes.extend_from_slice(more);
        *self = ArgvBytes::Heap(bytes);
    }
}

impl Default for ArgvBytes {
    fn default() -> ArgvBytes {
        ArgvBytes::Inline { len: 0, buffer: [0; INLINE_BYTES] }
    }
}

impl Deref for ArgvBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            ArgvBytes::Inline { len, buffer } => &buffer[..usize::from(*len)],
            ArgvBytes::Heap(bytes) => bytes,
        }
    }
}

impl PartialEq for ArgvBytes {
    fn eq(&self, other: &ArgvBytes) -> bool {
        **self == **other
    }
}

impl Argv {
    /// Copies `argv`.
    pub fn copy_of(argv: &[&[u8]]) -> Argv {
        let len = argv.iter().map(|arg| arg.len() + 4).sum();
        if len > INLINE_BYTES {
            let mut copy = Argv { count: 0, bytes: ArgvBytes::with_capacity(len) };
            argv.iter().for_each(|arg| copy.push(arg));
            return copy;
        }
        let mut buffer = [0; INLINE_BYTES];
        let mut at = 0;
        for arg in argv {
            buffer[at..at + 4].copy_from_slice(&(arg.len() as u32).to_le_bytes());
            buffer[at + 4..][..arg.len()].copy_from_slice(arg);
            at += 4 + arg.len();
        }
        Argv { count: argv.len() as u32, bytes: ArgvBytes::Inline { len: len as u8, buffer } }
    }

    /// Appends one argument.
    #[inline(always)]
    pub fn push(&mut self, arg: &[u8]) {
        let len = u32::try_from(arg.len()).expect("an argument is shorter than 4 GiB");
        self.bytes.extend_from_slice(&len.to_le_bytes());
        self.bytes.extend_from_slice(arg);
        self.count += 1;
    }

    /// Removes all arguments, and keeps the buffer.
    pub(crate) fn clear(&mut self) {
        match &mut self.bytes {
            ArgvBytes::Inline { len, .. } => *len = 0,
            ArgvBytes::Heap(bytes) => bytes.clear(),
        }
        self.count = 0;
    }

    /// Appends all arguments of `other`.
    pub(crate) fn append(&mut self, other: &Argv) {
        self.bytes.extend_from_slice(&other.bytes);
        self.count += other.count;
    }

    /// Appends the arguments that another one's `bytes` hold.
    pub(crate) fn append_encoded(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.count += ArgvIter { bytes }.count() as u32;
    }

    /// The arguments, borrowed.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        ArgvIter { bytes: &self.bytes }
    }

    /// The arguments as a list, which is on the stack for most commands.
    #[inline(always)]
    pub(crate) fn slices(&self) -> SmallVec<&[u8], 16> {
        let mut slices = SmallVec::new();
        for arg in self.iter() {
            slices.push(arg);
        }
        slices
    }

    /// Bytes held.
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }
}

pub(crate) struct ArgvIter<'a> {
    pub(crate) bytes: &'a [u8],
}

impl<'a> Iterator for ArgvIter<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let (len, rest) = self.bytes.split_first_chunk::<4>()?;
        let (arg, rest) = rest.split_at_checked(u32::from_le_bytes(*len) as usize)?;
        self.bytes = rest;
        Some(arg)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_of_any_length_are_kept_whether_pushed_or_copied() {
        for len in 0..3 * INLINE_BYTES {
            let words = [&b"SET"[..], &vec![7; len], b"", b"last"];
            let mut pushed = Argv::default();
            words.iter().for_each(|word| pushed.push(word));
            assert!(pushed.iter().eq(words) && pushed == Argv::copy_of(&words), "{len}");
        }
    }
}
