//! The io_uring backend: one multishot receive per connection; a turn's sends go with the next wait.
//!
//! In the closed loop, a wait lets a few replies accumulate, for microseconds at most: with fifty active
//! connections the server has others to serve, and waking this thread for every reply would cost the server
//! more than the reply. With a single connection, and in the open loop, nothing is delayed.

use super::super::in_flight::InFlight;
use super::{Wire, WireError};
use net::io::{Completion, Gather, Outgoing, Ring, SendMode, Token, probe_ring};
use std::io;
use std::net::TcpStream;
use std::time::Duration;
use stdx::{Clock, Mono};

/// Longer outputs skip the non-blocking attempt and use a send that waits.
const PROMPT_BYTES_MAX: usize = 64 * 1024;
/// The share of the outstanding replies that may accumulate, and their maximum.
const GATHER_SHARE: usize = 6;
const GATHER_MAX: usize = 16;
/// Longest time that a reply waits for others, in microseconds.
const GATHER_US_MAX: u32 = 20;

struct Socket {
    stream: TcpStream,
    sending: bool,
}

/// Connections on one ring.
pub(in crate::load) struct RingWire {
    // Before the sockets: dropping the ring ends the operations on them.
    ring: Ring,
    sockets: Vec<Socket>,
    happened: Vec<Completion>,
    /// Connections to send on again: their outputs grew during a send.
    again: Vec<usize>,
}

impl RingWire {
    /// A ring for the calling thread.
    /// Fails when the kernel, as this process may use it, lacks something.
    pub(in crate::load) fn ring() -> io::Result<Ring> {
        probe_ring()?;
        let mut ring = Ring::new(1)?;
        ring.enable()?;
        Ok(ring)
    }

    /// # Errors
    /// When the kernel refuses to receive.
    pub(in crate::load) fn new(ring: Ring, streams: Vec<TcpStream>) -> io::Result<RingWire> {
        let sockets = streams.into_iter().map(|stream| Socket { stream, sending: false }).collect();
        let mut wire = RingWire { ring, sockets, happened: Vec::new(), again: Vec::new() };
        for index in 0..wire.sockets.len() {
            // On a non-blocking socket, operations would fail instead of waiting in the ring.
            wire.sockets[index].stream.set_nonblocking(false)?;
            wire.receive(index)?;
        }
        Ok(wire)
    }

    fn receive(&mut self, index: usize) -> io::Result<()> {
        self.ring.receive(&self.sockets[index].stream, token(index))
    }

    fn complete(
        &mut self,
        completion: Completion,
        in_flight: &mut InFlight<'_>,
        now: Mono,
    ) -> Result<(), WireError> {
        match completion {
            Completion::Received { token, result, more } => {
                let index = token.index as usize;
                if !more {
                    self.receive(index)?;
                }
                match result {
                    Ok(Some(filled)) => self.ring.take(filled, |bytes| in_flight.receive(index, bytes, now)),
                    Ok(None) => Err(WireError::HungUp),
                    Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => Ok(()),
                    Err(error) => Err(error.into()),
                }
            }
            Completion::Sent { error: Some(error), .. } => Err(error.into()),
            Completion::Sent { token, outgoing, error: None } => self.sent(token, outgoing, in_flight),
            // Never requested here.
            Completion::Accepted { .. } | Completion::Woken { .. } | Completion::HungUp { .. } => Ok(()),
        }
    }

    fn sent(
        &mut self,
        token: Token,
        outgoing: Outgoing,
        in_flight: &mut InFlight<'_>,
    ) -> Result<(), WireError> {
        let index = token.index as usize;
        let socket = &mut self.sockets[index];
        if !outgoing.unsent().is_empty() {
            self.ring.send(&socket.stream, token, outgoing, SendMode::Patient)?;
            return Ok(());
        }
        socket.sending = false;
        in_flight.tally.bytes_sent += outgoing.len_sent() as u64;
        let out = in_flight.out(index);
        if out.is_empty() {
            *out = outgoing.into_buffer();
        } else {
            self.again.push(index);
        }
        Ok(())
    }
}

impl Wire for RingWire {
    fn send(&mut self, index: usize, in_flight: &mut InFlight<'_>) -> Result<(), WireError> {
        let socket = &mut self.sockets[index];
        let out = in_flight.out(index);
        // Output added during a send goes out when that send completes.
        if socket.sending || out.is_empty() {
            return Ok(());
        }
        let send_mode = if out.len() <= PROMPT_BYTES_MAX { SendMode::Prompt } else { SendMode::Patient };
        let outgoing = Outgoing::new(std::mem::take(out));
        self.ring.send(&socket.stream, token(index), outgoing, send_mode)?;
        socket.sending = true;
        Ok(())
    }

    fn push(&mut self) -> Result<(), WireError> {
        Ok(self.ring.submit()?)
    }

    fn wait(
        &mut self,
        wait_max: Duration,
        in_flight: &mut InFlight<'_>,
        clock: &Clock,
    ) -> Result<(), WireError> {
        let count = (in_flight.reads_expected() / GATHER_SHARE).clamp(1, GATHER_MAX);
        let gather = Gather { count: count as u32, longest_us: GATHER_US_MAX };
        self.ring.wait_for(gather, wait_max, &mut self.happened)?;
        let now = clock.mono();
        let mut happened = std::mem::take(&mut self.happened);
        for completion in happened.drain(..) {
            self.complete(completion, in_flight, now)?;
        }
        self.happened = happened;
        let mut again = std::mem::take(&mut self.again);
        for index in again.drain(..) {
            self.send(index, in_flight)?;
        }
        self.again = again;
        Ok(())
    }
}

fn token(index: usize) -> Token {
    // At most CONNECTIONS_MAX.
    Token { index: index as u32, generation: 0 }
}
