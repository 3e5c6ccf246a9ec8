//! `compare queues`: jobs per second of Sidekiq, RQ and BullMQ in a `together` store, beside one Valkey.
//!
//! Each `*_rate` script of `tests/frameworks` enqueues empty jobs one by one, then works them off; its
//! rate counts both. The three nodes have their defaults, so every write waits for a replica.
//! Valkey has none. Clients connect to the store's primary, and then to another node. Servers take turns.

use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::histogram::median;
use harness::multi_key::execute;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use harness::servers::{BOTH_PROCESSORS, Running, Target};
use std::net::SocketAddr;
use std::process::{Command, ExitCode};
use std::time::Duration;

const USAGE: &str = "usage: compare queues [--short] [--rounds N] [--binary PATH]";
const TIMEOUT: Duration = Duration::from_secs(30);
const SCRIPT_SECONDS_MAX: &str = "60";
const RATIO_MIN: f64 = 0.7;

/// Name, interpreter and script, from the repository's root; and the jobs of one run.
const FRAMEWORKS: [(&str, &str, &str, u64); 3] = [
    ("Sidekiq", "ruby", "tests/frameworks/sidekiq_rate.rb", 5_000),
    ("RQ", ".tools/venv/bin/python", "tests/frameworks/rq_rate.py", 400),
    ("BullMQ", "node", "tests/frameworks/bullmq_rate.mjs", 4_000),
];

/// Measures every framework and prints the results.
pub(crate) fn main(arguments: &[String]) -> ExitCode {
    let parse = |arguments: &[String]| match Context::parse(arguments)? {
        (names, context) if names.is_empty() => Ok(context),
        (names, _) => Err(format!("unexpected arguments {names:?}").into()),
    };
    crate::cli::run("queues", USAGE, arguments, parse, |context| {
        let report = measure(context)?;
        report.rows().iter().for_each(|row| println!("{row}"));
        Ok(report.passed())
    })
}

fn measure(context: &Context) -> Result<Report> {
    let valkey = Running::start(&Target::valkey(&context.root)?, BOTH_PROCESSORS, 1)?;
    let options = Options::nodes(3).flag("--store", "jobs DB 1 PLACEMENT together");
    let cluster = Cluster::formed(&context.binary, &options)?;
    let primary = primary_of_jobs(&cluster)?;
    let node = |index: usize| cluster.nodes[index % cluster.nodes.len()].address.resp;
    let mut report = Report::default();
    for (name, interpreter, script, jobs) in FRAMEWORKS {
        let mut rates: [Vec<f64>; 3] = Default::default();
        for round in 0..context.rounds(3, 1) as usize {
            for (rates, server) in
                rates.iter_mut().zip([valkey.address, node(primary), node(primary + 1 + round % 2)])
            {
                rates.push(rate(
                    context,
                    [interpreter, script],
                    server,
                    context.operations(jobs, jobs / 20),
                )?);
            }
        }
        let [theirs, direct, forwarded] = rates.map(|rates| median(&rates));
        report.note(format!(
            "{name}, jobs/s: Valkey {theirs:.0}, primary {direct:.0}, other node {forwarded:.0}"
        ));
        report.at_least(&format!("{name} at the primary, of Valkey"), direct / theirs, RATIO_MIN, "");
        report.at_least(&format!("{name} at another node, of Valkey"), forwarded / theirs, RATIO_MIN, "");
    }
    Ok(report)
}

/// The node whose INFO counts the store's key as its own.
fn primary_of_jobs(cluster: &Cluster) -> Result<usize> {
    for (index, node) in cluster.nodes.iter().enumerate() {
        let mut client = RespClient::connect(node.address.resp, TIMEOUT)?;
        let info = execute(&mut client, &["SELECT jobs", "SET probe 1", "INFO keyspace"])?;
        if matches!(info, Reply::Bulk(text) if String::from_utf8_lossy(&text).contains("db1:keys=1,")) {
            return Ok(index);
        }
    }
    Err("no node is the primary of the store".into())
}

/// Runs a script, which prints how many seconds its jobs have taken.
fn rate(context: &Context, command: [&str; 2], server: SocketAddr, jobs: u64) -> Result<f64> {
    execute(&mut RespClient::connect(server, TIMEOUT)?, &["FLUSHALL"])?;
    let output = Command::new("timeout")
        .arg(SCRIPT_SECONDS_MAX)
        .args(command)
        .args([server.port().to_string(), jobs.to_string()])
        .current_dir(&context.root)
        .env("CLIENT_MODULES", context.root.join(".tools/node"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()?;
    match String::from_utf8_lossy(&output.stdout).trim().parse::<f64>() {
        Ok(seconds) if output.status.success() => Ok(jobs as f64 / seconds),
        _ => Err(format!("{command:?}: {output:?}").into()),
    }
}
