//! A node's log without threads: what the simulator runs on a simulated disk. Files, journal and recovery are those of
//! [`Persistence`](super::Persistence); every write is awaited (`appendfsync always`), and there are no snapshots.

use node::Shared;
use persistence::{Disk, Flusher, Options, Plan, Progress, SyncPolicy};
use std::path::Path;
use std::sync::Arc;
use stdx::{Epoch, PartitionId};

use super::journal::LogJournal;
use super::{AnyError, SNAPSHOTS_KEPT, load};

/// The log of one simulated process.
pub struct SimulatedLog {
    shared: Arc<Shared>,
    flusher: Flusher,
    /// Up to where the node was told that its records are durable.
    told: u64,
}

impl SimulatedLog {
    /// Loads what `disk` holds into the partitions, then keeps everything that changes. To be called before the node joins its
    /// cluster. The partitions that are whole, each with the epoch in which its life began.
    ///
    /// # Errors
    /// If the disk cannot be used. Damage that a crash cannot explain is none: the partition comes back from a replica.
    pub fn start(
        disk: Arc<dyn Disk>,
        shared: &Arc<Shared>,
        new_log_id: u64,
    ) -> Result<(SimulatedLog, Vec<(PartitionId, Epoch)>), AnyError> {
        let plan = Plan::read(disk, Arc::<Progress>::default()).map_err(|error| error.to_string())?;
        let loaded = load::load(&plan, shared, Path::new("simulated"), (1, &|_| false))?;
        let options = Options {
            // Small, so that segments end while somebody looks.
            segment_bytes_max: 64 * 1024,
            snapshots_kept: SNAPSHOTS_KEPT,
            room_bytes: 0,
            compress: false,
            new_log_id,
        };
        let log = plan.begin(&loaded.lost, options).map_err(|error| error.to_string())?;
        shared.set_journal(Arc::new(LogJournal::new(log.appender, SyncPolicy::Always)));
        Ok((SimulatedLog { shared: Arc::clone(shared), flusher: log.flusher, told: 0 }, loaded.whole))
    }

    /// What the writing thread does in one round: everything that was appended becomes durable, and the node is told.
    ///
    /// # Errors
    /// When the disk has failed.
    pub fn turn(&mut self) -> Result<(), AnyError> {
        let now = self.shared.clock().mono();
        let turn = self.flusher.turn(SyncPolicy::Always, now).map_err(|failure| failure.to_string())?;
        if turn.durable.0 > self.told {
            self.told = turn.durable.0;
            self.shared.journal_is_durable(self.told);
        }
        Ok(())
    }
}
