//! The price of the cluster: three nodes that confirm each write on two, beside one primary with a replica
//! that it does not wait for.

use super::group::{Group, Shape};
use super::results::{Bound, Grid, Results, midmean};
use super::turns::{Strings, in_turns};
use super::{BASELINE, OURS, Settings};
use harness::Result;
use harness::generator::Sample;
use harness::kernel_counts::{SystemCalls, wake_ups};
use harness::resp_client::RespClient;
use harness::servers::Target;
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

pub(super) fn rows() -> Vec<String> {
    WORKLOADS.iter().map(|(name, ..)| (*name).to_owned()).collect()
}

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let mut groups = vec![
        Group::start(&targets[OURS], Shape::THREE.with_default_threads(), &[])?,
        Group::start(&targets[OURS].clone().on_loop("HyperCache, io-threads 1", None), Shape::THREE, &[])?,
    ];
    let valkey = groups.len();
    for target in &targets[BASELINE..] {
        groups.push(Group::start(target, Shape::THREE, &[])?);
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
            let counts = counts(group, perf.is_ok(), || turn(group, settings.rounds))?;
            let cells = [group.name.to_owned(), format!("{us:.2}"), ratio, goal];
            grid.push(if place == 0 { *title } else { "" }, cells.into_iter().chain(counts));
        }
    }
    results.grids.push(grid);
    groups.iter().try_for_each(Group::check_replica)
}

/// The cells of all counts per request. They have a turn of their own, because counting takes CPU time.
fn counts(group: &Group, has_perf: bool, turn: impl FnOnce() -> Result<Sample>) -> Result<Vec<String>> {
    let calls = has_perf.then(|| SystemCalls::start(&group.pids)).transpose()?;
    let before = totals(group)?;
    let requests = turn()?.found.operations_with_warmup as f64;
    let grown = totals(group)?.into_iter().zip(before).map(|(after, before)| after?.checked_sub(before?));
    let counts = std::iter::once(calls.map(SystemCalls::finish).transpose()?).chain(grown);
    Ok(counts
        .map(|count| count.map_or("-".to_owned(), |it| format!("{:.3}", it as f64 / requests)))
        .collect())
}

/// Wake-ups, then those of [`LINK_COUNTS`] that these servers report.
fn totals(group: &Group) -> Result<Vec<Option<u64>>> {
    let mut totals = vec![Some(group.sum(wake_ups)?)];
    for (_, field) in LINK_COUNTS {
        let of =
            |address: &SocketAddr| RespClient::connect(*address, TIMEOUT)?.optional_figure("stats", field);
        totals.push(group.addresses.iter().map(of).sum::<Result<Option<u64>>>()?);
    }
    Ok(totals)
}
