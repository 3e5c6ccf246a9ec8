//! Memory in transit has a budget: no client or replica may cause evictions or make the process grow.

mod cache;
mod clients;
pub(crate) mod large_values;
pub(crate) mod mixed;
pub(crate) mod resident;

use cache::{Cache, MEGABYTE};
use harness::Result;
use harness::context::Context;
use harness::placement::keys_by_primary;
use harness::report::Report;
use harness::resp_client::Reply;
use std::thread::sleep;
use std::time::Duration;

const LARGE_BYTES: usize = 20 * MEGABYTE;
/// Long enough for a node to run all of a pipeline, if it does not hold it back.
const UNREAD: Duration = Duration::from_secs(1);
/// What Valkey 9.1 evicts in the same cases, in percent.
const EVICTED_FOR_LARGE_MAX: f64 = 24.0;
const EVICTED_FOR_LOWER_LIMIT_MAX: f64 = 22.0 + 2.0;

pub(crate) fn run(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    for nodes in [1, 3] {
        pipelines(context, &mut report, nodes)?;
    }
    uploads(context, &mut report)?;
    bystanders(context, &mut report)?;
    full(context, &mut report)?;
    paused_replica(context, &mut report)?;
    huge_value(context, &mut report)?;
    Ok(report)
}

/// Through every node, so also through those that forward.
fn pipelines(context: &Context, report: &mut Report, nodes: usize) -> Result<()> {
    let cache = Cache::half_full(context, nodes, 100)?;
    let addresses = cache.cluster.addresses();
    clients::set(&addresses[0], "large", MEGABYTE)?;
    let peaks =
        cache.watch(|| addresses.iter().try_for_each(|node| clients::read_pipeline(node, "large", 300)))?;
    cache.judge(report, &format!("{nodes} nodes, 300 GETs of 1 MB"), peaks, MEGABYTE)?;
    for limit in ["normal 0 0 0", "normal 10mb 0 0"] {
        cache.configure("client-output-buffer-limit", limit)?;
        let peaks = cache.watch(|| {
            addresses.iter().try_for_each(|node| clients::leave_unread(node, "large", 300, UNREAD))
        })?;
        cache.judge(report, &format!("{nodes} nodes, unread, limit {limit}"), peaks, MEGABYTE)?;
    }
    Ok(())
}

fn uploads(context: &Context, report: &mut Report) -> Result<()> {
    let cache = Cache::half_full(context, 1, 200)?;
    let node = &cache.cluster.nodes[0].address;
    let peaks = cache.watch(|| clients::at_once(30, || clients::put(node, "large", LARGE_BYTES)))?;
    cache.judge(report, "30 PUTs of 20 MB", peaks, LARGE_BYTES)?;
    let peaks = cache.watch(|| clients::at_once(30, || clients::download(node, "large", LARGE_BYTES)))?;
    cache.judge(report, "30 HTTP GETs of 20 MB", peaks, LARGE_BYTES)?;
    let peaks = cache.watch(|| clients::at_once(30, || clients::set(node, "large", LARGE_BYTES)))?;
    cache.judge(report, "30 SETs of 20 MB", peaks, LARGE_BYTES)
}

/// What one client holds does not keep others from being served, and well-behaved clients stay connected.
fn bystanders(context: &Context, report: &mut Report) -> Result<()> {
    let mut cache = Cache::half_full(context, 1, 100)?;
    let node = cache.cluster.nodes[0].address.clone();
    let mut check = |name: &str, outcome: Result<()>| {
        report.require(
            name,
            outcome.is_ok(),
            outcome.map_or_else(|error| error.to_string(), |()| "served".to_owned()),
        );
    };
    check(
        "half full: 35 MB of SETs and GETs, sent before any is read",
        clients::send_before_reading(&node, 350, 100 * 1024),
    );
    cache.fill(60)?;
    check(
        "full: 100,000 GETs, sent before any is read",
        clients::set(&node, "small", 1_000).and_then(|()| clients::read_pipeline(&node, "small", 100_000)),
    );
    check(
        "full: a SET of 4 MB beside a blocked client with 4 MB behind",
        clients::set_beside_blocked(&node, 4 * MEGABYTE),
    );
    check("full: a message of 5 MB", clients::publish_large(&node, 5 * MEGABYTE));
    Ok(())
}

fn full(context: &Context, report: &mut Report) -> Result<()> {
    let mut cache = Cache::start(context, 1, 200)?;
    let node = cache.cluster.nodes[0].address.clone();
    let keys = cache.fill(110)?;
    let peaks = cache.watch(|| clients::set(&node, "large", LARGE_BYTES))?;
    // Evicted keys leave holes in their pages, so what is resident says little here.
    cache.judge_used(report, "full, one SET of 20 MB", peaks, LARGE_BYTES);
    report.at_most(
        "full, one SET of 20 MB: keys evicted",
        cache.percent_gone(keys)?,
        EVICTED_FOR_LARGE_MAX,
        "%",
    );
    clients::set(&node, "large", 1)?;
    let keys = cache.fill(110)?;
    cache.configure("maxmemory", "160mb")?;
    sleep(UNREAD);
    report.at_most(
        "maxmemory lowered by a fifth: keys evicted",
        cache.percent_gone(keys)?,
        EVICTED_FOR_LOWER_LIMIT_MAX,
        "%",
    );
    Ok(())
}

fn paused_replica(context: &Context, report: &mut Report) -> Result<()> {
    let cache = Cache::half_full(context, 3, 200)?;
    let peaks = cache.watch(|| clients::write_during_pause(&cache, 2))?;
    cache.judge(report, "a replica pauses under writes", peaks, 0)
}

/// Without a limit, through a node that is not the primary.
fn huge_value(context: &Context, report: &mut Report) -> Result<()> {
    let bytes = if context.short { 100 * MEGABYTE } else { 400 * MEGABYTE };
    let cache = Cache::start(context, 3, 0)?;
    let node = &cache.cluster.nodes[0].address;
    let key = keys_by_primary(node, &node.name, 1)?.elsewhere.remove(0);
    let name = format!("SET and GET of {} MB through another node", bytes / MEGABYTE);
    let read =
        clients::set(node, &key, bytes).and_then(|()| Ok(cache::connect(node)?.command(&["GET", &key])?));
    match read {
        Ok(Reply::Bulk(value)) => {
            report.require(&name, value == vec![b'v'; bytes], format!("{} bytes", value.len()));
        }
        other => report.require(&name, false, format!("{other:?}")),
    }
    Ok(())
}
