//! A key record: one key with its value, expiry time and access data; packed if small, in parts if large.
//!
//! Packed records are copied when their block changes size, which is cheap because they are small. Large ones
//! never are: a new TTL or an APPEND must not copy megabytes. Whether a record is large depends on the size
//! of key and value, not on its history; a large one replaced by a small one is garbage for the caller to
//! hand on. `raw` shows the memory layout of both.

use crate::access::Access;
use crate::collection::{Collection, packed_ref};
use crate::hash::ExpiringHash;
pub(crate) use crate::raw::KeyRecord;
use crate::raw::{INTEGER, Large, LargeValue, PACKED_BYTES_MAX, PACKED_KEY_BYTES_MAX, RAW, SHRUNK, shape_of};
use crate::string::{INTEGER_CHARS_MAX, Repr};
use crate::{Filter, StringRef, ValueRef};
use effect::{Effect, Kind};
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

impl KeyRecord {
    pub(crate) fn new(
        key: &[u8],
        value: StringRef<'_>,
        expire_at: Option<Wall>,
        access: Access,
    ) -> KeyRecord {
        let stored = Stored::of(value);
        if fits(key.len(), stored.bytes().len()) {
            return KeyRecord::packed(key, stored.kind(), stored.bytes(), expire_at, access);
        }
        let value = Buffer::of(value.as_bytes(&mut [0; INTEGER_CHARS_MAX]));
        KeyRecord::large(key, 0, LargeValue::Bytes(value), expire_at, access)
    }

    /// A record that holds a filter.
    pub(crate) fn of_filter(
        key: &[u8],
        filter: Filter,
        expire_at: Option<Wall>,
        access: Access,
    ) -> KeyRecord {
        KeyRecord::large(key, 0, LargeValue::Filter(Box::new(filter)), expire_at, access)
    }

    /// A record that holds a packed collection.
    pub(crate) fn of_packed(
        key: &[u8],
        kind: Kind,
        packed: &[u8],
        expire_at: Option<Wall>,
        access: Access,
    ) -> KeyRecord {
        if fits(key.len(), packed.len()) {
            return KeyRecord::packed(key, shape_of(kind), packed, expire_at, access);
        }
        KeyRecord::large(key, shape_of(kind), LargeValue::Bytes(Buffer::of(packed)), expire_at, access)
    }

    /// A record that holds a large collection.
    pub(crate) fn of_collection(
        key: &[u8],
        collection: Collection,
        expire_at: Option<Wall>,
        access: Access,
    ) -> KeyRecord {
        let shape = shape_of(collection.kind());
        KeyRecord::large(key, shape, LargeValue::Collection(Box::new(collection)), expire_at, access)
    }

    /// A record for a member or a field, with exactly these bytes as its value.
    pub(crate) fn of_member(key: &[u8], value: &[u8]) -> KeyRecord {
        let access = Access::from_bits(0);
        if fits(key.len(), value.len()) {
            return KeyRecord::packed(key, RAW, value, None, access);
        }
        KeyRecord::large(key, RAW, LargeValue::Bytes(Buffer::of(value)), None, access)
    }

    /// Whether this is its key: lengths first, short keys word by word without a call.
    #[inline]
    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        equal(self.key(), key)
    }

    #[inline(always)]
    pub(crate) fn value(&self) -> ValueRef<'_> {
        if let Some(large) = self.as_large() {
            return self.large_value(large);
        }
        let bytes = self.stored();
        let kind = self.kind();
        if kind > INTEGER | RAW {
            return self.packed_collection();
        }
        if kind & INTEGER != 0 {
            let integer = bytes.first_chunk().expect("an integer's value is 8 bytes");
            return ValueRef::String(StringRef(Repr::Integer(i64::from_le_bytes(*integer))));
        }
        ValueRef::String(StringRef(Repr::Bytes { bytes, raw: kind & RAW != 0 }))
    }

    fn large_value<'n>(&'n self, large: &'n Large) -> ValueRef<'n> {
        match &large.value {
            LargeValue::Filter(filter) => ValueRef::Filter(filter),
            LargeValue::Collection(collection) => collection.value(),
            LargeValue::Bytes(_) if self.collection_kind().is_some() => self.packed_collection(),
            LargeValue::Bytes(bytes) if self.kind() & RAW != 0 => ValueRef::String(StringRef::raw(bytes)),
            LargeValue::Bytes(bytes) => ValueRef::String(StringRef::of(bytes)),
        }
    }

    /// A collection whose elements are packed.
    #[inline(never)]
    fn packed_collection(&self) -> ValueRef<'_> {
        let kind = self.collection_kind().expect("the caller has seen that the record holds a collection");
        packed_ref(kind, self.stored())
    }

    /// The large collection, if it holds one, to be changed.
    pub(crate) fn collection_mut(&mut self) -> Option<&mut Collection> {
        match &mut self.as_large_mut()?.value {
            LargeValue::Collection(collection) => Some(collection),
            LargeValue::Bytes(_) | LargeValue::Filter(_) => None,
        }
    }

    /// When the first field of its hash is due, if it holds one whose fields have TTLs.
    #[inline]
    pub(crate) fn next_field_deadline(&self) -> Option<Wall> {
        self.expiring_hash()?.next_deadline()
    }

    /// The hash that it holds, if its fields have, or had, TTLs.
    #[inline]
    pub(crate) fn expiring_hash(&self) -> Option<&ExpiringHash> {
        match &self.as_large()?.value {
            LargeValue::Collection(collection) => collection.expiring_hash(),
            LargeValue::Bytes(_) | LargeValue::Filter(_) => None,
        }
    }

    /// Replaces its packed collection; keeps the expiry time and access data.
    pub(crate) fn set_packed(&mut self, packed: Vec<u8>) {
        let (kind, key_len) = (self.kind(), self.key().len());
        if let Some(large) = self.as_large_mut()
            && !fits(key_len, packed.len())
        {
            large.value = LargeValue::Bytes(Buffer::of(&packed));
            return;
        }
        let expire_at = self.expire_at();
        // A queue at the border of two sizes would otherwise move with every push and pop.
        if fits(key_len, packed.len())
            && [kind, kind ^ SHRUNK].into_iter().any(|kind| self.overwrite(kind, &packed, expire_at))
        {
            return;
        }
        let kind = self.collection_kind().expect("the caller has seen that the record holds a collection");
        self.rebuild(KeyRecord::of_packed(self.key(), kind, &packed, expire_at, self.access()));
    }

    /// Replaces its packed collection by a large one; keeps the expiry time and access data.
    pub(crate) fn set_collection(&mut self, collection: Collection) {
        self.rebuild(KeyRecord::of_collection(self.key(), collection, self.expire_at(), self.access()));
    }

    /// Replaces the value of a member or a field; returns the old record if its block could not be reused.
    pub(crate) fn set_member_value(&mut self, value: &[u8]) -> Option<KeyRecord> {
        if fits(self.key().len(), value.len()) && self.overwrite(RAW, value, None) {
            return None;
        }
        let new = KeyRecord::of_member(self.key(), value);
        Some(self.replace(new))
    }

    /// The filter, if it holds one, to be changed.
    pub(crate) fn filter_mut(&mut self) -> Option<&mut Filter> {
        match &mut self.as_large_mut()?.value {
            LargeValue::Filter(filter) => Some(filter),
            LargeValue::Bytes(_) | LargeValue::Collection(_) => None,
        }
    }

    /// Replaces value and expiry time; returns the old record if its block could not be reused. With `None`,
    /// memory usage is unchanged.
    pub(crate) fn set(&mut self, value: StringRef<'_>, expire_at: Option<Wall>) -> Option<KeyRecord> {
        let stored = Stored::of(value);
        if fits(self.key().len(), stored.bytes().len())
            && self.overwrite(stored.kind(), stored.bytes(), expire_at)
        {
            return None;
        }
        let new = KeyRecord::new(self.key(), value, expire_at, self.access());
        Some(self.replace(new))
    }

    pub(crate) fn set_expire_at(&mut self, at: Option<Wall>) {
        if !self.overwrite_deadline(at) {
            let new = KeyRecord::packed(self.key(), self.kind(), self.stored(), at, self.access());
            self.rebuild(new);
        }
    }

    /// Writes `part` at `offset` of a string, padding with zeros as needed. Other types are left as they are.
    pub(crate) fn splice(&mut self, offset: usize, part: &[u8]) {
        if self.collection_kind().is_some() {
            return;
        }
        let end =
            offset.checked_add(part.len()).expect("the decoder and the commands bound the end of a splice");
        if let Some(large) = self.as_large_mut() {
            large.splice(offset, end, part);
            return self.set_raw();
        }
        if self.kind() & INTEGER == 0 && end <= self.stored().len() {
            self.stored_mut()[offset..end].copy_from_slice(part);
            return self.set_raw();
        }
        let scratch = &mut [0; INTEGER_CHARS_MAX];
        let ValueRef::String(old) = self.value() else { return };
        let old = old.as_bytes(scratch);
        // Zeroed memory comes from the system untouched: a far offset costs nothing until it is used.
        let mut value = Buffer::zeroed(end.max(old.len()));
        value[..old.len()].copy_from_slice(old);
        value[offset..end].copy_from_slice(part);
        if fits(self.key().len(), value.len()) {
            if !self.overwrite(RAW, &value, self.expire_at()) {
                self.rebuild(KeyRecord::packed(self.key(), RAW, &value, self.expire_at(), self.access()));
            }
        } else {
            let value = LargeValue::Bytes(value);
            self.rebuild(KeyRecord::large(self.key(), RAW, value, self.expire_at(), self.access()));
        }
    }

    /// Whether it is a packed record or holds a packed collection: either is small enough to be copied.
    pub(crate) fn is_packed(&self) -> bool {
        self.as_large().is_none_or(|large| {
            matches!(large.value, LargeValue::Bytes(_)) && self.collection_kind().is_some()
        })
    }

    /// A copy of a record that [is packed](KeyRecord::is_packed), without its trailer.
    pub(crate) fn copy_packed(&self) -> KeyRecord {
        debug_assert!(self.is_packed());
        let (key, kind, expire_at, access) = (self.key(), self.kind(), self.expire_at(), self.access());
        let Some(Large { value: LargeValue::Bytes(packed), .. }) = self.as_large() else {
            return KeyRecord::packed(key, kind, self.stored(), expire_at, access);
        };
        KeyRecord::large(key, kind, LargeValue::Bytes(packed.clone()), expire_at, access)
    }

    /// The inverse of a splice of `len` bytes that is made next; `None` if it holds no large string.
    pub(crate) fn before_splice(&self, offset: u64, len: usize) -> Option<SpliceUndo> {
        let LargeValue::Bytes(value) = &self.as_large()?.value else { return None };
        let offset = usize::try_from(offset).unwrap_or(usize::MAX).min(value.len());
        let overwritten = value[offset..value.len().min(offset + len)].into();
        let is_raw = self.kind() & RAW != 0;
        Some(SpliceUndo { offset, overwritten, len: value.len(), capacity: value.capacity(), is_raw })
    }

    /// Restores what was there before the last splice that is not rolled back yet.
    pub(crate) fn undo_splice(&mut self, undo: &SpliceUndo) {
        let Some(Large { value: LargeValue::Bytes(value), .. }) = self.as_large_mut() else {
            unreachable!("the key holds what the change left");
        };
        value.truncate(undo.len);
        value.set_capacity(undo.capacity);
        value[undo.offset..][..undo.overwritten.len()].copy_from_slice(&undo.overwritten);
        if !undo.is_raw {
            self.clear_raw();
        }
    }

    /// Replaces this record by `new`, which takes over its tag; returns the old one.
    pub(crate) fn replace(&mut self, mut new: KeyRecord) -> KeyRecord {
        new.set_tag(self.tag());
        std::mem::replace(self, new)
    }
}

impl Large {
    fn splice(&mut self, offset: usize, end: usize, part: &[u8]) {
        let LargeValue::Bytes(value) = &mut self.value else { return };
        if end > value.capacity() {
            value.set_capacity(end + end.min(GROWTH_BYTES_MAX));
        }
        value.write_at(offset, part);
    }
}

/// A value's bytes as a packed record stores them.
enum Stored<'a> {
    Integer([u8; 8]),
    Bytes(&'a [u8], u8),
}

impl<'a> Stored<'a> {
    #[inline]
    fn of(value: StringRef<'a>) -> Stored<'a> {
        match value.0 {
            Repr::Integer(integer) => Stored::Integer(integer.to_le_bytes()),
            Repr::Bytes { bytes, raw } => Stored::Bytes(bytes, if raw { RAW } else { 0 }),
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
    fn kind(&self) -> u8 {
        match self {
            Stored::Integer(_) => INTEGER,
            Stored::Bytes(_, kind) => *kind,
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

/// Visits the effect that sets this key's value, with this expiry time.
pub(crate) fn with_effect(
    db: u8,
    record: &KeyRecord,
    expire_at: Option<Wall>,
    visit: &mut dyn FnMut(Effect<'_>),
) {
    let key = record.key();
    match record.value() {
        ValueRef::String(value) => {
            let scratch = &mut [0; INTEGER_CHARS_MAX];
            visit(Effect::SetString { db, key, value: value.as_bytes(scratch), expire_at });
        }
        ValueRef::Filter(filter) => {
            let mut encoded = Vec::new();
            filter.encode(&mut encoded);
            visit(Effect::SetFilter { db, key, filter: &encoded, expire_at });
        }
        collection => {
            if let Some((kind, elements)) = collection.elements() {
                visit(Effect::SetCollection { db, key, kind, elements: elements.elements(), expire_at });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bloom::BloomConfig;

    const SECONDS: u32 = 77;
    const TAG: u16 = 0xfedc;

    fn string(record: &KeyRecord) -> StringRef<'_> {
        match record.value() {
            ValueRef::String(string) => string,
            other => panic!("not a string: {other:?}"),
        }
    }

    #[track_caller]
    fn check(record: &KeyRecord, key: &[u8], value: &[u8], expire_at: Option<Wall>) {
        assert_eq!(record.key(), key);
        assert_eq!(string(record).as_bytes(&mut [0; 20]), value);
        assert_eq!((record.expire_at(), record.access()), (expire_at, Access::new(SECONDS)));
        assert_eq!(record.is_large(), !fits(key.len(), Stored::of(string(record)).bytes().len()));
        assert_eq!(record.tag(), TAG, "whatever happens to the record, its slot stays the same");
    }

    fn tagged(mut record: KeyRecord) -> KeyRecord {
        record.set_tag(TAG);
        record
    }

    /// Every transition from one size, kind and expiry time to another.
    #[test]
    fn set_reaches_every_form_from_every_form() {
        let (large, small) = (vec![b'v'; 5_000], vec![b'w'; 30]);
        let values: [&[u8]; 6] = [b"", b"12", b"-9", b"abcdefgh", &small, &large];
        for key in [&b""[..], b"key", &[b'k'; 3_000]] {
            for from in values {
                for to in values {
                    for (at, then) in [
                        (None, None),
                        (None, Some(Wall(1))),
                        (Some(Wall(2)), None),
                        (Some(Wall(3)), Some(Wall(4))),
                    ] {
                        let mut record =
                            tagged(KeyRecord::new(key, StringRef::of(from), at, Access::new(SECONDS)));
                        check(&record, key, from, at);
                        record.set_expire_at(then);
                        check(&record, key, from, then);
                        let former = record.set(StringRef::of(to), at);
                        check(&record, key, to, at);
                        assert!(former.is_some() || !record.is_large());
                    }
                }
            }
        }
    }

    #[test]
    fn a_long_key_keeps_a_number_recognisable() {
        let record = KeyRecord::new(&[b'k'; 5_000], StringRef::of(b"17"), None, Access::new(SECONDS));
        assert!(record.is_large());
        assert_eq!((string(&record).encoding(), string(&record).as_integer()), ("int", Some(17)));
    }

    #[test]
    fn a_splice_is_remembered_by_the_encoding() {
        let mut record = tagged(KeyRecord::new(b"k", StringRef::of(b"1x"), None, Access::new(SECONDS)));
        assert_eq!((string(&record).encoding(), string(&record).as_integer()), ("embstr", None));
        record.splice(1, b"7");
        assert_eq!((string(&record).encoding(), string(&record).as_integer()), ("raw", Some(17)));
        assert!(record.set(StringRef::of(b"xy"), None).is_none(), "same size, same place");
        assert_eq!(string(&record).encoding(), "embstr");
    }

    #[test]
    fn splice_crosses_forms() {
        let mut record =
            tagged(KeyRecord::new(b"k", StringRef::of(b"12"), Some(Wall(5)), Access::new(SECONDS)));
        record.splice(2, b"3");
        check(&record, b"k", b"123", Some(Wall(5)));
        assert_eq!((string(&record).encoding(), string(&record).as_integer()), ("raw", Some(123)));
        record.splice(0, b"9");
        check(&record, b"k", b"923", Some(Wall(5)));
        record.splice(5, b"x");
        check(&record, b"k", b"923\0\0x", Some(Wall(5)));
        record.splice(5_000, b"end");
        let mut expected = vec![0; 5_003];
        expected[..6].copy_from_slice(b"923\0\0x");
        expected[5_000..].copy_from_slice(b"end");
        check(&record, b"k", &expected, Some(Wall(5)));
        for (offset, part) in
            [(5_002, &b"overlap"[..]), (0, b"front"), (6_000, b"gap"), (6_003, b"append"), (1, b"")]
        {
            record.splice(offset, part);
            expected.resize(expected.len().max(offset + part.len()), 0);
            expected[offset..offset + part.len()].copy_from_slice(part);
            check(&record, b"k", &expected, Some(Wall(5)));
        }
    }

    fn set_filter(record: &mut KeyRecord, filter: Filter, expire_at: Option<Wall>) -> KeyRecord {
        record.replace(KeyRecord::of_filter(record.key(), filter, expire_at, record.access()))
    }

    /// The life of a filter's record: set over every form, changed, given a TTL, replaced by every form.
    #[test]
    fn a_filter_takes_the_place_of_every_form_and_gives_it_back() {
        let filter = |capacity| Filter::decode_empty(&BloomConfig::new(capacity, 0.1, 2).unwrap().header());
        let large = vec![b'v'; 5_000];
        for key in [&b""[..], b"key", &[b'k'; 3_000]] {
            for value in [&b""[..], b"12", b"abcdefgh", &large] {
                let mut record =
                    tagged(KeyRecord::new(key, StringRef::of(value), Some(Wall(3)), Access::new(SECONDS)));
                let string_bytes = record.bytes();
                let former = set_filter(&mut record, filter(100).unwrap(), Some(Wall(4)));
                assert_eq!(
                    (former.bytes(), record.key(), record.expire_at()),
                    (string_bytes, key, Some(Wall(4)))
                );
                assert!(record.is_large() && matches!(record.value(), ValueRef::Filter(_)));
                let bytes = record.bytes();
                let former = set_filter(&mut record, filter(1_000).unwrap(), None);
                assert!(
                    former.bytes() == bytes && record.bytes() > bytes,
                    "the larger filter is accounted for"
                );
                record.splice(2, b"no string");
                record.set_expire_at(Some(Wall(5)));
                assert!(matches!(record.value(), ValueRef::Filter(_)) && record.filter_mut().is_some());
                assert!(record.stored().is_empty() && record.stored_mut().is_empty());
                let former =
                    record.set(StringRef::of(value), None).expect("a filter's memory is not used again");
                assert!(former.is_large() && former.bytes() > 1_000);
                check(&record, key, value, None);
                assert!(record.filter_mut().is_none());
            }
        }
    }
}
