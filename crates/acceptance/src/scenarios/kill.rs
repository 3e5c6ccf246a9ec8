//! `kill -9` of a random node under write load, and its restart, round after round.
//!
//! Every round measures two times: from the kill until the killed primary's keys accept writes again (through
//! each survivor), and from the restart until the cluster reports that it is healthy. No write can fail
//! before the kill, so the first is at least the time from the first failed write to the first successful
//! one. Lost acknowledged writes are counted over all rounds; see `registers`.

use crate::models::registers::Registers;
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, NodeAddress, Options};
use harness::context::Context;
use harness::histogram::{middle_and_max, share_within};
use harness::placement::keys_by_primary;
use harness::processors::Processors;
use harness::report::Report;
use harness::resp_client::{Outcome, RespClient, outcome_of};
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use stdx::Random;

const NODES: usize = 3;
const WRITERS: usize = 4;
const REGISTERS_PER_WRITER: usize = 64;
const PACE: Duration = Duration::from_micros(300);
const PROBE_KEYS: usize = 8;
const PROBE_PAUSE: Duration = Duration::from_millis(5);
const PROBE_GIVE_UP: Duration = Duration::from_secs(20);
/// Load before each kill, so that every round kills in the middle of writes.
const LOAD_BEFORE_KILL: Duration = Duration::from_millis(500);
const FAILOVER_P50_LIMIT_S: f64 = 1.2;
const FAILOVER_P99_LIMIT_S: f64 = 2.5;
/// Killing the Raft leader costs an extra election, so the median of fewer rounds mostly shows how often the
/// leader was chosen. Such runs only have to meet a limit that a busy machine meets too.
const JUDGED_ROUNDS_MIN: u64 = 20;
const FAILOVER_MAX_LIMIT_S: f64 = 4.0;
const RESYNC_LIMIT_S: f64 = 5.0;

/// Runs all rounds on one cluster, with the writers going on throughout.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let rounds = context.rounds(50, 5);
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let nodes = cluster.addresses();
    let registers = Registers::new("kill", WRITERS * REGISTERS_PER_WRITER);
    let mut random = Random::seeded(context.seed);
    let mut times = Times::default();
    let played = registers.under_writes(&nodes, WRITERS, PACE, &mut random, |random| {
        (0..rounds).try_for_each(|round| {
            let victim = random.below(NODES as u64) as usize;
            play_round(&mut cluster, victim, &registers, &mut times)
                .map_err(|error| format!("round {round}, victim node-{}: {error}", victim + 1).into())
        })
    });
    registers.verify_all(&nodes);
    Ok(summary(context, &registers, &times, rounds, played))
}

#[derive(Default)]
struct Times {
    /// After the kill of the Raft leader, and of another node.
    first_write: [Vec<Duration>; 2],
    /// The share of the processors in use meanwhile.
    used: Vec<f64>,
    resync: Vec<Duration>,
}

fn summary(
    context: &Context,
    registers: &Registers,
    times: &Times,
    rounds: u64,
    played: Result<()>,
) -> Report {
    let mut report = Report::default();
    report.note(format!("seed {}; {}", context.seed, registers.counts()));
    registers.samples().into_iter().for_each(|sample| report.note(sample));
    report.exactly("rounds played", times.resync.len() as u64, rounds);
    report.require_ok("every round ends whole", played);
    report.exactly("acknowledged writes lost", registers.lost.load(Relaxed), 0);
    report.exactly("refused or unsent writes seen", registers.phantoms.load(Relaxed), 0);
    judge_failover(&mut report, times, rounds);
    let (p50, max) = middle_and_max(&times.resync);
    report.note(format!("back in sync after the restart: p50 {p50:.3} s"));
    report.at_most("back in sync after the restart, max", max, RESYNC_LIMIT_S, "s");
    report
}

fn judge_failover(report: &mut Report, times: &Times, rounds: u64) {
    for (whose, samples) in ["the leader", "another node"].iter().zip(&times.first_write) {
        let (p50, max) = middle_and_max(samples);
        report.note(format!(
            "first good write after the kill of {whose}: {} rounds, p50 {p50:.3} s, max {max:.3} s",
            samples.len()
        ));
    }
    let used = times.used.iter().sum::<f64>() / times.used.len().max(1) as f64;
    report.note(format!("processors in use meanwhile: {:.0}%", used * 100.0));
    let all = times.first_write.concat();
    let (name, within) = ("first good write after the kill", |share| share_within(&all, share));
    if rounds >= JUDGED_ROUNDS_MIN {
        report.at_most(&format!("{name}, p50"), within(0.5), FAILOVER_P50_LIMIT_S, "s");
        report.at_most(&format!("{name}, p99"), within(0.99), FAILOVER_P99_LIMIT_S, "s");
    } else {
        report.at_most(&format!("{name}, max"), within(1.0), FAILOVER_MAX_LIMIT_S, "s");
    }
}

fn play_round(cluster: &mut Cluster, victim: usize, registers: &Registers, times: &mut Times) -> Result<()> {
    let nodes = cluster.addresses();
    sleep(LOAD_BEFORE_KILL);
    let survivors = cluster.addresses_except(victim);
    let keys = keys_by_primary(&survivors[0], &nodes[victim].name, PROBE_KEYS)?.there;
    let leads = cluster.nodes[victim].status()?.leader.as_ref() == Some(&nodes[victim].name);
    let processors = Processors::now()?;
    cluster.nodes[victim].kill()?;
    let killed = Instant::now();
    times.first_write[usize::from(!leads)].push(first_good_write(&survivors, &keys, killed)?);
    times.used.push(Processors::now()?.used_since(processors));
    let restarted = Instant::now();
    cluster.nodes[victim].start()?;
    cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    times.resync.push(restarted.elapsed());
    registers.verify_closed(&nodes);
    Ok(())
}

/// The time from `since` until a write of one of `keys` has been acknowledged through every survivor.
fn first_good_write(survivors: &[NodeAddress], keys: &[String], since: Instant) -> Result<Duration> {
    thread::scope(|scope| {
        let probes: Vec<_> =
            survivors.iter().map(|node| scope.spawn(move || poll_writes(node, keys, since))).collect();
        let mut slowest = Duration::ZERO;
        for probe in probes {
            slowest = slowest.max(probe.join().expect("a probe does not panic")?);
        }
        Ok(slowest)
    })
}

fn poll_writes(node: &NodeAddress, keys: &[String], since: Instant) -> Result<Duration> {
    let mut client = None;
    let mut last = String::new();
    for key in keys.iter().cycle() {
        if since.elapsed() > PROBE_GIVE_UP {
            break;
        }
        if client.is_none() {
            client = Some(RespClient::connect(node.resp, PROBE_GIVE_UP)?);
        }
        let Some(connected) = client.as_mut() else { continue };
        match outcome_of(connected.command(&["SET", key, "1"])) {
            Outcome::Acknowledged => return Ok(since.elapsed()),
            Outcome::Refused(error) | Outcome::InDoubt(error) => last = error,
        }
        sleep(PROBE_PAUSE);
    }
    Err(format!("no good write through {} for {PROBE_GIVE_UP:?}, last: {last}", node.name).into())
}
