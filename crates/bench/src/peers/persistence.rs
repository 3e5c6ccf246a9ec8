//! Short forms of `compare durability` beside all peers, and saves of large values. The disk and the host decide
//! much of these figures, so they have no limits.

use super::group::call;
use super::results::{Grid, Results, grouped, midmean};
use super::turns::{Contenders, Speed, Strings};
use super::{OURS, Settings, names, with_floor};
use crate::durability::snapshot::Writes;
use harness::Result;
use harness::generator::words;
use harness::load::pin_to;
use harness::resp_client::{Reply, RespClient};
use harness::servers::{LOAD_PROCESSOR, Running, SERVER_PROCESSOR, Target};
use std::time::{Duration, Instant};

const LOGGED_KEYS: u64 = 100_000;
const SAVED_KEYS: u64 = 500_000;

/// Collections, and the call of a script that adds element `v` with the number `i`.
const LARGE_VALUES: [(&str, &str); 5] = [
    ("list", "'RPUSH', KEYS[1], v"),
    ("set", "'SADD', KEYS[1], v"),
    ("sorted set", "'ZADD', KEYS[1], i, v"),
    ("hash", "'HSET', KEYS[1], i, v"),
    ("stream", "'XADD', KEYS[1], '*', 'field', v"),
];
const LARGE_ELEMENTS: u64 = 1_000_000;
const ELEMENTS_AT_ONCE: u64 = 1_000;
const READS_PER_LOOK: u64 = 1_000;
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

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

/// How long a client of another key waits while one large collection is saved.
pub(super) fn large_saves(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    pin_to(LOAD_PROCESSOR.parse()?)?;
    let elements = settings.keys(LARGE_ELEMENTS);
    let title = format!("Slowest GET beside {} elements of 100 bytes", grouped(elements));
    let mut grid = Grid::new(&title, "ms", ["during a save", "for as long without one"]);
    for (name, add) in LARGE_VALUES {
        let flags = words(&["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"]);
        let server = Running::start_with(&targets[OURS], SERVER_PROCESSOR, 1, &flags)?;
        let client = &mut RespClient::connect(server.address, REPLY_TIMEOUT)?;
        let script = format!(
            "for i = ARGV[1], ARGV[2] do local v = string.rep('x', 90) .. (1e9 + i) redis.call({add}) end return 0"
        );
        for first in (0..elements).step_by(ELEMENTS_AT_ONCE as usize) {
            let [first, last] = [first, first + ELEMENTS_AT_ONCE - 1].map(|it| it.to_string());
            client.count(&["EVAL", &script, "1", "large", &first, &last])?;
        }
        server.come_to_rest(name)?;
        let (mut during, mut without) = (Vec::new(), Vec::new());
        for _ in 0..settings.rounds {
            let began = Instant::now();
            call(client, "BGSAVE")?;
            during.push(slowest_ms(client, |client| client.figure("persistence", "rdb_bgsave_in_progress"))?);
            let end = Instant::now() + began.elapsed();
            expect_saved(client)?;
            without.push(slowest_ms(client, |_| Ok((Instant::now() < end).into()))?);
        }
        grid.push(name, [during, without].map(|turns| format!("{:.1}", midmean(turns))));
    }
    results.grids.push(grid);
    Ok(())
}

/// A save that fails would hold up no client.
fn expect_saved(client: &mut RespClient) -> Result<()> {
    match call(client, "INFO persistence")? {
        Reply::Bulk(info) if String::from_utf8_lossy(&info).contains("rdb_last_bgsave_status:ok") => Ok(()),
        _ => Err("the save has failed".into()),
    }
}

/// Sends one GET after another for as long as `goes_on` is not 0. Its own requests are timed too, since a stall may hit them.
fn slowest_ms(client: &mut RespClient, goes_on: impl Fn(&mut RespClient) -> Result<u64>) -> Result<f64> {
    let mut slowest = Duration::ZERO;
    for number in 1.. {
        let asked = Instant::now();
        call(client, "GET small")?;
        let is_last = number % READS_PER_LOOK == 0 && goes_on(client)? == 0;
        slowest = slowest.max(asked.elapsed());
        if is_last {
            break;
        }
    }
    Ok(slowest.as_secs_f64() * 1e3)
}
