//! Short forms of `compare durability`, beside all peers. The disk and the host decide much of both figures,
//! so they have no limits.

use super::results::{Grid, Results, grouped};
use super::turns::{Contenders, Speed, Strings};
use super::{Settings, names, with_floor};
use crate::durability::snapshot::Writes;
use harness::Result;
use harness::servers::Target;

const LOGGED_KEYS: u64 = 100_000;
const SAVED_KEYS: u64 = 500_000;

pub(super) fn fsync(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let targets = [targets, &[Target::floor(true)?]].concat();
    let data = Strings { keys: settings.keys(LOGGED_KEYS), value_bytes: 64 };
    // A child that rewrites a log would run in the turns of the other servers.
    let flags = ["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"];
    let mut contenders = Contenders::start(&targets, &flags, |server| data.fill(settings, server))?;
    let mut grid = Grid::new(Speed::TITLE, "`appendfsync always`", names(&targets));
    for (title, options) in [("SET", "--command set"), ("SET, pipeline 16", "--command set --pipeline 16")] {
        grid.push(title, Speed::cells(&contenders.speeds(settings, data, options)?));
    }
    results.grids.push(grid);
    Ok(())
}

pub(super) fn save(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let targets = with_floor(targets)?;
    let writes =
        Writes { binary: &settings.binary, keys: settings.keys(SAVED_KEYS), period: settings.long_turn() };
    let save = |target: &Target| {
        Ok(writes.around_save(target).map_err(|error| format!("{}: {error}", target.name))?)
    };
    let saves = targets.iter().map(save).collect::<Result<Vec<_>>>()?;
    let title = format!("Slowest of 20,000 SETs a second, with {} values of 1 KiB", grouped(writes.keys));
    let mut grid = Grid::new(&title, "ms", names(&targets));
    grid.push("before a save", saves.iter().map(|save| format!("{:.1}", save.quiet.max_ms)));
    grid.push("during it", saves.iter().map(|save| format!("{:.1}", save.during.max_ms)));
    results.grids.push(grid);
    Ok(())
}
