//! Whether growing ever makes one command wait.

use super::memory::one_of_ours;
use super::results::{Direction, Grid, Results};
use super::workloads::GROWTH;
use super::{Settings, progress};
use harness::Result;
use harness::load::pin_to;
use harness::resp_client::encode;
use harness::servers::{FLOOR, LOAD_PROCESSOR, Running, SERVER_PROCESSOR, Target};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

const KEYS: u64 = 20_000_000;
const PIPELINE: u64 = 16;
/// How often each server grows from nothing.
const REPEATS: usize = 3;
/// Keys per window: the exact point at which a table grows may vary between runs.
const KEYS_PER_WINDOW: u64 = 16_000;
const LIMIT_MS: f64 = 2.0;
const AIM_MS: f64 = 0.5;
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// What a client has seen of one growth.
struct Growth {
    /// The slowest batch of each window.
    windows: Vec<Duration>,
    /// Batches that took longer than the limit.
    slow: u32,
    time: Duration,
}

/// The slowest batch of SETs while keys are added in sequence over one connection. Each server repeats this,
/// and a delay counts only if it recurs at about the same key count: a shared machine stalls occasionally,
/// but hardly ever at the same point. The overall maximum and the number of slow batches are shown too, also
/// for a server that does nothing.
pub(super) fn run(settings: &Settings, targets: &[Target], results: &mut Results) -> Result<()> {
    if !settings.wants(GROWTH) {
        return Ok(());
    }
    pin_to(LOAD_PROCESSOR.parse()?)?;
    let floor = Target::floor(false)?;
    let targets = one_of_ours(targets).into_iter().chain([&floor]);
    let targets: Vec<&Target> = targets.filter(|target| target.protocol() == "resp").collect();
    let keys = settings.keys(KEYS);
    let title = format!(
        "Slowest batch of {PIPELINE} SETs while growing from 0 to {:.1} M keys, one connection, in ms",
        keys as f64 / 1e6
    );
    let mut grid = Grid::new(&title, "wait", targets.iter().map(|target| target.name));
    let (mut recurring, mut once, mut often) = (Vec::new(), Vec::new(), Vec::new());
    for target in &targets {
        let repeats = (0..REPEATS).map(|_| grow(target, keys)).collect::<Result<Vec<_>>>()?;
        let millis = |wait: Option<Duration>| wait.unwrap_or_default().as_secs_f64() * 1e3;
        let least = |window: usize| repeats.iter().map(|growth| growth.windows[window]).min();
        let every_ms = millis((0..repeats[0].windows.len()).filter_map(least).max());
        let once_ms = millis(repeats.iter().flat_map(|growth| &growth.windows).copied().max());
        let minutes = repeats.iter().map(|growth| growth.time).sum::<Duration>().as_secs_f64() / 60.0;
        let slow: u32 = repeats.iter().map(|growth| growth.slow).sum();
        often.push(format!("{:.0}", f64::from(slow) / minutes));
        progress(&format!("growth {:<18} {every_ms:.2} ms every time, {once_ms:.2} ms once", target.name));
        if target.is_hypercache() {
            let what = format!("slowest command while growing to {} keys", Settings::label(keys));
            results.judge(&what, every_ms, "ms", Direction::AtMost, LIMIT_MS, Some(AIM_MS));
        }
        recurring.push(format!("{every_ms:.2}"));
        once.push(format!("{once_ms:.2}"));
    }
    grid.push("every time".to_owned(), recurring);
    grid.push("once".to_owned(), once);
    grid.push(format!("batches of over {LIMIT_MS} ms in a minute"), often);
    results.grids.push(grid);
    Ok(())
}

/// Adds the keys to an empty server.
fn grow(target: &Target, keys: u64) -> Result<Growth> {
    let server = Running::start(target, SERVER_PROCESSOR, 1)?;
    let mut stream = TcpStream::connect(server.address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
    let expected = b"+OK\r\n".repeat(PIPELINE as usize);
    let (mut request, mut replies) = (Vec::new(), vec![0; expected.len()]);
    let mut windows = vec![Duration::ZERO; keys.div_ceil(KEYS_PER_WINDOW) as usize];
    let (began, mut slow) = (Instant::now(), 0);
    for first in (0..keys).step_by(PIPELINE as usize) {
        request.clear();
        for key in first..first + PIPELINE {
            encode(&[&b"SET"[..], format!("key:{key:012}").as_bytes(), b"8 bytes."], &mut request);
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
        slow += u32::from(took.as_secs_f64() * 1e3 > LIMIT_MS);
    }
    let time = began.elapsed();
    if target.name != FLOOR {
        server.expect_keys(keys, target.name)?;
    }
    Ok(Growth { windows, slow, time })
}
