//! The dashboard in headless Chromium: checks the page's text and keeps screenshots as artefacts.

use crate::models::mixed::{self, Plan, Until};
use harness::Result;
use harness::cluster::{Cluster, NodeAddress, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::RespClient;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};
use std::time::Duration;
use std::{fs, io};

const NODES: usize = 3;
/// The key that stands out, through another node than the page's.
const HOT_KEY: &str = "front-page";
const PACE: Duration = Duration::from_millis(1);
const TIMEOUT: Duration = Duration::from_secs(5);

/// What the page must show when the other nodes are unreachable.
const ALONE: [&str; 2] = ["No quorum", "reaches no majority"];

/// Opens one node's page under some load for its graphs, and again while the other nodes are paused.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES).flag("--maxmemory", "64mb"))?;
    let nodes = cluster.addresses();
    let artefacts = context.artefacts();
    fs::create_dir_all(&artefacts)?;
    let mut legible: Vec<String> = Vec::new();
    for member in cluster.nodes[0].status()?.members {
        legible.extend([member.name, member.primaries.to_string()]);
    }
    legible.extend([HOT_KEY.to_owned(), "of 192\u{202f}MB".to_owned()]);
    legible.extend(["open-default-user", "CONFIG SET requirepass PASSWORD"].map(str::to_owned));
    let stop = AtomicBool::new(false);
    let output = thread::scope(|scope| {
        scope.spawn(|| {
            mixed::run(&Plan {
                nodes: &nodes,
                workers: 2,
                keys: 1_000,
                http_share: 0.2,
                until: Until::Flag(&stop),
                pace: PACE,
                moving: None,
                seed: context.seed,
            })
        });
        let asking = scope.spawn(|| ask_for_one_key(&nodes[1], &stop));
        let output = look(context, &nodes[0], &artefacts, &legible);
        stop.store(true, Relaxed);
        asking.join().expect("no panic").and(output)
    })?;
    let mut report = Report::default();
    judge("the page shows the cluster", &output, &mut report);
    for scheme in ["light", "dark"] {
        let path = artefacts.join(format!("dashboard-{scheme}.png"));
        let length = fs::metadata(&path).map_or(0, |file| file.len());
        report.require(&format!("screenshot, {scheme}"), length > 0, format!("{length} bytes"));
        report.note(format!("kept as {}", path.display()));
    }
    let alone = artefacts.join("no-quorum");
    fs::create_dir_all(&alone)?;
    cluster.nodes[1..].iter().try_for_each(|node| node.pause())?;
    let output = look(context, &nodes[0], &alone, &ALONE.map(str::to_owned))?;
    judge("the page says that there is no quorum", &output, &mut report);
    Ok(report)
}

fn look(context: &Context, node: &NodeAddress, directory: &Path, legible: &[String]) -> io::Result<Output> {
    Command::new("node")
        .arg(context.root.join("tests/dashboard/check.mjs"))
        .arg(format!("http://{}/", node.http))
        .arg(directory)
        .args(legible)
        .env("CLIENT_MODULES", context.root.join(".tools/node"))
        .stdin(Stdio::null())
        .output()
}

/// Reports the end of a script that prints a line for each check.
pub(super) fn judge(what: &str, output: &Output, report: &mut Report) {
    let printed = String::from_utf8_lossy(&output.stdout);
    printed.lines().for_each(|line| report.note(line));
    String::from_utf8_lossy(&output.stderr).lines().for_each(|line| report.note(line));
    let checks = printed.lines().filter(|line| line.starts_with("ok ")).count();
    report.require(what, output.status.success() && checks > 0, format!("{checks} checks"));
}

fn ask_for_one_key(node: &NodeAddress, stop: &AtomicBool) -> io::Result<()> {
    let mut client = RespClient::connect(node.resp, TIMEOUT)?;
    while !stop.load(Relaxed) {
        client.command(&["GET", HOT_KEY])?;
        sleep(PACE);
    }
    Ok(())
}
