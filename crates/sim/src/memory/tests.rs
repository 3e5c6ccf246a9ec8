//! Uneven data, unequal nodes and lost nodes, with the whole control plane.

use super::*;
use crate::machine::COPY_DELAY;
use protocol::Value;
use std::ops::Range;
use stdx::planted::fails_with;

/// A node of this size holds about 3,500 keys.
const NODE: u64 = 2 * 1024 * 1024;

fn started(limits: &[u64], running: usize, policy: &str) -> Limited {
    started_with_seed(1, limits, running, policy)
}

fn started_with_seed(seed: u64, limits: &[u64], running: usize, policy: &str) -> Limited {
    let setup = Setup {
        partitions: 128,
        copies: 2,
        workers: 2,
        has_strict_pipelines: false,
        ..Setup::of_seed(seed, 3)
    };
    let mut cluster = Limited::new(setup, limits, Policy::parse(policy).unwrap());
    cluster.start(running).unwrap();
    cluster
}

/// The line for each number, which stands for `#`. `@` is a value.
fn lines(line: &str, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|number| line.replace('#', &number.to_string()).replace('@', &"v".repeat(550))).collect()
}

impl Limited {
    fn refused(&mut self, line: &str, numbers: Range<usize>) -> usize {
        lines(line, numbers).chunks(PIPELINE).map(|lines| self.refusals(0, lines).unwrap()).sum()
    }

    fn write(&mut self, line: &str, numbers: Range<usize>) {
        assert_eq!(self.refused(line, numbers), 0, "{line} at {:?}%", self.percents());
    }

    fn missing(&mut self, line: &str, numbers: Range<usize>) -> usize {
        self.call(0, &lines(line, numbers))
            .unwrap()
            .iter()
            .filter(|reply| matches!(reply, Value::Null | Value::Integer(0)))
            .count()
    }

    fn control(&self) -> control::Control {
        self.world.machines[0].process.as_ref().unwrap().control.clone()
    }

    fn drain_last(&mut self) -> Result<(), String> {
        let (control, (sender, receiver)) = (self.control(), std::sync::mpsc::channel());
        self.world.machines[0]
            .process
            .as_ref()
            .unwrap()
            .runtime
            .spawn(async move { sender.send(control.drain(&control.status().members[2].name, false).await) });
        self.wait(Duration::from_secs(1));
        receiver.try_recv().unwrap()
    }

    fn restart_each(&mut self) {
        for node in 0..3 {
            self.world.machines[node].process.as_ref().unwrap().terminate();
            assert!(self.until(Duration::from_secs(30), |world| world.machines[node].process.is_none()));
            self.start(3).unwrap();
        }
    }
}

#[test]
fn random_clusters_keep_their_limits_and_use_their_memory() {
    let test = || {
        for seed in 0..12 {
            assert_eq!(violations_of(Setup::of_seed(seed, 5)), [""; 0], "seed {seed}");
        }
    };
    test();
    assert!(fails_with("place-by-count", test));
}

#[test]
#[ignore = "part of `cargo xtask test --full`"]
fn more_random_clusters_keep_their_limits() {
    (12..50).for_each(|seed| assert_eq!(violations_of(Setup::of_seed(seed, 5)), [""; 0], "seed {seed}"));
}

#[test]
fn writes_come_before_the_copies_of_a_lost_node() {
    let test = || {
        let mut cluster = started(&[NODE; 3], 3, "noeviction");
        cluster.write("SET k# @", 0..4_000);
        assert!(!cluster.control().capacity().unwrap().fits_after_node_loss);
        assert!(cluster.drain_last().unwrap_err().contains("would not fit"));
        cluster.world.end_process(2);
        cluster.wait(3 * COPY_DELAY);
        cluster.write("SET k# @", 4_000..4_200);
        assert!(cluster.control().status().under_replicated > 0);
        cluster.start(3).unwrap();
        assert_eq!(cluster.missing("EXISTS k#", 0..4_200), 0);
        cluster.write("DEL k#", 0..2_000);
        cluster.drain_last().unwrap();
        rest(&mut cluster).unwrap();
    };
    test();
    assert!(fails_with("fill-up-with-copies", test));
}

#[test]
fn a_node_that_returns_to_grown_partitions_keeps_its_limit() {
    stdx::planted::guards_against(&["repair-copies-beyond-the-limit"], || {
        let setup = Setup { partitions: 128, copies: 3, ..Setup::of_seed(1, 3) };
        let mut cluster = Limited::new(setup, &[NODE, NODE, NODE / 4], Policy::NoEviction);
        cluster.start(3).unwrap();
        cluster.write("SET k# @", 0..600);
        cluster.world.isolate(2);
        cluster.wait(2 * COPY_DELAY);
        cluster.write("SET k# @", 600..3_000);
        cluster.world.repair_all();
        cluster.wait(3 * COPY_DELAY);
        assert!(cluster.peak_percent <= 110, "{}", cluster.peak_percent);
        assert_eq!(cluster.missing("EXISTS k#", 0..3_000), 0);
    });
}

#[test]
fn a_copy_that_fits_only_compressed_is_taken_in_large_batches() {
    stdx::planted::guards_against(&["judge-copies-uncompressed"], || {
        for limit in (160..=256).step_by(16).map(|kilobytes| kilobytes * 1024) {
            let setup = Setup { partitions: 2, copies: 3, ..Setup::of_seed(1, 3) };
            let mut cluster = Limited::new(setup, &[NODE, NODE, limit], Policy::NoEviction);
            cluster.world.setup.compression = stdx::stores::Compression::Auto;
            cluster.start(3).unwrap();
            cluster.write("SET k# @", 0..1_000);
            cluster.world.end_process(2);
            cluster.wait(COPY_DELAY);
            cluster.start(3).unwrap();
            assert!(cluster.peak_percent <= PEAK_PERCENT_MAX, "{}% of {limit}", cluster.peak_percent);
        }
    });
}

#[test]
fn a_small_node_takes_its_share() {
    let mut cluster = started(&[NODE, NODE, NODE, NODE / 5], 3, "allkeys-lru");
    cluster.write("SET k# @", 0..2_600);
    cluster.world.start(3);
    cluster.write("SET k# @", 2_600..3_600);
    rest(&mut cluster).unwrap();
    assert_eq!(cluster.missing("EXISTS k#", 0..3_600), 0);
    assert!(cluster.percents().iter().all(|it| (55..75).contains(it)), "{:?}", cluster.percents());
}

#[test]
fn a_backlog_costs_a_cache_no_write() {
    let percent_used = |seed, policy, database| {
        let mut cluster = started_with_seed(seed, &[NODE; 3], 3, policy);
        cluster.write("STORE CREATE jobs DB 1 PLACEMENT together POLICY noeviction", 0..1);
        cluster.write("SET k# @ EX 999", 0..5_000);
        for turn in 0..260 {
            let pushes = [vec![format!("SELECT {database}")], lines("RPUSH {queue} @", 0..10)].concat();
            assert_eq!(cluster.refusals(turn % 3, &pushes), Ok(0));
            cluster.write("SET new# @ EX 999", turn * 24..(turn + 1) * 24);
        }
        let percent = cluster.total_percent();
        rest(&mut cluster).unwrap();
        percent
    };
    for (policy, database) in [("volatile-lru", 0), ("allkeys-lru", 1)] {
        // The third node can hold no more than the two with the backlog have room for. A move lowers that briefly.
        let percents = [1, 2, 3].map(|seed| percent_used(seed, policy, database));
        assert!(percents.iter().sum::<u64>() >= 3 * 80, "{policy}: {percents:?}");
    }
}

#[test]
fn queues_move_apart_and_are_refused_where_they_cannot() {
    let test = || {
        for nodes in [4, 3] {
            let mut cluster = started(&vec![NODE; nodes], nodes, "noeviction");
            let map = cluster.control().map();
            let held = |key: &String| {
                map.assignment(stdx::PartitionId::of_key(key.as_bytes(), map.partitions)).unwrap()
            };
            let keys = lines("queue#", 0..99);
            let other = keys
                .iter()
                .find(|it| {
                    held(it).primary != held(&keys[0]).primary
                        && held(it).replicas().eq(held(&keys[0]).replicas())
                })
                .unwrap();
            let refused: usize = [&keys[0], other]
                .repeat(330)
                .into_iter()
                .map(|key| cluster.refused(&format!("RPUSH {key} @"), 0..10))
                .sum();
            assert_eq!(refused > 0, nodes == 3, "{refused} at {:?}%", cluster.percents());
            rest(&mut cluster).unwrap();
            for node in 0..nodes {
                assert_eq!(cluster.refusals(node, &lines("SET {other}# v", 0..9)), Ok(0));
            }
        }
    };
    test();
    assert!(fails_with("give-unlimited-credit", test));
}

#[test]
fn what_is_large_and_in_use_stays() {
    // Whether the hash's primary is asked to evict depends on how the samples of idle times fall.
    let one_value = [1, 8, 25, 32].map(|seed| (seed, "HSET large f# @", "HGET large f#", 1));
    for (seed, write, read, keys) in
        one_value.into_iter().chain([(1, "SET {large}# @", "GET {large}#", 2_200)])
    {
        let mut cluster = started_with_seed(seed, &[NODE; 3], 3, "allkeys-lru");
        cluster.write(write, 0..2_200);
        for turn in 0..60 {
            assert_eq!(cluster.missing(read, 0..keys), 0, "{write}, turn {turn}");
            cluster.write("SET k# @", turn * 150..(turn + 1) * 150);
        }
        assert_eq!(cluster.missing("EXISTS k#", 0..4_000), 4_000);
        // About two seconds of writes fit, and times of use are whole seconds.
        assert_eq!(cluster.missing("EXISTS k#", 7_000..9_000), 0, "seed {seed}");
        rest(&mut cluster).unwrap();
    }
}

#[test]
fn use_survives_a_rolling_restart() {
    let test = || {
        for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-s3fifo", "allkeys-gdsf", "allkeys-adaptive"] {
            let mut cluster = started(&[NODE; 3], 3, policy);
            cluster.write("SET k# @", 0..4_400);
            for _ in 0..4 {
                assert_eq!(cluster.missing("GET k#", 0..1_000), 0);
                cluster.wait(Duration::from_secs(1));
            }
            cluster.restart_each();
            cluster.write("SET n# @", 0..2_500);
            assert_eq!(cluster.missing("EXISTS k#", 0..1_000), 0, "{policy}");
        }
    };
    test();
    assert!(fails_with("forget-the-use-of-keys", test));
}

#[test]
fn moves_end_under_a_steady_load() {
    let mut cluster = started(&[NODE, 2 * NODE, 3 * NODE / 2], 3, "allkeys-lru");
    let mut versions = Vec::new();
    for round in 0..6 {
        for turn in round * 200..(round + 1) * 200 {
            cluster.write("SET {tag}# @", turn * 12..(turn + 1) * 12);
            cluster.write("SET k# @", turn * 24..(turn + 1) * 24);
        }
        versions.push(cluster.control().map().version);
    }
    assert_eq!(versions[3], versions[5], "{versions:?}");
    assert!(cluster.total_percent() >= 95, "{:?}", cluster.percents());
}

#[test]
fn a_lowered_limit_evicts_no_more_than_it_must() {
    let test = || {
        let mut cluster = started(&[NODE; 3], 3, "allkeys-lru");
        cluster.write("SET k# @", 0..5_000);
        for machine in &mut cluster.world.machines {
            machine.limit_memory(NODE * 2 / 5);
        }
        cluster.wait(Duration::from_secs(3));
        assert!(cluster.percents().iter().all(|it| (90..=101).contains(it)), "{:?}", cluster.percents());
    };
    test();
    assert!(fails_with("lower-the-limit-at-once", test));
}
