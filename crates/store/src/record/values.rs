//! Making and changing the values that a record stores as bytes: strings, members and packed collections.
//!
//! Packed records are copied when their block changes size, which is cheap because they are small. Large ones
//! never are: a new TTL or an APPEND must not copy megabytes. Whether a record is large depends on the size
//! of key and value, not on its history; a large one replaced by a small one is garbage for the caller to
//! hand on.

use super::{Encoding, Large, LargeValue, PACKED_BYTES_MAX, PACKED_KEY_BYTES_MAX, Payload, Record};
use crate::access::Access;
use crate::compression::frame::Frame;
use crate::string::{Repr, StringRef};
use effect::Kind;
use stdx::Wall;
use stdx::heap::Buffer;

/// Most spare capacity that a growing large value gets, as Redis's `SDS_MAX_PREALLOC`.
const GROWTH_BYTES_MAX: usize = 1024 * 1024;

/// A large string before a splice.
#[derive(Debug)]
pub(crate) struct SpliceUndo {
    offset: usize,
    overwritten: Box<[u8]>,
    len: usize,
    capacity: usize,
    is_raw: bool,
}

impl<O: Payload> Record<O> {
    pub(crate) fn new(
        key: &[u8],
        value: StringRef<'_>,
        expire_at: Option<Wall>,
        access: Access,
    ) -> Record<O> {
        let stored = Stored::of(value);
        if fits(key.len(), stored.bytes().len()) {
            return Record::packed(key, stored.encoding(), stored.bytes(), expire_at, access);
        }
        Record::large(key, Encoding::STRING, LargeValue::of_string(&value.bytes()), expire_at, access)
    }

    /// A record that holds a packed collection.
    pub(crate) fn of_packed(
        key: &[u8],
        kind: Kind,
        packed: &[u8],
        expire_at: Option<Wall>,
        access: Access,
    ) -> Record<O> {
        if fits(key.len(), packed.len()) {
            return Record::packed(key, Encoding::collection(kind), packed, expire_at, access);
        }
        Record::large(
            key,
            Encoding::collection(kind),
            LargeValue::Bytes(Buffer::of(packed)),
            expire_at,
            access,
        )
    }

    /// A record for a member or a field, with exactly these bytes as its value.
    pub(crate) fn of_member(key: &[u8], value: &[u8]) -> Record<O> {
        let access = Access::from_bits(0);
        if fits(key.len(), value.len()) {
            return Record::packed(key, Encoding::RAW, value, None, access);
        }
        Record::large(key, Encoding::RAW, LargeValue::Bytes(Buffer::of(value)), None, access)
    }

    /// Whether this is its key: lengths first, short keys word by word without a call.
    #[inline]
    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        equal(self.key(), key)
    }

    /// The value, if it is a string.
    #[inline(always)]
    pub(crate) fn string(&self) -> Option<StringRef<'_>> {
        let bytes = self.stored();
        Some(match self.encoding() {
            // A large record keeps an integer as its digits.
            Encoding::STRING if self.is_large() => StringRef::of(bytes),
            Encoding::STRING => StringRef(Repr::Bytes { bytes, raw: false }),
            Encoding::RAW => StringRef::raw(bytes),
            Encoding::INTEGER => {
                let integer = bytes.first_chunk().expect("an integer's value is 8 bytes");
                StringRef(Repr::Integer(i64::from_le_bytes(*integer)))
            }
            _ => return None,
        })
    }

    /// The value, if it is compressed.
    #[inline]
    pub(crate) fn frame(&self) -> Option<Frame<'_>> {
        (self.encoding() == Encoding::COMPRESSED).then(|| Frame(self.stored()))
    }

    /// A record like this one with a compressed value, and without attributes.
    pub(crate) fn with_frame(&self, Frame(value): Frame<'_>) -> Record<O> {
        let (key, expire_at, access) = (self.key(), self.expire_at(), self.access());
        if fits(key.len(), value.len()) {
            return Record::packed(key, Encoding::COMPRESSED, value, expire_at, access);
        }
        Record::large(key, Encoding::COMPRESSED, LargeValue::Bytes(Buffer::of(value)), expire_at, access)
    }

    /// About the bytes that reading key and value gives, however they are stored. Limits on copies and
    /// digests go by this; [`Record::bytes`] is for memory. An object has no other measure than its memory.
    pub(crate) fn logical_bytes(&self) -> usize {
        let value_bytes = match self.as_large() {
            Some(Large { value: LargeValue::Object(object), .. }) => object.memory_bytes(),
            _ if let Some(frame) = self.frame() => frame.plain_bytes(),
            _ => self.string().map_or(self.stored().len(), |string| string.len()),
        };
        self.key().len() + value_bytes
    }

    /// Replaces its packed collection; keeps the expiry time, attributes and access data.
    pub(crate) fn set_packed(&mut self, kind: Kind, packed: &[u8]) {
        let is_small = fits(self.key().len(), packed.len());
        if !is_small && let Some(large) = self.as_large_mut() {
            large.value = LargeValue::Bytes(Buffer::of(packed));
            return;
        }
        // A queue at the border of two sizes would otherwise move with every push and pop.
        let mut encodings = [Encoding::collection(kind), Encoding::shrunk(kind)];
        if self.encoding().has_shrunk() {
            encodings.reverse();
        }
        if !(is_small && encodings.into_iter().any(|encoding| self.overwrite_value(encoding, packed))) {
            self.rebuild(Record::of_packed(self.key(), kind, packed, self.expire_at(), self.access()));
        }
    }

    /// Like [`Record::overwrite`] for a change within the value, which leaves the TTL as it is.
    #[inline]
    fn overwrite_value(&mut self, encoding: Encoding, value: &[u8]) -> bool {
        let has_default_ttl = self.has_default_ttl();
        let fits = self.overwrite(encoding, value, self.expire_at());
        if has_default_ttl {
            self.set_default_ttl(true);
        }
        fits
    }

    /// Replaces the value of a member or a field; returns the old record if its block could not be reused.
    pub(crate) fn set_member_value(&mut self, value: &[u8]) -> Option<Record<O>> {
        if fits(self.key().len(), value.len()) && self.overwrite(Encoding::RAW, value, None) {
            return None;
        }
        let new = Record::of_member(self.key(), value);
        Some(self.replace(new))
    }

    /// Replaces value and expiry time; returns the old record if its block could not be reused. With `None`,
    /// memory usage is unchanged.
    pub(crate) fn set(&mut self, value: StringRef<'_>, expire_at: Option<Wall>) -> Option<Record<O>> {
        let stored = Stored::of(value);
        if fits(self.key().len(), stored.bytes().len())
            && self.overwrite(stored.encoding(), stored.bytes(), expire_at)
        {
            return None;
        }
        let new = Record::new(self.key(), value, expire_at, self.access());
        Some(self.replace(new))
    }

    pub(crate) fn set_expire_at(&mut self, at: Option<Wall>) {
        if !self.overwrite_deadline(at) {
            let new = Record::packed(self.key(), self.encoding(), self.stored(), at, self.access());
            self.rebuild(new);
        }
    }

    /// Writes `part` at `offset` of a string, padding with zeros as needed. Other types are left as they are.
    pub(crate) fn splice(&mut self, offset: usize, part: &[u8]) {
        if !self.encoding().is_string() {
            return;
        }
        let end =
            offset.checked_add(part.len()).expect("the decoder and the commands bound the end of a splice");
        if let Some(large) = self.as_large_mut() {
            large.splice(offset, end, part);
            return self.set_raw(true);
        }
        if self.encoding() != Encoding::INTEGER && end <= self.stored().len() {
            self.stored_mut()[offset..end].copy_from_slice(part);
            return self.set_raw(true);
        }
        let Some(old) = self.string() else { return };
        let old = &*old.bytes();
        // Zeroed memory comes from the system untouched: a far offset costs nothing until it is used.
        let mut value = Buffer::zeroed(end.max(old.len()));
        value[..old.len()].copy_from_slice(old);
        value[offset..end].copy_from_slice(part);
        if fits(self.key().len(), value.len()) {
            if !self.overwrite_value(Encoding::RAW, &value) {
                self.rebuild(Record::packed(
                    self.key(),
                    Encoding::RAW,
                    &value,
                    self.expire_at(),
                    self.access(),
                ));
            }
        } else {
            let value = LargeValue::Bytes(value);
            self.rebuild(Record::large(self.key(), Encoding::RAW, value, self.expire_at(), self.access()));
        }
    }

    /// Whether it is a packed record or holds a packed collection: either is small enough to be copied.
    pub(crate) fn is_packed(&self) -> bool {
        self.as_large().is_none_or(|large| {
            matches!(large.value, LargeValue::Bytes(_)) && self.collection_kind().is_some()
        })
    }

    /// A copy of a record that [is packed](Record::is_packed), without its attributes.
    pub(crate) fn copy_packed(&self) -> Record<O> {
        debug_assert!(self.is_packed());
        let key = self.key();
        let encoding = self.encoding();
        let expire_at = self.expire_at();
        let access = self.access();
        let Some(Large { value: LargeValue::Bytes(packed), .. }) = self.as_large() else {
            return Record::packed(key, encoding, self.stored(), expire_at, access);
        };
        Record::large(key, encoding, LargeValue::Bytes(packed.clone()), expire_at, access)
    }

    /// The inverse of a splice of `len` bytes that is made next; `None` if it holds no large string.
    pub(crate) fn before_splice(&self, offset: u64, len: usize) -> Option<SpliceUndo> {
        let value = self.as_large()?.value.buffer()?;
        let offset = usize::try_from(offset).unwrap_or(usize::MAX).min(value.len());
        let overwritten = value[offset..value.len().min(offset + len)].into();
        let is_raw = self.encoding() == Encoding::RAW;
        Some(SpliceUndo { offset, overwritten, len: value.len(), capacity: value.capacity(), is_raw })
    }

    /// Restores what was there before the last splice that is not rolled back yet.
    pub(crate) fn undo_splice(&mut self, undo: &SpliceUndo) {
        let Some(value) = self.as_large_mut().and_then(|large| large.value.buffer_mut()) else {
            unreachable!("the key holds what the change left");
        };
        value.truncate(undo.len);
        value.set_capacity(undo.capacity);
        value[undo.offset..][..undo.overwritten.len()].copy_from_slice(&undo.overwritten);
        self.set_raw(undo.is_raw);
    }

    /// Replaces this record by `new`, which takes over its tag; returns the old one.
    pub(crate) fn replace(&mut self, mut new: Record<O>) -> Record<O> {
        new.set_tag(self.tag());
        std::mem::replace(self, new)
    }
}

impl<O> Large<O> {
    fn splice(&mut self, offset: usize, end: usize, part: &[u8]) {
        let Some(value) = self.value.buffer_mut() else { return };
        if end > value.capacity() {
            value.set_capacity(end + end.min(GROWTH_BYTES_MAX));
        }
        value.write_at(offset, part);
    }
}

/// A value's bytes as a packed record stores them.
enum Stored<'a> {
    Integer([u8; 8]),
    Bytes(&'a [u8], Encoding),
}

impl<'a> Stored<'a> {
    #[inline]
    fn of(value: StringRef<'a>) -> Stored<'a> {
        match value.0 {
            Repr::Integer(integer) => Stored::Integer(integer.to_le_bytes()),
            Repr::Compressed(..) => unreachable!("values are set as plain bytes"),
            Repr::Bytes { bytes, raw } => {
                Stored::Bytes(bytes, if raw { Encoding::RAW } else { Encoding::STRING })
            }
        }
    }

    #[inline]
    fn bytes(&self) -> &[u8] {
        match self {
            Stored::Integer(bytes) => bytes,
            Stored::Bytes(bytes, _) => bytes,
        }
    }

    #[inline]
    fn encoding(&self) -> Encoding {
        match self {
            Stored::Integer(_) => Encoding::INTEGER,
            Stored::Bytes(_, encoding) => *encoding,
        }
    }
}

/// Whether key and value are small enough to be packed.
#[inline]
fn fits(key_len: usize, value_len: usize) -> bool {
    key_len <= PACKED_KEY_BYTES_MAX && key_len.saturating_add(value_len) <= PACKED_BYTES_MAX
}

/// Equality of byte strings, most of them of 8 to 32 bytes: the words overlap in the middle.
#[inline]
fn equal(a: &[u8], b: &[u8]) -> bool {
    if a.len() != b.len() {
        return false;
    }
    if let (Some(a_first), Some(b_first), Some(a_last), Some(b_last)) =
        (a.first_chunk::<8>(), b.first_chunk::<8>(), a.last_chunk::<8>(), b.last_chunk::<8>())
    {
        let ends = word(a_first) ^ word(b_first) | word(a_last) ^ word(b_last);
        return ends == 0 && (a.len() <= 16 || a[8..a.len() - 8] == b[8..b.len() - 8]);
    }
    a == b
}

#[inline]
fn word(bytes: &[u8; 8]) -> u64 {
    u64::from_le_bytes(*bytes)
}
