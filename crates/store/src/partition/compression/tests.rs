//! A partition that compresses, against one that does not.

use crate::compression::{Compressor, Sample, Samples, Trainer};
use crate::partition::random_effects::{KINDS, NOW, effect_on};
use crate::{DefragCursor, PLACE_END, Partition, Selection, ValueRef};
use effect::{Effect, RecordBuilder};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::{Cursor, Random, Wall};

struct Compressing {
    partition: Partition,
    compressor: Arc<Compressor>,
    trainers: [Trainer; 2],
}

struct Values<'a>(&'a mut Partition, u8);

impl Samples for Values<'_> {
    fn draw(&mut self, visit: &mut dyn FnMut(Sample) -> ControlFlow<()>) -> f64 {
        let (mut samples, mut next) = (Vec::new(), Some(0));
        while let Some(from) = next {
            next = self.0.sample_values(self.1, from, usize::MAX, &mut samples).next;
        }
        let len = samples.len() as f64;
        samples.into_iter().position(|it| visit(it).is_break()).map_or(1.0, |last| len / (last + 1) as f64)
    }
}

impl Compressing {
    fn new(bytes_min: usize) -> Compressing {
        let (mut partition, compressor) = (Partition::new(7), Arc::<Compressor>::default());
        for store in [compressor.of(0), compressor.of(1)] {
            store.is_on.store(true, Relaxed);
            store.value_bytes_min.store(bytes_min, Relaxed);
        }
        partition.set_compressor(Some(&compressor));
        Compressing { partition, compressor, trainers: Default::default() }
    }

    /// Trains all families, makes a pass, and returns the ratio.
    fn settle(&mut self, db: u8) -> f64 {
        let (trainer, values) = (&mut self.trainers[usize::from(db)], &mut Values(&mut self.partition, db));
        assert!(
            (0..64).any(|_| !trainer.survey(&self.compressor, db, 0.0, values).has_trained),
            "it never rests"
        );
        let mut next = Some(0);
        while let Some(from) = next {
            next = self.partition.recompress(db, from, 10_000).next;
        }
        let totals = self.partition.compressed_totals(db);
        totals.plain_bytes as f64 / totals.stored_bytes as f64
    }

    fn fill(&mut self, db: u8, numbers: Range<u64>, kind: u64) {
        numbers.for_each(|number| self.set(db, number, &text(kind, number)));
    }

    fn set(&mut self, db: u8, number: u64, value: &[u8]) {
        let key = &number.to_le_bytes();
        self.partition.apply(
            &Effect::SetString { db, key, value, expire_at: None },
            self.partition.hash(key),
            NOW,
        );
    }

    fn entry(&self, number: u64) -> crate::EntryRef<'_> {
        let key = &number.to_le_bytes();
        self.partition.get(0, key, self.partition.hash(key), NOW).unwrap()
    }
}

/// Eight of the 100 phrases of this kind, each of 40 random letters. Only a dictionary shortens it much.
fn text(kind: u64, number: u64) -> Vec<u8> {
    let mut choice = Random::seeded(number);
    let phrases = (0..8).flat_map(|_| {
        let mut letters = Random::seeded(kind << 32 | choice.below(100));
        (0..40).map(move |_| b'a' + letters.below(26) as u8)
    });
    [b'<', b'x', b'a' + kind as u8, b'>'].into_iter().chain(phrases).collect()
}

fn apply(partition: &mut Partition, effects: &[u8]) {
    for effect in effect::decode(effects).flatten() {
        partition.apply(&effect, effect.key().map_or(0, |key| partition.hash(key)), NOW);
    }
}

/// What clients can tell of each key beside its content.
fn forms(partition: &Partition) -> Vec<String> {
    let mut lines = Vec::new();
    for db in 0..2 {
        partition.database(db).inspect(|database| database.check());
        partition.visit_all(db, Wall(0), &mut |key, entry| {
            lines.push(format!(
                "{} {} {} {:?}",
                key.escape_ascii(),
                entry.type_name(),
                entry.value().encoding(),
                entry.string_len()
            ));
        });
    }
    lines.sort();
    lines
}

#[test]
fn changes_rollbacks_and_copies_are_those_of_plain_values() {
    let mut seen_forms = std::collections::BTreeSet::new();
    for seed in 0..6 {
        let random = &mut Random::seeded(seed);
        let (mut ours, mut plain) = (Compressing::new(0), Partition::new(7));
        for round in 0..400 {
            let (db, is_undone) = (random.below(2) as u8, random.chance(0.3));
            ours.compressor.of(db).hot_bytes_max.store(random.below(3) * 20_000, Relaxed);
            ours.partition.begin_new_undo();
            let number = [0, 2, 3, 9][round % 4] + KINDS * random.below(if seed < 3 { 2 } else { 20 });
            for _ in 0..random.below(12) {
                let effect = effect_on(&ours.partition, number, random);
                apply(&mut ours.partition, &effect);
                apply(&mut plain, if is_undone { &[] } else { &effect });
            }
            let undo = ours.partition.end_undo();

            ours.partition.review_hot_values(db, Wall(NOW.0 + random.below(15_000)), usize::MAX);
            if random.chance(0.05) {
                ours.compressor.of(db).is_on.store(random.chance(0.8), Relaxed);
                ours.settle(db);
                ours.partition.defragment(DefragCursor::default(), usize::MAX, Selection::All);
            }
            if is_undone {
                ours.partition.roll_back(undo, NOW);
            } else {
                ours.partition.discard_undo(undo);
            }
            assert_eq!(
                (ours.partition.digest(), forms(&ours.partition)),
                (plain.digest(), forms(&plain)),
                "seed {seed}"
            );
            ours.partition.visit_all(db, Wall(0), &mut |_, it| {
                seen_forms.extend(it.record().frame().map(|it| it.form() as u8));
            });
        }

        let (mut learner, mut next) = (Compressing::new(0), Some(Cursor::default()));
        while let Some(cursor) = next {
            let mut piece = RecordBuilder::new();
            next = ours.partition.copy_piece(cursor, PLACE_END, 300, &mut piece);
            apply(&mut learner.partition, piece.bytes());
        }
        assert_eq!(learner.partition.digest(), plain.digest(), "seed {seed}");
    }
    assert_eq!(seen_forms.len(), 6, "every form was compressed");
}

#[test]
fn dictionaries_follow_the_data_and_go_with_it() {
    let mut ours = Compressing::new(48);
    ours.fill(0, 0..4_000, 0);
    let own = ours.settle(0);
    assert!(own > 6.0, "{own}");
    ours.fill(0, 4_000..8_000, 1);
    assert!(ours.settle(0) > 0.9 * own);
    ours.fill(0, 0..8_000, 2);
    assert!(ours.settle(0) > 0.9 * own);
    assert_eq!(ours.compressor.dictionaries(), 1);

    ours.fill(1, 0..10, 2);
    assert!(ours.settle(1) < 2.0, "another store has no use of it");
    ours.partition.apply(&Effect::Flush { db: 0 }, 0, NOW);
    drop(ours.partition.take_garbage());
    assert_eq!((ours.compressor.dictionaries(), ours.compressor.dictionary_bytes()), (0, 0));
}

#[test]
fn only_values_in_frequent_use_are_plain_and_only_within_their_budget() {
    let mut ours = Compressing::new(48);
    ours.compressor.of(0).hot_bytes_max.store(1_000, Relaxed);
    ours.fill(0, 0..100, 0);
    let read = |ours: &Compressing, number| {
        assert!(matches!(ours.entry(number).value(), ValueRef::String(it) if *it.bytes() == text(0, number)));
    };
    let plain_after = |ours: &mut Compressing, seconds: u64| {
        (0..4)
            .for_each(|_| _ = ours.partition.review_hot_values(0, Wall(NOW.0 + seconds * 1_000), usize::MAX));
        (0..100).filter(|number| ours.entry(*number).plain().is_some()).collect::<Vec<_>>()
    };
    (0..100).chain([7; 4]).for_each(|number| read(&ours, number));
    (0..9).for_each(|_| {
        assert_eq!((ours.entry(8).string_len(), ours.entry(8).type_name()), (Some(324), "string"));
    });
    (0..4).for_each(|_| ours.fill(0, 9..10, 0));
    assert_eq!(plain_after(&mut ours, 0), [7, 9]);
    (0..400).for_each(|nth| read(&ours, nth / 4));
    assert!((2..=3).contains(&plain_after(&mut ours, 0).len()));
    assert_eq!((plain_after(&mut ours, 11), ours.compressor.hot_bytes()), (vec![], 0));
}

#[test]
fn random_values_stay_as_they_are_and_hide_no_others() {
    let (mut ours, mut value) = (Compressing::new(48), [0; 300]);
    for number in 0..1_000 {
        Random::seeded(number).fill(&mut value);
        ours.set(0, number, &value);
    }
    ours.settle(0);
    assert_eq!((ours.partition.compressed_totals(0).keys, ours.compressor.dictionaries()), (0, 0));
    ours.fill(0, 1_000..1_100, 0);
    assert!((84..100).contains(&ours.partition.compressed_totals(0).keys), "it has backed off for a few");
    ours.settle(0);
    assert_eq!(ours.partition.compressed_totals(0).keys, 100);
}
