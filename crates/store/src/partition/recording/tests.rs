//! A partition that rolls changes back, against one that has never seen them.

use crate::evictable::{Group, Partitions};
use crate::eviction::{Evictor, Policy};
use crate::key_record::{value_of, with_effect};
use crate::partition::random_effects::{KINDS, NOW, effect_on};
use crate::partition::snapshot::entry_digest;
use crate::undo::{Inverse, Undo};
use crate::{DefragCursor, PLACE_END, Partition, Selection, Trim, ValueRef};
use effect::{Cause, Effect, Elements, Kind, RecordBuilder};
use std::sync::Arc;
use stdx::hash::hash64;
use stdx::{Cursor, PartitionId, Random, Wall};

/// Applies encoded effects; those that the partition has taken.
fn apply(partition: &mut Partition, effects: &[u8]) -> Vec<u8> {
    let mut taken = RecordBuilder::new();
    for effect in effect::decode(effects).map(|effect| effect.expect("just encoded")) {
        if apply_one(partition, &effect) {
            taken.push(&effect);
        }
    }
    taken.take()
}

fn apply_one(partition: &mut Partition, effect: &Effect<'_>) -> bool {
    partition.apply(effect, effect.key().map_or(0, |key| partition.hash(key)), NOW)
}

/// All that a rollback has to restore, a line for each key. Checks the accounting, too.
fn state(partition: &Partition) -> Vec<String> {
    let mut lines =
        vec![format!("{:?} {:?}", partition.filter_totals(), partition.expired_fields(NOW, usize::MAX))];
    for (db, database) in (0..2).filter_map(|db| Some((db, partition.database(db)?))) {
        database.check();
        for record in database.table().iter() {
            let value = value_of(record);
            let mut line = format!("{db} {} {}", record.key().escape_ascii(), value.encoding());
            let has_tables_or_chunks = !record.is_packed()
                && matches!(
                    value,
                    ValueRef::Hash(_)
                        | ValueRef::Set(_)
                        | ValueRef::SortedSet(_)
                        | ValueRef::List(_)
                        | ValueRef::Json(_)
                );
            if !has_tables_or_chunks {
                line += &format!(" {} bytes, stored {}", record.bytes(), hash64(0, record.stored()));
            }
            if let ValueRef::String(_) = value {
                // The encoding of a long string does not tell whether it was changed in place.
                line += &format!(" {:?}", record.encoding());
            }
            if let ValueRef::Stream(stream) = value {
                let trimmed = stream.trimmed(Trim::Length(stream.len() / 2), true, None);
                line += &format!(" {} {:?} {trimmed:?}", stream.blocks_len(), stream.newest_id());
            }
            with_effect(db, record, record.expire_at(), &mut |effect| {
                line += &format!(" digest {}", entry_digest(1, &effect));
            });
            lines.push(line);
        }
    }
    lines.sort();
    lines
}

#[track_caller]
fn check_equal(undone: &Partition, never: &Partition, seed: u64) {
    let (undone, never) = (state(undone), state(never));
    undone.iter().zip(&never).for_each(|(undone, never)| assert_eq!(undone, never, "seed {seed}"));
    assert_eq!(undone.len(), never.len(), "seed {seed}");
}

/// Changes three key sets in turn: two are rolled back, one is kept. Returns the effects on each.
fn interleave(partition: &mut Partition, random: &mut Random) -> [Vec<u8>; 3] {
    let (mut logs, mut effects) = ([Undo::default(), Undo::default()], [const { Vec::new() }; 3]);
    let (is_alone, turn, kinds) =
        (random.chance(0.05), random.below(3), [random.below(KINDS), random.below(KINDS)]);
    for _ in 0..random.below(30) {
        let set = if is_alone { 0 } else { random.below(3) as usize };
        let number = (set as u64 + turn) % 3 * KINDS + kinds[random.below(2) as usize];
        let mut effect = effect_on(partition, number, random);
        if is_alone && random.chance(0.1) {
            let mut flush = RecordBuilder::new();
            flush.push(&Effect::Flush { db: random.below(2) as u8 });
            effect = flush.take();
        }
        let mut log = logs.get_mut(set);
        if let Some(log) = &mut log {
            partition.begin_undo(std::mem::take(log));
        }
        effects[set].extend(apply(partition, &effect));
        if let Some(log) = log {
            *log = partition.end_undo();
        }
    }
    logs.rotate_left(random.below(2) as usize);
    logs.into_iter().for_each(|log| partition.roll_back(log, NOW));
    effects
}

struct One<'a>(&'a mut Partition);

impl Partitions for One<'_> {
    fn len(&self) -> u16 {
        1
    }

    fn with<R>(&mut self, _: PartitionId, f: impl FnOnce(&mut Partition) -> R) -> Option<R> {
        Some(f(self.0))
    }
}

#[test]
fn a_roll_back_leaves_no_trace() {
    let (seeds, rounds) = if cfg!(miri) { (1, 4) } else { (24, 250) };
    for seed in 0..seeds {
        let random = &mut Random::seeded(seed);
        let (mut undone, mut never, mut learner) = (Partition::new(7), Partition::new(7), Partition::new(7));
        let is_volatile = seed % 2 == 1;
        let policy =
            Policy::parse(if is_volatile { "volatile-lru" } else { "allkeys-lru" }).expect("a policy");
        let mut evictor = Evictor::new(policy, 1);
        undone.watch(Some((Arc::clone(evictor.access_clock()), PartitionId(0))));
        let mut cursor = Cursor::default();
        for _ in 0..rounds {
            let [first, _, mut lasting] = interleave(&mut undone, random);
            apply(&mut never, &lasting);
            check_equal(&undone, &never, seed);
            if random.chance(0.8) {
                undone.begin_undo(Undo::default());
                apply(&mut undone, &first);
                let log = undone.end_undo();
                undone.discard_undo(log);
                lasting.extend(apply(&mut never, &first));
                check_equal(&undone, &never, seed);
            }
            // A learner gets the lasting effects, with snapshot pieces in between.
            apply(&mut learner, &lasting);
            let mut piece = RecordBuilder::new();
            let next = undone.copy_piece(cursor, PLACE_END, 2_000, &mut piece);
            apply(&mut learner, piece.bytes());
            cursor = next.unwrap_or_default();
            if next.is_none() {
                assert_eq!(lists(&learner), lists(&never), "seed {seed}");
                learner.clear();
            }
            drop((undone.take_garbage(), never.take_garbage(), learner.take_garbage()));
        }
        while let Some(token) = evictor.victim(&mut Group::new(&mut One(&mut undone), NOW)) {
            let key = undone.key_of(token).expect("a victim is there").0.to_vec();
            apply_one(&mut undone, &Effect::Remove { db: token.db(), key: &key, cause: Cause::Evicted });
        }
        let left: u64 =
            undone.lens().map(|(_, len, expiring)| if is_volatile { expiring } else { len }).sum();
        assert_eq!(left, 0, "seed {seed}: the evictor knows every key");
    }
}

/// A digest of all lists and JSON documents, whose copies depend on their revisions.
fn lists(partition: &Partition) -> u64 {
    let mut sum = 0u64;
    partition.for_each(&mut |effect| {
        if matches!(effect, Effect::SetCollection { kind: Kind::List | Kind::Json, .. }) {
            sum = sum.wrapping_add(entry_digest(1, &effect));
        }
    });
    sum
}

fn set<'a>(key: &'a [u8], value: &'a [u8]) -> Effect<'a> {
    Effect::SetString { db: 0, key, value, expire_at: None }
}

/// Where the bytes of a string are.
fn address(partition: &Partition, key: &[u8]) -> *const u8 {
    let record =
        partition.database(0).and_then(|database| database.table().find(partition.hash(key).into(), key));
    record.expect("it is there").stored().as_ptr()
}

#[test]
fn a_large_value_is_moved_into_the_log_and_back_or_into_the_garbage() {
    let (mut partition, long) = (Partition::new(1), vec![b'x'; 50_000]);
    let remove = Effect::Remove { db: 0, key: b"k", cause: Cause::Deleted };
    for effect in [set(b"k", b"small"), remove, Effect::Flush { db: 0 }] {
        apply_one(&mut partition, &set(b"k", &long));
        let before = address(&partition, b"k");
        partition.begin_undo(Undo::default());
        apply_one(&mut partition, &effect);
        let log = partition.end_undo();
        partition.roll_back(log, NOW);
        assert_eq!(address(&partition, b"k"), before);
        drop(partition.take_garbage());
        partition.begin_undo(Undo::default());
        apply_one(&mut partition, &effect);
        let log = partition.end_undo();
        assert!(!partition.has_garbage());
        partition.discard_undo(log);
        assert!(partition.take_garbage().memory_bytes() >= 50_000);
    }
}

#[test]
fn a_value_that_gets_another_key_can_be_rolled_back() {
    let (mut source, mut target) = (Partition::new(1), Partition::new(1));
    apply_one(&mut source, &set(b"k", &[b'a'; 9_000]));
    apply_one(&mut target, &set(b"k", &[b'b'; 9_000]));
    let (at, before) = (source.hash(b"k").into(), state(&target));
    source.begin_undo(Undo::default());
    assert!(source.take_large(0, b"k", at, NOW).is_none(), "the caller has to copy it");
    assert!(source.end_undo().is_empty());
    target.begin_undo(Undo::default());
    target.put_large(0, b"k", at, source.take_large(0, b"k", at, NOW).expect("it is large"), NOW);
    assert_ne!(state(&target), before);
    let log = target.end_undo();
    target.roll_back(log, NOW);
    assert_eq!(state(&target), before);
}

#[test]
#[cfg_attr(miri, ignore)]
fn keys_come_back_after_their_table_has_gone_with_the_last() {
    let mut partition = Partition::new(1);
    let keys: Vec<[u8; 4]> = (0..3_000u32).map(u32::to_le_bytes).collect();
    for key in &keys {
        apply_one(&mut partition, &Effect::SetString { db: 0, key, value: b"v", expire_at: Some(Wall(5)) });
    }
    let before = state(&partition);
    partition.begin_undo(Undo::default());
    for key in &keys {
        apply_one(&mut partition, &Effect::Remove { db: 0, key, cause: Cause::Expired });
    }
    assert_eq!(partition.memory_bytes(), 0);
    let log = partition.end_undo();
    partition.roll_back(log, NOW);
    assert_eq!(state(&partition), before);
}

#[test]
fn a_packed_value_is_copied_once_and_a_large_one_never() {
    let mut partition = Partition::new(1);
    let (db, long) = (0, vec![b'x'; 9_000]);
    let push = |revision, words| Effect::SpliceList {
        db,
        key: b"list",
        revision,
        index: 0,
        removed: 0,
        elements: Elements::words(words),
    };
    let longs = [&long[..]];
    for effect in [set(b"packed", &long[..1_000]), set(b"large", &long), push(0, &longs)] {
        apply_one(&mut partition, &effect);
    }
    partition.begin_undo(Undo::default());
    for revision in 1..10 {
        let splice = |key| Effect::Splice { db, key, offset: revision, bytes: b"y" };
        for effect in [splice(b"packed"), splice(b"large"), push(revision, &[b"y"])] {
            apply_one(&mut partition, &effect);
        }
    }
    let log = partition.end_undo();
    let copies = log.entries.iter().filter(|entry| matches!(entry.inverse, Inverse::Key(_))).count();
    assert_eq!((copies, log.entries.len()), (1, 19));
}

#[test]
fn a_loop_over_small_values_keeps_a_short_log() {
    let (mut partition, db) = (Partition::new(7), 0);
    apply_one(&mut partition, &set(b"counter", b"1"));
    let before = state(&partition);
    partition.begin_undo(Undo::default());
    for round in 0..100 {
        let (count, at) = (round.to_string(), Some(Wall(NOW.0 + 1 + round)));
        apply_one(&mut partition, &set(b"counter", count.as_bytes()));
        apply_one(&mut partition, &Effect::ExpireAt { db, key: b"counter", at });
        apply_one(&mut partition, &set(b"lock", b"taken"));
        apply_one(&mut partition, &Effect::Remove { db, key: b"lock", cause: Cause::Deleted });
    }
    let log = partition.end_undo();
    assert!(log.entries.len() <= 24, "{} entries", log.entries.len());
    partition.roll_back(log, NOW);
    assert_eq!(state(&partition), before);
}

#[test]
fn defragmentation_between_changes_leaves_no_trace() {
    let (seeds, rounds) = if cfg!(miri) { (1, 8) } else { (4, 250) };
    for seed in 0..seeds {
        let random = &mut Random::seeded(seed);
        let (mut moved, mut never, mut at) = (Partition::new(7), Partition::new(7), DefragCursor::default());
        for _ in 0..rounds {
            let [.., lasting] = interleave(&mut moved, random);
            apply(&mut never, &lasting);
            let bytes = moved.memory_bytes();
            at = moved.defragment(at, 1 << random.below(22), Selection::All).1.unwrap_or_default();
            assert_eq!(moved.memory_bytes(), bytes);
            check_equal(&moved, &never, seed);
        }
        let whole = moved.defragment(DefragCursor::default(), usize::MAX, Selection::All).0.bytes;
        let (mut next, mut stepwise) = (Some(DefragCursor::default()), 0);
        while let Some(at) = next {
            let (step, behind) = moved.defragment(at, 0, Selection::All);
            (next, stepwise) = (behind, stepwise + step.bytes);
        }
        assert_eq!(stepwise, whole, "the shortest steps move everything once");
    }
}

#[test]
fn only_the_buffers_of_a_short_log_are_kept_for_the_next() {
    for is_handed_out in [false, true] {
        let mut partition = Partition::new(1);
        let mut kept_after = |keys: u32| {
            partition.begin_undo(Undo::default());
            for key in (0..keys).map(u32::to_le_bytes) {
                apply_one(
                    &mut partition,
                    &Effect::SetString { db: 0, key: &key, value: b"1", expire_at: None },
                );
            }
            if is_handed_out {
                let undo = partition.end_undo();
                partition.discard_undo(undo);
            } else {
                partition.keep_changes();
            }
            assert!(partition.undo.is_empty());
            partition.undo.entries.capacity() > 0
        };
        assert_eq!([1, 0, 100, 0].map(&mut kept_after), [true, true, false, false]);
    }
}
