//! `acceptance`: the project's acceptance scenarios, run against real server processes.
//!
//! Scenarios are black-box on purpose: they start `hypercache` as a user would, speak RESP and HTTP with
//! their own clients (a codec shared with the server would hide a mistake made on both sides), kill and pause
//! processes by signal, and compare what they see with models that only know what was acknowledged. `main`
//! parses the command line and prints the final table; each scenario has a file under `scenarios/`.

#![allow(clippy::print_stdout, reason = "printing figures is what this program is for")]
#![allow(
    clippy::disallowed_methods,
    reason = "measures other processes from outside, by the wall clock; nothing here is simulated"
)]

mod command_table;
mod differential;
mod models;
mod programs;
mod scenarios;

use harness::EXIT_USAGE;
use harness::context::Context;
use harness::report::Report;
use scenarios::{SCENARIOS, Scenario};
use std::process::ExitCode;
use std::time::Instant;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.is_empty() || arguments.iter().any(|argument| argument == "--help") {
        println!("{}", usage());
        return if arguments.is_empty() { ExitCode::from(EXIT_USAGE) } else { ExitCode::SUCCESS };
    }
    let (names, context) = match Context::parse(&arguments) {
        Ok(parsed) => parsed,
        Err(error) => {
            eprintln!("acceptance: {error}\n\n{}", usage());
            return ExitCode::from(EXIT_USAGE);
        }
    };
    match chosen(&names) {
        Ok(scenarios) => run_all(&scenarios, &context),
        Err(unknown) => {
            eprintln!("acceptance: there is no run named {unknown:?}\n\n{}", usage());
            ExitCode::from(EXIT_USAGE)
        }
    }
}

fn usage() -> String {
    let mut text = String::from(
        "usage: acceptance NAME...|all [--short] [--compressed] [--rounds N] [--operations N] [--seed N] [--binary PATH]\n       acceptance nemesis [--with OPTION=VALUE,...]\n       acceptance differential [--commands N] [--seed N] [--family NAME]...\n\nruns:\n",
    );
    for scenario in SCENARIOS {
        text.push_str(&format!("  {:<16} {}\n", scenario.name, scenario.what));
    }
    text
}

fn chosen(names: &[String]) -> std::result::Result<Vec<&'static Scenario>, String> {
    if names.iter().any(|name| name == "all") {
        return Ok(SCENARIOS.iter().collect());
    }
    names
        .iter()
        .map(|name| SCENARIOS.iter().find(|scenario| scenario.name == name).ok_or_else(|| name.clone()))
        .collect()
}

/// Runs the scenarios one after another (they share two cores) and prints the table and the closing line.
fn run_all(scenarios: &[&Scenario], context: &Context) -> ExitCode {
    let mut reports: Vec<(&Scenario, Report)> = Vec::new();
    for scenario in scenarios {
        println!("== {}: {}", scenario.name, scenario.what);
        let started = Instant::now();
        let mut report = (scenario.run)(context).unwrap_or_else(|error| Report::broken(&error.to_string()));
        for panic in harness::panics::take() {
            report.require("no node panics", false, panic);
        }
        for row in report.rows() {
            println!("   {row}");
        }
        println!("   took {:.1} s", started.elapsed().as_secs_f64());
        reports.push((scenario, report));
    }
    println!("\n{:<16} {:<44} {:>22} {:>16}  result", "run", "figure", "measured", "limit");
    for (scenario, report) in &reports {
        for row in report.table_rows(scenario.name) {
            println!("{row}");
        }
    }
    let failed = reports.iter().filter(|(_, report)| !report.passed()).count();
    let skipped: usize = reports.iter().map(|(_, report)| report.skipped_count()).sum();
    println!("\nacceptance: {} passed, {failed} failed, {skipped} skipped", reports.len() - failed);
    for (scenario, report) in &reports {
        for row in report.failed_rows() {
            println!("FAILED {}: {row}", scenario.name);
        }
    }
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
