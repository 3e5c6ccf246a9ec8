//! Batches that released builds wrote, with one effect in each record. They are kept for ever.
//!
//! Together they must have every tag, kind and stream change that the decoder knows. A new one therefore
//! needs a new file, and a list of its effects here.

use effect::{
    Attributes, Cause, Delivery, Effect, Elements, Hashes, Idempotence, IdempotenceLimits, Items, JsonSplice,
    Kind, Record, RecordBuilder, Release, StreamChange, StreamId,
};
use std::collections::BTreeSet;
use stdx::{Epoch, PartitionId, Seq, Wall};

const CHANGE_STREAM: u8 = 0x15;
const ID: StreamId = StreamId { ms: 300, seq: 1 };
const LATER: StreamId = StreamId { ms: 301, seq: 2 };
const WORDS: &[&[u8]] = &[b"f", b"v"];

/// Each file under `fixtures`, and its effects.
fn fixtures() -> Vec<(&'static str, Vec<Effect<'static>>)> {
    vec![
        ("level-8.batch", [without_expiry(), with_expiry(None), with_expiry(Some(Wall(9_000)))].concat()),
        ("level-9.batch", vec![Effect::Swap { db: 1, other: 200 }, Effect::Swap { db: 200, other: 1 }]),
    ]
}

fn without_expiry() -> Vec<Effect<'static>> {
    let (db, key, elements) = (3, &b"k"[..], Elements::words(WORDS));
    let hashes = Hashes::new(&[[1, 2, 3, 4, 5, 6, 7, 8]]);
    let splice = JsonSplice { revision: 4, path: &[[1, 0, 0, 0]], index: 2, removed: 1, part: b"\xc1\x22" };
    let mut effects = vec![
        Effect::Splice { db, key, offset: 300, bytes: b"v" },
        Effect::CreateFilter { db, key, header: b"header" },
        Effect::AddToFilter { db, key, revision: 4, hashes },
        Effect::DeleteFromFilter { db, key, revision: 5, hashes },
        Effect::LoadFilter { db, key, offset: 300, bytes: b"piece" },
        Effect::PutElements { db, key, kind: Kind::Hash, elements },
        Effect::DropElements { db, key, kind: Kind::Set, elements },
        Effect::SpliceList { db, key, revision: 4, index: 2, removed: 1, elements },
        Effect::SpliceJson { db, key, splice },
        Effect::RemovePrefix { db, prefix: b"pre" },
        Effect::Flush { db },
        Effect::Transaction { id: [7; 16], record: b"\x02\x01\x00\x07\x00" },
        Effect::Stage { db, effects: b"\x04\x03\x01n" },
        Effect::Load { db, effects: b"" },
    ];
    let causes = [Cause::Deleted, Cause::Expired, Cause::Evicted, Cause::Invalidated];
    effects.extend(causes.map(|cause| Effect::Remove { db, key, cause }));
    effects.extend([false, true].map(|has_default_ttl| {
        let attributes = Attributes { tags: elements, content_type: b"a/b", stale_ms: 300, has_default_ttl };
        Effect::SetAttributes { db, key, attributes }
    }));
    effects.extend(stream_changes().into_iter().map(|change| Effect::ChangeStream { db, key, change }));
    effects
}

fn with_expiry(expire_at: Option<Wall>) -> Vec<Effect<'static>> {
    let (db, key) = (255, &b"key"[..]);
    let mut effects = vec![
        Effect::SetString { db, key, value: b"v", expire_at },
        Effect::SetFilter { db, key, filter: b"filter", expire_at },
        Effect::ExpireAt { db, key, at: expire_at },
        Effect::ExpireFields { db, key, at: expire_at, fields: Elements::words(WORDS) },
        Effect::InvalidateTag { db, tag: b"t", stale_until: expire_at },
        Effect::Install { db, key, name: b"n", expire_at },
    ];
    let collections: [(Kind, &[&[u8]]); 7] = [
        (Kind::Hash, WORDS),
        (Kind::List, &[b"\x01\0\0\0\0\0\0\0", b"v"]),
        (Kind::Set, WORDS),
        (Kind::SortedSet, &[b"\0\0\0\0\0\0\xf8\x3f", b"v"]),
        (Kind::Stream, &[&[0; 56]]),
        (Kind::ExpiringHash, &[b"\x28\x23\0\0\0\0\0\0", b"f", b"v"]),
        (Kind::Json, &[&[0; 8], b"\xe4\xa1\x61\xc1\x21"]),
    ];
    for (kind, words) in collections {
        effects.push(Effect::SetCollection { db, key, kind, elements: Elements::words(words), expire_at });
    }
    effects
}

fn stream_changes() -> Vec<StreamChange<'static>> {
    let (group, consumer, ids) = (&b"g"[..], &b"c"[..], Items::new(&[ID, LATER]));
    let deliveries = Items::new(&[Delivery { id: ID, at: Wall(5), count: 2 }]);
    let limits = IdempotenceLimits { seconds: 60, iids: 10 };
    vec![
        StreamChange::Append { id: ID, fields: Elements::words(WORDS) },
        StreamChange::Delete { ids },
        StreamChange::Trim { through: ID },
        StreamChange::SetId { last: LATER, added: 9, deleted: ID },
        StreamChange::PutGroup { group, last: ID, read: None },
        StreamChange::PutGroup { group, last: ID, read: Some(9) },
        StreamChange::RemoveGroup { group },
        StreamChange::PutConsumer { group, consumer, seen: Wall(5), active: None },
        StreamChange::PutConsumer { group, consumer, seen: Wall(5), active: Some(Wall(4)) },
        StreamChange::RemoveConsumer { group, consumer },
        StreamChange::PutPending { group, consumer, deliveries },
        StreamChange::RemovePending { group, ids },
        StreamChange::PutReleased { group, releases: Items::new(&[Release { id: ID, rank: 3, count: 2 }]) },
        StreamChange::SetIdempotence(Idempotence { limits, added: 3, duplicates: 2 }),
        StreamChange::PutIid { producer: b"p", iid: b"i", id: ID },
        StreamChange::RemoveIid { producer: b"p", iid: b"i" },
        StreamChange::TrimIids { through: ID },
    ]
}

fn path(name: &str) -> String {
    format!("{}/tests/fixtures/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn stored_records(name: &str) -> Vec<Vec<u8>> {
    let bytes = std::fs::read(path(name)).expect("part of the sources");
    effect::decode_batch(&bytes).expect("a batch").records().map(|(_, record)| record.to_vec()).collect()
}

fn encode(effects: &[Effect<'_>]) -> Vec<u8> {
    let record = |(effect, counter)| {
        let mut builder = RecordBuilder::new();
        builder.push(effect);
        Record::new(Seq { epoch: Epoch(3), counter }, builder.bytes())
    };
    let records: Vec<Record> = effects.iter().zip(300..).map(record).collect();
    let mut batch = Vec::new();
    effect::encode_batch(&mut batch, PartitionId(7), records.iter());
    batch
}

/// The bytes with which the decoder can go on after `prefix`, found by giving it zeros for all else.
/// `unknown` is its error for the others.
fn known_after(prefix: &[u8], unknown: &str) -> BTreeSet<u8> {
    let is_known = |byte: &u8| {
        let bytes = [prefix, &[*byte], &[0; 64]].concat();
        !matches!(effect::decode(&bytes).next(), Some(Err(error)) if error.what == unknown)
    };
    (0..=u8::MAX).filter(is_known).collect()
}

#[test]
fn stored_effects_are_read_and_written_as_by_their_release() {
    for (name, expected) in fixtures() {
        let records = stored_records(name);
        let read: Result<Vec<_>, _> = records.iter().flat_map(|record| effect::decode(record)).collect();
        assert_eq!(read.as_ref(), Ok(&expected), "{name}");
        assert_eq!(encode(&expected), std::fs::read(path(name)).expect("part of the sources"), "{name}");
    }
}

#[test]
fn every_tag_kind_and_stream_change_occurs_in_a_fixture() {
    let records: Vec<Vec<u8>> = fixtures().iter().flat_map(|(name, _)| stored_records(name)).collect();
    assert_eq!(BTreeSet::from_iter(records.iter().map(|record| record[0])), known_after(&[], "unknown tag"));
    let changes = records.iter().filter(|record| record[0] == CHANGE_STREAM).map(|record| record[2]);
    assert_eq!(BTreeSet::from_iter(changes), known_after(&[CHANGE_STREAM, 0], "no such change of a stream"));
    let kind_of = |effect| match effect {
        Ok(Effect::SetCollection { kind, .. }) => Some(kind),
        _ => None,
    };
    let kinds = records.iter().flat_map(|record| effect::decode(record)).filter_map(kind_of);
    assert_eq!(BTreeSet::from_iter(kinds), BTreeSet::from(Kind::ALL));
}

#[test]
#[ignore = "writes the fixtures that do not exist yet"]
fn write_fixtures() {
    for (name, effects) in fixtures() {
        if !std::fs::exists(path(name)).expect("the sources are readable") {
            std::fs::write(path(name), encode(&effects)).expect("the sources are writable");
        }
    }
}
