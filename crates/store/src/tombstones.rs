//! The prefixes that were deleted from one database, while keys from before may still be in its table.
//!
//! One cursor circles the table for all tombstones, and each lasts for one lap. A tombstone covers a key with
//! its prefix until the cursor passes that key, unless the key has been written since.

use crate::memory::allocation_bytes;
use crate::segment::{MARK_BITS, mark_of};
use crate::table::POSITIONS;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;
use stdx::hash::{hash64, mix64};

/// A tombstone's share of the tree and the queues, besides its prefix.
const TOMBSTONE_BYTES: usize = 176;
/// A written key's share of its tree.
const WRITTEN_BYTES: usize = 40;

#[derive(Clone, Copy, Debug)]
struct Tombstone {
    /// Orders it among the partition's invalidations and checkpoints.
    serial: u64,
    /// The cursor at the end of its lap.
    ends_at: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    hash_seed: u64,
    /// Positions swept so far, over all laps.
    cursor: u64,
    /// Oldest first for each prefix.
    by_prefix: BTreeMap<Arc<[u8]>, VecDeque<Tombstone>>,
    /// The prefixes of all of them, oldest first.
    queue: VecDeque<Arc<[u8]>>,
    /// Keys, by two secret hashes, that are newer than the tombstones up to a serial number.
    written: BTreeMap<(u64, u64), u64>,
    prefix_bytes: usize,
}

impl Tombstones {
    pub(crate) fn new(hash_seed: u64) -> Tombstones {
        Tombstones { hash_seed, ..Tombstones::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        let entries = self.len() * TOMBSTONE_BYTES + self.written.len() * WRITTEN_BYTES;
        allocation_bytes(size_of::<Tombstones>()) + entries + self.prefix_bytes
    }

    /// Where in the table the sweep goes on.
    pub(crate) fn position(&self) -> u64 {
        self.cursor % POSITIONS
    }

    pub(crate) fn push(&mut self, prefix: &[u8], serial: u64) {
        let (prefix, ends_at): (Arc<[u8]>, _) = (prefix.into(), self.cursor + POSITIONS);
        self.prefix_bytes += prefix.len();
        self.by_prefix.entry(Arc::clone(&prefix)).or_default().push_back(Tombstone { serial, ends_at });
        self.queue.push_back(prefix);
    }

    /// Undoes the last [`Tombstones::push`].
    pub(crate) fn pop(&mut self) {
        if let Some(prefix) = self.queue.pop_back() {
            self.forget(&prefix, VecDeque::pop_back);
        }
    }

    /// Whether a tombstone with a serial number up to `as_of` covers this key.
    pub(crate) fn cover(&self, key: &[u8], as_of: u64) -> bool {
        let Some(newest) = self.newest(key, as_of) else { return false };
        let id = self.id_of(key);
        let ahead = mark_of(id.0).wrapping_sub(self.cursor as u32);
        self.cursor + u64::from(ahead) < newest.ends_at
            && self.written.get(&id).is_none_or(|written| *written < newest.serial)
    }

    /// Sets the serial number up to which tombstones spare this key; returns the former one.
    pub(crate) fn set_written(&mut self, key: &[u8], serial: Option<u64>) -> Option<u64> {
        match serial {
            Some(serial) => self.written.insert(self.id_of(key), serial),
            None => self.written.remove(&self.id_of(key)),
        }
    }

    /// The sweep has dealt with every key from its position up to `next`.
    pub(crate) fn advance(&mut self, next: u64) {
        let start = (self.position() << MARK_BITS, 0);
        while let Some((&id, _)) = self.written.range(start..).next()
            && u64::from(mark_of(id.0)) < next
        {
            self.written.remove(&id);
        }
        self.cursor += next - self.position();
        while let Some(prefix) = self.queue.pop_front_if(|it| self.by_prefix[it][0].ends_at <= self.cursor) {
            self.forget(&prefix, VecDeque::pop_front);
        }
    }

    /// The newest tombstone on a prefix of `key`. Each step finds the greatest prefix up to what is left of
    /// the key, and cuts that to what both have in common; so unrelated tombstones cost one descent.
    fn newest(&self, key: &[u8], as_of: u64) -> Option<Tombstone> {
        let mut end = Bound::Included(key);
        let mut newest = None;
        while let Some((prefix, all)) = self.by_prefix.range::<[u8], _>((Bound::Unbounded, end)).next_back() {
            let common = prefix.iter().zip(key).take_while(|(a, b)| a == b).count();
            end = if common == prefix.len() {
                let own = all.range(..all.partition_point(|it| it.serial <= as_of)).next_back().copied();
                newest = own.into_iter().chain(newest).max_by_key(|it| it.serial);
                Bound::Excluded(&key[..common])
            } else {
                Bound::Included(&key[..common])
            };
        }
        newest
    }

    fn forget(&mut self, prefix: &[u8], take: fn(&mut VecDeque<Tombstone>) -> Option<Tombstone>) {
        let all = self.by_prefix.get_mut(prefix).expect("every queued prefix has a tombstone");
        take(all);
        if all.is_empty() {
            self.by_prefix.remove(prefix);
        }
        self.prefix_bytes -= prefix.len();
    }

    fn id_of(&self, key: &[u8]) -> (u64, u64) {
        (hash64(self.hash_seed, key), hash64(mix64(self.hash_seed), key))
    }
}
