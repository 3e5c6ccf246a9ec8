//! A cluster at feature level 1 that was stopped as a whole starts on this release.
//!
//! Three servers of commit 28b784d wrote the directories in `fixtures/level-1`, which are never written again.
//! Half of the numbered keys are in snapshots, and the rest in the logs.

use crate::node::Node;
use crate::support::{Wait, free_ports, program};
use cluster::FeatureLevel;
use cluster::raft::LogDisk;
use std::collections::BTreeMap;
use std::path::Path;

const NAMES: [&str; 3] = ["node-1", "node-2", "node-3"];
/// The RESP, HTTP and gossip ports that those servers had.
const STORED_PORTS: [[u16; 3]; 3] = [[39901, 43087, 41755], [43385, 38711, 44319], [35157, 46191, 33135]];

fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

/// Replaces the addresses in a node's Raft log: other programs may have the stored ports by now.
fn move_to_ports(dir: &Path, name: &str, ports: &[[u16; 3]]) {
    let pairs = STORED_PORTS.iter().flatten().zip(ports.iter().flatten());
    let moved: BTreeMap<_, _> = pairs.map(|(old, new)| (address(*old), address(*new))).collect();
    let disk =
        hypercache::control::disk::open(dir, name, &stdx::Clock::system(), || false).expect("it opens");
    let log = disk.raft_log();
    let mut records = log.load().expect("a sound log");
    for record in &mut records {
        let parts = std::str::from_utf8(record).expect("JSON").split('"');
        let parts: Vec<_> = parts.map(|part| moved.get(part).map_or(part, String::as_str)).collect();
        *record = parts.join("\"").into_bytes();
    }
    log.replace(&records).expect("a writable directory");
    assert_eq!(cluster::raft::last_map(&log).expect("a sound log").feature_level(), FeatureLevel::BASE);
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

#[test]
fn a_stopped_cluster_of_level_1_starts_with_all_its_data() {
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/persistence/fixtures/level-1");
    let ports = NAMES.map(|_| free_ports());
    let mut nodes = [0, 1, 2].map(|at| {
        let node = Node::from_copy(&fixtures, NAMES[at], ports[at], (at > 0).then_some(ports[0][2]));
        move_to_ports(node.path(), NAMES[at], &ports);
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
