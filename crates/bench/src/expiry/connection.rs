//! A non-blocking connection that buffers unsent output and counts replies instead of collecting them.

use harness::Result;
use harness::framing::frame_end;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;

/// A client connection with requests in flight.
pub(super) struct Connection {
    stream: TcpStream,
    /// Requests; the socket has taken those before `written`.
    out: Vec<u8>,
    written: usize,
    /// The beginning of a reply whose end has not come yet.
    received: Vec<u8>,
}

impl Connection {
    /// Connects to a server; `token` comes back with its events.
    pub(super) fn open(address: SocketAddr, registry: &Registry, token: usize) -> Result<Connection> {
        let plain = std::net::TcpStream::connect(address)?;
        plain.set_nodelay(true)?;
        plain.set_nonblocking(true)?;
        let mut stream = TcpStream::from_std(plain);
        registry.register(&mut stream, Token(token), Interest::READABLE | Interest::WRITABLE)?;
        Ok(Connection { stream, out: Vec::new(), written: 0, received: Vec::new() })
    }

    /// Where requests are added: [`Connection::flush`] sends them.
    pub(super) fn out(&mut self) -> &mut Vec<u8> {
        &mut self.out
    }

    /// Sends what the socket takes.
    pub(super) fn flush(&mut self) -> Result<()> {
        while self.written < self.out.len() {
            match self.stream.write(&self.out[self.written..]) {
                Ok(0) => return Err("the server closed a connection under load".into()),
                Ok(count) => self.written += count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
        self.out.clear();
        self.written = 0;
        Ok(())
    }

    /// Replies that end within these bytes. An error reply fails.
    fn count_replies(&mut self, bytes: &[u8]) -> Result<u64> {
        self.received.extend_from_slice(bytes);
        let (mut at, mut ended) = (0, 0);
        while let Some(end) = frame_end(&self.received, at) {
            if self.received[at] == b'-' {
                return Err(format!("answered {}", self.received[at..end].escape_ascii()).into());
            }
            (at, ended) = (end, ended + 1);
        }
        self.received.drain(..at);
        Ok(ended)
    }

    /// Reads all available input; returns the number of completed replies.
    pub(super) fn receive(&mut self, buffer: &mut [u8]) -> Result<u64> {
        let mut ended = 0;
        loop {
            match self.stream.read(buffer) {
                Ok(0) => return Err("the server closed a connection under load".into()),
                Ok(count) => ended += self.count_replies(&buffer[..count])?,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(ended),
                Err(error) => return Err(error.into()),
            }
        }
    }
}
