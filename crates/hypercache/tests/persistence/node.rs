//! A node as a process of its own, and the other commands of the program.

use crate::support::{Client, Wait, free_ports, program, wait};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// A directory and ports, with a process or without.
pub(crate) struct Node {
    dir: tempfile::TempDir,
    name: String,
    ports: [u16; 3],
    /// Without one it keeps no log.
    appendfsync: Option<&'static str>,
    /// Gossip port of a member of its cluster.
    join: Option<u16>,
    /// More flags for the next start.
    pub(crate) flags: &'static [&'static str],
    child: Option<Child>,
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
        Node::start_in(other.appendfsync, Some(other.ports[2]))
    }

    fn start_in(appendfsync: Option<&'static str>, join: Option<u16>) -> Node {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let ports = free_ports();
        let name = format!("node-{}", ports[0]);
        let mut node = Node { dir, name, ports, appendfsync, join, flags: &[], child: None };
        node.restart();
        node
    }

    /// A node that is not started yet, with a copy of the directory `name` in `parent`.
    pub(crate) fn from_copy(parent: &Path, name: &str, ports: [u16; 3], join: Option<u16>) -> Node {
        let dir = copy_of(&parent.join(name));
        Node { dir, name: name.to_owned(), ports, appendfsync: Some("always"), join, flags: &[], child: None }
    }

    /// Has the node hand over what it holds and end.
    pub(crate) fn leave(mut self) {
        let http = format!("127.0.0.1:{}", self.ports[1]);
        let said = program().args(["cluster", "leave", "--http", &http]).output().expect("the binary runs");
        assert!(said.status.success(), "{}", String::from_utf8_lossy(&said.stderr));
        wait(&mut self.child.take().expect("it runs"));
    }

    /// Starts the process and waits until it serves.
    pub(crate) fn restart(&mut self) {
        self.launch();
        self.await_serving();
    }

    /// Starts the process.
    pub(crate) fn launch(&mut self) {
        let appendonly = if self.appendfsync.is_some() { "yes" } else { "no" };
        self.child = Some(self.spawn(self.path(), self.ports, appendonly));
    }

    /// Waits until the process serves.
    pub(crate) fn await_serving(&mut self) {
        let wait = Wait::begin();
        while self.try_client().is_none_or(|mut client| client.ask(&["GET", "nothing"]) != "(nil)") {
            let ended = self.child.as_mut().expect("it runs").try_wait().expect("a child of ours");
            assert!(ended.is_none() && wait.has_time_left(), "it does not serve: {}", self.log());
        }
    }

    /// Starts the process, which is expected to refuse; returns its log.
    pub(crate) fn refusal(&self) -> String {
        self.refusal_of(self.ports, "yes")
    }

    /// The refusal of a second process with the same directory.
    pub(crate) fn refusal_of_another(&self) -> String {
        self.refusal_of(free_ports(), "yes")
    }

    /// The refusal of a process with other ports and a copy of the directory.
    pub(crate) fn refusal_of_copy(&self) -> String {
        let dir = copy_of(self.path());
        let copy = Node { dir, name: "copy".to_owned(), ports: free_ports(), child: None, ..*self };
        copy.refusal()
    }

    /// The refusal of a process that is to keep no log.
    pub(crate) fn refusal_without_log(&self) -> String {
        self.refusal_of(self.ports, "no")
    }

    fn refusal_of(&self, ports: [u16; 3], appendonly: &str) -> String {
        let log = tempfile::tempdir().expect("a temporary directory");
        let status = wait(&mut self.spawn(log.path(), ports, appendonly));
        let said = log_in(log.path());
        assert_eq!(status.code(), Some(1), "{said}");
        said
    }

    fn spawn(&self, log_dir: &Path, [resp, http, gossip]: [u16; 3], appendonly: &str) -> Child {
        let mut command = program();
        let flags = ["--appendonly", appendonly, "--io-threads", "1", "--node-id", &self.name];
        command.arg("server").args(flags).args(["--appendfsync", self.appendfsync.unwrap_or("no")]);
        command.arg("--dir").arg(self.path()).args(self.flags);
        if let Some(port) = self.join {
            command.arg("--join").arg(format!("127.0.0.1:{port}"));
        }
        for (name, port) in [("--port", resp), ("--http-port", http), ("--gossip-port", gossip)] {
            command.arg(name).arg(port.to_string());
        }
        let log = File::create(log_dir.join("stderr")).expect("a writable directory");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log).spawn().expect("the binary runs")
    }

    /// Ends the process as a crash does.
    pub(crate) fn kill(&mut self) {
        let mut child = self.child.take().expect("it runs");
        child.kill().expect("a child of ours");
        wait(&mut child);
    }

    /// Ends the process by the command.
    pub(crate) fn shut_down(&mut self) {
        let mut client = self.client();
        client.ask(&["SHUTDOWN"]);
        let status = wait(&mut self.child.take().expect("it runs"));
        assert!(status.success(), "{status}: {}", self.log());
    }

    /// A new connection.
    pub(crate) fn client(&self) -> Client {
        self.try_client().expect("the node listens")
    }

    fn try_client(&self) -> Option<Client> {
        Client::connect(self.ports[0])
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

    /// The log of the last process.
    pub(crate) fn log(&self) -> String {
        log_in(self.path())
    }

    /// The node's directory.
    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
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

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself.
            let _ = child.kill();
            wait(&mut child);
        }
    }
}

fn copy_of(source: &Path) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let copied = Command::new("cp").arg("-r").arg(source.join(".")).arg(dir.path()).status();
    assert!(copied.expect("there is a cp").success());
    dir
}

fn log_in(dir: &Path) -> String {
    std::fs::read_to_string(dir.join("stderr")).unwrap_or_default()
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
