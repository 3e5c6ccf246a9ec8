//! Three default nodes that are some distance apart, beside one Valkey that is as far from its clients.
//!
//! Our clients are beside one node. The distance is that of [`DelayProxy`], whose threads share the two
//! processors with servers and load.

use super::results::{Grid, Results, grouped, midmean};
use super::turns::{Strings, in_turns};
use super::{BASELINE, OURS, Settings};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::delay::DelayProxy;
use harness::generator::{Found, Generator};
use harness::resp_client::{RespClient, encode};
use harness::servers::{BOTH_PROCESSORS, Running, Target};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const ROUND_TRIPS_US: [u32; 3] = [200, 1_000, 5_000];
const KEYS: u64 = 10_000;
/// Requests a second. Fifty connections can send that many at two of the longest round trips each.
const FIXED_RATE: u32 = 2_000;
const PIPELINE: u64 = 50;
const TIMEOUT: Duration = Duration::from_secs(30);

/// What one client sends in pipelines: a title, and the commands of one request, with `#` for its number.
const PIPELINED: &[(&str, &[&str])] = &[
    ("SET", &["SET string:# 1"]),
    ("ZADD", &["ZADD sorted:# 1 a"]),
    ("MULTI with INCR and EXPIRE", &["MULTI", "INCR counter:#", "EXPIRE counter:# 60", "EXEC"]),
    ("script with INCR", &["EVAL return(redis.call('INCR',KEYS[1])) 1 counter:#"]),
];

/// Where clients connect: HyperCache, then Valkey.
type Servers = [SocketAddr; 2];

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let columns = ["request", "HyperCache", "Valkey", "over Valkey"];
    let mut rates = Grid::new("Requests a second", "round trip", columns);
    let title = format!("Latency in ms at {} requests a second, p50 / p99", grouped(FIXED_RATE.into()));
    let mut latencies = Grid::new(&title, "round trip", columns.into_iter().take(3));
    let data = Strings { keys: settings.keys(KEYS), value_bytes: 64 };
    for micros in ROUND_TRIPS_US {
        let round_trip = Duration::from_micros(micros.into());
        let cluster = Cluster::formed(&settings.binary, &Options { round_trip, ..Options::nodes(3) })?;
        let valkey = Running::start(&targets[BASELINE], BOTH_PROCESSORS, 1)?;
        let proxy = DelayProxy::start(valkey.address, round_trip)?;
        let mut servers: Servers = [cluster.nodes[0].address.resp, proxy.address];
        let distance = format!("{} ms", f64::from(micros) / 1e3);
        let ping_ms = 1e3 / pipelined_rate(proxy.address, &["PING"], 1, settings.turn)?;
        results.notes.push(format!("At {distance}, a PING of that Valkey takes {ping_ms:.2} ms"));
        for server in servers {
            generator(settings, server).fill(data.keys, data.value_bytes, None)?;
        }
        for command in ["GET", "SET"] {
            let options = format!("--command {}", command.to_lowercase());
            let turns = load(settings, servers, data, &options)?;
            let found = turns.iter().map(|turns| midmean(turns.iter().map(|it| it.rate)));
            rates.push(&distance, rate_cells(format!("{command}, 50 clients"), found));
            let turns = load(settings, servers, data, &format!("{options} --rate {FIXED_RATE}"))?;
            latencies.push(
                &distance,
                [command.to_owned(), latency_cell(&turns[OURS]), latency_cell(&turns[BASELINE])],
            );
        }
        for (title, commands) in PIPELINED {
            let turns = in_turns(settings.rounds, &mut servers, |server, _| {
                pipelined_rate(*server, commands, PIPELINE, settings.turn)
            })?;
            rates.push(
                &distance,
                rate_cells(format!("{title}, one pipeline"), turns.into_iter().map(midmean)),
            );
        }
    }
    results.grids.extend([rates, latencies]);
    Ok(())
}

fn generator(settings: &Settings, address: SocketAddr) -> Generator<'_> {
    Generator { binary: &settings.binary, processors: BOTH_PROCESSORS, address, protocol: "resp" }
}

/// Each server's turns under `hypercache bench` with these options.
fn load(settings: &Settings, mut servers: Servers, data: Strings, options: &str) -> Result<Vec<Vec<Found>>> {
    in_turns(settings.rounds, &mut servers, |server, round| {
        Ok(data.sample(&generator(settings, *server), &[], options, settings.turn, round)?.found)
    })
}

/// Requests a second of one client that sends `depth` at a time. Fails on an error reply.
fn pipelined_rate(server: SocketAddr, commands: &[&str], depth: u64, turn: Duration) -> Result<f64> {
    let mut client = RespClient::connect(server, TIMEOUT)?;
    let began = Instant::now();
    let mut sent = 0;
    while began.elapsed() < turn {
        let mut bytes = Vec::new();
        for number in sent..sent + depth {
            for command in commands {
                let line = command.replace('#', &(number % KEYS).to_string());
                encode(&line.split(' ').collect::<Vec<_>>(), &mut bytes);
            }
        }
        client.pipeline(&bytes, commands.len() * depth as usize)?;
        sent += depth;
    }
    Ok(sent as f64 / began.elapsed().as_secs_f64())
}

fn rate_cells(title: String, rates: impl Iterator<Item = f64>) -> [String; 4] {
    let rates: Vec<f64> = rates.collect();
    let cell = |place: usize| grouped(rates[place].round() as u64);
    [title, cell(OURS), cell(BASELINE), format!("{:.2}x", rates[OURS] / rates[BASELINE])]
}

fn latency_cell(turns: &[Found]) -> String {
    let p50 = midmean(turns.iter().map(|it| it.latency_us.p50 / 1e3));
    let p99 = midmean(turns.iter().map(|it| it.latency_us.p99 / 1e3));
    format!("{p50:.2} / {p99:.2}")
}
