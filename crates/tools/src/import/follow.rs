//! Executes the source's replication stream on the target, in order, over one connection.
//!
//! Commands that arrive together are sent together, so batches grow with the load. Each batch is acknowledged
//! once the target has executed it, so the source's INFO and WAIT count the target as a replica.
//!
//! Transactions are executed command by command: clients must not read the target before the switchover, and
//! by then they are complete. So cross-node keys cause no waiting, and a rejected command aborts no others.
//!
//! A command with an unknown outcome cannot be retried, so any reply that is neither a result nor a rejection
//! of that one command ends the import.

use super::address::Address;
use super::link::{Link, LinkError, SILENCE_MAX, arguments_of};
use super::primary::{Primary, offset_of};
use super::progress::{Progress, bytes};
use super::target::{Failed, Refusals, TargetConnection};
use super::ttls::{Delay, RestoreScan};
use anyhow::{Context, Result, bail};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use stdx::{Clock, Mono};

/// How long to wait for commands before doing other work.
const READ_TIMEOUT: Duration = Duration::from_millis(50);
/// The shorter wait that applies while other work is pending.
const READ_TIMEOUT_BUSY: Duration = Duration::from_millis(1);

/// How far the target has caught up.
enum Stage {
    /// Lagging: TTLs are suspended.
    Behind(Delay),
    /// The real expiry times are being restored.
    Restoring(RestoreScan),
    /// Less than a second behind.
    CaughtUp,
}

/// Applies a source's replication stream to the target.
pub(super) struct Follower<'a> {
    primary: Primary,
    /// A separate connection for querying the source's offset.
    offset_link: Link,
    connection: TargetConnection,
    stage: Stage,
    target: &'a Address,
    databases: usize,
    refusals: &'a mut Refusals,
    /// The database of the next command.
    db: usize,
    in_transaction: bool,
    must_acknowledge: bool,
    /// Offsets up to which commands were received, and executed.
    taken: u64,
    done: u64,
    /// The source's offset a second ago.
    source_before: Option<u64>,
    commands: u64,
    heard: Mono,
    clock: Clock,
}

impl<'a> Follower<'a> {
    /// Starts after the snapshot of `primary`, whose address is `source`.
    pub(super) fn begin(
        primary: Primary,
        source: &Address,
        (target, databases): (&'a Address, usize),
        delay: Delay,
        refusals: &'a mut Refusals,
    ) -> Result<Follower<'a>> {
        let clock = Clock::system();
        let offset = primary.offset;
        let mut follower = Follower {
            primary,
            offset_link: Link::connect(source)?,
            connection: TargetConnection::connect(target)?,
            stage: Stage::Behind(delay),
            target,
            databases,
            refusals,
            db: 0,
            in_transaction: false,
            must_acknowledge: false,
            taken: offset,
            done: offset,
            source_before: None,
            commands: 0,
            heard: clock.mono(),
            clock,
        };
        follower.primary.link.set_read_timeout(READ_TIMEOUT)?;
        // A diskless source waits for this before it sends commands.
        follower.primary.acknowledge(offset)?;
        Ok(follower)
    }

    /// Replicates until `stop` is set and all writes made by then are applied.
    pub(super) fn run(&mut self, stop: &Arc<AtomicBool>, on_caught_up: &mut dyn FnMut()) -> Result<u64> {
        let mut progress = Progress::begin();
        let mut end = None;
        loop {
            self.forward()?;
            if let Stage::Restoring(scan) = &mut self.stage
                && scan.step()?
            {
                self.stage = Stage::CaughtUp;
                self.primary.link.set_read_timeout(READ_TIMEOUT)?;
                progress.end_line();
                on_caught_up();
            }
            if end.is_none() && stop.load(Ordering::Relaxed) {
                if !matches!(self.stage, Stage::CaughtUp) {
                    progress.end_line();
                    bail!("interrupted before the target had caught up");
                }
                end = Some(offset_of(&mut self.offset_link)?);
            }
            if end.is_some_and(|end| self.done >= end) {
                self.primary.acknowledge(self.done)?;
                progress.end_line();
                return Ok(self.commands);
            }
            if let Some(rate) = progress.is_due(self.commands) {
                let behind = self.look_at_source()?;
                let (commands, behind) = (self.commands, bytes(behind));
                progress.say(&format!("following: {commands} commands, {rate}, {behind} behind"));
            }
        }
    }

    /// Acknowledges, and returns how many bytes the source is ahead.
    fn look_at_source(&mut self) -> Result<u64> {
        self.primary.acknowledge(self.done)?;
        let source = offset_of(&mut self.offset_link)?;
        let has_caught_up = self.source_before.replace(source).is_some_and(|before| self.done >= before);
        if let (true, Stage::Behind(delay)) = (has_caught_up, &self.stage) {
            self.stage = Stage::Restoring(RestoreScan::begin(self.target, *delay, self.databases)?);
            self.primary.link.set_read_timeout(READ_TIMEOUT_BUSY)?;
        }
        Ok(source.saturating_sub(self.done))
    }

    /// Executes the received commands on the target.
    fn forward(&mut self) -> Result<()> {
        if self.primary.link.wait()? {
            self.heard = self.clock.mono();
        } else if self.clock.mono().since(self.heard) > SILENCE_MAX {
            return Err(LinkError::Silent(self.primary.link.name().to_owned()).into());
        }
        while let Some(command) = self.primary.link.buffered_frame()? {
            self.taken += command.len() as u64;
            let words = arguments_of(command);
            let name = words.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
            match name.as_slice() {
                b"PING" => continue,
                b"REPLCONF" => {
                    self.must_acknowledge = true;
                    continue;
                }
                b"SELECT" => self.db = database(&words, self.databases)?,
                b"MULTI" | b"EXEC" => {
                    self.in_transaction = name == b"MULTI";
                    continue;
                }
                _ => {}
            }
            let delay = match &mut self.stage {
                Stage::Behind(delay) => *delay,
                Stage::Restoring(scan) => {
                    let changes_place =
                        matches!(name.as_slice(), b"RENAME" | b"RENAMENX" | b"COPY" | b"MOVE");
                    if let (true, Some(key)) = (changes_place, words.get(1)) {
                        scan.correct_one(self.db, key)?;
                    }
                    if name == b"SWAPDB" {
                        scan.begin_again();
                    }
                    Delay::MARGIN
                }
                Stage::CaughtUp => Delay::MARGIN,
            };
            match delay.of_command(&words) {
                Some(changed) => self.connection.push(&changed),
                None => self.connection.push(command),
            }
            self.commands += 1;
            if self.connection.is_full() {
                self.execute()?;
            }
        }
        self.execute()
    }

    /// Executes the batch on the target.
    fn execute(&mut self) -> Result<()> {
        self.connection.send()?;
        for failed in self.connection.collect()? {
            self.note(&failed)?;
        }
        if !self.in_transaction {
            self.done = self.taken;
        }
        if std::mem::take(&mut self.must_acknowledge) {
            self.primary.acknowledge(self.done)?;
        }
        Ok(())
    }

    fn note(&mut self, failed: &Failed) -> Result<()> {
        let target = self.connection.link.name();
        if failed.is_temporary() {
            bail!("{target} could not execute a command of the source: {}", failed.error);
        }
        failed.note(target, self.refusals)
    }
}

/// The database that a SELECT of the source names.
fn database(words: &[&[u8]], databases: usize) -> Result<usize> {
    let db = words.get(1).and_then(|db| protocol::parse_i64(db)).and_then(|db| usize::try_from(db).ok());
    db.filter(|db| *db < databases).with_context(|| {
        let db = words.get(1).unwrap_or(&&b""[..]).escape_ascii();
        format!("the source writes to database {db}, and the target has {databases}")
    })
}
