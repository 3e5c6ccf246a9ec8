//! `compare backup`: time and memory of a backup and a restore on three nodes, and at ten times the data.
//!
//! One client writes throughout each backup; its slowest reply shows how long writers are held up. Times are
//! medians. Memory is the peak resident size of the command, and the largest growth of any node.

use harness::Result;
use harness::cluster::{Cluster, Options, resident_bytes};
use harness::context::Context;
use harness::generator::Generator;
use harness::histogram::median;
use harness::report::Report;
use harness::resp_client::RespClient;
use harness::servers::BOTH_PROCESSORS;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

const USAGE: &str = "usage: compare backup [--short] [--rounds N] [--operations KEYS] [--binary PATH]";
const VALUE_BYTES: u64 = 100;
const TIME_RATIO_MAX: f64 = 12.0;
/// What still counts as the same memory: a few buffers.
const MORE_MEGABYTES_MAX: f64 = 4.0;
const POLL: Duration = Duration::from_millis(2);
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// What a command has cost.
#[derive(Default)]
struct Cost {
    seconds: Vec<f64>,
    megabytes: f64,
}

/// The results at one size.
#[derive(Default)]
struct Costs {
    backup: Cost,
    restore: Cost,
    node_megabytes: f64,
    slowest_write: Duration,
}

pub(crate) fn main(arguments: &[String]) -> ExitCode {
    let parse = |arguments: &[String]| match Context::parse(arguments)? {
        (names, context) if names.is_empty() => Ok(context),
        (names, _) => Err(format!("what is {}?", names.join(" ")).into()),
    };
    crate::cli::run("backup", USAGE, arguments, parse, compare)
}

fn compare(context: &Context) -> Result<bool> {
    let keys = context.operations(300_000, 20_000);
    let mut report = Report::default();
    let file = std::env::temp_dir().join(format!("hypercache-bench-{}.rdb", std::process::id()));
    let [small, large] = [keys, 10 * keys].map(|keys| measure(context, keys, &file));
    let removed = std::fs::remove_file(&file);
    let (small, large) = (small?, large?);
    removed?;
    for (name, small, large) in
        [("backup", &small.backup, &large.backup), ("restore", &small.restore, &large.restore)]
    {
        let ratio = median(&large.seconds) / median(&small.seconds);
        report.at_most(&format!("{name}: time at ten times the data"), ratio, TIME_RATIO_MAX, "x");
        let more = large.megabytes - small.megabytes;
        report.at_most(&format!("{name}: more memory of the command"), more, MORE_MEGABYTES_MAX, "MB");
    }
    let more = large.node_megabytes - small.node_megabytes;
    report.at_most("backup: more growth of a node", more, MORE_MEGABYTES_MAX, "MB");
    report.rows().iter().for_each(|row| println!("{row}"));
    Ok(report.passed())
}

fn measure(context: &Context, keys: u64, file: &Path) -> Result<Costs> {
    let binary = &context.binary;
    let mut costs = Costs::default();
    let start = || -> Result<_> {
        let cluster = Cluster::formed(binary, &Options::nodes(3).flag("--io-threads", "1"))?;
        cluster.wait_settled(3, REPLY_TIMEOUT)?;
        let address = cluster.nodes[0].address.resp;
        Ok((cluster, address, RespClient::connect(address, REPLY_TIMEOUT)?))
    };
    let (cluster, address, mut client) = start()?;
    Generator { binary, processors: BOTH_PROCESSORS, address, protocol: "resp" }.fill(
        keys,
        VALUE_BYTES,
        None,
    )?;
    client.count(&["INCR", "writes"])?;
    let resident = || cluster.nodes.iter().map(|node| node.resident_bytes()).collect::<Result<Vec<_>>>();
    for _ in 0..context.rounds(5, 3) {
        let before = resident()?;
        let mut backup = Command::new(binary);
        costs.backup.add(backup.arg("backup").arg(file).args(["--from", &address.to_string()]), || {
            let sent = Instant::now();
            client.count(&["INCR", "writes"])?;
            costs.slowest_write = costs.slowest_write.max(sent.elapsed());
            let grown = resident()?.into_iter().zip(&before).map(|(now, before)| now.saturating_sub(*before));
            costs.node_megabytes = costs.node_megabytes.max(megabytes(grown.max().unwrap_or_default()));
            Ok(())
        })?;
    }
    drop(cluster);
    for _ in 0..context.rounds(3, 1) {
        let (_cluster, address, mut client) = start()?;
        let mut restore = Command::new(binary);
        costs
            .restore
            .add(restore.arg("restore").arg(file).args(["--to", &address.to_string()]), || Ok(()))?;
        let found = client.count(&["DBSIZE"])?;
        if found != keys + 1 {
            return Err(format!("{found} of {} keys were restored", keys + 1).into());
        }
    }
    println!("{keys} keys, a file of {:.0} MB", megabytes(file.metadata()?.len()));
    for (name, cost) in [("backup", &costs.backup), ("restore", &costs.restore)] {
        println!("  {name:<8} {:.2} s, {:.1} MB", median(&cost.seconds), cost.megabytes);
    }
    println!(
        "  during backups: node +{:.1} MB, slowest write {:.1?}",
        costs.node_megabytes, costs.slowest_write
    );
    Ok(costs)
}

impl Cost {
    /// Runs the command once, and `meanwhile` again and again until it ends.
    fn add(&mut self, command: &mut Command, mut meanwhile: impl FnMut() -> Result<()>) -> Result<()> {
        let began = Instant::now();
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
        while child.try_wait()?.is_none() {
            // A process that has just ended has no size.
            self.megabytes = self.megabytes.max(resident_bytes(child.id()).map_or(0.0, megabytes));
            meanwhile()?;
            std::thread::sleep(POLL);
        }
        self.seconds.push(began.elapsed().as_secs_f64());
        let output = child.wait_with_output()?;
        if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into()) }
    }
}

fn megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1e6
}
