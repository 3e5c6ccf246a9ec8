//! Backups of real processes, and restores into others.

mod contents;
mod failures;
#[path = "../support/process.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod process;
mod s3;
mod schedule;
#[path = "../support/mod.rs"]
mod support;
mod transfers;

use process::Process;
use std::path::Path;
use std::process::{Command, Output};
use support::{Client, Wait, program};

/// A cluster that serves, with all partitions in place.
fn cluster(size: usize, flags: &[&str]) -> Vec<Process> {
    let mut nodes: Vec<Process> = Vec::new();
    for number in 0..size {
        nodes.push(Process::start("server", &format!("n{number}"), nodes.first(), flags));
    }
    wait_settled(&nodes);
    nodes
}

fn wait_settled(nodes: &[Process]) {
    let is_settled = |node: &Process| {
        let status = node.status();
        status["settled"] == true
            && status["members"].as_array().is_some_and(|members| members.len() == nodes.len())
            && Client::connect(node.ports[0]).is_some_and(|mut it| !it.ask(&["DBSIZE"]).starts_with('-'))
    };
    let wait = Wait::begin();
    while !nodes.iter().all(is_settled) {
        assert!(wait.has_time_left(), "not settled: {}", nodes[0].log());
    }
}

fn wait_logged(node: &Process, text: &str) {
    let wait = Wait::begin();
    while !node.log().contains(text) {
        assert!(wait.has_time_left(), "no {text:?} in {}", node.log());
    }
}

fn address(node: &Process) -> String {
    format!("127.0.0.1:{}", node.ports[0])
}

fn backup(file: impl AsRef<Path>, node: &Process) -> Command {
    let mut command = program();
    command.arg("backup").arg(file.as_ref()).args(["--from", &address(node)]);
    command
}

fn restore(file: impl AsRef<Path>, node: &Process) -> Command {
    let mut command = program();
    command.arg("restore").arg(file.as_ref()).args(["--to", &address(node)]);
    command
}

/// The standard output of a command that has to succeed.
#[track_caller]
fn succeeds(command: &mut Command) -> String {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[track_caller]
fn fails(command: &mut Command, reason: &str) {
    has_failed(&command.output().expect("the binary runs"), reason);
}

#[track_caller]
fn has_failed(output: &Output, reason: &str) {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && error.contains(reason), "{}: {error}", output.status);
}

fn scratch_file() -> tempfile::TempPath {
    tempfile::NamedTempFile::new().expect("a temporary file").into_temp_path()
}
