//! Fetches a backup. The file gets its name only when it is complete, checked and on disk.

use super::BUFFER_BYTES;
use super::contents::Contents;
use super::location::{Location, NoRoom};
use crate::import::Outcome;
use crate::import::address::Address;
use crate::import::link::Link;
use crate::import::primary::Primary;
use crate::import::progress::Progress;
use crate::import::{members, primary::VALKEY_VERSION};
use anyhow::{Context, Result, anyhow, ensure};
use rdb::backup::{ERROR_FIELD, KEYS_FIELD};
use rdb::{RdbError, RdbReader, Record};
use std::io::{self, BufRead, BufWriter, IsTerminal, Read, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The last bytes of a failed backup, in which the node gives the reason.
const TAIL_BYTES: usize = 512;

/// A backup that the cluster could not finish starts again so often, after a pause that grows by this much.
const ATTEMPTS_MAX: u32 = 8;
const PAUSE: Duration = Duration::from_millis(500);
/// A node that is silent for longer is taken to hang. It gives up on another node well before.
const SILENCE_MAX: Duration = Duration::from_secs(20);

#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) source: &'a Address,
    pub(super) has_users: bool,
    pub(super) is_for_valkey: bool,
    pub(super) stop: &'a AtomicBool,
}

/// Where a backup goes.
#[derive(Clone, Copy)]
pub(super) enum Destination<'a> {
    Fixed(&'a Location),
    /// The function is given the number of keys, once the backup's point in time is fixed.
    Named(&'a dyn Fn(u64) -> Result<Location>),
}

/// A failure that another attempt may not meet.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
struct Unfinished(anyhow::Error);

pub(super) fn run(location: &Location, request: &Request<'_>) -> Result<Outcome> {
    let mut progress = Progress::begin();
    let is_piped = matches!(location, Location::Standard);
    ensure!(
        !(is_piped && io::stdout().is_terminal()),
        "standard output is a terminal: redirect it to a file"
    );
    let fetched = match save(Destination::Fixed(location), request, &mut progress) {
        Err(error) if error.is::<NoRoom>() => {
            save(Destination::Fixed(&Location::Stream), request, &mut progress)
        }
        fetched => fetched,
    };
    progress.end_line();
    let contents = fetched.context("no backup was made")?;
    let mut text = format!("{contents}, in {:.1} s\n", progress.elapsed().as_secs_f64());
    if is_piped {
        progress.say(std::mem::take(&mut text).trim_end());
        progress.end_line();
    }
    Ok(Outcome { text, is_complete: true })
}

/// Starts again, through any node, if the cluster loses data that was not read yet.
pub(super) fn save(
    destination: Destination<'_>,
    request: &Request<'_>,
    progress: &mut Progress,
) -> Result<Contents> {
    let mut link = Link::connect_within(request.source, SILENCE_MAX)?;
    let nodes = members::of(&mut link)?;
    let mut attempt = 1;
    loop {
        let error = match save_once(link, destination, request, progress) {
            Err(error) if error.to_string().contains(node::TOO_MANY_BACKUPS) => return Err(error),
            Err(error) if error.is::<Unfinished>() && attempt < ATTEMPTS_MAX => error,
            outcome => return outcome,
        };
        progress.warn(&format!("starting again: {error:#}"));
        std::thread::sleep(PAUSE * attempt);
        attempt += 1;
        let mut others =
            nodes.iter().filter_map(|node| members::connect(&request.source.at(&node.host, node.port), node));
        link = Link::connect_within(request.source, members::PATIENCE)
            .ok()
            .or_else(|| others.next())
            .ok_or(error)?;
        link.set_read_timeout(SILENCE_MAX)?;
    }
}

/// The number of keys that the fields at the beginning of a backup announce.
pub(super) fn announced_keys(input: impl BufRead) -> Result<u64> {
    let mut reader = RdbReader::of_backup(input);
    while let Record::Field(name, value) = reader.next_record()? {
        if name == KEYS_FIELD.as_bytes() {
            return Ok(std::str::from_utf8(&value)?.parse()?);
        }
    }
    Err(anyhow!("it does not say how many keys it has"))
}

fn save_once(
    link: Link,
    destination: Destination<'_>,
    request: &Request<'_>,
    progress: &mut Progress,
) -> Result<Contents> {
    match destination {
        // A location that cannot be written then fails before the cluster begins any work.
        Destination::Fixed(location) => {
            location.replace(|out| copy(begin(link, request)?, &[], request.stop, out, progress))
        }
        Destination::Named(location_for) => {
            let (mut primary, mut head) = (begin(link, request)?, Vec::new());
            let mut tee = Tee::new(&mut primary.link, &mut head, request.stop);
            let keys = announced_keys(&mut tee);
            tee.finish()?;
            location_for(keys.map_err(Unfinished)?)?
                .replace(|out| copy(primary, &head, request.stop, out, progress))
        }
    }
}

/// Returns once the cluster has fixed the backup's point in time.
fn begin(mut link: Link, request: &Request<'_>) -> Result<Primary> {
    if request.is_for_valkey {
        link.ask(&["REPLCONF", "version", VALKEY_VERSION])?;
    }
    link.ask(&["REPLCONF", "capa", "eof", "rdb-only", "1"])?;
    if request.has_users {
        link.ask(&["REPLCONF", "rdb-users", "1"]).map_err(|error| anyhow!("{error}; see --no-users"))?;
    }
    Primary::sync(link).map_err(|error| {
        let is_final = ["answers: ERR", "answers: NO"].iter().any(|it| error.to_string().contains(it));
        if is_final { error } else { Unfinished(error).into() }
    })
}

/// Checks the backup while it is copied to `out`. `head` is what has been read of it already.
fn copy(
    mut primary: Primary,
    head: &[u8],
    stop: &AtomicBool,
    out: &mut dyn Write,
    progress: &mut Progress,
) -> Result<Contents> {
    let source = primary.link.name().to_owned();
    out.write_all(head).context("cannot write it")?;
    let mut tee = Tee::new(&mut primary.link, out, stop);
    let read = Contents::read(head.chain(&mut tee), "saving", progress);
    let reason = read.as_ref().is_err_and(|error| error.is::<RdbError>()).then(|| tee.reason()).flatten();
    tee.finish()?;
    let contents = read
        .map_err(|error| match error.downcast() {
            Ok(_) if let Some(reason) = reason => anyhow!("{reason}"),
            Ok(RdbError::Io(error)) => primary.link.lost(error).into(),
            Ok(damage) => anyhow!("{source} did not send all of it ({damage}); see the log of that node"),
            Err(other) => other,
        })
        .map_err(Unfinished)?;
    primary.end_snapshot(contents.bytes)?;
    Ok(contents)
}

/// Writes exactly the bytes that are consumed. It ends early if that fails, or on a signal.
struct Tee<'a, W: Write> {
    link: &'a mut Link,
    out: BufWriter<W>,
    /// At least the last [`TAIL_BYTES`] that were consumed.
    tail: Vec<u8>,
    failure: Option<io::Error>,
    stop: &'a AtomicBool,
}

impl<'a, W: Write> Tee<'a, W> {
    fn new(link: &'a mut Link, out: W, stop: &'a AtomicBool) -> Tee<'a, W> {
        Tee { link, out: BufWriter::with_capacity(BUFFER_BYTES, out), tail: Vec::new(), failure: None, stop }
    }

    /// Fails if it has ended early.
    fn finish(mut self) -> Result<()> {
        let written = self.failure.take().map_or_else(|| self.out.flush(), Err);
        // A buffer that is dropped would try a failed write again.
        let (_, _unwritten) = self.out.into_parts();
        ensure!(!self.stop.load(Ordering::Relaxed), "interrupted");
        written.context("cannot write it")
    }

    /// The reason that a node has appended to a value that it could not finish.
    fn reason(&mut self) -> Option<String> {
        // The node closes the connection after it, which the link reports as an error.
        let _closed = io::copy(&mut self.take(TAIL_BYTES as u64), &mut io::sink());
        let name = ERROR_FIELD.as_bytes();
        let at = self.tail.windows(name.len()).rposition(|bytes| bytes == name)?;
        // A length below 64 takes one byte, and a longer one two.
        let ([0..64, text @ ..] | [_, _, text @ ..]) = &self.tail[at + name.len()..] else { return None };
        Some(String::from_utf8_lossy(text).replace(char::is_control, " "))
    }
}

impl<W: Write> Read for Tee<'_, W> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(out)?;
        self.consume(count);
        Ok(count)
    }
}

impl<W: Write> BufRead for Tee<'_, W> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.failure.is_some() || self.stop.load(Ordering::Relaxed) {
            Ok(&[])
        } else {
            self.link.fill_buf()
        }
    }

    fn consume(&mut self, count: usize) {
        if count > 0 {
            if self.tail.len() > 8 * TAIL_BYTES {
                self.tail.drain(..self.tail.len() - TAIL_BYTES);
            }
            let written = self.link.fill_buf().and_then(|bytes| {
                self.tail.extend_from_slice(&bytes[count.saturating_sub(TAIL_BYTES)..count]);
                self.out.write_all(&bytes[..count])
            });
            self.failure = written.err();
            self.link.consume(count);
        }
    }
}
