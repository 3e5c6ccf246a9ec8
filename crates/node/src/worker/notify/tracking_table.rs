//! Which clients of a worker have read which keys. Kept by partition, so that one can be dropped as a whole.

use crate::base::SlabId;
use smallvec::SmallVec;
use std::collections::HashMap;
use stdx::PartitionId;

/// The connections that have read a key; some may be closed.
pub(crate) type Readers = SmallVec<SlabId, 2>;

type Keys = HashMap<Box<[u8]>, Readers>;

/// The table of one worker.
#[derive(Debug, Default)]
pub(crate) struct Table {
    partitions: Vec<Keys>,
    keys: u64,
    items: u64,
    /// Index of the partition that a key was last evicted from.
    next: usize,
}

impl Table {
    /// How many keys there are, and how many readers they have.
    pub(crate) fn len(&self) -> (u64, u64) {
        (self.keys, self.items)
    }

    /// `reader` has read a key, or is about to.
    pub(crate) fn remember(&mut self, partition: PartitionId, key: &[u8], reader: SlabId) {
        let index = usize::from(partition.0);
        if index >= self.partitions.len() {
            self.partitions.resize_with(index + 1, Keys::default);
        }
        let keys = &mut self.partitions[index];
        if let Some(readers) = keys.get_mut(key) {
            match readers.binary_search_by_key(&reader.index, |other| other.index) {
                // An earlier connection with this index has closed.
                Ok(at) => readers[at] = reader,
                Err(at) => {
                    readers.insert(at, reader);
                    self.items += 1;
                }
            }
            return;
        }
        keys.insert(key.into(), Readers::from_iter([reader]));
        (self.keys, self.items) = (self.keys + 1, self.items + 1);
    }

    /// Removes a key, and returns its readers.
    pub(crate) fn forget(&mut self, partition: PartitionId, key: &[u8]) -> Readers {
        let keys = self.partitions.get_mut(usize::from(partition.0));
        let readers = keys.and_then(|keys| keys.remove(key)).unwrap_or_default();
        self.took(u64::from(!readers.is_empty()), &readers);
        readers
    }

    /// Removes all keys of a partition, and returns them with their readers.
    pub(crate) fn forget_all(
        &mut self,
        partition: PartitionId,
    ) -> impl Iterator<Item = (Box<[u8]>, Readers)> + use<> {
        let keys = self.partitions.get_mut(usize::from(partition.0)).map(std::mem::take).unwrap_or_default();
        keys.values().for_each(|readers| self.took(1, readers));
        keys.into_iter()
    }

    /// Removes an arbitrary key, and returns it with its readers; `None` if there is none.
    pub(crate) fn forget_any(&mut self) -> Option<(Box<[u8]>, Readers)> {
        let count = self.partitions.len();
        for _ in 0..count {
            self.next = (self.next + 1) % count;
            let keys = &mut self.partitions[self.next];
            if let Some(key) = keys.keys().next().cloned() {
                let readers = keys.remove(&key)?;
                self.took(1, &readers);
                return Some((key, readers));
            }
        }
        None
    }

    fn took(&mut self, keys: u64, readers: &Readers) {
        self.keys -= keys;
        self.items -= readers.len() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_that_come_and_go_leave_no_trail() {
        let mut table = Table::default();
        (0..100).for_each(|generation| table.remember(PartitionId(0), b"a", SlabId { index: 4, generation }));
        assert_eq!(table.forget(PartitionId(0), b"a")[..], [SlabId { index: 4, generation: 99 }]);
        assert_eq!(table.len(), (0, 0));
    }

    #[test]
    fn what_is_remembered_is_counted() {
        let reader = |index| SlabId { index, generation: 1 };
        let mut table = Table::default();
        for (partition, key, index) in [(3, "a", 1), (3, "a", 1), (3, "a", 2), (3, "b", 1), (0, "c", 3)] {
            table.remember(PartitionId(partition), key.as_bytes(), reader(index));
        }
        assert_eq!(table.len(), (3, 4));
        assert!(
            table.forget(PartitionId(2), b"a").is_empty() && table.forget(PartitionId(9), b"a").is_empty()
        );
        assert_eq!(table.forget(PartitionId(3), b"a")[..], [reader(1), reader(2)]);
        assert_eq!(table.len(), (2, 2));
        assert_eq!(
            table.forget_all(PartitionId(3)).collect::<Vec<_>>(),
            [(Box::from(*b"b"), Readers::from_iter([reader(1)]))]
        );
        assert_eq!(table.forget_any(), Some((Box::from(*b"c"), Readers::from_iter([reader(3)]))));
        assert_eq!((table.forget_any(), table.len()), (None, (0, 0)));
    }
}
