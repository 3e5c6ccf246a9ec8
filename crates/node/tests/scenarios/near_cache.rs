//! Client-side caching under faults: clients cache what they read and drop what is invalidated. Once writes
//! stop, all their cache entries are current.

use super::order::reshuffle;
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use protocol::Value;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const KEYS: u64 = 40;

/// A client that caches as the documentation of Redis says.
struct NearCache {
    client: ClientId,
    copies: BTreeMap<String, String>,
    /// Keys of the commands whose replies are still to come.
    reads: VecDeque<Vec<String>>,
    /// How often it was told to drop a key that it had, and to drop all.
    dropped: (u64, u64),
}

impl NearCache {
    fn new(cluster: &mut Cluster, node: usize, options: &str) -> NearCache {
        let client = cluster.connect(node);
        cluster.call(client, "HELLO 3");
        cluster.check(client, &format!("CLIENT TRACKING ON{options}"), "OK");
        NearCache { client, copies: BTreeMap::new(), reads: VecDeque::new(), dropped: (0, 0) }
    }

    /// Reads what it does not have.
    fn read(&mut self, cluster: &mut Cluster) {
        let mut keys: Vec<String> = (0..1 + cluster.random.below(3)).map(|_| key(cluster)).collect();
        keys.retain(|key| !self.copies.contains_key(key));
        if keys.is_empty() {
            return;
        }
        let command = if keys.len() == 1 { "GET" } else { "MGET" };
        cluster.send(self.client, &format!("{command} {}", keys.join(" ")));
        self.reads.push_back(keys);
    }

    fn take(&mut self, cluster: &mut Cluster) {
        while let Some(value) = cluster.reply(self.client) {
            match value {
                Value::Push(items) => match &items[1] {
                    Value::Array(keys) => {
                        let had = |key: &&Value| self.copies.remove(text(key).trim_matches('"')).is_some();
                        self.dropped.0 += keys.iter().filter(had).count() as u64;
                    }
                    all => {
                        assert_eq!(text(all), "nil");
                        self.copies.clear();
                        self.dropped.1 += 1;
                    }
                },
                Value::Error(_) => _ = self.reads.pop_front(),
                value => {
                    let keys = self.reads.pop_front().expect("one reply for each command");
                    let values = if let Value::Array(values) = value { values } else { vec![value] };
                    self.copies.extend(keys.into_iter().zip(values.iter().map(text)));
                }
            }
        }
    }
}

fn key(cluster: &mut Cluster) -> String {
    format!("k{}", cluster.random.below(KEYS))
}

/// Some change of some key.
fn change(cluster: &mut Cluster) -> String {
    let (key, other, number) = (key(cluster), key(cluster), cluster.random.below(1_000_000));
    match cluster.random.below(10) {
        0 => format!("DEL {key} {other}"),
        1 => format!("SET {key} {number} PX {}", 1 + cluster.random.below(50)),
        2 => format!("MSET {key} {number} {other} {number}"),
        3 => format!("APPEND {key} {number}"),
        4 => format!("RENAME {key} {other}"),
        5 => format!("COPY {key} {other} REPLACE"),
        _ => format!("SET {key} {number}"),
    }
}

struct World {
    cluster: Cluster,
    caches: Vec<NearCache>,
    /// And how many replies each has still to get.
    writers: Vec<(ClientId, usize)>,
}

impl World {
    fn new(setup: Setup) -> World {
        let mut cluster = Cluster::settled(setup);
        let modes = ["", " NOLOOP", " BCAST", " BCAST PREFIX k1 PREFIX k2 PREFIX k3", "", " OPTOUT"];
        let caches = modes.iter().enumerate();
        let mut caches: Vec<_> =
            caches.map(|(at, mode)| NearCache::new(&mut cluster, at % 3, mode)).collect();
        // It would get no invalidations for the other keys.
        caches.remove(3);
        let writers = (0..3).map(|node| (cluster.connect(node), 0)).collect();
        World { cluster, caches, writers }
    }

    fn round(&mut self, writes: f64) {
        for cache in &mut self.caches {
            cache.take(&mut self.cluster);
            if cache.reads.len() < 20 && self.cluster.random.chance(0.3) {
                cache.read(&mut self.cluster);
            }
        }
        for (writer, open) in &mut self.writers {
            *open -= std::iter::from_fn(|| self.cluster.reply(*writer)).count();
            if self.cluster.random.chance(writes) {
                let command = change(&mut self.cluster);
                self.cluster.send(*writer, &command);
                *open += 1;
            }
        }
        self.cluster.round();
    }

    /// Lets everything come to rest, and compares.
    fn check(&mut self) {
        let World { cluster, caches, writers } = self;
        cluster.until("all replies", |cluster| {
            caches.iter_mut().for_each(|cache| cache.take(cluster));
            for (writer, open) in writers.iter_mut() {
                *open -= std::iter::from_fn(|| cluster.reply(*writer)).count();
            }
            caches.iter().all(|cache| cache.reads.is_empty()) && writers.iter().all(|(_, open)| *open == 0)
        });
        // By then expired keys have been removed, which does not happen during a hand-over.
        cluster.until_settled();
        cluster.run(Duration::from_millis(200));
        caches.iter_mut().for_each(|cache| cache.take(cluster));
        let reader = self.cluster.connect(0);
        let seed = self.cluster.setup.seed;
        for number in 0..KEYS {
            let key = format!("k{number}");
            let value = text(&self.cluster.call(reader, &format!("GET {key}")));
            for (index, cache) in self.caches.iter().enumerate() {
                if let Some(copy) = cache.copies.get(&key) {
                    assert_eq!(*copy, value, "{key} in cache {index} (seed {seed})");
                }
            }
        }
        self.cluster.close(reader);
    }
}

#[test]
fn client_caches_stay_correct_while_partitions_move() {
    let (mut copies, mut dropped) = (0, 0);
    for seed in 0..6 {
        let workers = 1 + (seed % 2) as usize;
        let mut world = World::new(Setup { seed, workers, partitions: 8, ..Setup::default() });
        (world.cluster.control.plans, world.cluster.control.coordinates) = (true, true);
        world.cluster.control.map_lag_max = Duration::from_millis(15);
        for _ in 0..8 {
            reshuffle(&mut world.cluster);
            (0..300).for_each(|_| world.round(0.05));
            world.check();
            copies += world.caches.iter().map(|cache| cache.copies.len()).sum::<usize>();
        }
        dropped += world.caches.iter().map(|cache| cache.dropped.0).sum::<u64>();
    }
    assert!(copies > 100 && dropped > 500, "hardly anything was cached: {copies}, {dropped}");
}

#[test]
fn client_caches_stay_correct_under_faults() {
    let (mut copies, mut emptied) = (0, 0);
    for seed in 0..4 {
        let (workers, forward_timeout) = (1 + (seed % 2) as usize, Duration::from_millis(400));
        let mut world =
            World::new(Setup { seed, workers, partitions: 8, forward_timeout, ..Setup::default() });
        world.cluster.round_max = Duration::from_micros(800);
        let control = &mut world.cluster.control;
        (control.plans, control.coordinates, control.fails_over) = (true, true, true);
        control.map_lag_max = Duration::from_millis(20);
        for _ in 0..3 {
            for _ in 0..4_000 {
                if world.cluster.random.chance(0.005) {
                    world.cluster.trouble();
                }
                world.round(0.1);
            }
            world.cluster.heal();
            // Failures are noticed late, and a lost partition empties client caches. Then all read again.
            world.cluster.run(Duration::from_secs(1));
            world.cluster.until_settled();
            (0..500).for_each(|_| world.round(0.05));
            world.check();
            copies += world.caches.iter().map(|cache| cache.copies.len()).sum::<usize>();
        }
        emptied += world.caches.iter().map(|cache| cache.dropped.1).sum::<u64>();
    }
    assert!(copies > 500 && emptied > 10, "hardly anything was cached: {copies}, {emptied}");
}
