//! Many clients on three nodes miss one key at once: one of them loads it, and all get the value.

use harness::Result;
use harness::cluster::{Cluster, NodeAddress, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::sync::Barrier;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

const NODES: usize = 3;
const CLIENTS: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(60);
/// The lease and the timeout of a client that lives, in milliseconds.
const LONG_MS: &str = "50000";
const LOAD_TIME: Duration = Duration::from_millis(200);
/// The lease of the holder that dies.
const LEASE: Duration = Duration::from_secs(1);
/// How much later than the end of that lease the next client may get its token, on a busy machine.
const DELAY_MAX: Duration = Duration::from_secs(1);
/// Leases count in whole milliseconds, from the start of the turn that grants them.
const CLOCK_GRAIN: Duration = Duration::from_millis(50);
const VALUE: &str = "loaded";

/// Each round has a stampede on a free key, and one on a key whose holder has died.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
    let nodes = cluster.addresses();
    let connect = |number: usize| RespClient::connect(nodes[number % NODES].resp, TIMEOUT);
    let mut clients = (0..CLIENTS).map(connect).collect::<std::io::Result<Vec<_>>>()?;
    let rounds = context.rounds(10, 1);
    let (mut most_loads, mut shortest, mut longest) = (0, Duration::MAX, Duration::ZERO);
    for round in 0..rounds {
        most_loads = most_loads.max(stampede(&mut clients, &format!("free:{round}"))?.len());
        let (key, mut holder) = (format!("orphan:{round}"), connect(round as usize)?);
        let asked_at = Instant::now();
        get(&mut holder, &key, &LEASE.as_millis().to_string())?.ok_or("the first client got no token")?;
        drop(holder);
        let loads = stampede(&mut clients, &key)?;
        let waited = loads.first().ok_or("no client loaded the value")?.duration_since(asked_at);
        (most_loads, shortest, longest) =
            (most_loads.max(loads.len()), shortest.min(waited), longest.max(waited));
    }
    let mut report = Report::default();
    report.note(format!("{CLIENTS} clients on {NODES} nodes each got the value of {} keys", 2 * rounds));
    report.exactly("most loads of one key", most_loads as u64, 1);
    report.exactly("fills that the nodes counted", total(&nodes, "cache_fills")?, 2 * rounds);
    report.exactly("leases left", total(&nodes, "cache_leases")?, 0);
    let (least, most) = (LEASE.saturating_sub(CLOCK_GRAIN).as_secs_f64(), (LEASE + DELAY_MAX).as_secs_f64());
    report.at_least("next token after a dead holder's, soonest", shortest.as_secs_f64(), least, "s");
    report.at_most("next token after a dead holder's, latest", longest.as_secs_f64(), most, "s");
    Ok(report)
}

/// All clients read the key through the cache; the times at which any got a token.
fn stampede(clients: &mut [RespClient], key: &str) -> Result<Vec<Instant>> {
    let start = Barrier::new(clients.len());
    let read = |client: &mut RespClient| {
        start.wait();
        read_through(client, key).map_err(|error| error.to_string())
    };
    thread::scope(|scope| {
        let threads: Vec<_> = clients.iter_mut().map(|client| scope.spawn(|| read(client))).collect();
        let mut loads = Vec::new();
        for thread in threads {
            loads.extend(thread.join().map_err(|_| "a client panicked")??);
        }
        Ok(loads)
    })
}

fn read_through(client: &mut RespClient, key: &str) -> Result<Option<Instant>> {
    let Some(token) = get(client, key, LONG_MS)? else { return Ok(None) };
    let granted_at = Instant::now();
    sleep(LOAD_TIME);
    client.count(&["CACHE.FILL", key, &token, VALUE])?;
    Ok(Some(granted_at))
}

/// The token of a miss, or `None` for a hit with the right value.
fn get(client: &mut RespClient, key: &str, lease_ms: &str) -> Result<Option<String>> {
    let reply = client.command(&["CACHE.GET", key, "LEASE", lease_ms, "WAIT", LONG_MS])?;
    match if let Reply::Array(items) = &reply { items.as_slice() } else { &[] } {
        [Reply::Bulk(state), Reply::Bulk(value), Reply::Nil]
            if state == b"hit" && value == VALUE.as_bytes() =>
        {
            Ok(None)
        }
        [Reply::Bulk(state), Reply::Nil, Reply::Bulk(token)] if state == b"miss" => {
            Ok(Some(String::from_utf8_lossy(token).into_owned()))
        }
        _ => Err(format!("CACHE.GET was answered {reply:?}").into()),
    }
}

fn total(nodes: &[NodeAddress], field: &str) -> Result<u64> {
    nodes.iter().map(|node| RespClient::connect(node.resp, TIMEOUT)?.figure("stats", field)).sum()
}
