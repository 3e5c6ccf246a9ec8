//! What ACL checks and keyspace events cost pipelined GETs and SETs on one node.

use super::results::{Grid, Results};
use super::turns::{Contenders, Speed, Strings};
use super::{OURS, Settings};
use harness::Result;
use harness::servers::Target;

const KEYS: u64 = 1_000_000;
/// Titles and the server's flags. The others are compared with the first.
const CONFIGURATIONS: [(&str, &[&str]); 4] = [
    ("defaults", &[]),
    ("a user with `+@all -@dangerous`", &["--user", "default on nopass ~* +@all -@dangerous"]),
    ("`notify-keyspace-events Ex`", &["--notify-keyspace-events", "Ex"]),
    ("`notify-keyspace-events KEA`", &["--notify-keyspace-events", "KEA"]),
];

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let data = Strings { keys: settings.keys(KEYS), value_bytes: 64 };
    let servers = CONFIGURATIONS.map(|(_, flags)| (&targets[OURS], flags));
    let mut contenders = Contenders::start_each(servers, |server| data.fill(settings, server))?;
    let gets = contenders.speeds(settings, data, "--command get --pipeline 16")?;
    let sets = contenders.speeds(settings, data, "--command set --pipeline 16")?;
    let mut grid = Grid::new("Throughput over that with the defaults", "pipeline 16", ["GET", "SET"]);
    for (place, (title, _)) in CONFIGURATIONS.into_iter().enumerate().skip(1) {
        let cell = |speeds: &[Speed]| format!("{:.2}x", speeds[place].rate / speeds[0].rate);
        grid.push(title, [cell(&gets), cell(&sets)]);
    }
    results.grids.push(grid);
    Ok(())
}
