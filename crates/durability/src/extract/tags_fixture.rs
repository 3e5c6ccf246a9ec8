//! A log and a snapshot with attributes, invalidations and cuts, kept forever: every later version has to read
//! them.

use super::extract;
use crate::state::PartitionState;
use effect::{Attributes, Cause, Effect, Elements, RecordBuilder};
use persistence::{Options, Plan, RealDisk};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use stdx::{Epoch, PartitionId, Seq, Wall};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name)
}

/// The numbers of keys and of expired keys in a fixture, and the commands that make it.
fn read(name: &str) -> (u64, u64, String) {
    let disk = RealDisk::open_to_read(&fixture(name)).expect("part of the sources");
    let mut out = Vec::new();
    let extracted = extract(Arc::new(disk), Wall(1), &mut out).expect("readable");
    let out = String::from_utf8(out).expect("plain keys");
    let words: Vec<&str> = out.lines().filter(|line| !line.starts_with(['*', '$'])).collect();
    (extracted.keys, extracted.expired, words.join(" "))
}

#[test]
fn stored_attributes_and_invalidations_are_read() {
    let commands = "SET kept v SET kept v XX KEEPTTL TAGS 1 kept CONTENTTYPE a/b STALE 2";
    assert_eq!(read("tags"), (1, 3, commands.to_owned()));
}

#[test]
fn stored_default_ttls_are_read() {
    let commands = "SET saved v PXAT 9000 SELECT 1 SET logged v PXAT 9000";
    assert_eq!(read("default-ttl"), (2, 0, commands.to_owned()));
}

#[test]
#[ignore = "writes the fixture, once"]
fn write_default_ttl_fixture() {
    let record = |db, key: &[u8]| {
        let attributes = effect::OwnedAttributes { has_default_ttl: true, ..Default::default() };
        let mut record = RecordBuilder::new();
        record.push(&Effect::SetString { db, key, value: b"v", expire_at: Some(Wall(9_000)) });
        record.push(&Effect::SetAttributes { db, key, attributes: attributes.borrowed() });
        record
    };
    write("default-ttl", &record(0, b"saved"), &record(1, b"logged"), &[]);
}

#[test]
#[ignore = "writes the fixture, once"]
fn write_fixture() {
    let db = 0;
    let mut keys = RecordBuilder::new();
    let mut later = RecordBuilder::new();
    for key in ["kept", "dead", "stale", "prefixed", "removed"].map(str::as_bytes) {
        keys.push(&Effect::SetString { db, key, value: b"v", expire_at: None });
        let tags = [key];
        let attributes = Attributes {
            tags: Elements::words(&tags),
            content_type: b"a/b",
            stale_ms: 2_000,
            has_default_ttl: false,
        };
        keys.push(&Effect::SetAttributes { db, key, attributes });
    }
    later.push(&Effect::InvalidateTag { db, tag: b"dead", stale_until: None });
    later.push(&Effect::InvalidateTag { db, tag: b"stale", stale_until: Some(Wall(300)) });
    later.push(&Effect::RemovePrefix { db, prefix: b"pre" });
    later.push(&Effect::Remove { db, key: b"removed", cause: Cause::Invalidated });
    write("tags", &keys, &later, &[]);
}

/// Writes a snapshot of `keys`, and a log that goes on with `later`.
#[test]
fn stored_void_cuts_are_left_out() {
    assert_eq!(read("cuts"), (1, 0, "SET saved v".to_owned()));
}

#[test]
#[ignore = "writes the fixture, once"]
fn write_cuts_fixture() {
    let record = |cut, key: &[u8]| {
        let mut record = RecordBuilder::new();
        record.push(&Effect::SetString { db: 0, key, value: b"v", expire_at: None });
        record.push(&Effect::Metadata { kind: effect::Metadata::StandbyPosition, record: b"1 1 ff 7 0" });
        record.extend(&effect::Metadata::Cut.encode_words(&[cut]));
        record
    };
    let notes = [
        effect::Seal { cut: 5, settled: 1, is_last: false, boot: 7 }.encode(),
        effect::Metadata::VoidCuts.encode_words(&[5, 9]),
    ];
    write("cuts", &record(5, b"saved"), &record(6, b"void"), &notes);
}

fn write(name: &str, keys: &RecordBuilder, later: &RecordBuilder, notes: &[Vec<u8>]) {
    std::fs::create_dir_all(fixture(name)).expect("room");
    let disk = Arc::new(RealDisk::open(&fixture(name)).expect("a disk that works"));
    let options = Options {
        segment_bytes_max: 1 << 20,
        snapshots_kept: 1,
        compress: false,
        room_bytes: 0,
        new_log_id: 0xfeed,
    };
    let mut log = Plan::read(disk, Arc::default()).expect("empty").begin(&[], options).expect("room");
    let state = PartitionState { cluster_id: 7, partitions: 1, born: Epoch(1), is_partial: false }.encode();
    let (partition, seq) = (PartitionId(0), |counter| Seq { epoch: Epoch(1), counter });
    log.appender.emptied(partition, seq(0), &state).expect("anything may be begun");
    log.appender.append(partition, seq(1), keys.bytes()).expect("it follows");
    let mut writer = log.snapshots.begin().expect("room");
    writer.begin_partition(partition, &state).expect("room");
    writer.chunk(keys.bytes()).expect("room");
    writer.mark().expect("it is held");
    writer.end_partition().expect("it was begun");
    log.flusher.write().and_then(|_| log.flusher.sync()).expect("room");
    log.snapshots.commit(&mut writer).expect("all is durable");
    log.appender.append(partition, seq(2), later.bytes()).expect("it follows");
    notes.iter().for_each(|note| _ = log.appender.amend(partition, note).expect("it is held"));
    log.flusher.close().expect("room");
}
