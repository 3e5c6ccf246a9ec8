//! A search within a MULTI runs while that transaction pauses. It sees the keys that this has written as they are in
//! its branches, and all others as they are committed.

use super::Search;
use crate::base::TransactionId;
use search::{Pace, Snapshot};
use std::collections::BTreeSet;
use stdx::PartitionId;

/// About the nanoseconds to read a key, or to list some.
const READ_COST: usize = 5_000;

/// The keys of the index that a transaction may have changed.
pub(super) type Written = BTreeSet<Box<[u8]>>;

impl Search {
    pub(super) async fn with_own_writes(
        &self,
        snapshot: &Snapshot,
        id: TransactionId,
        pace: &mut Pace,
    ) -> search::Result<(Snapshot, Written)> {
        let (mut written, mut documents, mut bytes) = (Written::new(), Vec::new(), 0);
        for (partition, _) in (0..).map(PartitionId).zip(&self.partitions).filter(|(_, is_own)| **is_own) {
            let (named, has_others) = self.named_keys(partition, id);
            let others = if has_others { self.all_keys(partition, id, pace).await? } else { Written::new() };
            for key in named.union(&others) {
                let document =
                    self.in_branch(partition, id, |store| self.index.extract(store, key, self.clock.wall()))?;
                let size = key.len() + document.as_ref().map_or(0, |it| it.bytes());
                pace.spend(READ_COST + size).await;
                if !snapshot.agrees(key, document.as_ref()) {
                    written.insert(key.clone());
                    documents.push((partition, key.clone(), document));
                    bytes += size;
                }
                if bytes > self.bytes_max {
                    return Err(format!(
                        "a transaction may change {} indexed bytes at a node before it searches",
                        self.bytes_max
                    ));
                }
            }
            // Their other fields may have changed.
            written.extend(named);
        }
        Ok((snapshot.with(documents, self.seed, pace).await, written))
    }

    /// Reads a partition with the changes of the transaction.
    pub(super) fn in_branch<T>(
        &self,
        partition: PartitionId,
        id: TransactionId,
        read: impl FnOnce(&store::Partition) -> T,
    ) -> search::Result<T> {
        let lost = || "the transaction of this search has been aborted".to_owned();
        let mut state = self.locks.get(partition).ok_or_else(lost)?.state.lock();
        let time = state.branches.time_of(id).ok_or_else(lost)?;
        state.enter_branch(id, time).map_err(|_| lost())?;
        let result = read(&state.store);
        state.leave_branch(id).map(|()| result).map_err(|_| lost())
    }

    /// Those that its effects name, and whether one, such as a flush, names none.
    fn named_keys(&self, partition: PartitionId, id: TransactionId) -> (Written, bool) {
        let (mut keys, mut has_others, indexed) = (Written::new(), false, &self.index.keys);
        let state = self.locks.get(partition).map(|it| it.state.lock());
        let branches = state.iter().flat_map(|state| &state.branches.open).filter(|branch| branch.id == id);
        for effect in branches.flat_map(|branch| branch.effects()) {
            match effect.key() {
                Some(key) => keys.extend((effect.db() == indexed.db && indexed.has(key)).then(|| key.into())),
                None => has_others = true,
            }
        }
        (keys, has_others)
    }

    /// Those that the index has, and those that the transaction sees.
    async fn all_keys(
        &self,
        partition: PartitionId,
        id: TransactionId,
        pace: &mut Pace,
    ) -> search::Result<Written> {
        let (mut keys, mut cursor) = (self.index.keys_of(partition), None);
        while cursor != Some(0) {
            let list = |store: &store::Partition| {
                self.index.list(store, cursor.unwrap_or(0), self.clock.wall(), &mut keys)
            };
            cursor = Some(self.in_branch(partition, id, list)?);
            pace.spend(2 * READ_COST).await;
        }
        Ok(keys.into_iter().collect())
    }
}
