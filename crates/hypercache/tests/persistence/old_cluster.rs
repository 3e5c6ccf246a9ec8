//! Directories that earlier releases wrote start on this one. They are never written again.
//!
//! Three servers of commit 28b784d wrote those in `fixtures/level-1`. Half of the numbered keys are in snapshots,
//! and the rest in the logs. A single server of release 0.2.0 wrote each of those in `fixtures/level-8`.

use crate::node::Node;
use crate::support::{Wait, free_ports, program};
use cluster::FeatureLevel;
use cluster::raft::LogDisk;
use std::collections::BTreeMap;
use std::path::Path;

const NAMES: [&str; 3] = ["node-1", "node-2", "node-3"];

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Replaces the addresses in a node's Raft log: other programs may have the stored ports by now.
/// Returns the stored feature level.
fn move_to_ports(dir: &Path, name: &str, ports: &[[u16; 3]]) -> FeatureLevel {
    let disk =
        hypercache::control::disk::open(dir, name, &stdx::Clock::system(), || false).expect("it opens");
    let log = disk.raft_log();
    let map = cluster::raft::last_map(&log).expect("a sound log");
    let mut moved = BTreeMap::new();
    for (name, ports) in NAMES.iter().zip(ports) {
        let member = map.members.values().find(|member| member.name == *name).expect("a member");
        let stored = [member.resp, member.http, member.gossip].map(|it| it.to_string());
        moved.extend(stored.into_iter().zip(ports.map(address)));
    }
    let mut records = log.load().expect("a sound log");
    for record in &mut records {
        let parts = std::str::from_utf8(record).expect("JSON").split('"');
        let parts: Vec<_> = parts.map(|part| moved.get(part).map_or(part, String::as_str)).collect();
        *record = parts.join("\"").into_bytes();
    }
    log.replace(&records).expect("a writable directory");
    map.feature_level()
}

fn await_latest_level(http_port: u16) {
    let wait = Wait::begin();
    loop {
        let output = program().args(["cluster", "status", "--http", &address(http_port)]).output();
        let status = String::from_utf8(output.expect("the binary runs").stdout).expect("text");
        if status.contains(&format!("feature level {}\n", FeatureLevel::LATEST)) {
            return;
        }
        assert!(wait.has_time_left(), "{status}");
    }
}

/// A node that serves with a copy of this directory of release 0.2.0.
fn node_of_level_8(fixture: &str) -> Node {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/persistence/fixtures/level-8");
    let ports = free_ports();
    let mut node = Node::from_copy(&fixtures.join(fixture), NAMES[0], ports, None);
    assert_eq!(move_to_ports(&node.path(), NAMES[0], &[ports]), FeatureLevel::V0_2);
    node.restart();
    await_latest_level(ports[1]);
    node
}

#[test]
fn stores_indexes_and_the_order_of_deliveries_come_back_from_level_8() {
    let node = node_of_level_8("logged");
    let mut client = node.client();
    // One stream is in the snapshot and its copy in the log. Both list the consumer `b` before and after `a`.
    for stream in ["saved", "logged"] {
        let claimed = client.ask(&["XREADGROUP", "GROUP", "g", "c", "CLAIM", "1", "STREAMS", stream, ">"]);
        let ids: Vec<&str> = claimed.split(' ').filter(|word| word.starts_with("1-")).collect();
        assert_eq!(ids, ["1-3", "1-1", "1-2"], "{stream}");
    }
    let pages = client.ask(&["STORE", "INFO", "pages"]);
    assert!(pages.contains("compression always"), "{pages}");
    client.check(&[
        ("FT.SEARCH titles kept NOCONTENT", "1 doc:1"),
        ("TAG.LIST tagged", "t"),
        ("GET timed", "v"),
        ("SELECT jobs", "OK"),
        ("LRANGE queue 0 -1", "job"),
    ]);
}

/// Both servers were killed during `CONFIG SET appendonly yes`, before and after the marker was renamed.
#[test]
fn the_marker_of_a_new_log_decides_between_it_and_the_former_snapshot() {
    for (marker, value) in [("log-incomplete", "saved"), ("log-complete", "logged")] {
        let node = node_of_level_8(marker);
        node.client().check(&[("GET key", value)]);
        assert!(!node.log_path().join(marker).exists(), "{marker}");
    }
}

#[test]
fn a_stopped_cluster_of_level_1_starts_with_all_its_data() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/persistence/fixtures/level-1");
    let ports = NAMES.map(|_| free_ports());
    let mut nodes = [0, 1, 2].map(|at| {
        let node = Node::from_copy(&fixtures, NAMES[at], ports[at], (at > 0).then_some(ports[0][2]));
        assert_eq!(move_to_ports(&node.path(), NAMES[at], &ports), FeatureLevel::BASE);
        node
    });
    nodes.iter_mut().for_each(Node::launch);
    nodes.iter_mut().for_each(Node::await_serving);
    await_latest_level(ports[0][1]);
    for node in &nodes {
        let mut client = node.client();
        for number in 0..64 {
            assert_eq!(client.ask(&["GET", &format!("key:{number}")]), number.to_string());
        }
        client.check(&[
            ("HGET hash field", "value"),
            ("LRANGE list 0 -1", "a b"),
            ("PEXPIRETIME list", "4000000000123"),
            ("ACL USERS", "app default"),
            ("MSETNX a 1 b 2 c 3 d 4", "1"),
            ("DEL a b c d", "4"),
        ]);
    }
}
