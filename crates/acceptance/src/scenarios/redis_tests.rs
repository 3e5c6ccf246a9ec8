//! Redis's own tests, nearly all through a node of three.
//!
//! They come from Debian's source package, fetched by `cargo xtask setup`. Intended
//! differences from Redis 7.0 are skipped; `redis_tests/skipped.txt` says why. Any other failure is a bug.

use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::ports::free_ports;
use harness::report::Report;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Instant;

const NODES: usize = 3;
/// A unit that takes longer hangs.
const UNIT_SECONDS_MAX: &str = "300";
/// The slow ones first, so that none is left to run alone at the end.
const UNITS: &[&str] = &[
    "scripting",
    "hyperloglog",
    "type/zset",
    "type/stream",
    "type/set",
    "type/list-2",
    "type/list",
    "type/string",
    "introspection-2",
    "geo",
    "dump",
    "sort",
    "scan",
    "expire",
    "other",
    "bitfield",
    "protocol",
    "slowlog",
    "quit",
    "pubsub",
    "bitops",
    "functions",
    "multi",
    "type/stream-cgroups",
    "type/hash",
    "type/incr",
    "keyspace",
];
/// A unit sends one command at a time and often sleeps, so it leaves the processors mostly idle.
const UNITS_AT_ONCE: usize = 4;
/// The test runner listens this far below its `--baseport`.
const BASE_PORT_OFFSET: u16 = 32;
/// These run on one node with one worker. `tracking` runs only there: in a cluster, invalidations for a
/// client's own writes precede the replies.
const SINGLE_NODE_UNITS: &[&str] =
    &["scripting", "type/list", "type/stream-cgroups", "pubsub", "introspection-2", "tracking"];
/// Tests that need a single node, and comments that say why.
const SKIPPED_IN_CLUSTER: &str = include_str!("redis_tests/single_node.txt");
/// Tests that cannot pass, and comments that say why.
const SKIPPED: &str = include_str!("redis_tests/skipped.txt");
/// Tests of Redis internals: command replication and DEBUG.
const TAGS: &str = "-needs:repl -needs:debug";
/// Tests count on these clients to block before the next one sends. Redis loses those races too, so the copy waits.
const RACY_LINES: &[(&str, &str)] = &[
    ("type/list", "$rd1 brpoplpush blist{t} target1{t} 0"),
    ("type/stream-cgroups", r#"$rd XREAD BLOCK 0 STREAMS mystream "$""#),
];

struct Run {
    unit: &'static str,
    nodes: usize,
    /// The node that the tests connect to.
    through: usize,
}

/// Runs each unit, or those that `--family` names, on servers of its own.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let tests = context.root.join(".tools/redis-tests/tests");
    if !tests.is_dir() {
        return Ok(Report::skipped("Redis's tests are not here: `cargo xtask setup` fetches them on Debian"));
    }
    let in_cluster =
        UNITS.iter().enumerate().map(|(index, unit)| Run { unit, nodes: NODES, through: index % NODES });
    let alone = SINGLE_NODE_UNITS.iter().map(|unit| Run { unit, nodes: 1, through: 0 });
    let mut runs: Vec<Run> = in_cluster.chain(alone).collect();
    if let Some(unknown) = context.families.iter().find(|name| runs.iter().all(|run| run.unit != *name)) {
        return Err(format!("there is no unit named {unknown}").into());
    }
    runs.retain(|run| context.families.is_empty() || context.families.iter().any(|name| name == run.unit));
    let next = AtomicUsize::new(0);
    let run_queue = || -> Result<Report> {
        let mut report = Report::default();
        loop {
            let index = next.fetch_add(1, Ordering::Relaxed);
            let Some(run) = runs.get(index) else { return Ok(report) };
            report.append(run_unit(context, &tests, run)?);
        }
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..UNITS_AT_ONCE).map(|_| scope.spawn(run_queue)).collect();
        let mut report = Report::default();
        for thread in threads {
            report.append(thread.join().expect("a run does not panic")?);
        }
        Ok(report)
    })
}

fn run_unit(context: &Context, tests: &Path, run: &Run) -> Result<Report> {
    let Run { unit, nodes, through } = *run;
    let name = if nodes == 1 { format!("{unit}-single-node") } else { unit.to_owned() };
    let started = Instant::now();
    let dir = context.root.join("target/acceptance/redis-tests").join(&name);
    prepare(tests, &dir, nodes)?;
    let mut options = Options::nodes(nodes).flag("--enable-debug-command", "yes");
    if nodes == 1 {
        options = options.flag("--io-threads", "1");
    }
    let cluster = Cluster::formed(&context.binary, &options)?;
    let port = cluster.nodes[through].address.resp.port().to_string();
    let Outcome { count, failures } = run_tcl(&dir, unit, &port)?;
    let mut report = Report::default();
    failures.iter().for_each(|failure| report.note(format!("{failure}; see {}/output", dir.display())));
    let result = format!("{count} passed in {} s", started.elapsed().as_secs());
    report.require(&format!("{name}: no failure"), failures.is_empty(), result);
    Ok(report)
}

/// Copies the tests, so that they may leave things behind.
fn prepare(tests: &Path, dir: &Path, nodes: usize) -> Result<()> {
    if dir.exists() {
        fs::remove_dir_all(dir)?;
    }
    fs::create_dir_all(dir)?;
    if !Command::new("cp").arg("-r").args([tests, dir]).status()?.success() {
        return Err("the tests cannot be copied".into());
    }
    fs::create_dir_all(dir.join("tests/tmp"))?;
    for (unit, line) in RACY_LINES {
        let file = dir.join(format!("tests/unit/{unit}.tcl"));
        fs::write(
            &file,
            fs::read_to_string(&file)?.replace(line, &format!("{line}; wait_for_blocked_client")),
        )?;
    }
    let in_cluster = SKIPPED_IN_CLUSTER.lines().filter(|_| nodes > 1);
    let names = SKIPPED.lines().chain(in_cluster).filter(|line| !line.is_empty() && !line.starts_with('#'));
    fs::write(dir.join("skipped"), names.collect::<Vec<_>>().join("\n"))?;
    Ok(())
}

struct Outcome {
    count: u64,
    failures: Vec<String>,
}

fn run_tcl(dir: &Path, unit: &str, port: &str) -> Result<Outcome> {
    let base_port = free_ports(1)?[0] + BASE_PORT_OFFSET;
    let output = Command::new("timeout")
        .args([UNIT_SECONDS_MAX, "tclsh", "tests/test_helper.tcl", "--host", "127.0.0.1", "--port", port])
        .args(["--single", &format!("unit/{unit}"), "--skipfile", "skipped", "--tags", TAGS])
        .args(["--durable", "--ignore-encoding", "--ignore-digest"])
        .args(["--clients", "1", "--baseport", &base_port.to_string()])
        .current_dir(dir)
        .stdin(Stdio::null())
        .output()?;
    fs::write(dir.join("output"), [&output.stdout[..], &output.stderr].concat())?;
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
