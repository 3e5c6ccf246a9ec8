//! Snapshots of a node without an append-only log.
//!
//! Each is a new directory in the format of the log's. Its short log has the records that a partition got
//! between its last chunk and the end of the save, so all partitions are as of one cut, which all nodes share.

use super::{Destination, MarkedLog, SaveFailure, Saver};
use crate::snapshot_dir::SnapshotDir;
use node::{Shared, Tail};
use parking_lot::Mutex;
use persistence::{AppendError, Failure, Log, Plan, RealDisk, SnapshotError, SnapshotSummary};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use stdx::{PartitionId, Seq};

/// The snapshot directory. Changes are counted by polling, so that writes pay nothing between saves.
pub(crate) struct Standalone {
    dir: SnapshotDir,
    shared: Arc<Shared>,
    /// Each partition's record counter at the last poll.
    counters: Mutex<Vec<u64>>,
    records: AtomicU64,
}

impl Standalone {
    /// What the node holds now counts as saved.
    pub(crate) fn new(dir: SnapshotDir, shared: &Arc<Shared>) -> Standalone {
        let counters = Mutex::new(shared.record_counters());
        Standalone { dir, shared: Arc::clone(shared), counters, records: AtomicU64::new(0) }
    }

    fn write(&self, saver: &Saver, dir: &Path, is_common: bool) -> Result<SnapshotSummary, SaveFailure> {
        let plan = Plan::read(Arc::new(RealDisk::open(dir)?), Arc::default())?;
        let log = plan.begin(&[], crate::log_options(saver.directives.rdbcompression(), 0))?;
        let mut own = OwnLog { log, refused: Arc::default() };
        // Recovery takes a partition from its mark only in a log whose first segment is gone.
        own.log.flusher.rotate()?;
        let mut writer = own.log.snapshots.begin()?;
        let written = saver.write_partitions(&mut writer, &mut own).and_then(|()| {
            saver.await_cluster(&mut own, || !is_common || self.shared.has_reached_common_cut())
        });
        self.shared.end_copies();
        written?;
        if let Some(error) = own.refused.lock().take() {
            return Err(SnapshotError::Mark(error).into());
        }
        own.log.flusher.close()?;
        Ok(own.log.snapshots.commit(&mut writer)?)
    }
}

impl Destination for Standalone {
    fn written(&self) -> (u64, u64) {
        (self.records.load(Ordering::Relaxed), 0)
    }

    fn maintain(&self, saver: &Saver) -> bool {
        !saver.directives.appendonly()
    }

    fn is_awaited(&self, saver: &Saver) -> bool {
        self.shared.offer_saves(self.has_files() || !saver.directives.save().0.is_empty())
    }

    fn has_files(&self) -> bool {
        self.dir.exists()
    }

    fn refresh(&self) {
        let (now, mut before) = (self.shared.record_counters(), self.counters.lock());
        before.resize(now.len(), 0);
        let records = now.iter().zip(&*before).map(|(now, before)| now.abs_diff(*before)).sum();
        self.records.fetch_add(records, Ordering::Relaxed);
        *before = now;
    }

    fn records_at(&self, record_counters: &[u64]) -> u64 {
        let before = self.counters.lock();
        let before_each = before.iter().chain(std::iter::repeat(&0));
        // A refresh may have come since they were read.
        let later = record_counters.iter().zip(before_each).map(|(now, before)| now.saturating_sub(*before));
        self.records.load(Ordering::Relaxed) + later.sum::<u64>()
    }

    fn save(&self, saver: &Saver) -> Result<SnapshotSummary, SaveFailure> {
        let is_common = self.shared.begin_common_save();
        let saved = self.dir.replace(|dir| self.write(saver, dir, is_common));
        self.shared.end_common_save();
        saved
    }
}

/// The log of one snapshot.
struct OwnLog {
    log: Log,
    /// Why it first refused a record.
    refused: Arc<Mutex<Option<AppendError>>>,
}

impl MarkedLog for OwnLog {
    fn before_mark(&mut self, partition: PartitionId, last: Seq) -> Result<Option<Tail>, SnapshotError> {
        self.log.appender.continued(partition, last)?;
        let appender = self.log.appender.clone();
        let refused = Arc::clone(&self.refused);
        Ok(Some(Box::new(move |seq, effects| {
            if let Err(error) = appender.append(partition, seq, effects) {
                refused.lock().get_or_insert(error);
            }
        })))
    }

    fn after_step(&mut self) -> Result<(), Failure> {
        self.log.flusher.write().map(drop)
    }
}
