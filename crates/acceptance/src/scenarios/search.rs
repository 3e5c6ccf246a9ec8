//! Search: against a plain scan, on real embeddings, and under the libraries that use it.

pub(crate) mod availability;
mod documents;
pub(crate) mod memory;
pub(crate) mod model;
pub(crate) mod speed;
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

/// The tests of RedisVL and redis-om through one node of three. `tests/search/suites.py` lists the exceptions.
pub(crate) fn run_suites(context: &Context) -> Result<Report> {
    let (tools, mut report) = (context.root.join(".tools/search-suites"), Report::default());
    let python = tools.join("bin/python");
    for (source, tests, passed_min) in
        [("redisvl-0.30.0", "tests/integration", 800.0), ("redis_om-1.2.0", "tests_sync", 270.0)]
    {
        let cluster = Cluster::formed(&context.binary, &Options::nodes(3))?;
        let output = Command::new(&python)
            .args([
                "-B",
                "-m",
                "pytest",
                "-p",
                "suites",
                "-p",
                "no:cacheprovider",
                "-o",
                "log_cli=false",
                "-q",
                "--tb=line",
                "-rfEs",
                tests,
            ])
            .current_dir(tools.join(source))
            .env("PYTHONPATH", context.root.join("tests/search"))
            .envs(
                ["REDIS_URL", "REDIS_OM_URL"]
                    .map(|name| (name, format!("redis://{}", cluster.nodes[1].address.resp))),
            )
            .output()
            .map_err(|error| format!("{}: {error}", python.display()))?;
        let text = String::from_utf8_lossy(&output.stdout);
        let summary = text.lines().last().unwrap_or_default();
        text.lines().filter(|line| line.starts_with("SKIPPED")).for_each(|line| report.note(line));
        let failures = text.lines().filter(|line| line.starts_with("FAILED") || line.starts_with("ERROR"));
        report.require(
            source,
            output.status.success(),
            failures.chain([summary]).collect::<Vec<_>>().join("\n"),
        );
        let passed =
            summary.split_once(" passed").and_then(|(before, _)| before.rsplit(' ').next()?.parse().ok());
        report.at_least(&format!("{source}: tests that pass"), passed.unwrap_or(0.0), passed_min, "");
    }
    Ok(report)
}
