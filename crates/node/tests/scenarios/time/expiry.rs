//! Rules 10 and 21: only a key's primary expires it, and a key that was seen expired stays so.

use super::ms;
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, id};
use cluster::map::PartitionOp;
use stdx::Wall;

/// Each way to find `KEY` (with the field `f`) expired, and its reply. `OTHER` has another primary.
const LOOKS: [(&str, &str); 9] = [
    ("GET KEY", "nil"),
    ("MGET KEY KEY", "[nil nil]"),
    ("MGET KEY OTHER", "[nil nil]"),
    ("EXISTS KEY OTHER", "(0)"),
    ("TTL KEY", "(-2)"),
    ("EXPIRE KEY 100", "(0)"),
    ("KEYS *", "[]"),
    ("EVAL_RO return(redis.call('GET',KEYS[1])) 1 KEY", "nil"),
    ("HGET KEY f", "nil"),
];

fn set_clock(cluster: &Cluster, node: usize, by_ms: i64) {
    let clock = &cluster.own_clocks[node];
    clock.set_wall(Wall(clock.wall().0.saturating_add_signed(by_ms)));
}

#[test]
fn rule_10_a_key_that_was_seen_expired_stays_so_when_the_clock_goes_back() {
    let mut cluster = Cluster::skewed(Setup { replica_reads: false, ..Setup::default() }, &[0; 3]);
    let (key, other) = (cluster.key_on(0, "key"), cluster.key_on(1, "other"));
    let clients = [cluster.connect(0), cluster.connect(2)];
    cluster.run(ms(700));
    for ((look, reply), client) in LOOKS.into_iter().flat_map(|look| clients.map(|client| (look, client))) {
        let look = look.replace("OTHER", &other).replace(" KEY", &format!(" {key}"));
        if look.starts_with('H') {
            cluster.call(client, &format!("HSET {key} f 1 g 1"));
            cluster.check(client, &format!("HPEXPIRE {key} 5000 FIELDS 1 f"), "[(1)]");
        } else {
            cluster.check(client, &format!("SET {key} 1 PX 5000"), "OK");
        }
        // Too short for active expiry, most of the time.
        set_clock(&cluster, 0, 10_000);
        cluster.check(client, &look, reply);
        set_clock(&cluster, 0, -10_000);
        cluster.check(client, &look, reply);
    }
}

#[test]
fn rule_10_a_key_that_was_seen_expired_stays_so_at_a_primary_with_a_slower_clock() {
    let mut cluster = Cluster::skewed(Setup::default(), &[5_000, 0, 0]);
    let (key, client) = (cluster.key_on(0, "key"), cluster.connect(0));
    cluster.check(client, &format!("SET {key} 1 PX 10"), "OK");
    cluster.until("it expires", |cluster| text(&cluster.call(client, &format!("GET {key}"))) == "nil");
    cluster.change(&key, PartitionOp::HandOver { to: id(cluster.replicas_of(&key)[0]) });
    cluster.run(ms(20));
    cluster.check(client, &format!("GET {key}"), "nil");
}

/// Starts a script on node 0 that runs `before`, waits for node 2 until that is released, and runs `after`.
fn begin_slow_script(cluster: &mut Cluster, before: &str, after: &str, keys: &[&str]) -> ClientId {
    let (client, far) = (cluster.connect(0), cluster.key_on(2, "far"));
    cluster.check(client, &format!("GET {far}"), "nil");
    cluster.net.stall(2, 0, true);
    cluster.send_timed(
        client,
        &format!("{before} local far = redis.call('GET', '{far}') {after}"),
        &[],
        keys,
    );
    client
}

#[test]
fn rule_21_a_slow_script_revives_no_key() {
    for before in ["", "redis.call('GET', ARGV[1])"] {
        let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
        let (key, reader) = (cluster.key_on(0, "key"), cluster.connect(0));
        cluster.check(reader, &format!("SET {key} 1 PX 10"), "OK");
        let script =
            begin_slow_script(&mut cluster, before, "return redis.call('PEXPIRE', ARGV[1], 9000)", &[&key]);
        cluster.run(ms(11));
        cluster.send(reader, &format!("GET {key}"));
        cluster.run(ms(2));
        cluster.net.stall(2, 0, false);
        // A key that the script has read is its own: the reader waits, as for Redis.
        let (seen, extended) = if before.is_empty() { ("nil", "(0)") } else { ("\"1\"", "(1)") };
        assert_eq!([cluster.wait(reader), cluster.wait(script)].map(|it| text(&it)), [seen, extended]);
        cluster.check(reader, &format!("GET {key}"), seen);
    }
}

#[test]
fn rule_21_no_key_expires_within_a_script() {
    // With more keys than a partition remembers, too.
    for crowd in [0, 300] {
        let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
        let (first, second, client) =
            (cluster.key_on(0, "first"), cluster.key_on(1, "second"), cluster.connect(1));
        let fill = format!("for n = 1, {crowd} do redis.call('SET', '{{{second}}}' .. n, 1, 'PX', 110) end");
        cluster.check(client, &format!("MSETEX 2 {first} 1 {second} 1 PX 50"), "(1)");
        cluster.send_timed(client, &fill, &[&second], &[]);
        cluster.wait(client);
        let (before, after) =
            ("local first = redis.call('EXISTS', ARGV[1])", "return first - redis.call('EXISTS', ARGV[2])");
        let script = begin_slow_script(&mut cluster, before, after, &[&first, &second]);
        cluster.run(ms(300));
        cluster.net.stall(2, 0, false);
        assert_eq!(text(&cluster.wait(script)), "(0)");
    }
}

#[test]
fn planted_bugs_are_caught() {
    assert!(stdx::planted::fails_with("lock-a-key-too-late", rule_21_no_key_expires_within_a_script));
    assert!(stdx::planted::fails_with(
        "keep-a-key-that-was-seen-expired",
        rule_10_a_key_that_was_seen_expired_stays_so_when_the_clock_goes_back
    ));
}

#[test]
fn a_read_of_an_expired_key_waits_for_an_older_reader_without_restarting() {
    let mut cluster = Cluster::settled(Setup { workers: 1, replica_reads: false, ..Setup::default() });
    let [key, other, far] = [0, 1, 2].map(|node| cluster.key_on(node, "key"));
    let [older, younger] = [0, 0].map(|node| cluster.connect(node));
    cluster.check(older, &format!("SET {key} 1 PX 50"), "OK");
    cluster.net.stall(0, 2, true);
    cluster.send(
        older,
        &format!("EVAL_RO return{{redis.call('GET',KEYS[1]),redis.call('GET',KEYS[2])}} 2 {key} {far}"),
    );
    cluster.run(ms(100));
    cluster.send(younger, &format!("MGET {key} {other}"));
    cluster.run(ms(100));
    cluster.net.stall(0, 2, false);
    assert_eq!([older, younger].map(|client| text(&cluster.wait(client))), [r#"["1" nil]"#, "[nil nil]"]);
    // Without locks, then twice for the expired key.
    assert_eq!(cluster.nodes[0].shared.stats().total(node::stats::Counter::TransactionRetries), 3);
}
