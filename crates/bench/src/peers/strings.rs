//! GET, SET and MGET on one node: as fast as it answers, and at a rate that Valkey sustains.

use super::results::{Bound, Grid, Results, midmean};
use super::turns::{Contenders, Speed, Strings};
use super::{BASELINE, OURS, Settings, names, with_floor};
use harness::Result;
use harness::generator::{Generator, Latency};
use harness::servers::Target;

const SMALL: Strings = Strings { keys: 1_000_000, value_bytes: 64 };
const LARGE: Strings = Strings { value_bytes: 1_024, ..SMALL };
/// Share of Valkey's saturation rate at which latency is compared.
const RATE_SHARE: f64 = 0.7;

#[derive(Clone, Copy)]
struct Workload {
    name: &'static str,
    title: &'static str,
    /// For `hypercache bench`.
    options: &'static str,
    data: Strings,
    /// The least throughput over Valkey's.
    limit: Option<f64>,
}

impl Workload {
    const fn new(name: &'static str, title: &'static str, options: &'static str) -> Workload {
        Workload { name, title, options, data: SMALL, limit: None }
    }

    const fn at_least(self, ratio: f64) -> Workload {
        Workload { limit: Some(ratio), ..self }
    }
}

const GET: Workload = Workload::new("get-p1", "GET", "--command get");
const SET: Workload = Workload::new("set-p1", "SET", "--command set");
const DEEP_GET: Workload = Workload::new("get-p64", "GET, pipeline 64", "--command get --pipeline 64");
const DEEP_SET: Workload = Workload::new("set-p64", "SET, pipeline 64", "--command set --pipeline 64");

const DEFAULT: &[Workload] = &[
    GET,
    SET,
    Workload::new("get-p16", "GET, pipeline 16", "--command get --pipeline 16").at_least(1.9),
    Workload::new("set-p16", "SET, pipeline 16", "--command set --pipeline 16").at_least(2.0),
    Workload::new("mget-32", "MGET of 32", "--command mget:32"),
];

const MORE: &[Workload] = &[
    DEEP_GET.at_least(3.0),
    DEEP_SET.at_least(2.8),
    Workload { name: "get-1k", title: "GET of 1 KiB", data: LARGE, ..GET },
    Workload { name: "set-1k", title: "SET of 1 KiB", data: LARGE, ..SET },
    Workload {
        name: "mixed-zipf",
        title: "80% GET, 20% SET, zipf 0.99, 5 M keys, pipeline 16",
        options: "--command mixed --read-ratio 0.8 --distribution zipf:0.99 --pipeline 16",
        data: Strings { keys: 5_000_000, ..SMALL },
        limit: Some(2.0),
    },
];

const ON_EPOLL: &[Workload] =
    &[GET.at_least(1.15), SET.at_least(1.15), DEEP_GET.at_least(2.5), DEEP_SET.at_least(2.5)];

pub(super) fn rows() -> Vec<String> {
    DEFAULT.iter().map(|workload| workload.name.to_owned()).collect()
}

pub(super) fn more_rows() -> Vec<String> {
    MORE.iter().map(|workload| workload.name.to_owned()).collect()
}

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    saturated(settings, targets, &chosen(settings, DEFAULT), results)
}

pub(super) fn more(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    saturated(settings, targets, &chosen(settings, MORE), results)
}

pub(super) fn on_epoll(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let ours = targets[OURS].clone().on_loop("HyperCache on epoll", Some("epoll"));
    saturated(settings, &[ours, targets[BASELINE].clone()], ON_EPOLL, results)
}

fn chosen(settings: &Settings, workloads: &[Workload]) -> Vec<Workload> {
    workloads.iter().filter(|workload| settings.wants(workload.name)).copied().collect()
}

/// The closed loop. HyperCache must reach its limits over Valkey, and be ahead of the other peers.
fn saturated(
    settings: &Settings,
    targets: &[Target],
    workloads: &[Workload],
    results: &mut Results,
) -> Result<()> {
    let all = with_floor(targets)?;
    let mut grid = Grid::new(Speed::TITLE, "request", names(&all).chain(["limit"]));
    for workloads in workloads.chunk_by(|one, other| one.data == other.data) {
        let data = Strings { keys: settings.keys(workloads[0].data.keys), ..workloads[0].data };
        let mut contenders = Contenders::start(&all, &[], |server| data.fill(settings, server))?;
        for workload in workloads {
            let speeds = contenders.speeds(settings, data, workload.options)?;
            let mut cells = Speed::cells(&speeds);
            for (place, peer) in targets.iter().enumerate().skip(BASELINE) {
                let limit = if place == BASELINE { workload.limit } else { Some(1.0) };
                let Some(limit) = limit.map(Bound::AtLeast) else { continue };
                let ratio = speeds[OURS].rate / speeds[place].rate;
                results.limit(&format!("{} over {}", workload.title, peer.name), ratio, limit);
                limit.mark(ratio, &mut cells[OURS]);
            }
            cells.push(workload.limit.map(|limit| format!("{limit}x")).unwrap_or_default());
            grid.push(workload.title, cells);
        }
    }
    results.grids.push(grid);
    Ok(())
}

/// The open loop.
pub(super) fn latency(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let data = Strings { keys: settings.keys(SMALL.keys), ..SMALL };
    let mut contenders = Contenders::start(targets, &[], |server| data.fill(settings, server))?;
    let rate = (contenders.speeds(settings, data, GET.options)?[BASELINE].rate * RATE_SHARE).round();
    let turns = contenders.measure(settings.rounds, |server, round| {
        let generator = Generator::new(&settings.binary, server);
        let sample = data.sample(&generator, &[], &format!("--rate {rate}"), settings.long_turn(), round)?;
        Ok(sample.found.latency_us)
    })?;
    let row = |of: fn(&Latency) -> f64| turns.iter().map(|it| midmean(it.iter().map(of))).collect::<Vec<_>>();
    let p99 = row(|it| it.p99);
    results.limit("p99 over Valkey's", p99[OURS] / p99[BASELINE], Bound::AtMost(1.0));
    let title = format!("Latency of {rate} GETs a second, from when they fell due");
    let mut grid = Grid::new(&title, "us", names(targets));
    for (name, row) in [("p50", row(|it| it.p50)), ("p99", p99), ("p99.9", row(|it| it.p999))] {
        grid.push(name, row.iter().map(|us| format!("{us:.0}")));
    }
    results.grids.push(grid);
    Ok(())
}
