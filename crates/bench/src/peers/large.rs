//! Large values: the page faults and the CPU time of reads on a full node, and the rate at 500 KB.

use super::group::{Group, Shape};
use super::reference::MEGABYTES;
use super::results::{Bound, Grid, Results, midmean};
use super::turns::{Strings, in_turns};
use super::{OURS, Settings};
use harness::Result;
use harness::kernel_counts::page_faults;
use harness::resp_client::{Reply, encode};
use harness::servers::Target;
use stdx::Random;

const SIZES: std::ops::Range<u64> = 50_000..250_000;
/// More are written than fit. The last of them are read.
const WRITTEN_KEYS: u64 = 600;
const READ_KEYS: u64 = 200;
const GETS: u64 = 4_000;
const FAULTS: Bound = Bound::Below(1.0);
const HALF_MEGABYTES: Strings = Strings { keys: 200, value_bytes: 500_000 };

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    reads(settings, targets, results)?;
    let mut grid = Grid::new(
        "Thousand requests a second with values of 500 KB",
        "",
        ["server", "rate", "over Valkey", "target"],
    );
    for (shape, target) in [(Shape::ONE, 1.2), (Shape::THREE, 0.7)] {
        // Valkey would otherwise drop a replica that falls behind.
        let flags = |it: &Target| {
            if it.is_hypercache() { &[][..] } else { &["--client-output-buffer-limit", "replica 0 0 0"] }
        };
        let start = |target: &Target| Group::start(target, shape, flags(target));
        let mut groups =
            Group::contenders(settings, targets)?.iter().map(start).collect::<Result<Vec<_>>>()?;
        for group in &groups {
            group.generator(settings).fill(HALF_MEGABYTES.keys, HALF_MEGABYTES.value_bytes, None)?;
        }
        for command in ["set", "get"] {
            let turns = in_turns(settings.rounds, &mut groups, |group, round| {
                let (generator, options) = (group.generator(settings), format!("--command {command}"));
                Ok(HALF_MEGABYTES
                    .sample(&generator, &group.pids, &options, settings.turn * 4, round)?
                    .found
                    .rate
                    / 1e3)
            })?;
            let rates: Vec<f64> = turns.into_iter().map(midmean).collect();
            let title = format!("{}, {}", command.to_uppercase(), shape.title());
            grid.push_ratios(&title, groups.iter().map(|it| it.name), &rates, Bound::AtLeast(target));
        }
    }
    results.grids.push(grid);
    Ok(())
}

fn reads(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let mut groups = Group::caches(settings, targets, Shape::ONE, MEGABYTES, &|_| Vec::new())?;
    for group in &groups {
        let (client, random) = (&mut group.connect()?, &mut Random::seeded(1));
        for number in 0..WRITTEN_KEYS {
            let value = harness::filler::bytes(
                number,
                (SIZES.start + random.below(SIZES.end - SIZES.start)) as usize,
            );
            let mut request = Vec::new();
            encode(&[b"SET", number.to_string().as_bytes(), &value], &mut request);
            client.pipeline(&request, 1)?;
            // The LRU clock of Valkey ticks once a second.
            if number + READ_KEYS + 1 == WRITTEN_KEYS {
                std::thread::sleep(std::time::Duration::from_secs(2));
            }
        }
    }
    let gets = settings.keys(GETS);
    let turns = in_turns(settings.rounds, &mut groups, |group, round| {
        let (client, random, before) =
            (&mut group.connect()?, &mut Random::seeded(round as u64), group.sum(page_faults)?);
        let cpu_us = group.cpu_us_of(|| {
            let mut hits = 0;
            for _ in 0..gets {
                let key = (WRITTEN_KEYS - 1 - random.below(READ_KEYS)).to_string();
                hits += u64::from(matches!(client.command(&["GET", &key])?, Reply::Bulk(_)));
            }
            if hits >= gets * 9 / 10 {
                Ok(hits)
            } else {
                Err(format!("only {hits} of {gets} GETs hit").into())
            }
        })?;
        Ok([cpu_us, (group.sum(page_faults)? - before) as f64 / gets as f64])
    })?;
    let [costs, faults]: [Vec<f64>; 2] =
        std::array::from_fn(|at| turns.iter().map(|turns| midmean(turns.iter().map(|it| it[at]))).collect());
    results.limit("page faults for each GET", faults[OURS], FAULTS);
    let mut grid = Grid::new(
        "CPU time in us for a GET of 50 to 250 KB from a full node",
        "",
        ["server", "us", "over Valkey", "target"],
    );
    grid.push_ratios("GET", groups.iter().map(|it| it.name), &costs, Bound::AtMost(1.0));
    results.grids.push(grid);
    let of_each: Vec<String> =
        groups.iter().zip(faults).map(|(it, faults)| format!("{} {faults:.2}", it.name)).collect();
    results.notes.push(format!("Page faults for each GET: {}", of_each.join(", ")));
    Ok(())
}
