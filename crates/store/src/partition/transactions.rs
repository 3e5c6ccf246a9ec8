//! Records of transactions over several partitions: replicated like keys, and opaque here.
//!
//! They belong to no database, so a flush leaves them. Digests exclude them: a record is removed shortly
//! after its transaction ends, and replicas with the same keys would differ until then.

use super::Partition;
use crate::memory::allocation_bytes;
use effect::{Effect, Metadata};
use std::collections::HashMap;
use std::hash::BuildHasherDefault;
use stdx::hash::IdHasher;

/// Overhead per entry, besides its record: 32 bytes in a table that is about two-thirds full.
const ENTRY_BYTES: usize = 48;
/// The table shrinks when it has so many places for each record, and for one more.
const SPARSE_FACTOR: usize = 16;

/// Records by the ids of their transactions, and the [`Metadata`] that a partition keeps.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// By the ids as big-endian numbers.
    records: HashMap<u128, Box<[u8]>, BuildHasherDefault<IdHasher>>,
    bytes: usize,
    stores_version: Option<[u8; 8]>,
    script_time: Option<[u8; 8]>,
    cut: Option<[u8; 8]>,
    position: Box<[u8]>,
}

impl Transactions {
    /// Sets the record of a kind of metadata; an empty one removes it.
    #[inline(never)]
    pub(super) fn set_metadata(&mut self, kind: Metadata, record: &[u8]) {
        match kind {
            Metadata::StoresVersion => self.stores_version = record.try_into().ok(),
            Metadata::ScriptTime => self.script_time = record.try_into().ok(),
            Metadata::StandbyPosition => self.position = record.into(),
            Metadata::Cut => self.cut = record.try_into().ok(),
            // The other kinds are for the readers of logs and links.
            _ => {}
        }
    }

    /// Sets the record of a transaction; an empty one removes it.
    #[inline(never)]
    pub(super) fn set(&mut self, id: [u8; 16], record: &[u8]) {
        let bytes_of = |record: &[u8]| ENTRY_BYTES + allocation_bytes(record.len());
        let id = u128::from_be_bytes(id);
        let former = if record.is_empty() {
            if self.records.capacity() > SPARSE_FACTOR * (self.records.len() + 1) {
                self.records.shrink_to_fit();
            }
            self.records.remove(&id)
        } else {
            self.bytes += bytes_of(record);
            self.records.insert(id, record.into())
        };
        self.bytes -= former.as_deref().map_or(0, bytes_of);
    }
}

impl Partition {
    /// All transaction records, in the order of their ids.
    pub fn transactions(&self) -> impl Iterator<Item = ([u8; 16], &[u8])> {
        let mut all: Vec<_> = self.transactions.records.iter().collect();
        all.sort_unstable_by_key(|(id, _)| **id);
        all.into_iter().map(|(id, record)| (id.to_be_bytes(), &**record))
    }

    /// All transaction records, in any order.
    pub fn transaction_records(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.transactions.records.values().map(|record| &**record)
    }

    /// The effects that give a copy of the partition its metadata and its records of transactions.
    pub fn records(&self) -> impl Iterator<Item = Effect<'_>> {
        let version = self.transactions.stores_version.iter().map(|it| (Metadata::StoresVersion, &it[..]));
        let time = self.transactions.script_time.iter().map(|it| (Metadata::ScriptTime, &it[..]));
        let cut = self.transactions.cut.iter().map(|it| (Metadata::Cut, &it[..]));
        let position =
            Some((Metadata::StandbyPosition, self.standby_position())).filter(|it| !it.1.is_empty());
        let metadata = version.chain(time).chain(position).chain(cut);
        let transactions = self.transactions().map(|(id, record)| Effect::Transaction { id, record });
        metadata.map(|(kind, record)| Effect::Metadata { kind, record }).chain(transactions)
    }

    /// See [`Metadata::ScriptTime`]; 0 if no script has.
    pub fn script_time_us(&self) -> u64 {
        self.transactions.script_time.map_or(0, u64::from_le_bytes)
    }

    /// The cut of the last record; 0 if it has none.
    #[inline]
    pub fn cut(&self) -> u64 {
        self.transactions.cut.map_or(0, u64::from_le_bytes)
    }

    /// See [`Metadata::StandbyPosition`].
    pub fn standby_position(&self) -> &[u8] {
        &self.transactions.position
    }

    /// See [`Metadata::StoresVersion`].
    pub fn stores_version(&self) -> u64 {
        self.transactions.stores_version.map_or(0, u64::from_le_bytes)
    }

    /// The record of a transaction, if there is one.
    pub fn transaction(&self, id: [u8; 16]) -> Option<&[u8]> {
        self.transactions.records.get(&u128::from_be_bytes(id)).map(|record| &**record)
    }

    /// Memory that the transaction records take.
    pub fn transaction_bytes(&self) -> usize {
        self.transactions.bytes
    }

    /// Removes all [records](Partition::records) and unfinished values, and leaves the keys.
    pub fn clear_transactions(&mut self) {
        self.transactions = Transactions::default();
        self.drop_incoming();
        if let Some(staged) = self.staged.take() {
            self.discard_partition(*staged);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Wall;

    fn set(partition: &mut Partition, id: u8, record: &[u8]) {
        assert!(partition.apply(&Effect::Transaction { id: [id; 16], record }, 0, Wall(1)));
    }

    #[test]
    fn a_rollback_takes_the_position_of_a_standby_back() {
        let mut partition = Partition::new(1);
        let position = |record| Effect::Metadata { kind: Metadata::StandbyPosition, record };
        for former in [&b""[..], b"committed"] {
            assert!(partition.apply(&position(former), 0, Wall(1)));
            partition.begin_new_undo();
            assert!(partition.apply(&position(b"aborted"), 0, Wall(1)));
            let undo = partition.end_undo();
            assert_eq!(partition.standby_position(), b"aborted");
            partition.roll_back(undo, Wall(1));
            assert_eq!(partition.standby_position(), former);
        }
    }

    #[test]
    fn records_are_set_replaced_and_removed() {
        let mut partition = Partition::new(1);
        set(&mut partition, 2, &[7; 1_000]);
        assert!(
            partition.transaction_bytes() > 1_000
                && partition.memory_bytes() == 0
                && partition.is_empty()
                && partition.digest() == 0
        );
        set(&mut partition, 2, b"two");
        set(&mut partition, 1, b"one");
        assert!(partition.transaction_bytes() < 1_000);
        assert!(partition.transactions().eq([([1; 16], &b"one"[..]), ([2; 16], b"two")]));
        set(&mut partition, 1, b"");
        set(&mut partition, 3, b"");
        assert_eq!(
            (partition.transaction([1; 16]), partition.transaction([2; 16])),
            (None, Some(&b"two"[..]))
        );
        set(&mut partition, 2, b"");
        assert_eq!(partition.transaction_bytes(), 0);
    }

    #[test]
    fn the_time_of_scripts_is_copied_with_the_records_but_is_no_transaction() {
        let (mut partition, stored) =
            (Partition::new(1), b"\x18\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x08\x01\x02\0\0\0\0\0\0");
        for effect in effect::decode(stored) {
            assert!(partition.apply(&effect.expect("these bytes stay readable"), 0, Wall(1)));
        }
        assert_eq!((partition.script_time_us(), partition.transactions().count()), (513, 0));
        assert!(
            partition.records().eq([Effect::Metadata { kind: Metadata::ScriptTime, record: &stored[19..] }])
        );
    }

    #[test]
    fn records_outlast_a_flush_and_a_roll_back_but_no_clear() {
        let mut partition = Partition::new(1);
        partition.begin_undo(crate::Undo::default());
        set(&mut partition, 1, b"one");
        assert!(partition.end_undo().is_empty());
        partition.apply(&Effect::Flush { db: 0 }, 0, Wall(1));
        assert_eq!(partition.transactions().count(), 1);
        partition.clear();
        assert_eq!((partition.transactions().count(), partition.transaction_bytes()), (0, 0));
    }
}
