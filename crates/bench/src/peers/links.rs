//! What the settings of the links between three nodes cost: encryption, and batches.

use super::group::{Group, Shape, call};
use super::results::{Grid, Results, grouped, midmean};
use super::turns::{Strings, in_turns};
use super::{OURS, Settings};
use harness::Result;
use harness::generator::Sample;
use harness::servers::Target;

const KEYS: u64 = 100_000;
/// Titles, and options of `hypercache bench`.
const WORKLOADS: [(&str, &str); 4] = [
    ("SET", "--command set"),
    ("SET, pipeline 16", "--command set --pipeline 16"),
    ("GET", "--command get"),
    ("GET, pipeline 16", "--command get --pipeline 16"),
];
const RATES: [u64; 3] = [5_000, 10_000, 20_000];
/// No batches, and the default.
const BATCH_DELAYS_US: [u64; 2] = [0, 4_000];

pub(super) fn encrypted(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let modes = ["no", "yes"];
    let start = |mode| {
        Group::start(&targets[OURS], Shape::THREE, &["--cluster-secret", "bench", "--tls-cluster", mode])
    };
    let mut groups = modes.into_iter().map(start).collect::<Result<Vec<Group>>>()?;
    groups.iter().try_for_each(|group| fill(settings, group))?;
    let mut grid = Grid::new("Requests a second", "", modes.map(|mode| format!("`tls-cluster {mode}`")));
    for (title, options) in WORKLOADS {
        let turns = in_turns(settings.rounds, &mut groups, |group, round| {
            Ok(turn(settings, group, options, round)?.found.rate)
        })?;
        grid.push(title, turns.into_iter().map(|rates| grouped(midmean(rates) as u64)));
    }
    results.grids.push(grid);
    Ok(())
}

pub(super) fn batches(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let group = Group::start(&targets[OURS], Shape::THREE.with_default_threads(), &[])?;
    fill(settings, &group)?;
    let columns = BATCH_DELAYS_US.map(|us| format!("`link-batch-delay-us {us}`"));
    let mut grid = Grid::new("Latency at p50 and p99, and CPU time per SET", "SETs a second", columns);
    for rate in RATES {
        let turns = in_turns(settings.rounds, &mut { BATCH_DELAYS_US }, |us, round| {
            call(&mut group.connect()?, &format!("CONFIG SET link-batch-delay-us {us}"))?;
            turn(settings, &group, &format!("--command set --rate {rate}"), round)
        })?;
        let cell = |turns: &Vec<Sample>| {
            let p50 = midmean(turns.iter().map(|it| it.found.latency_us.p50)) / 1e3;
            let p99 = midmean(turns.iter().map(|it| it.found.latency_us.p99)) / 1e3;
            format!("{p50:.2} ms, {p99:.1} ms, {:.0} us", midmean(turns.iter().map(|it| it.cpu_us)))
        };
        grid.push(grouped(rate), turns.iter().map(cell));
    }
    results.grids.push(grid);
    Ok(())
}

fn data(settings: &Settings) -> Strings {
    Strings { keys: settings.keys(KEYS), value_bytes: 64 }
}

fn fill(settings: &Settings, group: &Group) -> Result<()> {
    let Strings { keys, value_bytes } = data(settings);
    group.generator(settings).fill(keys, value_bytes, None).map(drop)
}

fn turn(settings: &Settings, group: &Group, options: &str, round: usize) -> Result<Sample> {
    data(settings).sample(&group.generator(settings), &group.pids, options, settings.turn * 4, round)
}
