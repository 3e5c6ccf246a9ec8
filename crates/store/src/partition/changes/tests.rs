//! No change escapes the notification: an index that only follows notices stays equal to the content.

use super::Notice;
use crate::eviction::{Evictor, Policy};
use crate::key_record::{KeyRecord, with_effect};
use crate::partition::random_effects::{KINDS, NOW, effect_on};
use crate::partition::snapshot::entry_digest;
use crate::{DefragCursor, Encoding, Partition, Probed, Selection};
use effect::{Cause, Effect, Hashes, OwnedAttributes};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::{PartitionId, Random, Wall};

/// Digests by database and key.
type Index = BTreeMap<(u8, Vec<u8>), u64>;

thread_local! {
    /// `None` in other tests.
    static INDEX: RefCell<Option<Index>> = const { RefCell::new(None) };
}

pub(super) fn before(partition: &Partition, notice: Notice<'_>) {
    INDEX.with_borrow_mut(|index| {
        let Some(index) = index else { return };
        let old: Index = index.extract_if(.., |(db, key), _| covers(notice, *db, key)).collect();
        assert_eq!(old, stored(partition, |db, key| covers(notice, db, key)), "late or nested: {notice:?}");
    });
}

pub(super) fn after(partition: &Partition, notice: Notice<'_>) {
    INDEX.with_borrow_mut(|index| {
        let Some(index) = index else { return };
        index.extend(stored(partition, |db, key| covers(notice, db, key)));
    });
}

fn covers(notice: Notice<'_>, other_db: u8, other_key: &[u8]) -> bool {
    match notice {
        Notice::Key { db, key, .. } => db == other_db && key == other_key,
        Notice::Database { db } => db == other_db,
    }
}

fn stored(partition: &Partition, is_wanted: impl Fn(u8, &[u8]) -> bool) -> Index {
    let mut index = Index::new();
    for (db, database) in partition.used_databases().filter_map(|db| Some((db, partition.database(db)?))) {
        for record in database.table().iter().filter(|record| is_wanted(db, record.key())) {
            let key = record.key();
            let attributes = database.stored_attributes(record).unwrap_or_default();
            let mut digest =
                entry_digest(1, &Effect::SetAttributes { db, key, attributes: attributes.borrowed() });
            with_effect(db, record, record.expire_at(), &mut |effect| digest ^= entry_digest(1, &effect));
            index.insert((db, key.to_vec()), digest);
        }
    }
    index
}

fn check(partition: &Partition) {
    INDEX.with_borrow(|index| assert_eq!(*index, Some(stored(partition, |_, _| true)), "a change escaped"));
}

/// A partition with one of the real observers, each of which has to close the shortcut of `apply`.
fn observed(seed: u64) -> Partition {
    INDEX.set(Some(Index::new()));
    let mut partition = Partition::new(7);
    let evictor = Evictor::new(Policy::parse("allkeys-lru").expect("a policy"), 1);
    let clock = evictor.access_clock();
    let encoding = Encoding { database: |_, _| {}, attributes: |_, _, _| {}, key: |_, _, _, _, _| None };
    match seed % 4 {
        0 => partition.watch(Some((Arc::clone(clock), PartitionId(0)))),
        1 => {
            let common = Evictor::new(Policy::default(), 1);
            partition.watch_each(PartitionId(0), common.access_clock(), [(1, clock)].into_iter());
        }
        2 => _ = partition.probe(0, Probed::Prefix(b"key"), NOW),
        _ => partition.begin_checkpoint(1, encoding, NOW),
    }
    partition
}

fn apply(partition: &mut Partition, effect: Effect<'_>) {
    partition.apply(&effect, effect.key().map_or(0, |key| partition.hash(key)), NOW);
}

/// A change that a command may make.
fn write(partition: &mut Partition, random: &mut Random) {
    let encoded = effect_on(partition, random.below(2 * KINDS), random);
    let effect = effect::decode(&encoded).next().expect("one effect").expect("just encoded");
    let db = effect.db();
    let key = effect.key().expect("it has a key");
    let at = partition.hash(key).into();
    let tag = &[random.below(3) as u8][..];
    match random.below(100) {
        0 => apply(partition, Effect::Flush { db }),
        1 => apply(partition, Effect::RemovePrefix { db, prefix: b"key:1" }),
        2..6 => {
            let stale_until = random.chance(0.5).then_some(Wall(NOW.0 + 9));
            apply(partition, Effect::InvalidateTag { db, tag, stale_until });
        }
        6..20 => {
            let mut attributes =
                OwnedAttributes { has_default_ttl: random.chance(0.5), ..OwnedAttributes::default() };
            if random.chance(0.7) {
                attributes.tags.push(tag);
            }
            apply(partition, Effect::SetAttributes { db, key, attributes: attributes.borrowed() });
        }
        20..25 => {
            if let Some(moved) = partition.take_large(db, key, at, NOW) {
                partition.put_large(0, b"moved", partition.hash(b"moved").into(), moved, NOW);
            }
        }
        25..35 => {
            let hashes = [random.next_u64().to_le_bytes()];
            partition.change_filter(db, key, at, NOW, |filter| {
                filter.add_from(filter.filter.revision(), Hashes::new(&hashes));
            });
        }
        _ => apply(partition, effect),
    }
    check(partition);
}

fn expire(partition: &mut Partition) {
    let mut due = Vec::new();
    partition.expired(NOW, 5, &mut |db, key, _| due.push((db, key.to_vec())));
    for (db, key) in due {
        apply(partition, Effect::Remove { db, key: &key, cause: Cause::Expired });
    }
}

#[test]
#[cfg_attr(miri, ignore)]
fn every_change_is_notified() {
    for seed in 0..8 {
        let random = &mut Random::seeded(seed);
        let partition = &mut observed(seed);
        for _ in 0..600 {
            match random.below(100) {
                0 => partition.clear(),
                1 => partition.clear_range(0, random.below(1 << 33), NOW),
                2 => partition.free_empty_tables(),
                3 => _ = partition.defragment(DefragCursor::default(), usize::MAX, Selection::All),
                4..10 => _ = partition.sweep(3, true, NOW),
                10..15 => expire(partition),
                15..30 => {
                    partition.begin_new_undo();
                    (0..random.below(8)).for_each(|_| write(partition, random));
                    let undo = partition.end_undo();
                    if random.chance(0.7) {
                        partition.roll_back(undo, NOW);
                    } else {
                        partition.discard_undo(undo);
                    }
                }
                _ => write(partition, random),
            }
            check(partition);
        }
    }
    INDEX.set(None);
}

#[test]
#[should_panic = "a change escaped"]
fn a_change_without_a_notice_is_found() {
    let partition = &mut observed(0);
    apply(partition, Effect::SetString { db: 0, key: b"key", value: b"value", expire_at: None });
    let at = partition.hash(b"key").into();
    partition.database_mut(0).change_record(at, b"key", |record: &mut KeyRecord| record.splice(0, b"V"));
    check(partition);
}
