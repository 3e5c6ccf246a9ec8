//! The price of the cluster: three nodes that confirm each write on two, beside one primary with a replica
//! that it does not wait for.
//!
//! All servers and the load share two processors. Those that wait for their turn are left running, since a
//! paused cluster would fail over.

use super::results::{Bound, Grid, Results, midmean};
use super::turns::{Strings, in_turns};
use super::{BASELINE, Settings};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::generator::{Generator, Sample};
use harness::kernel_counts::{SystemCalls, wake_ups};
use harness::resp_client::RespClient;
use harness::servers::{BOTH_PROCESSORS, Running, Target};
use std::net::SocketAddr;
use std::time::Duration;

const KEYS: u64 = 100_000;
const TIMEOUT: Duration = Duration::from_secs(10);

/// Name, title, options of `hypercache bench`, and the target for our CPU time over Valkey's.
const WORKLOADS: &[(&str, &str, &str, Option<f64>)] = &[
    ("cluster-get", "GET", "--command get", Some(1.3)),
    ("cluster-set", "SET", "--command set", Some(1.7)),
    ("cluster-get-p16", "GET, pipeline 16", "--command get --pipeline 16", None),
    ("cluster-set-p16", "SET, pipeline 16", "--command set --pipeline 16", Some(0.7)),
    ("cluster-mget", "MGET of 10", "--command mget:10", Some(1.7)),
];

/// Columns, and the fields of `INFO stats` that they sum over the nodes.
const LINK_COUNTS: [(&str, &str); 2] =
    [("link writes", "total_link_writes"), ("messages", "total_link_frames_received")];

/// Processes that serve together; clients connect to the first.
struct Group {
    name: &'static str,
    addresses: Vec<SocketAddr>,
    pids: Vec<u32>,
}

pub(super) fn rows() -> Vec<String> {
    WORKLOADS.iter().map(|(name, ..)| (*name).to_owned()).collect()
}

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let mut groups = Vec::new();
    let mut clusters = Vec::new();
    let mut pairs = Vec::new();
    let options = Options::nodes(3).flag("--replication-factor", "2").flag("--acks", "insync");
    let one_thread = options.clone().flag("--io-threads", "1");
    for (name, options) in [("HyperCache", options), ("HyperCache, io-threads 1", one_thread)] {
        let cluster = Cluster::formed(&settings.binary, &options)?;
        let addresses = cluster.nodes.iter().map(|node| node.address.resp).collect();
        let pids = cluster.nodes.iter().map(|node| node.pid()).collect::<Result<_>>()?;
        groups.push(Group { name, addresses, pids });
        clusters.push(cluster);
    }
    let valkey = groups.len();
    for target in &targets[BASELINE..] {
        let pair = Running::with_replica(target)?;
        let (addresses, pids) = pair.iter().map(|server| (server.address, server.pid())).unzip();
        groups.push(Group { name: target.name, addresses, pids });
        pairs.push(pair);
    }
    let data = Strings { keys: settings.keys(KEYS), value_bytes: 64 };
    for group in &groups {
        group.generator(settings).fill(data.keys, data.value_bytes, None)?;
    }
    let perf = SystemCalls::start(&groups[valkey].pids).and_then(SystemCalls::finish);
    results.notes.extend(perf.as_ref().err().map(|error| format!("System calls were not counted: {error}")));

    let columns = ["server", "CPU us", "over Valkey", "target", "system calls", "wake-ups"];
    let columns = columns.into_iter().chain(LINK_COUNTS.map(|(column, _)| column));
    let mut grid = Grid::new("Per request, summed over all server processes", "request", columns);
    for (_, title, options, target) in WORKLOADS.iter().filter(|(name, ..)| settings.wants(name)) {
        let turn = |group: &Group, round| -> Result<Sample> {
            let sample =
                data.sample(&group.generator(settings), &group.pids, options, settings.turn * 2, round);
            Ok(sample.map_err(|error| format!("{title} on {}: {error}", group.name))?)
        };
        let turns = in_turns(settings.rounds, &mut groups, |group, round| Ok(turn(group, round)?.cpu_us))?;
        let costs: Vec<f64> = turns.into_iter().map(midmean).collect();
        for (place, (group, us)) in groups.iter().zip(&costs).enumerate() {
            let mut ratio = format!("{:.2}x", us / costs[valkey]);
            let mut goal = String::new();
            if let Some(target) = target.filter(|_| place < valkey) {
                Bound::AtMost(target).mark(us / costs[valkey], &mut ratio);
                goal = format!("{target}x");
            }
            let counts = group.counts(perf.is_ok(), || turn(group, settings.rounds))?;
            let cells = [group.name.to_owned(), format!("{us:.2}"), ratio, goal];
            grid.push(if place == 0 { *title } else { "" }, cells.into_iter().chain(counts));
        }
    }
    results.grids.push(grid);
    // A replica that had to start over has not done the same work.
    for [primary, _] in &pairs {
        if RespClient::connect(primary.address, TIMEOUT)?.figure("stats", "sync_full")? != 1 {
            return Err("a peer's replica fell behind and was synchronized again".into());
        }
    }
    Ok(())
}

impl Group {
    fn generator<'a>(&self, settings: &'a Settings) -> Generator<'a> {
        Generator {
            binary: &settings.binary,
            processors: BOTH_PROCESSORS,
            address: self.addresses[0],
            protocol: "resp",
        }
    }

    /// The cells of all counts per request. They have a turn of their own, because counting takes CPU time.
    fn counts(&self, has_perf: bool, turn: impl FnOnce() -> Result<Sample>) -> Result<Vec<String>> {
        let calls = has_perf.then(|| SystemCalls::start(&self.pids)).transpose()?;
        let before = self.totals()?;
        let requests = turn()?.found.operations_with_warmup as f64;
        let grown = self.totals()?.into_iter().zip(before).map(|(after, before)| after?.checked_sub(before?));
        let counts = std::iter::once(calls.map(SystemCalls::finish).transpose()?).chain(grown);
        Ok(counts
            .map(|count| count.map_or("-".to_owned(), |it| format!("{:.3}", it as f64 / requests)))
            .collect())
    }

    /// Wake-ups, then those of [`LINK_COUNTS`] that these servers report.
    fn totals(&self) -> Result<Vec<Option<u64>>> {
        let mut totals = vec![Some(self.pids.iter().map(|pid| wake_ups(*pid)).sum::<Result<u64>>()?)];
        for (_, field) in LINK_COUNTS {
            let of = |address: &SocketAddr| {
                RespClient::connect(*address, TIMEOUT)?.optional_figure("stats", field)
            };
            totals.push(self.addresses.iter().map(of).sum::<Result<Option<u64>>>()?);
        }
        Ok(totals)
    }
}
