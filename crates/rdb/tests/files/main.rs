//! RDB files written by Redis and Valkey: every type in every encoding, TTLs, two databases, functions.

use effect::Kind;
use rdb::{RdbError, RdbReader, Record, Restored, finish, payload_of, rdb_value, restore};
use std::collections::BTreeMap;
use stdx::Random;

/// Files of older versions have ziplists; those of the newest have field TTLs.
const FILES: [(&str, &[u8]); 6] = [
    ("redis-6.2", include_bytes!("redis-6.2.rdb")),
    ("redis-7.0", include_bytes!("redis-7.0.rdb")),
    ("redis-7.2", include_bytes!("redis-7.2.rdb")),
    ("redis-7.4", include_bytes!("redis-7.4.rdb")),
    ("redis-8.8", include_bytes!("redis-8.8.rdb")),
    ("valkey-9.1", include_bytes!("valkey-9.1.rdb")),
];
const DEADLINE: u64 = 10_000_000_000_000;

/// Keys by database and name, with their expiry times and values as text; and libraries.
#[derive(Default)]
struct Contents {
    keys: BTreeMap<(usize, String), (Option<u64>, String)>,
    libraries: Vec<String>,
    unreadable: Vec<String>,
}

fn read(file: &[u8]) -> Result<Contents, RdbError> {
    let (mut reader, mut contents) = (RdbReader::new(file), Contents::default());
    loop {
        match reader.next_record()? {
            Record::Key { db, key, expire_at, code, value } => {
                let (head, tail) = payload_of(code, value);
                let payload = [&head, value, &tail].concat();
                assert_eq!(rdb_value(&payload), Some((code, value)));
                let restored =
                    restore(&payload).map_or_else(|error| format!("{error:?}"), |value| show(&value));
                contents.keys.insert((db, key.escape_ascii().to_string()), (expire_at, restored));
            }
            Record::Library(code) => contents.libraries.push(String::from_utf8_lossy(&code).into_owned()),
            Record::Unreadable { db, key, why, .. } => {
                contents.unreadable.push(format!("{db} {}: {why}", key.escape_ascii()));
            }
            Record::Part(_) | Record::Field(..) => unreachable!("it is not read as a backup"),
            Record::End => {
                assert_eq!(reader.offset(), file.len() as u64);
                return Ok(contents);
            }
        }
    }
}

/// A value, whatever its encoding was.
fn show(value: &Restored) -> String {
    match value {
        Restored::String(text) | Restored::Filter(text) => text.escape_ascii().to_string(),
        Restored::Collection(kind, elements) => {
            let elements: Vec<_> =
                elements.elements().iter().map(|one| one.escape_ascii().to_string()).collect();
            let mut groups: Vec<_> = match kind {
                Kind::List | Kind::Stream | Kind::Json => vec![elements],
                Kind::Set => elements.chunks(1).map(<[String]>::to_vec).collect(),
                Kind::Hash | Kind::SortedSet => elements.chunks(2).map(<[String]>::to_vec).collect(),
                Kind::ExpiringHash => elements.chunks(3).map(<[String]>::to_vec).collect(),
            };
            groups.sort();
            format!("{kind:?} {}", groups.concat().join(" "))
        }
    }
}

#[test]
fn all_versions_are_read() {
    let first = read(FILES[0].1).expect("it is sound");
    assert_eq!(first.keys.len(), 26);
    let value = |key: &str| first.keys[&(0, key.to_owned())].clone();
    assert_eq!(value("medium"), (None, "-3000".to_owned()));
    assert_eq!(value("compressed"), (None, "ab".repeat(100)));
    assert_eq!(value("expiring"), (Some(DEADLINE), "v".to_owned()));
    assert_eq!(value("numbers:plain"), (None, "Set -2 1 1099511627776 70000".to_owned()));
    assert_eq!(first.keys[&(3, "other".to_owned())], (Some(DEADLINE), "database".to_owned()));
    for (name, file) in FILES {
        let contents = read(file).expect("it is sound");
        assert_eq!(contents.libraries.len(), usize::from(name != "redis-6.2"), "{name}");
        for (key, value) in &first.keys {
            let other = &contents.keys[key];
            // Streams record when their consumers were last seen.
            let is_same =
                if key.1.starts_with("stream") { other.1.starts_with("Stream") } else { other == value };
            assert!(is_same, "{name}, {key:?}: {other:?} instead of {value:?}");
        }
        for key in ["packed", "plain"].map(|kind| (0, format!("deadlines:{kind}"))) {
            let expected = ["redis-7.4", "redis-8.8", "valkey-9.1"].contains(&name).then(|| {
                let deadline = DEADLINE.to_le_bytes().escape_ascii().to_string();
                let none = 0u64.to_le_bytes().escape_ascii().to_string();
                (None, format!("ExpiringHash {none} g 12 {none} h x {deadline} f v"))
            });
            assert_eq!(contents.keys.get(&key), expected.as_ref(), "{name}");
        }
    }
}

#[test]
fn producers_of_redis_8_are_kept() {
    let contents = read(include_bytes!("redis-8.8.rdb")).expect("it is sound");
    let (_, stream) = &contents.keys[&(0, "producers".to_owned())];
    assert_eq!(["one", "two"].map(|word| stream.contains(word)), [true, true], "{stream}");
}

#[test]
fn damage_is_an_error_with_its_place() {
    let mut random = Random::seeded(1);
    for (name, file) in FILES {
        for length in 0..file.len() {
            let Err(RdbError::Damaged { offset, what }) = read(&file[..length]) else { panic!("{length}") };
            assert_eq!(what, "it is cut short", "{name}");
            assert!(
                (length.saturating_sub(9)..=length).contains(&(offset as usize)),
                "{name} {length} {offset}"
            );
        }
        for _ in 0..5_000 {
            let mut damaged = file.to_vec();
            damaged[random.below(file.len() as u64) as usize] ^= 1 << random.below(8);
            assert!(matches!(read(&damaged), Err(RdbError::Damaged { .. })), "{name}");
        }
    }
    let error = |file: &[u8]| read(file).err().expect("it is none").to_string();
    assert_eq!(error(b"*1\r\n$4\r\nPING\r\n"), "at byte 9: this is no RDB file");
    assert_eq!(error(b"REDIS0014\x1d\x01k"), "at byte 10: 29 is no known type of value (RDB version 14)");
}

#[test]
fn payloads_of_valkey_9_are_restored() {
    let payload =
        b"\x16\x01\x01\x66\x01\x76\x00\xa0\x72\x4e\x18\x09\x00\x00\x50\x00\x88\x77\xfc\xbb\xc7\x68\x20\xeb";
    let expected = format!("ExpiringHash {} f v", DEADLINE.to_le_bytes().escape_ascii());
    assert_eq!(restore(payload).map(|value| show(&value)), Ok(expected));
}

#[test]
fn opcode_243_is_key_metadata_for_redis_and_a_migration_for_valkey() {
    let metadata = &b"\xf3\x02AAAA\x02\x07\0BBBB\x05\x03abc\0"[..];
    let body = [b"\xfc", &DEADLINE.to_le_bytes()[..], metadata, b"\0\x01k\x01v\xff", &[0; 8]].concat();
    let contents = read(&[b"REDIS0014", &body[..]].concat()).expect("it is sound");
    assert_eq!(contents.keys[&(0, "k".to_owned())], (Some(DEADLINE), "v".to_owned()));
    assert_eq!(restore(&finish([metadata, b"\0\x01v"].concat())), Ok(Restored::String(b"v".to_vec())));
    let error = read(&[b"VALKEY080", &body[..]].concat()).err().expect("its slots are incomplete");
    assert!(error.to_string().contains("during a slot migration"), "{error}");
}

#[test]
fn values_of_modules_are_passed_over() {
    // "MBbloom--", version 4, in the form of `RedisModule_TypeSetMethods`; then a key that all can read.
    let id = "MBbloom--".bytes().fold(0u64, |id, byte| {
        let characters = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
        id << 6 | characters.find(char::from(byte)).expect("a character of theirs") as u64
    }) << 10
        | 4;
    let value =
        [&[0x81][..], &id.to_be_bytes(), b"\x02\x05\x05\x03abc\x04\0\0\0\0\0\0\0\0\x03\0\0\0\0\x00"].concat();
    let file = [b"REDIS0004\xf7", &value[..], b"\x07\x06filter", &value, b"\0\x01k\x01v\xff"].concat();
    let contents = read(&file).expect("it is sound");
    assert_eq!(contents.unreadable, ["0 filter: it is a value of the module type MBbloom--"]);
    assert_eq!(contents.keys[&(0, "k".to_owned())], (None, "v".to_owned()));
}
