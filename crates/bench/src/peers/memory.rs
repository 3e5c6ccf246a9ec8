//! What a key costs in resident memory beyond its name and value. It must be less than in Valkey.

use super::results::{Bound, Grid, Results, grouped};
use super::turns::at_once;
use super::{BASELINE, OURS, Settings, names, plot};
use crate::trace;
use harness::Result;
use harness::generator::{FILL_BYTES, Generator};
use harness::resp_client::{RespClient, encode};
use harness::servers::{BOTH_PROCESSORS, Running, Target};
use std::thread::sleep;
use std::time::Duration;

const KEY_BYTES: u64 = 16;
const MILLION: u64 = 1_000_000;
/// Powers of two just overflow a size class of most allocators, and round decimal sizes just fit one.
const SIZES: [u64; 8] = [12, 32, 100, 300, 1_000, 4_096, 16_000, 65_536];
const MORE_SIZES: [u64; 14] =
    [8, 16, 64, 128, 256, 512, 1_024, 2_048, 4_000, 8_192, 16_384, 32_768, 40_000, 64_000];
/// By value size, without and with a TTL. These sizes always have a million keys.
const TARGETS: [(u64, [Option<f64>; 2]); 5] = [
    (12, [Some(22.0), None]),
    (32, [Some(22.0), Some(28.0)]),
    (100, [Some(26.0), Some(32.0)]),
    (300, [Some(36.0), None]),
    (1_000, [None, Some(64.0)]),
];
/// The values of any other size take at most this much together.
const POINT_BYTES: u64 = 256 << 20;
/// Chosen around the moments when tables double.
const KEY_COUNTS: [u64; 3] = [1_500_000, 2_000_000, 5_000_000];
/// Those that have value sizes.
const TRACES: [&str; 3] = ["synth_kv52", "synth_ttl29", "cdn_adaptsize"];
/// Long enough for nothing to expire.
const TTLS: [Option<u64>; 2] = [None, Some(100_000)];

/// Memory has settled when it changes by less than this share in one pause.
const SETTLED_SHARE: f64 = 0.002;
const SETTLE_PAUSE: Duration = Duration::from_millis(600);
const SETTLE_PAUSES_MAX: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Bytes per key of each server, without and with a TTL.
pub(super) type Overheads = [Vec<f64>; 2];

/// The divisor of all counts. With still fewer keys, an empty server's fixed costs would dominate.
pub(super) fn scale(settings: &Settings) -> u64 {
    if settings.short { 10 } else { 1 }
}

fn row_name(size: u64) -> String {
    format!("size-{size}")
}

pub(super) fn rows() -> Vec<String> {
    SIZES.map(row_name).to_vec()
}

pub(super) fn more_rows() -> Vec<String> {
    MORE_SIZES.map(row_name).to_vec()
}

pub(super) fn sweep(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    by_size(settings, targets, &SIZES, results)
}

pub(super) fn more(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    by_size(settings, targets, &MORE_SIZES, results)
}

fn by_size(settings: &Settings, targets: &[Target], sizes: &[u64], results: &mut Results) -> Result<()> {
    let mut grid = grid("value", targets);
    let mut points = Vec::new();
    for size in sizes.iter().copied().filter(|size| settings.wants(&row_name(*size))) {
        let goals = TARGETS.iter().find(|(of, _)| *of == size).map(|(_, goals)| *goals);
        let keys = if goals.is_some() { MILLION } else { MILLION.min(POINT_BYTES / size) } / scale(settings);
        let overheads = of_one_size(settings, targets, keys, size)?;
        let title = format!("{} B", grouped(size));
        grid.push(&title, check_limits(&title, keys, &overheads, goals.unwrap_or_default(), results));
        points.push((size, overheads));
    }
    results.plot = Some(plot::overheads(&names(targets).collect::<Vec<_>>(), &points));
    results.grids.push(grid);
    Ok(())
}

pub(super) fn key_counts(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let mut grid = grid("value", targets);
    for size in [32, 100] {
        for keys in KEY_COUNTS.map(|keys| keys / scale(settings)) {
            let title = format!("{size} B");
            let overheads = of_one_size(settings, targets, keys, size)?;
            grid.push(&title, check_limits(&title, keys, &overheads, [None; 2], results));
        }
    }
    results.grids.push(grid);
    Ok(())
}

/// The keys of the first million requests of each trace.
pub(super) fn trace_sizes(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let dir = trace::directory();
    if !dir.is_dir() {
        results
            .notes
            .push(format!("Skipped: there are no traces at {}; set HYPERCACHE_TRACES", dir.display()));
        return Ok(());
    }
    let mut grid = grid("trace, mean value", targets);
    for name in TRACES {
        let mut sizes = Vec::new();
        for request in trace::read_first(&dir.join(format!("{name}.trc.zst")), MILLION / scale(settings))? {
            if request.key == sizes.len() as u64 {
                sizes.push(request.bytes as usize);
            }
        }
        let keys = sizes.len() as u64;
        let bytes = sizes.iter().sum::<usize>() as u64;
        let title = format!("{name}, {} B", grouped(bytes.checked_div(keys).ok_or("an empty trace")?));
        let overheads =
            measure(settings, targets, keys, bytes, |server, ttl_s| write(server, &sizes, ttl_s))?;
        grid.push(&title, check_limits(&title, keys, &overheads, [None; 2], results));
    }
    results.grids.push(grid);
    Ok(())
}

/// Writes one key of each size.
fn write(server: &Running, sizes: &[usize], ttl_s: Option<u64>) -> Result<()> {
    let mut client = RespClient::connect(server.address, TIMEOUT)?;
    let value = vec![b'v'; sizes.iter().copied().max().unwrap_or_default()];
    let ttl = ttl_s.unwrap_or_default().to_string();
    let mut batch = Vec::new();
    let mut sent = 0;
    for (count, size) in (1..).zip(sizes) {
        let key = format!("key:{count:012}");
        let words = [b"SET", key.as_bytes(), &value[..*size], b"EX", ttl.as_bytes()];
        encode(if ttl_s.is_some() { &words } else { &words[..3] }, &mut batch);
        if batch.len() as u64 >= FILL_BYTES || count == sizes.len() {
            client.pipeline(&batch, count - sent)?;
            batch.clear();
            sent = count;
        }
    }
    Ok(())
}

fn of_one_size(settings: &Settings, targets: &[Target], keys: u64, size: u64) -> Result<Overheads> {
    measure(settings, targets, keys, keys * size, |server, ttl_s| {
        generator(settings, server).fill(keys, size, ttl_s).map(drop)
    })
}

fn generator<'a>(settings: &'a Settings, server: &'a Running) -> Generator<'a> {
    Generator { processors: BOTH_PROCESSORS, ..Generator::new(&settings.binary, server) }
}

/// Has `fill` write so many keys, with so many bytes in all their values, into new servers.
fn measure(
    settings: &Settings,
    targets: &[Target],
    keys: u64,
    value_bytes: u64,
    fill: impl Fn(&Running, Option<u64>) -> Result<()> + Sync,
) -> Result<Overheads> {
    let cases: Vec<_> = TTLS.iter().flat_map(|ttl_s| targets.iter().map(|target| (target, *ttl_s))).collect();
    let mut plain = at_once(&cases, |(target, ttl_s)| {
        let server = Running::start(target, BOTH_PROCESSORS, 1)?;
        generator(settings, &server).touch()?;
        let empty = settled_resident(settings, &server)?;
        fill(&server, *ttl_s).map_err(|error| format!("{}: {error}", target.name))?;
        let grown = settled_resident(settings, &server)? as f64 - empty as f64;
        server.expect_keys(keys, target.name)?;
        Ok((grown - value_bytes as f64) / keys as f64 - KEY_BYTES as f64)
    })?;
    let with_ttl = plain.split_off(targets.len());
    Ok([plain, with_ttl])
}

/// Resident memory, once allocators and incremental rehashing have had their time.
pub(super) fn settled_resident(settings: &Settings, server: &Running) -> Result<u64> {
    let mut resident = 0;
    for _ in 0..if settings.short { 1 } else { SETTLE_PAUSES_MAX } {
        sleep(SETTLE_PAUSE);
        let before = std::mem::replace(&mut resident, server.resident()?);
        if (resident.abs_diff(before) as f64) < SETTLED_SHARE * resident as f64 {
            break;
        }
    }
    Ok(resident)
}

fn grid(corner: &str, targets: &[Target]) -> Grid {
    let plain = ["keys"].into_iter().chain(names(targets)).map(str::to_owned);
    let columns = plain.chain(names(targets).map(|name| format!("{name}, TTL")));
    Grid::new("Resident bytes per key beyond key and value", corner, columns)
}

/// Checks our figures against Valkey's and against their targets; returns the cells of the row.
fn check_limits(
    title: &str,
    keys: u64,
    overheads: &Overheads,
    goals: [Option<f64>; 2],
    results: &mut Results,
) -> Vec<String> {
    let mut row = vec![grouped(keys)];
    for ((bytes, goal), ttl) in overheads.iter().zip(goals).zip(["", ", TTL"]) {
        let cell =
            |bytes: &f64| if *bytes < 100.0 { format!("{bytes:.1}") } else { grouped(bytes.round() as u64) };
        let mut cells: Vec<String> = bytes.iter().map(cell).collect();
        let limit = Bound::Below(bytes[BASELINE]);
        results.limit(&format!("memory per key ({title}{ttl})"), bytes[OURS], limit);
        limit.mark(bytes[OURS], &mut cells[OURS]);
        if let Some(goal) = goal {
            Bound::AtMost(goal).mark(bytes[OURS], &mut cells[OURS]);
            cells[OURS] += &format!(" (target {goal})");
        }
        row.extend(cells);
    }
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_figure_that_is_not_below_valkeys_fails() {
        let mut results = Results::default();
        let row = check_limits(
            "32 B",
            1_000,
            &[vec![25.0, 36.0], vec![76.0, 76.0]],
            [Some(22.0), None],
            &mut results,
        );
        assert_eq!(row, ["1,000", "**25.0** (target 22)", "36.0", "**76.0**", "76.0"]);
        assert_eq!(results.missed, ["memory per key (32 B, TTL) is 76.00, and must be below 76.00"]);
    }
}
