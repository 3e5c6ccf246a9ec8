//! The node's journal: appends the partitions' records to the log, which a dedicated thread writes.

use super::state::PartitionState;
use node::{Journal, Shared};
use parking_lot::Mutex;
use persistence::Space;
use persistence::{AppendError, Appender, BackgroundSync, Flusher, Position, SyncPolicy};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{OnceLock, Weak, mpsc};
use std::thread::Thread;
use std::time::Duration;
use stdx::{Clock, Epoch, PartitionId, Seq};

/// Longest time bytes stay in memory, unless every write is awaited: what a process crash may lose.
const WRITE_PERIOD: Duration = Duration::from_millis(5);
/// How often an idle writer wakes up.
const LOOK_PERIOD: Duration = Duration::from_millis(100);
/// Polling interval of an appending thread while the disk does not keep up.
const CONGESTION_PERIOD: Duration = Duration::from_micros(200);
/// Unwritten bytes at which appending threads wait.
const UNWRITTEN_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Or this share of `maxmemory-clients`, but at least the minimum: buffers take up to four times as much.
const UNWRITTEN_SHARE: u64 = 4;
const UNWRITTEN_BYTES_MIN: u64 = 256 * 1024;

/// While the disk is full no thread waits, since reads go on. Beyond so many unwritten bytes the log fails.
const UNWRITTEN_BYTES_WHILE_FULL: u64 = 256 * 1024 * 1024;

/// A longer record is written by the thread that has it, which saves a copy.
const COPIED_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Several workers have at least so many stages for their records.
const STAGES_MIN: usize = 16;

/// Why the log's writer thread has stopped.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriterError {
    #[error(transparent)]
    Log(#[from] persistence::Failure),
    /// The log has refused a frame; the text is that of [`LogJournal::failure`].
    #[error("{0}")]
    Refused(String),
    #[error("a thread for the append-only log: {0}")]
    Spawn(#[source] std::io::Error),
    #[error("the thread that syncs the append-only log has ended")]
    SyncerEnded,
}

/// Hands the node's effects to the log.
pub(crate) struct LogJournal {
    appender: Appender,
    flusher: Weak<Mutex<Flusher>>,
    policy: SyncPolicy,
    pub(crate) space: Arc<Space>,
    /// The cluster and its number of partitions.
    cluster: Mutex<(u64, u16)>,
    clock: Clock,
    /// Appending threads wait while more than this is unwritten.
    unwritten_bytes_max: AtomicU64,
    /// The thread that writes, and whether it sleeps until it is woken.
    writer: OnceLock<Thread>,
    writer_sleeps: AtomicBool,
    stopping: AtomicBool,
    wants_sync: AtomicBool,
    /// The first frame that the log has refused, and why.
    refused: OnceLock<String>,
}

impl LogJournal {
    pub(crate) fn new(
        appender: Appender,
        flusher: Weak<Mutex<Flusher>>,
        policy: SyncPolicy,
        space: Arc<Space>,
        shared: &Shared,
    ) -> LogJournal {
        // Under `always`, each record needs its position, and a sync costs far more than a lock.
        if shared.workers() > 1 && policy != SyncPolicy::Always {
            appender.use_stages(STAGES_MIN.max(2 * shared.workers()));
        }
        LogJournal {
            space,
            appender,
            flusher,
            policy,
            cluster: Mutex::new((0, 0)),
            clock: shared.clock().clone(),
            unwritten_bytes_max: AtomicU64::new(UNWRITTEN_BYTES_MAX),
            writer: OnceLock::new(),
            writer_sleeps: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            wants_sync: AtomicBool::new(false),
            refused: OnceLock::new(),
        }
    }

    pub(crate) fn appender(&self) -> &Appender {
        &self.appender
    }

    /// Why the log can no longer be written, if so.
    pub(crate) fn failure(&self) -> Option<String> {
        let failed = self.appender.failure().map(|failure| failure.to_string());
        failed.or_else(|| self.refused.get().cloned())
    }

    /// Records given since the start.
    pub(crate) fn records(&self) -> u64 {
        self.appender.records()
    }

    /// Bytes given to the log since the start.
    pub(crate) fn position_bytes(&self) -> u64 {
        self.appender.appended().map_or(0, |position| position.0)
    }

    /// The partition's encoded state, for recovery.
    pub(crate) fn state(&self, born: Epoch, is_partial: bool) -> Vec<u8> {
        let (cluster_id, partitions) = *self.cluster.lock();
        PartitionState { cluster_id, partitions, born, is_partial }.encode()
    }

    /// Ends [`LogJournal::write`] once everything is written and synced and the log says so.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::SeqCst);
        self.call_writer();
    }

    fn call_writer(&self) {
        if let Some(writer) = self.writer.get() {
            writer.unpark();
        }
    }

    /// Writes and syncs what comes, until [`LogJournal::stop`]; on a thread of its own.
    /// Fails when the log has failed: nothing that was not durable by then ever will be. Or when it has
    /// refused a frame: what it holds is not what was acknowledged.
    pub(crate) fn write(&self, flusher: &Mutex<Flusher>, shared: &Shared) -> Result<(), WriterError> {
        self.writer.get_or_init(std::thread::current);
        std::thread::scope(|scope| {
            let (to_sync, syncs) = mpsc::channel();
            if !self.confirms() {
                let syncer = std::thread::Builder::new().name("aof-sync".into());
                syncer.spawn_scoped(scope, || self.sync(flusher, syncs)).map_err(WriterError::Spawn)?;
            }
            self.write_all(flusher, shared, &to_sync)
        })
    }

    /// Runs syncs beside the writer, which a slow disk would otherwise keep from writing.
    fn sync(&self, flusher: &Mutex<Flusher>, syncs: mpsc::Receiver<BackgroundSync>) {
        for sync in syncs {
            let synced = sync.run().and_then(|synced| flusher.lock().synced(synced));
            // The writer reports what is durable; it also meets and reports a failure at its next turn.
            drop(synced);
            self.call_writer();
        }
    }

    fn write_all(
        &self,
        flusher: &Mutex<Flusher>,
        shared: &Shared,
        to_sync: &mpsc::Sender<BackgroundSync>,
    ) -> Result<(), WriterError> {
        let mut reported = Position(0);
        loop {
            let stopping = self.stopping.load(Ordering::SeqCst);
            if let Some(refused) = self.refused.get() {
                return Err(WriterError::Refused(refused.clone()));
            }
            let unwritten_bytes_max =
                (shared.transit_budget() / UNWRITTEN_SHARE).clamp(UNWRITTEN_BYTES_MIN, UNWRITTEN_BYTES_MAX);
            self.unwritten_bytes_max.store(unwritten_bytes_max, Ordering::Relaxed);
            let turn = self.turn(&mut flusher.lock(), shared.clock().mono())?;
            if let Some(sync) = turn.sync {
                to_sync.send(sync).map_err(|_| WriterError::SyncerEnded)?;
            }
            if turn.durable > reported {
                reported = turn.durable;
                shared.journal_is_durable(reported.0);
            }
            if turn.idle {
                if stopping {
                    return Ok(flusher.lock().close().map(drop)?);
                }
                self.sleep(turn.written);
            } else if !self.confirms() {
                std::thread::park_timeout(WRITE_PERIOD);
            }
        }
    }

    /// One turn of the flusher, with a sync if one was asked for.
    pub(crate) fn turn(
        &self,
        flusher: &mut Flusher,
        now: stdx::Mono,
    ) -> Result<persistence::Turn, persistence::Failure> {
        let wants_sync = self.wants_sync.swap(false, Ordering::Relaxed);
        let mut turn = flusher.turn(self.policy, now)?;
        if wants_sync && turn.sync.is_none() {
            turn.sync = flusher.begin_sync();
        }
        Ok(turn)
    }

    /// Sleeps until there is something to write. An appending thread wakes it.
    fn sleep(&self, written: Position) {
        self.writer_sleeps.store(true, Ordering::SeqCst);
        let more = self.appender.appended().is_ok_and(|appended| appended > written);
        if !more && !self.stopping.load(Ordering::SeqCst) {
            // Also wakes periodically: a sync may be due.
            std::thread::park_timeout(LOOK_PERIOD);
        }
        self.writer_sleeps.store(false, Ordering::SeqCst);
    }

    fn wake_writer(&self) {
        if self.writer_sleeps.load(Ordering::Relaxed) && self.writer_sleeps.swap(false, Ordering::SeqCst) {
            self.call_writer();
        }
    }

    /// After an append up to `position`: wakes the writer, and waits for it if it is far behind. No wait when
    /// replies wait for the log: the caller holds a partition lock that the writer needs to release them, and
    /// clients without replies stop writing anyway.
    fn appended(&self, position: Position) {
        self.wake_writer();
        while !self.confirms()
            && position.0.saturating_sub(self.appender.written().0)
                > self.unwritten_bytes_max.load(Ordering::Relaxed)
            && self.failure().is_none()
        {
            if self.space.is_full() {
                if position.0.saturating_sub(self.appender.written().0) > UNWRITTEN_BYTES_WHILE_FULL {
                    self.space.give_up();
                }
                return;
            }
            self.call_writer();
            std::thread::sleep(CONGESTION_PERIOD);
        }
    }

    /// A refused frame means a bug in this program, or a failed log, which the writer reports.
    fn noted(&self, partition: PartitionId, outcome: Result<Position, AppendError>) -> u64 {
        match outcome {
            Ok(position) => {
                self.appended(position);
                position.0
            }
            Err(AppendError::Failed(_)) => u64::MAX,
            Err(error) => {
                debug_assert!(false, "{partition}: {error}");
                self.refused.get_or_init(|| format!("the append-only log refuses a frame: {error}"));
                u64::MAX
            }
        }
    }
}

impl Journal for LogJournal {
    fn cluster(&self, cluster_id: u64, partitions: u16) {
        *self.cluster.lock() = (cluster_id, partitions);
    }

    fn emptied(&self, partition: PartitionId, born: Epoch, at: Seq) {
        self.noted(partition, self.appender.emptied(partition, at, &self.state(born, false)));
    }

    fn copy_begun(&self, partition: PartitionId, born: Epoch, at: Seq) {
        self.noted(partition, self.appender.copy_begun(partition, at, &self.state(born, false)));
    }

    fn copy_piece(&self, partition: PartitionId, effects: &[u8]) {
        self.noted(partition, self.appender.copy_chunk(partition, effects));
    }

    fn copy_ended(&self, partition: PartitionId) {
        self.noted(partition, self.appender.copy_ended(partition));
    }

    fn dropped(&self, partition: PartitionId) {
        self.noted(partition, self.appender.dropped(partition));
    }

    fn amend(&self, partition: PartitionId, effects: &[u8]) {
        self.noted(partition, self.appender.amend(partition, effects));
    }

    fn set_partial(&self, partition: PartitionId, born: Epoch, is_partial: bool) {
        self.noted(partition, self.appender.state(partition, &self.state(born, is_partial)));
    }

    fn record(&self, partition: PartitionId, seq: Seq, effects: &[u8]) -> u64 {
        if effects.len() > COPIED_BYTES_MAX
            && !self.space.is_full()
            && let Some(flusher) = self.flusher.upgrade()
        {
            let written = flusher.lock().write_record(partition, seq, effects);
            return self.noted(partition, written);
        }
        match self.appender.stage(partition, seq, effects, || self.clock.mono()).transpose() {
            Some(outcome) => self.noted(partition, outcome),
            None => {
                self.wake_writer();
                0
            }
        }
    }

    fn position(&self) -> u64 {
        self.appender.appended().map_or(u64::MAX, |position| position.0)
    }

    fn stage_bytes(&self) -> u64 {
        self.appender.stage_bytes() as u64
    }

    fn is_overflowing(&self) -> bool {
        self.space.is_full()
            && self.position_bytes().saturating_sub(self.appender.written().0)
                > self.unwritten_bytes_max.load(Ordering::Relaxed)
    }

    fn sync_soon(&self) {
        self.wants_sync.store(true, Ordering::Relaxed);
        self.call_writer();
    }

    fn confirms(&self) -> bool {
        self.policy == SyncPolicy::Always
    }
}
