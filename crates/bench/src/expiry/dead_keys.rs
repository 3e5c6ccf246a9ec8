//! Expired keys still in memory ("dead keys") under a stream of short-lived ones, and the CPU cost of expiry.
//!
//! Expiry times are absolute (`SET ... PXAT`), so each key's is known. Once a second, when every SET has been
//! answered, `DBSIZE` minus the unexpired keys is the number of dead ones.

use super::paced::Paced;
use super::wall_ms;
use harness::Result;
use harness::histogram::Histogram;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use harness::servers::{Running, SERVER_PROCESSOR, Target, cpu_of};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use stdx::Random;

const SETS_PER_SECOND: u32 = 10_000;
const CONNECTIONS: usize = 50;
const TIMEOUT: Duration = Duration::from_secs(10);
/// Times to live in milliseconds, each with the percentage of keys up to and including it.
const TTLS: [(u64, u64); 3] = [(50, 5_000), (80, 20_000), (100, 3_600_000)];
const VALUE: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";
/// Percent of the keys held.
const MEAN_MAX: f64 = 1.0;
const MOST_MAX: f64 = 2.0;

/// What one server did.
struct Found {
    /// Percentage of dead keys, second by second, since the first was due.
    shares: Vec<f64>,
    /// Keys held at the end.
    held: u64,
    cpu: Duration,
}

impl Found {
    fn mean(&self) -> f64 {
        self.shares.iter().sum::<f64>() / self.shares.len().max(1) as f64
    }

    fn most(&self) -> f64 {
        self.shares.iter().copied().fold(0.0, f64::max)
    }

    fn describe(&self, name: &str) -> String {
        let mean = self.mean();
        let most = self.most();
        let cpu = self.cpu.as_secs_f64();
        format!(
            "{name}: {mean:.2}% dead in the mean, {most:.2}% at most, {} keys held at the end, {cpu:.2} s of CPU",
            self.held
        )
    }
}

/// Runs the stream against one server after the other.
pub(super) fn run(ours: &Target, redis: Option<&Target>, seconds: u32, seed: u64) -> Result<Report> {
    let mut report = Report::default();
    let found = measure(ours, seconds, seed)?;
    report.note(found.describe(ours.name));
    report.at_most("dead keys held, mean of all seconds", found.mean(), MEAN_MAX, "%");
    report.at_most("dead keys held, worst second", found.most(), MOST_MAX, "%");
    match redis {
        None => report.skip("processor time beside Redis: there is none"),
        Some(redis) => {
            let theirs = measure(redis, seconds, seed)?;
            report.note(theirs.describe(redis.name));
            let (ours, theirs) = (found.cpu.as_secs_f64(), theirs.cpu.as_secs_f64());
            report.at_most("processor time of the server, limit: Redis's", ours, theirs, "s");
        }
    }
    Ok(report)
}

fn measure(target: &Target, seconds: u32, seed: u64) -> Result<Found> {
    let server = Running::start(target, SERVER_PROCESSOR, 1)?;
    let mut client = RespClient::connect(server.address, TIMEOUT)?;
    let mut stream = Stream::start(server.address, seed)?;
    let cpu_before = cpu_of(server.pid())?;
    let mut shares = Vec::new();
    let mut held = 0;
    for second in 1..=seconds {
        stream.run_until(Duration::from_secs(second.into()))?;
        held = keys_held(&mut client)?;
        let (alive, due) = stream.alive_and_due(wall_ms());
        if due > 0 {
            shares.push(held.saturating_sub(alive) as f64 / held.max(1) as f64 * 100.0);
        }
    }
    let cpu = cpu_of(server.pid())?.saturating_sub(cpu_before);
    if shares.is_empty() {
        return Err("no key was due".into());
    }
    Ok(Found { shares, held, cpu })
}

/// Keys that a server holds, dead or alive.
pub(super) fn keys_held(client: &mut RespClient) -> Result<u64> {
    match client.command(&["DBSIZE"])? {
        Reply::Integer(keys) => Ok(u64::try_from(keys)?),
        other => Err(format!("DBSIZE: {other:?}").into()),
    }
}

/// SETs at a fixed rate, each of another key.
struct Stream {
    paced: Paced,
    random: Random,
    /// Expiry times of all keys that were set, in milliseconds since the epoch.
    deadlines: Vec<u64>,
    origin: (Instant, u64),
}

impl Stream {
    fn start(address: SocketAddr, seed: u64) -> Result<Stream> {
        let paced = Paced::connect(address, CONNECTIONS, SETS_PER_SECOND)?;
        let origin = (Instant::now(), wall_ms());
        Ok(Stream { paced, random: Random::seeded(seed), deadlines: Vec::new(), origin })
    }

    fn run_until(&mut self, end: Duration) -> Result<()> {
        let Stream { paced, random, deadlines, origin: (mono, wall) } = self;
        paced.run_until(end, &mut Histogram::default(), &mut |number, due, out| {
            let lot = random.below(100);
            let ttl_ms = TTLS.iter().find(|(up_to, _)| lot < *up_to).map_or(0, |(_, ttl_ms)| *ttl_ms);
            let at = *wall + due.duration_since(*mono).as_millis() as u64 + ttl_ms;
            deadlines.push(at);
            encode(&["SET", &format!("stream:{number}"), VALUE, "PXAT", &at.to_string()], out);
        })
    }

    /// The numbers of unexpired and of expired keys at a given time.
    fn alive_and_due(&self, now_ms: u64) -> (u64, u64) {
        let alive = self.deadlines.iter().filter(|at| **at > now_ms).count();
        (alive as u64, (self.deadlines.len() - alive) as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_random_draw_has_a_ttl() {
        let of = |lot: u64| TTLS.iter().find(|(up_to, _)| lot < *up_to).map(|(_, ttl_ms)| *ttl_ms);
        let lots: Vec<u64> = (0..100).filter_map(of).collect();
        let count = |ttl_ms| lots.iter().filter(|lot| **lot == ttl_ms).count();
        assert_eq!([5_000, 20_000, 3_600_000].map(count), [50, 30, 20]);
    }

    #[test]
    fn shares_count_only_sampled_seconds() {
        let found = Found { shares: vec![0.5, 1.5, 1.0], held: 10, cpu: Duration::from_secs(1) };
        assert!((found.mean() - 1.0).abs() < 1e-9 && (found.most() - 1.5).abs() < 1e-9);
    }
}
