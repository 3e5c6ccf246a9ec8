//! Resident memory of a full cache whose values grow over time.
//!
//! One key in fifty stays in use, so the pages of each earlier size keep a few live values. A server that
//! does not move them holds all those pages.

use super::results::{Bound, Grid, Results, grouped};
use super::turns::at_once;
use super::{OURS, Settings, names};
use harness::Result;
use harness::cluster::peak_resident_bytes;
use harness::generator::words;
use harness::resp_client::{Reply, RespClient, encode};
use harness::servers::{BOTH_PROCESSORS, DEFAULT_THREADS, Running, Target};
use std::time::{Duration, Instant};

const MB: usize = 1 << 20;
const MAXMEMORY: usize = 200 * MB;
const PEAK_PERCENT: Bound = Bound::AtMost(125.0);
const SIZES: [usize; 4] = [1_500, 3_000, 6_000, 12_000];
/// Keys in one pipeline; the first stays in use.
const BATCH: usize = 50;
/// A step writes this much, then reads all keys that are in use.
const STEP_BYTES: usize = 20 * MB;
const STEPS_PER_SIZE: usize = 15;
/// The LRU clock of Valkey and Redis ticks once a second, so the cache must not turn over faster.
const STEP_TIME_MIN: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(30);

struct Found {
    /// Resident bytes at the end of each size.
    resident: Vec<u64>,
    peak_percent: f64,
    /// At the end: all keys, and the share of those in use that is still there.
    keys: u64,
    kept_percent: f64,
    refused: u64,
}

pub(super) fn run(_: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let found = at_once(targets, |it| shift(it).map_err(|error| format!("{}: {error}", it.name).into()))?;
    let mut grid = Grid::new(&format!("At `maxmemory {}mb`", MAXMEMORY / MB), "", names(targets));
    for (place, size) in SIZES.into_iter().enumerate() {
        let cells = found.iter().map(|it| format!("{} MB", it.resident[place] / MB as u64));
        grid.push(format!("resident after values of {} B", grouped(size as u64)), cells);
    }
    let mut cells: Vec<String> = found.iter().map(|it| format!("{:.0}%", it.peak_percent)).collect();
    PEAK_PERCENT.mark(found[OURS].peak_percent, &mut cells[OURS]);
    results.limit("peak resident memory in percent of maxmemory", found[OURS].peak_percent, PEAK_PERCENT);
    grid.push("peak, of `maxmemory`", cells);
    grid.push("keys at the end", found.iter().map(|it| grouped(it.keys)));
    grid.push("keys in use that were kept", found.iter().map(|it| format!("{:.0}%", it.kept_percent)));
    grid.push("writes refused with `OOM`", found.iter().map(|it| grouped(it.refused)));
    results.grids.push(grid);
    Ok(())
}

fn shift(target: &Target) -> Result<Found> {
    let flags = words(&["--maxmemory", &MAXMEMORY.to_string(), "--maxmemory-policy", "allkeys-lru"]);
    let server = Running::start_with(target, BOTH_PROCESSORS, DEFAULT_THREADS, &flags)?;
    let mut client = RespClient::connect(server.address, TIMEOUT)?;
    let mut in_use = Vec::new();
    let mut resident = Vec::new();
    let mut kept = 0;
    let mut refused = 0;
    for size in SIZES {
        for _ in 0..STEPS_PER_SIZE {
            let began = Instant::now();
            for _ in 0..STEP_BYTES / size / BATCH {
                let key = |place| format!("key:{:012}", in_use.len() * BATCH + place);
                let mut batch = Vec::new();
                let value = |place| harness::filler::bytes((in_use.len() * BATCH + place) as u64, size);
                (0..BATCH)
                    .for_each(|place| encode(&[b"SET", key(place).as_bytes(), &value(place)], &mut batch));
                refused += write(&mut client, &batch, target)?;
                in_use.push(key(0));
            }
            kept = hits(&mut client, &in_use)?;
            std::thread::sleep(STEP_TIME_MIN.saturating_sub(began.elapsed()));
        }
        resident.push(server.resident()?);
    }
    Ok(Found {
        resident,
        refused,
        peak_percent: peak_resident_bytes(server.pid())? as f64 * 100.0 / MAXMEMORY as f64,
        keys: client.count(&["DBSIZE"])?,
        kept_percent: kept as f64 * 100.0 / in_use.len() as f64,
    })
}

/// Returns how many writes a peer has refused: Redis 8.8 answers a few with `OOM` though it has keys to evict.
fn write(client: &mut RespClient, batch: &[u8], target: &Target) -> Result<u64> {
    client.send(batch)?;
    let refused = |_| match client.receive()? {
        Reply::Error(error) if error.starts_with("OOM") && !target.is_hypercache() => Ok(1),
        Reply::Error(error) => Err(error.into()),
        _ => Ok(0),
    };
    (0..BATCH).map(refused).sum()
}

fn hits(client: &mut RespClient, keys: &[String]) -> Result<usize> {
    let mut hits = 0;
    for keys in keys.chunks(BATCH) {
        let mut batch = Vec::new();
        keys.iter().for_each(|key| encode(&["GET", key], &mut batch));
        hits += client.pipeline(&batch, keys.len())?.iter().filter(|reply| **reply != Reply::Nil).count();
    }
    Ok(hits)
}
