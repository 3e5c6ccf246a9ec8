//! Clients that discover nodes: cluster clients with shard ports, and Sentinel clients that lose their node.

use super::{NODES, Script, judge};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use std::io::{BufRead, BufReader};

/// Name, script, and what runs it.
type Row = (&'static str, &'static str, &'static str);

const CLUSTER_CLIENTS: &[Row] = &[
    ("valkey-glide", "valkey_glide.py", "python"),
    ("redis-py", "shards_redis_py.py", "python"),
    ("node-redis", "shards_node.mjs", "node"),
];

/// Each prints one line once it uses the first node, and goes on when its standard input is closed.
const SENTINEL_CLIENTS: &[Row] = &[
    ("redis-py", "sentinel_redis_py.py", "python"),
    ("node-redis", "sentinel_node.mjs", "node"),
    ("redis-rb", "sentinel_ruby.rb", "ruby"),
];

pub(super) fn run(context: &Context, report: &mut Report) -> Result<()> {
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(NODES).flag("--shard-port", "0"))?;
    let nodes = cluster.addresses();
    let start = |report: &mut Report, &(name, file, interpreter): &Row| {
        let path = context.root.join("tests/clients").join(file);
        let script = Script::new(context, report, name, path, interpreter)?;
        script.map(|script| script.start(context, &nodes[0], &nodes[1])).transpose()
    };
    for row @ (_, file, _) in CLUSTER_CLIENTS {
        let Some(child) = start(report, row)? else { continue };
        judge(report, file, &nodes[0], &child.wait_with_output()?);
    }
    let mut waiting = Vec::new();
    for row @ (_, file, _) in SENTINEL_CLIENTS {
        let Some(mut child) = start(report, row)? else { continue };
        let mut first_line = Vec::new();
        BufReader::new(child.stdout.as_mut().ok_or("no pipe")?).read_until(b'\n', &mut first_line)?;
        waiting.push((file, child, first_line));
    }
    cluster.nodes[0].kill()?;
    for (file, child, first_line) in waiting {
        let mut output = child.wait_with_output()?;
        output.stdout = [first_line, output.stdout].concat();
        judge(report, file, &nodes[0], &output);
    }
    Ok(())
}
