//! `hypercache import`: copies the data of a Redis or Valkey server, and its new writes, into running nodes.
//!
//! ```text
//!            snapshot (RDB)      RESTORE, over several connections
//!  source  ------------------>  --------------------------------->  target
//!            commands            in their order, over one
//! ```
//! This process is a replica of the source and a client of the target. It never decodes a value: RESTORE
//! takes the RDB encoding as is. It needs as much memory as the largest value. Only the target decodes
//! values; those that it rejects are listed at the end.
//!
//! An import keeps no state: after any failure, the next run starts over. So it first checks that the target
//! is empty. Not supported: partial resynchronisation, and append-only files without a snapshot.

pub(crate) mod address;
pub mod command;
mod follow;
pub(crate) mod link;
pub(crate) mod primary;
pub(crate) mod progress;
mod scan;
mod stream;
pub(crate) mod target;
mod ttls;

use address::Address;
use anyhow::{Context, Result, anyhow, bail};
use commands::generic::payload::{RdbReader, Record};
use follow::Follower;
use link::Link;
use primary::Primary;
use progress::{Progress, bytes};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use stdx::Clock;
use target::Target;
use ttls::Delay;

/// Bytes of a file that are read at once.
const READ_BYTES: usize = 1024 * 1024;

/// Where the data comes from.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Source {
    File(PathBuf),
    Primary(Address),
    /// A server that is read with SCAN, as by any client.
    Scan(Address),
}

/// What happens to the target's existing keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Existing {
    /// There must be none.
    Refuse,
    /// The source's keys overwrite those with the same name.
    Replace,
    /// All are deleted first.
    Flush,
}

/// The options of an import.
#[derive(Clone, Debug)]
struct Options {
    source: Source,
    target: Address,
    existing: Existing,
    /// End after the snapshot.
    once: bool,
    connections: usize,
}

/// The result of a completed import.
pub(crate) struct Outcome {
    pub(crate) text: String,
    /// Whether nothing was refused.
    pub(crate) is_complete: bool,
}

/// Runs an import.
fn run(options: &Options) -> Result<Outcome> {
    let mut target = Target::connect(&options.target, options.connections)?;
    if options.existing == Existing::Refuse && target.keys_before > 0 {
        bail!(
            "{} holds {} keys: --flush deletes them first, as a replica of Redis does; --replace keeps those that the \
             source does not have",
            options.target,
            target.keys_before
        );
    }
    let mut progress = Progress::begin();
    let mut import = Import { must_flush: options.existing == Existing::Flush, expired: 0, delay: None };
    let followed = import.bring(options, &mut target, &mut progress);
    progress.end_line();
    match followed {
        Ok(followed) => Ok(import.outcome(&target, followed, &progress)),
        Err(error) if target.keys == 0 => Err(error),
        Err(error) => {
            let flag = if options.existing == Existing::Replace { "--replace" } else { "--flush" };
            Err(anyhow!(
                "{error:#}\n{} has only part of the data: run the import again with {flag}",
                options.target
            ))
        }
    }
}

fn open(path: &Path) -> Result<BufReader<File>> {
    let file = File::open(path).with_context(|| format!("{}", path.display()))?;
    Ok(BufReader::with_capacity(READ_BYTES, file))
}

/// A flag that SIGINT and SIGTERM set.
pub(crate) fn stop_flag() -> Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        // The second one ends the process at once.
        signal_hook::flag::register_conditional_shutdown(signal, 1, Arc::clone(&stop))
            .and_then(|_| signal_hook::flag::register(signal, Arc::clone(&stop)))
            .context("cannot listen for signals")?;
    }
    Ok(stop)
}

/// Replicates the source until interrupted. Returns the number of commands.
fn follow(
    primary: Primary,
    source: &Address,
    options: &Options,
    delay: Delay,
    target: &mut Target,
) -> Result<u64> {
    let stop = stop_flag()?;
    let databases = target.databases;
    let mut follower =
        Follower::begin(primary, source, (&options.target, databases), delay, &mut target.refusals)?;
    follower.run(&stop, &mut || {
        process::console::print(&format!(
            "caught up: {} is in sync with {source}. To switch over, stop writes to the source, interrupt \
             this command (Ctrl-C), and point the application at {} once the command has exited.\n",
            options.target, options.target
        ));
    })
}

/// The state of an import while keys go to the target.
#[derive(Default)]
pub(crate) struct Import {
    /// Whether the target still has to be flushed. That waits until the source has proved readable.
    must_flush: bool,
    /// Keys that were skipped because they had expired.
    expired: u64,
    /// Set if the source's replication stream will follow.
    delay: Option<Delay>,
}

impl Import {
    fn flush_once(&mut self, target: &mut Target) -> Result<()> {
        if std::mem::take(&mut self.must_flush) { target.flush() } else { Ok(()) }
    }

    /// Imports everything. Returns the number of commands after the snapshot, if they were replicated.
    fn bring(
        &mut self,
        options: &Options,
        target: &mut Target,
        progress: &mut Progress,
    ) -> Result<Option<u64>> {
        match &options.source {
            Source::File(path) => {
                let mut file = open(path)?;
                let length = file.get_ref().metadata().map(|metadata| metadata.len()).ok();
                self.snapshot(RdbReader::new(&mut file), length, target, progress)?;
                if file.fill_buf().is_ok_and(|rest| !rest.is_empty()) {
                    bail!(
                        "the file has data after its snapshot, as append-only files do: create a \
                         plain RDB file with SAVE and import that"
                    );
                }
                Ok(None)
            }
            Source::Scan(address) => {
                let mut source = Link::connect(address)?;
                target.must_differ_from(&mut source)?;
                self.flush_once(target)?;
                scan::scan(&mut source, target, progress)?;
                Ok(None)
            }
            Source::Primary(address) => {
                target.must_differ_from(&mut Link::connect(address)?)?;
                progress.say("waiting for the snapshot of the source");
                let mut primary = Primary::connect(address)?;
                self.delay = (!options.once).then(Delay::new);
                let length = primary.snapshot_bytes();
                let read = self.snapshot(RdbReader::new(&mut primary.link), length, target, progress)?;
                primary.end_snapshot(read)?;
                self.delay.map(|delay| follow(primary, address, options, delay, target)).transpose()
            }
        }
    }

    /// Sends a snapshot to the target and waits until it is loaded. Returns its size in bytes.
    pub(crate) fn snapshot<R: BufRead>(
        &mut self,
        mut reader: RdbReader<R>,
        length: Option<u64>,
        target: &mut Target,
        progress: &mut Progress,
    ) -> Result<u64> {
        let now = Clock::system().wall().0;
        loop {
            let record =
                reader.next_record().map_err(|error| anyhow!("the snapshot cannot be read: {error}"))?;
            self.flush_once(target)?;
            match record {
                Record::Key { db, key, expire_at, code, value } => {
                    let deadline = match (expire_at, self.delay) {
                        (Some(deadline), Some(delay)) => delay.postpone(deadline),
                        (Some(deadline), None) if deadline <= now => {
                            self.expired += 1;
                            continue;
                        }
                        (deadline, _) => deadline.unwrap_or_default(),
                    };
                    target.restore(db, key, deadline, (code, value))?;
                }
                Record::Part(part) if part.expire_at.is_some_and(|deadline| deadline <= now) => {
                    self.expired += u64::from(part.is_last);
                }
                Record::Part(part) => target.restore_part(&part)?,
                Record::Field(..) => {}
                Record::Unreadable { key, why, .. } => target.refusals.add(&[key], &why),
                Record::Library(code) => target.load_library(&code),
                Record::End => break,
            }
            if let Some(rate) = progress.is_due(target.keys) {
                let read = reader.offset();
                let share = length.filter(|length| *length > 0).map(|length| read * 100 / length);
                let share = share.map(|share| format!(" ({share}%)")).unwrap_or_default();
                progress.say(&format!("{} keys, {}{share}, {rate}", target.keys, bytes(read)));
            }
        }
        target.finish()?;
        Ok(reader.offset())
    }

    /// The report for the user.
    pub(crate) fn outcome(&self, target: &Target, followed: Option<u64>, progress: &Progress) -> Outcome {
        let (keys, size) = (target.keys, bytes(target.bytes));
        let mut text = format!("{keys} keys, {size}, in {:.1} s\n", progress.elapsed().as_secs_f64());
        if let Some(commands) = followed {
            text += &format!("{commands} commands replicated after the snapshot\n");
        }
        if self.expired > 0 {
            text += &format!("{} expired keys were skipped\n", self.expired);
        }
        let refusals = &target.refusals;
        if refusals.count > 0 {
            text += &format!("\n{} could not be imported:\n", refusals.count);
            refusals.named.iter().for_each(|line| text += &format!("{line}\n"));
            let more = refusals.count - refusals.named.len() as u64;
            if more > 0 {
                text += &format!("and {more} more\n");
            }
        }
        Outcome { text, is_complete: refusals.count == 0 }
    }
}
