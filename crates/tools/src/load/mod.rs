//! `hypercache bench`: a load generator that costs less per operation than any server it measures.
//!
//! Each thread owns its share of the connections and one event loop, on io_uring if available or on epoll. A
//! request is a copy of an encoded template with the key's digits patched in; input is only scanned for where
//! replies end. Nothing is allocated or locked per operation, and one write carries a whole pipeline.
//!
//! There are two modes. *Closed loop* (the default): a connection sends its next batch once the last one is
//! answered, so the server sets the pace and latency is only a rough guide. *Open loop* (`--rate`): requests
//! are scheduled at fixed times, whether or not the server keeps up, and latency counts from the scheduled
//! time, not the actual send. This corrects for coordinated omission: every request that was scheduled during
//! a server stall counts as late.
//!
//! Left out: TLS, RESP3, replies with attributes, and following redirects (any node serves any key).

pub mod command;
mod drive;
mod in_flight;
mod report;
mod request;
mod scan;
mod tally;
#[cfg(test)]
mod tests;
mod wire;

pub use report::{Format, Report};

use anyhow::{Context, Result, bail, ensure};
use config::IoBackend;
use drive::Driver;
use request::Templates;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Barrier;
use std::time::Duration;
use stdx::Clock;
use tally::{Limit, Plan, Tally};

/// Most connections of one run: what one loopback address has ports for.
pub const CONNECTIONS_MAX: usize = 28_000;
/// Most requests in flight on one connection.
pub const PIPELINE_MAX: usize = 10_000;
/// Most keys: a key number fits into 32 bits.
pub const KEYS_MAX: u64 = 4_000_000_000;
/// Most keys of one MGET.
pub const MGET_KEYS_MAX: usize = 1_000;
/// Requests in flight per connection while keys are written before the run.
const POPULATE_PIPELINE: usize = 32;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of the WAIT that checks for replicas before the run, in milliseconds.
const WAIT_MS: &str = "1000";
/// Longest answer to AUTH.
const GREETING_BYTES_MAX: usize = 512;

/// The wire protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Protocol {
    /// RESP2, as Redis speaks it.
    Resp,
    /// The HTTP API's `/api/cache/KEY`.
    Http,
    /// memcached's text protocol.
    Memcached,
}

/// Which command to send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Command {
    /// Read one key.
    Get,
    /// Write one key.
    Set,
    /// Read several keys at once.
    Mget(usize),
    /// Neither reads nor writes.
    Ping,
    /// Reads and writes in the proportion of [`Options::read_ratio`].
    Mixed,
}

/// Which keys are chosen.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Distribution {
    /// Every key with the same probability.
    Uniform,
    /// Key of rank r with a probability proportional to 1 / r^theta.
    Zipf(f64),
    /// One after another, each thread through its own share.
    Sequential,
}

/// The options of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Name or address of the server.
    pub host: String,
    /// TCP port of the server.
    pub port: u16,
    /// Sent as AUTH, or as a bearer token.
    pub password: Option<String>,
    /// The protocol to use.
    pub protocol: Protocol,
    /// What to send.
    pub command: Command,
    /// Threads that generate load.
    pub threads: usize,
    /// Connections, over all threads.
    pub connections: usize,
    /// Requests in flight on each connection.
    pub pipeline: usize,
    /// How keys are chosen.
    pub distribution: Distribution,
    /// Number of different keys.
    pub keys: u64,
    /// Bytes of a key.
    pub key_size: usize,
    /// Bytes of a value.
    pub value_size: usize,
    /// Share of reads in [`Command::Mixed`].
    pub read_ratio: f64,
    /// Time to live given to written keys, in seconds.
    pub ttl_s: Option<u64>,
    /// Whether every key is written once before the run.
    pub populate: bool,
    /// After every batch of requests, WAIT for this many replicas (RESP, closed loop).
    pub wait: Option<u64>,
    /// Operations per second over all threads: the open loop.
    pub rate: Option<f64>,
    /// Time before anything is counted.
    pub warmup: Duration,
    /// Time that is counted; ignored when `requests` is given.
    pub duration: Duration,
    /// Number of requests that are counted.
    pub requests: Option<u64>,
    /// The random seed.
    pub seed: u64,
    /// The I/O backend of the load threads.
    pub backend: IoBackend,
}

/// Runs the benchmark.
pub fn run(options: &Options) -> Result<Report, String> {
    measure(options).map_err(|error| format!("{error:#}"))
}

fn measure(options: &Options) -> Result<Report> {
    let clock = Clock::system();
    let templates = Templates::new(options)?;
    let streams = connect_all(options)?;
    if options.populate {
        let plan = Plan {
            command: Command::Set,
            distribution: Distribution::Sequential,
            pipeline: options.pipeline.max(POPULATE_PIPELINE),
            rate: None,
            warmup: Duration::ZERO,
            limit: Limit::Requests(options.keys),
            wait: None,
            options,
            templates: &templates,
        };
        let tally = run_phase(&plan, &streams, &clock)?;
        let errors = tally.errors;
        let keys = options.keys;
        ensure!(errors == 0, "{errors} of {keys} keys could not be written{}", tally.first_error());
    }
    let plan = Plan {
        command: options.command,
        distribution: options.distribution,
        pipeline: options.pipeline,
        rate: options.rate,
        warmup: options.warmup,
        limit: options.requests.map_or(Limit::Duration(options.duration), Limit::Requests),
        wait: options.wait,
        options,
        templates: &templates,
    };
    Ok(Report::new(options, run_phase(&plan, &streams, &clock)?))
}

/// Runs one phase of load on all threads and sums their counts.
fn run_phase(plan: &Plan<'_>, streams: &[TcpStream], clock: &Clock) -> Result<Tally> {
    let threads = plan.options.threads.min(streams.len()).max(1);
    let barrier = Barrier::new(threads);
    let mut drivers = Vec::with_capacity(threads);
    for thread in 0..threads {
        let own: Vec<&TcpStream> = streams.iter().skip(thread).step_by(threads).collect();
        let driver = Driver::new(plan, thread, threads, &own, clock.clone());
        drivers.push(driver.context("cannot set up connections")?);
    }
    let outcomes: Vec<Result<Tally>> = std::thread::scope(|scope| {
        let barrier = &barrier;
        let running: Vec<_> = drivers
            .into_iter()
            .map(|driver| {
                scope.spawn(move || {
                    barrier.wait();
                    driver.run()
                })
            })
            .collect();
        running.into_iter().map(|thread| thread.join().expect("a load thread does not panic")).collect()
    });
    let mut sum = Tally::new();
    for outcome in outcomes {
        sum.add(&outcome?);
    }
    Ok(sum)
}

/// Opens all connections, one after another: a burst would overflow the server's accept queue.
fn connect_all(options: &Options) -> Result<Vec<TcpStream>> {
    let name = format!("{}:{}", options.host, options.port);
    let refused = || format!("cannot connect to {name}");
    let addresses: Vec<SocketAddr> =
        (options.host.as_str(), options.port).to_socket_addrs().with_context(refused)?.collect();
    let mut streams = Vec::with_capacity(options.connections);
    for _ in 0..options.connections {
        let stream = connect(&addresses).with_context(refused)?;
        if let (Protocol::Resp, Some(password)) = (options.protocol, &options.password) {
            let as_user = |error| match password.split_once(':') {
                Some((user, password)) => ask(&stream, &["AUTH", user, password]),
                None => Err(error),
            };
            ask(&stream, &["AUTH", password])
                .or_else(as_user)
                .with_context(|| format!("{name} refuses the password"))?;
        }
        streams.push(stream);
    }
    if let (Protocol::Resp, Some(first)) = (options.protocol, streams.first()) {
        ask(first, &["PING"]).with_context(|| format!("{name} did not accept PING"))?;
        if let Some(replicas) = options.wait {
            let confirmed = ask(first, &["WAIT", &replicas.to_string(), WAIT_MS])
                .with_context(|| format!("{name} refuses WAIT"))?;
            if confirmed.parse::<u64>().is_ok_and(|confirmed| confirmed < replicas) {
                bail!("--wait {replicas}: only {confirmed} replicas of {name} acknowledged WAIT");
            }
        }
    }
    Ok(streams)
}

/// Connects to the first of a host's addresses that accepts.
/// The error is the error of the last address.
pub(crate) fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let mut last = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in addresses {
        match TcpStream::connect_timeout(address, CONNECT_TIMEOUT) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => last = error,
        }
    }
    Err(last)
}

/// Sends a command whose answer is one line, and returns that without its first character.
fn ask(mut stream: &TcpStream, words: &[&str]) -> io::Result<String> {
    stream.set_read_timeout(Some(CONNECT_TIMEOUT))?;
    let mut command = Vec::new();
    protocol::encode_command(&mut command, words);
    stream.write_all(&command)?;
    let mut line = Vec::new();
    let mut byte = [0; 1];
    while !line.ends_with(b"\n") && line.len() < GREETING_BYTES_MAX {
        stream.read_exact(&mut byte)?;
        line.extend_from_slice(&byte);
    }
    let line = String::from_utf8_lossy(&line).trim().to_owned();
    match line.strip_prefix(['+', ':']) {
        Some(answer) => Ok(answer.to_owned()),
        None => Err(io::Error::other(line)),
    }
}
