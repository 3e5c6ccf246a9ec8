//! `compare peers`: HyperCache against Valkey, Redis and memcached on the same processor, in the same run.
//!
//! Absolute results on a virtual machine drift by a third from hour to hour, so nothing is compared across
//! runs. Every server is filled once. They take turns of a quarter of a second at a workload, in rotating
//! order, while the others are paused; the result is the ratio of medians. The server has processor 0 and the
//! load generator (`hypercache bench`, cheaper per operation than any of the servers) processor 1.
//! Persistence is off everywhere, and every server has one thread for its data.
//!
//! A full run writes `docs/performance.md` and its plot; a shortened or partial one writes into
//! `target/artefacts` instead.

mod collections;
mod document;
mod growth;
mod memory;
mod moving;
mod pairs;
mod plot;
mod redis_benchmark;
mod results;
mod targets;
mod throughput;
mod workloads;

use harness::Result;
use harness::servers::Target;
use results::{Results, Verdict};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const USAGE: &str = "\
usage: compare peers [--rounds N] [--workload NAME]... [--peers NAME,..] [--short] [--seconds S] [--binary PATH]

Peers are valkey, redis and memcached. Without valkey there are no ratios, and no limits to hold them against.

A NAME is a workload, or the beginning of several:";

/// Names of peers on the command line.
const PEERS: [&str; 3] = ["valkey", "redis", "memcached"];

/// Rounds and measured time of a cell, at least, for results that are kept.
const ROUNDS: usize = 5;
const MEASURED: Duration = Duration::from_secs(2);
const MEASURED_SHORT: Duration = Duration::from_millis(500);

/// How much is run.
pub(crate) struct Settings {
    /// The HyperCache program, which also is the load generator.
    binary: PathBuf,
    /// The checkout.
    root: PathBuf,
    /// Small sizes, to see whether it runs at all.
    short: bool,
    /// How often every server is measured.
    rounds: usize,
    /// Measured time of one workload on one server in one round.
    measured: Duration,
    /// Peers to compare with, of [`PEERS`].
    peers: Vec<String>,
    /// Prefixes of the names of the workloads to run; all when empty.
    chosen: Vec<String>,
}

impl Settings {
    fn parse(arguments: &[String]) -> Result<Settings> {
        let root = harness::context::repository_root();
        let (mut binary, mut short, mut rounds, mut seconds) =
            (root.join("target/release/hypercache"), false, None, None);
        let mut chosen = Vec::new();
        let mut peers: Vec<String> = PEERS.map(str::to_owned).to_vec();
        let mut rest = arguments.iter();
        while let Some(argument) = rest.next() {
            let mut value = || rest.next().ok_or(format!("{argument} needs a value"));
            match argument.as_str() {
                "--short" => short = true,
                "--rounds" => rounds = Some(value()?.parse::<usize>()?.max(1)),
                "--seconds" => seconds = Some(value()?.parse::<f64>()?.clamp(0.1, 600.0)),
                "--binary" => binary = PathBuf::from(value()?),
                "--peers" => peers = value()?.split(',').map(|peer| peer.trim().to_lowercase()).collect(),
                "--workload" => chosen.push(value()?.clone()),
                // Several names may follow one --workload.
                name if !name.starts_with('-') && !chosen.is_empty() => chosen.push(name.to_owned()),
                other => return Err(format!("unknown option {other}").into()),
            }
        }
        if let Some(unknown) =
            chosen.iter().find(|chosen| !workloads::names().any(|name| name.starts_with(chosen.as_str())))
        {
            return Err(format!("no workload begins with {unknown:?}").into());
        }
        if let Some(unknown) = peers.iter().find(|peer| !PEERS.contains(&peer.as_str())) {
            return Err(format!("no peer is called {unknown:?}").into());
        }
        Ok(Settings {
            binary,
            root,
            short,
            rounds: rounds.unwrap_or(if short { 2 } else { ROUNDS }),
            measured: seconds.map_or(if short { MEASURED_SHORT } else { MEASURED }, Duration::from_secs_f64),
            peers,
            chosen,
        })
    }

    /// Whether a workload was asked for.
    fn wants(&self, name: &str) -> bool {
        let whole = |chosen: &str| workloads::names().any(|name| name == chosen);
        let means = |chosen: &String| name == chosen || (!whole(chosen) && name.starts_with(chosen.as_str()));
        self.chosen.is_empty() || self.chosen.iter().any(means)
    }

    /// Whether a peer was asked for.
    fn compares(&self, peer: &str) -> bool {
        self.peers.iter().any(|chosen| chosen == peer)
    }

    /// A number of keys, scaled down in a short run.
    fn keys(&self, full: u64) -> u64 {
        if self.short { full / 50 } else { full }
    }

    /// Short for a number of keys, for tables.
    fn label(keys: u64) -> String {
        if keys < 1_000_000 { format!("{} k", keys / 1_000) } else { format!("{:.1} M", keys as f64 / 1e6) }
    }

    /// Whether the results are worth keeping in the documentation.
    fn whole(&self) -> bool {
        let long = !self.short && self.rounds >= ROUNDS && self.measured >= MEASURED;
        long && self.chosen.is_empty() && PEERS.iter().all(|peer| self.compares(peer))
    }
}

/// Runs the comparison and prints its tables.
pub(crate) fn main(arguments: &[String]) -> ExitCode {
    let names: Vec<&str> = workloads::names().collect();
    let usage = format!("{USAGE}\n  {}", names.join(" "));
    crate::cli::run("peers", &usage, arguments, Settings::parse, compare)
}

/// Measures all that was asked for; whether no limit was missed.
fn compare(settings: &Settings) -> Result<bool> {
    let started = Instant::now();
    let mut results = Results::default();
    let targets = targets::targets(settings, &mut results)?;
    for target in &targets {
        println!("{:<18} {}", target.name, target.version);
    }
    throughput::run(settings, &targets, &mut results)?;
    memory::per_key(settings, &targets, &mut results)?;
    collections::memory(settings, &targets, &mut results)?;
    growth::run(settings, &targets, &mut results)?;
    collections::big_values(settings, &targets, &mut results)?;
    memory::idle_connections(settings, &targets, &mut results)?;
    pairs::second_thread(settings, &targets, &mut results)?;
    pairs::replicated(settings, &targets, &mut results)?;
    moving::run(settings, &targets, &mut results)?;
    redis_benchmark::run(settings, &targets, &mut results)?;
    let tables = results.tables(&targets);
    for table in &tables {
        println!("\n{}\n\n{}", table.title, table.markdown());
    }
    for note in &results.notes {
        println!("note: {note}");
    }
    println!("\ntook {:.0} s", started.elapsed().as_secs_f64());
    document::write(settings, &targets, &results, &tables)?;
    let missed = results.rows.iter().filter(|row| row.verdict == Verdict::Missed).count();
    println!("\npeers: {missed} limits missed");
    Ok(missed == 0)
}

/// The HyperCache that the limits are for: io_uring where it runs, or the only one there is.
fn main_target(targets: &[Target]) -> Option<&Target> {
    targets.iter().rfind(|target| target.is_hypercache())
}

/// One line of progress.
fn progress(text: &str) {
    println!("  {text}");
}
