//! Hashes, sets and sorted sets against simple models: changes, encodings, scans, accounting and replay.

use effect::{Cause, Effect, Elements, Kind, RecordBuilder};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Cursor, Random, Wall};
use store::{HashRef, PLACE_END, Partition, SetRef, ValueRef};

const KEY: &[u8] = b"key";
const NOW: Wall = Wall(1_000);

fn apply(partition: &mut Partition, effect: &Effect<'_>) {
    let hash = effect.key().map_or(0, |key| partition.hash(key));
    assert!(partition.apply(effect, hash, NOW));
    drop(partition.take_garbage());
}

fn put(partition: &mut Partition, kind: Kind, elements: &[&[u8]]) {
    apply(partition, &Effect::PutElements { db: 0, key: KEY, kind, elements: Elements::words(elements) });
}

fn drop_elements(partition: &mut Partition, kind: Kind, elements: &[&[u8]]) {
    apply(partition, &Effect::DropElements { db: 0, key: KEY, kind, elements: Elements::words(elements) });
}

fn with_hash<T>(partition: &Partition, then: impl FnOnce(HashRef<'_>) -> T) -> T {
    match partition.peek(0, KEY, partition.hash(KEY), NOW).expect("the key is there").value() {
        ValueRef::Hash(hash) => then(hash),
        other => panic!("not a hash: {other:?}"),
    }
}

fn with_set<T>(partition: &Partition, then: impl FnOnce(SetRef<'_>) -> T) -> T {
    match partition.peek(0, KEY, partition.hash(KEY), NOW).expect("the key is there").value() {
        ValueRef::Set(set) => then(set),
        other => panic!("not a set: {other:?}"),
    }
}

fn members(set: SetRef<'_>) -> Vec<Vec<u8>> {
    let mut members = Vec::new();
    set.for_each(&mut |member| members.push(member.to_vec()));
    members
}

/// A copy made of the effects that a snapshot has is equal; so is one to which they come twice.
fn check_copies(partition: &Partition) {
    let mut record = RecordBuilder::new();
    assert_eq!(partition.copy_piece(Cursor::default(), PLACE_END, usize::MAX, &mut record), None);
    let mut copy = Partition::new(77);
    for _ in 0..2 {
        for effect in effect::decode(record.bytes()) {
            apply(&mut copy, &effect.expect("it was just encoded"));
        }
        assert_eq!(copy.digest(), partition.digest());
    }
}

#[test]
fn a_hash_is_what_was_put_into_it() {
    for seed in 0..if cfg!(miri) { 1 } else { 30 } {
        let mut random = Random::seeded(seed);
        let mut partition = Partition::new(5);
        let mut model: BTreeMap<Vec<u8>, Vec<u8>> = BTreeMap::new();
        let fields = [4, 100, 2_000][random.below(3) as usize];
        for _ in 0..if cfg!(miri) { 60 } else { 3_000 } {
            let field = format!("field:{}", random.below(fields)).into_bytes();
            let length =
                [1, 10, 64, 65, 5_000][if random.chance(0.01) { 4 } else { random.below(3) as usize }];
            let value = vec![b'a' + random.below(26) as u8; length];
            if random.chance(0.6) {
                put(&mut partition, Kind::Hash, &[&field, &value]);
                model.insert(field, value);
            } else {
                drop_elements(&mut partition, Kind::Hash, &[&field]);
                model.remove(&field);
            }
        }
        put(&mut partition, Kind::Hash, &[b"last", b"1"]);
        model.insert(b"last".to_vec(), b"1".to_vec());
        with_hash(&partition, |hash| {
            assert_eq!(hash.len(), model.len());
            let all: BTreeMap<Vec<u8>, Vec<u8>> =
                hash.iter().map(|(field, value)| (field.to_vec(), value.to_vec())).collect();
            assert_eq!(all, model);
            assert!(model.iter().all(|(field, value)| hash.get(field) == Some(&value[..])));
            assert_eq!(hash.get(b"missing"), None);
            let (mut cursor, mut seen) = (0, BTreeSet::new());
            loop {
                cursor = hash.scan(cursor, 10, &mut |field, _| assert!(seen.insert(field.to_vec())));
                if cursor == 0 {
                    break;
                }
            }
            assert_eq!(seen.len(), model.len());
            let (field, value) = hash.random(&mut random).expect("it is not empty");
            assert_eq!(model.get(field).map(Vec::as_slice), Some(value));
        });
        check_copies(&partition);
    }
}

#[test]
fn a_set_is_what_was_put_into_it() {
    for seed in 0..if cfg!(miri) { 1 } else { 40 } {
        let mut random = Random::seeded(seed);
        let mut partition = Partition::new(5);
        let mut model: BTreeSet<Vec<u8>> = BTreeSet::new();
        let (numbers, range) = (random.below(3), [9, 300, 100_000, u64::MAX][random.below(4) as usize]);
        for _ in 0..if cfg!(miri) { 60 } else { 2_000 } {
            let number = (random.below(range) as i64).wrapping_sub(range as i64 / 2);
            let member = match numbers {
                0 => number.to_string(),
                1 if random.chance(0.99) => number.to_string(),
                _ => format!("member:{}", number % 700),
            };
            if random.chance(0.7) {
                put(&mut partition, Kind::Set, &[member.as_bytes()]);
                model.insert(member.into_bytes());
            } else {
                drop_elements(&mut partition, Kind::Set, &[member.as_bytes()]);
                model.remove(member.as_bytes());
            }
        }
        put(&mut partition, Kind::Set, &[b"7"]);
        model.insert(b"7".to_vec());
        with_set(&partition, |set| {
            assert_eq!(set.len(), model.len());
            let all = members(set);
            assert_eq!(all.iter().cloned().collect::<BTreeSet<_>>(), model);
            assert_eq!(all.len(), model.len());
            assert!(model.iter().all(|member| set.contains(member)));
            assert!(!set.contains(b"missing") && !set.contains(b"07"));
            let (mut cursor, mut seen) = (0, BTreeSet::new());
            loop {
                cursor = set.scan(cursor, 10, &mut |member| assert!(seen.insert(member.to_vec())));
                if cursor == 0 {
                    break;
                }
            }
            assert_eq!(seen, model);
            assert!(model.contains(&set.random(&mut random).expect("it is not empty")));
        });
        check_copies(&partition);
    }
}

/// What a sorted set answers is for its own tests; here it changes by effects and is copied.
#[test]
fn a_sorted_set_is_what_was_put_into_it() {
    for seed in 0..if cfg!(miri) { 1 } else { 20 } {
        let mut random = Random::seeded(seed);
        let mut partition = Partition::new(5);
        let mut model: BTreeMap<Vec<u8>, i32> = BTreeMap::new();
        let members = [30, 400, 4_000][random.below(3) as usize];
        for _ in 0..if cfg!(miri) { 60 } else { 2_000 } {
            let length = if random.chance(0.001) { 5_000 } else { 1 };
            let member = format!("member:{:length$}", random.below(members)).into_bytes();
            if random.chance(0.7) {
                let score = random.below(200) as i32 - 100;
                put(&mut partition, Kind::SortedSet, &[&f64::from(score).to_le_bytes(), &member]);
                model.insert(member, score);
            } else {
                drop_elements(&mut partition, Kind::SortedSet, &[&member]);
                model.remove(&member);
            }
        }
        put(&mut partition, Kind::SortedSet, &[&1f64.to_le_bytes(), b"last", b"none", b"without a score"]);
        model.insert(b"last".to_vec(), 1);
        let mut expected: Vec<(i32, Vec<u8>)> =
            model.into_iter().map(|(member, score)| (score, member)).collect();
        expected.sort();
        let entry = partition.peek(0, KEY, partition.hash(KEY), NOW).expect("the key is there");
        let ValueRef::SortedSet(set) = entry.value() else { panic!("not a sorted set") };
        assert!(set.iter().map(|(score, member)| (score as i32, member.to_vec())).eq(expected));
        check_copies(&partition);
    }
}

/// The limits are Redis's, and a collection never goes back.
#[test]
#[cfg_attr(miri, ignore)]
fn encodings_change_where_redis_changes_them() {
    let encoding = |partition: &Partition| {
        partition.peek(0, KEY, partition.hash(KEY), NOW).expect("the key is there").value().encoding()
    };
    let mut partition = Partition::new(5);
    for number in 0..512 {
        put(&mut partition, Kind::Hash, &[format!("f{number}").as_bytes(), &[b'v'; 64]]);
    }
    assert_eq!(encoding(&partition), "listpack");
    put(&mut partition, Kind::Hash, &[b"f512", b""]);
    assert_eq!(encoding(&partition), "hashtable");
    drop_elements(&mut partition, Kind::Hash, &[b"f512"]);
    assert_eq!(encoding(&partition), "hashtable");
    let remove = Effect::Remove { db: 0, key: KEY, cause: Cause::Deleted };
    apply(&mut partition, &remove);
    put(&mut partition, Kind::Hash, &[b"f", &[b'v'; 65]]);
    assert_eq!(encoding(&partition), "hashtable");
    apply(&mut partition, &remove);

    for number in 0..512 {
        put(&mut partition, Kind::Set, &[(number * 1_000_000i64).to_string().as_bytes()]);
    }
    assert_eq!(encoding(&partition), "intset");
    put(&mut partition, Kind::Set, &[b"-1"]);
    assert_eq!(encoding(&partition), "hashtable");
    apply(&mut partition, &remove);
    for number in 0..127 {
        put(&mut partition, Kind::Set, &[number.to_string().as_bytes()]);
    }
    put(&mut partition, Kind::Set, &[b"no number"]);
    assert_eq!(encoding(&partition), "listpack");
    put(&mut partition, Kind::Set, &[b"one too many"]);
    assert_eq!(encoding(&partition), "hashtable");
    apply(&mut partition, &remove);
    put(&mut partition, Kind::Set, &[b"1", &[b'x'; 65]]);
    assert_eq!(encoding(&partition), "hashtable");
}

#[test]
fn effects_on_another_kind_or_none_change_nothing() {
    let mut partition = Partition::new(5);
    drop_elements(&mut partition, Kind::Set, &[b"m"]);
    assert!(partition.is_empty());
    put(&mut partition, Kind::Set, &[b"m"]);
    let digest = partition.digest();
    put(&mut partition, Kind::Hash, &[b"f", b"v"]);
    drop_elements(&mut partition, Kind::Hash, &[b"m"]);
    apply(&mut partition, &Effect::Splice { db: 0, key: KEY, offset: 1, bytes: b"x" });
    assert_eq!(partition.digest(), digest);
    // A string in its place, and back.
    apply(&mut partition, &Effect::SetString { db: 0, key: KEY, value: b"m", expire_at: None });
    put(&mut partition, Kind::Set, &[b"m"]);
    assert_ne!(partition.digest(), digest);
    let elements = Elements::words(&[b"m"]);
    apply(
        &mut partition,
        &Effect::SetCollection { db: 0, key: KEY, kind: Kind::Set, elements, expire_at: None },
    );
    assert_eq!(partition.digest(), digest);
    apply(&mut partition, &Effect::ExpireAt { db: 0, key: KEY, at: Some(Wall(9_000)) });
    put(&mut partition, Kind::Set, &[b"n"]);
    drop_elements(&mut partition, Kind::Set, &[b"m", b"n"]);
    assert_eq!(partition.next_deadline(), Some(Wall(9_000)), "an empty one keeps its deadline");
    with_set(&partition, |set| assert_eq!(set.len(), 0));
}

/// What a partition says that it takes goes back to what it was, whatever came and went.
#[test]
fn memory_is_counted_through_every_form() {
    let mut partition = Partition::new(5);
    let score = 1f64.to_le_bytes();
    for number in 0..if cfg!(miri) { 10 } else { 5_000 } {
        put(&mut partition, Kind::SortedSet, &[&score, format!("{number:200}").as_bytes()]);
    }
    apply(&mut partition, &Effect::Remove { db: 0, key: KEY, cause: Cause::Deleted });
    put(&mut partition, Kind::Set, &[b"m"]);
    let small = partition.memory_bytes();
    let count = if cfg!(miri) { 150 } else { 5_000 };
    for number in 0..count {
        put(&mut partition, Kind::Set, &[format!("member:{number}").as_bytes()]);
    }
    assert!(partition.memory_bytes() > small + count * 16);
    let elements = Elements::words(&[b"m"]);
    apply(
        &mut partition,
        &Effect::SetCollection { db: 0, key: KEY, kind: Kind::Set, elements, expire_at: None },
    );
    assert_eq!(partition.memory_bytes(), small);
}

fn expire(partition: &mut Partition, fields: &[&[u8]], at: Option<Wall>) {
    apply(partition, &Effect::ExpireFields { db: 0, key: KEY, at, fields: Elements::words(fields) });
}

/// Random fields with random TTLs: what is there at a time, what is due then, and what a copy holds.
#[test]
fn fields_are_there_until_their_deadlines() {
    for seed in 0..if cfg!(miri) { 1 } else { 30 } {
        let mut random = Random::seeded(seed);
        let mut partition = Partition::new(5);
        let mut model: BTreeMap<Vec<u8>, Option<u64>> = BTreeMap::new();
        let fields = [4, 100, 1_500][random.below(3) as usize];
        for _ in 0..if cfg!(miri) { 60 } else { 2_000 } {
            let field = format!("field:{}", random.below(fields)).into_bytes();
            match random.below(5) {
                0 | 1 => {
                    put(&mut partition, Kind::Hash, &[&field, b"value"]);
                    model.insert(field, None);
                }
                2 => {
                    drop_elements(&mut partition, Kind::Hash, &[&field]);
                    model.remove(&field);
                }
                _ => {
                    let at = random.chance(0.8).then(|| 2_000 + random.below(1_000));
                    expire(&mut partition, &[&field], at.map(Wall));
                    model.entry(field).and_modify(|deadline| *deadline = at);
                }
            }
        }
        put(&mut partition, Kind::Hash, &[b"last", b"1"]);
        model.insert(b"last".to_vec(), None);
        check_copies(&partition);
        check_times(&mut partition, &model);
        assert!(
            partition.expired_fields(Wall(u64::MAX), 100).is_empty(),
            "only those with deadlines are due"
        );
        check_copies(&partition);
    }
}

/// Looks at the hash at several times, and drops what is due by then.
fn check_times(partition: &mut Partition, model: &BTreeMap<Vec<u8>, Option<u64>>) {
    for now in [Wall(1_999), Wall(2_000), Wall(2_400), Wall(3_000)] {
        let there = |deadline: &Option<u64>| deadline.is_none_or(|at| at > now.0);
        let expected: BTreeSet<&[u8]> =
            model.iter().filter(|(_, at)| there(at)).map(|(field, _)| &field[..]).collect();
        let entry = partition.peek(0, KEY, partition.hash(KEY), now).expect("the last field stays");
        let ValueRef::Hash(hash) = entry.value() else { panic!("not a hash") };
        assert_eq!(hash.len(), expected.len());
        assert_eq!(hash.iter().map(|(field, _)| field).collect::<BTreeSet<_>>(), expected);
        for (field, at) in model {
            assert_eq!(hash.get(field).is_some(), there(at));
            assert!(!there(at) || hash.deadline(field) == at.map(Wall));
        }
        let (field, _) = hash.random(&mut Random::seeded(now.0)).expect("it is not empty");
        assert!(expected.contains(field));
        loop {
            let due = partition.expired_fields(now, 7);
            let [due] = &due[..] else { break };
            assert!(!due.is_all && due.key == KEY && due.fields.len() <= 7);
            let words: Vec<&[u8]> = due.fields.iter().map(Vec::as_slice).collect();
            assert!(words.iter().all(|field| !expected.contains(field)));
            drop_elements(partition, Kind::Hash, &words);
        }
        let hash = partition.peek(0, KEY, partition.hash(KEY), Wall(0)).expect("the last field stays");
        assert_eq!(hash.value().elements_len(), Some(expected.len()), "all that was due is gone");
    }
}

#[test]
fn hashes_with_deadlines_are_found_as_they_come_and_go() {
    let mut partition = Partition::new(5);
    let due = |partition: &Partition| partition.expired_fields(Wall(5_000), 10).len();
    put(&mut partition, Kind::Hash, &[b"f", b"v"]);
    let plain = partition.memory_bytes();
    expire(&mut partition, &[b"missing"], Some(Wall(2_000)));
    assert_eq!(due(&partition), 0, "a missing field stays missing");
    expire(&mut partition, &[b"f"], Some(Wall(2_000)));
    assert!(partition.memory_bytes() > plain);
    assert_eq!(partition.expired_fields(Wall(1_999), 10), []);
    let found = partition.expired_fields(Wall(2_000), 10);
    assert_eq!((found.len(), found[0].is_all, &found[0].fields[..]), (1, true, &[b"f".to_vec()][..]));
    let set = Effect::SetString { db: 0, key: KEY, value: b"v", expire_at: None };
    apply(&mut partition, &set);
    assert_eq!(due(&partition), 0, "replaced");
    expire(&mut partition, &[b"f"], Some(Wall(2_000)));
    put(&mut partition, Kind::Set, &[b"f"]);
    assert_eq!(due(&partition), 0, "no hash");
    apply(&mut partition, &Effect::Remove { db: 0, key: KEY, cause: Cause::Deleted });
    put(&mut partition, Kind::Hash, &[b"f", b"v"]);
    expire(&mut partition, &[b"f"], Some(Wall(2_000)));
    apply(&mut partition, &Effect::Remove { db: 0, key: KEY, cause: Cause::Deleted });
    assert_eq!(due(&partition), 0, "removed");
    let (at, none) = (3_000u64.to_le_bytes(), 0u64.to_le_bytes());
    let elements: [&[u8]; 6] = [&at, b"f", b"v", &none, b"g", b"w"];
    let (kind, elements) = (Kind::ExpiringHash, Elements::words(&elements));
    apply(&mut partition, &Effect::SetCollection { db: 0, key: KEY, kind, elements, expire_at: None });
    assert_eq!(due(&partition), 1, "set as a whole");
    check_copies(&partition);
    apply(&mut partition, &Effect::Flush { db: 0 });
    assert_eq!((due(&partition), partition.memory_bytes()), (0, 0), "flushed");
}
