//! The servers of a comparison: Redis and Valkey as references, one HyperCache node, and a cluster of three.

use super::events::Listener;
use super::link::Link;
use super::program::Program;
use harness::Result;
use harness::cluster::{Cluster, Options, launcher};
use harness::context::Context;
use harness::ports::free_ports;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The references, by their names among the tools.
const REDIS: &str = "Redis";
const VALKEY: &str = "Valkey";
/// How long a reference may take until it serves.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(10);
/// How often it is asked meanwhile.
pub(crate) const POLL: Duration = Duration::from_millis(10);
const NODES: usize = 3;

/// Connections that a program has to each server.
pub(super) const CONNECTIONS: usize = 2;

/// One side of the comparison, with connections to each of its nodes.
pub(super) struct Party {
    /// Its name in findings.
    pub(super) name: &'static str,
    addresses: Vec<SocketAddr>,
    links: Vec<Link>,
    first_node: usize,
    /// While keyspace events are on.
    pub(super) listener: Option<Listener>,
}

impl Party {
    fn new(name: &'static str, addresses: Vec<SocketAddr>) -> Result<Party> {
        let mut party = Party { name, addresses, links: Vec::new(), first_node: 0, listener: None };
        party.reconnect()?;
        Ok(party)
    }

    /// Replaces all connections by new ones.
    pub(super) fn reconnect(&mut self) -> Result<()> {
        self.links.clear();
        for address in &self.addresses {
            for _ in 0..CONNECTIONS {
                self.links.push(Link::connect(*address).map_err(|error| format!("{}: {error}", self.name))?);
            }
        }
        Ok(())
    }

    /// Turns keyspace events on, with a subscriber that has received nothing yet, or off.
    pub(super) fn listen(&mut self, program: &Program) -> Result<()> {
        self.listener.take().map_or(Ok(()), Listener::stop)?;
        self.listener = program.has_events.then(|| Listener::start(&self.addresses, program)).transpose()?;
        Ok(())
    }

    /// Chooses the node for a program's first connection; the second goes to the next node.
    pub(super) fn choose_node(&mut self, choice: u64) {
        self.first_node = (choice % self.addresses.len() as u64) as usize;
    }

    /// A connection of the program.
    pub(super) fn link(&mut self, connection: usize) -> &mut Link {
        let node = (self.first_node + connection) % self.addresses.len();
        &mut self.links[node * CONNECTIONS + connection]
    }
}

/// All processes; they are killed on drop.
pub(super) struct Servers {
    redis: Party,
    valkey: Party,
    /// What is compared with them.
    ours: Vec<Party>,
    /// What the references say of their versions.
    pub(super) version: String,
    _processes: [RedisProcess; 2],
    _clusters: Vec<Cluster>,
}

impl Servers {
    /// Starts all of them and connects.
    pub(super) fn start(context: &Context, [redis, valkey]: &[PathBuf; 2]) -> Result<Servers> {
        let processes = [RedisProcess::start(redis, &[])?, RedisProcess::start(valkey, &[])?];
        let single = Options::nodes(1).flag("--replication-factor", "1");
        let clusters = [single, Options::nodes(NODES)]
            .into_iter()
            .map(|options| Cluster::formed(&context.binary, &context.with_compression(options)))
            .collect::<Result<Vec<_>>>()?;
        let mut ours = Vec::new();
        for (cluster, name) in clusters.iter().zip(["one node", "cluster of three"]) {
            let addresses: Vec<SocketAddr> = cluster.addresses().iter().map(|node| node.resp).collect();
            ours.push(Party::new(name, addresses)?);
        }
        Ok(Servers {
            redis: Party::new(REDIS, vec![processes[0].address])?,
            valkey: Party::new(VALKEY, vec![processes[1].address])?,
            ours,
            version: format!("{} and {}", version(redis)?, version(valkey)?),
            _processes: processes,
            _clusters: clusters,
        })
    }

    /// The reference of a program, and what is compared with it.
    pub(super) fn parties(&mut self, program: &Program) -> (&mut Party, Vec<&mut Party>) {
        let reference = if program.is_for_valkey { &mut self.valkey } else { &mut self.redis };
        (reference, self.ours.iter_mut().collect())
    }
}

/// A redis-server that is killed on drop.
pub(crate) struct RedisProcess {
    child: Child,
    dir: PathBuf,
    /// Where it listens.
    pub(crate) address: SocketAddr,
}

impl RedisProcess {
    /// Starts a server, without persistence unless the `further` arguments enable it.
    pub(crate) fn start(program: &Path, further: &[&str]) -> Result<RedisProcess> {
        let [port] = free_ports(1)?[..] else { return Err("one port was asked for".into()) };
        let dir = std::env::temp_dir().join(format!("hypercache-reference-{port}"));
        fs::create_dir_all(&dir)?;
        let mut words = launcher(None);
        words.push(program.display().to_string());
        let child = Command::new(&words[0])
            .args(&words[1..])
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"])
            .args(["--loglevel", "warning", "--dir", &dir.display().to_string()])
            .args(further)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .map_err(|error| format!("{}: {error}", program.display()))?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        let mut process = RedisProcess { child, dir, address };
        let started = Instant::now();
        loop {
            if let Some(status) = process.child.try_wait()? {
                return Err(format!("{} {further:?} ended at its start: {status}", program.display()).into());
            }
            match Link::connect(address).and_then(|mut link| link.ask(&["PING"])) {
                Ok(_) => return Ok(process),
                Err(error) if started.elapsed() > START_TIMEOUT => {
                    return Err(format!("{} does not answer: {error}", program.display()).into());
                }
                Err(_) => sleep(POLL),
            }
        }
    }
}

impl Drop for RedisProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir_all(&self.dir);
    }
}

/// The Redis and the Valkey that replies are compared with; or why one could not be installed.
pub(crate) fn references(context: &Context) -> std::result::Result<[PathBuf; 2], String> {
    Ok([installed(context, REDIS)?, installed(context, VALKEY)?])
}

/// The program of a server that `cargo xtask setup` installs from conda-forge; or why it could not.
pub(crate) fn installed(context: &Context, name: &str) -> std::result::Result<PathBuf, String> {
    let (tools, lower) = (context.root.join(".tools"), name.to_lowercase());
    let dir = if name == REDIS { "redis-8" } else { &lower };
    let program = tools.join(dir).join(format!("bin/{lower}-server"));
    if program.exists() {
        return Ok(program);
    }
    let note = fs::read_to_string(tools.join("missing").join(name));
    Err(format!("{name}: {}", note.as_deref().unwrap_or("not installed").trim()))
}

/// The version that a server reports.
pub(crate) fn version(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output()?;
    Ok(String::from_utf8_lossy(&output.stdout).split(" sha=").next().unwrap_or_default().to_owned())
}
