//! The process's log: lines on standard error or in a file, of a level that CONFIG SET changes.

mod line;
mod syslog;

pub use line::Format;
pub use syslog::{FACILITIES, Syslog, set_syslog_identity};

use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::Duration;
use stdx::Mono;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Registry, reload};

/// What is logged, to be changed; there is one log in a process.
static FILTER: OnceLock<reload::Handle<Targets, Registry>> = OnceLock::new();
/// Where the log goes, if not to standard error.
static FILE: OnceLock<PathBuf> = OnceLock::new();

/// How often a failure that repeats is logged.
const REPEAT_PERIOD: Duration = Duration::from_secs(60);

/// Limits a log message to one per period: for failures that repeat, such as those of a full disk.
#[derive(Default, Debug)]
pub struct RateLimit(Option<Mono>);

impl RateLimit {
    /// Whether to log the message at `now`.
    pub fn allows(&mut self, now: Mono) -> bool {
        let tells = self.0.is_none_or(|told| now.since(told) >= REPEAT_PERIOD);
        if tells {
            self.0 = Some(now);
        }
        tells
    }
}

/// Begins to log. Embedded, or in tests, there may be a log already; then that stays.
pub fn start(level: &str, format: Format, node: &str, syslog: Option<&Syslog>) {
    if FILTER.get().is_some() {
        return;
    }
    let (sender, failure) = match syslog.map(syslog::Sender::open).transpose() {
        Ok(sender) => (sender, syslog.and_then(|it| it.probe().err())),
        Err(error) => (None, Some(error)),
    };
    let copy = sender.map(|sender| {
        tracing_subscriber::fmt::layer()
            .with_ansi(false)
            .event_format(line::Line { format, node: node.to_owned() })
            .with_writer(sender)
    });
    let format = tracing_subscriber::fmt::layer()
        .with_ansi(!has_file() && io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none())
        .event_format(line::Line { format, node: node.to_owned() })
        // It would report them with `eprintln`, which panics in a daemon.
        .log_internal_errors(false)
        .with_writer(writer);
    let (filter, handle) = reload::Layer::new(targets(level));
    match tracing_subscriber::registry().with(format.and_then(copy).with_filter(filter)).try_init() {
        Ok(()) => drop(FILTER.set(handle)),
        Err(error) => tracing::debug!(%error, "logging was set up before"),
    }
    if let Some((syslog, error)) = syslog.zip(failure) {
        tracing::warn!("cannot reach syslog at {}: {error}; check syslog-socket", syslog.socket.display());
    }
}

/// Sends the log, and panics, to the file at `path`. To be called before [`start`]; the first file stays.
pub fn use_file(path: &Path) -> io::Result<()> {
    open(path)?;
    if FILE.set(path.to_owned()).is_ok() {
        let previous = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            previous(panic);
            tracing::error!("{panic}");
        }));
    }
    Ok(())
}

/// Whether the log goes to a file.
pub fn has_file() -> bool {
    FILE.get().is_some()
}

fn open(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

/// Opens the file for each line, as Redis does, so that it can be rotated. Standard error is the fallback.
fn writer() -> Box<dyn Write> {
    match FILE.get().map(|path| open(path)) {
        Some(Ok(file)) => Box::new(file),
        _ => Box::new(io::stderr()),
    }
}

/// Logs what this `loglevel` asks for from now on.
pub fn set_level(level: &str) {
    if let Some(Err(error)) = FILTER.get().map(|filter| filter.reload(targets(level))) {
        tracing::warn!(%error, "the level of the log was not changed");
    }
}

fn targets(level: &str) -> Targets {
    let level = match level {
        "debug" => LevelFilter::DEBUG,
        "verbose" | "notice" => LevelFilter::INFO,
        _ => LevelFilter::WARN,
    };
    // openraft logs every lost heartbeat; the control plane reports what matters itself.
    Targets::new().with_default(level).with_target("openraft", LevelFilter::OFF)
}
