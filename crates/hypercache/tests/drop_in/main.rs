//! Real nodes with the directives, data files and large requests of a Redis installation.

mod cluster_saves;
mod dialect;
mod limits;
#[path = "../support/process.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod process;
mod redis_files;
mod reports;
mod snapshots;
#[path = "../support/mod.rs"]
mod support;

use process::{Process, is_ready, wait_until};
use support::{Client, program};

fn start(flags: &[&str]) -> Process {
    Process::start("server", "n", None, flags)
}

/// A connection, once the node serves.
#[track_caller]
fn ready(node: &Process) -> Client {
    wait_until(node, |node| {
        let status = node.status();
        is_ready(node)
            && status["feature_level"].is_u64()
            && status["feature_level"] == status["feature_level_supported"]
    });
    node.client()
}

/// A path in the node's `dir`.
fn path(node: &Process, name: &str) -> std::path::PathBuf {
    std::path::Path::new(&node.file("beside", "")).with_file_name("data").join(name)
}

/// Starts a stopped node again.
#[track_caller]
fn again(node: &mut Process) -> Client {
    node.restart();
    ready(node)
}

/// Runs a tool whose last argument is the node's address; its exit code and output.
fn tool(words: &[&str], node: &Process) -> (Option<i32>, String) {
    let output = program().args(words).arg(format!("127.0.0.1:{}", node.ports[0])).output().expect("it runs");
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "no {part:?} in {text}");
}
