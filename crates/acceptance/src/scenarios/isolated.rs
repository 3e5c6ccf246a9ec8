//! A primary cut off from the other nodes, but not from clients, must stop serving before they take over.
//!
//! Readers ask it for keys that it is primary of and that no client writes through it, so only its lease
//! stops it: its last answered read shows how long it kept serving. A writer keeps trying to change those
//! keys through the other nodes. Once a write is acknowledged, a reply with the old value is stale.

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, NodeAddress, Options};
use harness::context::Context;
use harness::histogram::middle_and_max;
use harness::network::{Loss, Network, play_on_hosts};
use harness::placement::keys_by_primary;
use harness::report::Report;
use harness::resp_client::{Outcome, Reply, RespClient, outcome_of};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use stdx::Random;

const NODES: usize = 3;
const KEYS: usize = 16;
const READERS: usize = 4;
const READ_PACE: Duration = Duration::from_millis(1);
/// Shorter than the time for which the node defers commands, so that a reader keeps retrying.
const READ_TIMEOUT: Duration = Duration::from_millis(200);
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);
/// Long enough for the others to take over and to write.
const ISOLATION: Duration = Duration::from_secs(5);
const LOAD_AFTER: Duration = Duration::from_secs(1);
const SERVED_LIMIT_S: f64 = 1.0;

/// Runs all rounds on one cluster.
pub(crate) fn run(context: &Context) -> Result<Report> {
    play_on_hosts(NODES, |network| play(context, network))
}

fn play(context: &Context, network: &Network) -> Result<Report> {
    let rounds = context.rounds(20, 2);
    let cluster = Cluster::formed(&context.binary, &Options::on_hosts(network.nodes()))?;
    let mut random = Random::seeded(context.seed);
    let (mut served, mut stale, mut rewritten) = (Vec::new(), 0, 0);
    for _ in 0..rounds {
        let victim = random.below(NODES as u64) as usize;
        let seen = play_round(&cluster, network, victim)?;
        served.push(seen.served);
        stale += seen.stale;
        rewritten += seen.rewritten;
        cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    }
    let mut report = Report::default();
    let (p50, max) = middle_and_max(&served);
    report
        .note(format!("seed {}; {rounds} rounds of {ISOLATION:?}; served for p50 {p50:.3} s", context.seed));
    report.at_most("last read served after the isolation, max", max, SERVED_LIMIT_S, "s");
    report.exactly("stale reads through the isolated node", stale, 0);
    // Without them no read could have been stale.
    report.exactly("keys changed through the others meanwhile", rewritten, rounds * KEYS as u64);
    Ok(report)
}

struct Seen {
    /// From the start of the isolation until the last read that the node answered was sent.
    served: Duration,
    stale: u64,
    rewritten: u64,
}

/// A key that holds `0` until it is changed through the others.
struct Watched {
    key: String,
    is_changed: AtomicBool,
}

fn play_round(cluster: &Cluster, network: &Network, victim: usize) -> Result<Seen> {
    let nodes = cluster.addresses();
    let other = &nodes[(victim + 1) % NODES];
    let watch = |key| Watched { key, is_changed: AtomicBool::new(false) };
    let keys =
        keys_by_primary(other, &nodes[victim].name, KEYS)?.there.into_iter().map(watch).collect::<Vec<_>>();
    let (healed, done, stale) = (AtomicBool::new(false), AtomicBool::new(false), AtomicU64::new(0));
    thread::scope(|scope| {
        let readers: Vec<_> = (0..READERS)
            .map(|_| scope.spawn(|| read_until(&nodes[victim], &keys, &healed, &done, &stale)))
            .collect();
        let isolated = isolate(network, victim);
        let writer = scope.spawn(|| change_all(other, &keys, &healed));
        sleep(ISOLATION);
        healed.store(true, SeqCst);
        let repaired = network.lose(&[]);
        sleep(LOAD_AFTER);
        done.store(true, SeqCst);
        let last =
            readers.into_iter().filter_map(|reader| reader.join().expect("a reader does not panic")).max();
        let rewritten = writer.join().expect("a writer does not panic")?;
        repaired?;
        let last = last.ok_or("the node answered nothing even before")?;
        Ok(Seen { served: last.saturating_duration_since(isolated?), stale: stale.load(SeqCst), rewritten })
    })
}

/// Cuts the node off from the others; returns when.
fn isolate(network: &Network, victim: usize) -> Result<Instant> {
    let others = || (0..NODES).filter(|node| *node != victim);
    let to = others().map(|from| Loss { from, to: victim, percent: 100 });
    let from = others().map(|to| Loss { from: victim, to, percent: 100 });
    network.lose(&to.chain(from).collect::<Vec<_>>())?;
    Ok(Instant::now())
}

/// Reads all keys in turn until `done`. Returns the send time of the last read answered before `healed`.
fn read_until(
    node: &NodeAddress,
    keys: &[Watched],
    healed: &AtomicBool,
    done: &AtomicBool,
    stale: &AtomicU64,
) -> Option<Instant> {
    let (mut client, mut last) = (None, None);
    for watched in keys.iter().cycle() {
        if done.load(SeqCst) {
            break;
        }
        sleep(READ_PACE);
        let Some(connected) = client.as_mut() else {
            client = RespClient::connect(node.resp, READ_TIMEOUT).ok();
            continue;
        };
        let (sent, is_changed) = (Instant::now(), watched.is_changed.load(SeqCst));
        match connected.command(&["GET", &watched.key]) {
            Ok(Reply::Bulk(value)) => {
                stale.fetch_add(u64::from(is_changed && value == b"0"), SeqCst);
                last = if healed.load(SeqCst) { last } else { Some(sent) };
            }
            Ok(_) => {}
            Err(_) => client = None,
        }
    }
    last
}

/// Changes every key through a node that takes over. Returns how many were changed before `healed`.
fn change_all(node: &NodeAddress, keys: &[Watched], healed: &AtomicBool) -> Result<u64> {
    let (mut client, mut changed) = (RespClient::connect(node.resp, WRITE_TIMEOUT)?, 0);
    for watched in keys {
        while !healed.load(SeqCst) {
            match outcome_of(client.command(&["SET", &watched.key, "1"])) {
                Outcome::Acknowledged => {
                    watched.is_changed.store(true, SeqCst);
                    changed += 1;
                    break;
                }
                Outcome::Refused(_) => {}
                Outcome::InDoubt(_) => client = RespClient::connect(node.resp, WRITE_TIMEOUT)?,
            }
        }
    }
    Ok(changed)
}
