//! A node's log without threads, for the simulator's disk. Files, journal and recovery are those of
//! [`Persistence`](super::Persistence). A [`SimulatedSaver`] takes the snapshots.

mod saver;

pub use saver::SimulatedSaver;

use node::Shared;
use parking_lot::Mutex;
use persistence::{Disk, Flusher, Options, Plan, Progress, Snapshots, SyncPolicy};
use std::path::Path;
use std::sync::Arc;
use stdx::{Epoch, PartitionId};

use super::journal::LogJournal;
use super::{AnyError, SNAPSHOTS_KEPT, load};

/// The log of one simulated process.
pub struct SimulatedLog {
    shared: Arc<Shared>,
    flusher: Arc<Mutex<Flusher>>,
    /// Until a saver takes them.
    snapshots: Option<Snapshots>,
    journal: Arc<LogJournal>,
    /// The position up to which durability was reported to the node.
    reported: u64,
}

impl SimulatedLog {
    /// Loads `disk` into the partitions, then logs every change. Call it before the node joins its cluster.
    /// Returns the complete partitions, each with the epoch in which it last began empty.
    /// Fails if the disk is unusable. Corruption is not an error: the partition is restored from a replica.
    pub fn start(
        disk: Arc<dyn Disk>,
        shared: &Arc<Shared>,
        new_log_id: u64,
        policy: SyncPolicy,
    ) -> Result<(SimulatedLog, Vec<(PartitionId, Epoch)>), AnyError> {
        let plan = Plan::read(disk, Arc::<Progress>::default()).map_err(|error| error.to_string())?;
        let loaded = load::load(&plan, shared, Path::new("simulated"), 1, &|_| false)?;
        let options = Options {
            // Small, so that simulations rotate segments.
            segment_bytes_max: 64 * 1024,
            snapshots_kept: SNAPSHOTS_KEPT,
            room_bytes: 0,
            compress: false,
            new_log_id,
        };
        let log = plan.begin(&loaded.lost, options).map_err(|error| error.to_string())?;
        load::allow_rewind(plan, shared, 1, loaded.cuts);
        let journal =
            Arc::new(LogJournal::new(log.appender, std::sync::Weak::new(), policy, Arc::default(), shared));
        shared.set_journal(Arc::clone(&journal) as _);
        Ok((
            SimulatedLog {
                shared: Arc::clone(shared),
                flusher: Arc::new(log.flusher.into()),
                snapshots: Some(log.snapshots),
                journal,
                reported: 0,
            },
            loaded.whole,
        ))
    }

    /// One round of the writer thread: writes, syncs if that is due, and notifies the node.
    pub fn turn(&mut self) -> Result<(), AnyError> {
        let now = self.shared.clock().mono();
        let turn = self.journal.turn(&mut self.flusher.lock(), now).map_err(|failure| failure.to_string())?;
        if let Some(sync) = turn.sync {
            sync.run()
                .and_then(|it| self.flusher.lock().synced(it))
                .map_err(|failure| failure.to_string())?;
        }
        if turn.durable.0 > self.reported {
            self.reported = turn.durable.0;
            self.shared.journal_is_durable(self.reported);
        }
        Ok(())
    }
}
