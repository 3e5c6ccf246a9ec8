//! Whether growing ever makes one command wait.

use super::results::{Grid, Results, grouped};
use super::turns::in_turns;
use super::{Settings, names, with_floor};
use harness::Result;
use harness::load::pin_to;
use harness::resp_client::encode;
use harness::servers::{LOAD_PROCESSOR, Running, SERVER_PROCESSOR, Target};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const KEYS: u64 = 1_200_000;
const KEYS_LONG: u64 = 20_000_000;
const PIPELINE: u64 = 16;
/// How often each server grows from nothing.
const REPEATS: usize = 3;
/// Keys per window: the exact point at which a table grows may vary between runs.
const KEYS_PER_WINDOW: u64 = 16_000;
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    measure(settings.keys(KEYS), targets, results)
}

pub(super) fn long(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    measure(settings.keys(KEYS_LONG), targets, results)
}

/// The slowest batch of SETs while keys are added in sequence over one connection. Each server repeats this,
/// to show which delay recurs at about the same key count: a shared machine stalls occasionally, but hardly
/// ever at the same point.
fn measure(keys: u64, targets: &[Target], results: &mut Results) -> Result<()> {
    pin_to(LOAD_PROCESSOR.parse()?)?;
    let mut targets = with_floor(targets)?;
    let servers = in_turns(REPEATS, &mut targets, |target, _| grow(target, keys))?;
    let millis = |wait: Option<Duration>| format!("{:.2}", wait.unwrap_or_default().as_secs_f64() * 1e3);
    let recurring = |repeats: &Vec<Vec<Duration>>| {
        (0..repeats[0].len()).filter_map(|window| repeats.iter().map(|windows| windows[window]).min()).max()
    };
    let title = format!("Slowest batch of {PIPELINE} SETs while growing to {} keys", grouped(keys));
    let mut grid = Grid::new(&title, "ms", names(&targets));
    grid.push(format!("at the same point in {REPEATS} runs"), servers.iter().map(recurring).map(millis));
    grid.push("in any run", servers.iter().map(|repeats| millis(repeats.iter().flatten().copied().max())));
    results.grids.push(grid);
    Ok(())
}

/// Adds the keys to an empty server; returns the slowest batch of each window.
fn grow(target: &Target, keys: u64) -> Result<Vec<Duration>> {
    let server = Running::start(target, SERVER_PROCESSOR, 1)?;
    let mut stream = TcpStream::connect(server.address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    let expected = b"+OK\r\n".repeat(PIPELINE as usize);
    let (mut request, mut replies) = (Vec::new(), vec![0; expected.len()]);
    let mut windows = vec![Duration::ZERO; keys.div_ceil(KEYS_PER_WINDOW) as usize];
    (0..PIPELINE).for_each(|place| encode(&["SET", &format!("{place:016}"), "8 bytes."], &mut request));
    let command_bytes = request.len() / PIPELINE as usize;
    let key_at = "*3\r\n$3\r\nSET\r\n$16\r\n".len();
    for first in (0..keys).step_by(PIPELINE as usize) {
        let prefix = format!("key:{first:010}");
        for command in request.chunks_mut(command_bytes) {
            command[key_at..][..prefix.len()].copy_from_slice(prefix.as_bytes());
        }
        let asked = Instant::now();
        stream.write_all(&request)?;
        stream.read_exact(&mut replies)?;
        let took = asked.elapsed();
        if replies != expected {
            return Err(format!("{}: {}", target.name, String::from_utf8_lossy(&replies)).into());
        }
        let slowest = &mut windows[(first / KEYS_PER_WINDOW) as usize];
        *slowest = took.max(*slowest);
    }
    if !target.is_floor() {
        server.expect_keys(keys, target.name)?;
    }
    Ok(windows)
}
