//! The bytes of a compressed value in its record. Nothing on disk depends on them.
//!
//! ```text
//! | dictionary (1) | form and flags (1) | plain length | memory | fields | first field expiry | compressed bytes |
//! ```
//! The four numbers are varints. Only an object has its memory, only a hash its fields, and only one with TTLs the last.

use super::CompressedTotals;
use super::dictionary::{Codec, Dictionary};
use crate::varint::{push_varint, split_varint};
use std::borrow::Cow;
use stdx::Wall;

/// In the byte of the form: the plain record was a large one, as an undo log may expect it to be again.
const WAS_LARGE: u8 = 0x80;
const IS_LZ4: u8 = 0x40;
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
    /// Hashes with TTLs on fields; Redis would have the first packed.
    SmallExpiringHash,
    ExpiringHash,
}

impl Form {
    pub(crate) const ALL: [Form; 8] = [
        Form::String,
        Form::RawString,
        Form::PackedHash,
        Form::PackedJson,
        Form::HashTable,
        Form::JsonTree,
        Form::SmallExpiringHash,
        Form::ExpiringHash,
    ];

    pub(crate) fn is_string(self) -> bool {
        matches!(self, Form::String | Form::RawString)
    }

    pub(crate) fn is_hash(self) -> bool {
        matches!(self, Form::PackedHash | Form::HashTable) || self.has_ttls()
    }

    pub(crate) fn is_object(self) -> bool {
        matches!(self, Form::HashTable | Form::JsonTree) || self.has_ttls()
    }

    fn has_ttls(self) -> bool {
        matches!(self, Form::SmallExpiringHash | Form::ExpiringHash)
    }
}

/// What is known of a value without decompressing it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Summary {
    /// What it takes in its plain form.
    pub(crate) memory_bytes: usize,
    /// Of a hash: its fields, due or not, and when the first is due.
    pub(crate) fields: usize,
    pub(crate) next_deadline: Option<Wall>,
}

/// A value as one run of bytes.
pub(crate) struct Plain<'a> {
    pub(crate) form: Form,
    pub(crate) was_large: bool,
    pub(crate) summary: Summary,
    pub(crate) bytes: Cow<'a, [u8]>,
}

impl<'a> Plain<'a> {
    pub(crate) fn of_string(bytes: &'a [u8]) -> Plain<'a> {
        let summary = Summary { memory_bytes: bytes.len(), ..Summary::default() };
        Plain { form: Form::String, was_large: false, summary, bytes: bytes.into() }
    }

    pub(crate) fn into_owned(self) -> Plain<'static> {
        Plain { bytes: self.bytes.into_owned().into(), ..self }
    }

    /// Its bytes in a record, whose first is left for the number of the dictionary.
    pub(crate) fn compressed(&self, codec: Codec, dictionary: Option<&Dictionary>) -> Vec<u8> {
        /// Enough for the header, and for what either codec may add.
        const SPARE_BYTES: usize = 128;
        let flags = if self.was_large { WAS_LARGE } else { 0 } | if codec == Codec::Lz4 { IS_LZ4 } else { 0 };
        let mut stored = Vec::with_capacity(self.bytes.len() + self.bytes.len() / 128 + SPARE_BYTES);
        stored.extend([0, self.form as u8 | flags]);
        push_varint(&mut stored, self.bytes.len());
        if self.form.is_object() {
            push_varint(&mut stored, self.summary.memory_bytes);
        }
        if self.form.is_hash() {
            push_varint(&mut stored, self.summary.fields);
        }
        if self.form.has_ttls() {
            push_varint(&mut stored, self.summary.next_deadline.map_or(0, |at| at.0 as usize + 1));
        }
        codec.compress(&self.bytes, dictionary, &mut stored);
        stored
    }

    /// Whether this size is worth the time that reads then take.
    pub(crate) fn is_worth(&self, stored_len: usize) -> bool {
        stored_len <= self.summary.memory_bytes - self.summary.memory_bytes / SAVED_SHARE_MIN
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
        Form::ALL[usize::from(self.0[1] & !(WAS_LARGE | IS_LZ4))]
    }

    pub(crate) fn codec(self) -> Codec {
        if self.0[1] & IS_LZ4 == 0 { Codec::Zstd } else { Codec::Lz4 }
    }

    pub(crate) fn summary(self) -> Summary {
        self.parts().1
    }

    /// The memory of the plain value; for a string, its length.
    pub(crate) fn plain_bytes(self) -> usize {
        self.summary().memory_bytes
    }

    /// When the first field of a hash is due.
    #[inline(never)]
    pub(crate) fn next_deadline(self) -> Option<Wall> {
        self.form().has_ttls().then(|| self.summary().next_deadline)?
    }

    pub(crate) fn totals(self) -> CompressedTotals {
        CompressedTotals {
            keys: 1,
            plain_bytes: self.plain_bytes() as u64,
            stored_bytes: self.0.len() as u64,
        }
    }

    pub(crate) fn decompressed(self, dictionary: Option<&Dictionary>) -> Plain<'static> {
        let (len, summary, compressed) = self.parts();
        let bytes = self.codec().decompress(compressed, len, dictionary).into();
        Plain { form: self.form(), was_large: self.0[1] & WAS_LARGE != 0, summary, bytes }
    }

    #[inline]
    fn parts(self) -> (usize, Summary, &'a [u8]) {
        let (form, mut rest) = (self.form(), &self.0[2..]);
        let mut number = || {
            let value;
            (value, rest) = split_varint(rest).expect("a frame has its sizes");
            value
        };
        let len = number();
        let memory_bytes = if form.is_object() { number() } else { len };
        let fields = if form.is_hash() { number() } else { 0 };
        let next_deadline = if form.has_ttls() { number().checked_sub(1) } else { None };
        (len, Summary { memory_bytes, fields, next_deadline: next_deadline.map(|at| Wall(at as u64)) }, rest)
    }
}
