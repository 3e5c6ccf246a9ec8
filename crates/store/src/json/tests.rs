//! Documents in chunks against the same documents as one packed value, and the packed form itself.

use super::*;
use stdx::Random;

fn pick<T: Copy>(random: &mut Random, among: &[T]) -> T {
    among[random.below(among.len() as u64) as usize]
}

/// A packed array or object of `len` random entries.
pub(crate) fn random_container(is_object: bool, len: usize, random: &mut Random) -> Vec<u8> {
    let mut builder = Builder::default();
    if is_object { builder.begin_object() } else { builder.begin_array() }.unwrap();
    for _ in 0..len {
        if is_object {
            let width = if random.chance(0.002) { 4_000 } else { 1 };
            builder.push(Json::String(format!("{:width$x}", random.next_u64()).as_bytes())).unwrap();
        }
        let value = match random.below(if len > 10 { 400 } else { 6 }) {
            0 | 1 => random_container(random.chance(0.5), pick(random, &[0, 2, 2, 150]), random),
            2 => Json::String(&vec![b's'; pick(random, &[0, 40, 900, 3_060, 5_000])]).to_packed(),
            _ => Json::Integer(random.next_u64() as i64 >> random.below(64)).to_packed(),
        };
        builder.push(Json::of(&value)).unwrap();
    }
    builder.end().unwrap();
    builder.finish()
}

/// Visits a splice that mostly fits the document.
pub(crate) fn random_splice(
    document: JsonRef<'_>,
    random: &mut Random,
) -> impl Fn(&mut dyn FnMut(JsonSplice<'_>)) + use<> {
    let (mut path, mut target) = (Vec::new(), document.root());
    while let Some(entries) = target.entries().filter(|_| random.chance(0.6)) {
        let start = random.below(entries.len() as u64 + 1) as u32;
        let mut later = (start..).zip(entries.iter_from(start as usize));
        let has_content = |value: Json<'_>| value.entries().is_some() || matches!(value, Json::String(_));
        let Some((position, (_, value))) = later.find(|(_, (_, value))| has_content(*value)) else { break };
        path.push(position.to_le_bytes());
        target = value;
    }
    let added = pick(random, &[0, 0, 1, 1, 1, 3, 120]);
    let (len, part) = match target {
        Json::String(bytes) => (bytes.len(), Json::String(&vec![b'a'; added * 9]).to_packed()),
        _ => {
            let is_object = matches!(target, Json::Object(_)) != random.chance(0.02);
            (target.entries().map_or(0, |entries| entries.len()), random_container(is_object, added, random))
        }
    };
    let within = random.below(len as u64 + 1) as u32;
    let index = pick(random, &[0, len as u32, within, within]);
    let many = random.below(u64::from(len as u32 - index) + 1) as u32;
    let removed = pick(random, &[0, 0, 0, 1, 1, 1, 20, many]);
    let revision = document.revision() + u64::from(random.chance(0.02));
    move |visit| visit(JsonSplice { revision, path: &path, index, removed, part: &part })
}

/// Entries are found by position and by name where iteration has them.
fn check_lookups(value: Json<'_>) {
    let Some(entries) = value.entries().filter(|_| value.packed_len() > CHUNK_BYTES) else { return };
    assert_eq!(entries.iter().count(), entries.len());
    assert!(entries.iter_from(entries.len() + 1).next().is_none() && entries.member(b"none").is_none());
    for (position, (name, inner)) in entries.iter().enumerate() {
        assert_eq!(value.at([position as u32]).unwrap().to_packed(), inner.to_packed());
        let expected = matches!(value, Json::Object(_)).then_some(position);
        assert_eq!(entries.member(name).map(|(position, _)| position), expected);
        check_lookups(inner);
    }
}

#[test]
fn chunks_change_as_one_packed_value_does_and_roll_back() {
    for seed in 0..6 {
        let random = &mut Random::seeded(seed);
        let mut model = random_container(seed % 2 == 0, 600, random);
        let mut document = Document::new(&model, seed);
        for step in 0..600 {
            random_splice(document.view(), random)(&mut |splice| {
                let revision = document.revision;
                let changed =
                    Edit::of(splice, revision).and_then(|edit| packed::spliced(&model, splice.path, &edit));
                let undo = document.before(splice);
                assert_eq!(undo.is_some(), changed.is_some());
                document.splice(splice);
                assert_eq!(document.revision, revision + u64::from(changed.is_some()));
                match (undo, changed) {
                    (Some(undo), _) if step % 5 == 0 => {
                        document.roll_back(&undo, &mut Vec::new());
                        assert_eq!(document.revision, revision);
                    }
                    (_, Some(changed)) => model = changed,
                    _ => {}
                }
            });
            assert!(document.view().root().to_packed() == model, "seed {seed}, step {step}");
            if let (Node::Container(container), 0) = (&document.root, step % 50) {
                container.check();
                check_lookups(document.view().root());
            }
        }
    }
}

#[test]
fn bytes_are_as_documented() {
    for (value, bytes) in [
        (Json::Null, &b"\x00"[..]),
        (Json::Bool(false), b"\x01"),
        (Json::Bool(true), b"\x02"),
        (Json::Integer(30), b"\x3e"),
        (Json::Integer(331), b"\x3f\xac\x02"),
        (Json::Integer(-1), b"\x40"),
        (Json::Float(-0.5), b"\x7f\x3a"),
        (Json::Float(f64::MAX), b"\x88\xff\xff\xff\xff\xff\xff\xef\x7f"),
        (Json::String(b"hi"), b"\xa2hi"),
    ] {
        assert_eq!(value.to_packed(), bytes);
        assert_eq!(format!("{:?}", Json::checked(bytes).unwrap()), format!("{value:?}"));
    }
    let Some(Json::Object(object)) = Json::checked(b"\xe4\xa1a\xc1\x21") else { panic!("no object") };
    assert!(matches!(object.member(b"a").unwrap().1.at([0]), Some(Json::Integer(1))));
    for damaged in
        [&b""[..], b"\x03", b"\0\0", b"\xa2h", b"\xe2\x21\x21", b"\xe1\xa0", b"\x81\0", b"\x3f\x80"]
    {
        assert!(Json::checked(damaged).is_none(), "{damaged:?}");
    }
}

#[test]
fn floats_keep_their_bits() {
    let random = &mut Random::seeded(1);
    for _ in 0..20_000 {
        let decimal = (random.next_u64() >> random.below(64)) as f64 / 10f64.powi(random.below(12) as i32);
        for float in [decimal, -decimal, f64::from_bits(random.next_u64() >> 2)] {
            let packed = Json::Float(float).to_packed();
            assert!(matches!(Json::of(&packed), Json::Float(read) if read.to_bits() == float.to_bits()));
        }
    }
}
