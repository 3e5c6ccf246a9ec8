//! `maxmemory` on nodes that hold replicas of each other's partitions.

use crate::harness::{COPY_DELAY, Cluster, Setup, fails_with, id};
use Ordering::Relaxed;
use cluster::map::MapCommand;
use cluster::planner::{self, PlanLimits};
use std::sync::atomic::Ordering;
use std::time::Duration;
use store::eviction::Policy;

const LIMIT: u64 = 400_000;

/// Nodes that all hold everything; the last has only `percent` percent of the others' memory.
fn unequal(nodes: u8, percent: u64, policy: &str) -> Cluster {
    let (copies, nodes) = (nodes, usize::from(nodes));
    let limited = Some((nodes - 1, LIMIT * percent / 100, Policy::parse(policy).expect("one of ours")));
    Cluster::settled(Setup { nodes, copies, limited, others_limit: LIMIT, ..Setup::default() })
}

/// Writes `keys` keys of 500 bytes through the first node; none may be refused.
fn write(cluster: &mut Cluster, prefix: &str, keys: usize, options: &str) {
    let (client, value) = (cluster.connect(0), "v".repeat(500));
    for number in 0..keys {
        cluster.check(client, &format!("SET {prefix}{number} {value}{options}"), "OK");
    }
    cluster.run(Duration::from_millis(200));
}

/// Of the keys with a TTL that the last node holds, the percent that are its own.
fn own_percent(cluster: &Cluster) -> u64 {
    let own: Vec<u64> = cluster.nodes.iter().map(|node| node.shared.keys_as_primary(0).1).collect();
    own[own.len() - 1] * 100 / own.iter().sum::<u64>()
}

#[test]
fn the_node_with_less_room_keeps_a_part_for_its_own_keys() {
    for (nodes, percent, least) in [(2, 98, 30), (2, 70, 30), (3, 95, 18)] {
        let mut cluster = unequal(nodes, percent, "allkeys-lru");
        write(&mut cluster, "key", 3_000, " EX 1000");
        assert!(own_percent(&cluster) >= least, "{nodes} nodes, {percent}%: {}", own_percent(&cluster));
        let used = cluster.nodes[usize::from(nodes) - 1].shared.data_bytes() * 100 / LIMIT;
        assert!((percent - 5..=percent).contains(&used), "{nodes} nodes: {used}% of {percent}%");
    }
}

#[test]
fn an_empty_cache_that_is_filled_at_once_evicts_and_refuses_nothing() {
    let test = || {
        let mut cluster = unequal(2, 70, "allkeys-lru");
        let (client, value) = (cluster.connect(0), "v".repeat(5_000));
        let tag = cluster.key_on(0, "k");
        cluster.run(Duration::from_millis(200));
        cluster.net.stall(0, 1, true);
        (0..100).for_each(|number| cluster.send(client, &format!("SET {{{tag}}}{number} {value}")));
        cluster.run(Duration::from_millis(5));
        cluster.net.stall(0, 1, false);
        (0..100).for_each(|_| assert_eq!(crate::harness::client::text(&cluster.wait(client)), "OK"));
    };
    test();
    assert!(fails_with("refuse-by-an-old-survey", test));
}

#[test]
fn a_cold_key_that_is_locked_does_not_stop_eviction() {
    let test = || {
        let limited = Some((0, LIMIT, Policy::parse("allkeys-lru").expect("one of ours")));
        let mut cluster = Cluster::settled(Setup { nodes: 3, copies: 1, limited, ..Setup::default() });
        let (cold, far, tag) = (cluster.key_on(0, "cold"), cluster.key_on(2, "far"), cluster.key_on(0, "k"));
        let (holder, writer, value) = (cluster.connect(1), cluster.connect(0), "v".repeat(500));
        cluster.check(writer, &format!("SET {cold} 1"), "OK");
        cluster.net.stall(1, 2, true);
        cluster.send(holder, &format!("MSET {cold} 2 {far} 2"));
        cluster.run(Duration::from_millis(5));
        (0..3_000).for_each(|number| cluster.send(writer, &format!("SET {{{tag}}}{number} {value}")));
        (0..3_000).for_each(|_| assert_eq!(crate::harness::client::text(&cluster.wait(writer)), "OK"));
        let used = cluster.nodes[0].shared.data_bytes();
        assert!(used <= LIMIT * 105 / 100, "{used}");
        cluster.net.stall(1, 2, false);
        assert_eq!(crate::harness::client::text(&cluster.wait(holder)), "OK");
    };
    test();
    assert!(fails_with("try-the-same-victim-again", test));
}

#[test]
fn a_transaction_that_overwrites_keys_evicts_none() {
    let limited = Some((0, LIMIT, Policy::parse("allkeys-lru").expect("one of ours")));
    let mut cluster = Cluster::settled(Setup { limited, others_limit: LIMIT, ..Setup::default() });
    write(&mut cluster, "key", 700, "");
    let (client, value) = (cluster.connect(0), "w".repeat(500));
    let pairs: String = (0..700).map(|number| format!(" key{number} {value}")).collect();
    // Prepare records stay while a replica is slow.
    cluster.net.stall(2, 0, true);
    cluster.send(client, &format!("MSET{pairs}"));
    cluster.run(Duration::from_millis(200));
    cluster.net.stall(2, 0, false);
    assert_eq!(crate::harness::client::text(&cluster.wait(client)), "OK");
    cluster.check(client, "DBSIZE", "(700)");
}

#[test]
fn keys_that_may_not_be_evicted_are_no_reserve() {
    let mut cluster = unequal(2, 97, "volatile-lru");
    write(&mut cluster, "stays", 400, "");
    write(&mut cluster, "key", 2_000, " EX 1000");
    assert!(own_percent(&cluster) >= 25, "{}", own_percent(&cluster));
}

#[test]
fn a_crowded_partition_leaves_the_used_keys_of_its_replica_alone() {
    let mut cluster = unequal(2, 90, "allkeys-lru");
    let (crowded, quiet) = (cluster.key_on(0, "crowded"), cluster.key_on(1, "quiet"));
    write(&mut cluster, &format!("{{{quiet}}}"), 50, "");
    let client = cluster.connect(1);
    let touch: String = (0..50).map(|number| format!(" {{{quiet}}}{number}")).collect();
    for turn in 0..20 {
        cluster.check(client, &format!("TOUCH{touch}"), "(50)");
        write(&mut cluster, &format!("{{{crowded}}}{turn}:"), 100, "");
    }
    assert_eq!(cluster.nodes[1].shared.keys_as_primary(0).0, 50);
    assert!(cluster.nodes[1].shared.data_bytes() <= LIMIT * 90 / 100);
}

#[test]
fn a_small_replica_limits_its_primary_until_it_is_gone() {
    let mut cluster = unequal(2, 10, "allkeys-lru");
    let prefix = format!("{{{}}}", cluster.key_on(0, "tag"));
    write(&mut cluster, &prefix, 1_000, "");
    let used = |cluster: &Cluster| cluster.nodes[0].shared.data_bytes() * 100 / LIMIT;
    assert!((9..=10).contains(&used(&cluster)), "{}", used(&cluster));
    cluster.nodes[1].paused = true;
    cluster.fail_over(1);
    write(&mut cluster, &prefix, 1_000, "");
    assert!(used(&cluster) >= 98, "{}", used(&cluster));
}

#[test]
fn survivors_without_room_make_the_missing_copies_when_there_is_some() {
    let limited = Some((0, LIMIT, Policy::NoEviction));
    let mut cluster = Cluster::settled(Setup { partitions: 256, limited, ..Setup::default() });
    let used = |cluster: &Cluster| cluster.nodes[0].shared.data_bytes() * 100 / LIMIT;
    let (client, value, mut keys) = (cluster.connect(1), "v".repeat(500), 0);
    while used(&cluster) < 99 {
        cluster.check(client, &format!("SET key{keys} {value}"), "OK");
        keys += 1;
    }
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    (cluster.control.plans, cluster.control.coordinates) = (true, true);
    cluster.run(2 * COPY_DELAY);
    assert!(used(&cluster) < 115, "all copies would take 150%: {}", used(&cluster));
    cluster.check(client, "DBSIZE", &format!("({keys})"));
    cluster.check(client, "FLUSHALL", "OK");
    cluster.until_settled();
}

/// Keys of which the first `nodes` nodes are primary.
fn keys(cluster: &Cluster, nodes: usize) -> u64 {
    cluster.nodes[..nodes].iter().map(|node| node.shared.keys_as_primary(0).0).sum()
}

/// A full cache of three nodes whose last has just been failed over, and the keys that it had before.
fn bereft() -> (Cluster, u64) {
    let limited = Some((0, LIMIT, Policy::parse("allkeys-lru").expect("one of ours")));
    let mut cluster = Cluster::settled(Setup { limited, others_limit: LIMIT, ..Setup::default() });
    write(&mut cluster, "key", 1_500, "");
    let before = keys(&cluster, 3);
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    (cluster.control.plans, cluster.control.coordinates) = (true, true);
    (cluster, before)
}

#[test]
fn a_full_cache_evicts_for_missing_copies_only_when_their_node_stays_away() {
    let (mut cluster, before) = bereft();
    cluster.run(COPY_DELAY * 3 / 4);
    assert!(keys(&cluster, 2) * 100 >= before * 95, "{} of {before}", keys(&cluster, 2));
    cluster.until_settled();
    cluster.run(Duration::from_millis(200));
    assert!(keys(&cluster, 2) * 100 <= before * 75, "{} of {before}", keys(&cluster, 2));
}

#[test]
fn last_copies_of_a_node_that_wants_to_stop_are_taken_without_delay() {
    let (mut cluster, _) = bereft();
    let has_last = |cluster: &Cluster| cluster.control.map.assignments.iter().any(|it| it.in_sync == [id(0)]);
    cluster.run(COPY_DELAY / 4);
    assert!(has_last(&cluster));
    cluster.nodes[0].shared.ask_for_copies();
    cluster.run(COPY_DELAY / 2);
    assert!(!has_last(&cluster));
}

#[test]
fn no_node_evicts_for_copies_that_a_returning_node_has_kept() {
    let (mut cluster, before) = bereft();
    (cluster.nodes[2].paused, cluster.control.plans, cluster.control.coordinates) = (false, false, false);
    cluster.take_back(2);
    // It catches up slowly: with one partition so far.
    let one = planner::plan(&cluster.control.map, PlanLimits { learners_per_node_max: 1, changes_max: 1 });
    cluster.commit(&MapCommand::Changes(one));
    cluster.run(Duration::from_secs(2));
    assert!(keys(&cluster, 2) * 100 >= before * 98, "{} of {before}", keys(&cluster, 2));
}

#[test]
fn no_key_is_evicted_for_memory_in_transit() {
    let test = || {
        let mut cluster = unequal(2, 100, "allkeys-lru");
        write(&mut cluster, "old", 300, "");
        cluster.nodes[0].allocated.store(10 * LIMIT, Relaxed);
        write(&mut cluster, "new", 10, "");
        assert_eq!(keys(&cluster, 2), 310);
    };
    test();
    assert!(fails_with("evict-for-what-is-in-transit", test));
}

#[test]
fn nothing_is_evicted_for_a_large_value_that_replaces_one() {
    let limited = Some((0, 3 * LIMIT, Policy::parse("allkeys-lru").expect("one of ours")));
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, limited, ..Setup::default() });
    write(&mut cluster, "key", 1_000, "");
    let client = cluster.connect(0);
    for _ in 0..2 {
        cluster.check(client, &format!("SET large {}", "v".repeat(LIMIT as usize)), "OK");
        assert_eq!(keys(&cluster, 1), 1_001);
    }
}

#[test]
fn keys_are_evicted_only_for_a_large_value_that_is_stored() {
    let limited = Some((0, 2 * LIMIT, Policy::parse("allkeys-lru").expect("one of ours")));
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, limited, ..Setup::default() });
    write(&mut cluster, "key", 1_000, "");
    let client = cluster.connect(0);
    let large = "v".repeat(LIMIT as usize);
    for command in [
        "SET missing @ XX",
        "SET key1 @ NX",
        "SET key1 @ IFEQ other",
        "SET missing @ EX 0",
        "SET missing @ UNKNOWN",
        "SETEX missing soon @",
        "SETNX key1 @",
        "MSETNX missing @ key1 v",
        "RPUSHX missing @",
        "RPUSH key1 @",
        "HSET key1 field @",
        "XADD missing NOMKSTREAM * field @",
        "CACHE.FILL missing t0 @",
        "RESTORE missing 0 @",
    ] {
        cluster.call(client, &command.replace('@', &large));
        assert_eq!(keys(&cluster, 1), 1_000, "{command}");
    }
    cluster.check(client, &format!("SET missing {large} NX"), "OK");
    let bytes = cluster.nodes[0].shared.data_bytes();
    assert!(bytes <= 2 * LIMIT, "{bytes} bytes");
    cluster.check(client, "EXISTS missing", "(1)");
}

#[test]
fn every_worker_of_the_node_purges_its_memory() {
    let mut cluster = Cluster::settled(Setup { workers: 3, ..Setup::default() });
    let client = cluster.connect(0);
    cluster.check(client, "MEMORY PURGE", "OK");
    cluster.until("all have purged", |cluster| cluster.nodes[0].purges.load(Ordering::Relaxed) == 3);
}

#[test]
fn a_flood_of_prefix_deletions_evicts_nothing() {
    for nodes in [1, 3] {
        let mut cluster = unequal(nodes, 100, "allkeys-lru");
        write(&mut cluster, "key", 450, "");
        let client = cluster.connect(0);
        (0..2_000).for_each(|number| cluster.send(client, &format!("DELPREFIX other{number}")));
        for _ in 0..2_000 {
            assert_eq!(crate::harness::client::text(&cluster.wait(client)), "OK");
            let bytes = cluster.nodes[0].shared.data_bytes();
            assert!(nodes > 1 || bytes < LIMIT, "{bytes}");
        }
        cluster.check(client, "DBSIZE", "(450)");
    }
}

#[test]
fn memory_that_another_primary_has_freed_is_used_at_once() {
    let mut cluster = unequal(2, 100, "noeviction");
    let (freed, written) = (cluster.key_on(1, "freed"), cluster.key_on(0, "written"));
    let (client, value) = (cluster.connect(0), "v".repeat(LIMIT as usize * 55 / 100));
    for _ in 0..5 {
        cluster.check(client, &format!("SET {freed} {value}"), "OK");
        cluster.run(Duration::from_millis(210));
        cluster.check(client, &format!("DEL {freed}"), "(1)");
        cluster.check(client, &format!("SET {written} {value}"), "OK");
        cluster.check(client, &format!("SET {written} small"), "OK");
        cluster.run(Duration::from_millis(200));
    }
}

#[test]
fn a_script_keeps_only_what_fits_until_it_commits() {
    let mut cluster = unequal(2, 100, "noeviction");
    let (client, subscriber) = (cluster.connect(0), cluster.connect(1));
    cluster.call(subscriber, "SUBSCRIBE news");
    let mut repeat = |calls: &str| {
        let script = format!("local v = string.rep('x', 20000) for i = 1, 400 do {calls} end return 1");
        cluster.send_words(client, &[b"EVAL", script.as_bytes(), b"0"]);
        crate::harness::client::text(&cluster.wait(client))
    };
    assert_eq!(repeat("redis.call('SET', i % 2, v .. i)"), "(1)");
    for calls in ["redis.call('SET', i, v)", "redis.call('APPEND', 0, v)", "redis.call('PUBLISH', 'news', v)"]
    {
        assert!(repeat(calls).starts_with("-OOM"), "{calls}");
    }
    cluster.nodes[1].paused = true;
    cluster.fail_over(1);
    cluster.check(client, "DBSIZE", "(2)");
    cluster.check(client, "GETRANGE 0 20000 -1", "\"400\"");
    cluster.check(client, "GETRANGE 1 20000 -1", "\"399\"");
}

#[test]
fn short_commands_of_a_multi_allocate_only_so_much() {
    for tag in ["", "{one}"] {
        let mut cluster = unequal(2, 100, "noeviction");
        let client = cluster.connect(0);
        cluster.check(client, "MULTI", "OK");
        (0..100).for_each(|key| cluster.check(client, &format!("SETRANGE {tag}{key} 500000 x"), "QUEUED"));
        assert!(
            crate::harness::client::text(&cluster.call(client, "EXEC")).matches("OOM").count() > 70,
            "{tag}"
        );
    }
}

#[test]
fn a_script_writes_all_that_fits_if_the_system_has_room_for_its_copies() {
    const LIMIT: u64 = 16 << 20;
    for (system_memory, keys, expected) in
        [(1 << 30, 500, "(1)"), (1 << 30, 1_000, "-OOM"), (2 * LIMIT, 500, "-OOM")]
    {
        let limited = Some((0, LIMIT, Policy::NoEviction));
        let setup =
            Setup { nodes: 2, copies: 2, limited, others_limit: LIMIT, system_memory, ..Setup::default() };
        let mut cluster = Cluster::settled(setup);
        let client = cluster.connect(0);
        let script = format!(
            "local v = string.rep('x', 20000) for i = 1, {keys} do redis.call('SET', '{{a}}' .. i, v) end return 1"
        );
        cluster.send_words(client, &[b"EVAL", script.as_bytes(), b"1", b"{a}"]);
        let reply = crate::harness::client::text(&cluster.wait(client));
        assert!(reply.starts_with(expected), "{keys} keys in {system_memory} bytes: {reply}");
        cluster.check(client, "DBSIZE", &format!("({})", if expected == "(1)" { keys } else { 0 }));
    }
}

#[test]
fn a_multi_queues_only_what_fits() {
    let mut cluster = unequal(2, 100, "allkeys-lru");
    let (client, set) = (cluster.connect(0), format!("SET key {}", "v".repeat(20_000)));
    cluster.check(client, "MULTI", "OK");
    let mut code = |line: &str| crate::harness::client::code(&cluster.call(client, line));
    assert!((0..200).any(|_| code(&set) == "OOM"));
    assert_eq!(code("EXEC"), "EXECABORT");
    cluster.check(client, "DBSIZE", "(0)");
}

#[test]
fn a_node_that_returns_from_a_hang_evicts_no_key_in_use() {
    let test = || {
        let cluster = &mut unequal(2, 100, "allkeys-lru");
        let (client, touch): (_, String) =
            (cluster.connect(0), (0..60).map(|number| format!(" hot{number}")).collect());
        write(cluster, "hot", 60, "");
        for turn in 0..90 {
            if turn == 30 {
                cluster.nodes[1].paused = true;
                cluster.fail_over(1);
            } else if turn == 60 {
                cluster.nodes[1].paused = false;
                cluster.run_worker(1, 0);
                cluster.run(Duration::from_millis(150));
                (cluster.control.plans, cluster.control.coordinates) = (true, true);
                cluster.take_back(1);
                cluster.until_settled();
            }
            write(cluster, &format!("cold{turn}:"), 30, "");
            cluster.check(client, &format!("TOUCH{touch}"), "(60)");
        }
    };
    test();
    assert!(fails_with("keep-the-evictor-through-a-hang", test));
}
