//! Commands whose keys have different primaries, on three default nodes. Every check counts anomalies that a
//! single Redis never shows, so every count must be 0.
//!
//! `races` has concurrent clients without a fault, `faults` a killed node and a full one, `large` very large
//! scripts and operands, and `order` one connection's pipeline. An unexpected error also fails the check.

mod faults;
mod large;
mod order;
mod races;

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Options};
use harness::context::Context;
use harness::multi_key::{Tags, execute, show};
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const NODES: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(20);

type Check = fn(&mut Scene<'_>) -> Result<Count>;

const CHECKS: &[(&str, Check)] = &[
    ("SUNIONSTORE beside SADD: members lost", races::store_beside_add),
    ("two RENAMEs: rounds without one winner", races::two_renames),
    ("two MSETs: rounds with mixed values", races::two_msets),
    ("MGET beside MULTI: reads that see half", races::read_beside_transfer),
    ("kill -9 of the node asked: half applied", faults::kill_during_transfers),
    ("script deletes a tag's members: keys left", large::delete_by_tag),
    ("long script: keys missing, other errors", large::long_script),
    ("SET, then PUBLISH or RPUSH: value missing", order::notify_after_write),
    ("close without reading: requests not run", order::close_without_reading),
    ("FUNCTION LOAD inside MULTI: calls failed", order::load_inside_multi),
    ("SINTER small large: large set copied", large::intersect_small_with_large),
    ("participant at maxmemory: requests written", faults::participant_at_maxmemory),
];

/// What a check found.
struct Count {
    wrong: u64,
    /// Out of how many, and whatever else explains the count.
    detail: String,
}

/// A settled, empty cluster.
struct Scene<'a> {
    context: &'a Context,
    cluster: &'a mut Cluster,
    tags: Tags,
}

/// Runs every check on one cluster.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let mut report = Report::default();
    for (name, check) in CHECKS {
        let started = Instant::now();
        match Scene::new(context, &mut cluster).and_then(|mut scene| check(&mut scene)) {
            Ok(Count { wrong, detail }) => {
                report.note(format!("{name}: {wrong} {detail} ({:.1} s)", started.elapsed().as_secs_f64()));
                report.exactly(name, wrong, 0);
            }
            Err(error) => report.require(name, false, error),
        }
    }
    Ok(report)
}

impl<'a> Scene<'a> {
    fn new(context: &'a Context, cluster: &'a mut Cluster) -> Result<Scene<'a>> {
        cluster.wait_settled(NODES, FORM_TIMEOUT)?;
        execute(&mut RespClient::connect(cluster.nodes[0].address.resp, TIMEOUT)?, &["FLUSHALL"])?;
        let tags = Tags::find(&cluster.addresses())?;
        Ok(Scene { context, cluster, tags })
    }

    /// A client of node number `node`, modulo the number of nodes.
    fn connect(&self, node: usize) -> Result<RespClient> {
        Ok(RespClient::connect(self.cluster.nodes[node % NODES].address.resp, TIMEOUT)?)
    }

    /// A client of each node.
    fn connect_all(&self) -> Result<Vec<RespClient>> {
        (0..NODES).map(|node| self.connect(node)).collect()
    }

    /// How many rounds a check runs.
    fn rounds(&self, full: u64, short: u64) -> usize {
        self.context.rounds(full, short) as usize
    }
}

/// Runs `work` while each of `others` repeats its step on a thread of its own.
fn beside<T>(others: Vec<impl FnMut() -> Result<()> + Send>, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let stop = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for mut step in others {
            threads.push(scope.spawn(move || -> Result<()> {
                while !stop.load(Relaxed) {
                    step()?;
                }
                Ok(())
            }));
        }
        let worked = work();
        stop.store(true, Relaxed);
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().map_err(|_| "a client thread panicked")?)?;
        worked
    })
}

/// An integer reply, or a counter that was read; a missing counter is 0.
fn number(reply: &Reply) -> Result<i64> {
    match reply {
        Reply::Nil => Ok(0),
        other => show(other).parse().map_err(|_| format!("a number was expected: {other:?}").into()),
    }
}

/// Reads two counters with one MGET.
fn read_pair(client: &mut RespClient, [a, b]: &[String; 2]) -> Result<[i64; 2]> {
    match execute(client, &[format!("MGET {a} {b}")])? {
        Reply::Array(values) if values.len() == 2 => Ok([number(&values[0])?, number(&values[1])?]),
        other => Err(format!("MGET was answered {other:?}").into()),
    }
}

/// The commands that move 1 from the first counter to the second, as a script or as a MULTI.
fn transfer([a, b]: &[String; 2], is_script: bool) -> Vec<String> {
    match is_script {
        true => vec![format!("EVAL redis.call('decr',KEYS[1]);return(redis.call('incr',KEYS[2])) 2 {a} {b}")],
        false => vec!["MULTI".to_owned(), format!("DECR {a}"), format!("INCR {b}"), "EXEC".to_owned()],
    }
}
