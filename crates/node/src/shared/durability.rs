//! Releases the replies and acknowledgements that wait for the disk.

mod wait;

use crate::base::ReleasedBy;
use crate::partition::journal::Awaiting;
use crate::partition::{HeldAnswer, Journal, Kept};
use crate::shared::shortcuts::Reason;
use crate::shared::{Mail, Shared};
use parking_lot::{Mutex, RwLock};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use stdx::{Epoch, PartitionId, Seq, Wall, planted};

/// The journal, and what waits for it.
#[derive(Default)]
pub(crate) struct Durability {
    pub(crate) journal: RwLock<Option<Arc<dyn Journal>>>,
    /// Whether there is one; reading this takes no lock.
    pub(crate) has_journal: AtomicBool,
    /// Answers to primaries that wait for the disk, in the order of their positions.
    held_answers: Mutex<VecDeque<HeldAnswer>>,
    pub(super) awaiting: Arc<Awaiting>,
    /// The journal's position up to which it is durable.
    pub(crate) durable_up_to: AtomicU64,
    /// Held while partitions are notified of a new durable position.
    telling: Mutex<()>,
    /// See [`Shared::is_behind`].
    is_behind: AtomicBool,
}

impl Durability {
    /// See [`Journal::stage_bytes`].
    pub(crate) fn stage_bytes(&self) -> u64 {
        self.journal.read().as_ref().map_or(0, |journal| journal.stage_bytes())
    }
}

impl Shared {
    /// Gives everything that changes from now on to `journal`. To be called before the first map is applied.
    pub fn set_journal(&self, journal: Arc<dyn Journal>) {
        let partition_locks = self.node.partition_locks();
        if partition_locks.len() > 0 {
            journal.cluster(self.node.topology.cluster_id(), partition_locks.len());
        }
        for handle in partition_locks.iter() {
            handle.state.lock().kept =
                Some(Kept::new(&journal, &self.durability.awaiting, handle.id, partition_locks.len()));
        }
        *self.durability.journal.write() = Some(journal);
        self.durability.has_journal.store(true, Ordering::Release);
    }

    /// The same for a node that already serves. The journal lacks the present data until it has a snapshot.
    pub fn begin_journal(&self, journal: &Arc<dyn Journal>) {
        *self.durability.journal.write() = Some(Arc::clone(journal));
        self.durability.has_journal.store(true, Ordering::Release);
        let partition_locks = self.node.partition_locks();
        journal.cluster(self.node.topology.cluster_id(), partition_locks.len());
        for handle in partition_locks.iter() {
            let kept = Kept::new(journal, &self.durability.awaiting, handle.id, partition_locks.len());
            handle.state.lock().begin_journal(kept);
        }
        self.cuts.follow_map(&self.node.map());
    }

    /// Whether changes go to a journal.
    pub fn has_journal(&self) -> bool {
        self.durability.has_journal.load(Ordering::Acquire)
    }

    /// While the journal lacks space, this node runs no writes and gives its partitions to others.
    pub fn set_disk_full(&self, is_full: bool) {
        match is_full {
            true => tracing::error!("the disk is full: this node runs no writes until there is space"),
            false => tracing::info!("the disk has space again"),
        }
        self.node.shortcuts.set(Reason::FullDisk, is_full);
    }

    /// See [`Shared::set_disk_full`].
    pub fn is_disk_full(&self) -> bool {
        self.node.shortcuts.has(Reason::FullDisk)
    }

    /// See [`Journal::is_overflowing`].
    pub fn is_journal_overflowing(&self) -> bool {
        self.durability.journal.read().as_ref().is_some_and(|it| it.is_overflowing())
    }

    /// Whether writes are refused because of `stop-writes-on-bgsave-error`.
    pub fn set_save_failed(&self, has_failed: bool) {
        self.node.shortcuts.set(Reason::FailedSave, has_failed);
    }

    /// The journal is durable up to `position` (or an earlier, higher one): releases what waited for it.
    pub fn journal_is_durable(&self, position: u64) {
        // One caller at a time: the thread that takes the waiting partitions must know the latest position,
        // or it puts them back and they wait until the next write.
        let _telling = self.durability.telling.lock();
        let position = self.durability.durable_up_to.fetch_max(position, Ordering::AcqRel).max(position);
        let mut released = Vec::new();
        let awaiting = std::mem::take(&mut *self.durability.awaiting.0.lock());
        let partition_locks = self.node.partition_locks();
        for handle in awaiting.into_iter().filter_map(|partition| partition_locks.get(partition)) {
            handle.state.lock().durable(position, &mut released);
        }
        self.node.release(released, ReleasedBy::Disk);
        let mut held = self.durability.held_answers.lock();
        let ready = held.partition_point(|held| held.position <= position);
        let ready: Vec<HeldAnswer> = held.drain(..ready).collect();
        drop(held);
        for HeldAnswer { worker, link, partition, answer, .. } in ready {
            self.node.post(worker, Mail::Answer { link, partition, answer });
        }
    }

    /// Defers an answer until the journal is durable up to its position.
    pub(crate) fn hold_answer(&self, answer: HeldAnswer) {
        let mut held = self.durability.held_answers.lock();
        let is_durable = held.front().is_none_or(|first| first.position > answer.position)
            && self.durability.durable_up_to.load(Ordering::Acquire) >= answer.position;
        if is_durable || planted("confirm-before-the-disk") {
            drop(held);
            let HeldAnswer { worker, link, partition, answer, .. } = answer;
            return self.node.post(worker, Mail::Answer { link, partition, answer });
        }
        // Workers may come here in another order than that of their positions.
        let at = held.partition_point(|other| other.position <= answer.position);
        held.insert(at, answer);
    }

    /// Before the first map: notes that the node went on serving after the snapshot that it has found.
    pub fn restored_behind(&self) {
        self.durability.is_behind.store(true, Ordering::Relaxed);
    }

    /// Whether this process has started from a snapshot that may lack acknowledged writes.
    pub fn is_behind(&self) -> bool {
        self.durability.is_behind.load(Ordering::Relaxed)
    }

    /// Before the first map: creates a cluster's partitions, so that their data can be restored.
    pub fn restore_cluster(&self, cluster_id: u64, partitions: u16) {
        self.make_partitions(cluster_id, partitions);
    }

    /// Before the first map: applies persisted effects to a partition; false if they are corrupt. `now`
    /// becomes their keys' last access time.
    pub fn restore(&self, partition: PartitionId, effects: &[u8], now: Wall) -> bool {
        let partition_locks = self.node.topology.partitions.read();
        let Some(handle) = partition_locks.get(partition) else { return false };
        let mut state = handle.state.lock();
        let applied = state.apply_all(effects, now);
        if state.store.transaction_bytes() > 0 {
            self.cuts.last_transaction.fetch_max(state.store.cut(), Ordering::Relaxed);
        }
        state.count_data();
        let garbage = state.store.take_garbage();
        drop(state);
        drop(partition_locks);
        self.node.free(garbage);
        if self.memory.compression.is_outdated()
            || self.memory.compression.is_urgent_at(self.memory.usage.kept_bytes())
        {
            self.memory.compression.compress_for(0, self.node.clock.mono());
        }
        applied
    }

    /// Before the first map: prefetches the first key of effects that will be restored soon.
    pub fn restore_soon(&self, partition: PartitionId, effects: &[u8]) {
        let partition_locks = self.node.topology.partitions.read();
        if let Some(handle) = partition_locks.get(partition)
            && let Some(Ok(effect)) = effect::decode(effects).next()
            && let Some(key) = effect.key()
        {
            let state = handle.state.lock();
            state.store.prefetch_place(effect.db(), state.store.hash(key));
        }
    }

    /// Before the first map: forgets what was restored of a partition.
    pub fn restore_nothing(&self, partition: PartitionId) {
        if let Some(handle) = self.node.partition_locks().get(partition) {
            let mut state = handle.state.lock();
            state.store.clear();
            let garbage = state.store.take_garbage();
            drop(state);
            self.node.free(garbage);
        }
    }

    /// Before the first map: notes that a restored partition lacks the keys of stores with `PERSIST no`.
    pub fn restored_partially(&self, partition: PartitionId) {
        if let Some(handle) = self.node.partition_locks().get(partition) {
            handle.state.lock().restored_partially();
        }
    }

    /// Before the first map: marks the partition as restored up to `at`, with data born in `born`.
    pub fn restored(&self, partition: PartitionId, born: Epoch, at: Seq) {
        if let Some(handle) = self.node.partition_locks().get(partition) {
            handle.state.lock().restored(born, at);
        }
    }

    /// Whether a write to several partitions needs a transaction, lest a failure keep only part of it.
    pub(crate) fn needs_prepare(&self) -> bool {
        !self.node.serving.is_sole_member.load(Ordering::Acquire)
            || self.followers.exist.load(Ordering::Relaxed)
            || self.durability.has_journal.load(Ordering::Acquire)
    }
}
