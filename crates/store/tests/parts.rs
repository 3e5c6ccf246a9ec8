//! Large values copied in parts while they change: the parts plus the writes in between give equal content.

use effect::{Cause, Delivery, Effect, Elements, Items, Kind, RecordBuilder, StreamChange, StreamId, decode};
use stdx::{Cursor, Random, Wall};
use store::{PLACE_END, Partition, ValueRef};

const NOW: Wall = Wall(1_000);
const KEYS: u64 = 12;
const KINDS: [Kind; 4] = [Kind::Hash, Kind::Set, Kind::SortedSet, Kind::List];

fn apply(partition: &mut Partition, effect: &Effect<'_>) {
    let hash = effect.key().map_or(0, |key| partition.hash(key));
    assert!(partition.apply(effect, hash, NOW));
    drop(partition.take_garbage());
}

fn replay(partition: &mut Partition, bytes: &[u8]) {
    decode(bytes).for_each(|effect| apply(partition, &effect.expect("it was just encoded")));
}

/// Changes a partition and notes how.
struct Primary {
    store: Partition,
    log: RecordBuilder,
    random: Random,
}

impl Primary {
    fn run(&mut self, effect: &Effect<'_>) {
        self.log.push(effect);
        apply(&mut self.store, effect);
    }

    fn kind(&self, key: &[u8]) -> Option<Kind> {
        match self.store.peek(0, key, self.store.hash(key), NOW)?.value() {
            ValueRef::Hash(_) => Some(Kind::Hash),
            ValueRef::Set(_) => Some(Kind::Set),
            ValueRef::SortedSet(_) => Some(Kind::SortedSet),
            ValueRef::List(_) => Some(Kind::List),
            _ => None,
        }
    }

    /// Puts elements in the place of others, at the ends as a rule.
    fn splice(&mut self, key: &[u8], elements: &[&[u8]]) {
        let (mut len, mut revision) = (0, 0);
        if let Some(entry) = self.store.peek(0, key, self.store.hash(key), NOW)
            && let ValueRef::List(list) = entry.value()
        {
            (len, revision) = (list.len() as u64, list.revision());
        }
        let random = &mut self.random;
        let index = [0, len, random.below(len + 1)][random.below(3) as usize];
        let removed = random.below(24).min(len - index);
        let elements = if random.chance(0.6) { elements } else { &[] };
        if removed == len && elements.is_empty() {
            return self.run(&Effect::Remove { db: 0, key, cause: Cause::Deleted });
        }
        let elements = Elements::words(elements);
        self.run(&Effect::SpliceList { db: 0, key, revision, index, removed, elements });
    }

    /// A change as a command would make it.
    fn step(&mut self) {
        let random = &mut self.random;
        let (db, number) = (0, random.below(KEYS));
        let key = format!("key:{number}").into_bytes();
        let key = key.as_slice();
        let names: Vec<String> = (0..1 + random.below(40)).map(|_| random.below(600).to_string()).collect();
        let (chance, kind) = (random.below(100), KINDS[random.below(4) as usize]);
        let value = vec![b'a' + random.below(26) as u8; random.below(40) as usize];
        let bytes = vec![b'a' + random.below(26) as u8; random.below(4_000) as usize];
        let offset = random.below(9_000);
        let at = offset.is_multiple_of(2).then_some(Wall(2_000 + offset));
        let scores: Vec<[u8; 8]> = names.iter().map(|_| (random.below(99) as f64).to_le_bytes()).collect();
        let present = self.kind(key);
        let names: Vec<&[u8]> = names.iter().map(String::as_bytes).collect();
        match (chance, present) {
            (5.., None) if number < 2 => self.run(&Effect::Splice { db, key, offset, bytes: &bytes }),
            (5.., Some(Kind::List)) => self.splice(key, &names),
            (0, _) => self.run(&Effect::Remove { db, key, cause: Cause::Deleted }),
            (1, _) => self.run(&Effect::SetString { db, key, value: &bytes, expire_at: at }),
            (2..5, _) => self.run(&Effect::ExpireAt { db, key, at }),
            (5..20, None) => self.run(&Effect::Splice { db, key, offset, bytes: &bytes }),
            (5..20, Some(Kind::Hash)) => {
                self.run(&Effect::ExpireFields { db, key, at, fields: Elements::words(&names) });
            }
            (20..40, Some(kind)) => {
                self.run(&Effect::DropElements { db, key, kind, elements: Elements::words(&names) });
            }
            (_, present) => {
                let kind = present.unwrap_or(kind);
                let elements: Vec<&[u8]> = match kind {
                    Kind::Hash => names.iter().flat_map(|name| [*name, &value]).collect(),
                    Kind::SortedSet => {
                        names.iter().zip(&scores).flat_map(|(name, score)| [&score[..], name]).collect()
                    }
                    _ => names,
                };
                if present.is_none() {
                    self.run(&Effect::Remove { db, key, cause: Cause::Deleted });
                }
                if kind == Kind::List {
                    return self.splice(key, &elements);
                }
                self.run(&Effect::PutElements { db, key, kind, elements: Elements::words(&elements) });
            }
        }
    }
}

#[test]
#[cfg_attr(miri, ignore)]
fn parts_and_what_is_written_between_them_make_the_same() {
    let mut parts = [0; 5];
    for seed in 0..60 {
        let (store, log, random) = (Partition::new(7), RecordBuilder::new(), Random::seeded(seed));
        let mut primary = Primary { store, log, random };
        (0..400).for_each(|_| primary.step());
        primary.log.clear();
        let (mut learner, mut next, mut pieces) = (Partition::new(8), Some(Cursor::default()), 0);
        let bytes_max = [60, 300, 2_000][seed as usize % 3];
        while let Some(cursor) = next {
            let mut piece = RecordBuilder::new();
            next = primary.store.copy_piece(cursor, PLACE_END, bytes_max, &mut piece);
            for effect in decode(piece.bytes()) {
                match effect.expect("it was just encoded") {
                    Effect::Splice { .. } => parts[0] += 1,
                    Effect::SpliceList { .. } => parts[Kind::List as usize] += 1,
                    Effect::PutElements { kind, .. } => parts[kind as usize] += 1,
                    _ => {}
                }
            }
            replay(&mut learner, piece.bytes());
            let steps = primary.random.below(6);
            (0..steps).for_each(|_| primary.step());
            replay(&mut learner, &primary.log.take());
            pieces += 1;
        }
        assert!(pieces > 1, "{pieces} pieces");
        assert_eq!(learner.digest(), primary.store.digest(), "seed {seed}");
    }
    assert!(parts.iter().all(|count| *count > 20), "strings, hashes, lists, sets, sorted sets: {parts:?}");
}

/// Pieces stay small however large a value is, which bounds how long clients wait.
#[test]
#[cfg_attr(miri, ignore)]
fn pieces_are_small() {
    let mut partition = Partition::new(3);
    let members: Vec<String> = (0..200_000).map(|number| format!("member:{number}")).collect();
    for some in members.chunks(1_000) {
        let some: Vec<&[u8]> = some.iter().map(String::as_bytes).collect();
        let elements = Elements::words(&some);
        apply(&mut partition, &Effect::PutElements { db: 3, key: b"set", kind: Kind::Set, elements });
    }
    // Entries that were never acknowledged, and have long been trimmed.
    let pending: Vec<_> =
        (1..50_000).map(|ms| Delivery { id: StreamId { ms, seq: 0 }, at: NOW, count: 1 }).collect();
    let (group, last) = (&b"group"[..], StreamId { ms: 60_000, seq: 0 });
    for change in [
        StreamChange::Append { id: last, fields: Elements::words(&[b"field", b"value"]) },
        StreamChange::PutGroup { group, last, read: None },
        StreamChange::PutPending { group, consumer: b"consumer", deliveries: Items::new(&pending) },
    ] {
        apply(&mut partition, &Effect::ChangeStream { db: 1, key: b"stream", change });
    }
    assert_eq!(partition.len(1), 1);
    let value = vec![b'x'; 3_000_000];
    apply(&mut partition, &Effect::SetString { db: 0, key: b"string", value: &value, expire_at: None });
    let (mut learner, mut next) = (Partition::new(8), Some(Cursor::default()));
    while let Some(cursor) = next {
        let mut piece = RecordBuilder::new();
        next = partition.copy_piece(cursor, PLACE_END, 10_000, &mut piece);
        assert!(piece.bytes().len() < 25_000, "{} bytes", piece.bytes().len());
        replay(&mut learner, piece.bytes());
    }
    assert_eq!(learner.digest(), partition.digest());
}
