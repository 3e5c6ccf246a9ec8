//! `compare durability`: the cost of persistence and the speed of recovery, compared with Redis.
//!
//! - `set`: SET throughput with 50 connections. HyperCache with `appendfsync everysec` against itself without
//!   a log, and with `always` against Redis with `always`. All threads of a server, its log's included, run
//!   on processor 0; the load runs on processor 1. Snapshots triggered by log growth are included.
//! - `recovery`: a restart with ten million keys, from the log alone and from a snapshot, timed from process
//!   start to the first accepted write.
//! - `snapshot`: memory and latency while 5 GB are saved under writes, beside the same writes without a save.
//!
//! Servers take turns, the others being paused by a signal. The result is the ratio of medians.

mod recovery;
mod set;
pub(crate) mod snapshot;

use harness::Result;
use harness::histogram::median;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use harness::servers::Target;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

const USAGE: &str = "\
usage: compare durability [set] [recovery] [snapshot] [--short] [--rounds N] [--binary PATH]";

/// The parts, by name.
const PARTS: [(&str, Part); 3] =
    [("set", set::run), ("recovery", recovery::run), ("snapshot", snapshot::run)];

type Part = fn(&Settings, &Servers, &mut Report) -> Result<()>;

const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// How much is run.
struct Settings {
    binary: PathBuf,
    short: bool,
    rounds: usize,
    parts: Vec<Part>,
}

/// The servers under comparison.
struct Servers {
    ours: Target,
    redis: Option<Target>,
}

impl Servers {
    /// Ours, and Redis where it is installed.
    fn all(&self) -> impl Iterator<Item = &Target> {
        std::iter::once(&self.ours).chain(&self.redis)
    }
}

impl Settings {
    fn parse(arguments: &[String]) -> Result<Settings> {
        let root = harness::context::repository_root();
        let mut binary = root.join("target/dist/hypercache");
        let mut short = false;
        let mut rounds = None;
        let mut parts = Vec::new();
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            let mut value = || rest.next().ok_or(format!("{argument} needs a value"));
            match argument.as_str() {
                "--short" => short = true,
                "--rounds" => rounds = Some(value()?.parse::<usize>()?.max(1)),
                "--binary" => binary = PathBuf::from(value()?),
                name => {
                    let known = PARTS.iter().find(|(part, _)| *part == name);
                    parts.push(known.ok_or(format!("what is {name}?"))?.1);
                }
            }
        }
        if parts.is_empty() {
            parts = PARTS.map(|(_, part)| part).to_vec();
        }
        Ok(Settings { binary, short, rounds: rounds.unwrap_or(if short { 1 } else { 5 }), parts })
    }

    /// A number of keys, scaled down in a short run.
    fn keys(&self, full: u64) -> u64 {
        if self.short { full / 100 } else { full }
    }
}

/// Runs the parts and prints their results.
pub(crate) fn main(arguments: &[String]) -> ExitCode {
    crate::cli::run("durability", USAGE, arguments, Settings::parse, measure)
}

fn measure(settings: &Settings) -> Result<bool> {
    let mut report = Report::default();
    let ours = Target::hypercache(&settings.binary)?;
    let redis = Target::redis();
    if let Err(error) = &redis {
        report.skip(format!("Redis is not compared: {error}"));
    }
    let servers = Servers { ours, redis: redis.ok() };
    servers.all().for_each(|target| println!("{:<12} {}", target.name, target.version));
    for part in &settings.parts {
        part(settings, &servers, &mut report)?;
    }
    println!();
    report.rows().iter().for_each(|row| println!("{row}"));
    Ok(report.passed())
}

/// A field of `INFO persistence`.
fn persistence_figure(address: SocketAddr, name: &str) -> Result<u64> {
    RespClient::connect(address, REPLY_TIMEOUT)?.figure("persistence", name)
}

/// Sends a command that has to be accepted.
fn order(address: SocketAddr, words: &[&str]) -> Result<()> {
    let mut client = RespClient::connect(address, REPLY_TIMEOUT)?;
    match client.command(words)? {
        Reply::Error(error) => Err(format!("{words:?}: {error}").into()),
        _ => Ok(()),
    }
}
