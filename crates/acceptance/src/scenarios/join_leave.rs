//! A fourth node joins and leaves again while clients of the other three read and write.

use crate::models::mixed::{self, Plan, Totals, Until};
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, NodeAddress, Options};
use harness::context::Context;
use harness::report::Report;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};
use std::time::Duration;

const NODES: usize = 3;
const PARTITIONS: f64 = 256.0;
const WORKERS: usize = 8;
const KEYS_PER_WORKER: usize = 1_000;
const HTTP_SHARE: f64 = 0.3;
const PACE: Duration = Duration::from_micros(200);
const QUIET_LOAD: Duration = Duration::from_secs(2);
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
const EVEN_WITHIN: f64 = 1.0;
const PAUSE_LIMIT_MS: f64 = 50.0;

/// Loads the three old nodes throughout.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let nodes = cluster.addresses();
    let (stop, moving) = (AtomicBool::new(false), AtomicBool::new(false));
    let mut report = Report::default();
    let (totals, moved) = thread::scope(|scope| {
        let load = scope.spawn(|| loaded(context, &nodes, &stop, &moving));
        let moved = join_and_leave(&mut cluster, &moving, &mut report);
        stop.store(true, Relaxed);
        (load.join().expect("the load only counts failures, it does not panic"), moved)
    });
    totals.samples.iter().for_each(|sample| report.note(sample.clone()));
    report.note(format!("{} operations meanwhile", totals.operations));
    let [resp, http] = totals.failed;
    report.exactly("errors seen by RESP clients", resp, 0);
    report.exactly("errors seen by HTTP clients", http, 0);
    report.exactly("stale", totals.stale, 0);
    judge_pauses(context, &mut report, &totals);
    report.require_ok("join and leave complete", moved);
    Ok(report)
}

/// A key's pause is the wait of the request that hits it. Short runs are meant for busy shared machines,
/// where requests also wait for a processor.
fn judge_pauses(context: &Context, report: &mut Report, totals: &Totals) {
    let [quiet, moving] = totals.slowest.map(|slowest| slowest.as_secs_f64() * 1e3);
    report.note(format!("longest request while nothing moved: {quiet:.1} ms"));
    if context.short {
        report.note(format!("longest request while partitions moved: {moving:.1} ms"));
    } else {
        report.at_most("longest request while partitions moved", moving, PAUSE_LIMIT_MS, "ms");
    }
}

fn loaded(context: &Context, nodes: &[NodeAddress], stop: &AtomicBool, moving: &AtomicBool) -> Totals {
    mixed::run(&Plan {
        nodes,
        workers: WORKERS,
        keys: KEYS_PER_WORKER,
        http_share: HTTP_SHARE,
        until: Until::Flag(stop),
        pace: PACE,
        moving: Some(moving),
        seed: context.seed,
    })
}

fn join_and_leave(cluster: &mut Cluster, moving: &AtomicBool, report: &mut Report) -> Result<()> {
    sleep(QUIET_LOAD);
    moving.store(true, Relaxed);
    let fourth = cluster.add_node()?;
    let joined = cluster.wait_settled(NODES + 1, FORM_TIMEOUT)?;
    report.note(format!("the fourth node has its share after {:.3} s", joined.as_secs_f64()));
    moving.store(false, Relaxed);
    require_even(cluster, report, "after the join")?;
    sleep(QUIET_LOAD);
    moving.store(true, Relaxed);
    cluster.nodes[fourth].leave(EXIT_TIMEOUT)?;
    let status = cluster.nodes[fourth].wait_exit(EXIT_TIMEOUT)?;
    report.require("the leaving process ends by itself", status.success(), status);
    let left = cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    moving.store(false, Relaxed);
    report.note(format!("whole again {:.3} s after the fourth ended", left.as_secs_f64()));
    require_even(cluster, report, "after the leave")?;
    sleep(QUIET_LOAD);
    Ok(())
}

/// Primaries per node, as each running member says, within one of even.
fn require_even(cluster: &Cluster, report: &mut Report, when: &str) -> Result<()> {
    let status = cluster.nodes[0].status()?;
    let counts: Vec<u64> =
        status.members.iter().filter(|member| member.state == "up").map(|member| member.primaries).collect();
    let even = PARTITIONS / counts.len() as f64;
    let furthest = counts.iter().map(|count| (*count as f64 - even).abs()).fold(0.0, f64::max);
    report.note(format!("primaries {when}: {counts:?}"));
    report.at_most(&format!("primaries off even {when}"), furthest, EVEN_WITHIN, "");
    Ok(())
}
