//! The default tests of `redis-benchmark`, run by that program: the servers take turns, unpipelined and with
//! 16 commands per write.
//!
//! The program has one thread and is busier than either server, so throughput only shows its own limit. The
//! limits apply to server CPU per operation. The unpipelined tests include a server that does nothing, to
//! show the system's share of the cost.

use super::results::{Direction, Grid, Results, median};
use super::workloads::REDIS_BENCHMARK;
use super::{Settings, main_target, progress};
use harness::Result;
use harness::generator::words;
use harness::servers::{FLOOR, LOAD_PROCESSOR, Running, SERVER_PROCESSOR, Target, VALKEY, cpu_of};
use std::process::Command;

const PROGRAM: &str = "/usr/bin/redis-benchmark";
/// Least ratio of any test, and of the median over all.
const LEAST_LIMIT: f64 = 1.1;
const MEDIAN_LIMIT: f64 = 1.4;
/// Elements in the list before any LRANGE: more than the longest wants.
const ELEMENTS: &str = "1000";

/// Commands in each write, and requests of a test.
const DEPTHS: [(u64, u64); 2] = [(1, 100_000), (16, 1_000_000)];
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

/// One test on one server.
struct Sample {
    target: &'static str,
    pipeline: u64,
    test: &'static str,
    /// Operations per second.
    rate: f64,
    /// Processor time of the server per operation, in microseconds.
    cpu_us: f64,
}

/// All rounds of all tests.
pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    if !settings.wants(REDIS_BENCHMARK) {
        return Ok(());
    }
    let compared = |target: &&Target| target.is_hypercache() || target.name == VALKEY;
    let mut servers = Vec::new();
    let floor = Target::floor(false)?;
    for target in targets.iter().filter(compared).chain([&floor]) {
        let server = Running::start(target, SERVER_PROCESSOR, 1)?;
        load(&server, &words(&["-t", "lpush", "-n", ELEMENTS]))?;
        server.pause()?;
        servers.push((target, server));
    }
    let mut samples = Vec::new();
    for round in 0..settings.rounds {
        for (pipeline, requests) in DEPTHS {
            let requests = if settings.short { requests / 100 } else { requests };
            for test in &TESTS {
                // One after the other, so that noise on this machine affects all servers equally.
                let takes_part = |target: &Target| target.name != FLOOR || pipeline == 1;
                for (target, server) in servers.iter_mut().filter(|(target, _)| takes_part(target)) {
                    server.resume(target.name)?;
                    samples.push(measure(target, server, test, (pipeline, requests))?);
                    server.pause()?;
                }
                servers.rotate_left(1);
            }
        }
        progress(&format!("round {} {REDIS_BENCHMARK}", round + 1));
    }
    for (pipeline, _) in DEPTHS {
        report(targets, &samples, pipeline, results);
    }
    Ok(())
}

fn measure(
    target: &Target,
    server: &Running,
    (test, arguments): &(&'static str, &'static [&'static str]),
    (pipeline, requests): (u64, u64),
) -> Result<Sample> {
    let requests = if test.starts_with("LRANGE") { requests / LONG_DIVISOR } else { requests };
    let mut all = words(&["-P", &pipeline.to_string(), "-n", &requests.to_string()]);
    all.extend(words(arguments));
    let before = cpu_of(server.pid())?;
    let rate = load(server, &all).map_err(|error| format!("{test} on {}: {error}", target.name))?;
    let cpu = cpu_of(server.pid())?.saturating_sub(before);
    let cpu_us = cpu.as_secs_f64() * 1e6 / requests as f64;
    Ok(Sample { target: target.name, pipeline, test, rate, cpu_us })
}

/// Runs `redis-benchmark` for one test; operations per second.
fn load(server: &Running, arguments: &[String]) -> Result<f64> {
    let port = server.address.port().to_string();
    let output = Command::new("taskset")
        .args(["-c", LOAD_PROCESSOR, PROGRAM, "--csv", "-p", &port])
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

/// A table of the ratios at one depth, and the least and the median of ours against their limits.
fn report(targets: &[Target], samples: &[Sample], pipeline: u64, results: &mut Results) {
    let of = |test: &str, target: &str, value: fn(&Sample) -> f64| {
        let samples = samples
            .iter()
            .filter(|sample| sample.pipeline == pipeline && sample.test == test && sample.target == target);
        median(samples.map(value).collect())
    };
    let took_part =
        |name: &str| samples.iter().any(|sample| sample.pipeline == pipeline && sample.target == name);
    let ours = targets.iter().filter(|target| target.is_hypercache()).map(|target| target.name);
    let names: Vec<&str> = ours.chain([FLOOR]).filter(|name| took_part(name)).collect();
    let mut grid = Grid::new(
        &format!(
            "redis-benchmark -P {pipeline}: throughput (and processor time per operation) over {VALKEY}"
        ),
        "test",
        names.iter().copied().chain([VALKEY]),
    );
    let mut ratios: Vec<Vec<[f64; 2]>> = vec![Vec::new(); names.len()];
    for (test, _) in TESTS {
        let figures = |target| {
            Some([of(test, target, |sample| sample.rate)?, of(test, target, |sample| sample.cpu_us)?])
        };
        let Some([rate, cpu_us]) = figures(VALKEY) else { return };
        let mut row = Vec::new();
        for (name, ratios) in names.iter().zip(&mut ratios) {
            let Some([our_rate, our_cpu_us]) = figures(name) else { return };
            // A short run may take less time than one tick of the system's CPU accounting.
            let ratio = [our_rate / rate, cpu_us / our_cpu_us.max(f64::MIN_POSITIVE)];
            row.push(shown(ratio));
            ratios.push(ratio);
        }
        row.push(format!("{:.0} thousand op/s ({cpu_us:.2} us)", rate / 1e3));
        grid.push(test.to_owned(), row);
    }
    let summary = |title: &str, sum: fn(Vec<f64>) -> Option<f64>| {
        let column = |ratios: &Vec<[f64; 2]>| {
            [0, 1].map(|figure| sum(ratios.iter().map(|ratio| ratio[figure]).collect()).unwrap_or_default())
        };
        (title.to_owned(), ratios.iter().map(column).collect::<Vec<_>>())
    };
    let least = summary("least", |ratios| ratios.into_iter().min_by(f64::total_cmp));
    for ((title, columns), limit) in [(least, LEAST_LIMIT), (summary("median", median), MEDIAN_LIMIT)] {
        let main = names.iter().position(|name| Some(*name) == main_target(targets).map(|main| main.name));
        if let Some([_, cpu]) = main.and_then(|main| columns.get(main)) {
            let what =
                format!("redis-benchmark -P {pipeline}: {title} ratio of processor time per operation");
            results.judge(&what, *cpu, "x", Direction::AtLeast, limit, None);
        }
        grid.push(title, columns.into_iter().map(shown).chain([String::new()]).collect());
    }
    results.grids.push(grid);
}

fn shown([rate, cpu]: [f64; 2]) -> String {
    format!("{rate:.2}x ({cpu:.2}x)")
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
