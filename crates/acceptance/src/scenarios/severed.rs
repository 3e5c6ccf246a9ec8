//! Two nodes cannot reach each other, but the third reaches both. That is one failure, so their clients get no error.
//!
//! In every other round one of the two is the Raft leader, and the break then moves to the other pair without it.
//! The cache is full, so it has no room for further replicas.
//! A client at each of the two increments keys that the other is primary of, and as many others.

use harness::cluster::{Cluster, FORM_TIMEOUT, NodeAddress, Options};
use harness::context::Context;
use harness::histogram::middle_and_max;
use harness::http_client::HttpClient;
use harness::network::{Loss, Network, play_on_hosts};
use harness::placement::keys_by_primary;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use harness::{Result, filler};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use stdx::Random;

const NODES: usize = 3;
const KEYS: usize = 16;
const WRITE_PACE: Duration = Duration::from_millis(5);
const BEFORE: Duration = Duration::from_millis(500);
const CUT: Duration = Duration::from_secs(15);
/// Long enough for the links to return to the direct path.
const AFTER: Duration = Duration::from_secs(6);
const PAUSE_LIMIT_S: f64 = 3.0;
const FAILOVER_LIMIT_S: f64 = 8.0;
/// More values of 10 KB than the nodes hold.
const FILLING_KEYS: u64 = 6_000;

/// Runs all rounds on one cluster.
pub(crate) fn run(context: &Context) -> Result<Report> {
    play_on_hosts(NODES, |network| play(context, network))
}

fn play(context: &Context, network: &Network) -> Result<Report> {
    let rounds = context.rounds(10, 2);
    let options = Options::on_hosts(network.nodes())
        .flag("--maxmemory", "32mb")
        .flag("--maxmemory-policy", "volatile-lru");
    let is_encrypted = if context.seed.is_multiple_of(2) { "no" } else { "yes" };
    let cluster = Cluster::formed(
        &context.binary,
        &options.flag("--cluster-secret", "severed").flag("--tls-cluster", is_encrypted),
    )?;
    let mut client = RespClient::connect(cluster.nodes[0].address.resp, FORM_TIMEOUT)?;
    for number in 0..FILLING_KEYS {
        let mut request = Vec::new();
        encode(
            &[b"SETEX", format!("filling:{number}").as_bytes(), b"3600", &filler::bytes(number, 10_000)],
            &mut request,
        );
        client.pipeline(&request, 1)?;
    }
    let mut random = Random::seeded(context.seed);
    let mut pauses = Vec::new();
    for round in 0..rounds {
        cluster.wait_settled(NODES, FORM_TIMEOUT)?;
        let leader = cluster.nodes[0].status()?.leader.ok_or("there is no leader")?;
        let leader =
            cluster.nodes.iter().position(|node| node.address.name == leader).ok_or("a stranger leads")?;
        let one = (leader + 1 + random.below(2) as usize) % NODES;
        let other = (0..NODES).find(|it| ![leader, one].contains(it)).expect("there are three");
        let pairs = [[one, leader], [one, other]];
        pauses.extend(play_round(&cluster, network, &pairs[round as usize % 2..])?);
    }
    let mut report = Report::default();
    let (p50, max) = middle_and_max(&pauses);
    report.note(format!("seed {}, tls-cluster {is_encrypted}; {rounds} rounds of {CUT:?}; a client's longest pause: p50 {p50:.3} s", context.seed));
    report.at_most("the same, max", max, PAUSE_LIMIT_S, "s");
    let logged = |text| cluster.nodes.iter().map(|node| Ok(node.logged(text)? as u64)).sum::<Result<u64>>();
    report.exactly("failovers", logged("is down")?, 0);
    report.exactly(
        "tunnels that have ended",
        logged("no longer go through")?,
        2 * (rounds + rounds.div_ceil(2)),
    );
    for victim in 0..NODES {
        report.at_most(
            "a node that gets no large packets is failed over after",
            lose_large(&cluster, network, victim)?,
            FAILOVER_LIMIT_S,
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

/// Separates one pair after the other. Returns the longest pause at each end of the first.
fn play_round(cluster: &Cluster, network: &Network, pairs: &[[usize; 2]]) -> Result<Vec<Duration>> {
    let nodes = cluster.addresses();
    let [one, other] = pairs[0];
    let keys_of = |at: usize, primary: usize| {
        keys_by_primary(&nodes[at], &nodes[primary].name, KEYS)
            .map(|keys| [keys.there, keys.elsewhere].concat())
    };
    let clients = [(&nodes[one], keys_of(one, other)?), (&nodes[other], keys_of(other, one)?)];
    thread::scope(|scope| {
        let end = Instant::now() + BEFORE + CUT + AFTER;
        let writers: Vec<_> =
            clients.iter().map(|(node, keys)| scope.spawn(move || write_until(end, node, keys))).collect();
        sleep(BEFORE);
        for &[one, other] in pairs {
            network.lose(&[(one, other), (other, one)].map(|(from, to)| Loss { from, to, percent: 100 }))?;
            sleep(CUT / pairs.len() as u32);
            let metrics = HttpClient::new(nodes[one].http, CUT).request("GET", "/metrics", b"")?.body;
            let expected = format!("hypercache_tunnels{{node=\"{}\"}} 1", nodes[one].name);
            if !String::from_utf8(metrics)?.lines().any(|line| line == expected) {
                return Err(format!("the metrics of {} show no tunnel", nodes[one].name).into());
            }
        }
        network.lose(&[])?;
        writers.into_iter().map(|writer| writer.join().expect("a writer does not panic")).collect()
    })
}

/// Increments a counter in the slot of each key in turn, which must happen exactly once. Returns the longest pause.
fn write_until(end: Instant, node: &NodeAddress, keys: &[String]) -> Result<Duration> {
    let mut client = RespClient::connect(node.resp, CUT)?;
    let mut longest = Duration::ZERO;
    let keys: Vec<String> = keys.iter().map(|key| format!("{{{key}}}{}", node.name)).collect();
    keys.iter().try_for_each(|key| client.count(&["DEL", key]).map(drop))?;
    for count in (1..).take_while(|_| Instant::now() < end) {
        for key in &keys {
            sleep(WRITE_PACE);
            let began = Instant::now();
            let reply = client.command(&["INCR", key])?;
            if reply != Reply::Integer(count) {
                return Err(format!("increment {count} at {} was answered {reply:?}", node.name).into());
            }
            longest = longest.max(began.elapsed());
        }
    }
    Ok(longest)
}
