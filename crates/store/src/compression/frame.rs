//! The bytes of a compressed value in its record. Nothing on disk depends on them.
//!
//! ```text
//! | dictionary (1) | form (1) | plain length (varint) | memory (varint): only of an object | zstd frame |
//! ```

use super::CompressedTotals;
use super::zstd::{self, Dictionary};
use crate::varint::{push_varint, split_varint};
use std::borrow::Cow;

/// In the byte of the form: the plain record was a large one, as an undo log may expect it to be again.
const WAS_LARGE: u8 = 0x80;
/// A value is compressed only if that saves this share of it.
const SAVED_SHARE_MIN: usize = 8;

/// How the plain value is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    String,
    /// A string that was changed in place.
    RawString,
    PackedHash,
    PackedJson,
    HashTable,
    JsonTree,
}

impl Form {
    const ALL: [Form; 6] =
        [Form::String, Form::RawString, Form::PackedHash, Form::PackedJson, Form::HashTable, Form::JsonTree];

    pub(crate) fn is_string(self) -> bool {
        matches!(self, Form::String | Form::RawString)
    }

    fn is_object(self) -> bool {
        matches!(self, Form::HashTable | Form::JsonTree)
    }
}

/// A value as one run of bytes.
pub(crate) struct Plain<'a> {
    pub(crate) form: Form,
    pub(crate) was_large: bool,
    /// What it takes in its form.
    pub(crate) memory_bytes: usize,
    pub(crate) bytes: Cow<'a, [u8]>,
}

impl Plain<'_> {
    /// Its bytes in a record, whose first is left for the number of the dictionary.
    pub(crate) fn compressed(&self, dictionary: Option<&Dictionary>) -> Vec<u8> {
        let mut stored = vec![0, self.form as u8 | if self.was_large { WAS_LARGE } else { 0 }];
        push_varint(&mut stored, self.bytes.len());
        if self.form.is_object() {
            push_varint(&mut stored, self.memory_bytes);
        }
        zstd::compress(&self.bytes, dictionary, &mut stored);
        stored
    }

    /// Whether this size is worth the time that reads then take.
    pub(crate) fn is_worth(&self, stored_len: usize) -> bool {
        stored_len <= self.memory_bytes - self.memory_bytes / SAVED_SHARE_MIN
    }

    /// Whether it seems to be encrypted or compressed already. That takes a fortieth of the time of trying.
    pub(crate) fn looks_random(&self) -> bool {
        const PROBES: usize = 64;
        /// Random bytes have 57 on average, Base64 has 41, and text about 30.
        const DISTINCT_MIN: usize = 50;
        let mut is_seen = [false; 256];
        let stride = (self.bytes.len() / PROBES).max(1);
        let probes = self.bytes.iter().step_by(stride).take(PROBES);
        probes.filter(|byte| !std::mem::replace(&mut is_seen[usize::from(**byte)], true)).count()
            >= DISTINCT_MIN
    }
}

/// What [`Plain::compressed`] has made.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame<'a>(pub(crate) &'a [u8]);

impl<'a> Frame<'a> {
    /// The number of its dictionary in its database.
    pub(crate) fn dictionary(self) -> usize {
        self.0[0].into()
    }

    pub(crate) fn form(self) -> Form {
        Form::ALL[usize::from(self.0[1] & !WAS_LARGE)]
    }

    /// The memory of the plain value; for a string, its length.
    pub(crate) fn plain_bytes(self) -> usize {
        self.parts().1
    }

    pub(crate) fn totals(self) -> CompressedTotals {
        CompressedTotals {
            keys: 1,
            plain_bytes: self.plain_bytes() as u64,
            stored_bytes: self.0.len() as u64,
        }
    }

    pub(crate) fn decompressed(self, dictionary: Option<&Dictionary>) -> Plain<'static> {
        let (len, memory_bytes, compressed) = self.parts();
        let bytes = zstd::decompress(compressed, len, dictionary).into();
        Plain { form: self.form(), was_large: self.0[1] & WAS_LARGE != 0, memory_bytes, bytes }
    }

    fn parts(self) -> (usize, usize, &'a [u8]) {
        let number = |bytes| split_varint(bytes).expect("a frame has its sizes");
        let (len, rest) = number(&self.0[2..]);
        let (memory_bytes, rest) = if self.form().is_object() { number(rest) } else { (len, rest) };
        (len, memory_bytes, rest)
    }
}
