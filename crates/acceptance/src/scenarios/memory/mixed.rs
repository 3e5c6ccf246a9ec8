//! All clients that need much memory in transit, in random concurrent mixes, on three half-full nodes.

use super::cache::{Cache, MEGABYTE};
use super::clients;
use harness::Result;
use harness::context::Context;
use harness::report::Report;
use std::thread;
use std::time::{Duration, Instant};
use stdx::Random;

const NODES: usize = 3;
const LIMIT_MEGABYTES: u64 = 200;
const LARGE_BYTES: usize = 10 * MEGABYTE;
/// With the two large values, that is half of the limit.
const SMALL_PERCENT: u64 = 45;
const CLIENTS_AT_ONCE: usize = 4;
const KINDS: u64 = 7;
const STAY: Duration = Duration::from_secs(1);
/// After one round in this many, a node pauses under writes.
const PAUSE_ONE_IN: u64 = 6;

/// `--rounds` is the number of seconds.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let time = Duration::from_secs(context.rounds(600, 20));
    let mut cache = Cache::start(context, NODES, LIMIT_MEGABYTES)?;
    cache.fill(SMALL_PERCENT)?;
    let first = &cache.cluster.nodes[0].address;
    clients::set(first, "read", MEGABYTE)?;
    clients::set(first, "large", LARGE_BYTES)?;
    let (mut random, started, mut rounds) = (Random::seeded(context.seed), Instant::now(), 0);
    let peaks = cache.watch(|| {
        while started.elapsed() < time {
            play_round(&cache, &mut random)
                .map_err(|error| format!("seed {}, round {rounds}: {error}", context.seed))?;
            rounds += 1;
        }
        Ok(())
    })?;
    let mut report = Report::default();
    report.note(format!("seed {}; {rounds} rounds in {} s", context.seed, time.as_secs()));
    cache.judge(&mut report, "a working set of half the limit", peaks, LARGE_BYTES)?;
    Ok(report)
}

fn play_round(cache: &Cache, random: &mut Random) -> Result<()> {
    let drawn = [(); CLIENTS_AT_ONCE]
        .map(|()| [KINDS, NODES as u64, NODES as u64].map(|end| random.below(end) as usize));
    thread::scope(|scope| {
        let running = drawn.map(|choice| {
            scope.spawn(move || {
                client(cache, choice).map_err(|error| format!("{choice:?} among {drawn:?}: {error}"))
            })
        });
        running.into_iter().try_for_each(|client| client.join().expect("clients do not panic"))
    })?;
    if random.below(PAUSE_ONE_IN) == 0 {
        clients::write_during_pause(cache, random.below(NODES as u64) as usize)?;
    }
    Ok(())
}

fn client(cache: &Cache, [kind, node, other]: [usize; 3]) -> Result<()> {
    let [node, other] = [node, other].map(|index| &cache.cluster.nodes[index].address);
    match kind {
        0 => clients::read_pipeline(node, "read", 300),
        1 => clients::at_once(4, || clients::leave_unread(node, "read", 300, STAY)),
        2 => clients::at_once(10, || clients::put(node, "large", LARGE_BYTES)),
        3 => clients::at_once(10, || clients::download(node, "large", LARGE_BYTES)),
        4 => clients::at_once(10, || clients::set(node, "large", LARGE_BYTES)),
        5 => clients::flood_subscriber(node, other, 100 * MEGABYTE),
        _ => clients::at_once(4, || clients::overwrite(cache, node, STAY)),
    }
}
