//! The layout of records, and the comparison of tags.

use super::*;
use stdx::Random;

#[test]
fn a_window_is_compared_as_slot_by_slot() {
    let mut random = Random::seeded(8);
    for _ in 0..if cfg!(miri) { 20 } else { 5_000 } {
        // Few tags, with the extremes and their neighbours, so most windows have duplicates.
        let tags = [0, 1, 0x7fff, 0x8000, 0xfffe, u16::MAX, random.next_u64() as u16];
        let window: [Option<MemberRecord>; WINDOW_SLOTS] = std::array::from_fn(|_| {
            let mut record = MemberRecord::packed(b"key", 0, b"value", None, Access::new(0));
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
        [0, shape_of(Kind::Hash), shape_of(Kind::Hash) | SHRUNK].map(|kind| (kind, vec![len as u8; len], at))
    });
    let forms: Vec<_> = forms.step_by(if cfg!(miri) { 5 } else { 1 }).collect();
    for (from, to) in forms.iter().flat_map(|from| forms.iter().map(move |to| (from, to))) {
        let mut record = MemberRecord::packed(b"key", from.0, &from.1, from.2, Access::new(7));
        let (bytes, is_in_place) = (record.bytes(), record.overwrite(to.0, &to.1, to.2));
        let (kind, value, at) = if is_in_place { to } else { from };
        assert!(is_in_place || from != to);
        assert_eq!((record.kind(), record.expire_at(), record.bytes()), (*kind, *at, bytes));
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
            MemberRecord::new(&[0; 16], crate::StringRef::of(&value[..len]), at, Access::new(0)).bytes()
                - 16
                - len
        };
        let expected = match len {
            ..255 => [8, 13],
            255..=4_080 => [10, 15],
            _ => [1 + size_of::<Large<Infallible>>(); 2],
        };
        assert_eq!([None, Some(Wall(2_000_000_000_000))].map(beyond), expected, "{len}");
    }
}

#[test]
fn a_collection_keeps_its_block_until_it_has_shrunk_by_two_sizes() {
    let mut record = MemberRecord::of_packed(b"key", Kind::Set, &[], None, Access::new(0));
    let sizes = [110, 120, 110, 120, 110, 100, 150, 1].map(|len| {
        record.set_packed(vec![len; len.into()]);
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
