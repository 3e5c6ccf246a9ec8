//! A node's persistence: an append-only log of all changes, and snapshots that replace it.
//!
//! ```text
//! start:   directory --Plan--> loaders --> partitions          clients get LOADING
//! running: partitions --LogJournal--> buffer --aof-writer--> log  (appendfsync always: replies await sync)
//!          partitions --copy, piece by piece--> aof-saver --> snapshot  (on request, `save`, log growth)
//! ```
//!
//! Without `appendonly` there is no journal, and each snapshot is a directory of its own.
//!
//! The `persistence` crate owns the file formats and crash recovery. This one has the threads, the
//! directives, and the interface to the cluster. See docs/internals/design/0009 (files) and 0008 (journal and cluster).
//!
//! Must not know sockets or Raft.

mod archive;
mod cuts;
pub mod extract;
mod journal;
mod load;
mod saver;
mod set_aside;
#[cfg(feature = "test-support")]
pub mod simulated;
mod snapshot_dir;
mod state;
mod threads;
mod unfinished_log;

use commands::host::SaveError;
use commands::info::{LoadingInfo, LogInfo, PersistenceInfo};
use node::{Ended, Shared};
use parking_lot::Mutex;
use persistence::{Options, Plan, Progress, RealDisk, RecoveryError, SyncPolicy};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use stdx::NodeId;
use stdx::random::entropy_u64;
use stdx::{Epoch, PartitionId, Wall};
use threads::Running;
use unfinished_log::UnfinishedLog;

use cluster::{ClusterMap, FeatureLevel, LastCopyPolicy};
use config::{Config, Directives, Fsync};
use load::{Loaded, Read};
pub use saver::SaveScope;
use saver::{Saver, Standalone};
use set_aside::SetAside;
use snapshot_dir::SnapshotDir;

/// A segment of the log that is longer is ended.
const SEGMENT_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Zeros written ahead of the log where every write is synced.
const ROOM_BYTES: usize = 1024 * 1024;
/// Snapshots kept: an older one would need the log since then.
const SNAPSHOTS_KEPT: usize = 1;

/// Places of damage that are logged one by one.
const DAMAGE_LOGGED_MAX: usize = 16;

type AnyError = Box<dyn Error + Send + Sync>;

/// Called once, with the reason, when the log can no longer be written.
pub(crate) type OnFailure = Box<dyn Fn(&str) + Send + Sync>;

fn log_options(compress: bool, room_bytes: usize) -> Options {
    Options {
        segment_bytes_max: SEGMENT_BYTES_MAX,
        snapshots_kept: SNAPSHOTS_KEPT,
        compress,
        room_bytes,
        new_log_id: entropy_u64(),
    }
}

/// What to do about a damaged directory.
fn advice(dir: &Path) -> String {
    let dir = dir.display();
    format!(
        "`hypercache check {dir}` shows all damage, and `hypercache check {dir} --extract FILE` saves the intact data"
    )
}

fn unreadable(dir: &Path, error: &RecoveryError) -> String {
    match error {
        RecoveryError::Damage(damage) => format!("{}: {damage}. {}", dir.display(), advice(dir)),
        RecoveryError::Io(error) => format!("{}: {error}", dir.display()),
    }
}

/// Frees space on a full disk: removes unneeded files that an earlier run left in the log's directory, and
/// returns whether to try again. No other process may be using the directory.
pub fn make_room(config: &Config) -> bool {
    if !config.appendonly {
        return SnapshotDir::within(&config.dir).tidy().is_ok();
    }
    let dir = config.dir.join(&config.appenddirname);
    let removed = RealDisk::open(&dir).map(|disk| persistence::make_room(&disk));
    match removed {
        Ok(Ok(files)) => {
            tracing::warn!(dir = %dir.display(), files, "the disk is full; removed the obsolete files");
            files > 0
        }
        // There is no such directory, or a start will say what is wrong with it.
        _ => false,
    }
}

/// Whether a directory holds files other than Redis's, whose directory has the same default name.
fn has_files(dir: &Path) -> bool {
    std::fs::read_dir(dir).is_ok_and(|mut files| files.any(|file| !file.is_ok_and(|it| is_of_redis(&it))))
}

fn is_of_redis(file: &std::fs::DirEntry) -> bool {
    file.path()
        .extension()
        .is_some_and(|it| ["aof", "rdb", "manifest", "incr"].iter().any(|theirs| it == *theirs))
}

/// Whether the node has a log or a snapshot of its own.
pub fn has_data(config: &Config) -> bool {
    config.dir.join(&config.appenddirname).join(persistence::MANIFEST).exists()
        || SnapshotDir::within(&config.dir).exists()
}

/// The log that this node kept at its last run is not in the configured directory.
#[derive(Debug, thiserror::Error)]
#[error(
    "{expected} holds no data, but this node stored data that no other node has in {kept}: restore it, or \
     point appenddirname at it. To discard that data, start once with appendonly no"
)]
pub struct MissingLog {
    expected: PathBuf,
    kept: PathBuf,
}

/// Refuses to start empty if the log is missing: once the node has served without it, the log is useless.
/// Fails if no other node has the data of some partition, and there is no log although one was kept.
pub fn miss_no_log(
    config: &Config,
    node: NodeId,
    log_kept: Option<&str>,
    map: &ClusterMap,
) -> Result<(), MissingLog> {
    let Some(kept) = log_kept.filter(|_| config.appendonly) else { return Ok(()) };
    let is_only_here = map.iter().any(|(_, assignment)| assignment.in_sync == [node]);
    if !is_only_here || has_files(&config.dir.join(&config.appenddirname)) {
        return Ok(());
    }
    Err(MissingLog { expected: config.dir.join(&config.appenddirname), kept: config.dir.join(kept) })
}

/// Whether no other node has a partition's data.
pub type OnlyHere<'a> = &'a (dyn Fn(PartitionId) -> bool + Sync);

/// The persistence of one process.
pub struct Persistence {
    dir: PathBuf,
    /// Whether it had one at the start.
    has_log: bool,
    log_dir: PathBuf,
    space: Arc<persistence::Space>,
    snapshot: SnapshotDir,
    /// Whether that was there at the start.
    had_snapshot: bool,
    set_aside: Arc<SetAside>,
    policy: SyncPolicy,
    compress: bool,
    threads: usize,
    shared: Arc<Shared>,
    directives: Arc<Directives>,
    progress: Arc<Progress>,
    loading_since: Mutex<Option<Wall>>,
    keys_loaded: AtomicU64,
    /// The last attempt to turn the log on has failed.
    lacks_log: AtomicBool,
    without_log: OnceLock<Running>,
    with_log: OnceLock<Running>,
    on_failure: OnceLock<OnFailure>,
    /// Set where the simulator runs the saver.
    simulated_sleep: OnceLock<saver::Sleep>,
}

impl Persistence {
    /// The persistence that `config` asks for; `None` if it asks for none.
    /// Fails if it asks for none although there is a log: once this node has served without it, what it holds
    /// is out of date, and the cluster would never take it back.
    pub fn new(config: &Config, shared: &Arc<Shared>) -> Result<Option<Arc<Persistence>>, AnyError> {
        let dir = config.dir.join(&config.appenddirname);
        let unfinished = UnfinishedLog { dir: dir.clone(), former: SnapshotDir::within(&config.dir) };
        unfinished.tidy().map_err(|error| format!("{}: {error}", dir.display()))?;
        if !config.appendonly {
            return match has_files(&dir) {
                true => Err(format!(
                    "{} holds data, which would be lost once this node has served without it: start with appendonly yes, or \
                     move that directory away",
                    dir.display()
                )
                .into()),
                false => Ok(None),
            };
        }
        Ok(Some(Persistence::of(config, shared)))
    }

    /// Like [`Persistence::new`], but without `appendonly` it is one that keeps only snapshots.
    pub fn with_or_without_log(config: &Config, shared: &Arc<Shared>) -> Result<Arc<Persistence>, AnyError> {
        Ok(Persistence::new(config, shared)?.unwrap_or_else(|| Persistence::of(config, shared)))
    }

    fn of(config: &Config, shared: &Arc<Shared>) -> Arc<Persistence> {
        let snapshot = SnapshotDir::within(&config.dir);
        Arc::new(Persistence {
            dir: if config.appendonly { config.dir.join(&config.appenddirname) } else { snapshot.path() },
            has_log: config.appendonly,
            had_snapshot: snapshot.exists(),
            snapshot,
            set_aside: Arc::new(SetAside::within(&config.dir)),
            policy: match config.appendfsync {
                Fsync::Always => SyncPolicy::Always,
                Fsync::EverySecond => SyncPolicy::EverySecond,
                Fsync::No => SyncPolicy::Never,
            },
            compress: config.directives.rdbcompression(),
            threads: config.io_threads,
            shared: Arc::clone(shared),
            directives: Arc::clone(&config.directives),
            progress: Arc::default(),
            loading_since: Mutex::new(None),
            keys_loaded: AtomicU64::new(0),
            lacks_log: AtomicBool::new(false),
            without_log: OnceLock::new(),
            with_log: OnceLock::new(),
            log_dir: config.dir.join(&config.appenddirname),
            space: Arc::default(),
            on_failure: OnceLock::new(),
            simulated_sleep: OnceLock::new(),
        })
    }

    /// Loads the directory into the partitions, then logs every change. Call it before the node joins its
    /// cluster; clients get LOADING meanwhile. Returns the complete partitions, each with the epoch in which
    /// it last began empty.
    /// Fails if the directory is unusable; if a damaged partition `is_only_here`, so that no replica can
    /// help; or if there are keys although its `last_map` has no cluster yet, whose partitions would replace
    /// them.
    pub fn start(
        self: &Arc<Self>,
        is_only_here: OnlyHere<'_>,
        last_map: &ClusterMap,
    ) -> Result<Vec<(PartitionId, Epoch)>, AnyError> {
        self.shared.set_archive(Box::new(archive::NodeFiles(Arc::downgrade(self))));
        let listed = self.set_aside.list(&self.shared);
        listed.map_err(|error| format!("{}: {error}", self.set_aside.path().display()))?;
        if !self.has_log && !self.had_snapshot {
            // There is nothing to load, so no client gets LOADING.
            return self.start_without_log(is_only_here, last_map);
        }
        *self.loading_since.lock() = Some(self.shared.clock().wall());
        self.shared.set_loading(true);
        let whole = if self.has_log {
            self.snapshot.refuse_undecided().map_err(|error| self.at_snapshot(error))?;
            if self.had_snapshot {
                if !self.snapshot.is_final() {
                    self.shared.restored_behind();
                }
                self.snapshot.move_to_log(&self.dir).map_err(|error| self.at_snapshot(error))?;
            }
            let (plan, loaded) = self.load(is_only_here, last_map)?;
            let log = plan.begin(&loaded.lost, self.log_options()).map_err(|error| error.to_string())?;
            load::allow_rewind(plan, &self.shared, self.threads, loaded.cuts);
            self.run_with_log(log, loaded.read, None)?;
            loaded.whole
        } else {
            self.start_without_log(is_only_here, last_map)?
        };
        *self.loading_since.lock() = None;
        self.shared.set_loading(false);
        Ok(whole)
    }

    /// [`Persistence::start`] for the node `me`. Returns the partitions that may continue here if no other node has them.
    pub fn start_as(
        self: &Arc<Self>,
        me: NodeId,
        last_map: &ClusterMap,
    ) -> Result<Vec<(PartitionId, Epoch)>, AnyError> {
        let is_only_here = |partition| match last_map.assignment(partition) {
            Some(assignment) => assignment.in_sync == [me],
            None => !last_map.is_bootstrapped(),
        };
        let loaded = self.start(&is_only_here, last_map)?;
        // An old snapshot must not displace a replica that is merely out of reach. The leader turns to it once
        // no in-sync copy is left.
        let is_older_copy = self.is_behind()
            && !last_map.is_sole_member(me)
            && (last_map.feature_level() >= FeatureLevel::V0_3
                || last_map.last_copy_policy_of(me) != LastCopyPolicy::Empty);
        Ok(if is_older_copy { Vec::new() } else { loaded })
    }

    fn start_without_log(
        self: &Arc<Self>,
        is_only_here: OnlyHere<'_>,
        last_map: &ClusterMap,
    ) -> Result<Vec<(PartitionId, Epoch)>, AnyError> {
        self.snapshot.tidy().map_err(|error| self.at_snapshot(error))?;
        let mut whole = Vec::new();
        if self.had_snapshot {
            whole = self.load(is_only_here, last_map)?.1.whole;
        }
        let was_final = self.snapshot.take_final().map_err(|error| self.at_snapshot(error))?;
        if self.had_snapshot && !was_final {
            self.shared.restored_behind();
        }
        let saver = Saver::new(
            self,
            Standalone::new(self.snapshot.clone(), &self.shared, was_final),
            self.snapshot.parent().to_owned(),
            Read::default(),
        );
        self.run_without_log(saver)?;
        Ok(whole)
    }

    fn at_snapshot(&self, error: impl std::fmt::Display) -> String {
        format!("{}: {error}", self.snapshot.path().display())
    }

    fn load(&self, is_only_here: OnlyHere<'_>, last_map: &ClusterMap) -> Result<(Plan, Loaded), AnyError> {
        let disk = RealDisk::open(&self.dir).map_err(|error| format!("{}: {error}", self.dir.display()))?;
        let plan = Plan::read(Arc::new(disk.with_space(Arc::clone(&self.space))), Arc::clone(&self.progress))
            .map_err(|error| unreadable(&self.dir, &error))?;
        if !self.has_log && plan.tail().is_some() {
            let advice = advice(&self.dir);
            return Err(self.at_snapshot(format!("its log is cut short. {advice}")).into());
        }
        if let Some(tail) = plan.tail() {
            tracing::warn!(
                file = tail.file,
                at = tail.offset,
                bytes = tail.bytes,
                "truncated a torn log tail"
            );
        }
        for damage in plan.damage().iter().take(DAMAGE_LOGGED_MAX) {
            tracing::error!(%damage, "`hypercache check {}` shows all damage", self.dir.display());
        }
        let loaded = load::load(&plan, &self.shared, &self.dir, self.threads, is_only_here)?;
        let keys = self.shared.keys_held();
        self.keys_loaded.store(keys, Ordering::Relaxed);
        if !last_map.is_bootstrapped() && keys > 0 {
            let dir = self.dir.display();
            return Err(format!(
                "{dir} holds {keys} keys of a cluster that this node does not know: raft.log beside it is missing. Put all files of the \
                 node's directory back, or save the keys with `hypercache check {dir} --extract FILE` and move {dir} away"
            )
            .into());
        }
        if loaded.is_damaged {
            self.set_aside.hold_damaged(&self.dir, last_map.history()).map_err(|error| {
                format!("the damaged files cannot be kept in {}: {error}", self.set_aside.path().display())
            })?;
        }
        Ok((plan, loaded))
    }

    /// Whether the node has no log, and was loaded from a snapshot after which it had gone on serving.
    pub fn is_behind(&self) -> bool {
        !self.has_log && self.shared.is_behind()
    }

    /// Whether the node has no log, but a snapshot or save points.
    pub fn relies_on_snapshots(&self) -> bool {
        let has_saved = || self.running().is_some_and(|running| running.saver.has_saved());
        !self.has_log
            && self.with_log.get().is_none()
            && (self.had_snapshot || has_saved() || !self.directives.save().0.is_empty())
    }

    /// After [`Persistence::stop`]: saves all data, unless it is in the log.
    pub fn save_final(&self) -> Result<(), AnyError> {
        let Some(running) = self.running().filter(|it| it.journal.is_none()) else { return Ok(()) };
        let summary = running.saver.save_final().map_err(|error| self.at_snapshot(error))?;
        // A node that has not rejoined since its start still holds what it had loaded.
        if self.had_snapshot && !self.is_behind() || self.shared.map().is_bootstrapped() {
            self.snapshot.mark_final().map_err(|error| self.at_snapshot(error))?;
        }
        tracing::info!(bytes = summary.file_bytes, partitions = summary.partitions, "saved");
        Ok(())
    }

    /// Bytes loaded so far, and how many there are.
    pub fn loaded_bytes(&self) -> (u64, u64) {
        self.progress.bytes()
    }

    /// Registers the callback for when the log can no longer be written.
    pub fn on_failure(&self, tell: OnFailure) {
        if self.on_failure.set(tell).is_err() {
            tracing::error!("a second listener to failures of the log");
        }
        if let Some(failure) = self.failure() {
            self.fail(&failure);
        }
    }

    /// Why the log can no longer be written, if so.
    pub fn failure(&self) -> Option<String> {
        self.running()?.journal.as_ref()?.failure()
    }

    fn fail(&self, reason: &str) {
        tracing::error!("{reason}: this node stops serving until it is restarted");
        self.shared.fence();
        if let Some(tell) = self.on_failure.get() {
            tell(reason);
        }
    }

    /// Starts a save; `ended` is called with its outcome. With a log, it covers only this node.
    pub fn save(&self, scope: SaveScope, ended: Option<Ended>) -> Result<(), SaveError> {
        match self.running() {
            Some(running) => running.saver.request(scope, ended),
            None => Err(SaveError::Failed("the data is still being loaded".to_owned())),
        }
    }

    /// Abandons the save in progress; false if there is none, or if a client waits for it.
    pub fn cancel_save(&self) -> bool {
        self.running().is_some_and(|running| running.saver.cancel())
    }

    /// Fills in the persistence fields of INFO.
    pub fn complete_info(&self, info: &mut PersistenceInfo) {
        info.loading = self.loading_since.lock().map(|started| {
            let (loaded_bytes, total_bytes) = self.progress.bytes();
            LoadingInfo { started, total_bytes, loaded_bytes }
        });
        info.keys_loaded = self.keys_loaded.load(Ordering::Relaxed);
        let Some(running) = self.running() else { return };
        (info.saving, info.last_save) = running.saver.info(&info.record_counters);
        info.saving.failed |= self.lacks_log.load(Ordering::Relaxed) && self.directives.appendonly();
        let Some(journal) = &running.journal else { return };
        let (bytes, base_bytes) = running.saver.log_bytes();
        info.log = Some(LogInfo {
            bytes,
            base_bytes,
            buffered_bytes: journal.appender().waiting_bytes().unwrap_or(0) as u64,
            failure: self.failure().or_else(|| self.space.is_full().then(|| "the disk is full".to_owned())),
        });
    }
}
