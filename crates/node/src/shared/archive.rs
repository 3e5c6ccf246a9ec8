//! Copies on disk that are not the node's current data (`docs/internals/design/0035-lineage.md`).
//!
//! They travel both ways. A copy that the cluster has continued without is written out before a new role
//! discards it. A partition that nobody serves is read back from a snapshot, although it has moved away since.

use crate::partition::Role;
use crate::partition::unpersisted::without;
use crate::shared::Shared;
use cluster::ClusterMap;
use parking_lot::Mutex;
use std::borrow::Cow;
use std::sync::OnceLock;
use stdx::{Cursor, Epoch, PartitionId, Seq, Wall, planted};

/// The files of a node, as far as they hold such copies. Calls may take long, and no partition is locked.
pub trait Archive: Send + Sync {
    /// Stores these partitions durably, by [`Shared::read_copy`]. False if that fails: the node has then
    /// stopped serving.
    fn set_aside(&self, shared: &Shared, partitions: &[PartitionId]) -> bool;
    /// Restores from snapshots what [`Shared::wants_copy`] asks for. False if it has to be called again.
    fn restore_unavailable(&self, _shared: &Shared) -> bool {
        true
    }
}

#[derive(Default)]
pub(crate) struct Archived {
    archive: OnceLock<Box<dyn Archive>>,
    /// The directories with copies that were set aside.
    paths: Mutex<Vec<String>>,
}

/// A complete copy of a partition, which stays locked while it is read.
pub struct WholeCopy<'a> {
    /// The epoch in which its data began.
    pub born: Epoch,
    /// Its last record.
    pub last: Seq,
    /// Whether it lacks the keys of stores with `PERSIST no`.
    pub is_partial: bool,
    /// Its data, as encoded effects.
    pub pieces: &'a mut dyn Iterator<Item = Vec<u8>>,
}

impl Shared {
    /// Before the first map. Without an archive, copies that lose are discarded.
    pub fn set_archive(&self, archive: Box<dyn Archive>) {
        let is_first = self.archived.archive.set(archive).is_ok();
        debug_assert!(is_first, "a node has one archive");
    }

    /// The directories in which this node keeps copies that the cluster has continued without.
    pub fn paths_set_aside(&self) -> Vec<String> {
        self.archived.paths.lock().clone()
    }

    /// Changes the list of [`Shared::paths_set_aside`]. `change` must not wait for the disk.
    pub fn change_paths_set_aside(&self, change: impl FnOnce(&mut Vec<String>)) {
        change(&mut self.archived.paths.lock());
    }

    /// Before the roles of a new map: sets aside the copies from which their partitions no longer descend.
    /// False if that fails, so that the map must not be applied.
    pub(super) fn set_losing_copies_aside(&self, before: &ClusterMap, map: &ClusterMap) -> bool {
        let Some(archive) = self.archived.archive.get() else { return true };
        let mut losing = Vec::new();
        for handle in self.node.partition_locks().iter().filter(|it| !map.has_same_lineage(before, it.id)) {
            let state = handle.state.lock();
            let is_of_this_life = map.assignment(handle.id).is_some_and(|it| it.born == state.born());
            if state.is_whole() == Some(true)
                && (is_of_this_life || !state.store.is_empty())
                && !map.descends_from(handle.id, state.born(), state.last())
            {
                losing.push(handle.id);
            }
        }
        losing.is_empty()
            || planted("discard-the-losing-copy")
            || !self.is_fenced() && archive.set_aside(self, &losing)
    }

    /// Reads a partition in one step; `None` unless this node has a complete copy.
    pub fn read_copy<T>(&self, partition: PartitionId, read: impl FnOnce(WholeCopy<'_>) -> T) -> Option<T> {
        let partition_locks = self.node.partition_locks();
        let mut state = partition_locks.get(partition)?.state.lock();
        state.is_whole().filter(|is_whole| *is_whole)?;
        let (born, last) = (state.born(), state.last());
        let (omitted, is_partial) = (state.unpersisted.databases, state.unpersisted.is_snapshot_partial());
        let (mut cursor, mut staged) = (Some(Cursor::default()), Some(Cursor::default()));
        let mut pieces = std::iter::from_fn(|| {
            let from = state.store.skip_databases(cursor?, omitted);
            let (mut piece, next) = state.piece(&mut staged, from);
            cursor = next;
            if let Cow::Owned(rest) = without(omitted, &piece) {
                piece = rest;
            }
            Some(piece)
        });
        let outcome = read(WholeCopy { born, last, is_partial, pieces: &mut pieces });
        state.end_abandoned_snapshots();
        Some(outcome)
    }

    /// Loads what this node's snapshots have of partitions that nobody serves. False if it is not done yet.
    pub fn restore_unavailable(&self) -> bool {
        self.archived.archive.get().is_none_or(|archive| archive.restore_unavailable(self))
    }

    /// Whether nobody serves the partition, and a copy that ends with `last` is the best that this node has.
    pub fn wants_copy(&self, partition: PartitionId, last: Seq) -> bool {
        let map = self.node.map();
        let is_unavailable = map.primary_of(partition).is_none_or(|node| !map.is_alive(node));
        is_unavailable
            && self.node.partition_locks().get(partition).is_some_and(|handle| {
                let state = handle.state.lock();
                matches!(state.role, Role::None) && state.kept.is_none() && last > state.last()
            })
    }

    /// Begins to replace a copy without a role by one that began in `born`; false if that one is void. Any
    /// change of the partition's owners ends the attempt.
    pub fn begin_late_restore(&self, partition: PartitionId, born: Epoch) -> bool {
        let partition_locks = self.node.partition_locks();
        let Some(handle) = partition_locks.get(partition) else { return false };
        let mut state = handle.state.lock();
        if !matches!(state.role, Role::None) || state.born() != born {
            return false;
        }
        let garbage = state.drop_unowned();
        state.is_restoring = true;
        drop(state);
        garbage.into_iter().for_each(|garbage| self.node.free(garbage));
        true
    }

    /// Applies the next effects of that copy, unless the attempt has ended; false if they are corrupt.
    pub fn restore_late(&self, partition: PartitionId, effects: &[u8], now: Wall) -> bool {
        let partition_locks = self.node.partition_locks();
        let Some(handle) = partition_locks.get(partition) else { return false };
        let mut state = handle.state.lock();
        let effects = without(state.unpersisted.databases, effects);
        let is_sound = !state.is_restoring || state.apply_all(&effects, now);
        state.count_data();
        is_sound
    }

    /// Ends the attempt. `whole` has the copy's last record and whether it is partial, if all of it was read.
    /// Returns whether the node has the copy now.
    pub fn end_late_restore(&self, partition: PartitionId, whole: Option<(Seq, bool)>) -> bool {
        let partition_locks = self.node.partition_locks();
        let Some(handle) = partition_locks.get(partition) else { return false };
        let mut state = handle.state.lock();
        let whole = whole.filter(|_| state.is_restoring && state.kept.is_none());
        if let Some((last, is_partial)) = whole {
            let born = state.born();
            state.is_restoring = false;
            state.restored(born, last);
            if is_partial || !state.unpersisted.databases.is_empty() {
                state.restored_partially();
            }
        }
        state.abandon_restore();
        state.count_data();
        let garbage = state.store.take_garbage();
        drop(state);
        self.node.free(garbage);
        whole.is_some()
    }
}
