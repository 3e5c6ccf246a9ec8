//! The backend on mio (epoll or kqueue), edge-triggered.
//!
//! A short read has drained the socket, so an unpipelined operation costs one read, one write and its share
//! of one wait.

use super::super::in_flight::InFlight;
use super::{Wire, WireError};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use std::io::{self, ErrorKind, Read, Write};
use std::time::Duration;
use stdx::Clock;

/// Bytes read with one call.
const READ_BYTES: usize = 256 * 1024;
/// Events taken from the kernel at once.
const EVENTS_MAX: usize = 1_024;

struct Socket {
    stream: TcpStream,
    /// Bytes of the connection's output that are written.
    written: usize,
}

/// Connections watched by one epoll instance.
pub(in crate::load) struct Poller {
    poll: Poll,
    events: Events,
    sockets: Vec<Socket>,
    buffer: Vec<u8>,
}

impl Poller {
    /// # Errors
    /// When the system has no more descriptors or memory to watch them.
    pub(in crate::load) fn new(streams: Vec<std::net::TcpStream>) -> io::Result<Poller> {
        let poll = Poll::new()?;
        let mut sockets = Vec::with_capacity(streams.len());
        for (index, stream) in streams.into_iter().enumerate() {
            stream.set_nonblocking(true)?;
            let mut stream = TcpStream::from_std(stream);
            poll.registry().register(&mut stream, Token(index), Interest::READABLE | Interest::WRITABLE)?;
            sockets.push(Socket { stream, written: 0 });
        }
        let events = Events::with_capacity(EVENTS_MAX);
        Ok(Poller { poll, events, sockets, buffer: vec![0; READ_BYTES] })
    }

    fn read(&mut self, index: usize, in_flight: &mut InFlight<'_>, clock: &Clock) -> Result<(), WireError> {
        loop {
            match self.sockets[index].stream.read(&mut self.buffer) {
                Ok(0) => return Err(WireError::HungUp),
                Ok(count) => {
                    in_flight.receive(index, &self.buffer[..count], clock.mono())?;
                    if count < READ_BYTES {
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

impl Wire for Poller {
    /// Writes as much as the socket takes; epoll reports when it is writable again.
    fn send(&mut self, index: usize, in_flight: &mut InFlight<'_>) -> Result<(), WireError> {
        let socket = &mut self.sockets[index];
        let mut sent = 0;
        let out = in_flight.out(index);
        while socket.written < out.len() {
            match socket.stream.write(&out[socket.written..]) {
                Ok(0) => return Err(WireError::Broken(ErrorKind::WriteZero.into())),
                Ok(count) => {
                    socket.written += count;
                    sent += count as u64;
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        if socket.written == out.len() {
            out.clear();
            socket.written = 0;
        }
        in_flight.tally.bytes_sent += sent;
        Ok(())
    }

    fn push(&mut self) -> Result<(), WireError> {
        Ok(())
    }

    fn wait(
        &mut self,
        wait_max: Duration,
        in_flight: &mut InFlight<'_>,
        clock: &Clock,
    ) -> Result<(), WireError> {
        match self.poll.poll(&mut self.events, Some(wait_max)) {
            Err(error) if error.kind() == ErrorKind::Interrupted => return Ok(()),
            result => result?,
        }
        let events = std::mem::replace(&mut self.events, Events::with_capacity(0));
        for event in &events {
            let index = event.token().0;
            self.read(index, in_flight, clock)?;
            // The socket may have become writable, so retry any pending output.
            self.send(index, in_flight)?;
        }
        self.events = events;
        Ok(())
    }
}
