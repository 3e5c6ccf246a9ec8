//! The arguments of a command, owned, in the encoding used on links.

use smallvec::SmallVec;

/// Inline capacity: a SET of a short value, or anything smaller, needs no allocation.
const INLINE_BYTES: usize = 120;

/// Owned arguments of a command in one buffer: `length u32, bytes` each.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Argv {
    pub(crate) count: u32,
    pub(crate) bytes: SmallVec<[u8; INLINE_BYTES]>,
}

impl Clone for Argv {
    fn clone(&self) -> Argv {
        // `SmallVec::clone` would copy byte by byte.
        Argv { count: self.count, bytes: SmallVec::from_slice(&self.bytes) }
    }
}

impl Argv {
    /// Copies `argv`.
    pub fn copy_of(argv: &[&[u8]]) -> Argv {
        let len = argv.iter().map(|arg| arg.len() + 4).sum();
        if len > INLINE_BYTES {
            let mut copy = Argv { count: 0, bytes: SmallVec::with_capacity(len) };
            argv.iter().for_each(|arg| copy.push(arg));
            return copy;
        }
        // Each extension of a `SmallVec` costs more than copying a short argument.
        let mut inline = [0; INLINE_BYTES];
        let mut at = 0;
        for arg in argv {
            inline[at..at + 4].copy_from_slice(&(arg.len() as u32).to_le_bytes());
            inline[at + 4..][..arg.len()].copy_from_slice(arg);
            at += 4 + arg.len();
        }
        Argv { count: argv.len() as u32, bytes: SmallVec::from_buf_and_len(inline, len) }
    }

    /// Appends one argument.
    #[inline]
    pub fn push(&mut self, arg: &[u8]) {
        let len = u32::try_from(arg.len()).expect("an argument is shorter than 4 GiB");
        self.bytes.extend_from_slice(&len.to_le_bytes());
        self.bytes.extend_from_slice(arg);
        self.count += 1;
    }

    /// Appends all arguments of `other`.
    pub(crate) fn append(&mut self, other: &Argv) {
        self.bytes.extend_from_slice(&other.bytes);
        self.count += other.count;
    }

    /// The arguments, borrowed.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        ArgvIter { bytes: &self.bytes }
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
