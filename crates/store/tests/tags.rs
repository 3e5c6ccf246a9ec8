//! Attributes and invalidations against a model that changes every key at once: on a primary that rolls back
//! and takes checkpoints, a replica that sweeps at another pace, a replay of the log, and fuzzy snapshots.
#![cfg(not(miri))]

use effect::{Attributes, Cause, Effect, Elements, INVALIDATED, Kind, RecordBuilder};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Cursor, Random, Wall};
use store::{DefragCursor, Encoding, PLACE_END, Partition, Reached, Undo};

const TAGS: [&[u8]; 4] = [b"a", b"b", b"", b"text/html"];
const KEYS: u64 = 40;
const NAMES: Encoding = Encoding {
    database: |_, _| {},
    attributes: |_, _, _| {},
    key: |key, _, _, _, out| {
        out.extend_from_slice(&[key, b" "].concat());
        None
    },
};

#[derive(Clone, Default)]
struct Key {
    tags: Vec<&'static [u8]>,
    expire_at: Option<Wall>,
    stale_ms: u64,
}

impl Key {
    fn is_fresh(&self, now: Wall) -> bool {
        self.expire_at.is_none_or(|at| at > now)
    }

    fn gone_at(&self) -> u64 {
        self.expire_at.map_or(u64::MAX, |at| at.0 + self.stale_ms)
    }
}

fn apply(partition: &mut Partition, effect: &Effect<'_>) {
    assert!(partition.apply(effect, effect.key().map_or(0, |key| partition.hash(key)), Wall(1)));
}

fn replay(partition: &mut Partition, effects: &[u8]) {
    effect::decode(effects).for_each(|effect| apply(partition, &effect.expect("just encoded")));
}

fn name(number: u64) -> Vec<u8> {
    format!("{number:b}").into_bytes()
}

struct Primary {
    store: Partition,
    model: BTreeMap<Vec<u8>, Key>,
    record: RecordBuilder,
    now: Wall,
}

impl Primary {
    fn new(seed: u64) -> Primary {
        Primary {
            store: Partition::new(seed),
            model: BTreeMap::new(),
            record: RecordBuilder::new(),
            now: Wall(1),
        }
    }

    fn emit(&mut self, effect: Effect<'_>) {
        apply(&mut self.store, &effect);
        self.record.push(&effect);
    }

    fn write(&mut self, key: &[u8], random: &mut Random) {
        let (db, bytes) = (0, &vec![b'7'; [1, 30, 200, 5_000][random.below(4) as usize]][..]);
        let (words, kind) = ([bytes], Kind::Set);
        let elements = Elements::words(&words);
        let expire_at = random.chance(0.4).then_some(Wall(self.now.0 + 1 + random.below(60)));
        let fresh = self.model.remove(key).filter(|it| it.is_fresh(self.now));
        let choice = random.below(if fresh.is_some() { 9 } else { 3 });
        let mut state = fresh.filter(|_| choice > 2).unwrap_or(Key { expire_at, ..Key::default() });
        match choice {
            0 => self.emit(Effect::SetString { db, key, value: bytes, expire_at }),
            1 => self.emit(Effect::SetCollection { db, key, kind, elements, expire_at }),
            2 => return self.emit(Effect::Remove { db, key, cause: Cause::Deleted }),
            3 | 4 => self.emit(Effect::Splice { db, key, offset: random.below(3), bytes }),
            5 | 6 => self.emit(Effect::PutElements { db, key, kind, elements }),
            _ => {
                state.expire_at = expire_at;
                self.emit(Effect::ExpireAt { db, key, at: expire_at });
            }
        }
        if random.chance(if choice < 2 { 0.8 } else { 0.2 }) {
            state.tags = TAGS.into_iter().filter(|_| random.chance(0.3)).collect();
            state.stale_ms = random.below(2) * 30;
            let (tags, content_type) = (Elements::words(&state.tags), TAGS[2 + random.below(2) as usize]);
            let attributes = Attributes {
                tags,
                content_type,
                stale_ms: state.stale_ms,
                has_default_ttl: state.stale_ms.is_multiple_of(2),
            };
            self.emit(Effect::SetAttributes { db, key, attributes });
        }
        self.model.insert(key.to_vec(), state);
    }

    fn command(&mut self, random: &mut Random) {
        let key = name(random.below(KEYS));
        if random.chance(0.85) {
            self.write(&key, random);
        } else if random.chance(0.5) {
            self.model.retain(|other, _| !other.starts_with(&key));
            self.emit(Effect::RemovePrefix { db: 0, prefix: &key });
        } else {
            let tag = TAGS[random.below(4) as usize];
            let stale_until = random.chance(0.6).then_some(Wall(self.now.0 + random.below(60)));
            for key in self.model.values_mut().filter(|key| key.tags.contains(&tag)) {
                key.stale_ms = key.gone_at().min(stale_until.map_or(0, |at| at.0));
                key.expire_at = Some(INVALIDATED);
            }
            self.emit(Effect::InvalidateTag { db: 0, tag, stale_until });
        }
    }

    /// Either has the partition to itself, or changes one key while other clients change the others.
    fn aborted_transaction(&mut self, random: &mut Random) {
        let (model, is_alone) = (self.model.clone(), random.chance(0.5));
        self.store.begin_undo(Undo::default());
        for _ in 0..=random.below(20) {
            if is_alone { self.command(random) } else { self.write(&name(KEYS - 1), random) }
        }
        let undo = self.store.end_undo();
        (self.model, self.record) = (model, RecordBuilder::new());
        for _ in 0..if is_alone { 0 } else { 8 } {
            self.write(&name(random.below(KEYS - 1)), random);
        }
        self.store.roll_back(undo, self.now);
    }

    fn expire(&mut self) {
        let mut due = Vec::new();
        self.store.expired(self.now, usize::MAX, &mut |_, key, hash| due.push((key.to_vec(), hash)));
        for (key, hash) in &due {
            let hidden = self.store.hidden(0, key, *hash, self.now).expect("it is due");
            if hidden.stale_until.is_none() {
                self.emit(Effect::Remove { db: 0, key, cause: hidden.cause });
            }
        }
    }

    fn fresh_keys(&self, wanted: impl Fn(&Key) -> bool) -> BTreeSet<Vec<u8>> {
        self.model
            .iter()
            .filter(|(_, it)| it.is_fresh(self.now) && wanted(it))
            .map(|it| it.0.clone())
            .collect()
    }

    fn check(&self, store: &Partition) {
        for key in (0..KEYS).map(name) {
            let (hash, state) =
                (store.hash(&key), self.model.get(&key).filter(|it| it.gone_at() > self.now.0));
            let (fresh, stale) =
                (store.get(0, &key, hash, self.now), store.peek_stale(0, &key, hash, self.now));
            assert_eq!(fresh.is_some(), state.is_some_and(|it| it.is_fresh(self.now)));
            assert_eq!(stale.is_some(), state.is_some_and(|it| !it.is_fresh(self.now)));
            if let Some((entry, state)) = fresh.or(stale).zip(state) {
                let found = store.attributes(0, entry).unwrap_or_default();
                assert_eq!(
                    (found.tags.elements(), found.stale_ms),
                    (Elements::words(&state.tags), state.stale_ms)
                );
            }
        }
        for tag in TAGS {
            let (mut keys, mut cursor) = (BTreeSet::new(), Some(0));
            while let Some(at) = cursor {
                let next =
                    store.scan_tag(0, tag, at, 2, self.now, &mut |key, _| assert!(keys.insert(key.to_vec())));
                cursor = Some(next).filter(|next| *next != 0);
            }
            assert_eq!(keys, self.fresh_keys(|it| it.tags.contains(&tag)));
        }
        assert_eq!(store.digest(), self.store.digest());
    }

    fn read_checkpoint(&mut self) -> BTreeSet<Vec<u8>> {
        let mut out = Vec::new();
        while self.store.read_checkpoint(1, 1_000, &mut out).expect("it was begun") != Reached::End {}
        out.split(|byte| *byte == b' ').filter(|key| !key.is_empty()).map(<[u8]>::to_vec).collect()
    }
}

#[test]
fn every_copy_agrees_with_the_model() {
    for seed in 0..24 {
        let (random, mut primary) = (&mut Random::seeded(seed), Primary::new(seed));
        let [mut replica, mut replayed, mut learner] = [seed, 77, 78].map(Partition::new);
        let (mut cursor, mut backed_up) = (Cursor::default(), None);
        for step in 0..600 {
            primary.now.0 += 1;
            match random.below(20) {
                0 | 1 => primary.aborted_transaction(random),
                2 | 3 => drop(primary.store.sweep(1 + seed as usize % 8, true, primary.now)),
                4 => drop((replica.sweep(5, true, primary.now), learner.sweep(2, true, primary.now))),
                5 => primary.expire(),
                6 => _ = primary.store.defragment(DefragCursor::default(), 1 << 20, store::Selection::All),
                _ => primary.command(random),
            }
            let record = primary.record.take();
            [&mut replica, &mut replayed, &mut learner].into_iter().for_each(|copy| replay(copy, &record));
            let mut piece = RecordBuilder::new();
            let next = primary.store.copy_piece(cursor, PLACE_END, 1_500, &mut piece);
            replay(&mut learner, piece.bytes());
            cursor = next.unwrap_or_default();
            if next.is_none() {
                [&primary.store, &replica, &replayed, &learner].into_iter().for_each(|it| primary.check(it));
                let range = |it: &Partition| it.hash_range(0, PLACE_END, usize::MAX, usize::MAX, 1);
                assert_eq!(range(&primary.store), range(&replica));
                learner.clear();
            }
            if step % 25 == 0 {
                if let Some(expected) = backed_up.replace(primary.fresh_keys(|_| true)) {
                    assert_eq!(primary.read_checkpoint(), expected, "seed {seed}");
                }
                primary.store.begin_checkpoint(1, NAMES, primary.now);
            }
        }
    }
}

#[test]
fn a_small_tag_is_swept_without_a_search_and_nothing_stays() {
    let mut primary = Primary::new(1);
    for key in (1..=5_000).map(name) {
        let (key, tags) = (&key[..], [&key[..], b"shared"]);
        primary.emit(Effect::SetString { db: 0, key, value: b"v", expire_at: None });
        let attributes = Attributes {
            tags: Elements::words(&tags),
            content_type: b"a/b",
            stale_ms: 0,
            has_default_ttl: false,
        };
        primary.emit(Effect::SetAttributes { db: 0, key, attributes });
    }
    primary.emit(Effect::InvalidateTag { db: 0, tag: b"101", stale_until: None });
    assert_eq!(primary.store.remaining_len(0, 128), 4_999);
    assert_eq!(primary.store.sweep(100, true, primary.now).work, 1);
    assert!(!primary.store.has_invalidations());
    primary.emit(Effect::RemovePrefix { db: 0, prefix: b"1" });
    while primary.store.has_invalidations() {
        assert!(primary.store.sweep(100, true, primary.now).work < 120);
        primary.expire();
    }
    assert_eq!(primary.store.memory_bytes(), 0);
}
