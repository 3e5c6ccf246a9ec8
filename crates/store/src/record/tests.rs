//! The layout of records, and the comparison of tags.

use super::*;
use crate::StringRef;
use stdx::Random;

#[test]
fn a_window_is_compared_as_slot_by_slot() {
    let mut random = Random::seeded(8);
    for _ in 0..if cfg!(miri) { 20 } else { 5_000 } {
        // Few tags, with the extremes and their neighbours, so most windows have duplicates.
        let tags = [0, 1, 0x7fff, 0x8000, 0xfffe, u16::MAX, random.next_u64() as u16];
        let window: [Option<MemberRecord>; WINDOW_SLOTS] = std::array::from_fn(|_| {
            let mut record = MemberRecord::packed(b"key", Encoding::STRING, b"value", None, Access::new(0));
            record.set_tag(tags[random.below(tags.len() as u64) as usize]);
            (random.below(4) > 0).then_some(record)
        });
        for tag in tags {
            assert_eq!(MemberRecord::tagged(&window, tag), MemberRecord::tagged_one_by_one(&window, tag));
        }
    }
}

#[test]
fn every_length_and_expiry_time_is_kept_through_every_overwrite() {
    let times = [0, NEAR_START - 1, NEAR_START, NEAR_START + FAR - 1, NEAR_START + FAR, u64::MAX];
    let times = times.into_iter().map(|at| Some(Wall(at))).chain([None]);
    let forms = times.flat_map(|at| [0, 5, 254, 255, 256, 4_000].map(|len| (at, len)));
    let forms = forms.flat_map(|(at, len)| {
        [Encoding::STRING, Encoding::collection(Kind::Hash), Encoding::shrunk(Kind::Hash)]
            .map(|encoding| (encoding, vec![len as u8; len], at))
    });
    let forms: Vec<_> = forms.step_by(if cfg!(miri) { 5 } else { 1 }).collect();
    for (from, to) in forms.iter().flat_map(|from| forms.iter().map(move |to| (from, to))) {
        let mut record = MemberRecord::packed(b"key", from.0, &from.1, from.2, Access::new(7));
        let (bytes, is_in_place) = (record.bytes(), record.overwrite(to.0, &to.1, to.2));
        let (encoding, value, at) = if is_in_place { to } else { from };
        assert!(is_in_place || from != to);
        assert_eq!((record.encoding(), record.expire_at(), record.bytes()), (*encoding, *at, bytes));
        record.set_expire_at(to.2);
        assert_eq!((record.key(), record.stored()), (&b"key"[..], &value[..]));
        assert_eq!((record.expire_at(), record.access()), (to.2, Access::new(7)));
    }
}

#[test]
#[cfg_attr(miri, ignore)]
fn a_string_of_any_length_takes_a_few_bytes_more() {
    let value = vec![b'v'; 70_000];
    for len in (0..5_000).chain((5_000..value.len()).step_by(97)) {
        let beyond = |at| {
            MemberRecord::new(&[0; 16], StringRef::of(&value[..len]), at, Access::new(0)).bytes() - 16 - len
        };
        let expected = match len {
            ..255 => [8, 13],
            255..=4_080 => [10, 15],
            4_081..large_value::SHARED_BYTES_MIN => [1 + size_of::<Large<Infallible>>(); 2],
            _ => [33 + size_of::<Large<Infallible>>(); 2],
        };
        assert_eq!([None, Some(Wall(2_000_000_000_000))].map(beyond), expected, "{len}");
    }
}

#[test]
fn a_collection_keeps_its_block_until_it_has_shrunk_by_two_sizes() {
    let mut record = MemberRecord::of_packed(b"key", Kind::Set, &[], None, Access::new(0));
    let sizes = [110, 120, 110, 120, 110, 100, 150, 1].map(|len| {
        record.set_packed(Kind::Set, &vec![len; len.into()]);
        record.set_expire_at(Some(Wall(NEAR_START)));
        record.set_expire_at(None);
        assert_eq!(
            (record.collection_kind(), record.stored()),
            (Some(Kind::Set), &vec![len; len.into()][..])
        );
        record.bytes()
    });
    assert_eq!(sizes, [128, 160, 160, 160, 160, 112, 192, 16]);
}

#[test]
fn every_encoding_is_read_back_from_both_layouts() {
    let others = [Encoding::STRING, Encoding::RAW, Encoding::INTEGER, Encoding::FILTER].map(|it| (it, None));
    let collections =
        Kind::ALL.map(|kind| [Encoding::collection(kind), Encoding::shrunk(kind)].map(|it| (it, Some(kind))));
    for &(encoding, kind) in others.iter().chain(collections.as_flattened()) {
        let packed = MemberRecord::packed(b"key", encoding, b"value", Some(Wall(5)), Access::new(0));
        assert_eq!(packed.plain().is_some(), matches!(encoding, Encoding::STRING | Encoding::RAW));
        let large = Record::large(
            b"key",
            encoding,
            LargeValue::Bytes(heap::Buffer::of(b"value")),
            None,
            Access::new(0),
        );
        assert_eq!((large.plain(), large.expire_at()), (None, None));
        for (mut record, is_large) in [(packed, false), (large, true)] {
            record.set_attributes(&[1], 2, true);
            assert_eq!((record.encoding(), record.collection_kind()), (encoding, kind));
            assert_eq!((record.is_large(), record.stored()), (is_large, &b"value"[..]));
        }
    }
}

#[test]
fn a_default_ttl_takes_no_byte_and_allows_an_overwrite_in_place() {
    let at = Some(Wall(NEAR_START));
    let mut record = MemberRecord::new(b"key", StringRef::of(b"old value"), at, Access::new(0));
    let bytes = record.bytes();
    record.set_attributes(&[], 0, true);
    assert!(record.has_attributes() && record.plain().is_some());
    assert_eq!(record.bytes(), bytes);
    assert!(record.set(StringRef::of(b"new value"), at).is_none());
    assert!(!record.has_default_ttl(), "a new value has no attributes");
}

#[test]
fn a_default_ttl_outlasts_changes_within_a_value() {
    let at = Some(Wall(NEAR_START));
    let mut string = MemberRecord::new(b"key", StringRef::of(b"1"), at, Access::new(0));
    let mut set = MemberRecord::of_packed(b"key", Kind::Set, &[], at, Access::new(0));
    string.set_default_ttl(true);
    set.set_default_ttl(true);
    // Eight bytes fit the integer's block.
    for len in [8, 7, 100, 101, 5_000, 6_000, 1] {
        string.splice(0, &vec![b'x'; len]);
        set.set_packed(Kind::Set, &vec![0; len]);
        assert!(string.has_default_ttl() && set.has_default_ttl(), "{len}");
    }
}

#[test]
fn the_logical_size_does_not_depend_on_how_a_string_is_stored() {
    let mut record = MemberRecord::new(b"key", StringRef::of(b"1234567890123"), None, Access::new(0));
    assert_eq!((record.stored().len(), record.logical_bytes()), (8, 16));
    record.splice(5_000, b"x");
    record.splice(5_001, b"x");
    assert!(record.bytes() > 10_000, "it has room to grow");
    assert_eq!(record.logical_bytes(), 5_005);
}
