//! Tags leave nothing behind: after many tagged keys have expired or were evicted, memory is where it began.
//!
//! Every key has a tag of its own, one of a thousand, and one that all share. The beginning is measured after
//! a few untagged keys have come and gone the same way, because a node allocates some buffers on first use.

use super::{connect, pipeline, single, wait_until};
use harness::Result;
use harness::cluster::Cluster;
use harness::context::Context;
use harness::report::Report;
use std::time::Duration;

const WARM_UP_KEYS: u64 = 5_000;
/// After which a node has freed what it kept for the keys of the warm-up.
const SETTLE: Duration = Duration::from_millis(1_500);
const PERCENT_MAX: f64 = 102.0;

/// Runs once with expiry and once with eviction.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let (writes, mut report) = (context.operations(10_000_000, 50_000), Report::default());
    for (title, evicts) in [("expired", false), ("were evicted", true)] {
        // The slow log would fill up on a busy machine.
        let options = single().flag("--slowlog-max-len", "0").flag("--io-threads", "1");
        let cluster = Cluster::formed(&context.binary, &options.flag("--maxmemory-policy", "allkeys-lru"))?;
        let client = &mut connect(&cluster, 0)?;
        let (cold, ttl) = (client.figure("memory", "used_memory")?, if evicts { "" } else { " PX 300" });
        let limit = if evicts { cold + if context.short { 8 << 20 } else { 64 << 20 } } else { 0 };
        let set = |it: u64| format!("SET key:{it} value{ttl} TAGS 3 all group:{} own:{it}", it % 1_000);
        churn(&cluster, limit, (0..WARM_UP_KEYS).map(|it| format!("SET key:{it} value{ttl}")))?;
        std::thread::sleep(SETTLE);
        let before = client.figure("memory", "used_memory")?;
        churn(&cluster, limit, (0..writes).map(set))?;
        let mut percent = 0.0;
        let returned = wait_until("memory returns", || {
            percent = client.figure("memory", "used_memory")? as f64 * 100.0 / before as f64;
            Ok(percent <= PERCENT_MAX && client.figure("memory", "used_memory_dataset")? == 0)
        });
        report.require_ok(title, returned);
        report.note(format!("used_memory: {cold} bytes at the start, {before} after the warm-up"));
        report.at_most(&format!("memory after {writes} tagged keys {title}"), percent, PERCENT_MAX, "%");
    }
    Ok(report)
}

/// Writes under this `maxmemory`, and waits until no key is left. With a limit, the last ones are evicted
/// too.
fn churn(cluster: &Cluster, limit: u64, writes: impl Iterator<Item = String>) -> Result<()> {
    let client = &mut connect(cluster, 0)?;
    let maxmemory = |bytes: u64| [format!("CONFIG SET maxmemory {bytes}")];
    pipeline(client, maxmemory(limit).into_iter().chain(writes), drop)?;
    pipeline(client, maxmemory(limit.min(1)), drop)?;
    wait_until("all keys are gone", || Ok(client.count(&["DBSIZE"])? == 0))?;
    pipeline(client, maxmemory(0), drop)
}
