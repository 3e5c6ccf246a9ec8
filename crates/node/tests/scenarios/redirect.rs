//! Cluster-aware clients: MOVED where redirects are enabled, and reads from replicas after READONLY.

use crate::harness::client::{SHARD_PORT, code, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;
use stdx::crc16::slot_of;

#[test]
fn a_client_is_sent_to_the_primary_of_its_key() {
    answers_as_a_shard(&mut Cluster::settled(Setup { redirects: true, ..Setup::default() }), 1);
}

#[test]
fn the_shard_port_redirects_while_the_usual_port_forwards() {
    let mut cluster = Cluster::settled(Setup::default());
    answers_as_a_shard(&mut cluster, SHARD_PORT);
    let (plain, other) = (cluster.connect(0), cluster.key_on(1, "k"));
    cluster.check(plain, &format!("GET {other}"), "\"v\"");
    cluster.check(plain, "DBSIZE", "(2)");
    assert!(text(&cluster.call(plain, "INFO cluster")).contains("cluster_enabled:0"));
}

#[test]
fn every_shard_accepts_the_same_change_of_functions() {
    let mut cluster = Cluster::settled(Setup::default());
    let (shards, plain) = ([0, 1, 2].map(|node| cluster.connect_to(node, SHARD_PORT)), cluster.connect(0));
    let library = b"#!lua name=a\nredis.register_function('f', function() return 1 end)";
    let at_all = |cluster: &mut Cluster, words: &[&[u8]], expected: &str| {
        shards.iter().for_each(|shard| cluster.send_words(*shard, words));
        assert_eq!(shards.map(|shard| text(&cluster.wait(shard))), [expected; 3]);
    };
    at_all(&mut cluster, &[b"FUNCTION", b"LOAD", library], "\"a\"");
    let changed = [&library[..], b" -- changed"].concat();
    at_all(&mut cluster, &[b"FUNCTION", b"LOAD", &changed], "-ERR Library 'a' already exists");
    let dump = cluster.call(plain, "FUNCTION DUMP");
    at_all(&mut cluster, &[b"FUNCTION", b"DELETE", b"a"], "OK");
    cluster.check(plain, "FUNCTION DELETE a", "-ERR Library not found");
    at_all(&mut cluster, &[b"FUNCTION", b"RESTORE", dump.as_bytes().expect("a payload")], "OK");
    cluster.check(plain, "FCALL f 0", "(1)");
}

#[test]
fn a_shard_publishes_the_events_of_its_own_keys() {
    let mut cluster = Cluster::settled(Setup::default());
    let (shard, plain, writer) = (cluster.connect_to(0, SHARD_PORT), cluster.connect(0), cluster.connect(0));
    cluster.check(writer, "CONFIG SET notify-keyspace-events EA", "OK");
    cluster.run(Duration::from_millis(500));
    for client in [shard, plain] {
        cluster.call(client, "SUBSCRIBE __keyevent@0__:set");
    }
    let (mine, other) = (cluster.key_on(0, "mine"), cluster.key_on(1, "other"));
    for key in [&other, &mine] {
        cluster.check(writer, &format!("SET {key} v"), "OK");
        assert!(text(&cluster.wait(plain)).contains(key));
    }
    assert!(text(&cluster.wait(shard)).contains(&mine));
}

fn answers_as_a_shard(cluster: &mut Cluster, port: u16) {
    let (mine, other) = (cluster.key_on(0, "k"), cluster.key_on(1, "k"));
    let client = cluster.connect_to(0, port);
    let moved = format!("MOVED {} ", slot_of(other.as_bytes()).0);
    cluster.check(client, &format!("SET {mine} v"), "OK");
    for command in ["SET K v", "GET K", "MGET K K", "BLPOP K 0", "EVAL return(1) 1 K"] {
        let reply = text(&cluster.call(client, &command.replace('K', &other)));
        assert!(reply.contains(&moved), "{command}: {reply}");
    }
    // What belongs to several nodes cannot be sent anywhere, and what names no key need not be.
    cluster.check(client, &format!("EXISTS {mine} {other}"), "(1)");
    cluster.check(client, "DBSIZE", "(1)");
    let at_primary = cluster.connect_to(1, port);
    cluster.check(at_primary, &format!("SET {other} v"), "OK");
    // It asks every node, and puts together what they say.
    for (client, key) in [(client, &mine), (at_primary, &other)] {
        cluster.check(client, "DBSIZE", "(1)");
        cluster.check(client, "KEYS *", &format!("[\"{key}\"]"));
        let found = text(&cluster.call(client, "SCAN 0 COUNT 1000"));
        assert!(found.ends_with(&format!("[\"{key}\"]]")), "{found}");
    }
    assert!(text(&cluster.call(client, "INFO cluster")).contains("cluster_enabled:1"));
}

#[test]
fn after_readonly_a_replica_answers_reads_by_itself() {
    let mut cluster = Cluster::settled(Setup::default());
    let key = cluster.key_on(0, "k");
    let replica = cluster.replicas_of(&key)[0];
    let client = cluster.connect(replica);
    cluster.check(client, "READONLY", "OK");
    cluster.check(client, &format!("SET {key} v"), "OK");
    cluster.nodes[0].paused = true;
    let before = cluster.now();
    cluster.check(client, &format!("GET {key}"), "\"v\"");
    assert!(cluster.now().since(before) < Duration::from_millis(10), "the primary was asked");
    cluster.check(client, "READWRITE", "OK");
    assert_eq!(code(&cluster.call(client, &format!("GET {key}"))), "TRYAGAIN", "the primary was asked");
}
