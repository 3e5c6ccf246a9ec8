//! `TTL`: for writes that create or replace a key and give none.

use super::{client_of, define};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup};

/// Runs the commands of each case, and checks the TTL of `@` in minutes. It has another primary than the
/// other keys, or the same partition; the client is at that primary or not.
fn check(cases: &[(&str, i64)]) {
    let mut cluster = Cluster::settled(Setup::default());
    define(&mut cluster, "CREATE s DB 1 TTL 6000");
    let (source, far) = (cluster.key_on(0, "source"), cluster.key_on(1, "far"));
    for (node, key) in [(0, format!("{{{source}}}near")), (2, far)] {
        let client = client_of(&mut cluster, node, "s");
        for (commands, minutes) in cases {
            cluster.check(client, "FLUSHALL", "OK");
            for command in commands.split("; ") {
                let line =
                    command.replace('@', &key).replace('%', &source).replace("LONG", &"v".repeat(20_000));
                let reply = cluster.call(client, &line);
                assert!(!reply.is_error(), "{command}: {}", text(&reply));
            }
            let ttl = cluster.call(client, &format!("TTL {key}")).as_integer().expect("a number");
            assert_eq!(if ttl < 0 { ttl } else { (ttl + 30) / 60 }, *minutes, "{commands} on {key}");
        }
    }
}

#[test]
fn every_new_key_gets_the_ttl_of_its_store() {
    let cases = [
        "SET @ v",
        "SET @ v EX 60; SET @ w",
        "SET @ v; PERSIST @; GETSET @ w",
        "SET @ v KEEPTTL",
        "SET @ v TAGS 1 t",
        "SET @ v TAGS 1 t; PERSIST @; TAG.INVALIDATE t; HSET @ f v",
        "MSET @ v % v",
        "MSETNX @ v % v",
        "INCR @",
        "INCRBYFLOAT @ 1.5",
        "APPEND @ v",
        "SETBIT @ 9 1",
        "PFADD @ v",
        "HSET @ f v",
        "HSETEX @ EX 9999 FIELDS 1 f v",
        "RPUSH @ v",
        "ZADD @ 1 v",
        "XADD @ * f v",
        "XGROUP CREATE @ g $ MKSTREAM",
        "JSON.SET @ $ [1]",
        "BF.ADD @ v",
        "CF.RESERVE @ 100",
        "SADD % v; SUNIONSTORE @ %",
        "SADD % LONG; SUNIONSTORE @ %",
        "SADD % v; SMOVE % @ v",
        "RPUSH % 1; SORT % STORE @",
        "RPUSH % v; BLMOVE % @ LEFT LEFT 0",
        "SET % v; PERSIST %; RENAME % @",
        "SET % LONG; PERSIST %; RENAME % @",
        "SELECT 0; SET % v; COPY % @ DB 1; SELECT 1",
        "SELECT 0; SET @ v; MOVE @ 1; SELECT 1",
        "SELECT 0; SET @ LONG; MOVE @ 1; SELECT 1",
        "MULTI; INCR %; HSET @ f v; EXEC",
        "EVAL redis.call('incr',KEYS[1])redis.call('sadd',KEYS[2],1) 2 % @",
    ];
    check(&cases.map(|commands| (commands, 100)));
    let limited = cases.map(|commands| format!("{commands}; EXPIRE @ 60 NX; EXPIRE @ 120 NX"));
    check(&limited.each_ref().map(|commands| (commands.as_str(), 1)));
}

#[test]
fn nx_replaces_the_ttl_of_the_store_and_no_other() {
    check(&[
        ("INCR @; INCR @; INCRBYFLOAT @ 1; APPEND @ 1; SET @ v KEEPTTL; EXPIRE @ 60000 NX", 1_000),
        ("MULTI; INCR @; INCR %; EXPIRE @ 60 NX; EXEC; INCR @; EXPIRE @ 120 NX", 1),
        ("INCR @; INCREX @ EX 60 ENX; INCREX @ EX 120 ENX", 1),
        ("HSET @ f v; TAG.ADD @ t; TAG.REMOVE @ t; HSET @ g LONG; EXPIRE @ 60 NX", 1),
        ("JSON.SET @ $ 1; JSON.SET @ $ 2; EXPIRE @ 60 NX", 1),
        ("SET % LONG; RENAME % @; EXPIRE @ 60 NX", 1),
        ("SET % v TAGS 1 t; PERSIST %; COPY % @; EXPIRE @ 60 NX", 1),
        // The first run of the script is undone when it needs the other key.
        ("INCR @; EVAL redis.call('expire',KEYS[1],60,'NX')redis.call('incr',ARGV[1]) 1 @ %", 1),
        ("SET @ v EX 6000; EXPIRE @ 60 NX", 100),
        ("SET @ v; SET @ w EX 120; EXPIRE @ 60 NX", 2),
        ("SET @ v; GETEX @ EX 120; EXPIRE @ 60 NX", 2),
        ("MSETEX 2 @ v % v EX 120; EXPIRE @ 60 NX", 2),
        ("SET @ v; EXPIRE @ 120 XX; EXPIRE @ 60 NX", 2),
        ("SET @ v; EXPIRE @ 60000 GT", 1_000),
    ]);
}

#[test]
fn a_new_primary_knows_whose_ttl_a_key_has() {
    let mut cluster = Cluster::settled(Setup::default());
    define(&mut cluster, "CREATE s TTL 6000");
    let client = client_of(&mut cluster, 0, "s");
    let key = cluster.key_on(1, "key");
    cluster.check(client, &format!("MSET {key} 1 {{{key}}}own 1"), "OK");
    cluster.check(client, &format!("EXPIRE {{{key}}}own 600 NX"), "(1)");
    let to = crate::harness::id(cluster.replicas_of(&key)[0]);
    cluster.change(&key, cluster::PartitionOp::HandOver { to });
    cluster.run(std::time::Duration::from_millis(50));
    cluster.check(client, &format!("EXPIRE {key} 60 NX"), "(1)");
    cluster.check(client, &format!("EXPIRE {{{key}}}own 60 NX"), "(0)");
}

#[test]
fn a_ttl_or_persist_of_the_client_holds() {
    check(&[
        ("SET @ v EX 60", 1),
        ("SET @ 1 EX 60000; INCR @", 1_000),
        ("MSETEX 2 @ v % v EX 60", 1),
        ("SET % v EX 60; RENAME % @", 1),
        ("HSET @ f v; EXPIRE @ 60; HSET @ g v", 1),
        ("SET @ 1; PERSIST @; INCR @; INCREX @; INCRBYFLOAT @ 1; APPEND @ 1; SET @ v KEEPTTL", -1),
        ("SET @ v; GETEX @ PERSIST; MSETEX 2 @ v % v KEEPTTL", -1),
        ("INCREX @ PERSIST", -1),
        ("PFADD @ a; PERSIST @; PFADD @ b; PFADD % c; PFMERGE @ %; PFCOUNT @", -1),
        ("JSON.SET @ $ 1; PERSIST @; JSON.SET @ $ [2]; JSON.ARRAPPEND @ $ 3", -1),
        ("RPUSH @ a; PERSIST @; LMOVE @ @ LEFT RIGHT; RPUSH @ b b c; LREM @ 0 b; LTRIM @ 0 0", -1),
    ]);
}

#[test]
fn the_ttl_follows_store_set_and_spares_other_stores_and_exact_restores() {
    let mut cluster = Cluster::settled(Setup::default());
    define(&mut cluster, "CREATE s");
    let (client, other) = (client_of(&mut cluster, 0, "s"), cluster.connect(0));
    cluster.check(client, "SET old v", "OK");
    define(&mut cluster, "SET s TTL 100");
    let payload = cluster.call(client, "DUMP old").as_bytes().expect("a payload").to_vec();
    for (option, ttl) in [("REPLACE", "(100)"), ("ABSTTL", "(-1)")] {
        cluster.send_words(client, &[b"RESTORE", option.as_bytes(), b"0", &payload, option.as_bytes()]);
        assert_eq!(text(&cluster.wait(client)), "OK");
        cluster.check(client, &format!("TTL {option}"), ttl);
    }
    let protocol::Value::Array(miss) = cluster.call(client, "CACHE.GET filled") else { panic!("no lease") };
    cluster.check(client, &format!("CACHE.FILL filled {} v", text(&miss[2]).trim_matches('"')), "(1)");
    cluster.check(client, "TTL filled", "(100)");
    cluster.check(other, "SET new v", "OK");
    define(&mut cluster, "SET s TTL 0");
    cluster.check(client, "SET new v", "OK");
    for (client, key) in [(client, "old"), (client, "new"), (other, "new")] {
        cluster.check(client, &format!("TTL {key}"), "(-1)");
    }
}
