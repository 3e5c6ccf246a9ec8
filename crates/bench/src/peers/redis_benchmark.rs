//! The default tests of `redis-benchmark`, run by that program: the servers take turns, unpipelined and with
//! 16 commands per write.
//!
//! The program has one thread and is busier than either server, so throughput only shows its own limit,
//! and the servers' CPU time per operation is compared. Without a pipeline that is mostly the kernel's, and
//! has no limit.

use super::results::{Bound, Grid, Results, median, midmean};
use super::turns::Contenders;
use super::{BASELINE, OURS, Settings, names, progress, with_floor};
use harness::Result;
use harness::generator::words;
use harness::servers::{LOAD_PROCESSOR, Running, Target, cpu_of};
use std::process::Command;

/// From the root of the checkout.
const PROGRAM: &str = ".tools/redis-8/bin/redis-benchmark";
/// Least ratio of any test, and of the median over all, with a pipeline.
const LEAST_LIMIT: f64 = 1.1;
const MEDIAN_LIMIT: f64 = 1.4;
/// Elements in the list before any LRANGE: more than the longest wants.
const ELEMENTS: &str = "1000";

/// The load of each test.
#[derive(Clone, Copy)]
struct Load {
    /// Commands in each write.
    pipeline: u64,
    requests: u64,
}

const PLAIN: Load = Load { pipeline: 1, requests: 20_000 };
const PIPELINED: Load = Load { pipeline: 16, requests: 320_000 };
/// The divisor of the request count for tests with hundreds of elements per request.
const LONG_DIVISOR: u64 = 4;

/// The default tests by their `-t` names. LRANGE is spelled out: the built-in fills its list while timed.
const TESTS: [(&str, &[&str]); 19] = [
    ("PING_INLINE", &["-t", "ping_inline"]),
    ("PING_MBULK", &["-t", "ping_mbulk"]),
    ("SET", &["-t", "set"]),
    ("GET", &["-t", "get"]),
    ("INCR", &["-t", "incr"]),
    ("LPUSH", &["-t", "lpush"]),
    ("RPUSH", &["-t", "rpush"]),
    ("LPOP", &["-t", "lpop"]),
    ("RPOP", &["-t", "rpop"]),
    ("SADD", &["-t", "sadd"]),
    ("HSET", &["-t", "hset"]),
    ("SPOP", &["-t", "spop"]),
    ("ZADD", &["-t", "zadd"]),
    ("ZPOPMIN", &["-t", "zpopmin"]),
    ("LRANGE_100", &["LRANGE", "mylist", "0", "99"]),
    ("LRANGE_300", &["LRANGE", "mylist", "0", "299"]),
    ("LRANGE_500", &["LRANGE", "mylist", "0", "499"]),
    ("LRANGE_600", &["LRANGE", "mylist", "0", "599"]),
    ("MSET", &["-t", "mset"]),
];

pub(super) fn plain(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    compare(settings, &with_floor(targets)?, PLAIN, results).map(drop)
}

pub(super) fn pipelined(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let [least, median] = compare(settings, targets, PIPELINED, results)?;
    results.limit("the least ratio", least, Bound::AtLeast(LEAST_LIMIT));
    results.limit("the median ratio", median, Bound::AtLeast(MEDIAN_LIMIT));
    Ok(())
}

/// Runs all tests; returns the least and the median ratio of Valkey's CPU time to ours.
fn compare(
    settings: &Settings,
    targets: &[Target],
    Load { pipeline, requests }: Load,
    results: &mut Results,
) -> Result<[f64; 2]> {
    let fill = |server: &Running| {
        load(settings, server.address.port(), &words(&["-t", "lpush", "-n", ELEMENTS])).map(drop)
    };
    let mut contenders = Contenders::start(targets, &[], fill)?;
    let requests = if settings.short { requests / 4 } else { requests };
    let mut ratios = vec![Vec::new(); targets.len()];
    for (test, arguments) in TESTS {
        let requests = if test.starts_with("LRANGE") { requests / LONG_DIVISOR } else { requests };
        let arguments =
            words(&[&["-P", &pipeline.to_string(), "-n", &requests.to_string()], arguments].concat());
        let turns = contenders.measure(settings.rounds.div_ceil(4), |server, _| {
            let before = cpu_of(server.pid())?;
            load(settings, server.address.port(), &arguments).map_err(|error| format!("{test}: {error}"))?;
            Ok((cpu_of(server.pid())? - before).as_secs_f64() * 1e6 / requests as f64)
        })?;
        let costs: Vec<f64> = turns.into_iter().map(midmean).collect();
        let cells: Vec<String> =
            names(targets).zip(&costs).map(|(name, us)| format!("{name} {us:.2} us")).collect();
        progress(&format!("{test:<12} {}", cells.join(", ")));
        ratios.iter_mut().zip(&costs).for_each(|(ratios, us)| ratios.push(costs[BASELINE] / us));
    }
    let least: Vec<f64> = ratios.iter().map(|it| it.iter().copied().fold(f64::INFINITY, f64::min)).collect();
    let medians: Vec<f64> = ratios.into_iter().filter_map(median).collect();
    let title =
        format!("Valkey's CPU time over each server's, in the tests of `redis-benchmark -P {pipeline}`");
    let mut grid = Grid::new(&title, &format!("of {} tests", TESTS.len()), names(targets));
    for (name, ratios) in [("least", &least), ("median", &medians)] {
        grid.push(name, ratios.iter().map(|ratio| format!("{ratio:.2}x")));
    }
    results.grids.push(grid);
    Ok([least[OURS], medians[OURS]])
}

/// Runs `redis-benchmark` for one test; operations per second. It stops at an error reply.
pub(super) fn load(settings: &Settings, port: u16, arguments: &[String]) -> Result<f64> {
    let output = Command::new("taskset")
        .args(["-c", LOAD_PROCESSOR])
        .arg(settings.root.join(PROGRAM))
        .args(["--csv", "-p", &port.to_string()])
        .args(arguments)
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let complaint = || format!("redis-benchmark: {text}{}", String::from_utf8_lossy(&output.stderr));
    if !output.status.success() {
        return Err(complaint().into());
    }
    Ok(rate_of(&text).ok_or_else(complaint)?)
}

/// Operations per second from the program's table of one test: a header line, then the quoted name and rate.
fn rate_of(table: &str) -> Option<f64> {
    let mut lines = table.lines().skip_while(|line| !line.starts_with("\"test\",\"rps\"")).skip(1);
    let rate = lines.next()?.split("\",\"").nth(1)?.parse().ok()?;
    lines.next().is_none().then_some(rate)
}

#[cfg(test)]
mod tests {
    use super::rate_of;

    #[test]
    fn the_rate_of_one_test_is_read() {
        let titles = "\"test\",\"rps\",\"avg_latency_ms\"\n";
        let one = "\"LRANGE mylist 0 99\",\"104166.66\",\"0.251\"\n";
        assert_eq!(rate_of(&[titles, one].concat()), Some(104_166.66));
        assert_eq!(rate_of(&["WARNING: no CONFIG\n", titles, one].concat()), Some(104_166.66));
        assert_eq!(rate_of(&[titles, one, one].concat()), None, "whose rate it is would be unknown");
        assert_eq!(rate_of(titles), None);
    }
}
