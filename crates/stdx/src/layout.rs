//! Which partition holds a key: that of its slot, or the home of a store that is placed together.

use crate::crc16::SLOTS;
use crate::limits::DATABASES_MAX;
use crate::stores::Stores;
use crate::{PartitionId, Slot};

const DATABASES: usize = DATABASES_MAX as usize;

/// Maps the slots of one database to partitions, without a branch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotMap {
    shift: u16,
    base: u16,
}

impl SlotMap {
    /// Gives a partition that does not exist, which no fast path serves or forwards.
    pub const NOWHERE: SlotMap = SlotMap::all_to(PartitionId(u16::MAX));

    const fn all_to(partition: PartitionId) -> SlotMap {
        SlotMap { shift: SLOTS.trailing_zeros() as u16, base: partition.0 }
    }

    /// The partition of a slot.
    #[inline(always)]
    pub fn partition_of(self, slot: Slot) -> PartitionId {
        PartitionId((u32::from(slot.0) >> self.shift) as u16 | self.base)
    }
}

/// Where the keys of every database are.
#[derive(Clone, Debug)]
pub struct Layout {
    partitions: u16,
    homes: [Option<PartitionId>; DATABASES],
    slot_maps: [SlotMap; DATABASES],
    closed: Option<u8>,
    is_original: bool,
}

impl Layout {
    /// The layout of a cluster with these stores. No command may use the `closed` database.
    pub fn new(partitions: u16, stores: &Stores, closed: Option<u8>) -> Layout {
        let spread = match partitions {
            0 => SlotMap::NOWHERE,
            _ => SlotMap { shift: (SLOTS / partitions).trailing_zeros() as u16, base: 0 },
        };
        let mut homes = [None; DATABASES];
        stores.iter().for_each(|store| homes[usize::from(store.db)] = store.home);
        let mut slot_maps = homes.map(|home| home.map_or(spread, SlotMap::all_to));
        if let Some(db) = closed {
            slot_maps[usize::from(db)] = SlotMap::NOWHERE;
        }
        let is_original = closed.is_none() && stores.last_emptied_at() == 0;
        Layout { partitions: partitions.max(1), homes, slot_maps, closed, is_original }
    }

    /// The partition of a key; 0 before there is a cluster.
    #[inline]
    pub fn partition_of(&self, db: u8, key: &[u8]) -> PartitionId {
        self.home(db).unwrap_or_else(|| PartitionId::of_key(key, self.partitions))
    }

    /// The partition of the keys of a slot.
    #[inline]
    pub fn partition_of_slot(&self, db: u8, slot: Slot) -> PartitionId {
        self.home(db).unwrap_or_else(|| PartitionId::of_slot(slot, self.partitions))
    }

    /// The partition that has all keys of a database, if one has.
    #[inline]
    pub fn home(&self, db: u8) -> Option<PartitionId> {
        self.homes[usize::from(db)]
    }

    /// All partitions.
    pub fn all(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.partitions).map(PartitionId)
    }

    /// Over how many partitions a database is spread.
    #[inline]
    pub fn width(&self, db: u8) -> u16 {
        if self.home(db).is_some() { 1 } else { self.partitions }
    }

    /// The place of a partition among those of a database, which is what a cursor of SCAN names.
    pub fn rank(&self, db: u8, partition: PartitionId) -> Option<PartitionId> {
        self.home(db).map_or(Some(partition), |home| (home == partition).then_some(PartitionId(0)))
    }

    /// For fast paths: [`SlotMap::NOWHERE`] if the database is closed, or there is no cluster yet.
    #[inline(always)]
    pub fn slot_map(&self, db: u8) -> SlotMap {
        self.slot_maps[usize::from(db)]
    }

    /// The database whose store is being dropped or placed.
    #[inline]
    pub fn closed(&self) -> Option<u8> {
        self.closed
    }

    /// Whether all databases are open and have always been spread, so that no route can be out of date.
    #[inline]
    pub fn is_original(&self) -> bool {
        self.is_original
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stores::Store;

    #[test]
    fn slot_maps_agree_with_the_general_lookup() {
        for partitions in [1, 2, 256, SLOTS] {
            let (mut stores, home) = (Stores::default(), PartitionId(partitions - 1));
            stores.put(Store { home: Some(home), ..Store::new("jobs", 255, 1) });
            let layout = Layout::new(partitions, &stores, Some(3));
            for slot in (0..SLOTS).map(Slot) {
                assert_eq!(layout.slot_map(0).partition_of(slot), PartitionId::of_slot(slot, partitions));
                assert_eq!(layout.slot_map(255).partition_of(slot), home);
                assert!(layout.slot_map(3).partition_of(slot).0 >= SLOTS);
            }
        }
    }
}
