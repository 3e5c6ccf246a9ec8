//! Eviction when a hash tag puts most keys into one partition: a key's partition must not decide its fate.
#![cfg(not(miri))]

mod replay;

use replay::{Cache, START, Unit};
use std::sync::Arc;
use stdx::{PartitionId, Random, Wall};
use store::evictable::Group;
use store::eviction::{Evictor, Policy, Rule};

const SPREAD: u64 = 1_000;
const TAGGED: usize = 19_000;

/// Keys below [`SPREAD`] are spread out, hot, and expire late. The others are in partition 0.
fn filled(policy: Policy) -> Cache {
    let mut cache = Cache::new(policy, 32, Unit::Objects, u64::MAX);
    let tagged: Vec<u64> = (SPREAD..).filter(|key| cache.place(*key).2 == 0).take(TAGGED).collect();
    for (key, nth) in tagged.into_iter().chain(0..SPREAD).zip(1..) {
        cache.set(key, 1, Some(Wall(START.0 + nth)));
        cache.evictor.digest();
    }
    (0..20 * SPREAD).for_each(|nth| assert!(cache.get(nth % SPREAD)));
    cache
}

#[test]
fn keys_beside_a_crowded_partition_are_not_the_first_to_go() {
    let mut unfair = Vec::new();
    for policy in Policy::all() {
        let Policy::Evict(_, rule) = policy else { continue };
        let mut cache = filled(policy);
        cache.limit = cache.used * 3 / 4;
        cache.shrink();
        assert_eq!(cache.used, cache.limit);
        let left = (0..SPREAD).filter(|key| cache.get(*key)).count();
        let expected = if rule == Rule::Random { 700..=800 } else { 990..=1_000 };
        if !expected.contains(&left) {
            unfair.push((policy.name(), left));
        }
    }
    assert_eq!(unfair, []);
}

#[test]
fn a_partition_that_cannot_evict_holds_up_no_other() {
    let mut cache = filled(Policy::parse("volatile-ttl").expect("a policy"));
    for _ in 0..500 {
        let victim = cache.evictor.victim(&mut Group::new(&mut cache.partitions, START)).expect("keys");
        if victim.partition().0 == 0 { cache.evictor.give_back(victim) } else { cache.evict(victim) }
    }
    assert!(cache.evicted > 450, "{}", cache.evicted);
}

#[test]
fn every_key_is_enrolled_once_while_the_table_grows_and_shrinks() {
    for name in ["allkeys-lru", "volatile-s3fifo", "allkeys-gdsf"] {
        let mut cache = Cache::new(Policy::NoEviction, 1, Unit::Objects, u64::MAX);
        let (mut random, deadline) = (Random::seeded(4), Some(Wall(START.0 + 1)));
        (0..2_000).for_each(|key| cache.set(key, 1, deadline));
        cache.evictor = Evictor::new(Policy::parse(name).expect("a policy"), 1);
        cache.partitions.0[0].watch(Some((Arc::clone(cache.evictor.access_clock()), PartitionId(0))));
        let mut steps = 0;
        while !cache.partitions.0[0].is_enrolled() {
            cache.partitions.0[0].enrol(8, stdx::Wall(0));
            steps += 1;
            for _ in 0..200 {
                let key = random.below(8_000);
                if steps / 100 % 2 == 0 { cache.set(key, 1, deadline) } else { cache.remove(key) }
            }
            cache.evictor.digest();
        }
        assert!(steps > 200, "{name}: {steps}");
        assert_eq!(cache.evictor.len() - cache.evictor.dead_len(), cache.used, "{name}");
        cache.limit = 0;
        // Dead tokens may end a search.
        (0..100).for_each(|_| cache.shrink());
        assert_eq!(cache.keys(), 0, "{name}");
    }
}
