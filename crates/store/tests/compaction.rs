//! Compaction of the data heap. The heap belongs to the process, so this file has a single test.
#![cfg(not(miri))]

use effect::{Cause, Effect, Elements, Kind};
use stdx::Wall;
use stdx::heap::{self, Evacuation, Usage};
use store::{DefragCursor, Partition, Selection};

const STEP_BYTES: usize = 64 * 1024;

fn apply(partition: &mut Partition, effect: &Effect<'_>) {
    assert!(partition.apply(effect, partition.hash(effect.key().expect("it has a key")), Wall(1)));
    drop(partition.take_garbage());
}

#[test]
fn keys_and_members_leave_sparse_spans_in_short_steps() {
    let (mut partition, value) = (Partition::new(1), vec![b'v'; 6_000]);
    for number in 0..12_000u32 {
        let (key, score) = (&number.to_le_bytes()[..], f64::from(number % 100).to_le_bytes());
        let (db, value) = ((number % 3 * 100) as u8, &value[..number as usize % value.len()]);
        apply(&mut partition, &Effect::SetString { db, key, value, expire_at: Some(Wall(9)) });
        // Some members are too long to be packed.
        let member = key.repeat(if number % 50 == 0 { 100 } else { 2 });
        for (kind, words) in
            [(Kind::Set, &[key][..]), (Kind::Hash, &[key, key]), (Kind::SortedSet, &[&score, &member])]
        {
            let elements = Elements::words(words);
            apply(&mut partition, &Effect::PutElements { db: 0, key: &[kind as u8], kind, elements });
        }
    }
    for number in (0..12_000u32).filter(|number| number % 20 > 0) {
        let db = (number % 3 * 100) as u8;
        apply(&mut partition, &Effect::Remove { db, key: &number.to_le_bytes(), cause: Cause::Deleted });
    }
    let before = (partition.digest(), partition.memory_bytes(), heap::held_bytes());
    heap::purge();
    assert!(Usage::now().touched_bytes > 8 * heap::held_bytes());

    let (evacuation, mut next) = (Evacuation::begin(), Some(DefragCursor::default()));
    while let Some(at) = next {
        let (step, behind) = partition.defragment(at, STEP_BYTES, Selection::Sparse(|_| true));
        assert!(step.cost < 2 * STEP_BYTES, "{step:?}");
        next = behind;
    }
    drop(evacuation);
    heap::purge();
    assert!(Usage::now().touched_bytes < heap::held_bytes() * 21 / 20, "{:?}", Usage::now());
    assert_eq!((partition.digest(), partition.memory_bytes(), heap::held_bytes()), before);

    drop(partition);
    heap::purge();
    assert_eq!((heap::held_bytes(), Usage::now().touched_bytes), (0, 0));
}
