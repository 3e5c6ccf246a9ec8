//! Cluster-aware clients: MOVED where redirects are enabled, and reads from replicas after READONLY.

use crate::harness::client::{code, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;
use stdx::crc16::slot_of;

#[test]
fn a_client_is_sent_to_the_primary_of_its_key() {
    let mut cluster = Cluster::settled(Setup { redirects: true, ..Setup::default() });
    let (mine, other) = (cluster.key_on(0, "k"), cluster.key_on(1, "k"));
    let client = cluster.connect(0);
    let moved = format!("MOVED {} ", slot_of(other.as_bytes()).0);
    cluster.check(client, &format!("SET {mine} v"), "OK");
    for command in ["SET K v", "GET K", "MGET K K", "BLPOP K 0", "EVAL return(1) 1 K"] {
        let reply = text(&cluster.call(client, &command.replace('K', &other)));
        assert!(reply.contains(&moved), "{command}: {reply}");
    }
    // What belongs to several nodes cannot be sent anywhere, and what names no key need not be.
    cluster.check(client, &format!("EXISTS {mine} {other}"), "(1)");
    cluster.check(client, "DBSIZE", "(1)");
    let at_primary = cluster.connect(1);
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
