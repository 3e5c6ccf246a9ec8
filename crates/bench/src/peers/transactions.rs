//! The cost of cross-node requests.
//!
//! It measures server CPU time per request, summed over three default nodes, relative to one Valkey and its
//! replica. A request is a workload's whole command sequence. `valkey-benchmark` sends it on 50 connections
//! to one node, with 100,000 keys, and stops at the first error.
//!
//! Then it measures what `pipeline-order strict` costs pipelined SETs.

use super::results::{Bound, Grid, Results, grouped, midmean};
use super::turns::in_turns;
use super::{BASELINE, OURS, Settings};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::multi_key::{Tags, execute};
use harness::resp_client::RespClient;
use harness::servers::{Running, Target, cpu_of};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// From the repository's root.
const LOAD_PROGRAM: &str = ".tools/valkey/bin/valkey-benchmark";
const NODES: usize = 3;
const CONNECTIONS: &str = "50";
const KEYS: &str = "100000";
/// Requests in one turn.
const REQUESTS: u64 = 20_000;
const PIPELINED_SETS: u64 = 200_000;
/// For the cost of each workload, as a multiple of Valkey's.
const TARGET: f64 = 2.0;
const TIMEOUT: Duration = Duration::from_secs(30);

/// A space-separated command sequence.
///
/// The hot keys `$second` and `$third` have those nodes as primaries, and clients connect to the first. With
/// fixed names the results would depend on the random ids of the nodes.
struct Workload {
    name: &'static str,
    commands: &'static [&'static str],
}

const WORKLOADS: &[Workload] = &[
    Workload {
        name: "MULTI with two counters",
        commands: &["MULTI", "INCR a:__rand_int__", "INCR b:__rand_int__", "EXEC"],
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
    },
    Workload {
        name: "script with two declared keys",
        commands: &[
            "EVAL redis.call('decr',KEYS[1]);return(redis.call('incr',KEYS[2])) 2 a:__rand_int__ b:__rand_int__",
        ],
    },
    Workload {
        name: "script with a hot and an undeclared key",
        commands: &[
            "EVAL redis.call('incr',KEYS[1]);return(redis.call('incr','job:'..ARGV[1])) 1 $second __rand_int__",
        ],
    },
    Workload {
        name: "LPUSH, LMOVE, RPOP",
        commands: &["LPUSH $second __rand_int__", "LMOVE $second $third RIGHT LEFT", "RPOP $third"],
    },
];

/// The processes whose CPU time counts, and the one that clients connect to.
struct Servers {
    address: SocketAddr,
    pids: Vec<u32>,
}

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let [primary, replica] = Running::with_replica(&targets[BASELINE], &[])?;
    let theirs = Servers { address: primary.address, pids: vec![primary.pid(), replica.pid()] };
    let cluster = Cluster::formed(&settings.binary, &Options::nodes(NODES))?;
    let pids = cluster.nodes.iter().map(|node| node.pid()).collect::<Result<_>>()?;
    let ours = Servers { address: cluster.nodes[0].address.resp, pids };
    let tags = Tags::find(&cluster.addresses())?;
    let hot_keys = [("$second", 1), ("$third", 2)].map(|(name, node)| (name, tags.key(node)));

    let program = settings.root.join(LOAD_PROGRAM);
    let title = "CPU time per request in us, summed over all server processes";
    let mut grid = Grid::new(title, "request", ["HyperCache", "Valkey", "over Valkey", "target"]);
    for workload in WORKLOADS {
        let with_keys = |command: &&str| {
            hot_keys.iter().fold((*command).to_owned(), |command, (name, key)| command.replace(name, key))
        };
        let commands: Vec<String> = workload.commands.iter().map(with_keys).collect();
        let turns = in_turns(rounds(settings), &mut [&ours, &theirs], |servers, _| {
            let cost = servers.cpu_us_per_request(&program, &commands, settings.keys(REQUESTS));
            Ok(cost.map_err(|error| format!("{}: {error}", workload.name))?)
        })?;
        let costs: Vec<f64> = turns.into_iter().map(midmean).collect();
        let ratio = costs[OURS] / costs[BASELINE];
        let mut ratio_cell = format!("{ratio:.1}x");
        Bound::AtMost(TARGET).mark(ratio, &mut ratio_cell);
        let cells = costs.iter().map(|us| format!("{us:.1}"));
        grid.push(workload.name, cells.chain([ratio_cell, format!("{TARGET}x")]));
    }
    results.grids.push(grid);
    results.grids.push(compare_orders(settings, &program, ours.address)?);
    Ok(())
}

/// Fewer than elsewhere, because these turns are longer.
fn rounds(settings: &Settings) -> usize {
    (settings.rounds * 2).div_ceil(3)
}

/// The throughput of pipelined SETs under each `pipeline-order`.
fn compare_orders(settings: &Settings, program: &Path, address: SocketAddr) -> Result<Grid> {
    let mut client = RespClient::connect(address, TIMEOUT)?;
    let requests = settings.keys(PIPELINED_SETS);
    let mut orders = ["relaxed", "strict"];
    let turns = in_turns(rounds(settings), &mut orders, |order, _| {
        execute(&mut client, &[&format!("CONFIG SET pipeline-order {order}")])?;
        let began = Instant::now();
        run_load(program, address, requests, &["-P", "16", "-t", "set"])?;
        Ok(requests as f64 / began.elapsed().as_secs_f64())
    })?;
    let mut grid = Grid::new("Thousand requests a second", "`pipeline-order`", orders);
    grid.push(
        "SET, pipeline 16",
        turns.into_iter().map(|rates| grouped((midmean(rates) / 1e3).round() as u64)),
    );
    Ok(grid)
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
        let sequence = format!("-- {}", commands.join(" ; "));
        let before = self.cpu()?;
        // The program counts the commands of a sequence one by one.
        let count = requests * commands.len() as u64;
        run_load(program, self.address, count, &sequence.split(' ').collect::<Vec<_>>())?;
        Ok((self.cpu()? - before).as_secs_f64() * 1e6 / requests as f64)
    }

    fn cpu(&self) -> Result<Duration> {
        self.pids.iter().map(|pid| cpu_of(*pid)).sum()
    }
}
