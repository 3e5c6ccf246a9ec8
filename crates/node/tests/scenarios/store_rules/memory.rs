//! `MAXMEMORY` and `POLICY`.

use super::{SETTLE, client_of, define, figure};
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use store::eviction::Policy;

const LIMIT: u64 = 200_000;
/// About as many keys as fit.
const KEYS: usize = 380;
const FULL: &str = "OOM command not allowed when used memory > 'maxmemory' of store 's'.";

/// A cluster with the store `s` in database 1, and a client of that.
fn limited(setup: Setup, rules: &str) -> (Cluster, ClientId) {
    let mut cluster = Cluster::settled(setup);
    define(&mut cluster, format!("CREATE s DB 1 MAXMEMORY {LIMIT} {rules}").trim_end());
    let client = client_of(&mut cluster, 0, "s");
    (cluster, client)
}

/// What the running primaries hold of database 1 at this moment, in percent of the limit.
fn percent(cluster: &Cluster) -> u64 {
    let stores = cluster.nodes.iter().filter(|node| !node.paused).flat_map(|node| node.shared.info().stores);
    let used: u64 = stores.filter(|store| store.db == 1).map(|store| store.figures.used_memory).sum();
    (used * 100).div_ceil(LIMIT)
}

/// Pipelines a command with `#` for a number and `V` for a value. Returns the errors and the highest percent.
fn write(cluster: &mut Cluster, client: ClientId, command: &str, count: usize) -> (usize, u64) {
    let command = command.replace(" V", &format!(" {}", "v".repeat(480)));
    (0..count).for_each(|number| cluster.send(client, &command.replace('#', &number.to_string())));
    let (mut left, mut errors, mut peak) = (count, 0, 0);
    cluster.until("all are answered", |cluster| {
        let before = left;
        while let Some(reply) = cluster.reply(client) {
            assert!(!reply.is_error() || text(&reply).contains("OOM"), "{}", text(&reply));
            (left, errors) = (left - 1, errors + usize::from(reply.is_error()));
        }
        peak = if left < before { peak.max(percent(cluster)) } else { peak };
        left == 0
    });
    (errors, peak)
}

#[track_caller]
fn overflow(cluster: &mut Cluster, client: ClientId, command: &str) {
    let (errors, peak) = write(cluster, client, command, 2 * KEYS);
    let end = percent(cluster);
    assert!(errors == 0 && peak <= 105 && end >= 95, "{command}: {errors} errors, peak {peak}%, then {end}%");
}

#[test]
fn every_policy_keeps_the_limit_and_evicts_only_its_store() {
    let (mut cluster, client) = limited(Setup::default(), "");
    let other = cluster.connect(1);
    write(&mut cluster, other, "SET k# V EX 100", 50);
    for policy in Policy::all().skip(1) {
        define(&mut cluster, &format!("SET s POLICY {}", policy.name()));
        let stays = if policy.name().starts_with("volatile") { "SET stays v" } else { "DEL stays" };
        cluster.call(client, stays);
        overflow(&mut cluster, client, &format!("SET {}# V EX 1000", policy.name()));
        cluster.check(client, "EXISTS stays", if stays.starts_with("SET") { "(1)" } else { "(0)" });
    }
    cluster.check(other, "DBSIZE", "(50)");
}

#[test]
fn the_whole_limit_is_used_and_kept_wherever_the_keys_are() {
    for (nodes, rules, key) in
        [(3, "", "k#"), (3, "", "{t}#"), (3, "PLACEMENT together", "k#"), (1, "", "k#")]
    {
        let (mut cluster, client) = limited(Setup { nodes, ..Setup::default() }, rules);
        write(&mut cluster, client, &format!("SET a{key} V"), KEYS * 9 / 10);
        assert_eq!(figure(&mut cluster, client, "s", "evicted_keys"), 0, "{rules} {key}");
        overflow(&mut cluster, client, &format!("SET b{key} V"));
        cluster.run(SETTLE * 2);
        assert!(percent(&cluster) <= 100, "{rules} {key}");
    }
}

#[test]
fn other_kinds_of_writes_keep_the_limit() {
    let (mut cluster, client) = limited(Setup::default(), "");
    overflow(&mut cluster, client, "HSET h# f V");
    overflow(&mut cluster, client, "MSET a# V b# v");
    overflow(&mut cluster, client, "EVAL redis.call('set',KEYS[1],ARGV[1]) 1 e# V");
    let large = "v".repeat(LIMIT as usize / 3);
    cluster.check(client, &format!("SET large {large}"), "OK");
    cluster.run(SETTLE);
    cluster.check(client, "EXISTS large", "(1)");
    assert!((90..=100).contains(&percent(&cluster)), "{}", percent(&cluster));
}

#[test]
fn room_goes_to_the_node_that_is_written_to() {
    let (mut cluster, client) = limited(Setup::default(), "");
    for node in [0, 1, 1] {
        let tag = cluster.key_on(node, "tag");
        overflow(&mut cluster, client, &format!("SET {{{tag}}}# V"));
    }
    let keys = cluster.nodes[1].shared.keys_as_primary(1).0;
    assert!(keys as usize > KEYS / 2, "{keys}");
}

#[test]
fn a_full_store_that_may_not_evict_refuses_writes_by_its_name() {
    for (rules, key) in
        [("noeviction", "k#"), ("volatile-lru", "{t}#"), ("noeviction PLACEMENT together", "k#")]
    {
        let (mut cluster, client) = limited(Setup::default(), &format!("POLICY {rules}"));
        let (errors, peak) = write(&mut cluster, client, &format!("SET {key} V"), 2 * KEYS);
        assert!((100..=105).contains(&peak), "{rules}: {peak}");
        cluster.run(SETTLE);
        let other = cluster.connect(1);
        cluster.check(other, "SET a v", "OK");
        for (client, commands) in [
            (client, "SET a v"),
            (client, "RPUSH b v"),
            (client, "MSET a v b v c v d v"),
            (client, "MULTI; INCR a; EXEC"),
            (client, "MULTI; INCR a; INCR b; INCR c; EXEC"),
            (client, "EVAL redis.call('incr',KEYS[1]) 1 a"),
            (client, "EVAL redis.call('incr',KEYS[1]) 3 a b c"),
            (other, "COPY a b DB 1"),
            (other, "MOVE a 1"),
        ] {
            let replies: String = commands.split("; ").map(|it| text(&cluster.call(client, it))).collect();
            assert!(
                replies.contains(FULL) || replies.contains("with PLACEMENT together"),
                "{rules}: {commands}: {replies}"
            );
        }
        cluster.check(client, "DBSIZE", &format!("({})", 2 * KEYS - errors));
        write(&mut cluster, client, &format!("DEL {key}"), 40);
        assert_eq!(write(&mut cluster, client, "SET new# V", 10).0, 0, "{rules}");
    }
}

#[test]
fn a_write_that_waits_for_room_is_not_overtaken() {
    let (mut cluster, client) = limited(Setup::default(), "POLICY noeviction");
    let (key, value) = (cluster.key_on(1, "list"), "v".repeat(1_000));
    for _ in 0..150 {
        cluster.send(client, &format!("RPUSH {key} {value}"));
        cluster.send(client, &format!("LLEN {key}"));
    }
    for reply in 2..302 {
        assert_eq!(text(&cluster.wait(client)), format!("({})", reply / 2));
    }
}

#[test]
fn a_new_limit_takes_effect_without_writes() {
    let (mut cluster, client) = limited(Setup::default(), "");
    define(&mut cluster, "SET s MAXMEMORY 0");
    assert!(write(&mut cluster, client, "SET k# V", 4 * KEYS).1 > 350);
    for (limit, expected) in [(LIMIT, 95..=100), (LIMIT / 2, 47..=50)] {
        define(&mut cluster, &format!("SET s MAXMEMORY {limit}"));
        cluster.run(SETTLE * 2);
        assert!(expected.contains(&percent(&cluster)), "{}", percent(&cluster));
    }
}

#[test]
fn moving_partitions_evicts_nothing_and_the_limit_holds_afterwards() {
    let (mut cluster, client) = limited(Setup::default(), "");
    write(&mut cluster, client, "SET a# V", KEYS * 9 / 10);
    cluster.nodes[2].paused = true;
    cluster.fail_over(2);
    cluster.run(SETTLE);
    cluster.check(client, "DBSIZE", &format!("({})", KEYS * 9 / 10));
    overflow(&mut cluster, client, "SET b# V");
    cluster.run(SETTLE * 2);
    let keys = text(&cluster.call(client, "DBSIZE"));
    cluster.restart(2);
    cluster.take_back(2);
    (cluster.control.plans, cluster.control.coordinates) = (true, true);
    cluster.until_settled();
    cluster.check(client, "DBSIZE", &keys);
    overflow(&mut cluster, client, "SET c# V");
}

#[test]
fn under_the_limit_of_a_node_each_store_has_its_policy() {
    for policy in ["noeviction", "allkeys-lru", "allkeys-random", "volatile-ttl"] {
        let limited = Some((0, LIMIT, Policy::parse(policy).expect("one of ours")));
        let mut cluster = Cluster::settled(Setup { limited, others_limit: LIMIT, ..Setup::default() });
        define(&mut cluster, "CREATE cache POLICY allkeys-lfu");
        define(&mut cluster, "CREATE queue");
        let [cache, queue, rest] = ["cache", "queue", "default"].map(|name| client_of(&mut cluster, 0, name));
        write(&mut cluster, queue, "SET early# V EX 100", 50);
        define(&mut cluster, "SET queue POLICY noeviction");
        let others = if policy == "noeviction" { 1 } else { 20 };
        for (client, name, batches) in [(cache, "c", 20), (queue, "q", 2), (rest, "r", others)] {
            for batch in 0..batches {
                let command = format!("SET {name}{batch}:# V EX 1000");
                assert_eq!(write(&mut cluster, client, &command, 30).0, 0, "{policy}: {command}");
            }
        }
        cluster.check(queue, "DBSIZE", "(110)");
        assert!(figure(&mut cluster, rest, "cache", "evicted_keys") > 0);
        assert_eq!(figure(&mut cluster, rest, "default", "evicted_keys") > 0, policy != "noeviction");
    }
}

#[test]
fn a_value_above_the_limit_is_refused_and_evicts_nothing() {
    let (mut cluster, client) = limited(Setup::default(), "");
    write(&mut cluster, client, "SET k# V", 20);
    let value = "v".repeat(LIMIT as usize + 1);
    for command in ["SET a", "SET b", "SET c", "APPEND k1", "HSET h f", "RPUSH l", "MSET a 1 b 2 c"] {
        let reply = text(&cluster.call(client, &format!("{command} {value}")));
        assert!(reply.contains("a value is larger than 'maxmemory' of store 's'"), "{command}: {reply}");
    }
    cluster.check(client, "DBSIZE", "(20)");
    define(&mut cluster, "SET s MAXMEMORY 0");
    cluster.check(client, &format!("SET a {value}"), "OK");
}

#[test]
fn invalidated_keys_go_before_live_ones_are_evicted() {
    for (rules, invalidation) in [("", "TAG.INVALIDATE t"), ("PLACEMENT together", "DELPREFIX old")] {
        let (mut cluster, client) = limited(Setup { nodes: 1, ..Setup::default() }, rules);
        write(&mut cluster, client, "SET live# V", KEYS / 10);
        write(&mut cluster, client, "SET old# V TAGS 1 t", KEYS * 7 / 10);
        cluster.check(client, invalidation, "OK");
        assert!(percent(&cluster) > 70, "the sweep has not come yet");
        write(&mut cluster, client, "SET new# V", KEYS * 7 / 10);
        assert_eq!(figure(&mut cluster, client, "s", "evicted_keys"), 0, "{invalidation}");
    }
}

#[test]
fn a_large_copy_that_does_not_fit_beside_its_source_is_refused() {
    let (mut cluster, client) = limited(Setup::default(), "POLICY allkeys-lru");
    define(&mut cluster, "SET s MAXMEMORY 3000000");
    let (from, to) = (cluster.key_on(0, "from"), cluster.key_on(1, "to"));
    cluster.check(client, &format!("SETRANGE {from} 1999999 x"), "(2000000)");
    let reply = text(&cluster.call(client, &format!("COPY {from} {to}")));
    assert!(reply.contains(commands::error::NO_ROOM), "{reply}");
    cluster.check(client, &format!("RENAME {from} {to}"), "OK");
    cluster.run(SETTLE);
    cluster.check(client, &format!("STRLEN {to}"), "(2000000)");
}
