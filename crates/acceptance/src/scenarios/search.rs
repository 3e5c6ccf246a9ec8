//! Search: against a plain scan, on real embeddings, and under the libraries that use it.

mod documents;
pub(crate) mod memory;
pub(crate) mod model;
pub(crate) mod vectors;

use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use std::process::Command;

/// RedisVL, LangChain, LangGraph, redis-om and LiteLLM through one node of three.
pub(crate) fn run_libraries(context: &Context) -> Result<Report> {
    let python = context.root.join(".tools/search-libraries/bin/python");
    let cluster = Cluster::formed(&context.binary, &Options::nodes(3))?;
    let url = format!("redis://{}", cluster.nodes[1].address.resp);
    let mut command = Command::new(&python);
    command.args(["-B", "-m", "unittest"]).current_dir(context.root.join("tests/search"));
    let output = command
        .env("REDIS_URL", &url)
        .env("REDIS_OM_URL", &url)
        .output()
        .map_err(|error| format!("{}: {error}", python.display()))?;
    let (text, mut report) = (String::from_utf8_lossy(&output.stderr), Report::default());
    let summary = text.lines().find(|line| line.starts_with("Ran ")).filter(|_| output.status.success());
    report.require("all flows pass", summary.is_some(), summary.unwrap_or(&text));
    Ok(report)
}
