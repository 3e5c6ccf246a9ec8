//! The resident memory of each node of an idle cluster.

use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use std::thread::sleep;
use std::time::Duration;

const NODES: usize = 3;
const LIMIT_MB: f64 = 30.0;

/// Leaves the cluster idle, then reads the kernel's counters.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    sleep(Duration::from_secs(if context.short { 5 } else { 20 }));
    let mut report = Report::default();
    for node in &cluster.nodes {
        let megabytes = node.resident_bytes()? as f64 / 1e6;
        report.at_most(&format!("resident memory of {}", node.address.name), megabytes, LIMIT_MB, "MB");
    }
    Ok(report)
}
