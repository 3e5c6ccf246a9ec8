//! Random effects of every kind, over a few keys whose values grow from packed to large.

use crate::bloom::BloomConfig;
use crate::cuckoo::{CuckooConfig, CuckooFilter};
use crate::json::new_whole;
use crate::json::tests::{random_container, random_splice};
use crate::{Filter, Partition, ValueRef};
use effect::{
    Cause, Delivery, Effect, Elements, Hashes, Idempotence, Items, Kind, RecordBuilder, Release,
    StreamChange, StreamId,
};
use stdx::{Random, Wall};

/// Kinds of values. The key with this number, modulo these, is mostly of that kind.
pub(super) const KINDS: u64 = 10;
/// When effects are applied; half of all expiry times are earlier.
pub(super) const NOW: Wall = Wall(1_000_000);

/// Makes effects for one key.
struct Maker<'a> {
    random: &'a mut Random,
    db: u8,
    key: &'a [u8],
    value: Option<ValueRef<'a>>,
    out: RecordBuilder,
}

/// An encoded effect on the key with this number, which mostly fits what `partition` holds there.
pub(super) fn effect_on(partition: &Partition, number: u64, random: &mut Random) -> Vec<u8> {
    // A long key makes a large record of any value.
    let key = format!("key:{number:0width$}", width = if number % 7 == 6 { 300 } else { 1 });
    let (db, key) = ((number % 2) as u8, key.as_bytes());
    let value = partition.peek(db, key, partition.hash(key), Wall(0)).map(|entry| entry.value());
    let kind = if random.chance(0.02) { random.below(KINDS) } else { number % KINDS };
    let mut maker = Maker { random, db, key, value, out: RecordBuilder::new() };
    match (maker.random.below(40), kind) {
        (0, _) => maker.out.push(&Effect::Remove { db, key, cause: Cause::Deleted }),
        (1 | 2, _) => {
            let at = maker.deadline();
            maker.out.push(&Effect::ExpireAt { db, key, at });
        }
        (_, 0) => maker.string(),
        (_, 1) => maker.members(Kind::Set, false),
        (_, 2 | 3) => maker.members(Kind::Hash, kind == 3),
        (_, 4) => maker.members(Kind::SortedSet, false),
        (_, 5) => maker.list(),
        (_, 6) => maker.stream(),
        (_, 9) => maker.json(),
        _ => maker.filter(kind == 7),
    }
    maker.out.take()
}

impl Maker<'_> {
    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.random.below(among.len() as u64) as usize]
    }

    fn deadline(&mut self) -> Option<Wall> {
        self.random.chance(0.6).then(|| Wall(NOW.0 - 50 + self.random.below(100)))
    }

    /// An integer or a few bytes, and seldom too many to be packed.
    fn bytes(&mut self, long_share: f64) -> Vec<u8> {
        let width = if self.random.chance(long_share) {
            self.pick(&[70, 900, 5_000])
        } else {
            self.pick(&[1, 1, 20])
        };
        format!("{:0width$}", self.random.below(300)).into_bytes()
    }

    fn string(&mut self) {
        let (db, key, bytes) = (self.db, self.key, &self.bytes(0.4));
        let effect = match self.random.below(3) {
            0 => Effect::SetString { db, key, value: bytes, expire_at: self.deadline() },
            _ => Effect::Splice { db, key, offset: self.pick(&[0, 1, 20, 4_990, 5_000, 12_000]), bytes },
        };
        self.out.push(&effect);
    }

    fn members(&mut self, kind: Kind, has_deadlines: bool) {
        let (db, key, choice, count) =
            (self.db, self.key, self.random.below(20), self.pick(&[1, 1, 2, 5, 5, 60]));
        let mut names: Vec<Vec<u8>> = (0..count).map(|_| self.bytes(0.005)).collect();
        // A set that is made has each member once; otherwise one may come twice.
        if choice == 0 || kind == Kind::Set {
            names.sort();
            names.dedup();
        }
        let mut words = Vec::new();
        for name in &names {
            match kind {
                Kind::Hash => words.extend([name.clone(), self.bytes(0.03)]),
                Kind::SortedSet => {
                    words.extend([(self.random.below(9) as f64).to_le_bytes().to_vec(), name.clone()]);
                }
                _ => words.push(name.clone()),
            }
        }
        let (names, words) = (borrowed(&names), borrowed(&words));
        let (names, elements) = (Elements::words(&names), Elements::words(&words));
        let effect = match choice {
            0 => Effect::SetCollection { db, key, kind, elements, expire_at: self.deadline() },
            1..6 => Effect::DropElements { db, key, kind, elements: names },
            6..10 if has_deadlines => Effect::ExpireFields { db, key, at: self.deadline(), fields: names },
            _ => Effect::PutElements { db, key, kind, elements },
        };
        self.out.push(&effect);
    }

    fn list(&mut self) {
        let (revision, len) = match self.value {
            Some(ValueRef::List(list)) => (list.revision(), list.len() as u64),
            _ => (0, 0),
        };
        let words: Vec<Vec<u8>> = (0..self.pick(&[0, 0, 1, 1, 3, 150])).map(|_| self.bytes(0.03)).collect();
        let words = borrowed(&words);
        let within = self.random.below(len + 1);
        let index = self.pick(&[0, len, len.saturating_sub(1), within]);
        let removed = self.pick(&[0, 0, 0, 1, 1, 4, within]);
        let revision = revision + u64::from(self.random.chance(0.03));
        let (db, key, elements) = (self.db, self.key, Elements::words(&words));
        self.out.push(&Effect::SpliceList { db, key, revision, index, removed, elements });
    }

    fn stream(&mut self) {
        let (first, last) = match self.value {
            Some(ValueRef::Stream(stream)) => {
                (stream.oldest_id().unwrap_or_default().ms, stream.last_id().ms)
            }
            _ => (0, 0),
        };
        let any = |random: &mut Random| StreamId {
            ms: first + random.below(last.saturating_sub(first) + 2),
            seq: 0,
        };
        let ids = [any(self.random), any(self.random), any(self.random)];
        let (at, count, active) = (Wall(self.random.below(99)), self.random.below(9), self.deadline());
        let deliveries = ids.map(|id| Delivery { id, at, count });
        let (group, consumer) = (&[self.pick(b"ggh")][..], &[self.pick(b"abc")][..]);
        let words = [vec![self.pick(b"fffg")], self.bytes(0.3)];
        let words = borrowed(&words);
        let releases = ids.map(|id| Release { id, rank: at.0, count });
        let change = match self.random.below(50) {
            0 => StreamChange::Trim { through: ids[0] },
            1 => StreamChange::SetId { last: ids[0], added: count, deleted: ids[1] },
            2 => StreamChange::RemoveGroup { group },
            3 => StreamChange::RemoveConsumer { group, consumer },
            4..7 => StreamChange::Delete { ids: Items::new(&ids) },
            7..11 => StreamChange::PutGroup { group, last: ids[0], read: active.map(|at| at.0) },
            11..13 => StreamChange::PutConsumer { group, consumer, seen: at, active },
            13..18 => StreamChange::PutPending { group, consumer, deliveries: Items::new(&deliveries) },
            18..20 => StreamChange::RemovePending { group, ids: Items::new(&ids) },
            20..23 => StreamChange::PutReleased { group, releases: Items::new(&releases) },
            23 => StreamChange::SetIdempotence(Idempotence { added: count % 2, ..Idempotence::INITIAL }),
            24..27 => StreamChange::PutIid { producer: group, iid: consumer, id: ids[0] },
            27 => StreamChange::RemoveIid { producer: group, iid: consumer },
            28 => StreamChange::TrimIids { through: ids[0] },
            _ => StreamChange::Append {
                id: StreamId { ms: last + count % 3, seq: 0 },
                fields: Elements::words(&words),
            },
        };
        self.out.push(&Effect::ChangeStream { db: self.db, key: self.key, change });
    }

    fn json(&mut self) {
        let (db, key) = (self.db, self.key);
        if let Some(ValueRef::Json(document)) = self.value
            && self.random.chance(0.95)
        {
            let with_splice = random_splice(document, self.random);
            return with_splice(&mut |splice| self.out.push(&Effect::SpliceJson { db, key, splice }));
        }
        let mut value = random_container(self.random.chance(0.5), self.pick(&[2, 200]), self.random);
        if self.random.chance(0.1) {
            value.pop();
        }
        let (words, expire_at) = (new_whole(&value), self.deadline());
        let elements = Elements::words(&words);
        self.out.push(&Effect::SetCollection { db, key, kind: Kind::Json, elements, expire_at });
    }

    fn filter(&mut self, is_cuckoo: bool) {
        let (db, key) = (self.db, self.key);
        let empty = if is_cuckoo {
            Filter::Cuckoo(CuckooFilter::new(
                CuckooConfig::new(40, 0.01).expect("in range").with_expansion(2),
            ))
        } else {
            Filter::decode_empty(&BloomConfig::new(20, 0.01, 2).expect("in range").header())
                .expect("a header")
        };
        let (header, mut whole) = (&empty.header(), Vec::new());
        empty.encode(&mut whole);
        let hashes =
            (0..self.pick(&[1, 3, 60, 200])).map(|_| stdx::hash::mix64(self.random.below(80)).to_le_bytes());
        let hashes: Vec<[u8; 8]> = hashes.collect();
        let hashes = Hashes::new(&hashes);
        let effect = match (self.random.below(20), self.value) {
            (0, _) => Effect::SetFilter { db, key, filter: &whole, expire_at: self.deadline() },
            (1, _) => Effect::SetFilter { db, key, filter: header, expire_at: None },
            (2, _) => Effect::SetFilter { db, key, filter: b"no filter", expire_at: None },
            (_, Some(ValueRef::Filter(Filter::Loading(loading)))) => {
                let rest = whole.get(loading.loaded_len()..).unwrap_or_default();
                let bytes = &rest[..rest.len().min(self.pick(&[9, 1_000]))];
                Effect::LoadFilter { db, key, offset: loading.loaded_len() as u64, bytes }
            }
            (3..10, Some(ValueRef::Filter(filter))) => {
                Effect::AddToFilter { db, key, revision: filter.revision(), hashes }
            }
            (_, Some(ValueRef::Filter(filter))) => {
                Effect::DeleteFromFilter { db, key, revision: filter.revision(), hashes }
            }
            _ => Effect::CreateFilter { db, key, header },
        };
        self.out.push(&effect);
    }
}

fn borrowed(words: &[Vec<u8>]) -> Vec<&[u8]> {
    words.iter().map(Vec::as_slice).collect()
}
