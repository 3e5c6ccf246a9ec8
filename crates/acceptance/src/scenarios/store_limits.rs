//! A cache store gets ten times its limit of writes through three nodes, beside a queue store.

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Node, Options};
use harness::context::Context;
use harness::filler;
use harness::http_client::HttpClient;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use std::time::Duration;

const NODES: usize = 3;
const MB: u64 = 1 << 20;
const VALUE_BYTES: u64 = 1_000;
const PIPELINE: u64 = 50;
const OVERFLOW: u64 = 10;
const TOLERANCE_PERCENT: f64 = 5.0;
/// A node counts as overhead what has been in use for a second.
const OVERHEAD_KNOWN_AFTER: Duration = Duration::from_secs(2);
const SAMPLE_PERIOD: Duration = Duration::from_millis(5);

/// One cache store and its load.
struct Case {
    name: &'static str,
    limit: u64,
    placement: &'static str,
    prefix: &'static str,
}

/// With keys spread and skewed, then with nodes that are full as well.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let mut admin = connect(&cluster.nodes[0], "default")?;
    call(&mut admin, "STORE CREATE queue POLICY noeviction")?;
    let limit = context.operations(64, 2) * MB;
    let spread = Case { name: "spread", limit, placement: "spread", prefix: "key" };
    for case in [
        Case { name: "small", limit: MB, ..spread },
        Case { name: "one-tag", limit: limit / 2, prefix: "{tag}", ..spread },
        Case { name: "together", limit: limit / 2, placement: "together", ..spread },
        Case { ..spread },
    ] {
        let least = overflow(&cluster, &case, &mut report)?;
        report.at_least(
            &format!("{}: lowest use once full", case.name),
            least,
            100.0 - TOLERANCE_PERCENT,
            "%",
        );
    }
    // The nodes are full of those caches, which have to give way under either policy.
    let used = fullest_node_bytes(&cluster)?;
    let keys = figure(&store_info(&mut admin, spread.name)?, "keys")?;
    for name in ["noeviction", "allkeys-lru"] {
        call(&mut admin, &format!("CONFIG SET maxmemory {used} maxmemory-policy {name}"))?;
        overflow(&cluster, &Case { name, ..spread }, &mut report)?;
    }
    let left = figure(&store_info(&mut admin, spread.name)?, "keys")?;
    report.require("an idle cache gives way on full nodes", left < keys, format!("{left} of {keys} keys"));
    let metrics =
        HttpClient::new(cluster.nodes[0].address.http, FORM_TIMEOUT).request("GET", "/metrics", b"")?;
    let (text, sample) = (String::from_utf8_lossy(&metrics.body), format!("store=\"spread\"}} {limit}"));
    let is_limit =
        |line: &&str| line.starts_with("hypercache_store_memory_max_bytes{") && line.ends_with(&sample);
    report.exactly("series with the limit of a store", text.lines().filter(is_limit).count() as u64, 1);
    Ok(report)
}

/// The most that any node would count against `maxmemory`. Its overhead is as large as the short form's data.
fn fullest_node_bytes(cluster: &Cluster) -> Result<u64> {
    call(&mut connect(&cluster.nodes[0], "default")?, "CONFIG SET maxmemory 100gb")?;
    std::thread::sleep(OVERHEAD_KNOWN_AFTER);
    let mut most = 0;
    for node in &cluster.nodes {
        let mut client = connect(node, "default")?;
        let mut memory = |name| client.figure("memory", name);
        let uncounted = memory("used_memory_startup")? + memory("mem_not_counted_for_evict")?;
        most = most.max(memory("used_memory")? - uncounted);
    }
    Ok(most)
}

/// Runs the load, and returns the lowest use since the first eviction, in percent of the limit.
fn overflow(cluster: &Cluster, case: &Case, report: &mut Report) -> Result<f64> {
    let Case { name, limit, placement, .. } = *case;
    let mut queue = connect(&cluster.nodes[0], "queue")?;
    call(&mut queue, &format!("STORE CREATE {name} MAXMEMORY {limit} PLACEMENT {placement}"))?;
    let (mut jobs, mut least, mut most) = (queue.count(&["DBSIZE"])?, u64::MAX, 0);
    std::thread::scope(|scope| -> Result<()> {
        let mut writers = Vec::new();
        for (index, node) in cluster.nodes.iter().enumerate() {
            let client = connect(node, name)?;
            writers.push(scope.spawn(move || write(client, index, case).map_err(|error| error.to_string())));
        }
        let mut is_done = false;
        while !is_done {
            is_done = writers.iter().all(|writer| writer.is_finished());
            call(&mut queue, &format!("RPUSH job:{name}:{jobs} payload"))?;
            jobs += 1;
            let info = store_info(&mut queue, name)?;
            let used = figure(&info, "used_memory")?;
            most = most.max(used);
            least = if figure(&info, "evicted_keys")? > 0 { least.min(used) } else { least };
            std::thread::sleep(SAMPLE_PERIOD);
        }
        writers.into_iter().try_for_each(|writer| Ok(writer.join().map_err(|_| "a writer panicked")??))
    })?;
    let percent = |bytes: u64| bytes as f64 * 100.0 / limit as f64;
    report.at_most(&format!("{name}: highest use"), percent(most), 100.0 + TOLERANCE_PERCENT, "%");
    report.exactly(&format!("{name}: jobs in the queue"), queue.count(&["DBSIZE"])?, jobs);
    Ok(percent(least.min(most)))
}

/// One node's part of the load; no write may be refused.
fn write(mut client: RespClient, index: usize, case: &Case) -> Result<()> {
    let mut seeds = stdx::Random::seeded(index as u64);
    for batch in 0..(OVERFLOW * case.limit).div_ceil(VALUE_BYTES * PIPELINE * NODES as u64) {
        let mut requests = Vec::new();
        for number in 0..PIPELINE {
            let key = format!("{}:{index}:{batch}:{number}", case.prefix);
            let value = filler::bytes(seeds.next_u64(), VALUE_BYTES as usize);
            encode(&[b"SET", key.as_bytes(), &value], &mut requests);
        }
        client.send(&requests)?;
        for _ in 0..PIPELINE {
            if let Reply::Error(text) = client.receive()? {
                return Err(format!("{}: SET was answered {text}", case.name).into());
            }
        }
    }
    Ok(())
}

fn connect(node: &Node, store: &str) -> Result<RespClient> {
    let mut client = RespClient::connect(node.address.resp, FORM_TIMEOUT)?;
    call(&mut client, &format!("SELECT {store}"))?;
    Ok(client)
}

fn call(client: &mut RespClient, command: &str) -> Result<Reply> {
    match client.command(&command.split(' ').collect::<Vec<_>>())? {
        Reply::Error(text) => Err(format!("{command} was answered {text}").into()),
        reply => Ok(reply),
    }
}

fn store_info(client: &mut RespClient, store: &str) -> Result<Vec<Reply>> {
    match call(client, &format!("STORE INFO {store}"))? {
        Reply::Array(items) => Ok(items),
        other => Err(format!("STORE INFO was answered {other:?}").into()),
    }
}

fn figure(info: &[Reply], name: &str) -> Result<u64> {
    let value = info.chunks(2).find_map(|pair| match pair {
        [Reply::Bulk(field), Reply::Integer(value)] if field == name.as_bytes() => Some(value.unsigned_abs()),
        _ => None,
    });
    Ok(value.ok_or_else(|| format!("STORE INFO lacks {name}"))?)
}
