//! Which partition holds a key: that of its slot or its prefix rule, or the home of a store that is placed together.

use crate::crc16::SLOTS;
use crate::key::slot_and_hash;
use crate::limits::DATABASES_MAX;
use crate::stores::Stores;
use crate::{PartitionId, PrefixRules, Slot, planted};

const DATABASES: usize = DATABASES_MAX as usize;

/// Maps the slots of one database to partitions, without a branch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SlotMap {
    shift: u16,
    base: u16,
    /// Tells apart the maps of layouts whose prefix rules may differ.
    version: u32,
}

impl SlotMap {
    /// Gives a partition that does not exist, which no fast path serves or forwards.
    pub const NOWHERE: SlotMap = SlotMap::all_to(PartitionId::NOWHERE);

    const fn all_to(partition: PartitionId) -> SlotMap {
        SlotMap { shift: SLOTS.trailing_zeros() as u16, base: partition.0, version: 0 }
    }

    /// The partition of a slot.
    #[inline(always)]
    fn partition_of(self, slot: Slot) -> PartitionId {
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
    rules: PrefixRules,
    closed_prefix: Option<String>,
    /// For each first byte, the second bytes of the prefixes of the rules and the closed one: a bit for each, modulo 32.
    second_bytes: [u32; 256],
    is_original: bool,
}

impl Layout {
    /// The layout of a cluster with these stores. No command may use the `closed` database, or a key with the
    /// `closed_prefix`.
    pub fn new(partitions: u16, stores: &Stores, closed: Option<u8>, closed_prefix: Option<&str>) -> Layout {
        let version = stores.version() as u32;
        let spread = match partitions {
            0 => SlotMap::NOWHERE,
            _ => SlotMap { shift: (SLOTS / partitions).trailing_zeros() as u16, base: 0, version },
        };
        let mut homes = [None; DATABASES];
        stores.iter().for_each(|store| homes[usize::from(store.db)] = store.home);
        let mut slot_maps = homes.map(|home| home.map_or(spread, SlotMap::all_to));
        if let Some(db) = closed {
            slot_maps[usize::from(db)] = SlotMap::NOWHERE;
        }
        let rules = stores.prefix_rules().clone();
        let mut second_bytes = [0; 256];
        for prefix in rules.iter().map(|rule| &*rule.prefix).chain(closed_prefix) {
            if let [first, rest @ ..] = prefix.as_bytes() {
                second_bytes[usize::from(*first)] |=
                    rest.first().map_or(u32::MAX, |second| 1 << (second % 32));
            }
        }
        Layout {
            partitions: partitions.max(1),
            homes,
            slot_maps,
            closed,
            rules,
            closed_prefix: closed_prefix.map(str::to_owned),
            second_bytes,
            is_original: closed.is_none() && closed_prefix.is_none() && stores.last_emptied_at() == 0,
        }
    }

    /// The partition of a key; 0 before there is a cluster. A key with the closed prefix is
    /// [nowhere](PartitionId::NOWHERE), so its requests wait as they do for a primary.
    #[inline]
    pub fn partition_of(&self, db: u8, key: &[u8]) -> PartitionId {
        match self.home(db) {
            Some(home) => home,
            None if self.may_have_prefix(key) => self
                .slot_by_prefix(key)
                .map_or(PartitionId::NOWHERE, |it| PartitionId::of_slot(it, self.partitions)),
            None => PartitionId::of_key(key, self.partitions),
        }
    }

    /// The same, but nowhere if the database is closed.
    #[inline]
    pub fn open_partition_of(&self, db: u8, key: &[u8]) -> PartitionId {
        if self.closed == Some(db) { PartitionId::NOWHERE } else { self.partition_of(db, key) }
    }

    /// The partition that has a key in the databases that are spread, whatever is closed.
    pub fn spread_partition_of(&self, key: &[u8]) -> PartitionId {
        self.rules.partition_of(key, self.partitions)
    }

    /// For fast paths: the partition of a key in the database of this map, and the key's hash under `seed`.
    #[inline(always)]
    pub fn locate(&self, map: SlotMap, seed: u64, key: &[u8]) -> (PartitionId, u64) {
        if self.may_have_prefix(key) {
            return self.locate_by_prefix(map, seed, key);
        }
        let (slot, hash) = slot_and_hash(seed, key);
        (map.partition_of(slot), hash)
    }

    #[inline(always)]
    fn may_have_prefix(&self, key: &[u8]) -> bool {
        let seconds = key.first().map_or(0, |first| self.second_bytes[usize::from(*first)]);
        seconds != 0 && key.get(1).is_none_or(|second| seconds >> (second % 32) & 1 == 1)
    }

    #[cold]
    #[inline(never)]
    fn locate_by_prefix(&self, map: SlotMap, seed: u64, key: &[u8]) -> (PartitionId, u64) {
        let partition = match self.slot_by_prefix(key) {
            Some(slot) => map.partition_of(slot),
            None if map == SlotMap::all_to(PartitionId(map.base)) => PartitionId(map.base),
            None => PartitionId::NOWHERE,
        };
        (partition, crate::hash::hash64(seed, key))
    }

    /// `None` if the key has the closed prefix.
    fn slot_by_prefix(&self, key: &[u8]) -> Option<Slot> {
        let is_closed = self.closed_prefix.as_ref().is_some_and(|prefix| key.starts_with(prefix.as_bytes()));
        (!is_closed || planted("serve-a-closed-prefix")).then(|| self.rules.slot_of(key))
    }

    /// The rules in force, also while a prefix is closed.
    #[inline]
    pub fn prefix_rules(&self) -> &PrefixRules {
        &self.rules
    }

    /// Whether a prefix rule is being changed.
    #[inline]
    pub fn has_closed_prefix(&self) -> bool {
        self.closed_prefix.is_some()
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

    /// Whether nothing is closed and no key has ever been placed anew, so that no route can be out of date.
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
            let layout = Layout::new(partitions, &stores, Some(3), None);
            for slot in (0..SLOTS).map(Slot) {
                assert_eq!(layout.slot_map(0).partition_of(slot), PartitionId::of_slot(slot, partitions));
                assert_eq!(layout.slot_map(255).partition_of(slot), home);
                assert!(layout.slot_map(3).partition_of(slot).0 >= SLOTS);
            }
        }
    }

    #[test]
    fn fast_paths_agree_with_the_general_lookup_under_prefix_rules() {
        let mut stores = Stores::with_prefix_rules([("queue:", 1)].into_iter().collect());
        stores.put(Store { home: Some(PartitionId(7)), ..Store::new("jobs", 1, 1) });
        let layout = Layout::new(256, &stores, None, Some("new:"));
        for (db, key, expected) in [
            (0, "queue:a:1", PartitionId::of_key(b"queue:a", 256)),
            (0, "quiet:a:1", PartitionId::of_key(b"quiet:a:1", 256)),
            (0, "news", PartitionId::of_key(b"news", 256)),
            (0, "new:{tag}", PartitionId::NOWHERE),
            (1, "queue:a:1", PartitionId(7)),
            (1, "new:1", PartitionId(7)),
        ] {
            assert_eq!(layout.partition_of(db, key.as_bytes()), expected, "{key}");
            let hash = crate::hash::hash64(5, key.as_bytes());
            assert_eq!(layout.locate(layout.slot_map(db), 5, key.as_bytes()), (expected, hash), "{key}");
        }
    }
}
