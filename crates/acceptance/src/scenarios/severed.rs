//! Two nodes cannot reach each other, but the third reaches both: clients of either can still use all keys.
//! In every other round one of the two is the Raft leader, and the other is failed over until the third leads.
//!
//! A client at each of the two keeps writing keys that the other is primary of, and as many others. `nemesis`
//! checks this fault for lost writes; this scenario checks how soon all writes succeed again, and keep doing
//! so.

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, NodeAddress, Options};
use harness::context::Context;
use harness::histogram::middle_and_max;
use harness::network::{Loss, Network, play_on_hosts};
use harness::placement::keys_by_primary;
use harness::report::Report;
use harness::resp_client::{Outcome, RespClient, outcome_of};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use stdx::Random;

const NODES: usize = 3;
const KEYS: usize = 16;
const WRITE_PACE: Duration = Duration::from_millis(5);
/// A write that takes longer counts as one that has failed.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const BEFORE: Duration = Duration::from_millis(500);
const CUT: Duration = Duration::from_secs(15);
const SERVED_AGAIN_LIMIT_S: f64 = 8.0;

/// Runs all rounds on one cluster.
pub(crate) fn run(context: &Context) -> Result<Report> {
    play_on_hosts(NODES, |network| play(context, network))
}

fn play(context: &Context, network: &Network) -> Result<Report> {
    let rounds = context.rounds(10, 2);
    let cluster = Cluster::formed(&context.binary, &Options::on_hosts(network.nodes()))?;
    let mut random = Random::seeded(context.seed);
    let (mut served_again, mut written) = (Vec::new(), 0);
    for round in 0..rounds {
        let leader = cluster.nodes[0].status()?.leader.ok_or("there is no leader")?;
        let leader =
            cluster.nodes.iter().position(|node| node.address.name == leader).ok_or("a stranger leads")?;
        let behind_leader = if round % 2 == 0 { 2 * random.below(2) as usize } else { 1 };
        let one = (leader + behind_leader) % NODES;
        for seen in play_round(&cluster, network, [one, (one + 1) % NODES])? {
            served_again.push(seen.served_again);
            written += seen.written;
        }
        cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    }
    let mut report = Report::default();
    let (p50, max) = middle_and_max(&served_again);
    report.note(format!(
        "seed {}; {rounds} rounds of {CUT:?}, {written} writes; every one succeeds again after p50 {:.3} s",
        context.seed, p50
    ));
    report.at_most("the same, max", max, SERVED_AGAIN_LIMIT_S, "s");
    for victim in 0..NODES {
        report.at_most(
            "a node that gets no large packets is failed over after",
            lose_large(&cluster, network, victim)?,
            SERVED_AGAIN_LIMIT_S,
            "s",
        );
    }
    Ok(report)
}

/// Returns the seconds until the victim has no partitions.
fn lose_large(cluster: &Cluster, network: &Network, victim: usize) -> Result<f64> {
    network.lose_large(victim)?;
    let (began, name) = (Instant::now(), &cluster.nodes[victim].address.name);
    let other = &cluster.nodes[(victim + 1) % NODES];
    while began.elapsed() < CUT
        && other.status()?.members.iter().any(|it| it.name == *name && it.primaries > 0)
    {
        sleep(WRITE_PACE * 10);
    }
    let took = began.elapsed();
    network.lose(&[])?;
    cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    Ok(took.as_secs_f64())
}

/// What the client of one of the two has seen.
struct Seen {
    /// From the cut until the last write that failed.
    served_again: Duration,
    written: u64,
}

fn play_round(cluster: &Cluster, network: &Network, ends: [usize; 2]) -> Result<Vec<Seen>> {
    let nodes = cluster.addresses();
    let [one, other] = ends;
    let keys_of = |at: usize, primary: usize| {
        keys_by_primary(&nodes[at], &nodes[primary].name, KEYS)
            .map(|keys| [keys.there, keys.elsewhere].concat())
    };
    let clients = [(&nodes[one], keys_of(one, other)?), (&nodes[other], keys_of(other, one)?)];
    thread::scope(|scope| {
        let end = Instant::now() + BEFORE + CUT;
        let writers: Vec<_> =
            clients.iter().map(|(node, keys)| scope.spawn(move || write_until(end, node, keys))).collect();
        sleep(BEFORE);
        let lost = [Loss { from: one, to: other, percent: 100 }, Loss { from: other, to: one, percent: 100 }];
        let cut = network.lose(&lost).map(|()| Instant::now());
        let written: Vec<Result<(Option<Instant>, u64)>> =
            writers.into_iter().map(|writer| writer.join().expect("a writer does not panic")).collect();
        let healed = await_roles(cluster, NODES - one - other);
        network.lose(&[])?;
        healed?;
        let cut = cut?;
        let seen = written.into_iter().map(|written| {
            let (failed_at, written) = written?;
            let served_again = failed_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(cut));
            Ok(Seen { served_again, written })
        });
        seen.collect()
    })
}

/// Waits until a node sees all members with partitions. A leader that has resigned lately may take a minute.
fn await_roles(cluster: &Cluster, asked: usize) -> Result<()> {
    let deadline = Instant::now() + Duration::from_secs(90);
    while !cluster.nodes[asked].status()?.members.iter().all(|member| member.primaries > 0) {
        if Instant::now() > deadline {
            return Err("a node that the leader does not reach gets no partitions".into());
        }
        sleep(BEFORE);
    }
    Ok(())
}

/// Writes the keys in turn: when the last write failed, if any did, and how many succeeded.
fn write_until(end: Instant, node: &NodeAddress, keys: &[String]) -> Result<(Option<Instant>, u64)> {
    let (mut client, mut failed_at, mut written) = (RespClient::connect(node.resp, WRITE_TIMEOUT)?, None, 0);
    for key in keys.iter().cycle() {
        if Instant::now() >= end {
            break;
        }
        sleep(WRITE_PACE);
        match outcome_of(client.command(&["SET", key, "1"])) {
            Outcome::Acknowledged => written += 1,
            Outcome::Refused(_) => failed_at = Some(Instant::now()),
            Outcome::InDoubt(_) => {
                failed_at = Some(Instant::now());
                client = RespClient::connect(node.resp, WRITE_TIMEOUT)?;
            }
        }
    }
    Ok((failed_at, written))
}
