//! Staged values of every type, through rollbacks and snapshots.

use crate::partition::random_effects::{KINDS, NOW, effect_on};
use crate::{PLACE_END, Partition, Undo, ValueRef};
use effect::{Effect, RecordBuilder};
use std::collections::VecDeque;
use stdx::{Cursor, Random, Wall};

const KEYS: u64 = 2 * KINDS;
const SEEDS: u64 = if cfg!(miri) { 0 } else { 150 };

fn replay(partition: &mut Partition, effects: &[u8]) {
    for effect in effect::decode(effects) {
        let effect = effect.expect("just encoded");
        assert!(
            partition.apply(&effect, effect.key().map_or(0, |key| partition.hash(key)), NOW),
            "{effect:?}"
        );
    }
}

fn encoded(effect: &Effect<'_>) -> Vec<u8> {
    let mut record = RecordBuilder::new();
    record.push(effect);
    record.take()
}

/// A valid change of such a kind.
fn change(partition: &Partition, random: &mut Random, is_wanted: fn(&Effect<'_>) -> bool) -> Vec<u8> {
    loop {
        let effects = effect_on(partition, random.below(KEYS), random);
        if effect::decode(&effects)
            .flatten()
            .all(|it| is_wanted(&it) && Partition::new(0).apply_unfinished(&it))
        {
            return effects;
        }
    }
}

/// Random changes of streams break the rules that commands keep.
fn is_not_of_stream(effect: &Effect<'_>) -> bool {
    !matches!(effect, Effect::ChangeStream { .. })
}

/// `tests/parts.rs` has the changes of other types.
fn is_of_whole_value(effect: &Effect<'_>) -> bool {
    use Effect::{CreateFilter, ExpireAt, Remove, SetCollection, SetFilter};
    effect.needs_whole_value()
        || matches!(
            effect,
            CreateFilter { .. } | SetFilter { .. } | SetCollection { .. } | Remove { .. } | ExpireAt { .. }
        )
}

fn filled(random: &mut Random) -> Partition {
    let mut partition = Partition::new(3);
    for _ in 0..600 {
        let effects = change(&partition, random, is_not_of_stream);
        replay(&mut partition, &effects);
    }
    partition
}

fn keys_of(partition: &Partition) -> Vec<(u8, Vec<u8>)> {
    let mut keys = Vec::new();
    partition.for_each(&mut |effect| keys.extend(effect.key().map(|key| (effect.db(), key.to_vec()))));
    keys
}

/// The records that stage a key's value, and then give it to the key `to`.
fn records_of_copy(partition: &Partition, db: u8, key: &[u8], to: &[u8]) -> VecDeque<Vec<u8>> {
    let entry = partition.peek(db, key, partition.hash(key), Wall(0)).expect("it was listed");
    let (mut records, mut position) = (VecDeque::new(), Vec::new());
    while records.is_empty() || !position.is_empty() {
        let mut part = RecordBuilder::new();
        entry.read_part(db, b"name", &mut position, 200, &mut part);
        records.push_back(encoded(&Effect::Stage { db, effects: part.bytes() }));
    }
    records.push_back(encoded(&Effect::Install { db, key: to, name: b"name", expire_at: entry.expire_at() }));
    records
}

/// What a client can see of a key: a copy of a list has another revision.
fn content(partition: &Partition, db: u8, key: &[u8]) -> String {
    match partition.peek(db, key, partition.hash(key), Wall(0)).map(|entry| entry.value()) {
        Some(ValueRef::List(list)) => format!("{:?}", list.iter().collect::<Vec<_>>()),
        _ => format!("{:?}", partition.digest_of(db, key, Wall(0), usize::MAX)),
    }
}

#[test]
fn an_installed_value_equals_its_source_also_after_a_rollback() {
    for seed in 0..SEEDS / 5 {
        let random = &mut Random::seeded(seed);
        let (source, mut target) = (filled(random), filled(random));
        for (db, key) in keys_of(&source) {
            let before = target.digest();
            let mut records = records_of_copy(&source, db, &key, &key);
            let install = records.pop_back().expect("it is the last");
            records.iter().for_each(|record| replay(&mut target, record));
            target.begin_undo(Undo::default());
            for step in 0..80 {
                let effects =
                    if step == 30 { install.clone() } else { change(&target, random, is_not_of_stream) };
                replay(&mut target, &effects);
            }
            let undo = target.end_undo();
            target.roll_back(undo, NOW);
            assert_eq!(target.digest(), before, "seed {seed}");
            replay(&mut target, &install);
            assert_eq!(
                content(&target, db, &key),
                content(&source, db, &key),
                "seed {seed}, {}",
                key.escape_ascii()
            );
            assert!(!target.has_staged());
        }
    }
}

fn check_snapshots() {
    (0..SEEDS).map(check_snapshot).for_each(drop);
}

/// Takes one while values are staged and installed, and filters and documents change. Returns it as a fixture.
fn check_snapshot(seed: u64) -> Vec<u8> {
    let mut sent = Vec::new();
    let random = &mut Random::seeded(seed);
    let (mut primary, mut learner) = (filled(random), Partition::new(4));
    let keys = keys_of(&primary);
    let (db, key) = &keys[random.below(keys.len() as u64) as usize];
    let mut records = records_of_copy(&primary, *db, key, format!("copy:{seed}").as_bytes());
    records.drain(..records.len() / 2).for_each(|record| replay(&mut primary, &record));
    let mut staged = (!stdx::planted("copy-no-staged-value")).then(Cursor::default);
    let mut next = Some(Cursor::default());
    let pace = [0.01, 0.1, 0.9][seed as usize % 3];
    while next.is_some() || !records.is_empty() {
        let mut piece = RecordBuilder::new();
        match staged {
            Some(cursor) => staged = primary.copy_staged(cursor, 100, &mut piece),
            None => next = next.and_then(|cursor| primary.copy_piece(cursor, PLACE_END, 100, &mut piece)),
        }
        sent.extend(piece.take());
        let record = if random.chance(pace) { records.pop_front() } else { None };
        for effects in record.into_iter().chain([change(&primary, random, is_of_whole_value)]) {
            replay(&mut primary, &effects);
            sent.extend(effects);
        }
    }
    replay(&mut learner, &sent);
    for (db, key) in keys_of(&primary) {
        assert_eq!(
            content(&learner, db, &key),
            content(&primary, db, &key),
            "seed {seed}, {}",
            key.escape_ascii()
        );
    }
    assert_eq!(learner.digest(), primary.digest(), "seed {seed}");
    assert!(
        !learner.has_staged() && learner.incoming.is_none() && primary.outgoing.is_empty(),
        "seed {seed}"
    );
    [&primary.digest().to_le_bytes()[..], &sent].concat()
}

#[test]
fn a_snapshot_has_values_that_are_staged_or_changed_meanwhile() {
    check_snapshots();
}

#[test]
#[cfg_attr(miri, ignore)]
fn planted_bugs_are_caught() {
    for bug in ["copy-no-staged-value", "lose-changes-between-parts"] {
        assert!(stdx::planted::fails_with(bug, check_snapshots), "{bug}");
    }
}

/// The digest of a partition, and then the effects that gave it: a snapshot during which a value is staged. Kept for ever.
const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/values-in-parts");

#[test]
#[cfg_attr(miri, ignore)]
fn stored_parts_are_read() {
    let stored = std::fs::read(FIXTURE).expect("part of the sources");
    let ((digest, effects), mut partition) = (stored.split_first_chunk().unwrap(), Partition::new(9));
    replay(&mut partition, effects);
    assert_eq!(partition.digest(), u64::from_le_bytes(*digest));
}

#[test]
#[ignore = "writes the fixture, once"]
fn write_fixture() {
    let has_parts = |stored: &Vec<u8>| {
        let all = || effect::decode(&stored[8..]).flatten();
        let loads =
            |tag| all().any(|it| matches!(it, Effect::Load { effects: [first, ..], .. } if *first == tag));
        loads(0x0f) && loads(0x19)
    };
    std::fs::write(FIXTURE, (0..SEEDS).map(check_snapshot).filter(has_parts).min_by_key(Vec::len).unwrap())
        .unwrap();
}

#[test]
fn nested_or_misplaced_parts_are_corrupt() {
    let set = encoded(&Effect::SetString { db: 1, key: b"k", value: b"v", expire_at: None });
    for effects in [&set[..], b"\xff", &encoded(&Effect::Stage { db: 0, effects: b"" })] {
        for effect in [Effect::Stage { db: 0, effects }, Effect::Load { db: 0, effects }] {
            assert!(!Partition::new(1).apply(&effect, 0, NOW), "{effect:?}");
        }
    }
}
