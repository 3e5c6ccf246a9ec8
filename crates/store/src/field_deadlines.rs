//! The expiry index of hash fields: the earliest field expiry time of each hash that has one, in order.
//!
//! Other keys cost nothing here. Entries track the records exactly, so a removed hash leaves none behind.

use crate::key_record::{KeyRecord, next_field_deadline};
use crate::memory::allocation_bytes;
use std::collections::BTreeSet;
use stdx::Wall;

/// The expired fields of one hash.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DueFields {
    /// The database.
    pub db: u8,
    /// The key.
    pub key: Vec<u8>,
    /// Its hash, see [`crate::Partition::hash`].
    pub hash: u64,
    /// The fields, the earliest first.
    pub fields: Vec<Vec<u8>>,
    /// Whether the hash has no others.
    pub is_all: bool,
}

/// Tree overhead per entry, besides its key: 24 bytes in B-tree nodes that are at least two-thirds full.
const ENTRY_BYTES: usize = 36;

/// Keys of hashes by the earliest expiry time of their fields.
#[derive(Debug, Default)]
pub(crate) struct FieldDeadlines {
    keys: BTreeSet<(Wall, Box<[u8]>)>,
    bytes: usize,
}

impl FieldDeadlines {
    /// Moves a key's earliest field expiry time from `from` to `to`.
    #[inline]
    pub(crate) fn change(&mut self, key: &[u8], from: Option<Wall>, to: Option<Wall>) {
        if from != to {
            self.move_key(key, from, to);
        }
    }

    /// Notes what a new record holds.
    #[inline]
    pub(crate) fn add_record(&mut self, record: &KeyRecord) {
        self.change(record.key(), None, next_field_deadline(record));
    }

    /// Forgets a record that is gone.
    #[inline]
    pub(crate) fn remove_record(&mut self, record: &KeyRecord) {
        self.change(record.key(), next_field_deadline(record), None);
    }

    /// Keys with fields that are due, the earliest first.
    pub(crate) fn due(&self, now: Wall) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().take_while(move |(at, _)| *at <= now).map(|(_, key)| &**key)
    }

    /// The earliest expiry time of any field.
    #[inline]
    pub(crate) fn first(&self) -> Option<Wall> {
        self.keys.first().map(|(at, _)| *at)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    #[cold]
    fn move_key(&mut self, key: &[u8], from: Option<Wall>, to: Option<Wall>) {
        let entry_bytes = ENTRY_BYTES + allocation_bytes(key.len());
        if let Some(at) = from
            && self.keys.remove(&(at, key.into()))
        {
            self.bytes -= entry_bytes;
        }
        if let Some(at) = to
            && self.keys.insert((at, key.into()))
        {
            self.bytes += entry_bytes;
        }
    }

    /// Verifies the entries against all records.
    #[cfg(test)]
    pub(crate) fn check<'a>(&self, records: impl Iterator<Item = &'a KeyRecord>) {
        let expected: BTreeSet<(Wall, Box<[u8]>)> =
            records.filter_map(|record| Some((next_field_deadline(record)?, record.key().into()))).collect();
        assert_eq!(self.keys, expected);
        assert_eq!(self.bytes == 0, self.keys.is_empty());
    }
}
