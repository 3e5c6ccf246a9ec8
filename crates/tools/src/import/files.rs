//! Sends Redis's RDB file or append-only files to a target, for `hypercache import` and for a new node.
//!
//! TTLs are suspended while commands are replayed, because a later one may renew a key that has expired.

use super::Import;
use super::address::Address;
use super::aof::{AofReader, Next};
use super::follow::{Route, database, in_missing_database};
use super::link::arguments_of;
use super::manifest::Manifest;
use super::progress::Progress;
use super::restore_scan::RestoreScan;
use super::target::{Target, TargetConnection};
use super::ttls::Delay;
use anyhow::{Context, Result, ensure};
use rdb::RdbReader;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::OwnedFd;

use std::path::{Path, PathBuf};

use std::sync::atomic::{AtomicU64, Ordering};

/// Bytes of a file that are read at once.
const READ_BYTES: usize = 1024 * 1024;

/// The files of one data set, in the order in which they are read; none by default.
#[derive(Default)]
pub struct RedisFiles {
    /// With their sizes.
    files: Vec<(PathBuf, u64)>,
    has_commands: bool,
    /// Whether the last may end within a command, as after a crash.
    may_be_cut: bool,
    read_bytes: AtomicU64,
}

/// The result of a complete load.
pub struct Loaded {
    /// Keys that the node holds.
    pub keys: u64,
    /// Says what was left out, if the last command was cut short.
    pub warning: Option<String>,
}

impl RedisFiles {
    /// An RDB file.
    pub fn rdb(path: &Path) -> Result<RedisFiles> {
        Ok(RedisFiles { files: vec![sized(path.to_owned())?], ..RedisFiles::default() })
    }

    /// The append-only files of a `.manifest`, or the single one of Redis before 7.0.
    pub fn append_only(path: &Path, may_be_cut: bool) -> Result<RedisFiles> {
        let paths = if path.extension().is_some_and(|it| it == "manifest") {
            let manifest = Manifest::read(path).with_context(|| path.display().to_string())?;
            manifest.base.into_iter().chain(manifest.increments).collect()
        } else {
            vec![path.to_owned()]
        };
        let files = paths.into_iter().map(sized).collect::<Result<_>>()?;
        Ok(RedisFiles { files, has_commands: true, may_be_cut, ..RedisFiles::default() })
    }

    /// Either, as the extension says.
    pub(super) fn at(path: &Path) -> Result<RedisFiles> {
        ensure!(!path.is_dir(), "{} is a directory: name the .manifest or .rdb file in it", path.display());
        match path.extension().is_some_and(|it| it == "manifest" || it == "aof") {
            true => RedisFiles::append_only(path, true),
            false => RedisFiles::rdb(path),
        }
    }

    /// Bytes read so far, and how many there are.
    pub fn progress(&self) -> (u64, u64) {
        (self.read_bytes.load(Ordering::Relaxed), self.files.iter().map(|(_, bytes)| bytes).sum())
    }

    /// Replaces the keys of this process's node, which serves the sockets that `adopt` is given.
    /// Fails unless every key and command has arrived, except the keys that `skips_unsupported` leaves out.
    pub fn load(
        &self,
        skips_unsupported: bool,
        adopt: impl Fn(OwnedFd) + Send + Sync + 'static,
    ) -> Result<Loaded> {
        let address = Address::local(adopt);
        // With two, the next batch is read while one is executed.
        let mut target = Target::connect(&address, 2)?;
        target.flush()?;
        let mut import = Import { skipped: skips_unsupported.then(Default::default), ..Import::default() };
        let warning = self.send(&mut import, &address, &mut target, &mut Progress::silent())?;
        let refusals = &target.refusals;
        ensure!(
            refusals.count == 0,
            "{} keys or commands are refused: {}",
            refusals.count,
            refusals.named.join("; ")
        );
        Ok(Loaded { keys: Target::connect(&address, 1)?.keys_before, warning })
    }

    /// Returns a warning if the last command was cut short.
    pub(super) fn send(
        &self,
        import: &mut Import,
        address: &Address,
        target: &mut Target,
        progress: &mut Progress,
    ) -> Result<Option<String>> {
        import.delay = self.has_commands.then(Delay::new);
        let mut sender = Sender { import, address, target, progress };
        let mut warning = None;
        for (nth, (path, bytes)) in (1..).zip(&self.files) {
            let name = path.display();
            let file = Counted(File::open(path).with_context(|| name.to_string())?, &self.read_bytes);
            let sent = sender.file(BufReader::with_capacity(READ_BYTES, file), *bytes);
            if let Some(offset) = sent.with_context(|| name.to_string())? {
                let cut = format!("{name} is cut short in the command or transaction at byte {offset}");
                ensure!(nth == self.files.len(), "{cut}, and it is not the last file");
                ensure!(self.may_be_cut, "{cut}, and aof-load-truncated is no");
                warning =
                    Some(format!("{cut}: its last {} bytes are left out", bytes.saturating_sub(offset)));
            }
        }
        if let Some(skipped) = &sender.import.skipped {
            let mut connection = TargetConnection::connect(address)?;
            skipped.end_replay(&mut connection, sender.target.databases);
            sender.execute(&mut connection)?;
        }
        if let Some(delay) = import.delay {
            let route = Route { source: address, shard: None, target: address, databases: target.databases };
            let mut scan = RestoreScan::begin(route, delay, Delay::NONE, import.replay.has_field_ttls)?;
            while !scan.step()? {}
        }
        Ok(warning)
    }
}

fn sized(path: PathBuf) -> Result<(PathBuf, u64)> {
    let bytes = path.metadata().with_context(|| path.display().to_string())?.len();
    Ok((path, bytes))
}

/// A file that counts the bytes read from it.
struct Counted<'a>(File, &'a AtomicU64);

impl Read for Counted<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let bytes = self.0.read(out)?;
        self.1.fetch_add(bytes as u64, Ordering::Relaxed);
        Ok(bytes)
    }
}

struct Sender<'a> {
    import: &'a mut Import,
    address: &'a Address,
    target: &'a mut Target,
    progress: &'a mut Progress,
}

impl Sender<'_> {
    /// Sends a file's snapshot and commands. Returns the offset of what is cut short, if anything is.
    fn file(&mut self, mut input: impl BufRead, bytes: u64) -> Result<Option<u64>> {
        let mut offset = 0;
        if self.import.delay.is_none() || matches!(input.fill_buf()?, [b'R' | b'V', ..]) {
            offset =
                self.import.snapshot(RdbReader::new(&mut input), Some(bytes), self.target, self.progress)?;
        }
        let Some(delay) = self.import.delay else {
            ensure!(
                input.fill_buf()?.is_empty(),
                "the file has data after its snapshot: if it is an append-only file, end its name in .aof"
            );
            return Ok(None);
        };
        self.replay(AofReader { input, offset }, delay)
    }

    fn replay(&mut self, mut reader: AofReader<impl BufRead>, delay: Delay) -> Result<Option<u64>> {
        let mut connection = TargetConnection::connect(self.address)?;
        if let Some(skipped) = &mut self.import.skipped {
            skipped.begin_replay(&mut connection, delay, self.target.databases);
        }
        let mut db = 0;
        let cut_at = loop {
            let (offset, next) = (reader.offset, reader.read()?);
            self.import.shared.flush_once(self.target)?;
            let commands = match next {
                Next::Commands(commands) => commands,
                Next::CutShort => break Some(offset),
                Next::End => break None,
            };
            for command in commands {
                let words = arguments_of(&command);
                let name = words.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
                if name == b"SELECT" {
                    db = database(&words)?;
                }
                if let Some(failed) = in_missing_database(&name, &command, db, self.target.databases) {
                    if name != b"SELECT" {
                        failed.note(connection.link.name(), &mut self.target.refusals)?;
                    }
                    continue;
                }
                if !self
                    .import
                    .skipped
                    .as_mut()
                    .is_some_and(|it| it.takes(&mut connection, delay, &name, &words))
                {
                    self.import.replay.push(&mut connection, delay, &words, &command);
                }
                self.import.replayed += 1;
                if connection.is_full() {
                    self.execute(&mut connection)?;
                }
            }
        };
        self.execute(&mut connection)?;
        Ok(cut_at)
    }

    fn execute(&mut self, connection: &mut TargetConnection) -> Result<()> {
        connection.send()?;
        for failed in connection.collect()? {
            ensure!(!failed.is_temporary(), "{} could not execute a command: {}", self.address, failed.error);
            if !self.import.skipped.as_mut().is_some_and(|it| it.explains(&failed)) {
                failed.note(connection.link.name(), &mut self.target.refusals)?;
            }
        }
        if let Some(rate) = self.progress.is_due(self.import.replayed) {
            self.progress.say(&format!("{} commands, {rate}", self.import.replayed));
        }
        Ok(())
    }
}
