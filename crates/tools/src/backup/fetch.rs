//! Fetches a backup. The file gets its name only when it is complete, checked and on disk.

use super::contents::Contents;
use super::{BUFFER_BYTES, STANDARD_STREAM};
use crate::import::address::Address;
use crate::import::link::Link;
use crate::import::primary::Primary;
use crate::import::progress::Progress;
use crate::import::{Outcome, stop_flag};
use anyhow::{Context, Result, anyhow, ensure};
use commands::generic::payload::RdbError;
use commands::generic::payload::backup::ERROR_FIELD;
use std::fs::File;
use std::io::{self, BufRead, BufWriter, IsTerminal, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

/// The last bytes of a failed backup, in which the node gives the reason.
const TAIL_BYTES: usize = 512;

pub(super) fn run(path: &Path, source: &Address, has_users: bool) -> Result<Outcome> {
    let mut progress = Progress::begin();
    let is_piped = path == Path::new(STANDARD_STREAM);
    ensure!(
        !(is_piped && io::stdout().is_terminal()),
        "standard output is a terminal: redirect it to a file"
    );
    let mut fetch_into = |out: &mut dyn Write| fetch(source, has_users, out, &mut progress);
    let fetched =
        if is_piped { fetch_into(&mut io::stdout().lock()) } else { replace_file(path, fetch_into) };
    progress.end_line();
    let contents = fetched.context("no backup was made")?;
    let mut text = format!("{contents}, in {:.1} s\n", progress.elapsed().as_secs_f64());
    text += &contents.oversized_report();
    if is_piped {
        progress.say(std::mem::take(&mut text).trim_end());
        progress.end_line();
    }
    Ok(Outcome { text, is_complete: contents.oversized.is_empty() })
}

/// Writes a file that only its owner can read, atomically.
fn replace_file<T>(path: &Path, write: impl FnOnce(&mut dyn Write) -> Result<T>) -> Result<T> {
    let cannot = || format!("cannot write {}", path.display());
    // Renaming would replace a link itself, or a device.
    let path = path.canonicalize().or_else(|_| std::path::absolute(path)).with_context(cannot)?;
    ensure!(path.is_file() || !path.exists(), "{}: it is not a regular file; - is standard output", cannot());
    let directory = path.parent().with_context(cannot)?;
    let partial = tempfile::Builder::new().prefix("hypercache-").suffix(".partial").tempfile_in(directory);
    let mut partial = partial.with_context(cannot)?;
    let written = write(&mut partial)?;
    partial.as_file().sync_all().with_context(cannot)?;
    partial.persist(&path).map_err(|failed| failed.error).with_context(cannot)?;
    File::open(directory).and_then(|directory| directory.sync_all()).with_context(cannot)?;
    Ok(written)
}

fn fetch(
    source: &Address,
    has_users: bool,
    out: &mut dyn Write,
    progress: &mut Progress,
) -> Result<Contents> {
    let stop = stop_flag()?;
    let mut link = Link::connect(source)?;
    link.ask(&["REPLCONF", "capa", "eof", "rdb-only", "1"])?;
    if has_users {
        link.ask(&["REPLCONF", "rdb-users", "1"]).map_err(|error| anyhow!("{error}; see --no-users"))?;
    }
    let mut primary = Primary::sync(link)?;
    let out = BufWriter::with_capacity(BUFFER_BYTES, out);
    let mut tee = Tee { link: &mut primary.link, out, tail: Vec::new(), failure: None, stop: &stop };
    let read = Contents::read(&mut tee, "saving", progress);
    let reason = read.as_ref().is_err_and(|error| error.is::<RdbError>()).then(|| tee.reason()).flatten();
    tee.failure.take().map_or_else(|| tee.out.flush(), Err).context("cannot write it")?;
    drop(tee);
    ensure!(!stop.load(Ordering::Relaxed), "interrupted");
    let contents = read.map_err(|error| match error.downcast() {
        Ok(_) if let Some(reason) = reason => anyhow!("{reason}"),
        Ok(RdbError::Io(error)) => primary.link.lost(error).into(),
        Ok(damage) => anyhow!("{source} did not send all of it ({damage}); see the log of that node"),
        Err(other) => other,
    })?;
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

impl<W: Write> Tee<'_, W> {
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
