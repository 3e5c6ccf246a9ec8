//! A full cache with default settings under the [reference load](super::reference).

use super::group::{Group, Shape};
use super::reference::{GETS_PER_SET, MEGABYTES, Reference};
use super::results::{Bound, Grid, Results, grouped, midmean};
use super::turns::{CONNECTIONS, in_turns};
use super::{BASELINE, OURS, Settings};
use harness::Result;
use harness::histogram::Histogram;
use harness::load::{self, Load, Protocol};
use harness::resp_client::encode;
use harness::servers::Target;
use std::time::{Duration, Instant};
use stdx::Random;

/// The GETs of one turn. The keys that they miss are written afterwards.
const GETS: u64 = 180_000;
const WARM_TURNS: usize = 4;
const KEYS_RATIO: Bound = Bound::AtLeast(3.0);
const MISSES_RATIO: Bound = Bound::AtMost(0.5);

struct Row {
    name: &'static str,
    shape: Shape,
    /// So many times the keys and the memory.
    scale: u64,
    compresses: bool,
    /// For our CPU time over Valkey's.
    limit: Option<f64>,
    target: f64,
}

const ONE: Row =
    Row { name: "full-one", shape: Shape::ONE, scale: 1, compresses: true, limit: Some(2.0), target: 1.0 };
const THREE: Row = Row { name: "full-three", shape: Shape::THREE, limit: Some(3.0), target: 1.5, ..ONE };
/// With default threads, up to six workers share the two processors with the load. So those rows have no limit.
const ROWS: [Row; 4] = [
    Row { name: "full-one-default", shape: Shape::ONE.with_default_threads(), limit: None, ..ONE },
    Row { name: "full-three-default", shape: Shape::THREE.with_default_threads(), limit: None, ..THREE },
    ONE,
    THREE,
];
const MORE_ROWS: [Row; 3] = [
    Row { name: "full-three-plain", compresses: false, limit: None, target: 1.2, ..THREE },
    Row { name: "full-one-x10", scale: 10, ..ONE },
    Row { name: "full-three-x10", scale: 10, ..THREE },
];

/// What one server has done.
struct Found {
    set_us: f64,
    get_us: f64,
    keys: u64,
    miss_share: f64,
}

impl Found {
    fn mixed_us(&self) -> f64 {
        (self.set_us + GETS_PER_SET as f64 * self.get_us) / (GETS_PER_SET + 1) as f64
    }
}

pub(super) fn rows() -> Vec<String> {
    ROWS.iter().map(|row| row.name.to_owned()).collect()
}

pub(super) fn more_rows() -> Vec<String> {
    MORE_ROWS.iter().map(|row| row.name.to_owned()).collect()
}

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    compare(settings, targets, &ROWS, results)
}

pub(super) fn more(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    compare(settings, targets, &MORE_ROWS, results)
}

fn compare(settings: &Settings, targets: &[Target], rows: &[Row], results: &mut Results) -> Result<()> {
    let columns = ["server", "SET us", "GET us", "CPU over Valkey", "target", "keys", "misses"];
    let mut grid = Grid::new("CPU time per request, summed over all server processes", "", columns);
    for row in rows.iter().filter(|row| settings.wants(row.name)) {
        let scale = if row.scale > 1 { format!(", {} times the size", row.scale) } else { String::new() };
        let title = row.shape.title() + &scale + if row.compresses { "" } else { ", `compression no`" };
        let flags = |it: &Target| {
            if it.is_hypercache() && !row.compresses { vec!["--compression", "no"] } else { vec![] }
        };
        let mut groups = Group::caches(settings, targets, row.shape, MEGABYTES * row.scale, &flags)?;
        let found = measure(settings, &mut groups, &Reference::new(settings, row.scale)?, row.scale)?;
        let (ours, valkey) = (&found[OURS], &found[BASELINE]);
        if let Some(limit) = row.limit {
            results.limit(
                &format!("CPU time over Valkey's ({title})"),
                ours.mixed_us() / valkey.mixed_us(),
                Bound::AtMost(limit),
            );
        }
        if row.compresses {
            results.limit(
                &format!("keys over Valkey's ({title})"),
                ours.keys as f64 / valkey.keys as f64,
                KEYS_RATIO,
            );
            results.limit(
                &format!("misses over Valkey's ({title})"),
                ours.miss_share / valkey.miss_share,
                MISSES_RATIO,
            );
        }
        for (place, (group, it)) in groups.iter().zip(&found).enumerate() {
            let ratio = it.mixed_us() / valkey.mixed_us();
            let (mut cell, mut target) = (format!("{ratio:.2}x"), String::new());
            if place == OURS {
                Bound::AtMost(row.target).mark(ratio, &mut cell);
                target = format!("{}x", row.target);
            }
            let times = [it.set_us, it.get_us].map(|us| format!("{us:.2}"));
            let rest = [cell, target, grouped(it.keys), format!("{:.1}%", 100.0 * it.miss_share)];
            let cells = [group.name.to_owned()].into_iter().chain(times).chain(rest);
            grid.push(if place == OURS { title.as_str() } else { "" }, cells);
        }
    }
    results.grids.push(grid);
    Ok(())
}

fn measure(
    settings: &Settings,
    groups: &mut [Group],
    reference: &Reference,
    scale: u64,
) -> Result<Vec<Found>> {
    warm(settings, groups, reference, scale)?;
    let turns = in_turns(settings.rounds, groups, |group, round| turn(settings, group, reference, round))?;
    let found = |(group, turns): (&Group, Vec<[f64; 3]>)| {
        group.check_replica()?;
        // Work in the background comes in bursts, and is part of the cost. So no turn is left out.
        let [set_us, get_us, miss_share] =
            std::array::from_fn(|at| turns.iter().map(|it| it[at]).sum::<f64>() / turns.len() as f64);
        Ok(Found { set_us, get_us, keys: group.connect()?.count(&["DBSIZE"])?, miss_share })
    };
    groups.iter().zip(turns).map(found).collect()
}

fn warm(settings: &Settings, groups: &mut [Group], reference: &Reference, scale: u64) -> Result<()> {
    groups.iter().try_for_each(|group| reference.fill(&mut group.connect()?))?;
    let turns = WARM_TURNS * scale as usize;
    in_turns(turns, groups, |group, round| turn(settings, group, reference, settings.rounds + round))
        .map(drop)
}

/// Reads, and then writes the missed keys, with others up to the share of SETs. Returns the CPU time of a SET and of
/// a GET, and the share of misses.
fn turn(settings: &Settings, group: &Group, reference: &Reference, round: usize) -> Result<[f64; 3]> {
    let (client, random) = (&mut group.connect()?, &mut Random::seeded(round as u64));
    let gets = settings.keys(GETS);
    let (read, mut written): (Vec<u64>, _) =
        ((0..gets).map(|_| reference.draw(random)).collect(), Vec::new());
    let get_us =
        group.cpu_us_of(|| reference.get(client, &read).map(|missed| written = missed).map(|()| gets))?;
    let miss_share = written.len() as f64 / gets as f64;
    let mut seen = std::collections::HashSet::new();
    written.retain(|number| seen.insert(*number));
    written.extend((written.len() as u64..gets / GETS_PER_SET).map(|_| random.below(reference.keys())));
    let set_us = group.cpu_us_of(|| reference.set(client, &written).map(|()| written.len() as u64))?;
    Ok([set_us, get_us, miss_share])
}

/// The same mix without a pipeline, at a fixed rate. Latency counts from when a request was due.
pub(super) fn latency(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    const RATE: u32 = 4_000;
    let reference = Reference::new(settings, 1)?;
    let mut grid = Grid::new(
        &format!("Latency in us at {} requests a second", grouped(RATE.into())),
        "",
        ["server", "p50", "p99", "p99.9"],
    );
    for shape in [Shape::ONE, Shape::THREE].map(Shape::with_default_threads) {
        let mut groups = Group::caches(settings, targets, shape, MEGABYTES, &|_| Vec::new())?;
        warm(settings, &mut groups, &reference, 1)?;
        let turns = in_turns(settings.rounds, &mut groups, |group, round| {
            paced(group, &reference, Duration::from_secs(1) / RATE, settings.long_turn(), round)
        })?;
        for (place, (group, turns)) in groups.iter().zip(turns).enumerate() {
            let mut all = Histogram::default();
            turns.iter().for_each(|turn| all.merge(turn));
            let cells = [0.5, 0.99, 0.999].map(|share| grouped(all.quantile(share).as_micros() as u64));
            grid.push(
                if place == OURS { shape.title() } else { String::new() },
                [group.name.to_owned()].into_iter().chain(cells),
            );
        }
    }
    results.grids.push(grid);
    Ok(())
}

fn paced(
    group: &Group,
    reference: &Reference,
    period: Duration,
    turn: Duration,
    round: usize,
) -> Result<Histogram> {
    let (mut client, random) = (group.connect()?, &mut Random::seeded(round as u64));
    let (mut latencies, mut request, began) = (Histogram::default(), Vec::new(), Instant::now());
    for (nth, due) in
        (0u32..).map(|nth| (nth, began + period * nth)).take_while(|(_, due)| *due < began + turn)
    {
        request.clear();
        match u64::from(nth) % (GETS_PER_SET + 1) {
            0 => reference.encode_set(random.below(reference.keys()), &mut request),
            _ => Reference::encode_get(reference.draw(random), &mut request),
        }
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        client.pipeline(&request, 1)?;
        latencies.record(due.elapsed());
    }
    Ok(latencies)
}

/// SETs of 500 bytes without a pipeline, with a log and a restricted user, and without compression.
pub(super) fn logged(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    const KEYS: u64 = 300_000;
    let request = |number| {
        let mut request = Vec::new();
        encode(
            &[b"SET", format!("key:{number:012}").as_bytes(), &harness::filler::bytes(number, 500)],
            &mut request,
        );
        request
    };
    let requests: Vec<Vec<u8>> = (0..settings.keys(KEYS)).map(request).collect();
    let flags = |target: &Target| match target.is_hypercache() {
        true => vec!["--appendonly", "yes", "--compression", "no"],
        false => vec!["--appendonly", "yes"],
    };
    let mut grid = Grid::new("CPU time per SET in us", "", ["server", "us", "over Valkey", "target"]);
    for (shape, target) in [(Shape::ONE, 0.8), (Shape::THREE, 1.3)] {
        let mut groups = Group::caches(settings, targets, shape, MEGABYTES, &flags)?;
        for client in groups.iter().map(Group::connect) {
            let client = &mut client?;
            super::group::call(client, "ACL SETUSER default -@dangerous +info")?;
            requests
                .chunks(100)
                .try_for_each(|batch| client.pipeline(&batch.concat(), batch.len()).map(drop))?;
        }
        let turns = in_turns(settings.rounds, &mut groups, |group, round| {
            let (address, protocol, duration) =
                (group.addresses[0], Protocol::Pipeline(1), settings.long_turn());
            let load = Load {
                address,
                protocol,
                connections: CONNECTIONS,
                requests: &requests,
                duration,
                seed: round as u64,
            };
            group.cpu_us_of(|| Ok(load::run(&load)?.requests))
        })?;
        let costs: Vec<f64> = turns.into_iter().map(midmean).collect();
        grid.push_ratios(&shape.title(), groups.iter().map(|it| it.name), &costs, Bound::AtMost(target));
    }
    results.grids.push(grid);
    Ok(())
}
