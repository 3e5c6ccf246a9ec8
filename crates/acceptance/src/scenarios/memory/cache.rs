//! Nodes with `maxmemory` and `allkeys-lru`, the keys that they are to keep, and the peaks of their memory.

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Node, NodeAddress, Options};
use harness::context::Context;
use harness::filler;
use harness::report::Report;
use harness::resp_client::{Outcome, Reply, RespClient, encode, outcome_of};
use std::ops::Range;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};
use std::time::Duration;

pub(super) const MEGABYTE: usize = 1 << 20;
/// With its key and header an entry takes [`ENTRY_BYTES`].
const VALUE_BYTES: usize = 4_000;
const ENTRY_BYTES: u64 = 4_048;
const PIPELINE: u64 = 100;
const SAMPLE_PERIOD: Duration = Duration::from_millis(5);
/// A release build has some 16 MB of files resident, and an unoptimised one over 40.
const RELEASE_CODE_BYTES: u64 = 18 << 20;
const USED_PERCENT_MAX: f64 = 103.0;
pub(super) const RESIDENT_PERCENT_MAX: f64 = 130.0;

pub(super) struct Cache {
    pub(super) cluster: Cluster,
    limit: u64,
    /// Keys that were written.
    pub(super) keys: u64,
}

/// The peak memory of any node, and another client's writes that were refused with OOM meanwhile.
#[derive(Clone, Copy, Default)]
pub(super) struct Peaks {
    used: u64,
    resident: u64,
    /// The same with no more code than a release build has.
    pub(super) released_resident: u64,
    refused: u64,
}

impl Cache {
    pub(super) fn start(context: &Context, nodes: usize, megabytes: u64) -> Result<Cache> {
        let limit = megabytes * MEGABYTE as u64;
        let options = context.with_compression(Options::nodes(nodes)).flag("--maxmemory", &limit.to_string());
        let cluster = Cluster::formed(&context.binary, &options.flag("--maxmemory-policy", "allkeys-lru"))?;
        Ok(Cache { cluster, limit, keys: 0 })
    }

    pub(super) fn half_full(context: &Context, nodes: usize, megabytes: u64) -> Result<Cache> {
        let mut cache = Cache::start(context, nodes, megabytes)?;
        cache.fill(50)?;
        Ok(cache)
    }

    /// Writes new keys that take this share of every node's limit; how many keys there are then.
    pub(super) fn fill(&mut self, percent: u64) -> Result<u64> {
        let nodes = self.cluster.nodes.len() as u64;
        let end = self.keys + self.limit * percent / 100 * nodes / nodes.min(2) / ENTRY_BYTES;
        let mut client = connect(&self.cluster.nodes[0].address)?;
        if write(&mut client, self.keys..end)? > 0 {
            return Err("writes were refused while the cache was filled".into());
        }
        self.keys = end;
        client.count(&["DBSIZE"])
    }

    pub(super) fn configure(&self, name: &str, value: &str) -> Result<()> {
        self.cluster.nodes.iter().try_for_each(|node| {
            match connect(&node.address)?.command(&["CONFIG", "SET", name, value])? {
                Reply::Simple(_) => Ok(()),
                other => Err(format!("CONFIG SET {name} was answered {other:?}").into()),
            }
        })
    }

    /// The share of `keys` keys that has been evicted.
    pub(super) fn percent_gone(&self, keys: u64) -> Result<f64> {
        let left = connect(&self.cluster.nodes[0].address)?.count(&["DBSIZE"])?;
        Ok(keys.saturating_sub(left) as f64 * 100.0 / keys as f64)
    }

    /// Samples all nodes while `act` runs.
    pub(super) fn watch(&self, act: impl FnOnce() -> Result<()>) -> Result<Peaks> {
        let stop = &AtomicBool::new(false);
        thread::scope(|scope| {
            let samplers: Vec<_> =
                self.cluster.nodes.iter().map(|node| scope.spawn(move || sample(node, stop))).collect();
            let acted = act();
            stop.store(true, Relaxed);
            acted?;
            samplers.into_iter().try_fold(Peaks::default(), |all, sampler| {
                let one = sampler.join().expect("samplers do not panic")?;
                Ok(Peaks {
                    used: all.used.max(one.used),
                    resident: all.resident.max(one.resident),
                    released_resident: all.released_resident.max(one.released_resident),
                    refused: all.refused + one.refused,
                })
            })
        })
    }

    /// No key is gone, and memory has kept its bounds.
    pub(super) fn judge(&self, report: &mut Report, name: &str, peaks: Peaks, largest: usize) -> Result<()> {
        let exists: Vec<String> = ["EXISTS".to_owned()].into_iter().chain((0..self.keys).map(key)).collect();
        let left = connect(&self.cluster.nodes[0].address)?.count(&exists)?;
        report.exactly(&format!("{name}: keys lost"), self.keys - left, 0);
        self.judge_used(report, name, peaks, largest);
        report.at_most(&format!("{name}: resident"), self.percent(peaks.resident), RESIDENT_PERCENT_MAX, "%");
        Ok(())
    }

    pub(super) fn percent(&self, bytes: u64) -> f64 {
        bytes as f64 * 100.0 / self.limit as f64
    }

    /// One request or reply of `largest` bytes may add to `used_memory`, if it exceeds the margin.
    pub(super) fn judge_used(&self, report: &mut Report, name: &str, peaks: Peaks, largest: usize) {
        let beyond = Some(self.percent(largest as u64))
            .filter(|share| *share > USED_PERCENT_MAX - 100.0)
            .unwrap_or(0.0);
        report.at_most(
            &format!("{name}: used_memory"),
            self.percent(peaks.used),
            USED_PERCENT_MAX + beyond,
            "%",
        );

        report.exactly(&format!("{name}: OOM for another client"), peaks.refused, 0);
    }
}

fn sample(node: &Node, stop: &AtomicBool) -> Result<Peaks> {
    let (mut client, mut peaks) = (connect(&node.address)?, Peaks::default());
    // As `maxmemory` counts.
    let startup = client.figure("memory", "used_memory_startup")?;
    thread::scope(|scope| {
        let bystander = scope.spawn(|| write_small(&node.address, stop));
        while !stop.load(Relaxed) {
            peaks.used = peaks.used.max(client.figure("memory", "used_memory")?.saturating_sub(startup));
            peaks.resident = peaks.resident.max(node.resident_bytes()?);
            peaks.released_resident = peaks.released_resident.max(released_resident(node.pid()?, "VmRSS:")?);
            sleep(SAMPLE_PERIOD);
        }
        peaks.refused = bystander.join().expect("it does not panic")?;
        Ok(peaks)
    })
}

/// A field of the process's status, with no more code than a release build has.
pub(super) fn released_resident(pid: u32, field: &str) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let bytes = |name: &str| -> Result<u64> {
        let figure = status.split_whitespace().skip_while(|word| *word != name).nth(1);
        Ok(figure.and_then(|it| it.parse::<u64>().ok()).ok_or("no resident size in /proc")? * 1024)
    };
    Ok(bytes(field)? - bytes("RssFile:")?.saturating_sub(RELEASE_CODE_BYTES))
}

/// Small writes, until `stop`; how many were refused with OOM.
fn write_small(node: &NodeAddress, stop: &AtomicBool) -> Result<u64> {
    let (mut client, mut refused) = (connect(node)?, 0);
    while !stop.load(Relaxed) {
        let reply = client.command(&["SET", &node.name, "v"])?;
        refused += u64::from(matches!(reply, Reply::Error(text) if text.starts_with("OOM")));
        sleep(SAMPLE_PERIOD);
    }
    Ok(refused)
}

/// Writes the keys of these numbers; how many writes were not acknowledged.
pub(super) fn write(client: &mut RespClient, numbers: Range<u64>) -> Result<u64> {
    let mut failed = 0;
    for first in numbers.clone().step_by(PIPELINE as usize) {
        let (batch, mut requests) = (first..numbers.end.min(first + PIPELINE), Vec::new());
        for number in batch.clone() {
            encode(&[b"SET", key(number).as_bytes(), &filler::bytes(number, VALUE_BYTES)], &mut requests);
        }
        client.send(&requests)?;
        for _ in batch {
            failed += u64::from(outcome_of(Ok(client.receive()?)) != Outcome::Acknowledged);
        }
    }
    Ok(failed)
}

pub(super) fn connect(node: &NodeAddress) -> Result<RespClient> {
    Ok(RespClient::connect(node.resp, FORM_TIMEOUT)?)
}

fn key(number: u64) -> String {
    format!("key:{number:012}")
}
