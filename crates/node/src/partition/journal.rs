//! The interface through which partitions persist their effects.
//!
//! Every change goes to the journal under the partition's lock, so the journal has them in order. A restart
//! restores what came since the partition was last emptied or fully synced. No journal, no persistence.

use crate::base::SlabId;
use parking_lot::Mutex;
use replication::Message;
use std::sync::Arc;
use stdx::{Epoch, PartitionId, Seq};

/// Receives what has to be persisted. Calls are short and never wait for the disk.
pub trait Journal: Send + Sync {
    /// Sets the cluster's id and its number of partitions; called first.
    fn cluster(&self, cluster_id: u64, partitions: u16);
    /// The partition restarts empty after `at`, with data born in `born`; its earlier entries are void.
    fn emptied(&self, partition: PartitionId, born: Epoch, at: Seq);
    /// A sync of the partition as of `at` begins; its earlier entries are void. The data is incomplete until
    /// [`Journal::copy_ended`]. Records after `at` are interleaved with the chunks.
    fn copy_begun(&self, partition: PartitionId, born: Epoch, at: Seq);
    /// A chunk of the sync, as effects.
    fn copy_piece(&self, partition: PartitionId, effects: &[u8]);
    /// The sync is complete.
    fn copy_ended(&self, partition: PartitionId);
    /// This node no longer holds the partition; its earlier entries are void.
    fn dropped(&self, partition: PartitionId);
    /// Appends a record. If the journal [confirms](Journal::confirms), returns the position after it, for
    /// [`Shared::journal_is_durable`].
    fn record(&self, partition: PartitionId, seq: Seq, effects: &[u8]) -> u64;
    /// Appends effects that belong to no record: they remove a store's keys from the journal, or add them.
    fn amend(&self, partition: PartitionId, effects: &[u8]);
    /// Whether the journal lacks keys of the partition from now on. It lacks none when the partition is
    /// emptied or a sync begins.
    fn set_partial(&self, partition: PartitionId, born: Epoch, is_partial: bool);
    /// The position after everything appended so far.
    fn position(&self) -> u64;
    /// Whether a record must be durable before it is acknowledged (`appendfsync always`).
    fn confirms(&self) -> bool;
    /// Asks for a sync ahead of its time.
    fn sync_soon(&self) {}
    /// The memory that it keeps so that workers share no lock.
    fn stage_bytes(&self) -> u64 {
        0
    }
    /// Whether its disk is full, and more waits in memory than the budget allows.
    fn is_overflowing(&self) -> bool {
        false
    }
}

/// An answer to a primary, deferred until the journal is durable up to a position.
pub(crate) struct HeldAnswer {
    pub(crate) position: u64,
    pub(crate) worker: usize,
    pub(crate) link: SlabId,
    pub(crate) partition: PartitionId,
    pub(crate) answer: Message<'static>,
}

/// A partition's handle to the journal.
pub(crate) struct Kept {
    pub(crate) journal: Arc<dyn Journal>,
    pub(crate) partition: PartitionId,
    partitions: u16,
    awaiting: Arc<Awaiting>,
}

/// Partitions to notify when the journal becomes durable.
#[derive(Default)]
pub(crate) struct Awaiting(pub(crate) Mutex<Vec<PartitionId>>);

/// Total backlog of all partitions, like Redis's `repl-backlog-size`. Only a node with a journal and with
/// peers keeps one: its records are encoded anyway.
const BACKLOG_BYTES_ALL: u64 = 8 * 1024 * 1024;
/// It is at most this share of `maxmemory`: its buffers take up to four times as much.
const BACKLOG_SHARE: u64 = 64;

impl Kept {
    /// The handle for one of `partitions` partitions.
    pub(crate) fn new(
        journal: &Arc<dyn Journal>,
        awaiting: &Arc<Awaiting>,
        partition: PartitionId,
        partitions: u16,
    ) -> Kept {
        let journal = Arc::clone(journal);
        let awaiting = Arc::clone(awaiting);
        Kept { journal, partition, partitions, awaiting }
    }

    /// Bytes of records that its primary keeps for followers that come back after a restart; never 0.
    pub(crate) fn backlog_bytes(&self, maxmemory: u64) -> usize {
        let all =
            if maxmemory == 0 { BACKLOG_BYTES_ALL } else { BACKLOG_BYTES_ALL.min(maxmemory / BACKLOG_SHARE) };
        (all as usize / usize::from(self.partitions).max(1)).max(1)
    }

    /// Registers the partition to be notified; for its first record that waits for the disk.
    pub(crate) fn awaits(&self) {
        self.awaiting.0.lock().push(self.partition);
    }
}

/// What a partition keeps for a snapshot in progress.
#[derive(Default)]
pub(crate) struct Copying {
    /// The databases that it leaves out.
    pub(crate) omitted: stdx::DatabaseSet,
    /// Effects since the last chunk.
    pub(crate) written: Vec<u8>,
    /// Rather than keep more of them, it starts again.
    pub(crate) written_bytes_max: Option<usize>,
    /// It has had more of them than that or a swap of databases, or its tail has records beyond the last cut.
    pub(crate) is_outrun: bool,
    /// Set once the last chunk is taken, if later records belong to the snapshot too.
    pub(crate) tail: Option<Tail>,
    /// The tail ends with this cut.
    pub(crate) last_cut: Option<u64>,
    pub(crate) has_ended: bool,
}

/// Takes a partition's records after the last chunk of its snapshot, under the partition's lock.
pub type Tail = Box<dyn Fn(Seq, &[u8]) + Send>;

impl Copying {
    pub(crate) fn note(&mut self, seq: Seq, cut: u64, effects: &[u8]) {
        self.has_ended |= self.last_cut.is_some_and(|last| cut > last);
        self.is_outrun |= self.tail.is_none() && effect::has_swap(effects);
        let effects = &*super::unpersisted::without(self.omitted, effects);
        match &self.tail {
            Some(_) if self.has_ended => {}
            Some(tail) => tail(seq, effects),
            None if self.written_bytes_max.is_some_and(|most| self.written.len() + effects.len() > most) => {
                self.is_outrun = true;
            }
            None => self.written.extend_from_slice(effects),
        }
    }
}
