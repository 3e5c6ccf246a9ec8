//! A connection to a server, for replies, an RDB file, or a primary's replication stream.
//!
//! Commands are encoded like replies, so both are frames. Complete frames are returned without a copy.

use super::address::Address;
use super::stream::Stream;
use anyhow::Context;
use protocol::{FrameScanner, Value};
pub(crate) use site::resp::{arguments_of, error_in};
use std::io::{self, BufRead, ErrorKind, Read, Write};
use std::net::ToSocketAddrs;
use std::time::Duration;
use stdx::limits::BULK_BYTES_MAX;

/// Silence after which a server counts as lost: `repl-timeout` of Redis.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Bytes per read; the buffer grows while a longer frame arrives.
const BUFFER_BYTES: usize = 256 * 1024;
/// Maximum growth step, so that the buffer does not take twice the size of a large value.
const GROWTH_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Why a request on a connection failed. Each variant begins with the server's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LinkError {
    #[error("{0} has closed the connection")]
    Closed(String),
    #[error("{0} has been silent for too long")]
    Silent(String),
    #[error("the connection to {0} is lost")]
    Lost(String, #[source] io::Error),
    #[error("{0} does not speak the Redis protocol: {1}")]
    NotResp(String, String),
    /// An error reply; the connection is still usable.
    #[error("{server} answers {command}: {reply}")]
    Rejected { server: String, command: String, reply: String },
}

/// The reply to SCAN or HSCAN.
pub(crate) struct Page {
    /// The next cursor, unless this page is the last.
    pub(crate) next: Option<Vec<u8>>,
    pub(crate) items: Vec<Vec<u8>>,
}

impl Page {
    pub(crate) fn of(reply: Value) -> Option<Page> {
        let Value::Array(reply) = reply else { return None };
        let [Value::Bulk(cursor), Value::Array(items)] = reply.as_slice() else { return None };
        let items = items.iter().filter_map(Value::as_bytes).map(<[u8]>::to_vec).collect();
        Some(Page { next: (cursor != b"0").then(|| cursor.clone()), items })
    }
}

/// A connection.
pub(crate) struct Link {
    name: String,
    stream: Stream,
    /// Unconsumed input is `start..end`; its first `taken` bytes are the frame last returned.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    taken: usize,
    scanner: FrameScanner,
}

impl Link {
    /// Connects and authenticates.
    pub(crate) fn connect(address: &Address) -> anyhow::Result<Link> {
        Link::connect_within(address, SILENCE_MAX)
    }

    /// The same with another limit on the wait for each reply.
    pub(crate) fn connect_within(address: &Address, patience: Duration) -> anyhow::Result<Link> {
        let name = address.to_string();
        let refused = || format!("cannot connect to {name}");
        let stream = match &address.local {
            Some(local) => local.0().with_context(refused)?,
            None => {
                let addresses: Vec<_> = name.to_socket_addrs().with_context(refused)?.collect();
                crate::load::connect(&addresses).with_context(refused)?
            }
        };
        stream.set_read_timeout(Some(patience)).with_context(refused)?;
        stream.set_write_timeout(Some(SILENCE_MAX)).with_context(refused)?;
        let stream = match &address.tls {
            None => Stream::Plain(stream),
            Some(trust) => Stream::over_tls(stream, &address.host, trust)?,
        };
        let buffer = vec![0; BUFFER_BYTES];
        let mut link =
            Link { name, stream, buffer, start: 0, end: 0, taken: 0, scanner: FrameScanner::new() };
        if let Some(password) = &address.password {
            link.authenticate(address.user.as_deref(), password)?;
        }
        link.ask(&["PING"])?;
        Ok(link)
    }

    fn authenticate(&mut self, user: Option<&str>, password: &str) -> Result<(), LinkError> {
        let answer = match (user, password.split_once(':')) {
            (Some(user), _) => self.ask(&["AUTH", user, password]),
            (None, Some((user, rest))) => {
                // A password may have a colon, too.
                self.ask(&["AUTH", password]).or_else(|_| self.ask(&["AUTH", user, rest]))
            }
            (None, None) => self.ask(&["AUTH", password]),
        };
        answer.map(drop)
    }

    /// The server's name, for messages.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The error for a lost connection.
    pub(crate) fn lost(&self, error: io::Error) -> LinkError {
        let name = self.name.clone();
        match error.kind() {
            ErrorKind::UnexpectedEof => LinkError::Closed(name),
            ErrorKind::WouldBlock | ErrorKind::TimedOut => LinkError::Silent(name),
            _ => LinkError::Lost(name, error),
        }
    }

    /// Sends a command and waits for its reply.
    /// Fails also when the reply is an error.
    pub(crate) fn ask<A: AsRef<[u8]>>(&mut self, words: &[A]) -> Result<Value, LinkError> {
        let mut command = Vec::new();
        protocol::encode_command(&mut command, words);
        self.send(&command)?;
        let what = words.first().map(|word| String::from_utf8_lossy(word.as_ref()).into_owned());
        match self.reply()? {
            Value::Error(text) => {
                let reply = String::from_utf8_lossy(&text).into_owned();
                Err(LinkError::Rejected {
                    server: self.name.clone(),
                    command: what.unwrap_or_default(),
                    reply,
                })
            }
            value => Ok(value),
        }
    }

    /// Sends a command whose reply is a text, such as INFO.
    pub(crate) fn ask_text(&mut self, words: &[&str]) -> Result<String, LinkError> {
        Ok(String::from_utf8_lossy(self.ask(words)?.as_bytes().unwrap_or_default()).into_owned())
    }

    /// One step of SCAN.
    pub(crate) fn scan(&mut self, cursor: &[u8], count: &str) -> anyhow::Result<Page> {
        let reply = self.ask(&[&b"SCAN"[..], cursor, b"COUNT", count.as_bytes()])?;
        Page::of(reply).with_context(|| format!("{} does not answer SCAN as Redis does", self.name))
    }

    /// Sends encoded commands, or a part of one.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> Result<(), LinkError> {
        let sent = self.stream.write_all(bytes).and_then(|()| self.stream.flush());
        sent.map_err(|error| self.lost(error))
    }

    /// The next reply, decoded.
    pub(crate) fn reply(&mut self) -> Result<Value, LinkError> {
        let frame = self.frame()?;
        let decoded = protocol::decode(frame);
        decoded
            .map_err(|error| self.not_resp(&error))?
            .map(|(value, _)| value)
            .ok_or_else(|| self.not_resp(&""))
    }

    /// The next reply or command as raw bytes. Waits for it.
    pub(crate) fn frame(&mut self) -> Result<&[u8], LinkError> {
        while !self.has_frame()? {
            self.fill().map_err(|error| self.lost(error))?;
        }
        Ok(self.current_frame())
    }

    /// The next frame, if it is already buffered.
    pub(crate) fn buffered_frame(&mut self) -> Result<Option<&[u8]>, LinkError> {
        Ok(self.has_frame()?.then(|| self.current_frame()))
    }

    fn current_frame(&self) -> &[u8] {
        self.buffer.get(self.start..self.start + self.taken).unwrap_or_default()
    }

    /// Whether a complete frame is buffered; if so, it becomes the current one.
    fn has_frame(&mut self) -> Result<bool, LinkError> {
        self.start += std::mem::take(&mut self.taken);
        let arrived = self.buffer.get(self.start..self.end).unwrap_or_default();
        let length = self.scanner.scan(arrived).map_err(|error| self.not_resp(&error))?;
        self.taken = length.unwrap_or_default();
        Ok(length.is_some())
    }

    fn not_resp(&self, error: &dyn std::fmt::Display) -> LinkError {
        LinkError::NotResp(self.name.clone(), error.to_string())
    }

    /// Waits for more input, up to the configured timeout.
    pub(crate) fn wait(&mut self) -> Result<bool, LinkError> {
        match self.fill() {
            Ok(()) => Ok(true),
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => Ok(false),
            Err(error) => Err(self.lost(error)),
        }
    }

    /// Sets how long [`Link::wait`] waits.
    pub(crate) fn set_read_timeout(&mut self, timeout: Duration) -> Result<(), LinkError> {
        self.stream.socket().set_read_timeout(Some(timeout)).map_err(|error| self.lost(error))
    }

    /// Reads what has arrived, at least a byte.
    fn fill(&mut self) -> io::Result<()> {
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
            self.buffer.truncate(BUFFER_BYTES);
            self.buffer.shrink_to(BUFFER_BYTES);
        } else if self.end == self.buffer.len() && self.start > 0 {
            self.buffer.copy_within(self.start..self.end, 0);
            (self.start, self.end) = (0, self.end - self.start);
        }
        if self.end == self.buffer.len() {
            let grown = self.buffer.len() + self.buffer.len().min(GROWTH_BYTES_MAX);
            if self.buffer.len() >= GROWTH_BYTES_MAX {
                // Reserve for the longest frame at once: untouched pages take no memory, and nothing is
                // copied again. If the reservation fails, the buffer still grows.
                let _ = self.buffer.try_reserve_exact(BULK_BYTES_MAX + GROWTH_BYTES_MAX - self.end);
            }
            self.buffer.resize(grown, 0);
        }
        loop {
            let room = self.buffer.get_mut(self.end..).unwrap_or_default();
            match self.stream.read(room) {
                Ok(0) => return Err(ErrorKind::UnexpectedEof.into()),
                Ok(count) => {
                    self.end += count;
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Read for Link {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(out)?;
        self.consume(count);
        Ok(count)
    }
}

impl BufRead for Link {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.start += std::mem::take(&mut self.taken);
        if self.start == self.end {
            self.fill()?;
        }
        Ok(self.buffer.get(self.start..self.end).unwrap_or_default())
    }

    fn consume(&mut self, count: usize) {
        self.start += count;
    }
}
