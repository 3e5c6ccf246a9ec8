//! A node as a process of its own, and the other commands of the program.

use crate::process::{Process, copy_directory, wait_until};
use crate::support::{Client, Wait, free_ports, program};
use std::path::{Path, PathBuf};
use std::process::Output;

/// A server whose files a test examines.
pub(crate) struct Node {
    pub(crate) process: Process,
    /// Without one it keeps no log.
    appendfsync: Option<&'static str>,
}

impl Node {
    /// A running node with an empty directory.
    pub(crate) fn start(appendfsync: &'static str) -> Node {
        Node::start_in(Some(appendfsync), None)
    }

    /// A running node with `appendonly no`.
    pub(crate) fn without_log() -> Node {
        Node::start_in(None, None)
    }

    /// A running node that joins the cluster of `other`.
    pub(crate) fn join(other: &Node) -> Node {
        Node::start_in(other.appendfsync, Some(other.process.ports[2]))
    }

    fn start_in(appendfsync: Option<&'static str>, join: Option<u16>) -> Node {
        let ports = free_ports();
        let mut node = Node::unstarted(&format!("node-{}", ports[0]), ports, appendfsync, join);
        node.restart();
        node
    }

    fn unstarted(name: &str, ports: [u16; 3], appendfsync: Option<&'static str>, join: Option<u16>) -> Node {
        let flags = [
            "--appendonly",
            appendfsync.map_or("no", |_| "yes"),
            "--appendfsync",
            appendfsync.unwrap_or("no"),
        ];
        let mut process = Process::unstarted(ports, "server", name, &flags);
        join.into_iter().for_each(|port| process.join_at(port));
        Node { process, appendfsync }
    }

    /// A node that is not started yet, with a copy of the directory `name` in `parent`.
    pub(crate) fn from_copy(parent: &Path, name: &str, ports: [u16; 3], join: Option<u16>) -> Node {
        let node = Node::unstarted(name, ports, Some("always"), join);
        copy_directory(&parent.join(name), &node.path());
        node
    }

    /// Has the node hand over what it holds and end.
    pub(crate) fn leave(mut self) {
        self.process.command(&["cluster", "leave"]);
        self.process.exits(0);
    }

    /// Starts the process and waits until it serves.
    pub(crate) fn restart(&mut self) {
        self.launch();
        self.await_serving();
    }

    /// Starts the process, with an empty log.
    pub(crate) fn launch(&mut self) {
        self.process.file("stderr", "");
        self.process.restart();
    }

    /// Waits until the process serves.
    pub(crate) fn await_serving(&mut self) {
        wait_until(&self.process, |it| {
            Client::connect(it.ports[0]).is_some_and(|mut client| client.ask(&["GET", "nothing"]) == "(nil)")
        });
    }

    /// Starts the process, which is expected to refuse; returns its log.
    pub(crate) fn refusal(&mut self) -> String {
        self.launch();
        self.process.exits(1);
        self.process.log()
    }

    /// The refusal of a second process with the same directory.
    pub(crate) fn refusal_of_another(&self) -> String {
        let mut other = Node::unstarted(&self.process.name, free_ports(), self.appendfsync, None);
        other.process.set_flag("--dir", &self.path().to_string_lossy());
        other.refusal()
    }

    /// Ends the process by the command.
    pub(crate) fn shut_down(&mut self) {
        self.client().ask(&["SHUTDOWN"]);
        self.process.exits(0);
    }

    /// A new connection.
    pub(crate) fn client(&self) -> Client {
        self.process.client()
    }

    /// A line of INFO.
    pub(crate) fn info(&self, field: &str) -> String {
        let info = self.client().ask(&["INFO"]);
        let line = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
        line.unwrap_or_else(|| panic!("no {field} in {info}")).to_owned()
    }

    /// Waits until a line of INFO is this.
    pub(crate) fn wait_for(&self, field: &str, value: &str) {
        let wait = Wait::begin();
        while self.info(field) != value {
            assert!(wait.has_time_left(), "{field} is {}", self.info(field));
        }
    }

    /// The process's directory in `/proc`.
    pub(crate) fn proc_path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}", self.info("process_id")))
    }

    /// The node's directory.
    pub(crate) fn path(&self) -> PathBuf {
        self.process.data_dir()
    }

    /// The directory of its log.
    pub(crate) fn log_path(&self) -> PathBuf {
        self.path().join("appendonlydir")
    }

    /// The newest segment of its log that has frames.
    pub(crate) fn last_segment(&self) -> PathBuf {
        let mut names: Vec<_> = std::fs::read_dir(self.log_path())
            .expect("readable")
            .map(|entry| entry.expect("readable").path())
            .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
            .collect();
        names.sort();
        names.pop().expect("a segment")
    }
}

/// Runs `hypercache check`: exit code, and what it prints.
pub(crate) fn check_directory(dir: &Path, extract: Option<&Path>) -> (Option<i32>, String) {
    let mut command = program();
    command.arg("check").arg(dir);
    if let Some(file) = extract {
        command.arg("--extract").arg(file);
    }
    let Output { status, stdout, stderr } = command.output().expect("the binary runs");
    let text = [stdout, stderr].concat();
    (status.code(), String::from_utf8_lossy(&text).into_owned())
}

/// Sends commands that were extracted; all replies must be OK.
pub(crate) fn load(client: &mut Client, commands: &[u8]) {
    let mut bytes = commands.to_vec();
    protocol::encode_command(&mut bytes, &["ECHO", "all of it"]);
    client.send(&bytes).expect("the node reads");
    loop {
        match client.reply().as_str() {
            "OK" => {}
            "all of it" => return,
            other => panic!("{other}"),
        }
    }
}
