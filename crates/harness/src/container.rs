//! Servers that run as the image does: in a root directory of their own, without root and without a shell.
//!
//! Each host of a [`Network`] has one such directory. It holds `/usr/bin/hypercache`, its libraries, a
//! writable `/data`, and an `/etc/hosts` that stands in for DNS. A memory limit is shown, but not enforced.

use crate::Result;
use crate::cluster::fresh_directory;
use crate::context::Context;
use crate::http_client::HttpClient;
use crate::network::Network;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::{self, File, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

const ENTRYPOINT: &str = "/usr/bin/hypercache";
/// The image's user and group.
const USER: u32 = 65532;
const HTTP_PORT: u16 = 8080;
/// Where cgroups of version 2 and 1 show the limit.
const LIMIT_FILES: [&str; 2] = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
const POLL: Duration = Duration::from_millis(100);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// What a container is started with.
#[derive(Clone, Default)]
pub struct Spec {
    /// The arguments of the entry point.
    pub arguments: Vec<String>,
    /// The environment.
    pub environment: Vec<(String, String)>,
    /// In bytes.
    pub memory_limit: Option<u64>,
}

/// The root directories of all hosts.
pub struct Runtime<'a> {
    /// The hosts.
    pub network: &'a Network,
    dir: PathBuf,
    logs: PathBuf,
}

/// A process in a container; it is killed on drop.
pub struct Process {
    /// The address of its host when it started.
    pub address: Ipv4Addr,
    child: Child,
    log: PathBuf,
    log_start: usize,
}

impl<'a> Runtime<'a> {
    /// Installs the server on every host. Logs are kept among the artefacts, under `name`.
    pub fn new(context: &Context, network: &'a Network, name: &str) -> Result<Runtime<'a>> {
        let (dir, logs) = (fresh_directory(&context.binary)?, context.artefacts().join(name));
        let runtime = Runtime { network, dir, logs };
        fs::create_dir_all(&runtime.logs)?;
        let linked = String::from_utf8(Command::new("ldd").arg(&context.binary).output()?.stdout)?;
        for host in 0..network.nodes().len() {
            File::create(runtime.log(host))?;
            fs::hard_link(&context.binary, runtime.path(host, ENTRYPOINT)?)?;
            for library in linked.split_whitespace().filter(|word| word.starts_with('/')) {
                fs::copy(library, runtime.path(host, library)?)?;
            }
            fs::create_dir(runtime.path(host, "/proc")?)?;
            runtime.write(host, "/etc/nsswitch.conf", "hosts: files\n")?;
            runtime.write(host, "/etc/host.conf", "multi on\n")?;
            runtime.wipe(host)?;
        }
        Ok(runtime)
    }

    /// Gives a host an empty `/data`.
    pub fn wipe(&self, host: usize) -> Result<()> {
        let data = self.path(host, "/data")?;
        if data.exists() {
            fs::remove_dir_all(&data)?;
        }
        fs::create_dir(&data)?;
        Ok(chown(data, Some(USER), Some(USER))?)
    }

    /// Replaces a file atomically. The server can only read it.
    pub fn write(&self, host: usize, file: &str, content: &str) -> Result<()> {
        let temporary = self.path(host, "/next")?;
        fs::write(&temporary, content)?;
        fs::set_permissions(&temporary, Permissions::from_mode(0o644))?;
        Ok(fs::rename(temporary, self.path(host, file)?)?)
    }

    /// Sets all the names that every host resolves. A name may have several addresses.
    pub fn publish(&self, names: &[(&str, Ipv4Addr)]) -> Result<()> {
        let lines: Vec<String> = names.iter().map(|(name, address)| format!("{address} {name}\n")).collect();
        (0..self.network.nodes().len()).try_for_each(|host| self.write(host, "/etc/hosts", &lines.concat()))
    }

    /// Starts the entry point.
    pub fn start(&self, host: usize, spec: &Spec) -> Result<Process> {
        let limit = spec.memory_limit.map_or("max".to_owned(), |bytes| bytes.to_string());
        LIMIT_FILES.iter().try_for_each(|file| self.write(host, file, &limit))?;
        self.exec(host, spec, &[&[ENTRYPOINT.to_owned()], &spec.arguments[..]].concat())
    }

    /// Starts a command with the container's files and environment, as a hook or a health check is.
    pub fn exec(&self, host: usize, spec: &Spec, command: &[String]) -> Result<Process> {
        let (place, log) = (&self.network.nodes()[host], self.log(host));
        let output = File::options().append(true).open(&log)?;
        let log_start = usize::try_from(output.metadata()?.len())?;
        let child = Command::new("nsenter")
            .arg(format!("--net=/run/netns/{}", place.namespace))
            .args(["unshare", "--mount-proc", "--root"])
            .arg(self.root(host))
            .args([format!("--setuid={USER}"), format!("--setgid={USER}")])
            .args(command)
            .env_clear()
            .envs(spec.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        Ok(Process { address: place.address, child, log, log_start })
    }

    /// Where the logs are kept.
    pub fn logs(&self) -> &Path {
        &self.logs
    }

    fn log(&self, host: usize) -> PathBuf {
        self.logs.join(format!("{host}.log"))
    }

    fn root(&self, host: usize) -> PathBuf {
        self.dir.join(host.to_string())
    }

    /// Where a container's file is on this machine. Creates its directory.
    fn path(&self, host: usize, file: &str) -> Result<PathBuf> {
        let path = self.root(host).join(file.trim_start_matches('/'));
        fs::create_dir_all(path.parent().ok_or("a file without a directory")?)?;
        Ok(path)
    }
}

impl Drop for Runtime<'_> {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            eprintln!("{}: {error}", self.dir.display());
        }
    }
}

impl Process {
    /// Sends SIGTERM, unless it has ended.
    pub fn terminate(&mut self) -> Result<()> {
        if self.child.try_wait()?.is_none() {
            kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        }
        Ok(())
    }

    /// Waits for it to end.
    pub fn wait(&mut self, timeout: Duration) -> Result<ExitStatus> {
        eventually(timeout, || Ok(self.child.try_wait()?.ok_or("the process still runs")?))
    }

    /// What was logged on its host since it started.
    pub fn log(&self) -> Result<String> {
        Ok(String::from_utf8_lossy(&fs::read(&self.log)?[self.log_start..]).into_owned())
    }

    /// The server's JSON answer on the default HTTP port, whatever its status.
    pub fn get(&self, path: &str, password: &str) -> Result<Value> {
        let client = HttpClient::new(SocketAddr::from((self.address, HTTP_PORT)), REQUEST_TIMEOUT);
        client.with_password(password).request("GET", path, b"")?.json()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            eprintln!("{}: {error}", self.address);
        }
    }
}

/// Repeats `attempt` until it succeeds; after `timeout`, fails with its last error.
pub fn eventually<T>(timeout: Duration, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(error) if started.elapsed() > timeout => {
                return Err(format!("after {timeout:?}: {error}").into());
            }
            Err(_) => sleep(POLL),
        }
    }
}

/// The status of the one settled cluster in which exactly these servers are up, and every voter is.
pub fn one_cluster(servers: &[&Process], password: &str) -> Result<Value> {
    one_cluster_by(servers, |server, path| server.get(path, password))
}

/// Like [`one_cluster`], with another way to `get` a path of a server.
pub fn one_cluster_by(servers: &[&Process], get: impl Fn(&Process, &str) -> Result<Value>) -> Result<Value> {
    let mut agreed = Value::Null;
    for server in servers {
        let status = get(server, "/api/cluster/status")?;
        let members = status["members"].as_array().ok_or_else(|| status.to_string())?;
        let up = members.iter().filter(|member| member["state"] == "up");
        let is_whole = status["settled"] == true
            && up.count() == servers.len()
            && members.iter().all(|member| member["state"] == "up" || member["voter"] == false)
            && get(server, "/readyz")?["ready"] == true;
        if !is_whole {
            return Err(format!("not settled with {} nodes: {status}", servers.len()).into());
        }
        if !agreed.is_null() && agreed["cluster_id"] != status["cluster_id"] {
            return Err(format!("two clusters: {agreed} and {status}").into());
        }
        agreed = status;
    }
    Ok(agreed)
}
