//! What a client notices when a million other keys expire within a second.
//!
//! A round fills the server and measures the latency of GETs of keys without a TTL: first while nothing
//! expires, then from the first expiry until the last expired key is removed. Both are measured in slices, so
//! that the expiry can be compared with a quiet period of equal length. The machine occasionally stalls
//! processes for milliseconds, so each result is the median of several rounds.

use super::dead_keys::keys_held;
use super::paced::Paced;
use super::wall_ms;
use harness::Result;
use harness::histogram::Histogram;
use harness::report::Report;
use harness::resp_client::{RespClient, encode};
use harness::servers::{Running, SERVER_PROCESSOR, Target};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::{Duration, Instant};
use stdx::Random;

const GETS_PER_SECOND: u32 = 20_000;
const CONNECTIONS: usize = 32;
/// Keys that are read, and never expire.
const LASTING_KEYS: u64 = 100_000;
const TIMEOUT: Duration = Duration::from_secs(10);
const SLICE: Duration = Duration::from_millis(100);
/// The time allowed for filling, doubled after every attempt that overruns it; and the quiet time after it.
const FILL: Duration = Duration::from_secs(4);
const FILL_ATTEMPTS: u32 = 5;
const QUIET: Duration = Duration::from_secs(3);
/// The quiet time ends this long before the first key expires.
const MARGIN: Duration = Duration::from_millis(200);
/// A server that holds expired keys for longer has failed.
const EXPIRY_MAX: Duration = Duration::from_secs(60);
const SETS_PER_BATCH: u64 = 1_000;
const QUANTILE: f64 = 0.999;
const RATIO_MAX: f64 = 2.0;

/// How the expiry times are distributed over their second.
const SHAPES: [(&str, u64); 2] = [("spread over a second", 1_000), ("all at one moment", 1)];

/// What one round saw, latencies in microseconds.
struct Round {
    quiet_us: f64,
    expiring_us: f64,
    /// From the first expiry until all expired keys were removed.
    took: Duration,
}

/// Runs all rounds, one server after the other.
pub(super) fn run(
    ours: &Target,
    redis: Option<&Target>,
    keys: u64,
    rounds: u64,
    seed: u64,
) -> Result<Report> {
    let mut report = Report::default();
    for (shape, span_ms) in SHAPES {
        let (quiet, expiring) = measure(ours, shape, keys, span_ms, rounds, seed, &mut report)?;
        report.at_most(&format!("p99.9 over the quiet one, {shape}"), expiring / quiet, RATIO_MAX, "x");
        match redis {
            Some(redis) => {
                measure(redis, shape, keys, span_ms, rounds, seed, &mut report)?;
            }
            None => report.skip("Redis beside it: there is none"),
        }
    }
    Ok(report)
}

/// Medians of the quiet p99.9 and of that while keys expire, in microseconds.
fn measure(
    target: &Target,
    shape: &str,
    keys: u64,
    span_ms: u64,
    rounds: u64,
    seed: u64,
    report: &mut Report,
) -> Result<(f64, f64)> {
    let server = Running::start(target, SERVER_PROCESSOR, 1)?;
    fill(server.address, LASTING_KEYS, "lasting", &mut |_| None)?;
    let mut found = Vec::new();
    for at in 0..rounds {
        let round = round(server.address, keys, span_ms, seed ^ at)?;
        println!(
            "  {} {shape}: quiet p99.9 {:.0} us, expiring {:.0} us, gone after {:.2} s",
            target.name,
            round.quiet_us,
            round.expiring_us,
            round.took.as_secs_f64()
        );
        found.push(round);
    }
    let median = |of: &dyn Fn(&Round) -> f64| {
        let mut all: Vec<f64> = found.iter().map(of).collect();
        all.sort_by(f64::total_cmp);
        all.get(all.len() / 2).copied().unwrap_or(f64::NAN)
    };
    let (quiet, expiring) = (median(&|round| round.quiet_us), median(&|round| round.expiring_us));
    let took = median(&|round| round.took.as_secs_f64());
    report.note(format!(
        "{}, {shape}: p99.9 {quiet:.0} us in quiet, {expiring:.0} us while keys expire, all gone {took:.2} s after the first deadline",
        target.name
    ));
    Ok((quiet, expiring))
}

fn round(address: SocketAddr, keys: u64, span_ms: u64, seed: u64) -> Result<Round> {
    let mut client = RespClient::connect(address, TIMEOUT)?;
    let first_ms = fill_in_time(address, keys, span_ms)?;
    let held = keys_held(&mut client)?;
    if held != keys + LASTING_KEYS {
        return Err(format!("{held} keys are held, and not {}", keys + LASTING_KEYS).into());
    }
    let mut gets = Gets::start(address, seed)?;
    let mut quiet = Vec::new();
    while wall_ms() + (MARGIN + SLICE).as_millis() as u64 <= first_ms {
        quiet.push(gets.slice()?);
        keys_held(&mut client)?;
    }
    sleep(Duration::from_millis(first_ms.saturating_sub(wall_ms())));
    gets.restart();
    let mut expiring = Histogram::default();
    let mut slices = 0;
    let began = Instant::now();
    loop {
        expiring.merge(&gets.slice()?);
        slices += 1;
        // Keys that are not due yet do not count as expired.
        if keys_held(&mut client)? <= LASTING_KEYS {
            break;
        }
        if began.elapsed() > EXPIRY_MAX {
            return Err(format!("dead keys were left after {EXPIRY_MAX:?}").into());
        }
    }
    let mut as_long = Histogram::default();
    quiet.iter().rev().take(slices).for_each(|slice| as_long.merge(slice));
    let micros = |histogram: &Histogram| histogram.quantile(QUANTILE).as_secs_f64() * 1e6;
    Ok(Round { quiet_us: micros(&as_long), expiring_us: micros(&expiring), took: began.elapsed() })
}

/// Sets the expiring keys. Returns the first expiry time (Unix milliseconds), which follows the quiet time.
fn fill_in_time(address: SocketAddr, keys: u64, span_ms: u64) -> Result<u64> {
    for attempt in 0..FILL_ATTEMPTS {
        let first_ms = wall_ms() + (FILL * (1 << attempt) + QUIET + MARGIN).as_millis() as u64;
        fill(address, keys, "dying", &mut |number| Some(first_ms + number * span_ms / keys.max(1)))?;
        if wall_ms() + (QUIET + MARGIN).as_millis() as u64 <= first_ms {
            return Ok(first_ms);
        }
    }
    Err(format!("{keys} keys were not set in time").into())
}

/// GETs of keys without a TTL, at a fixed rate.
struct Gets {
    paced: Paced,
    random: Random,
    until: Duration,
}

impl Gets {
    fn start(address: SocketAddr, seed: u64) -> Result<Gets> {
        let paced = Paced::connect(address, CONNECTIONS, GETS_PER_SECOND)?;
        Ok(Gets { paced, random: Random::seeded(seed), until: Duration::ZERO })
    }

    fn restart(&mut self) {
        self.until = Duration::ZERO;
        self.paced.restart();
    }

    fn slice(&mut self) -> Result<Histogram> {
        let mut latencies = Histogram::default();
        self.until += SLICE;
        let random = &mut self.random;
        self.paced.run_until(self.until, &mut latencies, &mut |_, _, out| {
            encode(&["GET", &format!("lasting:{}", random.below(LASTING_KEYS))], out);
        })?;
        Ok(latencies)
    }
}

/// Sets `keys` keys, with the expiry times that `deadline` gives in Unix milliseconds.
fn fill(
    address: SocketAddr,
    keys: u64,
    prefix: &str,
    deadline: &mut dyn FnMut(u64) -> Option<u64>,
) -> Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let mut out = Vec::new();
    for first in (0..keys).step_by(SETS_PER_BATCH as usize) {
        let numbers = first..keys.min(first + SETS_PER_BATCH);
        let expected = b"+OK\r\n".repeat(numbers.clone().count());
        for number in numbers {
            let key = format!("{prefix}:{number}");
            match deadline(number) {
                Some(at) => encode(&["SET", &key, "0123456789abcdef", "PXAT", &at.to_string()], &mut out),
                None => encode(&["SET", &key, "0123456789abcdef"], &mut out),
            }
        }
        stream.write_all(&out)?;
        out.clear();
        let mut replies = vec![0; expected.len()];
        stream.read_exact(&mut replies)?;
        if replies != expected {
            return Err(format!("SET: {}", String::from_utf8_lossy(&replies[..80.min(replies.len())])).into());
        }
    }
    Ok(())
}
