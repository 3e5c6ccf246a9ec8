//! The servers under comparison: where their programs are, how they are started, and what they cost.

use crate::cluster::resident_bytes;
use crate::generator::words;
use crate::ports::free_ports;
use crate::resp_client::{Reply, RespClient};
use crate::{Result, floor};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The processor that servers are pinned to.
pub const SERVER_PROCESSOR: &str = "0";
/// The processor that the load generator is pinned to.
pub const LOAD_PROCESSOR: &str = "1";
/// Both, for what shares them.
pub const BOTH_PROCESSORS: &str = "0,1";
/// As a number of threads: what the server chooses by itself.
pub const DEFAULT_THREADS: usize = 0;

/// Where `cargo xtask bench peers` puts Valkey and Redis, from the project's root.
const VALKEY_PROGRAM: &str = ".tools/valkey/bin/valkey-server";
const REDIS_8_PROGRAM: &str = ".tools/redis-8/bin/redis-server";
const START_TIMEOUT: Duration = Duration::from_secs(20);
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
const PROBE_PAUSE: Duration = Duration::from_millis(20);
/// A server is idle once it uses at most [`REST_CPU_MAX`] of processor time in this period.
const REST: Duration = Duration::from_secs(3);
const REST_CPU_MAX: Duration = Duration::from_millis(150);
const REST_TIMEOUT: Duration = Duration::from_secs(120);
/// Linux gives processor times in units of USER_HZ, which is 100 for programs whatever the kernel ticks at.
const TICKS_PER_SECOND: u64 = 100;
/// More than the idle connections that are measured.
const CLIENTS_MAX: &str = "10900";

/// The name of Valkey in tables and results.
pub const VALKEY: &str = "Valkey";
/// The name of Redis.
pub const REDIS: &str = "Redis";
/// The name of memcached.
pub const MEMCACHED: &str = "memcached";
/// The name of the server that does nothing.
pub const FLOOR: &str = "do-nothing server";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    HyperCache {
        backend: Option<&'static str>,
    },
    Valkey,
    Redis,
    Memcached,
    /// See `floor`.
    Floor {
        log: bool,
    },
}

/// A server that can be started.
#[derive(Clone)]
pub struct Target {
    /// Its name in tables.
    pub name: &'static str,
    /// The version that it reports.
    pub version: String,
    kind: Kind,
    /// Where its program is.
    pub program: PathBuf,
}

impl Target {
    /// HyperCache on the event loop that it chooses by itself.
    pub fn hypercache(program: &Path) -> Result<Target> {
        let version = version(program, "--version")?;
        let kind = Kind::HyperCache { backend: None };
        Ok(Target { name: "HyperCache", version, kind, program: program.to_path_buf() })
    }

    /// This target under another name, on the given I/O backend.
    pub fn on_loop(self, name: &'static str, backend: Option<&'static str>) -> Target {
        Target { name, kind: Kind::HyperCache { backend }, ..self }
    }

    /// memcached as Debian packages it.
    pub fn memcached() -> Result<Target> {
        let program = PathBuf::from("/usr/bin/memcached");
        let version = version(&program, "-V")?;
        Ok(Target { name: MEMCACHED, version, kind: Kind::Memcached, program })
    }

    /// Redis as Debian packages it.
    pub fn redis() -> Result<Target> {
        let program = PathBuf::from("/usr/bin/redis-server");
        let version = version(&program, "--version")?;
        Ok(Target { name: REDIS, version, kind: Kind::Redis, program })
    }

    /// The Redis 8 that is installed in the checkout at `root`.
    pub fn redis_8(root: &Path) -> Result<Target> {
        let program = root.join(REDIS_8_PROGRAM);
        let version = version(&program, "--version")
            .map_err(|error| format!("{error}: cargo xtask bench peers installs Redis"))?;
        Ok(Target { name: REDIS, version, kind: Kind::Redis, program })
    }

    /// The Valkey that is installed in the checkout at `root`.
    pub fn valkey(root: &Path) -> Result<Target> {
        let program = root.join(VALKEY_PROGRAM);
        let version = version(&program, "--version")
            .map_err(|error| format!("{error}: cargo xtask bench peers installs Valkey"))?;
        if !version.contains("malloc=jemalloc") {
            return Err(format!("the baseline is Valkey with jemalloc, this is {version}").into());
        }
        Ok(Target { name: VALKEY, version, kind: Kind::Valkey, program })
    }

    /// A server that does nothing, see `floor`: with or without a log that is synced before each reply.
    pub fn floor(log: bool) -> Result<Target> {
        let program = std::env::current_exe()?;
        Ok(Target { name: FLOOR, version: String::new(), kind: Kind::Floor { log }, program })
    }

    /// Whether it is one of ours.
    pub fn is_hypercache(&self) -> bool {
        matches!(self.kind, Kind::HyperCache { .. })
    }

    /// Whether it is the server that does nothing.
    pub fn is_floor(&self) -> bool {
        matches!(self.kind, Kind::Floor { .. })
    }

    /// Whether it is ours on the epoll path.
    pub fn is_epoll(&self) -> bool {
        matches!(self.kind, Kind::HyperCache { backend: None | Some("epoll") })
    }

    /// The name of its protocol to the load generator.
    pub fn protocol(&self) -> &'static str {
        if self.kind == Kind::Memcached { "memcached" } else { "resp" }
    }

    fn command_line(&self, ports: &[u16; 3], dir: &Path, threads: usize) -> Vec<String> {
        let (port, count) = (ports[0].to_string(), threads.to_string());
        let threads = |flag| if threads == DEFAULT_THREADS { Vec::new() } else { vec![flag, count.as_str()] };
        let log_file = dir.join("floor.log").display().to_string();
        let dir = dir.display().to_string();
        let words: Vec<String> = match self.kind {
            Kind::HyperCache { backend } => {
                let (http, gossip) = (ports[1].to_string(), ports[2].to_string());
                let mut words = vec!["server", "--node-id", "bench", "--replication-factor", "1"];
                words.extend([
                    "--port",
                    &port,
                    "--http-port",
                    &http,
                    "--gossip-port",
                    &gossip,
                    "--dir",
                    &dir,
                ]);
                words.extend(["--maxclients", CLIENTS_MAX]);
                words.extend(threads("--io-threads"));
                words.extend(backend.iter().flat_map(|backend| ["--io-backend", backend]));
                words.into_iter().map(str::to_owned).collect()
            }
            Kind::Valkey | Kind::Redis => {
                let mut words = vec!["--port", &port, "--bind", "127.0.0.1", "--dir", &dir, "--save", ""];
                words.extend(["--appendonly", "no", "--maxclients", CLIENTS_MAX]);
                words.extend(threads("--io-threads"));
                words.extend(["--loglevel", "warning"]);
                words.into_iter().map(str::to_owned).collect()
            }
            Kind::Memcached => {
                let mut words = vec!["-l", "127.0.0.1", "-p", &port, "-U", "0"];
                words.extend(threads("-t"));
                words.extend(["-m", "12000", "-c", CLIENTS_MAX]);
                if rustix::process::getuid().is_root() {
                    words.extend(["-u", "nobody"]);
                }
                words.into_iter().map(str::to_owned).collect()
            }
            Kind::Floor { log } => {
                let words = [floor::NAME.to_owned(), port].into_iter();
                words.chain(log.then_some(log_file)).collect()
            }
        };
        std::iter::once(self.program.display().to_string()).chain(words).collect()
    }
}

fn version(program: &Path, flag: &str) -> Result<String> {
    let output = Command::new(program)
        .arg(flag)
        .output()
        .map_err(|error| format!("{}: {error}", program.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    Ok(text.lines().next().ok_or(format!("{} tells no version", program.display()))?.trim().to_owned())
}

/// Errors of servers that are up.
const UP: [&str; 2] = ["READONLY", "CLUSTERDOWN Hash slot not served"];

/// A server process; it is killed on drop.
pub struct Running {
    /// Where it listens.
    pub address: SocketAddr,
    /// The name of its protocol to the load generator.
    pub protocol: &'static str,
    child: Child,
    dir: PathBuf,
    /// Its command line.
    words: Vec<String>,
}

impl Running {
    /// Starts a server on some processors and waits until it takes writes.
    /// Fails when it does not come up; with the end of what it printed.
    pub fn start(target: &Target, processors: &str, threads: usize) -> Result<Running> {
        Running::start_with(target, processors, threads, &[])
    }

    /// Like [`Running::start`], with more arguments.
    pub fn start_with(target: &Target, processors: &str, threads: usize, more: &[String]) -> Result<Running> {
        let ports: [u16; 3] =
            free_ports(3)?.try_into().map_err(|_| "free_ports gives what it is asked for")?;
        let dir = std::env::temp_dir().join(format!("hypercache-peers-{}-{}", std::process::id(), ports[0]));
        fs::create_dir_all(&dir)?;
        let mut words = words(&["--pdeathsig", "KILL", "taskset", "-c", processors]);
        words.extend(target.command_line(&ports, &dir, threads));
        words.extend_from_slice(more);
        let child = launch(&words, &dir)?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, ports[0]));
        let mut running = Running { address, protocol: target.protocol(), child, dir, words };
        running.wait_until_writable(target.name, START_TIMEOUT)?;
        Ok(running)
    }

    /// Starts a primary and a replica of Valkey or Redis on both processors, and waits until they are in sync.
    pub fn with_replica(target: &Target, common: &[&str]) -> Result<[Running; 2]> {
        let start = |flags: &[&str]| {
            Running::start_with(target, BOTH_PROCESSORS, 1, &words(&[common, flags].concat()))
        };
        let primary = start(&["--repl-diskless-sync-delay", "0"])?;
        let replica = start(&["--replicaof", "127.0.0.1", &primary.address.port().to_string()])?;
        let mut client = RespClient::connect(primary.address, 2 * START_TIMEOUT)?;
        client.command(&["SET", "probe", "x"])?;
        if client.count(&["WAIT", "1", &START_TIMEOUT.as_millis().to_string()])? != 1 {
            return Err(format!("{}'s replica does not follow", target.name).into());
        }
        Ok([primary, replica])
    }

    /// Stops the server as a service manager would and restarts it on the same data. Returns the time from
    /// its start until it accepts writes.
    /// Fails when it does not end, or is not up again within `timeout`.
    pub fn restart(&mut self, name: &str, timeout: Duration) -> Result<Duration> {
        self.signal(Signal::TERM)?;
        let asked = Instant::now();
        while self.child.try_wait()?.is_none() {
            if asked.elapsed() > timeout {
                return Err(format!("{name} does not end").into());
            }
            sleep(PROBE_PAUSE);
        }
        let started = Instant::now();
        self.child = launch(&self.words, &self.dir)?;
        self.wait_until_writable(name, timeout)?;
        Ok(started.elapsed())
    }

    fn wait_until_writable(&mut self, name: &str, timeout: Duration) -> Result<()> {
        let started = Instant::now();
        loop {
            let refused = match self.probe() {
                Ok(()) => return Ok(()),
                Err(error) => error,
            };
            let ended = self.child.try_wait()?;
            if ended.is_some() || started.elapsed() > timeout {
                let log = fs::read_to_string(self.dir.join("log")).unwrap_or_default();
                let tail: Vec<&str> = log.lines().rev().take(5).collect();
                return Err(
                    format!("{name} did not start ({ended:?}, {refused}): {}", tail.join(" | ")).into()
                );
            }
            sleep(PROBE_PAUSE);
        }
    }

    fn probe(&self) -> Result<()> {
        if self.protocol == "memcached" {
            let mut stream = TcpStream::connect_timeout(&self.address, PROBE_TIMEOUT)?;
            stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
            stream.write_all(b"version\r\n")?;
            let mut reply = [0; 7];
            stream.read_exact(&mut reply)?;
            return if &reply == b"VERSION" { Ok(()) } else { Err("no memcached".into()) };
        }
        let mut client = RespClient::connect(self.address, PROBE_TIMEOUT)?;
        for command in [&["SET", "probe", "x"][..], &["DEL", "probe"]] {
            let reply = client.command(command)?;
            match reply {
                // These errors come from a replica, or a Valkey cluster node without slots, that is up.
                Reply::Error(error) if !UP.iter().any(|up| error.starts_with(up)) => return Err(error.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Waits until the server is idle after being filled: allocators clean up and huge pages are assembled.
    /// In a virtual machine the latter can take half a minute per gigabyte.
    pub fn come_to_rest(&self, name: &str) -> Result<()> {
        let started = Instant::now();
        while started.elapsed() < REST_TIMEOUT {
            let before = cpu_of(self.pid())?;
            sleep(REST);
            if cpu_of(self.pid())? - before <= REST_CPU_MAX {
                return Ok(());
            }
        }
        Err(format!("{name} is still at work {REST_TIMEOUT:?} after it was filled").into())
    }

    /// Pauses the process until it is resumed, so that it takes no processor time.
    pub fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    /// Resumes the process, and waits until it takes writes again.
    pub fn resume(&mut self, name: &str) -> Result<()> {
        self.signal(Signal::CONT)?;
        self.wait_until_writable(name, START_TIMEOUT)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        Ok(kill_process(Pid::from_child(&self.child), signal)?)
    }

    /// Checks that a server holds all its keys: one that silently evicts or rejects would look lean and fast.
    pub fn expect_keys(&self, keys: u64, name: &str) -> Result<()> {
        let held = self.keys()?;
        if held == keys { Ok(()) } else { Err(format!("{name} holds {held} of {keys} keys").into()) }
    }

    fn keys(&self) -> Result<u64> {
        if self.protocol != "memcached" {
            let mut client = RespClient::connect(self.address, START_TIMEOUT)?;
            return match client.command(&["DBSIZE"])? {
                Reply::Integer(keys) => Ok(u64::try_from(keys)?),
                other => Err(format!("DBSIZE: {other:?}").into()),
            };
        }
        let mut stream = TcpStream::connect_timeout(&self.address, PROBE_TIMEOUT)?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
        stream.write_all(b"stats\r\nquit\r\n")?;
        let mut stats = String::new();
        stream.read_to_string(&mut stats)?;
        let count = stats.lines().find_map(|line| line.strip_prefix("STAT curr_items "));
        Ok(count.ok_or("memcached does not tell its items")?.trim().parse()?)
    }

    /// The process.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Resident memory.
    pub fn resident(&self) -> Result<u64> {
        resident_bytes(self.child.id())
    }
}

/// Starts a server that dies with this process. Both wrapper programs `exec`, so the child is the server.
fn launch(words: &[String], dir: &Path) -> Result<Child> {
    let log = fs::File::create(dir.join("log"))?;
    Ok(Command::new("setpriv")
        .args(words)
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()?)
}

/// A process's processor time over all threads: utime plus stime, fields 14 and 15 of its `stat` (proc(5)).
pub fn cpu_of(pid: u32) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
    // The name in parentheses may hold spaces; what follows it begins with field 3.
    let (_, fields) = stat.rsplit_once(')').ok_or("a process without a name")?;
    let mut times = fields.split_whitespace().skip(11).take(2).map(str::parse::<u64>);
    let mut next = || -> Result<u64> { Ok(times.next().ok_or("a stat without times")??) };
    Ok(Duration::from_millis((next()? + next()?) * 1_000 / TICKS_PER_SECOND))
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        let _ = fs::remove_dir_all(&self.dir);
    }
}
