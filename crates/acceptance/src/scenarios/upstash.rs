//! Upstash's stock SDKs for JavaScript and Python, each in a store of its own, through three nodes.

use super::dashboard::judge;
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::RespClient;
use std::process::{Command, Stdio};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);
const SCRIPT_SECONDS_MAX: &str = "300";

/// Runs the scripts. The short form takes the documented examples of every fourth command.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let tools = context.root.join(".tools");
    if let Ok(reason) = std::fs::read_to_string(tools.join("missing/Upstash")) {
        return Ok(Report::skipped(reason));
    }
    let cluster = Cluster::formed(&context.binary, &Options::nodes(3).flag("--partitions", "16"))?;
    let nodes = cluster.addresses();
    let mut admin = RespClient::connect(nodes[0].resp, TIMEOUT)?;
    for line in [
        "STORE CREATE python",
        "ACL SETUSER ann on >pw ~* &* +@all -select -multi db=python",
        "ACL SETUSER default >secret",
    ] {
        admin.command(&line.split(' ').collect::<Vec<_>>())?;
    }
    let mut report = Report::default();
    for (program, script, token, base) in [
        ("node".into(), "upstash_node.mjs", "secret", "/redis"),
        (tools.join("upstash-python/bin/python"), "upstash_py.py", "ann:pw", "/redis/stores/python"),
    ] {
        let output = Command::new("timeout")
            .arg(SCRIPT_SECONDS_MAX)
            .args([program, context.root.join("tests/clients").join(script)])
            .arg(token)
            .args(nodes.iter().map(|node| format!("http://{}{base}", node.http)))
            .env("CLIENT_MODULES", tools.join("upstash-node"))
            .env("PYTHONPATH", context.root.join("tests/frameworks"))
            .envs([("PYTHONDONTWRITEBYTECODE", "1"), ("UPSTASH_DISABLE_TELEMETRY", "1")])
            .env("EXAMPLES_STEP", if context.short { "4" } else { "1" })
            .stdin(Stdio::null())
            .output()?;
        judge(script, &output, &mut report);
    }
    Ok(report)
}
