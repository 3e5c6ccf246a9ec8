//! What a full cache costs while no client sends anything, and what many small stores cost.

use super::group::{Group, Shape, call};
use super::reference::{MEGABYTES, Reference};
use super::results::{Bound, Grid, Results};
use super::{BASELINE, OURS, Settings};
use harness::Result;
use harness::kernel_counts::run_time;
use harness::resp_client::encode;
use harness::servers::Target;
use std::thread::sleep;
use std::time::{Duration, Instant};

const STORES: u64 = 200;
const SMALL_KEYS: u64 = 50_000;
/// Compaction and surveys follow the last writes.
const SETTLING: Duration = Duration::from_secs(8);
/// The search for big keys looks at the small keys twice more.
const STORES_SETTLING: Duration = Duration::from_secs(45);

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let reference = Reference::new(settings, 1)?;
    let mut grid = Grid::new(
        "Percent of a core at rest, summed over all server processes",
        "",
        ["server", "percent", "target"],
    );
    for (shape, target) in [(Shape::ONE, 0.5), (Shape::THREE, 3.0)] {
        let shape = shape.with_default_threads();
        let groups = Group::caches(settings, targets, shape, MEGABYTES, &|_| Vec::new())?;
        groups.iter().try_for_each(|group| reference.fill(&mut group.connect()?))?;
        let percents = percents_at_rest(settings, &groups, SETTLING)?;
        for (place, (group, percent)) in groups.iter().zip(&percents).enumerate() {
            let (mut cell, mut goal) = (format!("{percent:.2}"), String::new());
            if place == OURS {
                Bound::AtMost(target).mark(*percent, &mut cell);
                goal = target.to_string();
            }
            grid.push(
                if place == OURS { shape.title() } else { String::new() },
                [group.name.to_owned(), cell, goal],
            );
        }
    }
    results.grids.push(grid);
    many_stores(settings, targets, results)
}

fn many_stores(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let mut grid = Grid::new(
        &format!("{SMALL_KEYS} small keys on one node"),
        "",
        ["stores", "`used_memory` MB", "percent of a core"],
    );
    let mut builds = Group::contenders(settings, targets)?;
    builds.remove(BASELINE);
    for (place, build) in builds.iter().enumerate() {
        let groups = [with_stores(build, 1)?, with_stores(build, STORES)?];
        let percents = percents_at_rest(settings, &groups, STORES_SETTLING)?;
        let used =
            |group: &Group| Ok(group.connect()?.figure("memory", "used_memory")? as f64 / f64::from(1 << 20));
        let megabytes = groups.iter().map(used).collect::<Result<Vec<f64>>>()?;
        for (at, stores) in [1, STORES].into_iter().enumerate() {
            grid.push(
                build.name,
                [stores.to_string(), format!("{:.1}", megabytes[at]), format!("{:.2}", percents[at])],
            );
        }
        if place == OURS {
            results.limit(
                "the memory of many stores over that of one",
                megabytes[1] / megabytes[0],
                Bound::AtMost(2.0),
            );
            // Two equal nodes differ by about as much.
            results.limit(
                "their CPU time at rest over that of one",
                percents[1] / percents[0],
                Bound::AtMost(1.25),
            );
        }
    }
    results.grids.push(grid);
    Ok(())
}

fn with_stores(target: &Target, stores: u64) -> Result<Group> {
    let flags = ["--maxmemory", &format!("{MEGABYTES}mb"), "--maxmemory-policy", "allkeys-lru"];
    let group = Group::start(target, Shape::ONE.with_default_threads(), &flags)?;
    let client = &mut group.connect()?;
    for store in 0..stores {
        call(client, &format!("STORE CREATE tenant{store}"))?;
        call(client, &format!("SELECT tenant{store}"))?;
        let (mut requests, keys) = (Vec::new(), SMALL_KEYS / stores);
        for key in store * keys..(store + 1) * keys {
            encode(&["SET", &format!("key:{key:012}"), "a small value", "EX", "86400"], &mut requests);
        }
        client.pipeline(&requests, keys as usize)?;
    }
    Ok(group)
}

fn percents_at_rest(settings: &Settings, groups: &[Group], settling: Duration) -> Result<Vec<f64>> {
    sleep(if settings.short { Duration::ZERO } else { settling });
    let times = || groups.iter().map(|group| group.sum(run_time)).collect::<Result<Vec<Duration>>>();
    let (before, began) = (times()?, Instant::now());
    sleep(settings.long_turn() * settings.rounds as u32);
    let percent = |(after, before): (Duration, Duration)| {
        100.0 * after.saturating_sub(before).div_duration_f64(began.elapsed())
    };
    Ok(times()?.into_iter().zip(before).map(percent).collect())
}
