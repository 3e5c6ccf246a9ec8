//! Snapshots that replace the older part of the append-only log.

use super::{Destination, MarkedLog, SaveFailure, Saver};
use crate::journal::LogJournal;
use crate::unfinished_log::UnfinishedLog;
use parking_lot::Mutex;
use persistence::{Flusher, SnapshotError, SnapshotSummary, Snapshots};
use std::sync::Arc;

/// Longest wait for the disks of the other nodes.
const CLUSTER_SYNC_MAX: std::time::Duration = std::time::Duration::from_secs(3);

/// The directory of the node's log.
pub(crate) struct BesideLog {
    pub(crate) journal: Arc<LogJournal>,
    pub(crate) flusher: Arc<Mutex<Flusher>>,
    pub(crate) snapshots: Mutex<Snapshots>,
    pub(crate) unfinished: Mutex<Option<UnfinishedLog>>,
}

/// The node's log gets every record anyway, and has a thread that writes it.
struct NodeLog;

impl MarkedLog for NodeLog {}

impl Destination for BesideLog {
    fn written(&self) -> (u64, u64) {
        (self.journal.records(), self.journal.position_bytes())
    }

    fn maintain(&self, saver: &Saver) -> bool {
        // With less space, the partitions that return would fill it again.
        if self.journal.space.is_full() && !saver.disk_is_nearly_full() {
            self.journal.space.recheck();
        }
        if !self.lacks_base() {
            super::cluster_save::answer_with_log(&saver.shared);
        }
        true
    }

    fn lacks_base(&self) -> bool {
        self.unfinished.lock().is_some()
    }

    fn save(&self, saver: &Saver) -> Result<SnapshotSummary, SaveFailure> {
        saver.check_can_continue()?;
        let mut snapshots = self.snapshots.lock();
        let outcome = self.write(saver, &mut snapshots);
        if outcome.is_err() {
            // What was written so far is of no use, and may be what fills the disk.
            snapshots.remove_unneeded();
        }
        let mut unfinished = self.unfinished.lock();
        if let (Ok(_), Some(log)) = (&outcome, &*unfinished) {
            log.finish()?;
            *unfinished = None;
        }
        outcome
    }
}

impl BesideLog {
    /// Only a failure of the log itself is permanent, and the writer reports that.
    fn write(&self, saver: &Saver, snapshots: &mut Snapshots) -> Result<SnapshotSummary, SaveFailure> {
        self.sync()?;
        self.flusher.lock().rotate()?;
        let mut writer = snapshots.begin()?;
        saver.write_partitions(&mut writer, &mut NodeLog)?;
        // No recovery can go back beyond a snapshot.
        let (cut, deadline) = (saver.shared.sync_cut(), saver.now() + CLUSTER_SYNC_MAX);
        saver.await_cluster(&mut NodeLog, || saver.shared.is_cut_durable(cut) || saver.now() > deadline)?;
        // A node that is cut off gets no further seal, and a log without one counts as having lost nothing.
        while !saver.shared.repeat_seal() {
            saver.check_can_continue()?;
            saver.pause(saver.now() + super::CLUSTER_PERIOD);
        }
        // The marks have to be on the disk before the manifest relies on them.
        self.sync()?;
        loop {
            let mut flusher = self.flusher.lock();
            flusher.write().and_then(|_| flusher.sync())?;
            drop(flusher);
            match snapshots.commit(&mut writer) {
                // A partition was reset since then: the log has to be durable up to there as well.
                Err(SnapshotError::NotDurable(_)) => {}
                committed => return Ok(committed?),
            }
        }
    }

    /// Syncs most of the log in the background, so that a sync that blocks the writer has little to do.
    fn sync(&self) -> Result<(), SaveFailure> {
        let sync = self.flusher.lock().begin_sync();
        let Some(sync) = sync else { return Ok(()) };
        let synced = sync.run()?;
        Ok(self.flusher.lock().synced(synced)?)
    }
}
