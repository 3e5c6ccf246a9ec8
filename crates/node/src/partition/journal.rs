//! Where a node's effects are kept across its restarts, as the partitions see it.
//!
//! Every change of a partition goes to the journal under the partition's lock, so the journal has them in their order. What
//! a restart finds of a partition is what came since it was last emptied or copied. A node without a journal keeps nothing.

use crate::base::slab::SlabId;
use parking_lot::Mutex;
use replication::Message;
use std::sync::Arc;
use stdx::{Epoch, PartitionId, Seq};

/// Takes what has to be kept. Calls are brief and never wait for a disk.
pub trait Journal: Send + Sync {
    /// The partitions are those of this cluster, which has so many: called first.
    fn cluster(&self, cluster_id: u64, partitions: u16);
    /// The partition begins empty after `at`, in the life that began in `born`; what the journal has of it is void.
    fn emptied(&self, partition: PartitionId, born: Epoch, at: Seq);
    /// A copy of the partition as it was after `at` comes in pieces; what the journal has of it is void. Until
    /// [`Journal::copy_ended`] there is no whole copy. Records after `at` come in between.
    fn copy_begun(&self, partition: PartitionId, born: Epoch, at: Seq);
    /// A piece of the copy: effects.
    fn copy_piece(&self, partition: PartitionId, effects: &[u8]);
    /// The copy is whole.
    fn copy_ended(&self, partition: PartitionId);
    /// This node holds the partition no longer; what the journal has of it is void.
    fn dropped(&self, partition: PartitionId);
    /// A record that was written or applied. The position behind it, for [`Shared::journal_is_durable`].
    fn record(&self, partition: PartitionId, seq: Seq, effects: &[u8]) -> u64;
    /// The position behind all that was given so far.
    fn position(&self) -> u64;
    /// Whether nobody may be told of a record before it is durable (`appendfsync always`).
    fn confirms(&self) -> bool;
}

/// An answer to a primary that may leave once the journal is durable up to a position.
pub(crate) struct HeldAnswer {
    pub(crate) position: u64,
    pub(crate) worker: usize,
    pub(crate) link: SlabId,
    pub(crate) partition: PartitionId,
    pub(crate) answer: Message<'static>,
}

/// A partition's line to the journal.
pub(crate) struct Kept {
    pub(crate) journal: Arc<dyn Journal>,
    pub(crate) partition: PartitionId,
    /// Bytes of records that its primary keeps for followers that come back after a restart.
    pub(crate) backlog_bytes: usize,
    awaiting: Arc<Awaiting>,
}

/// Partitions that await something from the disk: those to be told when it is durable.
#[derive(Default)]
pub(crate) struct Awaiting(pub(crate) Mutex<Vec<PartitionId>>);

/// Those bytes of all partitions together, like Redis's `repl-backlog-size`. Only a node with a journal
/// and with others in its cluster keeps any: its records are encoded anyway.
const BACKLOG_BYTES_ALL: usize = 8 * 1024 * 1024;

impl Kept {
    /// The line of one of so many partitions.
    pub(crate) fn new(
        journal: &Arc<dyn Journal>,
        awaiting: &Arc<Awaiting>,
        partition: PartitionId,
        partitions: u16,
    ) -> Kept {
        let backlog_bytes = BACKLOG_BYTES_ALL / usize::from(partitions).max(1);
        let (journal, awaiting) = (Arc::clone(journal), Arc::clone(awaiting));
        Kept { journal, partition, backlog_bytes, awaiting }
    }

    /// The partition awaits something, and did not before.
    pub(crate) fn awaits(&self) {
        self.awaiting.0.lock().push(self.partition);
    }
}

/// What a partition keeps for a copy that is being made of it.
#[derive(Default)]
pub(crate) struct Copying {
    /// Effects since the last piece.
    pub(crate) written: Vec<u8>,
}
