//! A snapshot of a partition that is taken while commands run.
//!
//! Applied in order, its chunks and the writes between them give the partition as it was at the end. Chunks
//! are handed out as they are taken, because one partition may be all of a node's data.

use crate::partition::journal::Tail;
use crate::partition::unpersisted::without;
use crate::partition::{Copying, PartitionLocks};
use crate::shared::Shared;
use crate::wire::Route;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use stdx::{Cursor, Epoch, PartitionId, Seq};

/// Chunk bytes taken per call, in percent of the bytes written meanwhile; above 100, to catch up.
const CATCH_UP_PERCENT: usize = 150;

/// If the writes between two chunks exceed this share of `maxmemory`, the snapshot starts again, but only so often.
const WRITTEN_SHARE: u64 = 8;
const RESTARTS_MAX: u8 = 3;

/// Why a partition cannot be snapshotted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NoCopy {
    /// This node holds nothing of it.
    NotHeld,
    /// It is being synced from its primary, or changed roles meanwhile: worth another try.
    NotNow,
}

/// A snapshot in progress; dropping it cancels it. A partition may have one at a time.
pub struct LiveCopy {
    partition_locks: Arc<PartitionLocks>,
    partition: PartitionId,
    born: Epoch,
    is_partial: bool,
    /// Where the next chunk begins, if there is one.
    cursor: Option<Cursor>,
    /// The same among the staged values, which come first.
    staged: Option<Cursor>,
    written_bytes: usize,
}

impl Shared {
    /// Begins a snapshot of a partition.
    /// Fails when this node does not have the partition's complete data.
    pub fn begin_copy(&self, partition: PartitionId) -> Result<LiveCopy, NoCopy> {
        let partition_locks = self.node.partition_locks();
        let mut state = partition_locks.get(partition).ok_or(NoCopy::NotHeld)?.state.lock();
        if !state.is_whole().ok_or(NoCopy::NotHeld)? {
            return Err(NoCopy::NotNow);
        }
        let written_bytes_max = usize::try_from(self.memory.usage.limit() / WRITTEN_SHARE)
            .ok()
            .filter(|bytes| *bytes > 0 && state.outrun_snapshots < RESTARTS_MAX);
        state.copying =
            Some(Copying { omitted: state.unpersisted.databases, written_bytes_max, ..Copying::default() });
        let born = state.born();
        let is_partial = state.unpersisted.is_snapshot_partial();
        drop(state);
        Ok(LiveCopy {
            partition_locks,
            partition,
            born,
            is_partial,
            cursor: Some(Cursor::default()),
            staged: Some(Cursor::default()),
            written_bytes: 0,
        })
    }

    /// Before a clean stop: adds to the journal when the keys were used, which its records do not say.
    pub fn journal_accesses(&self) {
        const PIECE_KEYS: usize = 8 * 1024;
        if !self.memory.usage.data.copies_uses.load(std::sync::atomic::Ordering::Relaxed) {
            return;
        }
        for handle in self.node.partition_locks().iter() {
            let state = handle.state.lock();
            let Some(kept) = state.kept.as_ref().filter(|_| state.is_whole() == Some(true)) else { continue };
            let mut next = Some(0);
            while let Some(from) = next {
                let mut effects = effect::RecordBuilder::new();
                next = state.store.copy_uses(from..store::PLACE_END, PIECE_KEYS, None, &mut effects).next;
                if !effects.is_empty() {
                    kept.journal.amend(handle.id, effects.bytes());
                }
            }
        }
    }

    /// Ends the snapshots of all partitions at one moment. Returns the in-sync copies whose tails have had
    /// every record up to their last cut; `None` if any tail has gone beyond it.
    pub fn end_copies(&self) -> Option<BTreeSet<PartitionId>> {
        let (partition_locks, map) = (self.node.partition_locks(), self.node.map());
        let routes: Vec<_> = partition_locks
            .iter()
            .map(|handle| Route { partition: handle.id, primary_epoch: Epoch(0) })
            .collect();
        let mut locked = partition_locks.lock(&routes)?;
        let mut exact = BTreeSet::new();
        let mut is_outrun = false;
        for (id, state) in locked.states(&routes) {
            let Some(copying) = state.copying.take().filter(|it| it.tail.is_some()) else { continue };
            is_outrun |= copying.is_outrun;
            if map.assignment(id).is_some_and(|it| it.in_sync.contains(&self.node.me())) {
                exact.insert(id);
            }
        }
        (!is_outrun).then_some(exact)
    }

    /// The id of the cluster whose data this node holds, and its number of partitions; known before any map.
    pub fn cluster_of_data(&self) -> (u64, u16) {
        (self.node.topology.cluster_id(), self.node.partition_locks().len())
    }

    /// For each partition, the counter of the last record that this node holds.
    pub fn record_counters(&self) -> Vec<u64> {
        self.node.partition_locks().iter().map(|handle| handle.state.lock().last().counter).collect()
    }

    /// All chunks of a partition's snapshot at once.
    /// Fails when this node does not have the partition's complete data, or loses it meanwhile.
    pub fn copy_partition(&self, partition: PartitionId) -> Result<Vec<Vec<u8>>, NoCopy> {
        let mut copy = self.begin_copy(partition)?;
        let mut pieces = Vec::new();
        while !copy.is_complete() {
            pieces.extend(copy.take(|| {})?);
        }
        Ok(pieces)
    }
}

impl LiveCopy {
    /// The epoch in which the partition's data began.
    pub fn born(&self) -> Epoch {
        self.born
    }

    /// Whether it lacks the keys of stores with `PERSIST no`.
    pub fn is_partial(&self) -> bool {
        self.is_partial
    }

    /// Whether the last chunk was taken.
    pub fn is_complete(&self) -> bool {
        self.cursor.is_none()
    }

    /// Bytes that concurrent writes have added to the snapshot so far.
    pub fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// The next chunks, as encoded effects: the writes since the last call, and 1.5 times as much of the
    /// remaining data, so the snapshot advances however seldom this is called. Locks the partition for one
    /// chunk at a time. With the last, `at_end` runs under the lock, at the snapshot's point in time.
    /// Fails when the partition has changed roles or restarted empty meanwhile: all chunks so far are void.
    pub fn take(&mut self, at_end: impl FnOnce()) -> Result<Vec<Vec<u8>>, NoCopy> {
        self.take_with_tail(|_| {
            at_end();
            None
        })
    }

    /// Like [`LiveCopy::take`]. `at_end` gets the last record's sequence, and may ask for all later records
    /// until [`Shared::end_copies`] or until the data is dropped.
    pub fn take_with_tail(
        &mut self,
        at_end: impl FnOnce(Seq) -> Option<Tail>,
    ) -> Result<Vec<Vec<u8>>, NoCopy> {
        let handle = self.partition_locks.get(self.partition).ok_or(NoCopy::NotHeld)?;
        let mut pieces = Vec::new();
        let mut taken_bytes = 0;
        let mut owed_bytes = None;
        while let Some(cursor) = self.cursor.filter(|_| owed_bytes.is_none_or(|owed| taken_bytes < owed)) {
            let mut state = handle.state.lock();
            let is_same_life = state.born() == self.born;
            let copying = state.copying.as_mut().filter(|_| is_same_life).ok_or(NoCopy::NotNow)?;
            if copying.is_outrun {
                state.outrun_snapshots += 1;
                return Err(NoCopy::NotNow);
            }
            let written = std::mem::take(&mut copying.written);
            let omitted = copying.omitted;
            let cursor = state.store.skip_databases(cursor, omitted);
            let (mut piece, next) = state.piece(&mut self.staged, cursor);
            if let Cow::Owned(rest) = without(omitted, &piece) {
                piece = rest;
            }
            owed_bytes.get_or_insert(written.len() * CATCH_UP_PERCENT / 100);
            taken_bytes += piece.len();
            self.written_bytes += written.len();
            pieces.extend([written, piece].into_iter().filter(|bytes| !bytes.is_empty()));
            self.cursor = next;
            if next.is_none() {
                state.outrun_snapshots = 0;
                state.copying = at_end(state.last()).map(|tail| Copying {
                    omitted,
                    tail: Some(tail),
                    ..Copying::default()
                });
                break;
            }
        }
        Ok(pieces)
    }
}

impl Drop for LiveCopy {
    fn drop(&mut self) {
        if !self.is_complete()
            && let Some(handle) = self.partition_locks.get(self.partition)
        {
            let mut state = handle.state.lock();
            let copying = state.copying.take();
            state.end_abandoned_snapshots();
            drop(state);
            // Not under the lock.
            drop(copying);
        }
    }
}
