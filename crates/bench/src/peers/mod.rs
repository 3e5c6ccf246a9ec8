//! `compare peers`: HyperCache beside Valkey, Redis and a server that does nothing, in the same run.
//!
//! Absolute results on a virtual machine drift by a third from hour to hour, so nothing is compared across
//! runs. A run consists of [`parts`], each with servers of its own. A part is printed, and written into
//! `docs/internals/performance.md`, as soon as it ends, so one that fails loses no other.

mod cluster;
mod cluster_events;
mod collections;
mod distance;
mod document;
mod features;
mod full;
mod group;
mod growth;
mod hostile_lua;
mod idle;
mod in_part;
mod large;
mod links;
mod memory;
mod moving;
mod pairs;
mod parts;
mod persistence;
mod plot;
mod readme;
mod redis_benchmark;
mod reference;
mod rest;
mod results;
mod settings;
mod shifting;
mod strings;
mod tls;
mod transactions;
mod turns;
mod types;

use harness::Result;
use harness::load::pin_to_all;
use harness::servers::{Running, SERVER_PROCESSOR, Target};
use parts::{PARTS, Part};
use results::Results;
use settings::Settings;
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// The places of HyperCache and of Valkey among the servers of every part.
const OURS: usize = 0;
const BASELINE: usize = 1;
/// For the default parts together.
const RUN_TIME_MAX: Duration = Duration::from_secs(20 * 60);

/// Runs the comparison and prints its tables.
pub(crate) fn main(arguments: &[String]) -> ExitCode {
    crate::cli::run("peers", &settings::usage(), arguments, Settings::parse, compare)
}

/// Measures all that was asked for; whether every part ran and no limit was missed.
fn compare(settings: &Settings) -> Result<bool> {
    let started = Instant::now();
    // A larger machine gives the same figures, also with the default number of threads.
    pin_to_all(&[0, 1])?;
    let targets = targets(settings)?;
    let stamp = document::stamp(settings, &targets)?;
    println!("{stamp}");
    let mut failures = Vec::new();
    for part in PARTS.iter().filter(|part| settings.runs(part)) {
        println!("\n== {}: {}", part.name, part.what);
        let began = Instant::now();
        let missed =
            run_part(settings, &targets, part, &stamp).unwrap_or_else(|error| vec![error.to_string()]);
        missed.iter().for_each(|failure| println!("FAILED {failure}"));
        failures.extend(missed.iter().map(|failure| format!("{}: {failure}", part.name)));
        println!("= {} took {} s", part.name, began.elapsed().as_secs());
    }
    if settings.is_default() && started.elapsed() > RUN_TIME_MAX {
        failures.push(format!("the run took more than {RUN_TIME_MAX:?}"));
    }
    println!("\npeers: {} failures in {} s", failures.len(), started.elapsed().as_secs());
    failures.iter().for_each(|failure| println!("FAILED {failure}"));
    Ok(failures.is_empty())
}

/// Returns the limits that were missed.
fn run_part(settings: &Settings, targets: &[Target], part: &Part, stamp: &str) -> Result<Vec<String>> {
    let mut results = Results::default();
    let speaks = |target: &&Target| part.with_memcached || target.protocol() == "resp";
    let targets: Vec<Target> = targets.iter().filter(speaks).cloned().collect();
    // On its own thread, since a part may pin itself to one processor.
    std::thread::scope(|scope| scope.spawn(|| (part.run)(settings, &targets, &mut results)).join())
        .map_err(|_| "it panicked")??;
    if settings.short {
        results.missed.clear();
        results.notes.push("A short run is too small to be checked against limits".to_owned());
    }
    println!("\n{}", results.markdown());
    if !results.grids.is_empty() {
        document::write(settings, part, &results, stamp)?;
    }
    Ok(results.missed)
}

/// HyperCache, on io_uring where that runs, then Valkey and the other peers.
fn targets(settings: &Settings) -> Result<Vec<Target>> {
    let mut ours = Target::hypercache(&settings.binary)?.on_loop("HyperCache", Some("uring"));
    if let Err(error) = Running::start(&ours, SERVER_PROCESSOR, 1) {
        println!("io_uring does not run here: {error}");
        ours = ours.on_loop("HyperCache", Some("epoll"));
    }
    let mut targets = vec![ours, Target::valkey(&settings.root)?];
    targets.extend(settings.compares("redis").then(|| Target::redis_8(&settings.root)).transpose()?);
    targets.extend(settings.compares("memcached").then(Target::memcached).transpose()?);
    Ok(targets)
}

/// The servers, and after them the one that does nothing.
fn with_floor(targets: &[Target]) -> Result<Vec<Target>> {
    Ok([targets, &[Target::floor(false)?]].concat())
}

/// The servers' names, for the columns of a table.
fn names(targets: &[Target]) -> impl Iterator<Item = &'static str> {
    targets.iter().map(|target| target.name)
}

/// One line of progress.
fn progress(text: &str) {
    println!("  {text}");
}
