//! Checkpoints under random changes, against the content when they began.

use super::*;
use crate::{Undo, ValueRef};
use effect::{Cause, Effect};
use stdx::Random;

const NOW: Wall = Wall(1_000);
/// A line for each database and each key.
const LINES: Encoding = Encoding {
    attributes: |_, _, _| {},
    database: |db, out| out.extend_from_slice(format!("{db}\n").as_bytes()),
    key: |key, entry, position, bytes_max, out| {
        let ValueRef::String(value) = entry.value() else { panic!("only strings are set") };
        let line = [key, b"=", &value.bytes(), b"\n"].concat();
        let end = line.len().min(bytes_max.saturating_add(position as usize));
        out.extend_from_slice(&line[position as usize..end]);
        (end < line.len()).then_some(end as u64)
    },
};

fn keys_in(lines: &[u8]) -> Vec<String> {
    let (mut db, mut keys) = ("", Vec::new());
    for line in std::str::from_utf8(lines).expect("text").lines() {
        if line.contains('=') { keys.push(format!("{db} {line}")) } else { db = line }
    }
    keys.sort();
    keys
}

fn content(partition: &Partition) -> Vec<String> {
    let mut lines = Vec::new();
    for db in 0..=u8::MAX {
        (LINES.database)(db, &mut lines);
        partition
            .visit_all(db, NOW, &mut |key, entry| _ = (LINES.key)(key, entry, 0, usize::MAX, &mut lines));
    }
    keys_in(&lines)
}

fn change(partition: &mut Partition, random: &mut Random, keys: u64) {
    let (db, name) = (random.below(2) as u8 * 15, random.below(keys).to_string());
    let (key, at) = (name.as_bytes(), partition.hash(name.as_bytes()));
    let value = &vec![b'a' + random.below(26) as u8; if random.chance(0.01) { 9_000 } else { 9 }];
    let effect = match random.below(400) {
        0 => Effect::Flush { db },
        1..80 => Effect::Remove { db, key, cause: Cause::Deleted },
        80..120 => Effect::Splice { db, key, offset: 0, bytes: b"spliced" },
        120..140 => Effect::ExpireAt { db, key, at: Some(NOW) },
        140..200 => {
            if let Some(moved) = partition.take_large(db, key, at.into(), NOW) {
                partition.put_large(db, b"0", partition.hash(b"0").into(), moved, NOW);
            }
            return;
        }
        _ => Effect::SetString { db, key, value, expire_at: None },
    };
    partition.apply(&effect, at, NOW);
}

#[test]
fn every_key_comes_once_as_it_was() {
    for seed in 0..if cfg!(miri) { 1 } else { 300 } {
        let (mut random, mut partition) = (Random::seeded(seed), Partition::new(seed));
        let keys = 5 + seed;
        // Two overlap, and the second is read first.
        let expected = [0, 1].map(|id| {
            (0..keys * 2).for_each(|_| change(&mut partition, &mut random, keys));
            partition.begin_checkpoint(id, LINES, NOW);
            (id, content(&partition))
        });
        for (id, expected) in expected.into_iter().rev() {
            let (mut out, mut reached) = (Vec::new(), Reached::NextKey);
            while reached != Reached::End {
                (0..random.below(9)).for_each(|_| change(&mut partition, &mut random, keys * 2));
                partition.begin_undo(Undo::default());
                change(&mut partition, &mut random, keys);
                let undo = partition.end_undo();
                if reached == Reached::NextKey && random.chance(0.3) {
                    partition.take_checkpoint_copies(id, &mut out).expect("it is open");
                }
                let bytes_max = 1 + random.below(200) as usize;
                reached = partition.read_checkpoint(id, bytes_max, &mut out).expect("it is open");
                partition.roll_back(undo, NOW);
            }
            assert!(keys_in(&out) == expected, "seed {seed}");
        }
        assert!(!partition.has_checkpoints());
    }
}

#[test]
#[cfg_attr(miri, ignore)]
fn dropping_much_unread_data_breaks_a_checkpoint() {
    let (mut partition, value) = (Partition::new(1), &vec![b'x'; FLUSHED_BYTES_MAX]);
    partition.apply(
        &Effect::SetString { db: 0, key: b"k", value, expire_at: None },
        partition.hash(b"k"),
        NOW,
    );
    partition.begin_checkpoint(1, LINES, NOW);
    partition.clear();
    assert_eq!(partition.read_checkpoint(1, 100, &mut Vec::new()), None);
}
