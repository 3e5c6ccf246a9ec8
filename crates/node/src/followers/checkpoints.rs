//! This node's share of running backups: checkpoints of the partitions that it was primary of when they began.
//!
//! A checkpoint stays valid whatever role the node has later, until the partition's data is dropped. The
//! mutex of the shares is taken before those of partitions, never under one.

use crate::base::TransactionId;
use crate::followers::wire::backup::Wishes;
use crate::followers::wire::backup::{Chunk, Order};
use crate::memory::usage::Usage;
use crate::partition::PartitionLocks;
use crate::shared::local_node::LocalNode;
use parking_lot::Mutex;
use rdb::backup::RECORDS;
use rdb::backup::VALKEY_RECORDS;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, PartitionId, Wall};
use store::Reached;

/// Most backups that run at once.
const BACKUPS_MAX: usize = 4;
/// Bytes that are encoded in one turn of a worker.
const SCAN_BYTES: usize = 128 * 1024;
/// Largest chunk. Old values need no encoding, and have to leave faster than writes add them.
const CHUNK_BYTES_MAX: usize = 2 * 1024 * 1024;
/// A share is dropped after this long without a request.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Limit on the memory of a backup, beside its largest value: this share of `maxmemory`, or else of the data.
const MEMORY_SHARE: u64 = 8;
/// The least limit, with and without `maxmemory`.
const LIMITED_BYTES_MIN: u64 = 16 * 1024 * 1024;
const UNLIMITED_BYTES_MIN: u64 = 256 * 1024 * 1024;
/// Longest wait for a partition when memory is counted.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

/// The reason that a backup beyond the limit is given.
pub const TOO_MANY_BACKUPS: &str = "too many backups are running";
const UNKNOWN: &str = "it has restarted, or was cut off for too long";
const DROPPED: &str = "data that was not read yet was flushed, or has moved to another node";
const TOO_SLOW: &str =
    "keys change faster than the backup is read, and their old values take too much memory";

/// The backups that clients have fetched through this node since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BackupStats {
    /// Those that were sent to their end.
    pub completed: u64,
    /// Those that were not.
    pub failed: u64,
    /// Those that are running.
    pub in_progress: u64,
    /// When the last one was completed; 0 if none was.
    pub last_success_unix_seconds: u64,
}

pub(crate) struct BackupState {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    pub(crate) stats: Mutex<BackupStats>,
    shares: Mutex<Vec<Share>>,
    /// Whether a partition that has moved away may have been kept for one.
    may_keep_data: AtomicBool,
}

struct Share {
    /// The same for all attempts at beginning one backup.
    backup: Vec<u8>,
    /// The attempt that began the checkpoints.
    id: TransactionId,
    heard_at: Mono,
    /// Partitions with keys to read; the last is being read.
    partitions: Vec<PartitionId>,
    /// The memory of the checkpoint of each, at the last count.
    counted_bytes: Vec<usize>,
    is_within_value: bool,
    /// Encoded records, and how many of their bytes were sent.
    backlog: Vec<u8>,
    sent: usize,
    /// The largest old value that was counted; it may be in the backlog by now.
    largest_bytes: usize,
    failure: Option<&'static str>,
}

impl BackupState {
    pub(crate) fn new(node: &Arc<LocalNode>, usage: &Arc<Usage>) -> BackupState {
        BackupState {
            node: Arc::clone(node),
            usage: Arc::clone(usage),
            stats: Mutex::default(),
            shares: Mutex::default(),
            may_keep_data: AtomicBool::default(),
        }
    }

    /// The counters of backups.
    pub(crate) fn backup_stats(&self) -> BackupStats {
        *self.stats.lock()
    }

    /// Begins checkpoints of partitions that transaction `id` has locked. Returns the number of their keys.
    pub(crate) fn begin_checkpoints(
        &self,
        backup: &[u8],
        id: TransactionId,
        partitions: Vec<PartitionId>,
        now: Mono,
        wall: Wall,
    ) -> u64 {
        let partition_locks = self.node.partition_locks();
        let mut shares = self.shares.lock();
        let is_former_attempt = |share: &mut Share| share.backup == backup && share.id <= id;
        shares.extract_if(.., is_former_attempt).for_each(|mut share| share.release(&partition_locks));
        let is_full = shares.iter().filter(|share| share.failure.is_none()).count() >= BACKUPS_MAX;
        let share = Share {
            backup: backup.to_vec(),
            id,
            heard_at: now,
            partitions: if is_full { Vec::new() } else { partitions },
            counted_bytes: Vec::new(),
            is_within_value: false,
            backlog: Vec::new(),
            sent: 0,
            largest_bytes: 0,
            failure: is_full.then_some(TOO_MANY_BACKUPS),
        };
        let mut keys = 0;
        let encoding = match Wishes::of(backup) {
            Wishes { is_census: true, .. } => commands::follower::CENSUS,
            Wishes { is_for_valkey: true, .. } => VALKEY_RECORDS,
            _ => RECORDS,
        };
        for handle in share.partitions.iter().filter_map(|partition| partition_locks.get(*partition)) {
            let store = &mut handle.state.lock().store;
            store.begin_checkpoint(share.checkpoint(), encoding, wall);
            keys += store.lens().map(|(_, keys, _)| keys).sum::<u64>();
        }
        shares.push(share);
        self.may_keep_data.store(true, Relaxed);
        keys
    }

    /// Carries out a request about a checkpoint, and returns its reply.
    pub(crate) fn serve(&self, order: Order, checkpoint: TransactionId, now: Mono) -> Vec<u8> {
        let partition_locks = self.node.partition_locks();
        let mut shares = self.shares.lock();
        let Some(at) = shares.iter().position(|share| share.id == checkpoint) else {
            return Chunk::encode(Err(UNKNOWN));
        };
        shares[at].heard_at = now;
        let read = (order == Order::Read).then(|| shares[at].read(&partition_locks));
        if order == Order::Abandon || matches!(read, Some(Err(_) | Ok(Chunk { reached: Reached::End, .. }))) {
            shares.swap_remove(at).release(&partition_locks);
        }
        read.map(Chunk::encode).unwrap_or_default()
    }

    /// Drops the checkpoints that no node asks for, and those that take too much memory. `drop_moved` tries to
    /// free the partitions that were kept only for a checkpoint.
    pub(crate) fn maintain(&self, maxmemory: u64, now: Mono, drop_moved: impl FnOnce() -> bool) {
        let Some(mut shares) = self.shares.try_lock() else { return };
        let partition_locks = self.node.partition_locks();
        let is_orphan = |share: &mut Share| now > share.heard_at + SILENCE_MAX;
        shares.extract_if(.., is_orphan).for_each(|mut share| share.release(&partition_locks));
        let limit = match maxmemory {
            0 => (self.usage.data.bytes.get() / MEMORY_SHARE).max(UNLIMITED_BYTES_MIN),
            _ => (maxmemory / MEMORY_SHARE).max(LIMITED_BYTES_MIN),
        };
        let mut total = 0;
        for share in shares.iter_mut() {
            let bytes = share.count_bytes(&partition_locks);
            if bytes.saturating_sub(share.largest_bytes) as u64 > limit {
                tracing::warn!(bytes, limit, "a backup takes too much memory: aborted");
                share.release(&partition_locks);
                share.failure = Some(TOO_SLOW);
            }
            total += bytes + share.backlog.len();
        }
        self.usage.backup_bytes.store(total as u64, Relaxed);
        if self.may_keep_data.swap(!shares.is_empty(), Relaxed) {
            drop(shares);
            if !drop_moved() {
                self.may_keep_data.store(true, Relaxed);
            }
        }
    }
}

impl Share {
    fn checkpoint(&self) -> u128 {
        u128::from_be_bytes(self.id.to_bytes())
    }

    fn read(&mut self, partition_locks: &PartitionLocks) -> Result<Chunk, &'static str> {
        self.failure.map_or(Ok(()), Err)?;
        if self.backlog.is_empty() {
            self.refill(partition_locks).ok_or(DROPPED)?;
        }
        let end = self.backlog.len().min(self.sent + CHUNK_BYTES_MAX);
        // One more for the status.
        let mut bytes = Vec::with_capacity(end - self.sent + 1);
        bytes.extend_from_slice(&self.backlog[self.sent..end]);
        self.sent = end;
        if end == self.backlog.len() {
            (self.backlog, self.sent) = (Vec::new(), 0);
        }
        let reached = match self.is_within_value || !self.backlog.is_empty() {
            true => Reached::WithinValue,
            false if self.partitions.is_empty() => Reached::End,
            false => Reached::NextKey,
        };
        Ok(Chunk { bytes, reached })
    }

    /// Encodes the next keys, then collects old values. `None` if a checkpoint is broken.
    fn refill(&mut self, partition_locks: &PartitionLocks) -> Option<()> {
        let id = self.checkpoint();
        let out = &mut self.backlog;
        out.reserve(2 * SCAN_BYTES);
        while let Some(&partition) = self.partitions.last().filter(|_| out.len() < SCAN_BYTES) {
            let reached =
                partition_locks.get(partition)?.state.lock().store.read_checkpoint(id, SCAN_BYTES, out)?;
            self.is_within_value = reached == Reached::WithinValue;
            if reached != Reached::End {
                break;
            }
            self.partitions.pop();
        }
        for partition in self.partitions.iter().filter(|_| !self.is_within_value) {
            partition_locks.get(*partition)?.state.lock().store.take_checkpoint_copies(id, out)?;
        }
        Some(())
    }

    /// The memory of its checkpoints. A partition that a long command holds keeps its last count.
    fn count_bytes(&mut self, partition_locks: &PartitionLocks) -> usize {
        let id = self.checkpoint();
        let mut timeout = LOCK_TIMEOUT;
        self.counted_bytes.resize(self.partitions.len(), 0);
        for (partition, counted) in self.partitions.iter().zip(&mut self.counted_bytes) {
            let Some(mut state) =
                partition_locks.get(*partition).and_then(|handle| handle.state.try_lock_for(timeout))
            else {
                timeout = Duration::ZERO;
                continue;
            };
            let (bytes, largest) = state.store.checkpoint_bytes(id).unwrap_or_default();
            (*counted, self.largest_bytes) = (bytes, self.largest_bytes.max(largest));
        }
        self.counted_bytes.iter().sum()
    }

    fn release(&mut self, partition_locks: &PartitionLocks) {
        for handle in
            std::mem::take(&mut self.partitions).into_iter().filter_map(|id| partition_locks.get(id))
        {
            handle.state.lock().store.end_checkpoint(self.checkpoint());
        }
        self.backlog = Vec::new();
    }
}
