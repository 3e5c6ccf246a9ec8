//! A cluster of real server processes on this machine's loopback address.
//!
//! Every node has its own directory, log file and three fixed ports, so it can be killed and restarted with
//! the same command line, as a supervisor would. Signals go only to processes that this program started, and
//! dropping a cluster kills its remaining nodes.

use crate::delay::DelayProxy;
use crate::http_client::HttpClient;
use crate::machine::Machine;
pub use crate::network::Host;
use crate::ports::free_ports;
use crate::resp_client::{Reply, RespClient};
use crate::{Error, Result};
use rustix::process::{Pid, Signal, kill_process};
use serde::Deserialize;
use std::fs::{self, OpenOptions};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(10);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
const LOG_TAIL_LINES: usize = 12;

/// Timeout for forming a cluster. The `form` scenario checks the real limit.
pub const FORM_TIMEOUT: Duration = Duration::from_secs(30);

/// The options of a cluster.
#[derive(Clone)]
pub struct Options {
    /// How many nodes start at first.
    pub nodes: usize,
    /// Further flags for every node.
    pub flags: Vec<String>,
    /// The processor that every node is bound to, if any.
    pub processor: Option<usize>,
    /// Where the nodes run, in the order in which they are started; those beyond run on the loopback address.
    pub hosts: Vec<Host>,
    /// Whether every node has its own disk and clock; needs root.
    pub machines: bool,
    /// The round trip that is added to the links between nodes. Gossip stays direct.
    pub round_trip: Duration,
    /// The number of zones, which the nodes are in by turns; 0 for none.
    pub zones: usize,
}

impl Options {
    /// A cluster of `nodes` with the defaults of the server.
    pub fn nodes(nodes: usize) -> Options {
        Options {
            nodes,
            flags: Vec::new(),
            processor: None,
            hosts: Vec::new(),
            machines: false,
            round_trip: Duration::ZERO,
            zones: 0,
        }
    }

    /// A cluster with one node on each of `hosts`.
    pub fn on_hosts(hosts: Vec<Host>) -> Options {
        let nodes = hosts.len();
        Options { hosts, ..Options::nodes(nodes) }.flag("--allow-insecure-bind", "yes")
    }

    /// Adds a flag and its value.
    pub fn flag(mut self, name: &str, value: &str) -> Options {
        self.flags.extend([name.to_owned(), value.to_owned()]);
        self
    }
}

/// Where a node listens: all that a client needs.
#[derive(Clone, Debug)]
pub struct NodeAddress {
    /// The node's name.
    pub name: String,
    /// Its RESP address.
    pub resp: SocketAddr,
    /// Its HTTP address.
    pub http: SocketAddr,
}

/// One server process, running or not.
pub struct Node {
    /// Where it listens.
    pub address: NodeAddress,
    /// Its own disk and clock, if it was given them.
    pub machine: Option<Machine>,
    dir: PathBuf,
    data: PathBuf,
    /// The command line of its next start.
    pub command: Vec<String>,
    child: Option<Child>,
}

/// The processes of one cluster and the directory they live in.
pub struct Cluster {
    /// The nodes, in the order in which they were first started.
    pub nodes: Vec<Node>,
    dir: PathBuf,
    binary: PathBuf,
    options: Options,
    /// Gossip addresses of the nodes; through the first one the others join.
    gossip: Vec<SocketAddr>,
    proxies: Vec<DelayProxy>,
}

/// What `GET /api/cluster/status` says.
#[derive(Debug, Deserialize)]
pub struct Status {
    /// True when placement is as the ring prescribes and every replica is in sync.
    pub settled: bool,
    /// Partitions with fewer in-sync replicas than configured.
    pub under_replicated: u64,
    /// Version of the cluster map.
    pub epoch: u64,
    /// Name of the Raft leader, if one is known.
    pub leader: Option<String>,
    /// All members known to the node.
    pub members: Vec<Member>,
}

/// One member in a [`Status`].
#[derive(Debug, Deserialize)]
pub struct Member {
    /// The node's name.
    pub name: String,
    /// `up`, `suspect`, `down` or `leaving`.
    pub state: String,
    /// Partitions that it is the primary of.
    pub primaries: u64,
}

impl Cluster {
    /// Starts all nodes at once and returns without waiting for them to form.
    pub fn start(binary: &Path, options: &Options) -> Result<Cluster> {
        if !binary.exists() {
            return Err(format!("{} is not built", binary.display()).into());
        }
        let mut cluster = Cluster {
            nodes: Vec::new(),
            dir: fresh_directory(binary)?,
            binary: binary.to_path_buf(),
            options: options.clone(),
            gossip: Vec::new(),
            proxies: Vec::new(),
        };
        for _ in 0..options.nodes {
            cluster.define_node()?;
        }
        for node in &mut cluster.nodes {
            node.start()?;
        }
        Ok(cluster)
    }

    /// Starts all nodes and waits until they have formed.
    /// Fails like [`Cluster::start`], and when they do not form in time.
    pub fn formed(binary: &Path, options: &Options) -> Result<Cluster> {
        let cluster = Cluster::start(binary, options)?;
        cluster.wait_settled(options.nodes, FORM_TIMEOUT)?;
        Ok(cluster)
    }

    /// Starts one more node, which joins through the first; returns its index.
    pub fn add_node(&mut self) -> Result<usize> {
        self.add_node_of(&self.binary.clone())
    }

    /// Like [`Cluster::add_node`], with these flags in place of the cluster's, as for all later nodes.
    pub fn add_node_with(&mut self, flags: Vec<String>) -> Result<usize> {
        self.options.flags = flags;
        self.add_node()
    }

    /// Like [`Cluster::add_node`], with another server binary.
    pub fn add_node_of(&mut self, binary: &Path) -> Result<usize> {
        self.define_node()?;
        let index = self.nodes.len() - 1;
        self.nodes[index].set_binary(binary)?;
        self.nodes[index].start()?;
        Ok(index)
    }

    /// Deletes the files of a killed node.
    ///
    /// From then on the first node gets `--join`, as an operator would have to give it: with no state and no
    /// seed it would create a new cluster.
    pub fn wipe(&mut self, index: usize) -> Result<()> {
        let node = &mut self.nodes[index];
        fs::remove_dir_all(&node.data)?;
        if !node.command.iter().any(|word| word == "--join") {
            let other = self.gossip.get(index + 1).ok_or("no other node is left to join")?;
            node.command.extend(["--join".to_owned(), other.to_string()]);
        }
        Ok(())
    }

    /// The addresses of all nodes.
    pub fn addresses(&self) -> Vec<NodeAddress> {
        self.nodes.iter().map(|node| node.address.clone()).collect()
    }

    /// The addresses of all nodes but the one at `index`.
    pub fn addresses_except(&self, index: usize) -> Vec<NodeAddress> {
        let mut others = self.addresses();
        others.remove(index);
        others
    }

    /// Waits until every running node answers ready and counts `size` members.
    /// Fails when that takes longer than `timeout`: gives each node's last response and log tail.
    pub fn wait_ready(&self, size: usize, timeout: Duration) -> Result<Duration> {
        self.wait_for("ready", timeout, |node| node.ready(size))
    }

    /// Waits until every running node reports: settled, none under-replicated, exactly `size` members, all
    /// up.
    pub fn wait_settled(&self, size: usize, timeout: Duration) -> Result<Duration> {
        self.wait_for("settled", timeout, |node| {
            node.ready(size)?;
            let status = node.status()?;
            let up = status.members.iter().filter(|member| member.state == "up").count();
            let known = status.members.iter().filter(|member| member.state != "down").count();
            if status.settled && status.under_replicated == 0 && up == size && known == size {
                return Ok(());
            }
            let states: Vec<String> =
                status.members.iter().map(|member| format!("{} {}", member.name, member.state)).collect();
            let (settled, missing) = (status.settled, status.under_replicated);
            Err(format!("settled={settled} under_replicated={missing} members: {}", states.join(", ")).into())
        })
    }

    fn wait_for(
        &self,
        what: &str,
        timeout: Duration,
        check: impl Fn(&Node) -> Result<()>,
    ) -> Result<Duration> {
        let started = Instant::now();
        loop {
            let running: Vec<&Node> = self.nodes.iter().filter(|node| node.child.is_some()).collect();
            let failures: Vec<String> = running
                .iter()
                .filter_map(|node| check(node).err().map(|error| format!("{}: {error}", node.address.name)))
                .collect();
            if failures.is_empty() {
                return Ok(started.elapsed());
            }
            let ended = running.iter().find(|node| node.has_ended());
            if let Some(node) = ended {
                return Err(format!("{} ended by itself\n{}", node.address.name, node.log_tail()).into());
            }
            if started.elapsed() > timeout {
                let logs: String = running.iter().map(|node| node.log_tail()).collect();
                return Err(format!("not {what} after {timeout:?}: {}\n{logs}", failures.join("; ")).into());
            }
            sleep(POLL);
        }
    }

    fn define_node(&mut self) -> Result<()> {
        let [resp, http, gossip] = free_ports(3)?[..] else {
            return Err("three ports were asked for".into());
        };
        let name = format!("node-{}", self.nodes.len() + 1);
        let dir = self.dir.join(&name);
        fs::create_dir_all(&dir)?;
        let machine = self.options.machines.then(|| Machine::new(&dir)).transpose()?;
        let data = machine.as_ref().map_or(dir.clone(), Machine::disk).join("data");
        let host = self.options.hosts.get(self.nodes.len());
        let ip = host.map_or(Ipv4Addr::LOCALHOST, |host| host.address);
        let mut command = launcher(self.options.processor);
        if let Some(host) = host {
            command.extend(["nsenter".to_owned(), format!("--net=/run/netns/{}", host.namespace)]);
        }
        command.extend(machine.iter().flat_map(Machine::launcher));
        command.push(self.binary.display().to_string());
        command.extend(["server", "--node-id", &name, "--bind", &ip.to_string()].map(str::to_owned));
        for (flag, port) in [("--port", resp), ("--http-port", http), ("--gossip-port", gossip)] {
            command.extend([flag.to_owned(), port.to_string()]);
        }
        command.extend(["--dir".to_owned(), data.display().to_string()]);
        let at = |port| SocketAddr::from((ip, port));
        if let Some(seed) = self.gossip.first() {
            command.extend(["--join".to_owned(), seed.to_string()]);
        }
        self.gossip.push(at(gossip));
        if !self.options.round_trip.is_zero() {
            let start = || Ok(DelayProxy::start(at(http), self.options.round_trip)?);
            let proxy = host.map_or_else(start, |host| host.run(start))?;
            command.extend(["--advertise-http-port".to_owned(), proxy.address.port().to_string()]);
            self.proxies.push(proxy);
        }
        if let Some(zone) = self.nodes.len().checked_rem(self.options.zones) {
            command.extend(["--zone".to_owned(), format!("zone-{zone}")]);
        }
        command.extend(self.options.flags.iter().cloned());
        let address = NodeAddress { name, resp: at(resp), http: at(http) };
        self.nodes.push(Node { address, machine, dir, data, command, child: None });
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let mut has_panicked = std::thread::panicking();
        for node in &mut self.nodes {
            if let Err(error) = node.kill() {
                eprintln!("{}: {error}", node.address.name);
            }
            node.machine = None;
            has_panicked |= crate::panics::collect(&node.address.name, &node.log());
        }
        // Keep the logs after a panic: they explain it.
        if !has_panicked
            && std::env::var_os("ACCEPTANCE_KEEP_LOGS").is_none()
            && let Err(error) = fs::remove_dir_all(&self.dir)
        {
            eprintln!("{}: {error}", self.dir.display());
        }
    }
}

impl Node {
    /// Starts the process with its usual command line.
    pub fn start(&mut self) -> Result<()> {
        fs::create_dir_all(&self.data)?;
        let log = OpenOptions::new().create(true).append(true).open(self.log_path())?;
        let (program, arguments) = self.command.split_first().ok_or("an empty command line")?;
        let child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .map_err(|error| format!("{program}: {error}"))?;
        self.child = Some(child);
        Ok(())
    }

    /// Runs another server program from the next start on.
    pub fn set_binary(&mut self, binary: &Path) -> Result<()> {
        let place = self.command.windows(2).position(|words| words[1] == "server");
        self.command[place.ok_or("the command line starts no server")?] = binary.display().to_string();
        Ok(())
    }

    /// The process id of the running process.
    pub fn pid(&self) -> Result<u32> {
        Ok(self.child.as_ref().ok_or_else(|| self.not_running())?.id())
    }

    /// `kill -9`, and waits until the process is gone. Nothing happens when it does not run.
    pub fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// SIGSTOP: the process stays but does nothing.
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// SIGCONT.
    pub fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    /// True while the process runs.
    pub fn alive(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Waits for the process to end by itself.
    /// Fails when it still runs after `timeout`.
    pub fn wait_exit(&mut self, timeout: Duration) -> Result<ExitStatus> {
        let not_running = self.not_running();
        let child = self.child.as_mut().ok_or(not_running)?;
        let started = Instant::now();
        while started.elapsed() < timeout {
            if let Some(status) = child.try_wait()? {
                self.child = None;
                return Ok(status);
            }
            sleep(POLL);
        }
        Err(format!("{} still runs after {timeout:?}\n{}", self.address.name, self.log_tail()).into())
    }

    /// Asks the node to leave the cluster, which it does by itself; then its process ends.
    pub fn leave(&self, timeout: Duration) -> Result<()> {
        let reply =
            HttpClient::new(self.address.http, timeout).request("POST", "/api/cluster/leave", b"{}")?;
        if (200..300).contains(&reply.status) {
            return Ok(());
        }
        Err(format!("leave was answered {}", reply.status).into())
    }

    /// Lines of its log, of all its processes so far, with `text` in them.
    pub fn logged(&self, text: &str) -> Result<usize> {
        Ok(fs::read_to_string(self.log_path())?.lines().filter(|line| line.contains(text)).count())
    }

    /// SIGTERM, and the exit status of the clean shutdown that must follow.
    pub fn terminate(&mut self) -> Result<ExitStatus> {
        self.ask_to_stop()?;
        self.wait_exit(STOP_TIMEOUT)
    }

    /// SIGTERM, without waiting.
    pub fn ask_to_stop(&self) -> Result<()> {
        self.signal(Signal::TERM)
    }

    /// Its `dir`.
    pub fn data_dir(&self) -> &Path {
        &self.data
    }

    /// The resident memory of the process, in bytes.
    pub fn resident_bytes(&self) -> Result<u64> {
        resident_bytes(self.pid()?)
    }

    /// The cluster status as this node reports it.
    pub fn status(&self) -> Result<Status> {
        let reply =
            HttpClient::new(self.address.http, STATUS_TIMEOUT).request("GET", "/api/cluster/status", b"")?;
        Ok(serde_json::from_value(reply.json()?)?)
    }

    fn ready(&self, size: usize) -> Result<()> {
        let mut client = HttpClient::new(self.address.http, STATUS_TIMEOUT);
        let ready = client.request("GET", "/readyz", b"")?.status;
        let health = client.request("GET", "/health", b"")?.json()?;
        let counted = health["cluster_size"].as_u64().unwrap_or_default();
        if ready == 200 && health["healthy"] == true && counted == size as u64 {
            // Ready means that a Redis client is served, too.
            let reply = RespClient::connect(self.address.resp, STATUS_TIMEOUT)?.command(&["PING"])?;
            let pong = reply == Reply::Simple("PONG".to_owned());
            return if pong { Ok(()) } else { Err(format!("PING was answered {reply:?}").into()) };
        }
        Err(format!("readyz {ready}, health {health}").into())
    }

    /// True when the process has exited but has not been reaped yet.
    fn has_ended(&self) -> bool {
        let Ok(pid) = self.pid() else { return true };
        // The state follows the name in brackets; Z is a zombie.
        fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") Z "))
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let raw = i32::try_from(self.pid()?)?;
        let pid = Pid::from_raw(raw).ok_or("no process has id 0")?;
        Ok(kill_process(pid, signal)?)
    }

    fn not_running(&self) -> Error {
        format!("{} is not running", self.address.name).into()
    }

    fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }

    fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_else(|error| error.to_string())
    }

    fn log_tail(&self) -> String {
        let text = self.log();
        let lines: Vec<&str> = text.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n    ");
        format!("  {} log:\n    {tail}\n", self.address.name)
    }
}

/// The resident memory of any process, in bytes.
pub fn resident_bytes(pid: u32) -> Result<u64> {
    status_bytes(pid, "VmRSS:")
}

/// The most resident memory that a process has had, in bytes.
pub fn peak_resident_bytes(pid: u32) -> Result<u64> {
    status_bytes(pid, "VmHWM:")
}

fn status_bytes(pid: u32, field: &str) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib: u64 =
        line.ok_or(format!("no {field} the process has ended"))?.trim_end_matches("kB").trim().parse()?;
    Ok(kib * 1024)
}

/// The command prefix that pins the server to its processor and kills it when this process dies.
pub fn launcher(processor: Option<usize>) -> Vec<String> {
    let mut command: Vec<String> = Vec::new();
    if Path::new("/usr/bin/setpriv").exists() {
        command.extend(["/usr/bin/setpriv", "--pdeathsig", "KILL"].map(str::to_owned));
    }
    if let Some(processor) = processor {
        command.extend(["taskset".to_owned(), "-c".to_owned(), processor.to_string()]);
    }
    command
}

/// An empty directory for one cluster, beside the program under test.
pub(crate) fn fresh_directory(binary: &Path) -> Result<PathBuf> {
    static SERIAL: AtomicU32 = AtomicU32::new(0);
    let base = binary.parent().and_then(Path::parent).unwrap_or(Path::new("target")).join("acceptance");
    let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
    let dir = base.join(format!("{}-{serial}", std::process::id()));
    fs::create_dir_all(&dir)?;
    Ok(dir)
}
