//! A primary counts the reads of its replicas as accesses.

use super::{MOMENT, Scene, guards_against};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup, fails_with};
use node::stats::Counter;
use std::time::Duration;
use stdx::Random;
use store::eviction::{Policy, Rule, Scope};

#[test]
fn idle_time_and_frequency_count_reads_at_replicas() {
    guards_against(&["ignore-reads-at-replicas"], || {
        let mut scene = Scene::new(Setup::default());
        scene.cluster.clock.advance(Duration::from_secs(10));
        assert!(scene.comes_to_answer("EXISTS $"));
        scene.read("CLIENT NO-TOUCH ON");
        assert!(scene.read("GET $").1);
        scene.read("CLIENT NO-TOUCH OFF");
        assert_eq!(scene.read("OBJECT IDLETIME $").0, "(10)");
        assert!(scene.read("GET $").1);
        assert_eq!(scene.read("OBJECT IDLETIME $").0, "(0)");
    });
    let mut scene = Scene::new(Setup {
        limited: Some((0, 1 << 30, Policy::Evict(Scope::All, Rule::Lfu))),
        ..Setup::default()
    });
    assert!(scene.comes_to_answer("EXISTS $"));
    assert_eq!(scene.call(scene.writer, "OBJECT FREQ $"), "(5)");
    assert!(scene.read("STRLEN $").1);
    scene.cluster.run(2 * MOMENT);
    assert_eq!(scene.call(scene.writer, "OBJECT FREQ $"), "(6)");
}

const READS: u64 = 8_000;

/// Hits of a cache-aside client of node 1 on skewed keys of node 0, which has room for a part of them.
fn hits(policy: Policy, replica_reads: bool) -> u64 {
    let limited = Some((0, 1_000_000, policy));
    let mut cluster =
        Cluster::settled(Setup { nodes: 2, workers: 1, limited, replica_reads, ..Setup::default() });
    let keys: Vec<_> = (0..2_000).map(|number| cluster.key_on(0, &format!("{number}:"))).collect();
    let (client, value, mut random, mut hits) = (cluster.connect(1), "v".repeat(4_000), Random::seeded(1), 0);
    for _ in 0..READS / 4 {
        let asked = [(); 4].map(|()| &keys[(2_000f64.powf(random.below(10_000) as f64 / 1e4)) as usize]);
        asked.iter().for_each(|key| cluster.send(client, &format!("STRLEN {key}")));
        let missed: Vec<_> = asked.iter().filter(|_| text(&cluster.wait(client)) == "(0)").collect();
        missed.iter().for_each(|key| cluster.send_words(client, &[b"SET", key.as_bytes(), value.as_bytes()]));
        missed.iter().for_each(|_| assert_eq!(text(&cluster.wait(client)), "OK"));
        hits += 4 - missed.len() as u64;
    }
    assert_eq!(cluster.nodes[1].shared.stats().total(Counter::ReplicaReads) > READS * 3 / 4, replica_reads);
    hits
}

fn compare(rule: Rule) {
    let policy = Policy::Evict(Scope::All, rule);
    let (with, without) = (hits(policy, true), hits(policy, false));
    assert!(with + READS / 200 >= without, "{policy:?}: {with} hits against {without}");
}

#[test]
fn the_hit_ratio_is_that_of_reads_at_the_primary() {
    compare(Rule::Lru);
    compare(Rule::Adaptive);
    assert!(fails_with("ignore-reads-at-replicas", || compare(Rule::Lru)));
}
