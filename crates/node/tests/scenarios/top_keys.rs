//! HOTKEYS and BIGKEYS report on clients and keys of all nodes, whichever node has the key.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use std::time::Duration;

#[test]
fn every_node_reports_the_hot_keys_of_the_cluster() {
    let mut cluster = Cluster::settled(Setup::default());
    let clients = [0, 1, 2].map(|node| cluster.connect(node));
    for number in 0..300 {
        let client = clients[number % 3];
        cluster.call(client, if number % 2 == 0 { "GET hot" } else { "INCR warm" });
        cluster.call(client, &format!("SET cold:{number} v"));
        if number % 5 == 0 {
            cluster.call(client, "GET hot");
        }
    }
    for client in clients {
        let found = text(&cluster.call(client, "HOTKEYS COUNT 2"));
        let words: Vec<&str> = found.trim_matches(['[', ']']).split(' ').collect();
        assert!(matches!(words[..], ["\"hot\"", _, "\"warm\"", _]), "{found}");
        assert!(!words[1].contains("(0)"), "{found}");
    }
    assert_eq!(text(&cluster.call(clients[0], "HOTKEYS COUNT")), "-ERR syntax error");
}

#[test]
fn every_node_reports_the_big_keys_of_the_cluster() {
    let mut cluster = Cluster::settled(Setup::default());
    let clients = [0, 1, 2].map(|node| cluster.connect(node));
    for number in 0..300 {
        let value = "x".repeat(if number == 7 { 5_000 } else { 50 });
        cluster.call(clients[0], &format!("SET user:{number} {value}"));
        cluster.call(clients[0], &format!("RPUSH plain{number} x"));
    }
    for client in clients {
        assert_eq!(text(&cluster.call(client, "BIGKEYS PREFIXES COUNT 0")), "[]");
    }
    for node in &cluster.nodes {
        while node.shared.look_for_big_keys() < Duration::from_secs(1) {}
    }
    let usage = text(&cluster.call(clients[0], "MEMORY USAGE user:7"));
    for client in clients {
        assert_eq!(text(&cluster.call(client, "BIGKEYS COUNT 1")), format!("[\"user:7\" {usage}]"));
        let prefixes = text(&cluster.call(client, "BIGKEYS PREFIXES"));
        let words: Vec<&str> = prefixes.trim_matches(['[', ']']).split(' ').collect();
        assert!(matches!(words[..], ["\"user:\"", _, "\"\"", _]), "{prefixes}");
    }
    assert_eq!(
        text(&cluster.call(clients[0], "BIGKEYS COUNT x")),
        "-ERR value is not an integer or out of range"
    );
}

#[test]
fn tracking_ranks_the_keys_of_all_nodes_until_its_time_is_over() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, other) = (cluster.connect(0), cluster.connect(2));
    let keys = [0, 1, 2].map(|node| cluster.key_on(node, "k"));
    let none = cluster.call(client, "GET missing");
    assert_eq!(cluster.call(client, "HOTKEYS GET"), none);
    cluster.check(client, "HOTKEYS START METRICS 2 CPU NET COUNT 2 DURATION 1", "OK");
    cluster.check(other, "HOTKEYS START METRICS 1 NET", "-ERR hotkey tracking session already in progress");
    assert!(cluster.call(other, "HOTKEYS RESET").is_error());
    for (key, bytes) in keys.iter().zip([300, 400, 200]) {
        // With 32 bytes of framing and reply around the key and value.
        cluster.call(client, &format!("SET {key} {}", "v".repeat(bytes - 32 - key.len())));
    }
    cluster.run(Duration::from_millis(1_200));
    cluster.call(client, &format!("GET {}", keys[0]));
    let report = text(&cluster.call(other, "HOTKEYS GET"));
    let ranking = format!(r#""by-net-bytes" ["{}" (400) "{}" (300)]"#, keys[1], keys[0]);
    for part in [r#"[["tracking-active" (0) "sample-ratio" (1)"#, r#""total-net-bytes" (900)"#, &ranking] {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert_eq!(cluster.call(client, "HOTKEYS STOP"), none);
    cluster.check(other, "HOTKEYS RESET", "OK");
    assert_eq!(cluster.call(client, "HOTKEYS GET"), none);
}

#[test]
fn tracking_counts_only_the_selected_slots() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for wrong in [
        "",
        "3 CPU",
        "2 CPU",
        "2 NET NET",
        "1 X",
        "1 NET COUNT 65",
        "1 NET SAMPLE",
        "1 NET SLOTS 2 1",
        "1 NET SLOTS 1 16384",
    ] {
        assert!(cluster.call(client, format!("HOTKEYS START METRICS {wrong}").trim()).is_error(), "{wrong}");
    }
    cluster.check(client, "HOTKEYS START METRICS 1 NET SLOTS 3 1 2 12182", "OK");
    cluster.call(client, "GET foo");
    cluster.call(client, "GET bar");
    cluster.check(client, "HOTKEYS STOP", "OK");
    let report = text(&cluster.call(client, "HOTKEYS GET"));
    assert!(report.ends_with(r#"[[(1) (2)] [(12182)]] "by-net-bytes" ["foo" (27)]]]"#), "{report}");
}

#[test]
fn a_cluster_client_starts_tracking_at_every_shard() {
    let mut cluster = Cluster::settled(Setup::default());
    for node in 0..3 {
        let client = cluster.connect_to(node, crate::harness::client::SHARD_PORT);
        cluster.check(client, "HOTKEYS START METRICS 1 NET", "OK");
        assert!(cluster.call(client, "HOTKEYS START METRICS 1 CPU").is_error());
    }
}
