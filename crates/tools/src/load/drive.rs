//! One load thread: the loop between the in-flight requests and the I/O backend.
//!
//! Each turn waits for replies, records them, then sends on every connection whose batch is answered. Replies
//! come first because a server handles several ready requests more cheaply than one at a time, and that is
//! how requests arrive from remote clients.
//!
//! The clock is read once per wait and once per group of sends. All replies of a wait are in memory when it
//! ends, so they share its timestamp. A request counts as sent when the first of its group is: latencies are
//! at most a few microseconds too long, never too short.
//!
//! In the open loop (with a rate) the thread never sleeps when a request is due within the wait's resolution
//! of a millisecond: its own lateness would be measured as the server's.

use super::in_flight::InFlight;
use super::tally::{Plan, Tally};
#[cfg(target_os = "linux")]
use super::wire::RingWire;
use super::wire::{Poller, Wire};
use anyhow::{Context, Result, bail};
use config::IoBackend;
use process::usage::thread_time;
use std::io;
use std::net::TcpStream;
use std::time::Duration;
use stdx::Clock;

/// Silence after which a server counts as stuck.
const STALL_MAX: Duration = Duration::from_secs(30);
/// Sends that count as sent at the same time, and are begun together.
const SENDS_TOGETHER_MAX: usize = 4;

/// io_uring was asked for, and this process cannot use it.
#[derive(Debug, thiserror::Error)]
#[error("no io_uring here")]
pub(super) struct NoRing(#[source] io::Error);

/// One thread of load, with its connections.
pub(super) struct Driver<'a> {
    in_flight: InFlight<'a>,
    backend: IoBackend,
    streams: Vec<TcpStream>,
    clock: Clock,
}

impl<'a> Driver<'a> {
    /// A thread that uses duplicates of `streams`, so that they outlive this phase.
    pub(super) fn new(
        plan: &'a Plan<'a>,
        thread: usize,
        threads: usize,
        streams: &[&TcpStream],
        clock: Clock,
    ) -> io::Result<Driver<'a>> {
        let in_flight = InFlight::new(plan, thread, threads, streams.len());
        let streams = streams.iter().map(|stream| stream.try_clone()).collect::<io::Result<_>>()?;
        Ok(Driver { in_flight, backend: plan.options.backend, streams, clock })
    }

    /// Sends and receives until the limit, then waits for what is in flight.
    pub(super) fn run(self) -> Result<Tally> {
        let unusable = "cannot set up connections";
        // The ring belongs to the thread that makes it, so it is made here.
        #[cfg(target_os = "linux")]
        if matches!(self.backend, IoBackend::Auto | IoBackend::Uring) {
            match RingWire::ring() {
                Ok(ring) => {
                    let wire = RingWire::new(ring, self.streams).context(unusable)?;
                    return drive(self.in_flight, wire, &self.clock);
                }
                Err(error) if self.backend == IoBackend::Uring => bail!(NoRing(error)),
                Err(_) => {}
            }
        }
        #[cfg(not(target_os = "linux"))]
        if self.backend == IoBackend::Uring {
            bail!(NoRing(io::ErrorKind::Unsupported.into()));
        }
        drive(self.in_flight, Poller::new(self.streams).context(unusable)?, &self.clock)
    }
}

fn drive<W: Wire>(mut in_flight: InFlight<'_>, mut wire: W, clock: &Clock) -> Result<Tally> {
    let cpu_before = thread_time();
    in_flight.begin(clock.mono());
    let mut due = Vec::new();
    loop {
        let now = clock.mono();
        let wait_max = in_flight.release(now);
        send_due(&mut in_flight, &mut wire, clock, &mut due)?;
        if in_flight.is_over(now) {
            break;
        }
        if in_flight.in_flight() > 0 && in_flight.silence(now) > STALL_MAX {
            bail!("{} requests without a reply for {STALL_MAX:?}", in_flight.in_flight());
        }
        wire.wait(wait_max, &mut in_flight, clock)?;
    }
    Ok(in_flight.finish(thread_time().saturating_sub(cpu_before)))
}

fn send_due<W: Wire>(
    in_flight: &mut InFlight<'_>,
    wire: &mut W,
    clock: &Clock,
    due: &mut Vec<usize>,
) -> Result<()> {
    in_flight.take_due(due);
    let mut now = clock.mono();
    for (nth, index) in due.drain(..).enumerate() {
        if nth > 0 && nth % SENDS_TOGETHER_MAX == 0 {
            wire.push()?;
            now = clock.mono();
        }
        in_flight.refill(index, now);
        wire.send(index, in_flight)?;
    }
    Ok(())
}
