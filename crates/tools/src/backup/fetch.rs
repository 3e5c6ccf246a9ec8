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
use std::fs::File;
use std::io::{self, BufRead, BufWriter, IsTerminal, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) fn run(path: &Path, source: &Address, has_users: bool) -> Result<Outcome> {
    let (mut progress, is_piped) = (Progress::begin(), path == Path::new(STANDARD_STREAM));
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
    for key in &contents.oversized {
        text += &format!("{key} is in the file, but too large for `hypercache restore`\n");
    }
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
    let (stop, mut link) = (stop_flag()?, Link::connect(source)?);
    link.ask(&["REPLCONF", "capa", "eof", "rdb-only", "1"])?;
    if has_users {
        link.ask(&["REPLCONF", "rdb-users", "1"]).map_err(|error| anyhow!("{error}; see --no-users"))?;
    }
    let mut primary = Primary::sync(link)?;
    let out = BufWriter::with_capacity(BUFFER_BYTES, out);
    let mut tee = Tee { link: &mut primary.link, out, failure: None, stop: &stop };
    let read = Contents::read(&mut tee, "saving", progress);
    tee.failure.take().map_or_else(|| tee.out.flush(), Err).context("cannot write it")?;
    drop(tee);
    ensure!(!stop.load(Ordering::Relaxed), "interrupted");
    let contents = read.map_err(|error| match error.downcast() {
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
    failure: Option<io::Error>,
    stop: &'a AtomicBool,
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
            self.failure = self.link.fill_buf().and_then(|bytes| self.out.write_all(&bytes[..count])).err();
            self.link.consume(count);
        }
    }
}
