//! Checks of an installed server. `prefix` is the directory that holds its `bin`.

use crate::Result;
use crate::command::{command, run, run_command};
use crate::files::{temp_dir, text};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

/// Longest wait for a server.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(50);

/// Enough keys to outweigh what else a server allocates.
const KEYS: u32 = 500_000;
/// Resident bytes per key that `used_memory` may miss. With size classes of 16 bytes it misses 8 more.
const UNCOUNTED_BYTES_MAX: f64 = 4.0;

fn program(prefix: &Path) -> String {
    text(&prefix.join("bin/hypercache"))
}

pub(crate) fn check_demo(prefix: &Path) -> Result<()> {
    run(prefix, &program(prefix), &["demo", "--once"])
}

/// The second program name, the man pages and the completions are in place.
pub(super) fn check_companions(prefix: &Path) -> Result<()> {
    run_command(command(prefix, &text(&prefix.join("bin/multi-node-demo"))).args(["1", "--help"]))?;
    run(prefix, "zgrep", &["-q", "maxmemory", "share/man/man1/hypercache-server.1.gz"])?;
    run(
        prefix,
        "bash",
        &["-c", "source share/bash-completion/completions/hypercache && complete -p hypercache"],
    )
}

/// `used_memory` grows as the resident memory does, for keys whose records have 40 bytes: no multiple of 16.
pub(crate) fn check_memory(prefix: &Path) -> Result<()> {
    let temporary = temp_dir("memory")?;
    let dir = temporary.path();
    let server = Server::start(command(dir, &program(prefix)).args(["server", "--disable-thp=yes"]))?;
    let memory_with = |keys: u32| -> Result<[f64; 2]> {
        let mut bench = command(dir, &program(prefix));
        bench.args(["bench", &format!("--port={}", server.port), &format!("--keys={keys}"), "--populate"]);
        run_command(bench.args([
            "--key-size=16",
            "--value-size=16",
            "--connections=2",
            "--requests=1",
            "--warmup=0",
        ]))?;
        super::expect("MEMORY PURGE", &server.ask("MEMORY PURGE")?, "+OK")?;
        Ok([server.memory("used_memory")?, server.memory("used_memory_rss")? - server.file_bytes()?])
    };
    let (before, after) = (memory_with(KEYS / 10)?, memory_with(KEYS / 10 + KEYS)?);
    let [counted, resident] = [0, 1].map(|index| (after[index] - before[index]) / f64::from(KEYS));
    let figures = format!("bytes per key: {counted:.1} by used_memory, {resident:.1} resident");
    println!("{figures}");
    server.stop()?;
    if (resident - counted).abs() <= UNCOUNTED_BYTES_MAX { Ok(()) } else { Err(figures) }
}

/// A node on free ports of loopback, ended when dropped.
pub(super) struct Server {
    child: Child,
    pub(super) port: u16,
}

impl Server {
    /// Adds the address and ports to a `hypercache server` command, and waits until the node takes a write.
    pub(super) fn start(command: &mut Command) -> Result<Server> {
        let mut spawn = || -> io::Result<Server> {
            let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
            command.args(["--bind=127.0.0.1", "--http-port=0", "--gossip-port=0", &format!("--port={port}")]);
            Ok(Server { child: command.spawn()?, port })
        };
        let mut server = spawn().map_err(|error| format!("starting the server: {error}"))?;
        wait_for("the server to take a write", || match server.child.try_wait()? {
            Some(status) => Err(io::Error::other(status.to_string())),
            None => Ok(server.ask("SET greeting hello").ok().filter(|reply| reply == "+OK")),
        })?;
        Ok(server)
    }

    /// The reply to an inline command: the content of a bulk string, else its first line.
    pub(super) fn ask(&self, command: &str) -> Result<String> {
        let exchange = || -> io::Result<String> {
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?;
            stream.set_read_timeout(Some(TIMEOUT))?;
            stream.write_all(format!("{command}\r\n").as_bytes())?;
            let (mut reader, mut line) = (BufReader::new(stream), String::new());
            reader.read_line(&mut line)?;
            match line.trim().strip_prefix('$').and_then(|len| len.parse().ok()) {
                Some(len) => io::read_to_string(reader.take(len)),
                None => Ok(line.trim().to_owned()),
            }
        };
        exchange().map_err(|error| format!("{command}: {error}"))
    }

    fn memory(&self, field: &str) -> Result<f64> {
        let info = self.ask("INFO memory")?;
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok());
        value.ok_or_else(|| format!("INFO has no {field}"))
    }

    /// The resident pages of files, where the system tells. They grow with the code that has run, and not with the keys.
    fn file_bytes(&self) -> Result<f64> {
        if !cfg!(target_os = "linux") {
            return Ok(0.0);
        }
        let path = format!("/proc/{}/status", self.child.id());
        let status = std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
        let figure = status.split_whitespace().skip_while(|word| *word != "RssFile:").nth(1);
        let kibibytes = figure.and_then(|it| it.parse::<f64>().ok());
        kibibytes.map(|it| it * 1024.0).ok_or_else(|| format!("{path} has no RssFile"))
    }

    pub(super) fn check_has_memory_limit(&self) -> Result<()> {
        if self.memory("maxmemory")? > 0.0 { Ok(()) } else { Err("maxmemory is not set".to_owned()) }
    }

    /// Fails unless the node ends with exit code 0.
    pub(super) fn stop(mut self) -> Result<()> {
        self.shut_down()
    }

    fn shut_down(&mut self) -> Result<()> {
        self.ask("SHUTDOWN")?;
        let status = wait_for("the server to end", || self.child.try_wait())?;
        if status.success() { Ok(()) } else { Err(format!("the server: {status}")) }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // By a command first: the child may be buildah, and the server a process below it.
        if matches!(self.child.try_wait(), Ok(None))
            && self.shut_down().is_err()
            && let Err(error) = self.child.kill().and_then(|()| self.child.wait())
        {
            eprintln!("process {} may still run: {error}", self.child.id());
        }
    }
}

fn wait_for<T>(what: &str, mut poll: impl FnMut() -> io::Result<Option<T>>) -> Result<T> {
    for _ in 0..TIMEOUT.as_millis() / PAUSE.as_millis() {
        match poll().map_err(|error| format!("waiting for {what}: {error}"))? {
            Some(value) => return Ok(value),
            None => std::thread::sleep(PAUSE),
        }
    }
    Err(format!("waited {TIMEOUT:?} for {what}"))
}
