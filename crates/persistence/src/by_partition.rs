//! A map indexed directly by partition: a restart looks it up several times for each of millions of frames.

use stdx::PartitionId;

/// A map from partitions, in their order. Takes memory for every number below the highest.
#[derive(Clone, Debug)]
pub(crate) struct ByPartition<T>(Vec<Option<T>>);

impl<T> Default for ByPartition<T> {
    fn default() -> ByPartition<T> {
        ByPartition(Vec::new())
    }
}

impl<T> ByPartition<T> {
    pub(crate) fn get(&self, partition: PartitionId) -> Option<&T> {
        self.0.get(usize::from(partition.0))?.as_ref()
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, partition: PartitionId) -> Option<&mut T> {
        self.0.get_mut(usize::from(partition.0))?.as_mut()
    }

    /// The partition's value, created if missing.
    #[inline]
    pub(crate) fn get_or_insert_with(&mut self, partition: PartitionId, new: impl FnOnce() -> T) -> &mut T {
        let index = usize::from(partition.0);
        if index >= self.0.len() {
            self.0.resize_with(index + 1, || None);
        }
        self.0[index].get_or_insert_with(new)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (PartitionId, &T)> {
        numbered(self.0.iter())
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (PartitionId, &mut T)> {
        numbered(self.0.iter_mut())
    }

    pub(crate) fn into_iter(self) -> impl Iterator<Item = (PartitionId, T)> {
        numbered(self.0.into_iter())
    }
}

fn numbered<T>(all: impl Iterator<Item = impl Into<Option<T>>>) -> impl Iterator<Item = (PartitionId, T)> {
    (0..).map(PartitionId).zip(all).filter_map(|(partition, one)| Some((partition, one.into()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_order_of_partitions() {
        let mut map = ByPartition::default();
        for number in [7, 2, 7] {
            *map.get_or_insert_with(PartitionId(number), || 0) += number;
        }
        assert_eq!(map.get(PartitionId(7)), Some(&14));
        assert_eq!(map.get(PartitionId(3)), None);
        assert_eq!(map.get_mut(PartitionId(8)), None);
        map.iter_mut().for_each(|(_, one)| *one += 1);
        assert_eq!(map.iter().count(), 2);
        assert_eq!(map.into_iter().collect::<Vec<_>>(), [(PartitionId(2), 3), (PartitionId(7), 15)]);
    }
}
