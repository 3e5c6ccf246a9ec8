//! `hypercache import`: copies the data of a Redis or Valkey server, and its new writes, into running nodes.
//!
//! ```text
//!            snapshot (RDB)      RESTORE, over several connections
//!  source  ------------------>  --------------------------------->  target
//!            commands            in their order, over one
//! ```
//! This process is a replica of the source and a client of the target. RESTORE takes the RDB encoding as is,
//! so only hashes with field TTLs are decoded here, and the largest value bounds the memory needed. Values
//! that the target rejects are listed at the end. Each primary of a Redis Cluster gets a thread of its own.
//!
//! An import keeps no state: after any failure, the next run starts over. So it first checks that the target
//! is empty. Not supported: partial resynchronisation.

pub(crate) mod address;
mod aof;
mod cluster;
pub mod command;
mod databases;
pub(crate) mod evictions;
pub mod files;
mod follow;
pub(crate) mod link;
mod manifest;
mod margin;
pub(crate) mod members;
pub(crate) mod primary;
pub(crate) mod progress;
pub(crate) mod replay;
mod restore_scan;
mod scan;
mod shared;
mod skipped;
mod stores;
pub(crate) mod stream;
pub(crate) mod target;
mod ttls;
mod users;

use address::Address;
use anyhow::{Context, Result, anyhow, bail};
use cluster::Shard;
use follow::{Follower, Route};
use link::Link;
use primary::Primary;
use progress::{Progress, bytes};
use rdb::backup::{ATTRIBUTES_FIELD, read_attributes};
use rdb::{RdbReader, Record, rdb_value};
use replay::Replay;
use shared::Shared;
use std::io::BufRead;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use stdx::Clock;
use target::Target;
use ttls::Delay;
use users::Users;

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
    /// They stay as they are.
    Keep,
    /// All are deleted first.
    Flush,
}

impl Existing {
    /// The flag with which to load again. It deletes no key that the first attempt was told to keep.
    pub(crate) fn flag_to_repeat(self) -> &'static str {
        match self {
            Existing::Replace => "--replace",
            Existing::Keep => "--missing",
            Existing::Refuse | Existing::Flush => "--flush",
        }
    }
}

/// The options of an import.
#[derive(Clone, Debug)]
struct Options {
    source: Source,
    target: Address,
    existing: Existing,
    /// Whether to name the source's users that the target lacks.
    checks_users: bool,
    /// End after the snapshot.
    once: bool,
    /// Whether a node of a Redis Cluster stands for all its primaries.
    whole_cluster: bool,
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
    target.must_serve_all_keys()?;
    if options.existing == Existing::Refuse && target.keys_before > 0 {
        bail!(
            "{} holds {} keys: --flush deletes them first, as a replica of Redis does; --replace keeps those that the \
             source does not have",
            options.target,
            target.keys_before
        );
    }
    let mut progress = Progress::begin();
    let shards = inspect_source(options, &mut target, &progress)?;
    let users = match &options.source {
        Source::Primary(source) | Source::Scan(source) if options.checks_users => Some(Users::of(source)?),
        _ => None,
    };
    // Also now, so that there is time to create them before the switchover.
    if let Some(users) = &users {
        users.compare_with(&options.target)?.text.lines().for_each(|line| progress.warn(line));
    }
    let evictions = evictions::Evictions::watch(&options.target, options.existing)?;
    let shared = Arc::new(Shared::new(options, shards.len().max(1), &evictions));
    let mut import = Import::new(&shared);
    let followed = match shards.is_empty() {
        true => import.import_source(options, None, &mut target, &mut progress),
        false => import.import_shards(options, &shards, &mut target),
    };
    progress.end_line();
    match followed {
        Ok(followed) => {
            let mut outcome = import.outcome(&target, followed, &progress);
            outcome.text.extend(evictions.warning());
            if let Some(users) = &users {
                let of_users = users.compare_with(&options.target)?;
                outcome.text += &of_users.text;
                outcome.is_complete &= of_users.is_complete;
            }
            Ok(outcome)
        }
        Err(error) if target.keys == 0 && import.replayed == 0 => Err(error),
        Err(error) => {
            let flag = options.existing.flag_to_repeat();
            Err(anyhow!(
                "{error:#}\n{} has only part of the data: run the import again with {flag}",
                options.target
            ))
        }
    }
}

/// Checks the source before anything is changed. Returns its shards, if several are to be imported.
fn inspect_source(options: &Options, target: &mut Target, progress: &Progress) -> Result<Vec<Shard>> {
    let (Source::Primary(address) | Source::Scan(address)) = &options.source else { return Ok(Vec::new()) };
    let mut source = Link::connect(address)?;
    let shards = match (cluster::is_member(&mut source, progress)?, options.whole_cluster) {
        (true, true) => cluster::shards(&mut source, address)?,
        (true, false) => {
            progress.warn(&format!("importing only the keys of {address}: --cluster imports all primaries"));
            Vec::new()
        }
        (false, _) => Vec::new(),
    };
    if let Some(shard) = shards.first() {
        progress.warn(&format!("importing the {} primaries of the cluster of {address}", shards.len()));
        source = Link::connect(&shard.address)?;
    }
    target.must_differ_from(&mut source)?;
    Ok(shards)
}

/// A flag that SIGINT and SIGTERM set.
pub(crate) fn stop_flag() -> Result<Arc<AtomicBool>> {
    let stop = Arc::new(AtomicBool::new(false));
    stop_on_signals(&stop)?;
    Ok(stop)
}

fn stop_on_signals(stop: &Arc<AtomicBool>) -> Result<()> {
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        // The second one ends the process at once.
        signal_hook::flag::register_conditional_shutdown(signal, 1, Arc::clone(stop))
            .and_then(|_| signal_hook::flag::register(signal, Arc::clone(stop)))
            .context("cannot listen for signals")?;
    }
    Ok(())
}

/// The state of an import while keys go to the target.
#[derive(Default)]
pub(crate) struct Import {
    shared: Arc<Shared>,
    replay: Replay,
    /// Lines of the report that say where the keys of stores went.
    notes: String,
    /// Keys that were skipped because they had expired.
    expired: u64,
    /// Set if keys that cannot be read are logged instead of refused.
    skipped: Option<skipped::Skipped>,
    /// Commands of append-only files that were sent.
    replayed: u64,
    /// Set if commands will follow the snapshot.
    delay: Option<Delay>,
}

impl Import {
    fn new(shared: &Arc<Shared>) -> Import {
        Import { shared: Arc::clone(shared), ..Import::default() }
    }

    /// Imports all shards at once, because a primary drops a replica that keeps it waiting.
    fn import_shards(
        &mut self,
        options: &Options,
        shards: &[Shard],
        total: &mut Target,
    ) -> Result<Option<u64>> {
        let connections = options.connections.div_ceil(shards.len());
        let connect =
            |_| Ok((Import::new(&self.shared), Target::connect(&options.target, connections)?, None));
        let mut parts = shards.iter().map(connect).collect::<Result<Vec<_>>>()?;
        std::thread::scope(|scope| {
            for (shard, (import, target, followed)) in shards.iter().zip(&mut parts) {
                scope.spawn(move || {
                    let brought =
                        import.import_source(options, Some(shard), target, &mut Progress::of(&shard.address));
                    let checked = brought.and_then(|commands| {
                        *followed = commands;
                        shard.must_be_unchanged(&mut Link::connect(&shard.address)?)
                    });
                    if let Err(error) = checked {
                        import.shared.fail(error.context(format!("the import of {}", shard.address)));
                    }
                });
            }
        });
        let followed = parts.iter().map(|(_, _, followed)| *followed).sum();
        for (import, target, _) in parts {
            self.expired += import.expired;
            total.absorb(target);
        }
        self.shared.take_failure().map_or(Ok(followed), Err)
    }

    /// Imports one file or server. Returns the number of commands after the snapshot, if it followed them.
    fn import_source(
        &mut self,
        options: &Options,
        shard: Option<&Shard>,
        target: &mut Target,
        progress: &mut Progress,
    ) -> Result<Option<u64>> {
        match &options.source {
            Source::File(path) => {
                let files = files::RedisFiles::at(path)?;
                if let Some(warning) = files.send(self, &options.target, target, progress)? {
                    progress.warn(&warning);
                }
                Ok(self.delay.map(|_| self.replayed))
            }
            Source::Scan(address) => {
                let mut source = Link::connect(shard.map_or(address, |shard| &shard.address))?;
                self.shared.flush_once(target)?;
                self.notes = scan::scan(&mut source, target, &self.shared, progress)?;
                Ok(None)
            }
            Source::Primary(address) => {
                let address = shard.map_or(address, |shard| &shard.address);
                progress.say("waiting for the snapshot of the source");
                let mut primary = Primary::connect(address)?;
                self.delay = (!options.once).then(Delay::new);
                let length = primary.snapshot_bytes();
                let read = self.snapshot(RdbReader::new(&mut primary.link), length, target, progress)?;
                primary.end_snapshot(read)?;
                let Some(delay) = self.delay else { return Ok(None) };
                let route =
                    Route { source: address, shard, target: &options.target, databases: target.databases };
                Follower::begin(primary, route, delay, self, &mut target.refusals)?.run().map(Some)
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
        let mut next_attributes = Vec::new();
        loop {
            let record =
                reader.next_record().map_err(|error| anyhow!("the snapshot cannot be read: {error}"))?;
            self.shared.check_can_continue()?;
            self.shared.flush_once(target)?;
            let field = std::mem::take(&mut next_attributes);
            let attributes = |key: &[u8]| read_attributes(&field).filter(|it| it.0 == key).map(|it| it.1);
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
                    let postponed = self.delay.and_then(|delay| delay.of_value(code, value));
                    self.replay.has_field_ttls |= postponed.is_some();
                    self.replay.has_ttls |= postponed.is_some() || expire_at.is_some();
                    let (code, value) = postponed.as_deref().and_then(rdb_value).unwrap_or((code, value));
                    target.restore(db, key, deadline, code, value, attributes(key))?;
                }
                Record::Part(part) if part.expire_at.is_some_and(|deadline| deadline <= now) => {
                    self.expired += u64::from(part.is_last);
                }
                Record::Part(part) => target.restore_part(&part, attributes(part.key))?,
                Record::Field(name, value) if name == ATTRIBUTES_FIELD.as_bytes() => {
                    read_attributes(&value).ok_or_else(|| anyhow!("the attributes of a key are damaged"))?;
                    next_attributes = value;
                }
                Record::Field(..) => {}
                Record::Unreadable { db, key, expire_at, why } => match &mut self.skipped {
                    Some(skipped) => skipped.add_key(db, key, expire_at, &why),
                    None => target.refusals.add(&[key], &why),
                },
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
        self.replay.note_redis_version(reader.redis_version());
        target.finish()?;
        Ok(reader.offset())
    }

    /// The report for the user.
    pub(crate) fn outcome(&self, target: &Target, followed: Option<u64>, progress: &Progress) -> Outcome {
        let keys = target.keys;
        let size = bytes(target.bytes);
        let mut text = format!("{keys} keys, {size}, in {:.1} s\n", progress.elapsed().as_secs_f64());
        if let Some(commands) = followed {
            text += &format!("{commands} commands replicated after the snapshot\n");
        }
        if self.expired > 0 {
            text += &format!("{} expired keys were skipped\n", self.expired);
        }
        if target.refusals.existing > 0 {
            text +=
                &format!("{} of them exist already, and were left as they are\n", target.refusals.existing);
        }
        text += &self.notes;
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
