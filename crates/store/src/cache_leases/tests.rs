//! The table of cache leases at its limits.

use super::invalidated_tags::NODE_TAGS_MAX;
use super::*;

const NOW: Wall = Wall(1_000);

fn grant(leases: &mut CacheLeases, hash: u64) -> Option<u64> {
    Some(leases.grant((0, hash), b"key", NOW, 100).expect("the lease is free"))
}

fn fills(leases: &mut CacheLeases, hash: u64, token: Option<u64>, tags: &[u64]) -> bool {
    leases.redeem((0, hash), token, tags.iter().copied(), NOW)
}

#[test]
fn the_first_loader_fills_however_many_follow_it() {
    let mut leases = CacheLeases::default();
    let first = grant(&mut leases, 1);
    for turn in 1..50 {
        assert_eq!(leases.grant((0, 1), b"key", Wall(NOW.0 + turn * 100 - 1), 100), None);
        assert!(leases.grant((0, 1), b"key", Wall(NOW.0 + turn * 100), 100).is_some());
    }
    assert_eq!(leases.leases[&(0, 1)].grants.len(), TOKENS_MAX);
    assert!(leases.redeem((0, 1), first, [].into_iter(), Wall(9_000)));
}

#[test]
fn dead_holders_leave_nothing() {
    let mut leases = CacheLeases::default();
    let (token, end) = (grant(&mut leases, 1), Wall(NOW.0 + 100 + LATE_MS_MAX));
    leases.expire(Wall(end.0 - 1));
    assert_eq!(leases.counters.figures().keys, 1);
    assert!(!leases.redeem((0, 1), token, [].into_iter(), end));
    leases.expire(end);
    assert!(leases.is_empty() && leases.by_end.is_empty());
    assert_eq!(leases.counters.figures().keys, 0);
}

#[test]
fn a_full_node_drops_the_lease_that_ends_first() {
    let mut leases = CacheLeases::default();
    leases.counters.keys.store(NODE_KEYS_MAX, Relaxed);
    let tokens: Vec<_> = (0..=PARTITION_KEYS_MIN as u64).map(|hash| grant(&mut leases, hash)).collect();
    assert_eq!((leases.leases.len(), leases.counters.figures().evicted), (PARTITION_KEYS_MIN, 1));
    assert!(!fills(&mut leases, 0, tokens[0], &[]));
    assert!(fills(&mut leases, 1, tokens[1], &[]));
}

#[test]
#[cfg_attr(miri, ignore)]
fn a_forgotten_invalidation_refuses_older_fills_with_tags() {
    let mut leases = CacheLeases::default();
    let (old, untagged) = (grant(&mut leases, 1), grant(&mut leases, 2));
    let many = NODE_TAGS_MAX as u64;
    (0..many).for_each(|tag| leases.invalidate_tag(0, tag));
    let (new, overtaken) = (grant(&mut leases, 3), grant(&mut leases, 4));
    (many..2 * many + PARTITION_TAGS_MAX as u64).for_each(|tag| leases.invalidate_tag(0, tag));
    assert!(!fills(&mut leases, 1, old, &[0]));
    assert!(fills(&mut leases, 2, untagged, &[]));
    assert!(fills(&mut leases, 3, new, &[0, many - 1]));
    assert!(!fills(&mut leases, 4, overtaken, &[0, many]));
}

#[test]
fn pending_fills_outlast_thousands_of_invalidations_of_other_tags() {
    let node = Arc::new(CacheLeaseCounters::default());
    let mut partitions: Vec<CacheLeases> = (0..100).map(|_| CacheLeases::default()).collect();
    partitions.iter_mut().for_each(|leases| leases.count_in(Arc::clone(&node)));
    let tokens: Vec<_> = partitions.iter_mut().map(|leases| [grant(leases, 1), grant(leases, 2)]).collect();
    for tag in 0..5_000 {
        partitions.iter_mut().for_each(|leases| leases.invalidate_tag(0, tag));
    }
    for (number, (leases, [spared, hit])) in (0..).zip(partitions.iter_mut().zip(tokens)) {
        assert!(fills(leases, 1, spared, &[5_000]));
        assert!(!fills(leases, 2, hit, &[number * 50]));
        leases.expire(NOW);
    }
}

#[test]
fn a_long_prefix_voids_a_long_key() {
    let (mut leases, key) = (CacheLeases::default(), [b'k'; 3 * KEY_START_BYTES_MAX]);
    leases.grant((1, 1), &key, NOW, 100);
    assert!(!leases.void_prefix(Some(0), b"k") && !leases.void_prefix(Some(1), b"kx"));
    assert!(leases.void_prefix(Some(1), &key[1..]));
}

#[test]
fn a_restored_lease_misses_no_invalidation() {
    let mut leases = CacheLeases::default();
    let tokens = [grant(&mut leases, 1), grant(&mut leases, 2)];
    leases.invalidate_tag(0, 7);
    leases.begin_undo(None);
    assert!(leases.void((0, 1)) && fills(&mut leases, 2, tokens[1], &[]));
    let undo = leases.end_undo().expect("leases have changed");
    leases.expire(NOW);
    leases.roll_back(*undo);
    assert!(!fills(&mut leases, 1, tokens[0], &[7]));
    assert!(fills(&mut leases, 2, tokens[1], &[]));
    assert_eq!(leases.counters.figures().fills, 1);
}

#[test]
fn a_restored_lease_misses_no_invalidation_of_the_node() {
    let mut leases = CacheLeases::default();
    let token = grant(&mut leases, 1);
    leases.counters.invalidate_tags(0, &[7]);
    leases.follow_node();
    leases.begin_undo(None);
    assert!(!fills(&mut leases, 1, token, &[7]));
    let undo = leases.end_undo().expect("leases have changed");
    leases.expire(NOW);
    leases.roll_back(*undo);
    assert!(!fills(&mut leases, 1, token, &[7]));
    let later = grant(&mut leases, 1);
    assert!(fills(&mut leases, 1, later, &[7]));
}
