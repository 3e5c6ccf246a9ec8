//! What TLS costs one node: its commands by `redis-benchmark`, and its handshakes by `openssl s_time`.

use super::results::{Grid, Results, midmean};
use super::turns::{Contenders, Speed};
use super::{Settings, names, redis_benchmark};
use harness::Result;
use harness::generator::words;
use harness::kernel_counts::run_time;
use harness::ports::free_ports;
use harness::resp_client::{Reply, RespClient};
use harness::servers::{LOAD_PROCESSOR, Running, Target};
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
/// Titles, options of `redis-benchmark`, and requests in a turn. Its handshakes must be few beside those. SET makes the keys.
const WORKLOADS: [(&str, &str, u64); 3] = [
    ("SET, pipeline 16", "-t set -P 16", 3_000_000),
    ("GET, pipeline 16", "-t get -P 16", 3_000_000),
    ("GET", "-t get", 300_000),
];

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let dir = settings.root.join("target/artefacts");
    std::fs::create_dir_all(&dir)?;
    let [certificate, key] = ["bench.crt", "bench.key"].map(|name| dir.join(name).display().to_string());
    let request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost";
    openssl(
        &[&request.split(' ').collect::<Vec<_>>()[..], &["-out", &certificate, "-keyout", &key]].concat(),
    )?;
    let ports: Vec<String> = free_ports(targets.len())?.iter().map(u16::to_string).collect();
    let common = ["--tls-cert-file", &certificate, "--tls-key-file", &key, "--tls-auth-clients", "no"];
    let flags: Vec<Vec<&str>> =
        ports.iter().map(|port| [&common[..], &["--tls-port", port]].concat()).collect();
    let mut contenders =
        Contenders::start_each(targets.iter().zip(flags.iter().map(Vec::as_slice)), |_| Ok(()))?;

    let mut grid = Grid::new(Speed::TITLE, "over TLS", names(targets));
    for (title, options, requests) in WORKLOADS {
        let requests = settings.keys(requests);
        let line = format!("--tls --insecure -d 64 -r 100000 -n {requests} {options}");
        let arguments = words(&line.split(' ').collect::<Vec<_>>());
        let turns = contenders.measure(settings.rounds.div_ceil(2), |server, _| {
            let (port, before) = (tls_port(server)?, run_time(server.pid())?);
            let rate = redis_benchmark::load(settings, port, &arguments)?;
            Ok(Speed {
                rate,
                cpu_us: (run_time(server.pid())? - before).as_secs_f64() * 1e6 / requests as f64,
            })
        })?;
        grid.push(title, Speed::cells(&turns.iter().map(|turns| Speed::over(turns)).collect::<Vec<_>>()));
    }
    let turns = contenders.measure(settings.rounds.div_ceil(2), |server, _| handshake_ms(server))?;
    grid.push("handshake, RSA 2048", turns.into_iter().map(|ms| format!("{:.2} ms", midmean(ms))));
    results.grids.push(grid);
    Ok(())
}

/// The server's CPU time for one.
fn handshake_ms(server: &Running) -> Result<f64> {
    let (address, before) = (format!("127.0.0.1:{}", tls_port(server)?), run_time(server.pid())?);
    let text = openssl(&["s_time", "-connect", &address, "-new", "-time", "1"])?;
    let count = text.lines().find_map(|line| line.split_once(" connections in ")?.0.parse::<f64>().ok());
    let count = count.ok_or_else(|| format!("openssl s_time tells no count: {text}"))?;
    Ok((run_time(server.pid())? - before).as_secs_f64() * 1e3 / count)
}

fn tls_port(server: &Running) -> Result<u16> {
    match RespClient::connect(server.address, TIMEOUT)?.command(&["CONFIG", "GET", "tls-port"])? {
        Reply::Array(ref pair) if let [_, Reply::Bulk(port)] = &pair[..] => {
            Ok(str::from_utf8(port)?.parse()?)
        }
        other => Err(format!("CONFIG GET tls-port: {other:?}").into()),
    }
}

fn openssl(arguments: &[&str]) -> Result<String> {
    let output = Command::new("taskset").args(["-c", LOAD_PROCESSOR, "openssl"]).args(arguments).output()?;
    if !output.status.success() {
        return Err(format!("openssl {}: {}", arguments[0], String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
