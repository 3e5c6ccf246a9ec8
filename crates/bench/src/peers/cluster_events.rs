//! What keyspace events cost pipelined SETs on three nodes, with and without a subscriber.

use super::group::{Group, Shape, call};
use super::results::{Bound, Grid, Results, midmean};
use super::turns::{Strings, in_turns};
use super::{OURS, Settings};
use harness::Result;
use harness::servers::Target;

const KEYS: u64 = 100_000;
/// Titles, `notify-keyspace-events`, and a client's pattern. The others are compared with the first. None of these
/// classes has an event for SET, so the subscribers have nothing to read.
const CONFIGURATIONS: [(&str, &str, Option<&str>); 4] = [
    ("no events", "", None),
    ("`Egx`, nobody subscribes", "Egx", None),
    ("`Egx`, a subscriber of expiries", "Egx", Some("__keyevent@0__:expired")),
    ("`Egx`, a subscriber of all", "Egx", Some("__keyevent@0__:*")),
];
const LIMIT_WITHOUT_SUBSCRIBER: Bound = Bound::AtMost(1.1);
const TARGET_WITH_SUBSCRIBER: Bound = Bound::AtMost(2.0);

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let data = Strings { keys: settings.keys(KEYS), value_bytes: 64 };
    // One cluster for all, since two differ by more than the limit.
    let group = Group::start(&targets[OURS], Shape::THREE, &[])?;
    group.generator(settings).fill(data.keys, data.value_bytes, None)?;
    let turns = in_turns(2 * settings.rounds, &mut { CONFIGURATIONS }, |(_, classes, pattern), round| {
        let mut client = group.connect()?;
        call(&mut client, &format!("CONFIG SET notify-keyspace-events {classes}"))?;
        pattern.map(|pattern| call(&mut client, &format!("PSUBSCRIBE {pattern}"))).transpose()?;
        let generator = group.generator(settings);
        Ok(data
            .sample(&generator, &group.pids, "--command set --pipeline 16", settings.turn * 4, round)?
            .cpu_us)
    })?;
    let costs: Vec<f64> = turns.into_iter().map(midmean).collect();
    let mut grid = Grid::new("CPU time per SET at pipeline 16", "", ["us", "over no events"]);
    for ((title, _, pattern), us) in CONFIGURATIONS.into_iter().zip(&costs) {
        let (ratio, mut cell) = (us / costs[0], format!("{:.2}x", us / costs[0]));
        match pattern {
            Some(_) => TARGET_WITH_SUBSCRIBER.mark(ratio, &mut cell),
            None => results.limit(title, ratio, LIMIT_WITHOUT_SUBSCRIBER),
        }
        grid.push(title, [format!("{us:.2}"), cell]);
    }
    results.grids.push(grid);
    Ok(())
}
