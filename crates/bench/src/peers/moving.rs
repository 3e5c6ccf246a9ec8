//! The time to move half of the data to a new node. Ours joins; Valkey's is added with CLUSTER MEET and gets
//! its slots in one atomic migration, Valkey's fastest method.

use super::results::{Bound, Grid, Results, median};
use super::{BASELINE, OURS, Settings, progress};
use harness::Result;
use harness::generator::{Generator, words};
use harness::ports::free_ports;
use harness::resp_client::{Reply, RespClient};
use harness::servers::{BOTH_PROCESSORS, Running, Target};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// Four gigabytes, so that two move.
const KEYS: u64 = 4_000_000;
const VALUE_BYTES: u64 = 1_000;
const ROUNDS_MAX: usize = 3;
const SLOTS: i64 = 16_384;
const LIMIT: f64 = 1.5;
const POLL: Duration = Duration::from_millis(10);
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Rounds of both, and the ratio of their medians.
pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let (ours, valkey) = (&targets[OURS], &targets[BASELINE]);
    let mut times = [Vec::new(), Vec::new()];
    for round in 1..=settings.rounds.min(ROUNDS_MAX) {
        let took = [joined(settings, ours)?, migrated(settings, valkey)?].map(|time| time.as_secs_f64());
        progress(&format!(
            "round {round} half of the data moved in {:.2} s, Valkey {:.2} s",
            took[0], took[1]
        ));
        times.iter_mut().zip(took).for_each(|(times, took)| times.push(took));
    }
    let [Some(our_time), Some(their_time)] = times.map(median) else { return Ok(()) };
    let gigabytes = (settings.keys(KEYS) / 2 * VALUE_BYTES) as f64 / 1e9;
    let title = format!("Seconds until a new node has half of the data, {gigabytes:.1} GB in values of 1 KB");
    let mut grid = Grid::new(&title, "", [ours.name, valkey.name]);
    grid.push("median", vec![format!("{our_time:.2}"), format!("{their_time:.2}")]);
    results.grids.push(grid);
    let what = "speed of moving data to a new node";
    results.limit(what, their_time / our_time, Bound::AtLeast(LIMIT));
    Ok(())
}

/// Timed from the start of the second process.
fn joined(settings: &Settings, target: &Target) -> Result<Duration> {
    let first = Running::start(target, BOTH_PROCESSORS, 1)?;
    fill(settings, &first, target.name)?;
    let mut client = RespClient::connect(first.address, WAIT_MAX)?;
    let Reply::Bulk(nodes) = client.command(&["CLUSTER", "NODES"])? else {
        return Err("CLUSTER NODES is no text".into());
    };
    let nodes = String::from_utf8(nodes)?;
    let gossip: String =
        nodes.chars().skip_while(|c| *c != '@').skip(1).take_while(char::is_ascii_digit).collect();
    let begun = Instant::now();
    let join = words(&["--node-id", "second", "--join", &format!("127.0.0.1:{gossip}")]);
    let second = Running::start_with(target, BOTH_PROCESSORS, 1, &join)?;
    wait_for_half(&mut client, &second, begun)
}

/// Timed from the migration command.
fn migrated(settings: &Settings, target: &Target) -> Result<Duration> {
    let bus_ports = free_ports(2)?;
    let start = |bus_port: u16| {
        let more = words(&["--cluster-enabled", "yes", "--cluster-port", &bus_port.to_string()]);
        Running::start_with(target, BOTH_PROCESSORS, 1, &more)
    };
    let (first, second) = (start(bus_ports[0])?, start(bus_ports[1])?);
    let mut client = RespClient::connect(first.address, WAIT_MAX)?;
    expect_ok(client.command(&["CLUSTER", "ADDSLOTSRANGE", "0", &(SLOTS - 1).to_string()])?)?;
    let port = second.address.port().to_string();
    expect_ok(client.command(&["CLUSTER", "MEET", "127.0.0.1", &port, &bus_ports[1].to_string()])?)?;
    wait_until_whole(&mut client)?;
    fill(settings, &first, target.name)?;
    let Reply::Bulk(id) = RespClient::connect(second.address, WAIT_MAX)?.command(&["CLUSTER", "MYID"])?
    else {
        return Err("CLUSTER MYID is no text".into());
    };
    let last = (SLOTS / 2 - 1).to_string();
    let id = String::from_utf8(id)?;
    let begun = Instant::now();
    expect_ok(client.command(&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", "0", &last, "NODE", &id])?)?;
    wait_for_half(&mut client, &second, begun)
}

/// A node of a Valkey cluster refuses everything for some seconds after it was given slots.
fn wait_until_whole(client: &mut RespClient) -> Result<()> {
    let asked = Instant::now();
    while asked.elapsed() < WAIT_MAX {
        if let Reply::Bulk(info) = client.command(&["CLUSTER", "INFO"])?
            && info.starts_with(b"cluster_state:ok")
        {
            return Ok(());
        }
        sleep(POLL);
    }
    Err("the cluster does not become whole".into())
}

fn fill(settings: &Settings, server: &Running, name: &str) -> Result<()> {
    let keys = settings.keys(KEYS);
    Generator::new(&settings.binary, server).fill(keys, VALUE_BYTES, None)?;
    server.expect_keys(keys, name)
}

fn expect_ok(reply: Reply) -> Result<()> {
    if reply == Reply::Simple("OK".to_owned()) { Ok(()) } else { Err(format!("{reply:?}").into()) }
}

/// Waits until `new` is the primary of half of the slots, as `client`'s server says.
fn wait_for_half(client: &mut RespClient, new: &Running, begun: Instant) -> Result<Duration> {
    let port = Reply::Integer(i64::from(new.address.port()));
    while begun.elapsed() < WAIT_MAX {
        let Reply::Array(ranges) = client.command(&["CLUSTER", "SLOTS"])? else {
            return Err("CLUSTER SLOTS is no array".into());
        };
        let mut owned = 0;
        for range in ranges {
            let Reply::Array(range) = range else { continue };
            if let [Reply::Integer(from), Reply::Integer(to), Reply::Array(primary), ..] = &range[..]
                && primary.get(1) == Some(&port)
            {
                owned += to - from + 1;
            }
        }
        if owned >= SLOTS / 2 {
            return Ok(begun.elapsed());
        }
        sleep(POLL);
    }
    Err("half of the slots has not moved".into())
}
