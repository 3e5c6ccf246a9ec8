//! The `simulate` program: runs as many seeds as there is time for.
//!
//! On a violation it prints the seed and the details, and exits with 1; `--seed` with that number and
//! `--seeds 1` reproduces it. `--bug` plants a bug and stops at the first seed that finds it. `--trace` runs
//! one seed and prints every client operation among the faults and map changes.

#![allow(clippy::print_stdout, reason = "printing is what the program is for")]

use parking_lot::Mutex;
use process::allocator::Mimalloc;
use sim::{BUGS, Bug, Coverage, Options, Report, Scale, Setup, run_with, scale};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;
use workload::{Anomaly, Figures};

#[global_allocator]
static ALLOCATOR: Mimalloc = Mimalloc;

const USAGE: &str = "usage: simulate [--seeds N] [--seed S | --trace S] [--nodes N] [--bug NAME|all] \
     [--with OPTION=VALUE,...] [--variation N] [--one-slot PERCENT] [--require all-commands|all-pairs] [--pairs N] \
     | --scale N [--seed S]";
/// Violations that are printed in full.
const SHOWN_MAX: usize = 3;
/// One in this many seeds runs twice, to check the determinism that debugging a violation depends on.
const REPEATED_EVERY: u64 = 20;
/// A run takes some seconds. One that takes this long loops while simulated time stands still.
const RUN_TIME_MAX: Duration = Duration::from_secs(180);
/// A process that takes less in that time is blocked, not starved.
const BLOCKED_CPU_TIME_MAX: Duration = Duration::from_millis(10);

#[derive(Default)]
struct Arguments {
    seeds: u64,
    seed: u64,
    variation: u64,
    nodes: usize,
    bugs: Vec<Bug>,
    /// Nodes of one large cluster, a third of which dies.
    scale: Option<usize>,
    one_slot_share: Option<f64>,
    traces: bool,
    /// A multi-key command that never succeeds is not checked, so that fails the campaign.
    requires_all_commands: bool,
    requires_all_pairs: bool,
    /// How many of the rarest pairs are printed.
    pairs_shown: usize,
    /// The options that no seed draws, for [`Options::with`].
    fixed_options: String,
}

impl Arguments {
    fn options(&self, seed: u64) -> Options {
        Options::of_seed(seed).with(&self.fixed_options).expect("checked when parsed")
    }

    fn setup(&self, seed: u64) -> Setup {
        let usual = sim::with_options(Setup::of_seed(seed, self.nodes), &self.options(seed));
        Setup {
            one_slot_share: self.one_slot_share.unwrap_or(usual.one_slot_share),
            traces: self.traces,
            variation: self.variation,
            ..usual
        }
    }
}

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let arguments = match parse(&words) {
        Ok(arguments) => arguments,
        Err(mistake) => {
            println!("{mistake}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    if let Some(nodes) = arguments.scale {
        return large(nodes, arguments.seed);
    }
    if arguments.bugs.is_empty() {
        return campaign(&arguments);
    }
    let found = arguments.bugs.iter().filter(|bug| hunt(bug, &arguments)).count();
    ExitCode::from(u8::from(found < arguments.bugs.len()))
}

fn parse(words: &[String]) -> Result<Arguments, String> {
    let mut arguments = Arguments { seeds: 1_000, nodes: 5, pairs_shown: 5, ..Arguments::default() };
    let mut words = words.iter();
    while let Some(name) = words.next() {
        let value = words.next().ok_or_else(|| format!("{name} wants a value"))?;
        let number = || value.parse::<u64>().map_err(|_| format!("{name} {value}: not a number"));
        match name.as_str() {
            "--seeds" => arguments.seeds = number()?,
            "--seed" => arguments.seed = number()?,
            "--variation" => arguments.variation = number()?,
            "--trace" => (arguments.seed, arguments.seeds, arguments.traces) = (number()?, 1, true),
            "--one-slot" => arguments.one_slot_share = Some(number()?.min(100) as f64 / 100.0),
            "--with" => arguments.fixed_options += &format!("{value},"),
            "--pairs" => arguments.pairs_shown = number()? as usize,
            "--require" if value == "all-pairs" => arguments.requires_all_pairs = true,
            "--require" if value == "all-commands" => arguments.requires_all_commands = true,
            "--nodes" => arguments.nodes = number()?.clamp(3, 63) as usize,
            "--scale" => arguments.scale = Some(number()?.clamp(3, 1_000) as usize),
            "--bug" if value == "all" => arguments.bugs = BUGS.to_vec(),
            "--bug" => {
                let bug = BUGS.iter().find(|bug| bug.name == value);
                arguments.bugs = vec![*bug.ok_or_else(|| format!("no bug is called {value}"))?];
            }
            _ => return Err(format!("unknown option {name}")),
        }
    }
    Options::of_seed(0).with(&arguments.fixed_options)?;
    Ok(arguments)
}

/// Runs one large cluster and prints the results.
fn large(nodes: usize, seed: u64) -> ExitCode {
    let clock = stdx::Clock::system();
    let began = clock.mono();
    let outcome = scale(nodes, seed);
    let took = clock.mono().since(began).as_secs();
    match outcome {
        Ok(Scale { partitions, formed, sent, sent_by_leader, died, lost, served, .. }) => {
            println!(
                "{nodes} nodes, {partitions} partitions: formed after {formed:.1?}; at rest a node sends {sent} bytes a second, \
                 the leader {sent_by_leader}; {died} died at once, {lost} partitions had no other copy, all others were served \
                 after {served:.2?}; simulated in {took} s"
            );
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!("{nodes} nodes: {failure}, after {took} s");
            ExitCode::FAILURE
        }
    }
}

/// The totals of many runs.
#[derive(Default)]
struct Total {
    simulated: Duration,
    answered: usize,
    in_doubt: usize,
    crashes: usize,
    replica_reads: u64,
    evictions: u64,
    documents: workload::DocumentFigures,
    coverage: Coverage,
    violated: Vec<u64>,
    multi_key: Figures,
    /// Seeds with each kind of violation of the multi-key workloads.
    anomalies: BTreeMap<Anomaly, usize>,
}

impl Total {
    fn add(&mut self, report: &Report, options: &Options, with_event_log: bool) {
        self.coverage.add(options, report);
        self.evictions += report.evictions;
        self.documents.written += report.documents.written;
        self.documents.out_of_memory += report.documents.out_of_memory;
        self.documents.found += report.documents.found;
        self.simulated += report.simulated;
        self.answered += report.answered;
        self.in_doubt += report.in_doubt;
        self.crashes += report.crashes;
        self.replica_reads += report.replica_reads;
        self.multi_key.add(&report.multi_key);
        report.anomalies.iter().for_each(|anomaly| *self.anomalies.entry(*anomaly).or_default() += 1);
        if report.violations.is_empty() {
            return;
        }
        println!("seed {}: {}", report.seed, options.labels().join(","));
        if self.violated.len() >= SHOWN_MAX {
            println!("{}", report.violations[0].lines().next().unwrap_or_default());
        } else {
            println!("{}", report.violations.join("\n"));
            if with_event_log {
                println!("{}", report.event_log.join("\n"));
            }
        }
        self.violated.push(report.seed);
    }

    /// Prints what the options have caused, and their rarest pairs. Returns whether all pairs have met.
    fn print_coverage(&self, pairs_shown: usize) -> bool {
        let workload::DocumentFigures { written, out_of_memory, found } = self.documents;
        println!(
            "documents: {written} written, {out_of_memory} refused with OOM, {found} found by searches; {} keys evicted",
            self.evictions
        );
        let pairs = self.coverage.by_runs();
        let met = pairs.iter().filter(|(runs, _)| *runs > 0).count();
        println!("{met} of {} pairs of options and faults have met", pairs.len());
        pairs.iter().take(pairs_shown).for_each(|(runs, pair)| println!("{runs:>6} runs: {pair}"));
        met == pairs.len()
    }
}

/// Runs one seed. If that does not end, names it and ends the program: a thread cannot be stopped.
///
/// It counts the CPU time of the process and its `processors`, since a busy machine may leave it little.
fn run_watched(setup: Setup, processors: usize) -> Report {
    let (sender, receiver) = std::sync::mpsc::channel();
    let clock = stdx::Clock::system();
    let began = clock.cpu_time();
    std::thread::scope(|scope| {
        scope.spawn(move || sender.send(run_with(setup, None)).is_ok());
        loop {
            let before = clock.cpu_time();
            if let Ok(report) = receiver.recv_timeout(RUN_TIME_MAX) {
                return report;
            }
            let now = clock.cpu_time();
            if now - before < BLOCKED_CPU_TIME_MAX || now - began > RUN_TIME_MAX * processors as u32 {
                println!("seed {}: the run has not ended after {:.0?} of CPU time", setup.seed, now - began);
                std::process::exit(1)
            }
        }
    })
}

/// Runs all seeds, one at a time on each processor, and prints the results.
fn campaign(arguments: &Arguments) -> ExitCode {
    let clock = stdx::Clock::system();
    let started = clock.mono();
    let total = Mutex::new(Total::default());
    let seeds = Mutex::new(arguments.seed..arguments.seed + arguments.seeds);
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let run_seeds = || {
        loop {
            let Some(seed) = seeds.lock().next() else { return };
            let run = || run_watched(arguments.setup(seed), processors);
            let mut report = run();
            if cfg!(tokio_unstable) && seed % REPEATED_EVERY == 0 && run().trace != report.trace {
                report.violations.push("a second run of this seed went differently".to_owned());
            }
            if arguments.traces {
                println!("{}", report.event_log.join("\n"));
            }
            total.lock().add(&report, &arguments.options(seed), arguments.seeds == 1 && !arguments.traces);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..processors {
            scope.spawn(run_seeds);
        }
    });
    let total = total.into_inner();
    let has_all_pairs = total.print_coverage(arguments.pairs_shown);
    let Total {
        simulated, answered, in_doubt, crashes, replica_reads, violated, multi_key, anomalies, ..
    } = total;
    println!("{replica_reads} reads answered by replicas");
    if multi_key.acknowledged > 0 {
        let Figures { acknowledged, multi_key: several, refused, in_doubt, .. } = multi_key;
        println!(
            "multi-key workloads: {acknowledged} operations acknowledged, {several} of them on several keys; \
             {refused} refused, {in_doubt} in doubt; {} multi-key commands never succeeded",
            multi_key.never_succeeded().len()
        );
        let counts = multi_key.cache.named().map(|(name, count)| format!("{count} {name}"));
        println!("cache-aside workload: {}", counts.join(", "));
    }
    anomalies.iter().for_each(|(anomaly, seeds)| println!("{anomaly}: {seeds} seeds"));
    let real = clock.mono().since(started);
    println!(
        "{} seeds, {} violated {violated:?}; {answered} operations answered, {in_doubt} in doubt, {crashes} crashes; \
         {:.0} s simulated in {:.1} s on {processors} processors: {:.1} times real time",
        arguments.seeds,
        violated.len(),
        simulated.as_secs_f64(),
        real.as_secs_f64(),
        simulated.as_secs_f64() / real.as_secs_f64()
    );
    let lacks_commands = arguments.requires_all_commands && !multi_key.never_succeeded().is_empty();
    if lacks_commands {
        println!("these commands have never succeeded: {:?}", multi_key.never_succeeded());
    }
    ExitCode::from(u8::from(
        lacks_commands || arguments.requires_all_pairs && !has_all_pairs || !violated.is_empty(),
    ))
}

/// Looks for the first seed that finds a planted bug.
fn hunt(bug: &Bug, arguments: &Arguments) -> bool {
    for seed in arguments.seed..arguments.seed + arguments.seeds {
        let report = run_with(arguments.setup(seed), Some(bug));
        if let Some(violation) = report.violations.first() {
            let line = violation.lines().next().unwrap_or_default();
            println!("{}: found by seed {seed}: {line}", bug.name);
            if arguments.seeds == 1 {
                println!("{}\n{}", report.violations.join("\n"), report.event_log.join("\n"));
            }
            return true;
        }
    }
    println!("{}: not found by {} seeds", bug.name, arguments.seeds);
    false
}
