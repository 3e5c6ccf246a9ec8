//! Stores with `PERSIST no` in the real files: the append-only log, and snapshots without one.

use crate::node::Node;
use std::path::Path;

/// Has no repetition that compression would hide.
const SECRET: &str = "Zq8#kV3!xW7";

fn mentions_secret(path: &Path) -> bool {
    match std::fs::read_dir(path) {
        Ok(mut files) => files.any(|file| mentions_secret(&file.expect("readable").path())),
        Err(_) => String::from_utf8_lossy(&std::fs::read(path).expect("a file")).contains(SECRET),
    }
}

#[test]
fn the_keys_reach_no_file_and_are_gone_after_a_restart() {
    for mut node in [Node::start("always"), Node::without_log()] {
        let mut client = node.client();
        let write = format!("MSET a {SECRET} b {SECRET}");
        client.check(&[("STORE CREATE s DB 1 PERSIST no", "OK"), ("SET a 0", "OK")]);
        client.check(&[("SELECT 2", "OK"), ("SET a 2", "OK")]);
        client.check(&[("SELECT s", "OK"), (&write, "OK"), ("SAVE", "OK"), (&write, "OK")]);
        node.process.kill();
        assert!(!mentions_secret(&node.path()));
        node.restart();
        node.client().check(&[
            ("GET a", "0"),
            ("SELECT 2", "OK"),
            ("GET a", "2"),
            ("SELECT s", "OK"),
            ("DBSIZE", "0"),
        ]);
    }
}

#[test]
fn persist_no_removes_the_keys_from_the_files() {
    for mut node in [Node::start("always"), Node::without_log()] {
        let mut client = node.client();
        let write = format!("SET a {SECRET}");
        client.check(&[("STORE CREATE s", "OK"), ("SELECT s", "OK"), (&write, "OK"), ("SAVE", "OK")]);
        assert!(mentions_secret(&node.path()));
        client.check(&[("STORE SET s PERSIST no", "OK"), ("GET a", SECRET)]);
        node.wait_for("rdb_saves", "2");
        node.process.kill();
        assert!(!mentions_secret(&node.path()));
    }
}

#[test]
fn persist_yes_logs_the_store_as_it_is() {
    let mut node = Node::start("always");
    let mut client = node.client();
    client.check(&[("STORE CREATE s", "OK"), ("SELECT s", "OK"), ("SET old v", "OK"), ("RPUSH l a", "1")]);
    client.check(&[
        ("STORE SET s PERSIST no", "OK"),
        ("DEL old", "1"),
        ("RPUSH l b", "2"),
        ("SET k v", "OK"),
    ]);
    client.check(&[("STORE SET s PERSIST yes", "OK"), ("RPUSH l c", "3")]);
    node.process.kill();
    node.restart();
    node.client().check(&[
        ("SELECT s", "OK"),
        ("EXISTS old", "0"),
        ("LRANGE l 0 -1", "a b c"),
        ("GET k", "v"),
    ]);
}
