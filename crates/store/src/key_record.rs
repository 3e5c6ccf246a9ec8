//! The record of a key: a [`Record`] whose value may be of any type.
//!
//! Records and their tables know no value type, because hashes and sets are built from them. This module
//! joins the two.

use crate::access::Access;
use crate::collection::{Change, Collection, change_packed, overwrite_packed, packed_ref};
use crate::defrag::{Mover, Relocate};
use crate::hash::{self, ExpiringHash};
use crate::memory::allocation_bytes;
use crate::record::{Encoding, Large, LargeValue, Payload, Record};
use crate::remains::Remains;
use crate::{Filter, ValueRef};
use effect::{Effect, Elements, Kind};
use stdx::Wall;
use stdx::heap::Buffer;

/// Room for a usual element in the working copy of a packed collection.
const SPARE_BYTES: usize = 128;

const _: () = assert!(size_of::<Large<Object>>() == 64, "a large record is one cache line");

/// One key with its value, expiry time, attributes and access data.
pub(crate) type KeyRecord = Record<Object>;

/// A value that is not stored as one run of bytes.
#[derive(Debug)]
pub(crate) enum Object {
    Filter(Box<Filter>),
    Collection(Box<Collection>),
}

impl Payload for Object {
    #[inline]
    fn memory_bytes(&self) -> usize {
        match self {
            Object::Filter(filter) => allocation_bytes(size_of::<Filter>()) + filter.memory_bytes(),
            Object::Collection(collection) => {
                allocation_bytes(size_of::<Collection>()) + collection.memory_bytes()
            }
        }
    }
}

impl Relocate for Object {
    fn relocate(&mut self, mover: &mut Mover) {
        match self {
            Object::Filter(filter) => filter.relocate(mover),
            Object::Collection(collection) => collection.relocate(mover),
        }
    }
}

/// A record that holds a filter.
pub(crate) fn of_filter(key: &[u8], filter: Filter, expire_at: Option<Wall>, access: Access) -> KeyRecord {
    let value = LargeValue::Object(Object::Filter(Box::new(filter)));
    KeyRecord::large(key, Encoding::FILTER, value, expire_at, access)
}

/// A record that holds a collection of these elements, packed if they fit.
pub(crate) fn of_elements(
    key: &[u8],
    kind: Kind,
    elements: Elements<'_>,
    expire_at: Option<Wall>,
    access: Access,
    hash_seed: u64,
) -> KeyRecord {
    if kind == Kind::ExpiringHash {
        let hash = Collection::Expiring(Box::new(ExpiringHash::of_elements(elements, hash_seed)));
        return of_collection(key, hash, expire_at, access);
    }
    let mut record = KeyRecord::of_packed(key, kind, &[], expire_at, access);
    change_collection(&mut record, kind, Change::Whole(elements), hash_seed, &mut Vec::new());
    record
}

/// A record that holds a large collection.
pub(crate) fn of_collection(
    key: &[u8],
    collection: Collection,
    expire_at: Option<Wall>,
    access: Access,
) -> KeyRecord {
    let encoding = Encoding::collection(collection.kind());
    let value = LargeValue::Object(Object::Collection(Box::new(collection)));
    KeyRecord::large(key, encoding, value, expire_at, access)
}

/// A record of another key with the same value, which is not copied if it is large.
pub(crate) fn renamed(
    mut record: KeyRecord,
    key: &[u8],
    expire_at: Option<Wall>,
    access: Access,
) -> KeyRecord {
    if let Some(Collection::List(list)) = collection_mut(&mut record) {
        list.forget_copies();
    }
    let encoding = record.encoding();
    if let Some(large) = record.as_large_mut() {
        let value = std::mem::replace(&mut large.value, LargeValue::Bytes(Buffer::default()));
        return KeyRecord::large(key, encoding, value, expire_at, access);
    }
    match record.collection_kind() {
        Some(kind) => KeyRecord::of_packed(key, kind, record.stored(), expire_at, access),
        None => KeyRecord::new(
            key,
            record.string().expect("any other packed value is a string"),
            expire_at,
            access,
        ),
    }
}

/// What a reader sees of the value of a record that is not compressed.
#[inline(always)]
pub(crate) fn value_of(record: &KeyRecord) -> ValueRef<'_> {
    if let Some(large) = record.as_large() {
        return large_value(record, large);
    }
    match record.string() {
        Some(string) => ValueRef::String(string),
        None => packed_collection(record),
    }
}

fn large_value<'r>(record: &'r KeyRecord, large: &'r Large<Object>) -> ValueRef<'r> {
    match &large.value {
        LargeValue::Object(Object::Filter(filter)) => ValueRef::Filter(filter),
        LargeValue::Object(Object::Collection(collection)) => collection.value(),
        LargeValue::Bytes(_) | LargeValue::Shared(_) => {
            record.string().map_or_else(|| packed_collection(record), ValueRef::String)
        }
    }
}

#[inline(never)]
fn packed_collection(record: &KeyRecord) -> ValueRef<'_> {
    let kind = record.collection_kind().expect("bytes that are no string are a packed collection");
    packed_ref(kind, record.stored())
}

/// The large collection that a record holds, if any.
#[inline]
pub(crate) fn collection_of(record: &KeyRecord) -> Option<&Collection> {
    let LargeValue::Object(Object::Collection(collection)) = &record.as_large()?.value else { return None };
    Some(collection)
}

pub(crate) fn collection_mut(record: &mut KeyRecord) -> Option<&mut Collection> {
    let LargeValue::Object(Object::Collection(collection)) = &mut record.as_large_mut()?.value else {
        return None;
    };
    Some(collection)
}

pub(crate) fn filter_mut(record: &mut KeyRecord) -> Option<&mut Filter> {
    let LargeValue::Object(Object::Filter(filter)) = &mut record.as_large_mut()?.value else { return None };
    Some(filter)
}

/// The hash that a record holds, if its fields have, or had, TTLs.
#[inline]
pub(crate) fn expiring_hash(record: &KeyRecord) -> Option<&ExpiringHash> {
    collection_of(record)?.expiring_hash()
}

/// When the first field of such a hash is due.
#[inline]
pub(crate) fn next_field_deadline(record: &KeyRecord) -> Option<Wall> {
    match record.frame() {
        Some(frame) => frame.next_deadline(),
        None => expiring_hash(record)?.next_deadline(),
    }
}

/// Changes the collection of a record; one of another kind stays as it is.
pub(crate) fn change_collection(
    record: &mut KeyRecord,
    kind: Kind,
    change: Change<'_>,
    hash_seed: u64,
    remains: &mut Vec<Remains>,
) {
    if record.collection_kind() != Some(kind) {
        return;
    }
    if let Some(collection) = collection_mut(record) {
        return collection.change(change, remains);
    }
    if let Change::Put(elements) = change
        && overwrite_packed(kind, record.stored_mut(), elements)
    {
        return;
    }
    // A large record keeps the vector itself, spare capacity included.
    let stored = record.stored();
    let spare = if record.is_large() { 0 } else { SPARE_BYTES };
    let mut packed = Vec::with_capacity(stored.len() + spare);
    packed.extend_from_slice(stored);
    if change_packed(kind, &mut packed, change) {
        return record.set_packed(kind, &packed);
    }
    // Elements that were already put are put again, which is harmless.
    let mut collection = match change {
        Change::Expire(..) => {
            let fields = hash::unpacked(&packed, hash_seed);
            Collection::Expiring(Box::new(ExpiringHash::new(fields, true)))
        }
        _ => Collection::from_packed(kind, &packed, hash_seed),
    };
    collection.change(change, remains);
    record.rebuild(of_collection(record.key(), collection, record.expire_at(), record.access()));
}

/// Visits the effect that sets this key's value, with this expiry time.
pub(crate) fn with_effect(
    db: u8,
    record: &KeyRecord,
    expire_at: Option<Wall>,
    visit: &mut dyn FnMut(Effect<'_>),
) {
    with_effect_on(db, record.key(), record, expire_at, visit);
}

/// Like [`with_effect`], for another key.
#[inline]
pub(crate) fn with_effect_on(
    db: u8,
    key: &[u8],
    record: &KeyRecord,
    expire_at: Option<Wall>,
    visit: &mut dyn FnMut(Effect<'_>),
) {
    match value_of(record) {
        ValueRef::String(value) => {
            visit(Effect::SetString { db, key, value: &value.bytes(), expire_at });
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
    use crate::StringRef;
    use crate::bloom::BloomConfig;

    const SECONDS: u32 = 77;
    const TAG: u16 = 0xfedc;

    fn string(record: &KeyRecord) -> StringRef<'_> {
        match value_of(record) {
            ValueRef::String(string) => string,
            other => panic!("not a string: {other:?}"),
        }
    }

    #[track_caller]
    fn check(record: &KeyRecord, key: &[u8], value: &[u8], expire_at: Option<Wall>) {
        assert_eq!(record.key(), key);
        assert_eq!(&*string(record).bytes(), value);
        assert_eq!((record.expire_at(), record.access()), (expire_at, Access::new(SECONDS)));
        assert_eq!(record.is_large(), key.len() > 255 || key.len() + value.len() > 4_096);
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
        record.replace(of_filter(record.key(), filter, expire_at, record.access()))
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
                assert!(record.is_large() && matches!(value_of(&record), ValueRef::Filter(_)));
                let bytes = record.bytes();
                let former = set_filter(&mut record, filter(1_000).unwrap(), None);
                assert!(
                    former.bytes() == bytes && record.bytes() > bytes,
                    "the larger filter is accounted for"
                );
                record.splice(2, b"no string");
                record.set_expire_at(Some(Wall(5)));
                assert!(
                    matches!(value_of(&record), ValueRef::Filter(_)) && filter_mut(&mut record).is_some()
                );
                assert!(record.stored().is_empty() && record.stored_mut().is_empty());
                let former =
                    record.set(StringRef::of(value), None).expect("a filter's memory is not used again");
                assert!(former.is_large() && former.bytes() > 1_000);
                check(&record, key, value, None);
                assert!(filter_mut(&mut record).is_none());
            }
        }
    }
}
