//! Busy processors and a lossy network for a long time: slow is not dead, so no node may be failed over.
//!
//! One thread per processor spins, and one packet in twenty between any two nodes is dropped, under a light
//! write load. The nodes' logs show which members the cluster has declared down.

use crate::models::registers::Registers;
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::network::{Loss, Network, play_on_hosts};
use harness::processors::Processors;
use harness::report::Report;
use std::hint::black_box;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};
use std::time::Duration;
use stdx::Random;

const NODES: usize = 3;
const LOSS_PERCENT: u32 = 5;
const WRITERS: usize = 2;
const REGISTERS_PER_WRITER: usize = 32;
const PACE: Duration = Duration::from_millis(5);
/// One round; the acceptance criterion asks for thirty.
const ROUND: Duration = Duration::from_secs(60);
const USED_MIN: f64 = 0.95;

/// Runs for as many minutes as there are rounds.
pub(crate) fn run(context: &Context) -> Result<Report> {
    play_on_hosts(NODES, |network| play(context, network))
}

fn play(context: &Context, network: &Network) -> Result<Report> {
    let minutes = context.rounds(30, 1);
    let cluster = Cluster::formed(&context.binary, &Options::on_hosts(network.nodes()))?;
    let before = (count(&cluster, DOWN)?, count(&cluster, SUSPECTED)?, cluster.nodes[0].status()?.epoch);
    let pairs =
        (0..NODES).flat_map(|from| (0..NODES).map(move |to| (from, to))).filter(|(from, to)| from != to);
    network.lose(&pairs.map(|(from, to)| Loss { from, to, percent: LOSS_PERCENT }).collect::<Vec<_>>())?;
    let registers = Registers::new("busy", WRITERS * REGISTERS_PER_WRITER);
    let processors = Processors::now()?;
    busy(|| {
        let mut random = Random::seeded(context.seed);
        registers.under_writes(&cluster.addresses(), WRITERS, PACE, &mut random, |_| {
            (0..minutes).for_each(|_| sleep(ROUND));
        });
    })?;
    let used = Processors::now()?.used_since(processors);
    network.lose(&[])?;
    let epoch = cluster.nodes[0].status()?.epoch;
    registers.verify_all(&cluster.addresses());
    let mut report = Report::default();
    let suspected = count(&cluster, SUSPECTED)? - before.1;
    report.note(format!(
        "{minutes} minutes; {} writes acknowledged; {suspected} nodes given up and heard again in time; {} changes of the map",
        registers.acknowledged.load(Relaxed),
        epoch - before.2,
    ));
    report.exactly("fail-overs", (count(&cluster, DOWN)? - before.0) as u64, 0);
    report.exactly("acknowledged writes lost", registers.lost.load(Relaxed), 0);
    report.at_least("processors in use", used * 100.0, USED_MIN * 100.0, "%");
    Ok(report)
}

/// What nodes log when the cluster has declared a member down, and when the leader has spared one.
pub(super) const DOWN: &str = " is down: ";
const SUSPECTED: &str = " is back in time: ";

/// The highest count of `text` in any node's log: some nodes may have missed an event.
fn count(cluster: &Cluster, text: &str) -> Result<usize> {
    cluster.nodes.iter().try_fold(0, |most, node| Ok(most.max(node.logged(text)?)))
}

/// Runs `play` while every processor has something else to do as well.
fn busy(play: impl FnOnce()) -> Result<()> {
    let (threads, done) = (thread::available_parallelism()?.get(), AtomicBool::new(false));
    thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                let mut number = 0u64;
                while !done.load(Relaxed) {
                    number = black_box(number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
                }
            });
        }
        play();
        done.store(true, Relaxed);
    });
    Ok(())
}
