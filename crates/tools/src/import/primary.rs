//! The replica side of Redis replication: handshake, snapshot framing, acknowledgements.
//!
//! ```text
//! PSYNC ? -1 -> +FULLRESYNC id offset | newlines | $length or $EOF:mark | snapshot | mark, if any | commands
//! ```
//! Source: Redis's `replication.c`. The offset counts command bytes; REPLCONF ACK reports those applied.

use super::address::Address;
use super::link::{Link, LinkError};
use anyhow::{Context, Result, anyhow, bail, ensure};
pub(crate) use site::standby::VALKEY_VERSION;
use std::io::{BufRead, ErrorKind, Read};

/// Longest line before the snapshot.
const LINE_BYTES_MAX: u64 = 1024;
const MARK_BYTES: usize = 40;

const NO_REPLICATION: &str = "if it forbids replication, as most managed services do, try --scan";

/// How the end of the snapshot is known.
enum Frame {
    Length(u64),
    Mark(String),
}

/// A connection on which a snapshot follows, then commands.
pub(crate) struct Primary {
    /// The connection.
    pub(crate) link: Link,
    /// The offset of what follows the snapshot.
    pub(crate) offset: u64,
    frame: Frame,
}

impl Primary {
    /// Connects, requests a full sync, and waits until the snapshot begins.
    pub(crate) fn connect(address: &Address) -> Result<Primary> {
        let mut link = Link::connect(address)?;
        announce(&mut link).map_err(suggest_scan)?;
        let offset = psync(&mut link).map_err(suggest_scan)?;
        Primary::await_snapshot(link, offset)
    }

    /// Requests a snapshot without an offset, and waits until it begins.
    pub(crate) fn sync(mut link: Link) -> Result<Primary> {
        link.send(b"SYNC\r\n")?;
        Primary::await_snapshot(link, 0)
    }

    fn await_snapshot(mut link: Link, offset: u64) -> Result<Primary> {
        let line = line(&mut link)?;
        let frame = match (line.strip_prefix("$EOF:"), line.strip_prefix('$').map(str::parse)) {
            (Some(mark), _) if mark.len() == MARK_BYTES => Frame::Mark(mark.to_owned()),
            (None, Some(Ok(length))) => Frame::Length(length),
            _ => bail!("{} does not send a snapshot: {line}", link.name()),
        };
        Ok(Primary { link, offset, frame })
    }

    /// The length of the snapshot, if the source announced it.
    pub(crate) fn snapshot_bytes(&self) -> Option<u64> {
        match self.frame {
            Frame::Length(length) => Some(length),
            Frame::Mark(_) => None,
        }
    }

    /// Reads the trailer of a snapshot, of which `read` bytes have been consumed.
    /// Fails when the snapshot does not end there.
    pub(crate) fn end_snapshot(&mut self, read: u64) -> Result<()> {
        let ends = match &self.frame {
            Frame::Length(length) => *length == read,
            Frame::Mark(mark) => {
                let mut end = [0; MARK_BYTES];
                self.link.read_exact(&mut end).map_err(|error| self.link.lost(error))?;
                end == *mark.as_bytes()
            }
        };
        ensure!(ends, "the snapshot of {} lacks the expected ending", self.link.name());
        Ok(())
    }

    /// Acknowledges all commands up to this offset.
    pub(crate) fn acknowledge(&mut self, offset: u64) -> Result<()> {
        let mut command = Vec::new();
        protocol::encode_command(&mut command, &["REPLCONF", "ACK", &offset.to_string()]);
        Ok(self.link.send(&command)?)
    }
}

/// Says what this replica can read.
fn announce(link: &mut Link) -> Result<(), LinkError> {
    link.ask(&["REPLCONF", "capa", "eof", "capa", "psync2"])?;
    match link.ask(&["REPLCONF", "version", VALKEY_VERSION]) {
        // Redis does not know this option.
        Ok(_) | Err(LinkError::Rejected { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Asks for a full sync, and returns the offset behind its snapshot.
fn psync(link: &mut Link) -> Result<u64> {
    link.send(&site::resp::encoded(&["PSYNC", "?", "-1"]))?;
    let text = line(link)?;
    let offset = text.strip_prefix("+FULLRESYNC ").and_then(|rest| rest.split(' ').nth(1)?.parse().ok());
    offset.with_context(|| format!("{} answers PSYNC with {text:?}", link.name()))
}

/// A primary's current replication offset.
pub(crate) fn offset_of(link: &mut Link) -> Result<u64> {
    let answer = link.ask(&["INFO", "replication"])?;
    let text = String::from_utf8_lossy(answer.as_bytes().unwrap_or_default());
    let offset = text.lines().find_map(|line| line.strip_prefix("master_repl_offset:")?.trim().parse().ok());
    offset.with_context(|| format!("{} reports no replication offset in INFO", link.name()))
}

fn suggest_scan(error: impl Into<anyhow::Error>) -> anyhow::Error {
    anyhow!("{}; {NO_REPLICATION}", format!("{:#}", error.into()).trim_end_matches('.'))
}

/// The next non-empty line. Bare newlines are keep-alives while the snapshot is being generated.
fn line(link: &mut Link) -> Result<String> {
    loop {
        let mut line = Vec::new();
        let read = link.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        let read = read.and_then(|_| match line.last() {
            Some(b'\n') => Ok(()),
            _ => Err(ErrorKind::UnexpectedEof.into()),
        });
        read.map_err(|error| link.lost(error))?;
        let text = String::from_utf8_lossy(&line);
        match (text.strip_prefix('-'), text.trim_end()) {
            (Some(error), _) => bail!("{} answers: {}", link.name(), error.trim_end()),
            (None, "") => {}
            (None, text) => return Ok(text.to_owned()),
        }
    }
}
