//! `compare queues`: jobs per second of four frameworks on three nodes 1 ms apart, beside a Valkey as far away.
//!
//! Each `*_rate` script of `tests/frameworks` enqueues empty jobs one by one, then works them off. The nodes
//! have their defaults, so every write waits for a replica; Valkey has none. A write through another node thus takes two
//! round trips, and a second path to Valkey, twice as long, shows what that alone costs. Servers take turns, and the
//! ratios are those within a round.

use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::delay::DelayProxy;
use harness::histogram::median;
use harness::multi_key::execute;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use harness::servers::{BOTH_PROCESSORS, Running, Target};
use std::net::SocketAddr;
use std::process::{Command, ExitCode};
use std::time::Duration;

const USAGE: &str = "usage: compare queues [--short] [--rounds N] [--family FRAMEWORK] [--binary PATH]";
const TIMEOUT: Duration = Duration::from_secs(30);
const SCRIPT_SECONDS_MAX: &str = "60";
const ROUND_TRIP: Duration = Duration::from_millis(1);
const WORKERS: u64 = 50;
/// The workers' target, as a share of their rate on Valkey.
const RATIO_MIN: f64 = 0.8;
const TOGETHER_DB: u64 = 1;
const QUEUE_NAMES_MAX: u32 = 100;

/// Name, interpreter and script, from the repository's root; the jobs of one run, and their kind.
const FRAMEWORKS: [(&str, &str, &str, u64, Option<&str>); 6] = [
    ("Sidekiq", "ruby", "tests/frameworks/sidekiq_rate.rb", 1_500, None),
    ("RQ", ".tools/venv/bin/python", "tests/frameworks/rq_rate.py", 400, None),
    ("BullMQ", "node", "tests/frameworks/bullmq_rate.mjs", 2_000, None),
    ("BullMQ, flows", "node", "tests/frameworks/bullmq_rate.mjs", 2_000, Some("flows")),
    ("BullMQ, delayed", "node", "tests/frameworks/bullmq_rate.mjs", 2_000, Some("delayed")),
    ("Celery", ".tools/venv/bin/python", "tests/frameworks/celery_rate.py", 500, None),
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
    let proxy = DelayProxy::start(valkey.address, ROUND_TRIP)?;
    let second_proxy = DelayProxy::start(proxy.address, ROUND_TRIP)?;
    let options = Options { round_trip: ROUND_TRIP, ..Options::nodes(3) }
        .flag("--store", &format!("jobs DB {TOGETHER_DB} PLACEMENT together"));
    let cluster = Cluster::formed(&context.binary, &options)?;
    let primary = primary_of(&cluster, TOGETHER_DB, "probe")?;
    let parents = distant_queue(&cluster)?;
    let node = |index: usize| cluster.nodes[index % cluster.nodes.len()].address.resp;
    let mut report = Report::default();
    let is_chosen = |name: &str| context.families.is_empty() || context.families.iter().any(|it| it == name);
    for (name, interpreter, script, jobs, kind) in FRAMEWORKS.into_iter().filter(|it| is_chosen(it.0)) {
        let jobs = context.operations(jobs, jobs / 20);
        let kind = kind.map(|kind| [kind, &parents]);
        let mut turns: [Vec<[f64; 2]>; 5] = Default::default();
        for round in 0..context.rounds(6, 1) as usize {
            let places = [
                (proxy.address, 0),
                (second_proxy.address, 0),
                (node(round), 0),
                (node(primary), TOGETHER_DB),
                (node(primary + 1 + round % 2), TOGETHER_DB),
            ];
            for (turns, (server, db)) in turns.iter_mut().zip(places) {
                turns.push(rates(context, [interpreter, script], server, db, jobs, kind)?);
            }
        }
        for (phase, title) in ["enqueued", "worked off"].into_iter().enumerate() {
            let median_of = |turns: &Vec<[f64; 2]>| median(&Vec::from_iter(turns.iter().map(|it| it[phase])));
            let [theirs, distant, spread, direct, forwarded] = turns.each_ref().map(median_of);
            report.note(format!("{name}, jobs/s {title}: Valkey {theirs:.0}, twice as far {distant:.0}, default database {spread:.0}, store's primary {direct:.0}, other node {forwarded:.0}"));
        }
        let [_, distant, spread, direct, forwarded] = turns.each_ref().map(|own| {
            median(&Vec::from_iter(own.iter().zip(&turns[0]).map(|(own, theirs)| own[1] / theirs[1])))
        });
        report.note(format!("{name} on the Valkey that is twice as far: {distant:.2}"));
        report.at_least(&format!("{name} in the default database"), spread, RATIO_MIN, "");
        report.at_least(&format!("{name} at the store's primary"), direct, RATIO_MIN, "");
        report.at_least(&format!("{name} at another node"), forwarded, RATIO_MIN, "");
    }
    Ok(report)
}

/// The node whose INFO counts a key as its own.
fn primary_of(cluster: &Cluster, db: u64, key: &str) -> Result<usize> {
    for (index, node) in cluster.nodes.iter().enumerate() {
        let mut client = RespClient::connect(node.address.resp, TIMEOUT)?;
        let commands = ["FLUSHALL", &format!("SELECT {db}"), &format!("SET {key} 1"), "INFO keyspace"];
        let (info, counted) = (execute(&mut client, &commands)?, format!("db{db}:keys=1,"));
        if matches!(info, Reply::Bulk(text) if String::from_utf8_lossy(&text).contains(&counted)) {
            return Ok(index);
        }
    }
    Err(format!("no node is the primary of {key}").into())
}

/// A name for the parents of flows, with another primary than the queue of their children. That is the slower case.
fn distant_queue(cluster: &Cluster) -> Result<String> {
    let of_children = primary_of(cluster, 0, "bull:rate:probe")?;
    for name in (0..QUEUE_NAMES_MAX).map(|number| format!("parents{number}")) {
        if primary_of(cluster, 0, &format!("bull:{name}:probe"))? != of_children {
            return Ok(name);
        }
    }
    Err("all queues have the same primary".into())
}

/// Runs a script; the jobs that it has enqueued, and worked off, in a second.
fn rates(
    context: &Context,
    command: [&str; 2],
    server: SocketAddr,
    db: u64,
    jobs: u64,
    kind: Option<[&str; 2]>,
) -> Result<[f64; 2]> {
    execute(&mut RespClient::connect(server, TIMEOUT)?, &["FLUSHALL"])?;
    let output = Command::new("timeout")
        .arg(SCRIPT_SECONDS_MAX)
        .args(command)
        .args([server.port().into(), db, jobs, WORKERS].map(|number| number.to_string()))
        .args(kind.iter().flatten())
        .current_dir(&context.root)
        .env("CLIENT_MODULES", context.root.join(".tools/node"))
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()?;
    let printed: Vec<_> =
        String::from_utf8_lossy(&output.stdout).split_whitespace().map(str::parse::<f64>).collect();
    match printed[..] {
        [Ok(enqueuing), Ok(working)] if output.status.success() => {
            Ok([enqueuing, working].map(|seconds| jobs as f64 / seconds))
        }
        _ => Err(format!("{command:?}: {output:?}").into()),
    }
}
