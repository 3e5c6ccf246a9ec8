//! Commands on a part of a large value, on a node that compresses and on one that does not.

use super::group::{Group, Shape};
use super::reference::{MEGABYTES, Reference};
use super::results::{Bound, Grid, Results, midmean};
use super::turns::in_turns;
use super::{OURS, Settings};
use harness::Result;
use harness::resp_client::{RespClient, encode};
use harness::servers::Target;
use std::time::Duration;
use stdx::Random;

const BITMAPS: u64 = 80;
const BITS: u64 = 1_000_000;
const HASHES: u64 = 250;
const FIELDS: u64 = 200;
const PIPELINE: u64 = 100;
const REQUESTS: u64 = 100_000;
/// Titles, the keys of the reference load beside the large values, and the limit for the CPU time with compression.
/// A quarter more is within the noise.
const FILLS: [(&str, u64, f64); 2] = [("two thirds full", 28_000, 1.25), ("full", 400_000, 3.0)];

type Request = fn(&mut Random) -> String;

const REQUESTS_BY_NAME: [(&str, Request); 5] = [
    ("SETBIT", |it| format!("SETBIT bits:{} {} {}", it.below(BITMAPS), it.below(BITS), it.below(2))),
    ("GETBIT", |it| format!("GETBIT bits:{} {}", it.below(BITMAPS), it.below(BITS))),
    ("HGET", |it| format!("HGET hash:{} field:{}", it.below(HASHES), it.below(FIELDS))),
    ("HINCRBY", |it| format!("HINCRBY hash:{} field:{} 1", it.below(HASHES), it.below(FIELDS))),
    ("HLEN", |it| format!("HLEN hash:{}", it.below(HASHES))),
];

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    let reference = Reference::new(settings, 1)?;
    let mut grid = Grid::new(
        "CPU time per request in us",
        "",
        ["request", "default", "`compression no`", "ratio", "limit"],
    );
    for (title, keys, limit) in FILLS {
        let start = |mode| -> Result<Group> {
            let flags = [
                "--maxmemory",
                &format!("{MEGABYTES}mb"),
                "--maxmemory-policy",
                "allkeys-lru",
                "--compression",
                mode,
            ];
            let group = Group::start(&targets[OURS], Shape::ONE, &flags)?;
            reference.set(&mut group.connect()?, &(0..keys.min(reference.keys())).collect::<Vec<_>>())?;
            create_large_values(&mut group.connect()?)?;
            await_dictionaries(&mut group.connect()?)?;
            Ok(group)
        };
        let mut groups = [start("auto")?, start("no")?];
        for (name, request) in REQUESTS_BY_NAME {
            let turns = in_turns(settings.rounds, &mut groups, |group, round| {
                let (random, requests) = (&mut Random::seeded(round as u64), settings.keys(REQUESTS));
                group.cpu_us_of(|| send(&mut group.connect()?, (0..requests).map(|_| request(random))))
            })?;
            let costs: Vec<f64> = turns.into_iter().map(midmean).collect();
            let ratio = costs[0] / costs[1];
            results.limit(
                &format!("{name} over that without compression ({title})"),
                ratio,
                Bound::AtMost(limit),
            );
            let figures = [
                format!("{:.2}", costs[0]),
                format!("{:.2}", costs[1]),
                format!("{ratio:.2}x"),
                format!("{limit}x"),
            ];
            grid.push(title, [name.to_owned()].into_iter().chain(figures));
        }
    }
    results.grids.push(grid);
    Ok(())
}

/// They are trained once, and are no cost of the requests.
fn await_dictionaries(client: &mut RespClient) -> Result<()> {
    const LOOKS_MAX: usize = 120;
    for _ in 0..LOOKS_MAX {
        std::thread::sleep(Duration::from_millis(250));
        if client.figure("memory", "compression_running")? == 0 {
            return Ok(());
        }
    }
    Err("compression does not come to rest".into())
}

/// Each with one command, as cold values are. A long field makes a hash a table, which is slow to rebuild.
fn create_large_values(client: &mut RespClient) -> Result<()> {
    let fields: String = (0..FIELDS).map(|field| format!(" field:{field} {}", field * 1_000)).collect();
    let bitmaps = (0..BITMAPS).map(|number| format!("SETBIT bits:{number} {} 1", BITS - 1));
    let hashes = (0..HASHES).map(|number| format!("HSET hash:{number}{fields} about {}", "text".repeat(20)));
    send(client, bitmaps.chain(hashes)).map(drop)
}

/// Returns how many they were.
fn send(client: &mut RespClient, lines: impl Iterator<Item = String>) -> Result<u64> {
    let lines: Vec<String> = lines.collect();
    for batch in lines.chunks(PIPELINE as usize) {
        let mut requests = Vec::new();
        batch.iter().for_each(|line| encode(&line.split(' ').collect::<Vec<_>>(), &mut requests));
        client.pipeline(&requests, batch.len())?;
    }
    Ok(lines.len() as u64)
}
