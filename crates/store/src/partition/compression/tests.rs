//! A partition that compresses, against one that does not.

use crate::compression::frame::Form;
use crate::compression::{Codec, Compressor, Reuse, Sample, Samples, Trainer, Writes, codec_bytes};
use crate::partition::random_effects::{KINDS, NOW, effect_on};
use crate::{Coldness, DefragCursor, PLACE_END, Partition, Selection, ValueRef};
use effect::{Effect, RecordBuilder};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::{Cursor, PartitionId, Random, Wall};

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
            store.set_writes(Writes::Compressed);
            store.value_bytes_min.store(bytes_min, Relaxed);
        }
        partition.set_compressor(Some(&compressor), PartitionId(0));
        Compressing { partition, compressor, trainers: Default::default() }
    }

    /// Trains all families, makes a pass, and returns the ratio.
    fn settle(&mut self, db: u8) -> f64 {
        let (trainer, values) = (&mut self.trainers[usize::from(db)], &mut Values(&mut self.partition, db));
        assert!(
            (0..64).any(|_| !trainer.survey(&self.compressor, db, 0.0, values).has_trained),
            "it never rests"
        );
        pass(|from| self.partition.update_compressed(db, from, 10_000).next);
        if self.compressor.of(db).is_on() {
            let all = &mut Coldness::default();
            all.is_indifferent = true;
            pass(|from| self.partition.compress_cold(db, from, 10_000, all, NOW).next);
        }
        self.do_pending();
        self.partition.tidy_compression(db);
        let totals = self.partition.compressed_totals(db);
        totals.plain_bytes as f64 / totals.stored_bytes as f64
    }

    /// As a node does between turns.
    fn do_pending(&mut self) {
        let pending = self.compressor.pending();
        pending.take_hot().into_iter().for_each(|(id, reuse)| self.partition.make_plain(id, reuse));
        while let Some(id) = pending.take_long() {
            if let Some(mut value) = self.partition.copy_long(id) {
                value.compress();
                self.partition.replace_long(&value);
            }
        }
    }

    fn plain_among(&self, numbers: Range<u64>) -> Vec<u64> {
        numbers.filter(|number| self.entry(*number).record().frame().is_none()).collect()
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
        self.partition.peek(0, key, self.partition.hash(key), NOW).unwrap()
    }
}

fn pass(mut step: impl FnMut(u64) -> Option<u64>) {
    let mut next = Some(0);
    while let Some(from) = next {
        next = step(from);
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
                "{} {} {} {:?} {:?}",
                key.escape_ascii(),
                entry.type_name(),
                entry.encoding(),
                entry.string_len(),
                entry.hash_len()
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
            ours.compressor.of(db).set_hot_bytes_max(Reuse::Whole, random.below(3) * 20_000);
            ours.partition.begin_new_undo();
            let number = [0, 2, 3, 9][round % 4] + KINDS * random.below(if seed < 3 { 2 } else { 20 });
            for _ in 0..random.below(12) {
                let effect = effect_on(&ours.partition, number, random);
                apply(&mut ours.partition, &effect);
                apply(&mut plain, if is_undone { &[] } else { &effect });
            }
            let undo = ours.partition.end_undo();

            ours.do_pending();
            ours.partition.review_hot_values(db, Wall(NOW.0 + random.below(15_000)), usize::MAX);
            if random.chance(0.05) {
                let modes =
                    [Writes::Ignored, Writes::Plain, Writes::Queued, Writes::Compressed, Writes::Compressed];
                ours.compressor.of(db).set_writes(modes[random.below(5) as usize]);
                ours.compressor.of(db).set_codec(if random.chance(0.5) { Codec::Lz4 } else { Codec::Zstd });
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
    assert_eq!(seen_forms.len(), Form::ALL.len(), "every form was compressed");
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
fn a_store_that_evicts_quickly_seldom_tries_the_same_data_again() {
    let trials_in_a_row = |codec| {
        let mut ours = Compressing::new(48);
        ours.compressor.of(0).set_codec(codec);
        ours.fill(0, 0..4_000, 0);
        ours.settle(0);
        let (trainer, values) = (&mut ours.trainers[0], &mut Values(&mut ours.partition, 0));
        (0..15).filter(|_| trainer.survey(&ours.compressor, 0, 8.0, values).has_trained).count()
    };
    assert_eq!(trials_in_a_row(Codec::Zstd), 15);
    assert_eq!(trials_in_a_row(Codec::Lz4), 3);
}

#[test]
fn dictionaries_follow_a_swap_once_however_many_partitions_make_it() {
    let mut ours = Compressing::new(48);
    let mut second = Partition::new(7);
    second.set_compressor(Some(&ours.compressor), PartitionId(1));
    ours.fill(0, 0..3_000, 0);
    ours.settle(0);
    let sizes = |ours: &Compressing| [0, 1].map(|db| ours.compressor.of(db).dictionary_bytes());
    let [bytes, none] = sizes(&ours);
    assert!(bytes > 0 && none == 0);
    second.swap(0, 1);
    ours.partition.swap(0, 1);
    assert_eq!((sizes(&ours), ours.compressor.take_swaps()), ([0, bytes], vec![(0, 1)]));
    ours.partition.swap(0, 1);
    second.swap(0, 1);
    assert_eq!(sizes(&ours), [bytes, 0]);
}

#[test]
fn a_change_of_codec_makes_no_value_larger() {
    let mut ours = Compressing::new(48);
    ours.compressor.of(0).set_codec(Codec::Lz4);
    ours.fill(0, 0..4_000, 0);
    let for_speed = ours.settle(0);
    ours.compressor.of(0).set_codec(Codec::Zstd);
    let for_size = ours.settle(0);
    assert!(for_speed > 2.5 && for_size > for_speed, "{for_speed}, {for_size}");
    ours.compressor.of(0).set_codec(Codec::Lz4);
    assert_eq!(ours.settle(0), for_size);
}

#[test]
fn only_values_in_frequent_use_are_plain_and_only_within_their_budget() {
    let mut ours = Compressing::new(48);
    ours.compressor.of(0).set_hot_bytes_max(Reuse::Whole, 1_000);
    ours.fill(0, 0..100, 0);
    let read = |ours: &Compressing, number| {
        assert!(matches!(ours.entry(number).value(), ValueRef::String(it) if *it.bytes() == text(0, number)));
    };
    let plain_after = |ours: &mut Compressing, seconds: u64| {
        ours.do_pending();
        (0..4)
            .for_each(|_| _ = ours.partition.review_hot_values(0, Wall(NOW.0 + seconds * 1_000), usize::MAX));
        ours.plain_among(0..100)
    };
    (0..100).chain([7; 4]).for_each(|number| read(&ours, number));
    (0..9).for_each(|_| {
        assert_eq!((ours.entry(8).string_len(), ours.entry(8).type_name()), (Some(324), "string"));
    });
    (0..4).for_each(|_| ours.fill(0, 9..10, 0));
    assert_eq!(plain_after(&mut ours, 0), [7, 9]);
    (0..400).for_each(|nth| read(&ours, nth / 4));
    assert_eq!(plain_after(&mut ours, 0).len(), 3);
    assert_eq!((plain_after(&mut ours, 11), ours.compressor.hot_bytes()), (vec![], 0));
}

#[test]
fn no_value_becomes_plain_while_the_node_is_above_its_limit() {
    struct Full(bool);
    impl crate::Room for Full {
        fn allows(&self, _: u64, _: u64) -> bool {
            true
        }

        fn is_exceeded(&self) -> bool {
            self.0
        }
    }
    for (is_exceeded, plain) in [(false, vec![7, 9]), (true, vec![])] {
        let mut ours = Compressing::new(48);
        ours.compressor.of(0).set_hot_bytes_max(Reuse::Whole, 1_000);
        ours.fill(0, 0..100, 0);
        ours.partition.room = Some(Arc::new(Full(is_exceeded)));
        for _ in 0..8 {
            assert!(matches!(ours.entry(7).value(), ValueRef::String(it) if *it.bytes() == text(0, 7)));
            ours.fill(0, 9..10, 0);
        }
        ours.do_pending();
        assert_eq!(ours.plain_among(0..100), plain);
    }
}

#[test]
fn values_are_written_plain_and_the_coldest_are_compressed_first() {
    let mut ours = Compressing::new(48);
    ours.compressor.of(0).set_writes(Writes::Plain);
    let (before, later) = (codec_bytes(), Wall(NOW.0 + 60_000));
    ours.fill(0, 0..4_000, 0);
    assert_eq!(codec_bytes(), before, "data that fits is not touched");
    for key in (0..1_000u64).map(u64::to_le_bytes) {
        ours.partition.get(0, &key, ours.partition.hash(&key), later).unwrap();
    }
    // Without a dictionary, these would not be worth it.
    ours.trainers[0].survey(&ours.compressor, 0, 0.0, &mut Values(&mut ours.partition, 0));
    let coldness = &mut Coldness::default();
    pass(|from| ours.partition.compress_cold(0, from, 10_000, coldness, later).next);
    assert_eq!(ours.plain_among(0..1_000).len(), 1_000);
    assert!(ours.plain_among(1_000..4_000).len() < 500);

    ours.settle(0);
    ours.compressor.of(0).set_writes(Writes::Queued);
    ours.fill(0, 4_000..5_000, 0);
    assert!(ours.plain_among(0..5_000).is_empty());
    for key in &(4_000..5_000u64).map(u64::to_le_bytes).collect::<Vec<_>>() {
        let splice = Effect::Splice { db: 0, key, offset: 0, bytes: b"x" };
        ours.partition.apply(&splice, ours.partition.hash(key), NOW);
    }
    let plain = ours.plain_among(0..5_000);
    assert!((10..40).contains(&plain.len()) && plain[0] == 5_000 - plain.len() as u64, "{plain:?}");
}

#[test]
fn a_long_value_is_compressed_outside_the_lock_unless_it_changes_meanwhile() {
    let mut ours = Compressing::new(48);
    let page = |kind| (0..900).flat_map(|number| text(kind, number)).collect::<Vec<u8>>();
    let before = codec_bytes();
    ours.set(0, 1, &page(0));
    assert_eq!((codec_bytes(), ours.plain_among(1..2)), (before, vec![1]));

    let mut copy = ours.partition.copy_long(ours.compressor.pending().take_long().unwrap()).unwrap();
    copy.compress();
    ours.set(0, 1, &page(1));
    ours.partition.replace_long(&copy);
    assert_eq!(ours.plain_among(1..2), [1]);
    ours.do_pending();
    assert!(ours.plain_among(1..2).is_empty());
    assert_eq!(*ours.entry(1).whole_string().unwrap().bytes(), page(1));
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
