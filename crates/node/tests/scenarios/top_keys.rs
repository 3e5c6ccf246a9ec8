//! HOTKEYS and BIGKEYS report on clients and keys of all nodes, whichever node has the key.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use std::time::Duration;

#[test]
fn every_node_knows_what_clients_of_all_ask_for() {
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
fn every_node_knows_what_takes_memory_on_all() {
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
