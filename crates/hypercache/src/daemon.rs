//! `daemonize yes`: runs the same command line again in a session of its own, and waits until it listens.
//!
//! A fork would be unsound if an embedding program has threads. The daemon's standard error is a pipe to the
//! parent, which passes errors on and exits at the line that says that the node is ready.

use anyhow::{Result, anyhow, bail};
use config::Config;
use process::console::complain;
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

/// Set in the environment of the daemon.
const MARKER: &str = "_HYPERCACHE_DAEMON";
const READY: &str = "\0ready";

/// Starts the daemon if `config` asks for one. Returns an exit code unless this process is to run the node.
pub(crate) fn detach(config: &Config) -> Result<Option<ExitCode>> {
    if !config.directives.daemonizes(crate::server::systemd::socket().is_some()) {
        return Ok(None);
    }
    if is_daemon() {
        rustix::process::setsid().map_err(|error| anyhow!("daemonize: cannot start a session: {error}"))?;
        return Ok(None);
    }
    let is_stream = |path: &Path| !path.is_file() || path == "/dev/stdin" || path.ends_with("fd/0");
    if config.config_file.as_deref().is_some_and(is_stream) {
        bail!("daemonize needs the configuration in a regular file, which the daemon reads again");
    }
    spawn().map(Some).map_err(|error| anyhow!("daemonize: {error}"))
}

/// Lets the parent exit, if this is a daemon.
pub(crate) fn report_ready() {
    if is_daemon() {
        complain(&READY);
    }
}

fn is_daemon() -> bool {
    std::env::var_os(MARKER).is_some()
}

fn spawn() -> io::Result<ExitCode> {
    // It would inherit the refusal.
    process::allocator::allow_huge_pages();
    let mut command = Command::new(std::env::current_exe()?);
    command.args(process::command_line::original().iter().skip(1)).env(MARKER, "1");
    let mut daemon = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    for line in BufReader::new(daemon.stderr.take().expect("it is piped")).lines() {
        match line?.as_str() {
            READY => return Ok(ExitCode::SUCCESS),
            line => complain(&line),
        }
    }
    Err(io::Error::other(format!("the node did not start ({})", daemon.wait()?)))
}
