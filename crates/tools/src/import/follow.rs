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

use super::Import;
use super::address::Address;
use super::cluster::Shard;
use super::link::{Link, LinkError, SILENCE_MAX, arguments_of};
use super::primary::{Primary, offset_of};
use super::progress::{Progress, bytes};
use super::replay::Replay;
use super::restore_scan::RestoreScan;
use super::shared::Shared;
use super::target::{Failed, NAMED_MAX, Refusals, TargetConnection, refusal_line};
use super::ttls::Delay;
use anyhow::{Context, Result, bail};
use std::collections::BTreeSet;
use std::time::Duration;
use stdx::{Clock, Mono};

/// How long to wait for commands before doing other work.
const READ_TIMEOUT: Duration = Duration::from_millis(50);
/// The shorter wait that applies while other work is pending.
const READ_TIMEOUT_BUSY: Duration = Duration::from_millis(1);

/// How far the target has caught up.
enum Stage<'a> {
    /// Lagging: TTLs are suspended.
    Behind(Delay),
    /// The real expiry times are being restored.
    Restoring(Box<RestoreScan<'a>>),
    /// Less than a second behind.
    CaughtUp,
}

/// Where commands come from and go to.
#[derive(Clone, Copy)]
pub(super) struct Route<'a> {
    pub(super) source: &'a Address,
    /// Set if the source is one of several primaries.
    pub(super) shard: Option<&'a Shard>,
    pub(super) target: &'a Address,
    /// The number of the target's databases.
    pub(super) databases: usize,
}

/// Applies a source's replication stream to the target.
pub(super) struct Follower<'a> {
    primary: Primary,
    /// A separate connection for querying the source's offset.
    offset_link: Link,
    connection: TargetConnection,
    stage: Stage<'a>,
    route: Route<'a>,
    shared: &'a Shared,
    progress: Progress,
    replay: Replay,
    /// The names of the commands that were refused.
    refused_names: BTreeSet<Vec<u8>>,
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
    /// Starts after the snapshot of `primary`, which `import` has loaded.
    pub(super) fn begin(
        primary: Primary,
        route: Route<'a>,
        delay: Delay,
        import: &'a Import,
        refusals: &'a mut Refusals,
    ) -> Result<Follower<'a>> {
        let clock = Clock::system();
        let offset = primary.offset;
        let mut follower = Follower {
            primary,
            offset_link: Link::connect(route.source)?,
            connection: TargetConnection::connect(route.target)?,
            stage: Stage::Behind(delay),
            route,
            shared: &import.shared,
            progress: route.shard.map_or_else(Progress::begin, |shard| Progress::of(&shard.address)),
            replay: import.replay,
            refused_names: BTreeSet::new(),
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
        follower.replay.note_modules(&follower.offset_link.ask_text(&["INFO", "modules"])?);
        follower.primary.link.set_read_timeout(READ_TIMEOUT)?;
        // A diskless source waits for this before it sends commands.
        follower.primary.acknowledge(offset)?;
        Ok(follower)
    }

    /// Replicates until interrupted, and then all writes made until that moment. Returns their number.
    pub(super) fn run(&mut self) -> Result<u64> {
        self.shared.listen_for_signals()?;
        self.refusals.named.iter().for_each(|line| self.progress.warn(&format!("refused: {line}")));
        self.shared.count_refused(self.refusals.count);
        let mut end = None;
        loop {
            self.shared.must_not_have_failed()?;
            self.forward()?;
            if let Stage::Restoring(scan) = &mut self.stage
                && scan.step()?
            {
                self.stage = Stage::CaughtUp;
                self.primary.link.set_read_timeout(READ_TIMEOUT)?;
                self.shared.count_caught_up(&self.progress);
            }
            if end.is_none() && self.shared.is_interrupted() {
                if !matches!(self.stage, Stage::CaughtUp) {
                    self.shared.check_can_continue()?;
                }
                end = Some(offset_of(&mut self.offset_link)?);
            }
            if end.is_some_and(|end| self.done >= end) {
                self.primary.acknowledge(self.done)?;
                if let Err(error) = self.make_ttls_exact() {
                    self.refusals.add(&[b"exact TTLs"], error.context("some are still 2 s longer"));
                }
                return Ok(self.commands);
            }
            if let Some(rate) = self.progress.is_due(self.commands) {
                let behind = self.poll_source()?;
                let commands = self.commands;
                let behind = bytes(behind);
                let refused = match self.refusals.count {
                    0 => String::new(),
                    count => format!(", {count} refused"),
                };
                self.progress
                    .say(&format!("following: {commands} commands, {rate}, {behind} behind{refused}"));
            }
        }
    }

    /// Takes the margin off all TTLs, once no command can arrive late any more.
    fn make_ttls_exact(&mut self) -> Result<()> {
        if !self.replay.has_ttls {
            return Ok(());
        }
        self.progress
            .warn("all writes have arrived; making TTLs exact (Ctrl-C again leaves the rest 2 s longer)");
        let mut scan =
            RestoreScan::of_margin(self.route, self.shared.keeps_keys, self.replay.has_field_ttls)?;
        while !scan.step()? {}
        Ok(())
    }

    /// Acknowledges, and returns how many bytes the source is ahead.
    fn poll_source(&mut self) -> Result<u64> {
        self.primary.acknowledge(self.done)?;
        let source = offset_of(&mut self.offset_link)?;
        if let Some(shard) = self.route.shard {
            shard.must_be_unchanged(&mut self.offset_link)?;
        }
        let has_caught_up = self.source_before.replace(source).is_some_and(|before| self.done >= before);
        if let (true, Stage::Behind(delay)) = (has_caught_up, &self.stage) {
            let scan = RestoreScan::begin(self.route, *delay, Delay::MARGIN, self.replay.has_field_ttls)?;
            self.stage = Stage::Restoring(Box::new(scan));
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
                b"SELECT" => self.db = database(&words)?,
                b"MULTI" | b"EXEC" => {
                    self.in_transaction = name == b"MULTI";
                    continue;
                }
                _ => {}
            }
            if let Some(failed) = in_missing_database(&name, command, self.db, self.route.databases) {
                if name != b"SELECT" {
                    self.note(&failed)?;
                }
                continue;
            }
            self.commands += 1;
            if let Some(shard) = self.route.shard {
                shard.must_not_migrate(&name, &words)?;
                if matches!(name.as_slice(), b"FLUSHALL" | b"FLUSHDB") {
                    let databases =
                        if name == b"FLUSHDB" { self.db..self.db + 1 } else { 0..self.route.databases };
                    self.send_batch()?;
                    let mut keep_alive = || self.primary.acknowledge(self.done);
                    shard.delete_keys(self.route.target, databases, &mut keep_alive)?;
                    self.heard = self.clock.mono();
                    continue;
                }
            }
            let delay = match &mut self.stage {
                Stage::Behind(delay) => *delay,
                Stage::Restoring(scan) => scan.prepare_for(self.db, &name, &words).map(|()| Delay::MARGIN)?,
                Stage::CaughtUp => Delay::MARGIN,
            };
            self.replay.push(&mut self.connection, delay, &words, command);
            if self.connection.is_full() {
                self.execute()?;
            }
        }
        self.execute()
    }

    fn send_batch(&mut self) -> Result<()> {
        self.connection.send()?;
        self.connection.collect()?.iter().try_for_each(|failed| self.note(failed))
    }

    /// Executes the batch on the target, and advances the offset.
    fn execute(&mut self) -> Result<()> {
        self.send_batch()?;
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
        // Every primary of a cluster sends the same FUNCTION DELETE.
        if self.route.shard.is_some() && failed.error == "ERR Library not found" {
            return Ok(());
        }
        failed.note(target, self.refusals)?;
        let words = arguments_of(&failed.command);
        // A flood of one command must neither fill the screen nor hide another.
        let is_new = words.first().is_some_and(|name| self.refused_names.insert(name.to_ascii_uppercase()));
        if is_new || self.refusals.count <= NAMED_MAX as u64 {
            let line = refusal_line(words.get(..2).unwrap_or(&words), &failed.error);
            self.progress.warn(&format!("refused: {line}"));
        }
        self.shared.count_refused(1);
        Ok(())
    }
}

/// The database that a SELECT of the source names.
pub(super) fn database(words: &[&[u8]]) -> Result<usize> {
    let db = words.get(1).and_then(|db| protocol::parse_i64(db)).and_then(|db| usize::try_from(db).ok());
    db.context("the source sent a SELECT without a database number")
}

/// The refusal of a command that needs database `db`, if the target lacks it.
pub(super) fn in_missing_database(
    name: &[u8],
    command: &[u8],
    db: usize,
    databases: usize,
) -> Option<Failed> {
    let needs_none =
        matches!(name, b"FLUSHALL" | b"FUNCTION" | b"SCRIPT" | b"SWAPDB" | b"PUBLISH" | b"SPUBLISH");
    (db >= databases && !needs_none).then(|| Failed {
        command: command.to_vec(),
        error: format!("it is in database {db}, and the target has `databases {databases}`"),
    })
}
