//! Snapshots of all partitions, written at a bounded rate while commands run, on request or when due.

mod beside_log;
mod cluster_save;
mod failure;
mod standalone;

pub(crate) use beside_log::BesideLog;
use failure::SaveFailure;
pub(crate) use standalone::Standalone;

use commands::host::SaveError;
use commands::info::SavingInfo;
use node::{Ended, LiveCopy, NoCopy, Shared, Tail};
use parking_lot::{Condvar, Mutex, MutexGuard};
use persistence::{Failure, SnapshotError, SnapshotSummary, SnapshotWriter};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use stdx::{Mono, PartitionId, Seq, Wall};

use super::Persistence;
use super::load::Read;
use super::set_aside::SetAside;
use super::state::PartitionState;
use config::Directives;

/// How often to check whether a save is due, and the same on a node at rest.
const LOOK_PERIOD: Duration = Duration::from_millis(200);
const REST_PERIOD: Duration = Duration::from_millis(500);
/// How long a save waits for a partition that is being synced from its primary.
const PARTITION_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between tries on such a partition, and after a save that failed.
const PARTITION_PAUSE: Duration = Duration::from_millis(50);
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// How often a save looks whether the other nodes are as far.
const CLUSTER_PERIOD: Duration = Duration::from_millis(5);
/// Disk space that a save leaves free for the log, or this share of a small disk.
const FREE_BYTES_MIN: u64 = 64 * 1024 * 1024;
const FREE_SHARE: u64 = 8;
/// Once this much is written to a partition during its save, the rate limit is lifted for it: otherwise a
/// partition that grows faster than the limit would never finish.
const WRITTEN_BYTES_MAX: usize = 32 * 1024 * 1024;

/// What a save has to cover to count as a success.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SaveScope {
    /// All partitions of the cluster.
    Cluster,
    /// Those of this node, if the cluster cannot save.
    Node,
}

/// Why a save has begun.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum Cause {
    /// A client has asked for it.
    Asked(SaveScope),
    /// A save point is reached, the log has grown, or an earlier save has failed.
    #[default]
    Due,
    /// Another node has begun it.
    Awaited,
    /// The last save no longer fits the cluster's nodes.
    Outdated,
}

/// Where snapshots go: beside the append-only log, or to a directory of their own.
pub(crate) trait Destination: Send + Sync {
    /// Records written, and bytes given to the log, since the start. Takes no partition's lock.
    fn written(&self) -> (u64, u64);
    /// Brings [`Destination::written`] up to date.
    fn refresh(&self) {}
    /// The records of [`Destination::written`], had it been refreshed when the partitions had these counters.
    fn records_at(&self, _record_counters: &[u64]) -> u64 {
        self.written().0
    }
    /// Whether its log is of no use before the next save.
    fn lacks_base(&self) -> bool {
        false
    }
    /// Whether there are files that a save would replace.
    fn has_files(&self) -> bool {
        true
    }
    /// Whether other nodes are saving, and wait for this one.
    fn is_awaited(&self, _saver: &Saver) -> bool {
        false
    }
    /// Whether the cluster needs a save although no save point is reached.
    fn is_outdated(&self, _saver: &Saver) -> bool {
        false
    }
    /// Whether the save in progress is one of the cluster, and has been given up.
    fn is_aborted(&self) -> bool {
        false
    }
    /// Whether the save in progress is one of the cluster, which has other copies of what is being synced here.
    fn is_part(&self) -> bool {
        false
    }
    /// Runs a few times a second between saves. Returns whether this is still where snapshots go.
    fn maintain(&self, saver: &Saver) -> bool;
    /// Writes one snapshot, by [`Saver::write_partitions`].
    fn save(&self, saver: &Saver) -> Result<SnapshotSummary, SaveFailure>;
}

/// The log that gets the marks of a snapshot.
trait MarkedLog {
    /// Runs under the lock of a partition with this last record, just before its mark.
    fn before_mark(&mut self, _partition: PartitionId, _last: Seq) -> Result<Option<Tail>, SnapshotError> {
        Ok(None)
    }
    /// Runs between the steps of a save.
    fn after_step(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

/// Returns once so much of a simulation's time has passed.
pub(crate) type Sleep = Arc<dyn Fn(Duration) + Send + Sync>;

/// Writes snapshots on a thread of its own.
pub(crate) struct Saver {
    dir: PathBuf,
    shared: Arc<Shared>,
    destination: Box<dyn Destination>,
    directives: Arc<Directives>,
    set_aside: Arc<SetAside>,
    desk: Mutex<SaverState>,
    changed: Condvar,
    simulated_sleep: Option<Sleep>,
    partitions_done: AtomicU64,
    has_saved: AtomicBool,
}

/// A client's request, with the callback for the outcome if the client waits.
type Request = (SaveScope, Option<Ended>);

/// Save requests and their outcomes.
#[derive(Default)]
struct SaverState {
    requested: bool,
    cancelled: bool,
    stopping: bool,
    /// The node no longer serves, so a save need not spare it, and no sync will end.
    is_final: bool,
    /// When the save in progress began.
    running: Option<Mono>,
    /// The callback for the outcome of the requested save.
    tell: Option<Ended>,
    /// Why the requested or running save has begun.
    cause: Cause,
    /// What the running save lacks of the cluster's data.
    shortfall: Option<String>,
    /// A request that waits for a save which neither a client nor a save point of this node has begun.
    next: Option<Request>,
    saves: u64,
    failure: Option<SaveFailure>,
    took: Option<Duration>,
    saved_at: Option<(Mono, Wall)>,
    /// When a save was last begun.
    begun_at: Option<Mono>,
    /// Records given to the log when the last save began.
    records: u64,
    /// Bytes of effects in the last snapshot, and of the log when it began.
    base_bytes: u64,
    log_bytes: u64,
    /// Bytes of effects that the start has found in the log, until a snapshot replaces them.
    found_bytes: u64,
    /// [`Shared::purges_wanted`] when the last save began that has not failed.
    purges: u64,
}

impl Saver {
    pub(crate) fn new(
        persistence: &Persistence,
        destination: impl Destination + 'static,
        dir: PathBuf,
        read: Read,
    ) -> Saver {
        Saver {
            dir,
            shared: Arc::clone(&persistence.shared),
            destination: Box::new(destination),
            directives: Arc::clone(&persistence.directives),
            set_aside: Arc::clone(&persistence.set_aside),
            desk: Mutex::new(SaverState {
                base_bytes: read.from_snapshot,
                found_bytes: read.from_log,
                ..SaverState::default()
            }),
            changed: Condvar::new(),
            simulated_sleep: persistence.simulated_sleep.get().cloned(),
            partitions_done: AtomicU64::new(0),
            has_saved: AtomicBool::new(false),
        }
    }

    /// Requests a save. The saver thread calls `ended` with its outcome.
    pub(crate) fn request(&self, scope: SaveScope, ended: Option<Ended>) -> Result<(), SaveError> {
        let mut desk = self.desk.lock();
        if matches!(desk.cause, Cause::Awaited | Cause::Outdated) && desk.next.is_none() {
            desk.next = Some((scope, ended));
            return Ok(());
        }
        if desk.requested || desk.running.is_some() {
            return Err(SaveError::InProgress);
        }
        if desk.stopping {
            return Err(SaveError::Failed("the server stops".to_owned()));
        }
        (desk.requested, desk.cause, desk.tell) = (true, Cause::Asked(scope), ended);
        self.changed.notify_all();
        Ok(())
    }

    /// Abandons the save in progress; false if there is none, or if a client waits for it.
    pub(crate) fn cancel(&self) -> bool {
        let mut desk = self.desk.lock();
        desk.cancelled = desk.requested && desk.tell.is_none();
        self.changed.notify_all();
        desk.cancelled
    }

    /// Ends [`Saver::run`]; a save in progress is abandoned.
    pub(crate) fn stop(&self) {
        self.desk.lock().stopping = true;
        self.changed.notify_all();
    }

    /// The save fields of INFO, and when the last save was. The caller reads the partitions' counters: it may
    /// be a script that holds their locks.
    pub(crate) fn info(&self, record_counters: &[u64]) -> (SavingInfo, Option<Wall>) {
        let desk = self.desk.lock();
        let info = SavingInfo {
            since: desk
                .running
                .map(|began| self.now().since(began))
                .or(self.destination.lacks_base().then_some(Duration::ZERO)),
            partitions: if desk.running.is_some() { u64::from(self.shared.map().partitions) } else { 0 },
            partitions_done: self.partitions_done.load(Ordering::Relaxed),
            took: desk.took,
            failed: desk.failure.is_some(),
            saves: desk.saves,
            changes: self.destination.records_at(record_counters) - desk.records,
        };
        (info, desk.saved_at.map(|(_, wall)| wall))
    }

    /// Whether a save has succeeded since the start.
    pub(crate) fn has_saved(&self) -> bool {
        self.has_saved.load(Ordering::Relaxed)
    }

    /// Bytes of log since the last save, and of what was saved then.
    pub(crate) fn log_bytes(&self) -> (u64, u64) {
        let desk = self.desk.lock();
        (self.grown(&desk), desk.base_bytes)
    }

    /// Saves when asked and when due; on a thread of its own. Returns false after [`Saver::stop`], and true when
    /// its destination is to be replaced.
    pub(crate) fn run(&self) -> bool {
        let started = self.now();
        loop {
            self.shared.set_save_failed(self.stops_writes(&self.desk.lock()));
            if !self.desk.lock().requested
                && self.now().since(started) > LOOK_PERIOD
                && !self.destination.maintain(self)
            {
                return true;
            }
            if !self.directives.save().0.is_empty() {
                self.destination.refresh();
            }
            self.set_aside.review(&self.shared);
            let is_awaited = self.destination.is_awaited(self);
            let mut desk = self.desk.lock();
            if !desk.requested && !desk.stopping && !is_awaited {
                let is_at_rest = self.shared.is_at_rest(self.now());
                self.wait(&mut desk, if is_at_rest { REST_PERIOD } else { LOOK_PERIOD });
            }
            if desk.stopping {
                let tell = desk.tell.take();
                drop(desk);
                if let Some(tell) = tell {
                    tell(Err("the server stops".to_owned()));
                }
                return false;
            }
            desk.cause = match () {
                () if desk.requested => desk.cause,
                () if is_awaited => Cause::Awaited,
                () if self.shared.may_rewind() => continue,
                () if self.is_due(&desk, started) => Cause::Due,
                () if self.has_paused(&desk) && self.destination.is_outdated(self) => Cause::Outdated,
                () => continue,
            };
            desk.requested = true;
            let now = self.now();
            (desk.running, desk.begun_at) = (Some(now), Some(now));
            drop(desk);
            self.destination.refresh();
            let (records, bytes) = self.destination.written();
            let purges = self.shared.purges_wanted();
            let outcome = self.destination.save(self);
            if matches!(outcome, Ok(_) | Err(SaveFailure::Cancelled)) {
                self.desk.lock().purges = purges;
            }
            self.ended(outcome, records, bytes);
        }
    }

    /// `stop-writes-on-bgsave-error`, which as in Redis needs save points.
    fn stops_writes(&self, desk: &SaverState) -> bool {
        desk.failure.as_ref().is_some_and(SaveFailure::is_of_disk)
            && self.directives.stop_writes_on_bgsave_error()
            && !self.directives.save().0.is_empty()
    }

    fn now(&self) -> Mono {
        self.shared.clock().mono()
    }

    /// Bytes of log that a snapshot would replace.
    fn grown(&self, desk: &SaverState) -> u64 {
        self.destination.written().1.saturating_sub(desk.log_bytes) + desk.found_bytes
    }

    /// Whether the last save began long enough ago for another that nobody has asked for.
    fn has_paused(&self, desk: &SaverState) -> bool {
        desk.begun_at.is_none_or(|at| self.now().since(at) >= FAILURE_PAUSE)
    }

    fn is_due(&self, desk: &SaverState, started: Mono) -> bool {
        let now = self.now();
        let since = now.since(desk.saved_at.map_or(started, |(at, _)| at));
        if desk.failure.is_some() && !self.has_paused(desk) {
            return false;
        }
        let changes = self.destination.written().0 - desk.records;
        let grown = self.grown(desk);
        let percentage = self.directives.auto_aof_rewrite_percentage();
        let is_large = percentage > 0
            && grown > 0
            && grown >= self.directives.auto_aof_rewrite_min_size()
            && u128::from(grown) * 100 >= u128::from(desk.base_bytes) * u128::from(percentage);
        let is_purge = self.shared.purges_wanted() > desk.purges && self.destination.has_files();
        is_large
            || is_purge
            || self.stops_writes(desk)
            || self.destination.lacks_base()
            || self.directives.save().is_due(since, changes)
    }

    fn ended(&self, outcome: Result<SnapshotSummary, SaveFailure>, records: u64, bytes: u64) {
        let mut desk = self.desk.lock();
        let took = desk.running.take().map(|began| self.now().since(began));
        let next = desk.next.take();
        (desk.requested, desk.cancelled) = (next.is_some(), false);
        let cause =
            std::mem::replace(&mut desk.cause, next.as_ref().map_or(Cause::Due, |it| Cause::Asked(it.0)));
        let tell = std::mem::replace(&mut desk.tell, next.and_then(|it| it.1));
        desk.took = took;
        let shortfall = desk.shortfall.take().inspect(|shortfall| tracing::warn!("{shortfall}"));
        let error = match &outcome {
            Ok(_) => shortfall.filter(|_| cause == Cause::Asked(SaveScope::Cluster)),
            Err(failure) => Some(failure.to_string()),
        };
        match outcome {
            Ok(summary) => {
                desk.saves += 1;
                self.has_saved.store(true, Ordering::Relaxed);
                desk.failure = None;
                (desk.records, desk.log_bytes, desk.base_bytes) = (records, bytes, summary.effect_bytes);
                desk.found_bytes = 0;
                desk.saved_at = Some((self.now(), self.shared.clock().wall()));
                tracing::info!(
                    snapshot = summary.number,
                    bytes = summary.file_bytes,
                    partitions = summary.partitions,
                    seconds = took.unwrap_or_default().as_secs_f64(),
                    "saved"
                );
            }
            Err(SaveFailure::Cancelled) => tracing::info!("saving cancelled"),
            // The node that has begun the save tries again.
            Err(SaveFailure::Interrupted) if cause == Cause::Awaited => tracing::info!("saving interrupted"),
            // Writes stay refused until this disk has taken a save.
            Err(failure) if !failure.is_of_disk() && self.stops_writes(&desk) => {
                tracing::info!(%failure, "saving failed");
            }
            Err(failure) => {
                if desk.stopping {
                    tracing::info!(%failure, "saving ended");
                } else {
                    tracing::error!(%failure, "saving failed");
                }
                desk.failure = Some(failure);
            }
        }
        self.shared.set_save_failed(self.stops_writes(&desk));
        drop(desk);
        if let Some(tell) = tell {
            tell(error.map_or(Ok(()), Err));
        }
    }

    /// Saves on the calling thread, after [`Saver::run`] has returned and the node has stopped serving.
    pub(crate) fn save_final(&self) -> Result<SnapshotSummary, SaveFailure> {
        let mut desk = self.desk.lock();
        (desk.stopping, desk.cancelled, desk.is_final) = (false, false, true);
        drop(desk);
        self.destination.save(self)
    }

    fn write_partitions(
        &self,
        writer: &mut SnapshotWriter,
        log: &mut dyn MarkedLog,
    ) -> Result<(), SaveFailure> {
        self.partitions_done.store(0, Ordering::Relaxed);
        let mut pace = Pace { directives: Arc::clone(&self.directives), began: self.now(), bytes: 0 };
        for partition in (0..self.shared.cluster_of_data().1).map(PartitionId) {
            self.save_partition(partition, writer, log, &mut pace)?;
            self.partitions_done.fetch_add(1, Ordering::Relaxed);
        }
        self.check_can_continue()
    }

    /// A save that fills the disk would take the log down with it.
    fn disk_is_nearly_full(&self) -> bool {
        let Ok(disk) = rustix::fs::statvfs(&self.dir) else { return false };
        let all = disk.f_blocks * disk.f_frsize;
        let free = disk.f_bavail * disk.f_frsize;
        free < FREE_BYTES_MIN.min(all / FREE_SHARE)
    }

    /// Waits until the other nodes are as far, unless this one is cut off from them.
    fn await_cluster(
        &self,
        log: &mut dyn MarkedLog,
        mut is_done: impl FnMut() -> bool,
    ) -> Result<(), SaveFailure> {
        while !is_done() && !self.desk.lock().is_final && self.shared.may_serve(self.now()) {
            self.check_can_continue()?;
            log.after_step()?;
            self.pause(self.now() + CLUSTER_PERIOD);
        }
        Ok(())
    }

    /// Waits for so long, or until a request comes. All waits of the saver go through here.
    fn wait(&self, desk: &mut MutexGuard<'_, SaverState>, time: Duration) {
        match &self.simulated_sleep {
            Some(sleep) => MutexGuard::unlocked(desk, || sleep(time)),
            None => _ = self.changed.wait_for(desk, time),
        }
    }

    /// Waits until then, or until the save is cancelled or the server stops.
    fn pause(&self, until: Mono) {
        let mut desk = self.desk.lock();
        while !desk.stopping && !desk.cancelled && !desk.is_final && self.now() < until {
            self.wait(&mut desk, until.since(self.now()));
        }
    }

    fn save_partition(
        &self,
        partition: PartitionId,
        writer: &mut SnapshotWriter,
        log: &mut dyn MarkedLog,
        pace: &mut Pace,
    ) -> Result<(), SaveFailure> {
        let mut began = self.now();
        loop {
            self.check_can_continue()?;
            match self.shared.begin_copy(partition) {
                Ok(copy) => {
                    if self.write_copy(partition, copy, writer, log, pace)? {
                        return Ok(());
                    }
                    began = self.now();
                }
                Err(NoCopy::NotHeld) => return Ok(()),
                Err(NoCopy::NotNow) if self.desk.lock().is_final || self.destination.is_part() => {
                    return Ok(());
                }
                Err(NoCopy::NotNow) => log.after_step()?,
            }
            if self.now().since(began) >= PARTITION_TIMEOUT {
                return Err(SaveFailure::Syncing(partition));
            }
            self.wait(&mut self.desk.lock(), PARTITION_PAUSE);
        }
    }

    /// Writes the pieces of a partition snapshot as they are taken; false if it was lost before its end.
    fn write_copy(
        &self,
        partition: PartitionId,
        mut copy: LiveCopy,
        writer: &mut SnapshotWriter,
        log: &mut dyn MarkedLog,
        pace: &mut Pace,
    ) -> Result<bool, SaveFailure> {
        let (cluster_id, partitions) = self.shared.cluster_of_data();
        let state =
            PartitionState { cluster_id, partitions, born: copy.born(), is_partial: copy.is_partial() }
                .encode();
        writer.begin_partition(partition, &state)?;
        while !copy.is_complete() {
            self.check_can_continue()?;
            // One string is one piece however long it is, and no key is to be evicted for that.
            self.shared.set_apart(true);
            let step = write_pieces(&mut copy, writer, |last| log.before_mark(partition, last));
            self.shared.set_apart(false);
            log.after_step()?;
            let Some(bytes) = step? else {
                return Ok(writer.abandon_partition().map(|()| false)?);
            };
            if copy.written_bytes() < WRITTEN_BYTES_MAX {
                self.pause(pace.due(bytes));
            }
        }
        Ok(writer.end_partition().map(|()| true)?)
    }

    /// Whether a save may continue, or why not.
    fn check_can_continue(&self) -> Result<(), SaveFailure> {
        if self.desk.lock().stopping {
            return Err(SaveFailure::Stopping);
        }
        if self.desk.lock().cancelled {
            return Err(SaveFailure::Cancelled);
        }
        if self.destination.is_aborted() {
            return Err(SaveFailure::Interrupted);
        }
        if self.disk_is_nearly_full() {
            return Err(SaveFailure::DiskFull);
        }
        Ok(())
    }
}

/// Writes the snapshot's next pieces; returns the bytes read from the partition, or `None` if it is lost.
fn write_pieces(
    copy: &mut LiveCopy,
    writer: &mut SnapshotWriter,
    before_mark: impl FnOnce(Seq) -> Result<Option<Tail>, SnapshotError>,
) -> Result<Option<usize>, SnapshotError> {
    let mut marked = Ok(());
    let before = copy.written_bytes();
    let mark = |last| {
        let tail = before_mark(last).and_then(|tail| writer.mark().map(|_| tail));
        tail.unwrap_or_else(|error| {
            marked = Err(error);
            None
        })
    };
    let Ok(pieces) = copy.take_with_tail(mark) else { return Ok(None) };
    marked?;
    pieces.iter().try_for_each(|piece| writer.chunk(piece))?;
    Ok(Some(pieces.iter().map(Vec::len).sum::<usize>() - (copy.written_bytes() - before)))
}

/// Keeps a save from reading faster than `save-bytes-per-second`.
struct Pace {
    directives: Arc<Directives>,
    began: Mono,
    bytes: u64,
}

impl Pace {
    /// When more may be read, after `bytes` more.
    fn due(&mut self, bytes: usize) -> Mono {
        self.bytes += bytes as u64;
        let rate = self.directives.save_bytes_per_second() as f64;
        self.began + Duration::from_secs_f64(self.bytes as f64 / rate)
    }
}
