//! Redis's own tests, nearly all through a node of three.
//!
//! They come from Debian's source package, fetched by `cargo xtask campaign redis-tests`. Intended
//! differences from Redis 7.0 are skipped; `redis_tests/skipped.txt` says why. Any other failure is a bug.

use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::report::Report;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

const NODES: usize = 3;
/// A unit that takes longer hangs.
const UNIT_SECONDS_MAX: &str = "300";
/// The quick ones first: the short form runs only these.
const UNITS: &[&str] = &[
    "keyspace",
    "type/incr",
    "type/hash",
    "type/stream-cgroups",
    "multi",
    "functions",
    "bitops",
    "pubsub",
    "quit",
    "slowlog",
    "protocol",
    "bitfield",
    "tracking",
    "other",
    "expire",
    "scan",
    "sort",
    "dump",
    "geo",
    "introspection-2",
    "type/string",
    "type/list",
    "type/list-2",
    "type/set",
    "type/stream",
    "type/zset",
    "hyperloglog",
    "scripting",
];
const SHORT_UNITS: usize = 13;
/// Runs on a single node: in a cluster, invalidations for a client's own writes precede the replies.
const ALONE: &str = "tracking";
/// Tests that cannot pass, and comments that say why.
const SKIPPED: &str = include_str!("redis_tests/skipped.txt");
/// Tests of Redis internals: command replication and DEBUG.
const TAGS: &str = "-needs:repl -needs:debug";

/// Runs each unit in a cluster of its own.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let tests = context.root.join(".tools/redis-tests/tests");
    if !tests.is_dir() {
        return Ok(Report::skipped(
            "Redis's tests are not here: `cargo xtask campaign redis-tests` fetches them",
        ));
    }
    let dir = context.root.join("target/acceptance/redis-tests");
    prepare(&tests, &dir)?;
    let mut report = Report::default();
    let units = if context.short { &UNITS[..SHORT_UNITS] } else { UNITS };
    let mut passed = 0;
    for (index, unit) in units.iter().enumerate() {
        let nodes = if *unit == ALONE { 1 } else { NODES };
        let options = Options::nodes(nodes).flag("--enable-debug-command", "yes");
        let cluster = Cluster::formed(&context.binary, &options)?;
        let port = cluster.nodes[index % nodes].address.resp.port().to_string();
        let Outcome { count, failures } = run_unit(&dir, unit, &port)?;
        passed += count;
        report.note(format!("{unit}: {count} passed"));
        failures.iter().for_each(|failure| report.note(format!("{unit}: {failure}")));
        report.require(&format!("{unit}: no failure"), failures.is_empty(), failures.len());
    }
    report.note(format!("{passed} tests passed"));
    Ok(report)
}

/// Copies the tests, so that they may leave things behind.
fn prepare(tests: &Path, dir: &Path) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir_all(dir)?;
    if !Command::new("cp").arg("-r").args([tests, dir]).status()?.success() {
        return Err("the tests cannot be copied".into());
    }
    fs::create_dir_all(dir.join("tests/tmp"))?;
    let names = SKIPPED.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    fs::write(dir.join("skipped"), names.collect::<Vec<_>>().join("\n"))?;
    Ok(())
}

struct Outcome {
    count: u64,
    failures: Vec<String>,
}

fn run_unit(dir: &Path, unit: &str, port: &str) -> Result<Outcome> {
    let output = Command::new("timeout")
        .args([UNIT_SECONDS_MAX, "tclsh", "tests/test_helper.tcl", "--host", "127.0.0.1", "--port", port])
        .args(["--single", &format!("unit/{unit}"), "--skipfile", "skipped", "--tags", TAGS])
        .args(["--durable", "--ignore-encoding", "--ignore-digest"])
        .current_dir(dir)
        .stdin(Stdio::null())
        .output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let (mut count, mut failures) = (0, Vec::new());
    for line in printed.lines().map(without_colours) {
        if line.starts_with("[ok]") {
            count += 1;
        } else if line.starts_with("[err]") || line.starts_with("[exception]") {
            failures.push(line);
        }
    }
    if failures.is_empty() && (count == 0 || !output.status.success()) {
        failures.push(format!("it ended with {}, and {count} tests had passed", output.status));
    }
    Ok(Outcome { count, failures })
}

/// The line without the sequences that colour it on a terminal.
fn without_colours(line: &str) -> String {
    let mut parts = line.split('\x1b');
    let mut text = parts.next().unwrap_or_default().to_owned();
    parts.for_each(|part| text.push_str(part.split_once('m').map_or("", |(_, rest)| rest)));
    text
}
