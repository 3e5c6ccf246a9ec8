//! A cluster at `maxmemory` loses a node: both survivors must then hold all partitions, which do not fit.

use harness::cluster::{Cluster, FORM_TIMEOUT, Node, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use harness::{Result, filler};
use std::ops::Range;
use std::thread::sleep;
use std::time::Duration;

const NODES: usize = 3;
const LIMIT_BYTES: u64 = 100 << 20;
/// One node gets only this share of the limit, as if its clients used the rest.
const LESS_PERCENT: u64 = 96;
const VALUE_BYTES: usize = 1_000;
const PIPELINE: u64 = 100;
/// More keys than three nodes can hold.
const FILLING_KEYS: u64 = 170_000;
/// A third of what two nodes can hold.
const RECENT_KEYS: u64 = 30_000;
/// Enough for a failover and all full syncs.
const COPYING_TIME: Duration = Duration::from_secs(4);
/// The allowance for a node that receives full syncs, plus memory in transit.
const OVERFULL_PERCENT_MAX: f64 = 103.0;
/// What a survivor may add to its resident memory, of the limit.
const GROWTH_PERCENT_MAX: f64 = 5.0;

/// Once as a cache, and once where nothing may be evicted.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    evicting(context, &mut report)?;
    not_evicting(context, &mut report)?;
    Ok(report)
}

fn evicting(context: &Context, report: &mut Report) -> Result<()> {
    let (mut cluster, mut client) = filled(context, "allkeys-lru")?;
    let less = (LIMIT_BYTES * LESS_PERCENT / 100).to_string();
    match connect(&cluster.nodes[1])?.command(&[
        "CONFIG",
        "SET",
        "config-scope",
        "node",
        "maxmemory",
        &less,
    ])? {
        Reply::Simple(_) => {}
        other => return Err(format!("CONFIG SET was answered {other:?}").into()),
    }
    cluster.nodes[2].kill()?;
    cluster.wait_settled(NODES - 1, FORM_TIMEOUT)?;
    let end = FILLING_KEYS + context.operations(3_000_000, 300_000);
    report.exactly("allkeys-lru: writes refused", write(&mut client, FILLING_KEYS..end)?, 0);
    let recent: Vec<String> =
        ["EXISTS".to_owned()].into_iter().chain((end - RECENT_KEYS..end).map(key)).collect();
    report.exactly("allkeys-lru: latest keys that are there", client.count(&recent)?, RECENT_KEYS);
    Ok(())
}

fn not_evicting(context: &Context, report: &mut Report) -> Result<()> {
    let (mut cluster, mut client) = filled(context, "noeviction")?;
    let keys = client.count(&["DBSIZE"])?;
    let resident = cluster.nodes[0].resident_bytes()?;
    cluster.nodes[2].kill()?;
    sleep(COPYING_TIME);
    let used = client.figure("memory", "used_memory")? - client.figure("memory", "used_memory_startup")?;
    let percent = used as f64 * 100.0 / LIMIT_BYTES as f64;
    report.at_most("noeviction: a survivor's memory, of maxmemory", percent, OVERFULL_PERCENT_MAX, "%");
    let percent =
        cluster.nodes[0].resident_bytes()?.saturating_sub(resident) as f64 * 100.0 / LIMIT_BYTES as f64;
    report.at_most("noeviction: growth of its resident memory", percent, GROWTH_PERCENT_MAX, "%");
    cluster.nodes[2].start()?;
    cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    report.exactly("noeviction: keys once the node is back", client.count(&["DBSIZE"])?, keys);
    let peak =
        client.figure("memory", "used_memory_peak")? - client.figure("memory", "used_memory_startup")?;
    let percent = peak as f64 * 100.0 / LIMIT_BYTES as f64;
    report.at_most("noeviction: its peak, with the syncs to that node", percent, OVERFULL_PERCENT_MAX, "%");
    Ok(())
}

/// A cluster at its limit that waits for no node to come back, and a client of its first node.
fn filled(context: &Context, policy: &str) -> Result<(Cluster, RespClient)> {
    let options = Options::nodes(NODES).flag("--maxmemory", &LIMIT_BYTES.to_string());
    let options = options.flag("--maxmemory-copy-delay", "0");
    let cluster = Cluster::formed(&context.binary, &options.flag("--maxmemory-policy", policy))?;
    let mut client = connect(&cluster.nodes[0])?;
    write(&mut client, 0..FILLING_KEYS)?;
    Ok((cluster, client))
}

/// Writes the keys of these numbers, one in four as JSON; how many were refused with OOM.
fn write(client: &mut RespClient, numbers: Range<u64>) -> Result<u64> {
    let mut refused = 0;
    // Packed, it takes as much memory as the string.
    let document = |number| format!(r#"{{"v":"{}"}}"#, filler::text(number, VALUE_BYTES - 9));
    for first in numbers.clone().step_by(PIPELINE as usize) {
        let (batch, mut requests) = (first..numbers.end.min(first + PIPELINE), Vec::new());
        batch.clone().for_each(|number| match number % 4 {
            0 => encode(&["JSON.SET", &key(number), "$", &document(number)], &mut requests),
            _ => {
                encode(&[b"SET", key(number).as_bytes(), &filler::bytes(number, VALUE_BYTES)], &mut requests);
            }
        });
        client.send(&requests)?;
        for _ in batch {
            match client.receive()? {
                Reply::Simple(_) => {}
                Reply::Error(text) if text.starts_with("OOM") => refused += 1,
                other => return Err(format!("SET was answered {other:?}").into()),
            }
        }
    }
    Ok(refused)
}

fn connect(node: &Node) -> Result<RespClient> {
    Ok(RespClient::connect(node.address.resp, FORM_TIMEOUT)?)
}

fn key(number: u64) -> String {
    format!("key:{number:012}")
}
