//! Which hashes have fields that are due when: the earliest deadline of each hash that has any, in order.
//!
//! Other keys are not here and cost nothing. The entries follow the nodes exactly, so a hash that is gone leaves none behind.

use crate::Partition;
use crate::memory::allocation_bytes;
use crate::node::KeyRecord;
use std::collections::BTreeSet;
use stdx::Wall;
use stdx::limits::DATABASES;

/// Fields of one hash whose deadline has passed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DueFields {
    /// The database.
    pub db: u8,
    /// The key.
    pub key: Vec<u8>,
    /// Its hash, see [`Partition::hash`].
    pub hash: u64,
    /// The fields, the earliest first.
    pub fields: Vec<Vec<u8>>,
    /// Whether the hash has no others.
    pub is_all: bool,
}

/// What an entry takes in the tree besides its key: 24 bytes in nodes that are filled by two thirds or more.
const ENTRY_BYTES: usize = 36;

/// Keys of hashes by the earliest deadline of their fields.
#[derive(Debug, Default)]
pub(crate) struct FieldDeadlines {
    keys: BTreeSet<(Wall, Box<[u8]>)>,
    bytes: usize,
}

impl FieldDeadlines {
    /// A key whose earliest field was due at `from` has one that is due at `to` now.
    #[inline]
    pub(crate) fn change(&mut self, key: &[u8], from: Option<Wall>, to: Option<Wall>) {
        if from != to {
            self.move_key(key, from, to);
        }
    }

    /// Notes what a new node holds.
    #[inline]
    pub(crate) fn add_node(&mut self, node: &KeyRecord) {
        self.change(node.key(), None, node.next_field_deadline());
    }

    /// Forgets a node that is gone.
    #[inline]
    pub(crate) fn remove_node(&mut self, node: &KeyRecord) {
        self.change(node.key(), node.next_field_deadline(), None);
    }

    /// Keys with fields that are due, the earliest first.
    pub(crate) fn due(&self, now: Wall) -> impl Iterator<Item = &[u8]> {
        self.keys.iter().take_while(move |(at, _)| *at <= now).map(|(_, key)| &**key)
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

    /// What the entries must agree with, by asking all nodes.
    #[cfg(test)]
    pub(crate) fn check<'a>(&self, nodes: impl Iterator<Item = &'a KeyRecord>) {
        let expected: BTreeSet<(Wall, Box<[u8]>)> =
            nodes.filter_map(|node| Some((node.next_field_deadline()?, node.key().into()))).collect();
        assert_eq!(self.keys, expected);
        assert_eq!(self.bytes == 0, self.keys.is_empty());
    }
}

impl Partition {
    /// Fields of hashes whose deadline has passed, at most `budget`. They stay until the caller applies the effect that drops them.
    /// Costs what is due, not what is stored.
    pub fn expired_fields(&self, now: Wall, budget: usize) -> Vec<DueFields> {
        let mut found = Vec::new();
        let mut left = budget;
        for db in 0..DATABASES {
            let Some(database) = self.database(db) else { continue };
            for (key, hash, fields) in database.due_fields(now) {
                if left == 0 {
                    return found;
                }
                let due: Vec<Vec<u8>> = fields.due(now).take(left).map(<[u8]>::to_vec).collect();
                left -= due.len();
                let is_all = due.len() == fields.fields().len();
                found.push(DueFields { db, key: key.to_vec(), hash, fields: due, is_all });
            }
        }
        found
    }
}
