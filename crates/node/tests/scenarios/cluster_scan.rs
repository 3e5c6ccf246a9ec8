//! CLUSTERSCAN on both ports, and scans inside transactions.

use crate::harness::client::{SHARD_PORT, code, text};
use crate::harness::{Cluster, Setup};
use stdx::crc16::slot_of;

/// A cluster and its keys, sorted; the last 40 have the tag `a`.
fn filled() -> (Cluster, Vec<String>) {
    let mut cluster = Cluster::settled(Setup::default());
    let keys: Vec<_> =
        (100..900).map(|n| format!("k{n}")).chain((10..50).map(|n| format!("{{a}}{n}"))).collect();
    let client = cluster.connect(0);
    cluster.check(client, &format!("MSET {} v", keys.join(" v ")), "OK");
    (cluster, keys)
}

/// The sorted keys of a whole iteration; `page` gives the reply for a cursor.
fn iterate(mut page: impl FnMut(&str) -> String) -> Vec<String> {
    let (mut cursor, mut keys) = ("0".to_owned(), Vec::new());
    loop {
        let reply = page(&cursor);
        let mut strings = reply.split('"').skip(1).step_by(2).map(str::to_owned);
        cursor = strings.next().unwrap_or_else(|| panic!("no cursor: {reply}"));
        keys.extend(strings);
        if cursor == "0" {
            keys.sort();
            return keys;
        }
    }
}

#[test]
fn each_key_is_found_once_on_either_port() {
    let (mut cluster, keys) = filled();
    let (shards, plain) = ([0, 1, 2].map(|node| cluster.connect_to(node, SHARD_PORT)), cluster.connect(0));
    let slot = format!("SLOT {}", slot_of(b"a").0);
    for (options, expected) in [
        ("TYPE string", &keys[..]),
        ("COUNT 300", &keys[..]),
        ("TYPE list", &[]),
        (&slot, &keys[800..]),
        ("MATCH {a}*", &keys[800..]),
        ("MATCH {?}*", &keys[800..]),
        ("MATCH k100", &keys[..1]),
        ("MATCH {a}* SLOT 1", &[]),
    ] {
        let command = |cursor: &str| format!("CLUSTERSCAN {cursor} {options}");
        assert_eq!(iterate(|cursor| text(&cluster.call(plain, &command(cursor)))), expected, "{options}");
        let routed = iterate(|cursor| {
            let primary = cluster.primary_of(cursor);
            let elsewhere = text(&cluster.call(shards[(primary + 1) % 3], &command(cursor)));
            assert_eq!(elsewhere.starts_with("-MOVED"), cursor != "0");
            text(&cluster.call(shards[primary], &command(cursor)))
        });
        assert_eq!(routed, expected, "{options}");
    }
}

#[test]
fn scans_inside_transactions_miss_no_key() {
    let (mut cluster, keys) = filled();
    let client = cluster.connect(0);
    for (command, first) in [("SCAN @", 0), ("CLUSTERSCAN @", 0), ("CLUSTERSCAN @ MATCH {a}*", 800)] {
        let found = iterate(|cursor| {
            cluster.check(client, "MULTI", "OK");
            cluster.check(client, &command.replace('@', cursor), "QUEUED");
            text(&cluster.call(client, "EXEC"))
        });
        assert_eq!(found, keys[first..], "{command}");
    }
}

#[test]
fn wrong_arguments_are_named() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for (arguments, error) in [
        ("1", "Invalid cursor"),
        ("0-{a}-x", "Invalid cursor"),
        ("0-{a}-68719476736", "Invalid cursor"),
        ("0 SLOT 16384", "Invalid or out of range slot"),
        ("0 SLOT 1 SLOT 1", "SLOT option can only be specified once"),
        ("0-{a}-0 SLOT 1", "Cursor slot mismatch with SLOT argument"),
        ("0 SLOT", "syntax error"),
        ("0 COUNT 0", "syntax error"),
    ] {
        cluster.check(client, &format!("CLUSTERSCAN {arguments}"), &format!("-ERR {error}"));
    }
    assert_eq!(code(&cluster.call(client, "CLUSTERSCAN")), "ERR");
    cluster.check(client, "CLUSTERSCAN 0-{a}-0 MATCH {b}*", "[\"0\" []]");
}
