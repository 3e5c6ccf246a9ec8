//! The memory of an index over words that hardly repeat, such as the ids in a log, and that of a large result.

use super::model::{call, exchange, text, words};
use harness::Result;
use harness::cluster::{Cluster, Options, peak_resident_bytes};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::RespClient;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use stdx::Random;

const LIMIT_BYTES: f64 = 24.0 * 1024.0 * 1024.0;
/// Their index takes twice the limit, so a third of them fit.
const KEYS: u64 = 15_000;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Long enough for memory to count as overhead, and for keys to be evicted for it.
const HELD: Duration = Duration::from_secs(3);
const CREATE: &str = "FT.CREATE i SCHEMA t TEXT";
const COUNT: &str = "FT.SEARCH i * LIMIT 0 0";

pub(crate) fn run(context: &Context) -> Result<Report> {
    let cluster = Cluster::formed(&context.binary, &Options::nodes(1))?;
    let client = &mut RespClient::connect(cluster.nodes[0].address.resp, TIMEOUT)?;
    let percent = |client: &mut RespClient, name| -> Result<f64> {
        Ok(100.0 * client.figure("memory", name)? as f64 / LIMIT_BYTES)
    };
    let mut report = Report::default();
    call(client, &format!("CONFIG SET maxmemory {LIMIT_BYTES}"))?;

    (0..KEYS).try_for_each(|key| write(client, key, key))?;
    call(client, CREATE)?;
    let reply = count_past(client, "being built")?;
    report.require("an index that cannot fit says so", reply.contains("does not fit"), &reply);
    report.require_ok("FT.INFO answers", call(client, "FT.INFO i").map(drop));
    report.at_most("memory under noeviction", percent(client, "used_memory")?, 110.0, "%");

    call(client, "CONFIG SET maxmemory-policy allkeys-lru")?;
    report.at_least("keys found under allkeys-lru", count_past(client, "Timeout")?.parse()?, 3_500.0, "");

    // Each word outlives the first key that had it.
    call(client, "FLUSHALL SYNC")?;
    call(client, CREATE)?;
    (0..800).try_for_each(|key| write(client, key, key % 400))?;
    for (deleted, left) in [(0..400, "400"), (400..790, "10")] {
        count_past(client, "Timeout")?;
        deleted.into_iter().try_for_each(|key| call(client, &format!("DEL {key}")).map(drop))?;
        let found = count_past(client, "Timeout")?;
        report.require(&format!("{left} keys are found"), found == left, &found);
        let uncounted = percent(client, "used_memory")? - percent(client, "used_memory_dataset")?;
        report.at_most(&format!("memory beside the data of {left} keys"), uncounted, 25.0, "%");
    }
    large_rows(context, &mut report)?;
    full_cache(context, &mut report)?;
    full_cluster(context, &mut report)?;
    Ok(report)
}

/// What searches hold takes nothing from the keys.
fn full_cache(context: &Context, report: &mut Report) -> Result<()> {
    let cluster = Cluster::formed(&context.binary, &Options::nodes(1))?;
    let client = &mut RespClient::connect(cluster.nodes[0].address.resp, TIMEOUT)?;
    let full = fill(client, 32, 100, report)?;
    call(client, "FT.AGGREGATE i * LOAD 1 @__key SORTBY 2 @n ASC MAX 100000 WITHCURSOR COUNT 10")?;
    let left = keys_after_a_while(client)?;
    report.at_most("keys evicted for a sorted cursor", 100.0 * (1.0 - left / full), 1.0, "%");
    // More than run at a time, so that there is no moment without one.
    beside_readers(&[cluster.nodes[0].address.resp; 12], 3_000, || {
        std::thread::sleep(HELD);
        Ok(())
    })?;
    report.at_most(
        "keys evicted for large pages",
        100.0 * (1.0 - keys_after_a_while(client)? / left),
        1.0,
        "%",
    );
    Ok(())
}

/// Nor do their results pile up while they wait for the slowest primary.
fn full_cluster(context: &Context, report: &mut Report) -> Result<()> {
    const NODE_BYTES: f64 = 64.0 * 1024.0 * 1024.0;
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(3).flag("--maxmemory", "64mb"))?;
    let client = &mut RespClient::connect(cluster.nodes[0].address.resp, TIMEOUT)?;
    let (full, addresses) =
        (fill(client, 64, 250, report)?, Vec::from_iter(cluster.nodes.iter().map(|it| it.address.resp)));
    let peak = beside_readers(&addresses.repeat(20), 1_000, || {
        let mut clients = Vec::new();
        for address in &addresses {
            clients.push(RespClient::connect(*address, TIMEOUT)?);
        }
        cluster.add_node()?;
        let (began, mut peak) = (Instant::now(), 0);
        while began.elapsed() < HELD || cluster.wait_settled(4, Duration::ZERO).is_err() {
            for client in &mut clients {
                peak = peak.max(client.figure("memory", "used_memory")?);
            }
            if began.elapsed() > 3 * TIMEOUT {
                return Err("the join does not end".into());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(peak as f64)
    })?;
    report.at_most(
        "memory of a node while 60 clients read large pages and a node joins",
        100.0 * peak / NODE_BYTES,
        130.0,
        "%",
    );
    report.at_most("keys evicted meanwhile", 100.0 * (1.0 - keys_after_a_while(client)? / full), 1.0, "%");
    Ok(())
}

/// Writes batches of 1,000 indexed documents, more than fit in the `megabytes` of each node, and returns how many stay.
fn fill(client: &mut RespClient, megabytes: u32, batches: u32, report: &mut Report) -> Result<f64> {
    call(client, &format!("CONFIG SET maxmemory {megabytes}mb maxmemory-policy allkeys-lru"))?;
    call(client, "FT.CREATE i SCHEMA n NUMERIC")?;
    for batch in 0..batches {
        let write = |key: u32| {
            let mut random = Random::seeded(key.into());
            let value = String::from_iter((0..50).map(|_| format!("{:016x}", random.next_u64())));
            words(&format!("HSET {key} n {key} t {value}"))
        };
        exchange(client, &Vec::from_iter((batch * 1_000..(batch + 1) * 1_000).map(write)))?;
    }
    let keys = keys_after_a_while(client)?;
    report.at_most("keys in the full cache, of those written", keys / f64::from(10 * batches), 90.0, "%");
    Ok(keys)
}

fn keys_after_a_while(client: &mut RespClient) -> Result<f64> {
    std::thread::sleep(HELD);
    Ok(count_past(client, "Timeout")?.parse()?)
}

/// Does something while a client at each address reads pages of so many rows. None may get an error.
fn beside_readers<T>(addresses: &[SocketAddr], rows: usize, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let has_ended = AtomicBool::new(false);
    let read = |address: &SocketAddr| -> Result<()> {
        let reader = &mut RespClient::connect(*address, TIMEOUT)?;
        while !has_ended.load(Relaxed) {
            call(reader, &format!("FT.SEARCH i * LIMIT 0 {rows}"))?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let spawn = |address| scope.spawn(move || read(address).map_err(|error| error.to_string()));
        let (readers, outcome) = (Vec::from_iter(addresses.iter().map(spawn)), work());
        has_ended.store(true, Relaxed);
        for reader in readers {
            reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        }
        outcome
    })
}

/// Each request names a field of 1 MB many times.
fn large_rows(context: &Context, report: &mut Report) -> Result<()> {
    let cluster = Cluster::formed(&context.binary, &Options::nodes(1))?;
    let (node, large) = (&cluster.nodes[0], format!("HSET k t {}", "x".repeat(1 << 20)));
    let client = &mut RespClient::connect(node.address.resp, TIMEOUT)?;
    for command in ["CONFIG SET maxmemory 64mb", CREATE, &large, COUNT] {
        call(client, command)?;
    }
    let before = peak_resident_bytes(node.pid()?)?;
    for (name, steps) in [
        ("GROUPBY", format!("GROUPBY 300{}", " @t".repeat(300))),
        ("APPLY", (0..120).map(|nth| format!("APPLY upper(@t) AS t{nth}")).collect::<Vec<_>>().join(" ")),
        ("format", format!("APPLY format('{}'{}) AS f", "%s".repeat(300), ",@t".repeat(300))),
    ] {
        let reply = text(&exchange(client, &[words(&format!("FT.AGGREGATE i * {steps}"))])?[0]);
        let start: String = reply.chars().take(100).collect();
        report.require(&format!("{name} is refused"), reply.contains("bytes for one result"), start);
    }
    let growth = (peak_resident_bytes(node.pid()?)? - before) as f64 / f64::from(1 << 20);
    report.at_most("what the refusals add to the peak of memory", growth, 32.0, "MB");
    Ok(())
}

fn write(client: &mut RespClient, key: u64, seed: u64) -> Result<()> {
    let mut random = Random::seeded(seed);
    let ids: Vec<_> = (0..100).map(|_| format!("{:x}", random.below(1 << 32))).collect();
    call(client, &format!("HSET {key} t {}", ids.join(","))).map(drop)
}

/// The first reply to a search that is no error with these words.
fn count_past(client: &mut RespClient, error: &str) -> Result<String> {
    let began = Instant::now();
    loop {
        let reply = text(&exchange(client, &[words(COUNT)])?[0]);
        if !reply.contains(error) || began.elapsed() > TIMEOUT {
            return Ok(reply);
        }
    }
}
