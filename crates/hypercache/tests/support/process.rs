//! Members of a cluster as processes of their own.

use crate::support::{Client, Wait, free_ports, program, wait};
use hypercache::admin_client::{AdminClient, Response};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

/// Longest an HTTP request may take.
const HTTP_WAIT_MAX: Duration = Duration::from_secs(5);

/// A directory and ports, with a process or without.
pub(crate) struct Process {
    pub(crate) name: String,
    words: Vec<String>,
    /// Variables for the next start, and for commands against it.
    pub(crate) environment: Vec<(&'static str, String)>,
    /// Its working directory, with its log and its `dir`.
    pub(crate) dir: tempfile::TempDir,
    /// For RESP, HTTP and gossip.
    pub(crate) ports: [u16; 3],
    child: Option<Child>,
}

impl Process {
    /// Starts `hypercache SUBCOMMAND` with an empty directory and these flags, joining `seed` if given.
    pub(crate) fn start(subcommand: &str, name: &str, seed: Option<&Process>, flags: &[&str]) -> Process {
        Process::start_on(free_ports(), subcommand, name, seed, flags)
    }

    /// Like [`Process::start`], on these ports.
    pub(crate) fn start_on(
        ports: [u16; 3],
        subcommand: &str,
        name: &str,
        seed: Option<&Process>,
        flags: &[&str],
    ) -> Process {
        let mut process = Process::unstarted(ports, subcommand, name, flags);
        seed.iter().for_each(|seed| process.join_at(seed.ports[2]));
        process.restart();
        process
    }

    /// A member that [`Process::restart`] starts for the first time.
    pub(crate) fn unstarted(ports: [u16; 3], subcommand: &str, name: &str, flags: &[&str]) -> Process {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut words: Vec<String> = vec![subcommand.to_owned()];
        words.extend(["--node-id", name].into_iter().chain(flags.iter().copied()).map(str::to_owned));
        if subcommand == "server" {
            words.extend(["--io-threads", "1", "--port", &ports[0].to_string()].map(str::to_owned));
        }
        let (http, gossip) = (ports[1].to_string(), ports[2].to_string());
        words.extend(["--http-port", &http, "--gossip-port", &gossip].map(str::to_owned));
        words.extend(["--dir".to_owned(), dir.path().join("data").display().to_string()]);
        Process { name: name.to_owned(), words, environment: Vec::new(), dir, ports, child: None }
    }

    /// From the next start on, it joins the member with this gossip port.
    pub(crate) fn join_at(&mut self, port: u16) {
        self.set_flag("--join", &format!("127.0.0.1:{port}"));
    }

    /// Starts the process again with the same command line.
    pub(crate) fn restart(&mut self) {
        self.restart_by(program());
    }

    /// Like [`Process::restart`], by a command that takes the program's arguments.
    pub(crate) fn restart_by(&mut self, mut command: Command) {
        let log = File::options().append(true).create(true).open(self.dir.path().join("stderr"));
        let log = log.expect("a writable directory");
        command
            .current_dir(&self.dir)
            .args(&self.words)
            .envs(self.environment.clone())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        self.child = Some(command.spawn().expect("the binary runs"));
    }

    /// Gives a flag this value, from the next start on.
    pub(crate) fn set_flag(&mut self, flag: &str, value: &str) {
        match self.words.iter().position(|word| word == flag) {
            Some(place) => self.words[place + 1] = value.to_owned(),
            None => self.words.extend([flag, value].map(str::to_owned)),
        }
    }

    /// Its `dir`.
    pub(crate) fn data_dir(&self) -> std::path::PathBuf {
        self.dir.path().join("data")
    }

    /// Writes a file beside its data, and gives the path.
    pub(crate) fn file(&self, name: &str, content: &str) -> String {
        let path = self.dir.path().join(name);
        std::fs::write(&path, content).expect("a writable directory");
        path.display().to_string()
    }

    /// Ends the process as `kill -9` does.
    pub(crate) fn kill(&mut self) {
        let mut child = self.child.take().expect("it runs");
        child.kill().expect("a child of ours");
        wait(&mut child);
    }

    /// Ends the process as supervisors do, by SIGTERM.
    pub(crate) fn terminate(&mut self) {
        self.signal(Signal::TERM);
        self.exits(0);
    }

    /// Waits until the process ends with this code.
    #[track_caller]
    pub(crate) fn exits(&mut self, code: i32) {
        let mut child = self.child.take().expect("it runs");
        assert_eq!(wait(&mut child).code(), Some(code), "{}", self.log());
    }

    /// SIGSTOP.
    pub(crate) fn pause(&self) {
        self.signal(Signal::STOP);
    }

    /// SIGCONT.
    pub(crate) fn resume(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child.as_ref().expect("it runs")), signal)
            .expect("a child of ours");
    }

    /// A new connection of a Redis client.
    pub(crate) fn client(&self) -> Client {
        Client::connect(self.ports[0]).unwrap_or_else(|| panic!("the port is closed: {}", self.log()))
    }

    /// The answer to a GET over HTTP, if there is one.
    pub(crate) fn get(&self, path: &str) -> Option<Response> {
        self.http().get(path).ok()
    }

    /// A client of its HTTP port.
    pub(crate) fn http(&self) -> AdminClient {
        AdminClient::new(&format!("127.0.0.1:{}", self.ports[1]), HTTP_WAIT_MAX)
    }

    /// The output of a CLI command against this member; it has to succeed.
    #[track_caller]
    pub(crate) fn command(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert!(output.status.success(), "{words:?}: {output:?}\n{}", self.log());
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The standard error of a CLI command that has to fail.
    #[track_caller]
    pub(crate) fn refusal(&self, words: &[&str]) -> String {
        let output = self.run(words);
        assert_eq!(output.status.code(), Some(1), "{words:?}: {output:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    fn run(&self, words: &[&str]) -> Output {
        let address = format!("127.0.0.1:{}", self.ports[1]);
        program()
            .args(words)
            .envs(self.environment.clone())
            .args(["--http", &address])
            .output()
            .expect("the binary runs")
    }

    /// The cluster as this member sees it; null if it does not answer.
    pub(crate) fn status(&self) -> Value {
        self.get("/api/cluster/status").map_or(Value::Null, |answer| answer.json())
    }

    /// Whether the RESP port is open.
    pub(crate) fn has_clients_port(&self) -> bool {
        Client::connect(self.ports[0]).is_some()
    }

    /// The log of all its processes.
    pub(crate) fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("stderr")).unwrap_or_default()
    }

    /// Its Raft log, whose records are JSON.
    pub(crate) fn raft_log(&self) -> String {
        let bytes = std::fs::read(self.dir.path().join("data/raft.log")).expect("a Raft log");
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself.
            let _ = child.kill();
            wait(&mut child);
        }
    }
}

/// Copies a directory with all that is in it.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a writable directory");
    for entry in std::fs::read_dir(from).expect("a directory").map(|entry| entry.expect("readable")) {
        if entry.path().is_dir() {
            copy_directory(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).expect("a writable directory");
        }
    }
}

/// Nodes with these names, all of which vote.
pub(crate) fn cluster(names: &[&str; 3], flags: &[&str]) -> Vec<Process> {
    let mut nodes = vec![Process::start("server", names[0], None, flags)];
    for name in &names[1..] {
        nodes.push(Process::start("server", name, Some(&nodes[0]), flags));
    }
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    nodes
}

/// Waits until each of them sees all of them up and voting, and every partition in place with all its copies.
#[track_caller]
pub(crate) fn wait_formed(members: &[&Process]) {
    let is_formed = |process: &&Process| {
        let status = process.status();
        let all = status["members"].as_array().map(Vec::as_slice).unwrap_or_default();
        let votes = |member: &&Value| member["state"] == "up" && member["voter"] == true;
        status["settled"] == true
            && all.len() == members.len()
            && all.iter().filter(votes).count() == all.len()
    };
    let wait = Wait::begin();
    while !members.iter().all(is_formed) {
        let seen: Vec<_> =
            members.iter().map(|one| format!("{}: {:#}\n{}", one.name, one.status(), one.log())).collect();
        assert!(wait.has_time_left(), "not formed: {}", seen.join("\n"));
    }
}

#[track_caller]
pub(crate) fn wait_until(process: &Process, is_done: impl Fn(&Process) -> bool) {
    let wait = Wait::begin();
    while !is_done(process) {
        assert!(wait.has_time_left(), "{:#}\n{}", process.status(), process.log());
    }
}

pub(crate) fn is_ready(process: &Process) -> bool {
    process.get("/readyz").is_some_and(|answer| answer.is_success())
}
