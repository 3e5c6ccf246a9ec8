//! A partition by itself: garbage, access clocks and expiry.

use super::*;
use effect::Cause;

const NOW: Wall = Wall(1_000_000);

fn apply(partition: &mut Partition, effect: Effect<'_>) {
    let hash = effect.key().map_or(0, |key| partition.hash(key));
    partition.apply(&effect, hash, NOW);
    partition.databases.iter().for_each(|database| {
        if database.table().len() < 100 {
            database.check();
        }
    });
}

fn set(partition: &mut Partition, key: &[u8], value: &[u8], expire_at: Option<Wall>) {
    apply(partition, Effect::SetString { db: 0, key, value, expire_at });
}

#[test]
fn a_partition_can_be_sent_to_another_thread() {
    fn is_send<T: Send>() {}
    is_send::<Partition>();
    is_send::<Garbage>();
    is_send::<Undo>();
}

#[test]
fn large_values_and_flushed_tables_become_garbage() {
    let mut partition = Partition::new(1);
    let large = vec![b'x'; 1 << 20];
    set(&mut partition, b"a", b"small", None);
    set(&mut partition, b"a", b"smaller", None);
    assert!(partition.take_garbage().is_empty());
    set(&mut partition, b"a", &large, None);
    set(&mut partition, b"a", &large, None);
    assert!(partition.take_garbage().memory_bytes() >= 1 << 20, "replaced by a large one");
    set(&mut partition, b"a", b"small", None);
    assert!(partition.take_garbage().memory_bytes() >= 1 << 20, "replaced by a small one");
    set(&mut partition, b"a", &large, None);
    apply(&mut partition, Effect::Remove { db: 0, key: b"a", cause: Cause::Deleted });
    assert!(partition.take_garbage().memory_bytes() >= 1 << 20, "removed");
    set(&mut partition, b"a", &large, None);
    let bytes = partition.memory_bytes();
    apply(&mut partition, Effect::Flush { db: 0 });
    assert_eq!(partition.take_garbage().memory_bytes(), bytes, "flushed");
    assert_eq!(partition.memory_bytes(), 0);
}

#[test]
#[cfg_attr(miri, ignore)]
fn a_big_table_goes_with_its_last_key() {
    let mut partition = Partition::new(1);
    let keys: Vec<_> = (0..2_000).map(|i| format!("key:{i}")).collect();
    keys.iter().for_each(|key| set(&mut partition, key.as_bytes(), b"1", None));
    for key in &keys {
        apply(&mut partition, Effect::Remove { db: 0, key: key.as_bytes(), cause: Cause::Deleted });
    }
    assert_eq!((partition.memory_bytes(), partition.is_empty()), (0, true));
    assert!(!partition.take_garbage().is_empty());
}

#[test]
fn small_partitions_are_small() {
    let mut partition = Partition::new(1);
    assert_eq!(partition.memory_bytes(), 0);
    set(&mut partition, b"a", b"1", None);
    assert!(partition.memory_bytes() <= 1024, "{}", partition.memory_bytes());
}

#[test]
fn uses_are_counted_by_get_alone() {
    let mut partition = Partition::new(1);
    set(&mut partition, b"a", b"1", None);
    let (hash, later) = (partition.hash(b"a"), Wall(NOW.0 + 30_000));
    let peeked = partition.peek(0, b"a", hash, later).expect("set");
    assert_eq!((peeked.idle_seconds(later), peeked.frequency()), (30, 5));
    let got = partition.get(0, b"a", hash, later).expect("set");
    assert_eq!((got.idle_seconds(later), got.frequency()), (0, 6));
    let hour_later = Wall(later.0 + 3_600_000);
    let peeked = partition.peek(0, b"a", hash, hour_later).expect("set");
    assert_eq!((peeked.idle_seconds(hour_later), peeked.frequency()), (3_600, 0));
}

#[test]
#[cfg_attr(miri, ignore)]
fn no_database_starves_of_expiry() {
    let mut partition = Partition::new(1);
    for (db, keys) in [(0u8, 100), (7, 100), (255, 1)] {
        for i in 0..keys {
            let key = format!("key:{i}");
            let expire_at = Some(Wall(NOW.0 - 1));
            apply(&mut partition, Effect::SetString { db, key: key.as_bytes(), value: b"1", expire_at });
        }
    }
    let mut met = [0; 256];
    (0..3).for_each(|_| {
        let visited = partition.expired(NOW, 5, &mut |db, _, _| met[usize::from(db)] += 1);
        assert_eq!(visited, 5);
    });
    assert!(met[255] > 0 && met[7] > 0 && met[0] > 0);
}

#[test]
fn unused_databases_are_empty() {
    let mut partition = Partition::new(1);
    set(&mut partition, b"a", b"1", None);
    let hash = partition.hash(b"a");
    assert!(partition.get(16, b"a", hash, NOW).is_none());
    assert_eq!((partition.len(16), partition.expires_len(255)), (0, 0));
}
