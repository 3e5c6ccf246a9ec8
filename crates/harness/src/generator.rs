//! Runs the load generator on its processor and parses its results.

use crate::Result;
use crate::servers::{LOAD_PROCESSOR, Running, cpu_of};
use serde::Deserialize;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Requests in flight per connection while a server is filled.
const FILL_PIPELINE: u64 = 64;
/// Their values take at most this much, so that buffers stay small beside the data.
pub const FILL_BYTES: u64 = 64 * 1024;

/// Enough for every buffer of a server to be used once.
const TOUCHES: &str = "100000";

/// The results of a run of the load generator, times in microseconds.
#[derive(Clone, Debug, Deserialize)]
pub struct Found {
    /// Operations per second.
    pub rate: f64,
    /// Operations, those of the warm-up included.
    pub operations_with_warmup: u64,
    /// Scheduled but never sent.
    pub operations_unsent: u64,
    /// Error replies.
    pub errors: u64,
    /// Text of the first.
    pub first_error: String,
    /// Keys not found.
    pub misses: u64,
    /// Share of its processor that the load generator used.
    pub load_cpu_share: f64,
    /// Latencies.
    pub latency_us: Latency,
}

/// Percentiles in microseconds.
#[derive(Clone, Debug, Deserialize)]
pub struct Latency {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
    /// The 99.9th percentile.
    #[serde(rename = "p99.9")]
    pub p999: f64,
    /// The longest.
    pub max: f64,
}

/// One measurement: what the load saw and what it cost the server.
#[derive(Clone, Debug)]
pub struct Sample {
    /// What the generator has reported.
    pub found: Found,
    /// Processor time of the server per operation, in microseconds.
    pub cpu_us: f64,
}

/// Where load runs and what it talks to.
pub struct Generator<'a> {
    /// The `hypercache` program that generates it.
    pub binary: &'a Path,
    /// The processors that it is pinned to.
    pub processors: &'a str,
    /// The server.
    pub address: SocketAddr,
    /// The name of the protocol.
    pub protocol: &'a str,
}

impl<'a> Generator<'a> {
    /// Load from its own processor.
    pub fn new(binary: &'a Path, server: &'a Running) -> Generator<'a> {
        Generator { binary, processors: LOAD_PROCESSOR, address: server.address, protocol: server.protocol }
    }

    /// Runs it once.
    /// Fails when the server misbehaves; a run with error replies is no measurement.
    pub fn run(&self, arguments: &[String]) -> Result<Found> {
        let output = Command::new("taskset")
            .args(["-c", self.processors])
            .arg(self.binary)
            .args(["bench", "--output", "json", "--host", "127.0.0.1"])
            .args(["--port", &self.address.port().to_string(), "--protocol", self.protocol])
            .args(arguments)
            .output()?;
        if output.stdout.is_empty() {
            let complaint = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            return Err(format!("hypercache bench {}: {complaint}", arguments.join(" ")).into());
        }
        let found: Found = serde_json::from_slice(&output.stdout)?;
        if found.errors > 0 {
            return Err(format!("{} error replies, the first: {}", found.errors, found.first_error).into());
        }
        Ok(found)
    }

    /// Writes every key once; returns what that took.
    pub fn fill(&self, keys: u64, value_bytes: u64, ttl_s: Option<u64>) -> Result<Found> {
        let mut arguments = words(&["--command", "set", "--distribution", "sequential", "--warmup", "0"]);
        let pipeline = (FILL_BYTES / value_bytes.max(1)).clamp(1, FILL_PIPELINE).to_string();
        arguments.extend(words(&["--pipeline", &pipeline, "--connections", "8"]));
        arguments.extend(["--keys".to_owned(), keys.to_string(), "--requests".to_owned(), keys.to_string()]);
        arguments.extend(["--value-size".to_owned(), value_bytes.to_string()]);
        arguments.extend(ttl_s.iter().flat_map(|ttl| ["--ttl".to_owned(), ttl.to_string()]));
        self.run(&arguments)
    }

    /// Reads missing keys, with the pipeline depth of [`Generator::fill`]. Once a server has touched its
    /// buffers, its memory growth shows only what it stores for keys.
    pub fn touch(&self) -> Result<Found> {
        let mut arguments =
            words(&["--command", "get", "--warmup", "0", "--pipeline", &FILL_PIPELINE.to_string()]);
        arguments.extend(words(&["--connections", "8", "--keys", "1000", "--requests", TOUCHES]));
        self.run(&arguments)
    }

    /// Runs it once and divides what it cost the process `pids` by its operations.
    pub fn sample(&self, pids: &[u32], arguments: &[String]) -> Result<Sample> {
        let total = || pids.iter().map(|pid| cpu_of(*pid)).sum::<Result<Duration>>();
        let before = total()?;
        let found = self.run(arguments)?;
        let cpu = total()?.saturating_sub(before);
        let cpu_us = cpu.as_secs_f64() * 1e6 / found.operations_with_warmup.max(1) as f64;
        Ok(Sample { found, cpu_us })
    }
}

/// Converts arguments to owned strings.
pub fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}
