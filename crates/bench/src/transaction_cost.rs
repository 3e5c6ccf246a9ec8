//! `compare transaction-cost` (`cargo xtask bench transactions`): the cost of cross-node requests.
//!
//! It measures server CPU time per request, summed over three default nodes, relative to one Valkey and its
//! replica. A request is a workload's whole command sequence. `valkey-benchmark` sends it on 50 connections
//! to one node, with 100,000 keys, and stops at the first error. Servers take turns; medians are compared.
//!
//! Then it measures what `pipeline-order strict` costs pipelined SETs.

use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::multi_key::{Tags, execute};
use harness::report::Report;
use harness::resp_client::RespClient;
use harness::servers::{Running, Target, cpu_of};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

/// Its name on the command line.
pub(crate) const NAME: &str = "transaction-cost";
const USAGE: &str = "usage: compare transaction-cost [--short] [--rounds N] [--operations N] [--binary PATH]";
/// From the repository's root.
const LOAD_PROGRAM: &str = ".tools/valkey/bin/valkey-benchmark";
const NODES: usize = 3;
const CONNECTIONS: &str = "50";
const KEYS: &str = "100000";
const TIMEOUT: Duration = Duration::from_secs(30);

/// A space-separated command sequence, and its maximum cost as a multiple of Valkey's.
///
/// The hot keys `$second` and `$third` have those nodes as primaries, and clients connect to the first. With
/// fixed names the results would depend on the random ids of the nodes.
struct Workload {
    name: &'static str,
    commands: &'static [&'static str],
    ratio_max: Option<f64>,
}

const WORKLOADS: &[Workload] = &[
    // What forwarding and replication cost without a transaction.
    Workload { name: "one INCR", commands: &["INCR a:__rand_int__"], ratio_max: None },
    Workload {
        name: "MULTI with two counters",
        commands: &["MULTI", "INCR a:__rand_int__", "INCR b:__rand_int__", "EXEC"],
        ratio_max: Some(3.0),
    },
    Workload {
        name: "MULTI with hot keys",
        commands: &[
            "MULTI",
            "HSET job:__rand_int__ state queued",
            "SADD $second default",
            "LPUSH $third __rand_int__",
            "LTRIM $third 0 999",
            "EXEC",
        ],
        ratio_max: Some(4.0),
    },
    Workload {
        name: "script with two declared keys",
        commands: &[
            "EVAL redis.call('decr',KEYS[1]);return(redis.call('incr',KEYS[2])) 2 a:__rand_int__ b:__rand_int__",
        ],
        ratio_max: Some(4.0),
    },
    Workload {
        name: "script with a hot and an undeclared key",
        commands: &[
            "EVAL redis.call('incr',KEYS[1]);return(redis.call('incr','job:'..ARGV[1])) 1 $second __rand_int__",
        ],
        ratio_max: Some(4.0),
    },
    Workload {
        name: "LPUSH, LMOVE, RPOP",
        commands: &["LPUSH $second __rand_int__", "LMOVE $second $third RIGHT LEFT", "RPOP $third"],
        ratio_max: Some(5.0),
    },
];

/// The processes whose CPU time counts, and the one that clients connect to.
struct Servers {
    address: SocketAddr,
    pids: Vec<u32>,
}

/// Measures every workload and prints the results.
pub(crate) fn main(arguments: &[String]) -> ExitCode {
    let parse = |arguments: &[String]| match Context::parse(arguments)? {
        (names, context) if names.is_empty() => Ok(context),
        (names, _) => Err(format!("unexpected arguments {names:?}").into()),
    };
    crate::cli::run(NAME, USAGE, arguments, parse, |context| {
        let report = measure(context).unwrap_or_else(|error| Report::broken(&error.to_string()));
        report.rows().iter().for_each(|row| println!("{row}"));
        Ok(report.passed())
    })
}

fn measure(context: &Context) -> Result<Report> {
    let valkey = Target::valkey(&context.root)?;
    let [primary, replica] = Running::with_replica(&valkey)?;
    let theirs = Servers { address: primary.address, pids: vec![primary.pid(), replica.pid()] };
    let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let pids = cluster.nodes.iter().map(|node| node.pid()).collect::<Result<_>>()?;
    let ours = Servers { address: cluster.nodes[0].address.resp, pids };
    let tags = Tags::find(&cluster.addresses())?;
    let hot_keys = [("$second", 1), ("$third", 2)].map(|(name, node)| (name, tags.key(node)));

    let mut report = Report::default();
    report.note(format!("{}; baseline {}", Target::hypercache(&context.binary)?.version, valkey.version));
    let (program, requests) = (context.root.join(LOAD_PROGRAM), context.operations(200_000, 10_000));
    for workload in WORKLOADS {
        let with_keys = |command: &&str| {
            hot_keys.iter().fold((*command).to_owned(), |command, (name, key)| command.replace(name, key))
        };
        let commands: Vec<String> = workload.commands.iter().map(with_keys).collect();
        let mut samples = [Vec::new(), Vec::new()];
        for _ in 0..context.rounds(5, 1).max(1) {
            for (servers, samples) in [&ours, &theirs].into_iter().zip(&mut samples) {
                let cost = servers.cpu_us_per_request(&program, &commands, requests);
                samples.push(cost.map_err(|error| format!("{}: {error}", workload.name))?);
            }
        }
        let [ours_us, theirs_us] = samples.map(median);
        report.note(format!("{}: {ours_us:.1} us per request, Valkey {theirs_us:.1} us", workload.name));
        match workload.ratio_max {
            Some(ratio_max) => report.at_most(workload.name, ours_us / theirs_us, ratio_max, "x"),
            None => report.note(format!("{}: {:.1}x", workload.name, ours_us / theirs_us)),
        }
    }
    report.note(compare_orders(context, &program, ours.address)?);
    Ok(report)
}

/// The throughput of pipelined SETs under each `pipeline-order`, which matters only on the client's node.
fn compare_orders(context: &Context, program: &Path, address: SocketAddr) -> Result<String> {
    let (mut client, requests) =
        (RespClient::connect(address, TIMEOUT)?, 10 * context.operations(200_000, 10_000));
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..context.rounds(5, 1).max(1) {
        for (order, rates) in ["strict", "relaxed"].into_iter().zip(&mut rates) {
            execute(&mut client, &[&format!("CONFIG SET pipeline-order {order}")])?;
            let began = Instant::now();
            run_load(program, address, requests, &["-P", "16", "-t", "set"])?;
            rates.push(requests as f64 / began.elapsed().as_secs_f64());
        }
    }
    let [strict, relaxed] = rates.map(median);
    Ok(format!(
        "SET, pipeline 16: {strict:.0} a second with pipeline-order strict, {relaxed:.0} with relaxed"
    ))
}

fn median(mut samples: Vec<f64>) -> f64 {
    samples.sort_by(f64::total_cmp);
    samples[samples.len() / 2]
}

/// Sends `commands` commands with the load program.
fn run_load(program: &Path, address: SocketAddr, commands: u64, arguments: &[&str]) -> Result<()> {
    let mut load = Command::new(program);
    load.args(["-h", &address.ip().to_string(), "-p", &address.port().to_string()]);
    load.args(["-q", "-c", CONNECTIONS, "-r", KEYS, "-n", &commands.to_string()]).args(arguments);
    let output = load.output().map_err(|error| format!("{}: {error}", program.display()))?;
    if !output.status.success() {
        return Err(format!("valkey-benchmark: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(())
}

impl Servers {
    /// Sends `commands` as one request, `requests` times, to servers that start empty.
    fn cpu_us_per_request(&self, program: &Path, commands: &[String], requests: u64) -> Result<f64> {
        execute(&mut RespClient::connect(self.address, TIMEOUT)?, &["FLUSHALL"])?;
        let (sequence, before) = (format!("-- {}", commands.join(" ; ")), self.cpu()?);
        // The program counts the commands of a sequence one by one.
        let count = requests * commands.len() as u64;
        run_load(program, self.address, count, &sequence.split(' ').collect::<Vec<_>>())?;
        Ok((self.cpu()? - before).as_secs_f64() * 1e6 / requests as f64)
    }

    fn cpu(&self) -> Result<Duration> {
        self.pids.iter().map(|pid| cpu_of(*pid)).sum()
    }
}
