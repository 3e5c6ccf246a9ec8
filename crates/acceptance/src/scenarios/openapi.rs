//! Schemathesis generates requests from `/openapi.json`, and checks a real node's answers against it.

use crate::programs;
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
/// The short form is part of every test run, so it always sends the same.
const SHORT_SEED: u64 = 1;

/// Generated requests must not stop the node, make it connect anywhere, or wait for ever. With a password on
/// the default user, a route that forgets to authenticate is found.
const SETUP: [&str; 2] = [
    "ACL SETUSER tester on >tester ~* +@all -@admin -@dangerous -@blocking -@pubsub +info +hotkeys \
     +bigkeys +store +stores +tag.invalidate +delprefix +cache.get",
    "CONFIG SET requirepass unused",
];

/// Runs all checks, with `--rounds` random requests for each operation.
pub(crate) fn run(context: &Context) -> Result<Report> {
    if let Some(report) = programs::missing(context, &["Schemathesis"]) {
        return Ok(report);
    }
    let cluster = Cluster::formed(&context.binary, &Options::nodes(1))?;
    let node = &cluster.addresses()[0];
    let mut client = RespClient::connect(node.resp, TIMEOUT)?;
    for command in SETUP {
        if let Reply::Error(error) = client.command(&command.split(' ').collect::<Vec<_>>())? {
            return Err(format!("{command}: {error}").into());
        }
    }
    let (seed, phases) = match context.short {
        true => (context.asked_seed.unwrap_or(SHORT_SEED), "examples,fuzzing"),
        false => (context.seed, "examples,coverage,fuzzing,stateful"),
    };
    let scratch = tempfile::tempdir()?;
    let mut command = programs::installed(context, "schemathesis/bin/schemathesis");
    command.current_dir(scratch.path()).env("NO_PROXY", "*");
    command.arg("--config-file").arg(context.root.join("tests/openapi/schemathesis.toml"));
    command.args(["run", &format!("http://{}/openapi.json", node.http)]);
    command.args(["--header", "Authorization: Bearer tester:tester"]);
    command.args(["--checks=all", "--no-color", "--phases", phases, &format!("--seed={seed}")]);
    command.arg(format!("--max-examples={}", context.rounds(100, 5)));
    let outcome = programs::output(&mut command, "");
    let mut report = Report::default();
    for line in outcome.iter().flat_map(|printed| printed.lines()).filter(|line| line.contains(" generated,"))
    {
        report.note(format!("seed {seed}, requests: {}", line.trim()));
    }
    programs::passes(&mut report, "Schemathesis finds nothing", outcome);
    Ok(report)
}
