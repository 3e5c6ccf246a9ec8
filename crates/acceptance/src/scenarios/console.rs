//! The console in headless Chromium, as an administrator and as a user of one store.

use super::dashboard::judge;
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use std::fs;
use std::process::{Command, Stdio};

const SCRIPT_SECONDS_MAX: &str = "300";

/// Runs `tests/dashboard/console.mjs`. The full form keeps screenshots of every view, light and dark.
pub(crate) fn run(context: &Context) -> Result<Report> {
    if let Ok(reason) = fs::read_to_string(context.root.join(".tools/missing/Chromium")) {
        return Ok(Report::skipped(reason));
    }
    let partitions = if context.short { "16" } else { "256" };
    let cluster = Cluster::formed(&context.binary, &Options::nodes(3).flag("--partitions", partitions))?;
    fs::create_dir_all(context.artefacts())?;
    let output = Command::new("timeout")
        .args([SCRIPT_SECONDS_MAX, "node"])
        .arg(context.root.join("tests/dashboard/console.mjs"))
        .arg(format!("http://{}", cluster.addresses()[0].http))
        .args((!context.short).then(|| context.artefacts()))
        .env("CLIENT_MODULES", context.root.join(".tools/node"))
        .stdin(Stdio::null())
        .output()?;
    let mut report = Report::default();
    judge("the console", &output, &mut report);
    Ok(report)
}
