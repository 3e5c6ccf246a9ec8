//! The bytes that a key takes, in one of 256 partitions with a million keys in all.
#![cfg(not(miri))]

use effect::{Delivery, Effect, Elements, Items, Kind, StreamChange, StreamId};
use std::alloc::System;
use stdx::allocator::{Counting, own_place};
use stdx::{Wall, heap};
use store::Partition;

#[global_allocator]
static ALLOCATOR: Counting<System> = Counting::new(System);

const KEYS: u64 = 1_000_000 / 256;
const NOW: u64 = 1_800_000_000_000;

#[test]
fn a_key_takes_few_bytes_at_every_size() {
    let rows = [
        (12, false, 22),
        (32, false, 22),
        (32, true, 28),
        (100, false, 26),
        (100, true, 32),
        (300, false, 36),
        (1_000, true, 64),
        (4_000, true, 64),
        (8_000, true, 84),
    ];
    for (len, expires, most) in rows {
        let (mut partition, value) = (Partition::new(1), vec![b'v'; len]);
        for number in 0..KEYS {
            let (key, expire_at) =
                (format!("key:{number:012}"), expires.then_some(Wall(NOW + 60_000 + number)));
            let effect = Effect::SetString { db: 0, key: key.as_bytes(), value: &value, expire_at };
            assert!(partition.apply(&effect, partition.hash(key.as_bytes()), Wall(NOW)));
        }
        let beyond = (partition.memory_bytes() + KEYS / 2) / KEYS - 16 - len as u64;
        assert!(beyond <= most, "{len} bytes, TTL {expires}: {beyond}");
    }
}

/// Gives every key its value, and compares what the partition counts with what this thread has allocated.
fn assert_counted(name: &str, write: impl Fn(&[u8], &mut dyn FnMut(Effect<'_>))) {
    let allocated = || ALLOCATOR.bytes_of(own_place()) + heap::bytes_of(own_place());
    let (mut partition, before) = (Partition::new(1), allocated());
    for key in (0..KEYS).map(u64::to_le_bytes) {
        write(&key, &mut |effect| assert!(partition.apply(&effect, partition.hash(&key), Wall(NOW))));
    }
    let share = partition.memory_bytes() as f64 / (allocated() - before) as f64;
    assert!((0.95..1.05).contains(&share), "{name}: {share}");
}

#[test]
fn small_collections_are_counted_as_they_are_allocated() {
    for member in [&b"m"[..], &[b'm'; 100]] {
        for (kind, words) in [
            (Kind::Set, &[member][..]),
            (Kind::Hash, &[member, member]),
            (Kind::SortedSet, &[&1f64.to_le_bytes(), member]),
        ] {
            assert_counted(&format!("{kind:?} of {} bytes", member.len()), |key, apply| {
                apply(Effect::PutElements { db: 0, key, kind, elements: Elements::words(words) });
            });
        }
    }
}

#[test]
fn small_streams_are_counted_with_the_roots_of_their_trees() {
    let (id, group) = (StreamId { ms: 1, seq: 0 }, &b"group"[..]);
    let (deliveries, ids) = ([Delivery { id, at: Wall(NOW), count: 1 }], [id]);
    let append = StreamChange::Append { id, fields: Elements::words(&[b"field", b"value"]) };
    let create = StreamChange::PutGroup { group, last: id, read: None };
    let read = StreamChange::PutPending { group, consumer: b"consumer", deliveries: Items::new(&deliveries) };
    let acknowledge = StreamChange::RemovePending { group, ids: Items::new(&ids) };
    for (name, changes) in [
        ("an entry", &[append][..]),
        ("a pending entry", &[append, create, read]),
        ("an acknowledged entry", &[append, create, read, acknowledge]),
        ("an iid", &[append, StreamChange::PutIid { producer: b"producer", iid: b"iid", id }]),
    ] {
        assert_counted(name, |key, apply| {
            changes.iter().for_each(|&change| apply(Effect::ChangeStream { db: 0, key, change }));
        });
    }
}
