//! What tags cost: bytes for each key and tag, and the time of a large invalidation against a small one.

use super::{connect, pipeline, single, wait_until};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use harness::servers::cpu_of;
use std::time::Instant;

const BYTES_MAX: f64 = 16.0;
const RATIO_MAX: f64 = 5.0;
/// What the invalidation of a tag without keys may cost, in DELs.
const ABSENT_DELS_MAX: f64 = 20.0;
const FEW_KEYS: u64 = 10;

/// In the short form, fixed costs weigh too much for most limits.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let (keys, mut report) = (context.operations(1_000_000, 30_000), Report::default());
    let plain = bytes_per_key(context, keys, |_| String::new())?;
    let one = bytes_per_key(context, keys, |_| " TAGS 1 all".to_owned())?;
    if context.short {
        report.note(format!("one shared tag: {:.1} bytes for each key", one - plain));
    } else {
        report.at_most("one shared tag, for each key", one - plain, BYTES_MAX, "bytes");
    }
    let four = bytes_per_key(context, keys, |_| " TAGS 4 a b c d".to_owned())?;
    report.at_most("four shared tags, for each key and tag", (four - plain) / 4.0, BYTES_MAX, "bytes");
    for size in [10_000, 1_000, 1] {
        let bytes = bytes_per_key(context, keys, |number| format!(" TAGS 1 tag:{}", number / size))? - plain;
        report.note(format!("tags of {size} keys each: {bytes:.1} bytes for each key"));
    }
    for (title, options) in [("one node", single()), ("three nodes", Options::nodes(3))] {
        let (cluster, rounds) = (Cluster::formed(&context.binary, &options)?, context.rounds(9, 1));
        let (few, many) = (median_ms(&cluster, FEW_KEYS, rounds)?, median_ms(&cluster, keys, rounds)?);
        report.note(format!("{title}: {few:.2} ms for {FEW_KEYS} keys, {many:.2} ms for {keys}"));
        if !context.short {
            report.at_most(&format!("{title}: many keys against few"), many / few, RATIO_MAX, "times");
        }
    }
    report.at_most(
        "a tag without keys, on three nodes",
        cost_of_absent_tag(context)?,
        ABSENT_DELS_MAX,
        "DELs",
    );
    Ok(report)
}

/// The CPU time of all nodes for such an invalidation, over that for a DEL. The client waits for each reply.
fn cost_of_absent_tag(context: &Context) -> Result<f64> {
    let cluster = Cluster::formed(&context.binary, &Options::nodes(3))?;
    let client = &mut connect(&cluster, 0)?;
    pipeline(
        client,
        (0..10_000).map(|number| format!("SET key:{number} value TAGS 1 tag:{}", number / 10)),
        drop,
    )?;
    let cpu = || cluster.nodes.iter().map(|node| Ok(cpu_of(node.pid()?)?.as_secs_f64())).sum::<Result<f64>>();
    let mut cpu_for = |command: &str| -> Result<f64> {
        let before = cpu()?;
        for number in 0..context.operations(20_000, 5_000) {
            pipeline(client, [format!("{command} absent:{number}")], drop)?;
        }
        Ok(cpu()? - before)
    };
    Ok(cpu_for("TAG.INVALIDATE")? / cpu_for("DEL")?)
}

/// Values have many lengths, so that rounding to the allocator's size classes averages out.
fn bytes_per_key(context: &Context, keys: u64, options: impl Fn(u64) -> String) -> Result<f64> {
    let cluster = Cluster::formed(&context.binary, &single())?;
    let client = &mut connect(&cluster, 0)?;
    let before = client.figure("memory", "used_memory")?;
    let set = |it: u64| format!("SET key:{it} {}{}", "v".repeat(20 + it as usize % 128), options(it));
    pipeline(client, (0..keys).map(set), drop)?;
    Ok((client.figure("memory", "used_memory")? - before) as f64 / keys as f64)
}

/// How long TAG.INVALIDATE of this many keys takes to answer.
fn median_ms(cluster: &Cluster, keys: u64, rounds: u64) -> Result<f64> {
    let (client, mut times) = (&mut connect(cluster, 0)?, Vec::new());
    for _ in 0..rounds.max(1) {
        pipeline(client, (0..keys).map(|number| format!("SET key:{number} value TAGS 1 t")), drop)?;
        let began = Instant::now();
        pipeline(client, ["TAG.INVALIDATE t".to_owned()], drop)?;
        times.push(began.elapsed());
        wait_until("the keys are removed", || {
            let keyspace = client.command(&["INFO", "keyspace"])?;
            Ok(matches!(keyspace, harness::resp_client::Reply::Bulk(text) if !text.contains(&b'=')))
        })?;
    }
    times.sort_unstable();
    Ok(times[times.len() / 2].as_secs_f64() * 1e3)
}
