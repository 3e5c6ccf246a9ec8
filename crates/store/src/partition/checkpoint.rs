//! Checkpoints: a partition's content as of one moment, read piece by piece while it keeps changing.
//!
//! A cursor walks the keys in order of their places. The first change of a key ahead of it encodes the old
//! value (copy-on-write) and marks the key, so that the cursor skips it. Every key is therefore encoded
//! exactly once. A `snapshot` needs no old values, but is as of its end, which differs between partitions.

#[cfg(test)]
mod tests;

use super::hash_range::{place, place_of};
use crate::expiry::is_expired;
use crate::key_record::KeyRecord;
use crate::table::POSITIONS;
use crate::{EntryRef, Locator, PLACE_END, Partition};
use effect::Attributes;
use std::collections::{BTreeMap, BTreeSet};
use stdx::hash::hash64;
use stdx::{DatabaseSet, Wall};

/// Largest database whose unread keys are encoded when it is flushed; a larger one breaks the checkpoint.
const FLUSHED_BYTES_MAX: usize = 128 * 1024;
/// Most home slots that one read visits, in case their keys are expired or marked.
const HOMES_MAX: usize = 16 * 1024;
/// Memory of one mark, with its share of the tree.
const MARK_BYTES: usize = 26;

/// Appends about `bytes_max` bytes of a key, from a position in its value (at first 0), and returns the next
/// position if there is more: `(key, entry, position, bytes_max, out)`.
type EncodeKey = fn(&[u8], EntryRef<'_>, u64, usize, &mut Vec<u8>) -> Option<u64>;

/// The format in which a checkpoint is read.
#[derive(Clone, Copy, Debug)]
pub struct Encoding {
    /// Appends what precedes keys of this database.
    pub database: fn(u8, &mut Vec<u8>),
    /// Appends what precedes a key that has attributes.
    pub attributes: fn(&[u8], Attributes<'_>, &mut Vec<u8>),
    /// Appends a key, or a part of a large one.
    pub key: EncodeKey,
}

/// Where a read of a checkpoint has stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reached {
    /// Within a value: the next read continues it, and nothing else may come between the two.
    WithinValue,
    /// Between two keys.
    NextKey,
    /// All keys were read, and the checkpoint is gone.
    End,
}

/// A key's place and a second, secret hash: 96 bits.
type Mark = (u64, u64);

#[derive(Debug)]
pub(crate) struct Checkpoint {
    id: u128,
    encoding: Encoding,
    at: Wall,
    /// Invalidations with greater serial numbers came later.
    serial: u64,
    /// Keys before this place are encoded.
    cursor: u64,
    /// Keys from the cursor on that are encoded already, or did not exist.
    marks: BTreeSet<Mark>,
    /// Databases that were flushed.
    flushed: DatabaseSet,
    /// Old values that were not read yet, by database.
    copies: BTreeMap<u8, Vec<u8>>,
    largest_copy_bytes: usize,
    /// The database and key whose value is partly read, and the position in it.
    partial: Option<(u8, Vec<u8>, u64)>,
    /// The rest of that value, if it has changed since.
    rest: Vec<u8>,
}

impl Partition {
    /// Begins a checkpoint of the keys that have not expired `at`. No undo log may hold changes.
    pub fn begin_checkpoint(&mut self, id: u128, encoding: Encoding, at: Wall) {
        let checkpoint = Checkpoint {
            id,
            encoding,
            at,
            serial: self.serial(),
            cursor: 0,
            marks: BTreeSet::new(),
            flushed: DatabaseSet::default(),
            copies: BTreeMap::new(),
            largest_copy_bytes: 0,
            partial: None,
            rest: Vec::new(),
        };
        self.with_checkpoints(|_, all| all.push(checkpoint));
    }

    /// Abandons a checkpoint.
    pub fn end_checkpoint(&mut self, id: u128) {
        self.with_checkpoints(|_, all| all.retain(|checkpoint| checkpoint.id != id));
    }

    /// Appends about `bytes_max` further bytes. `None` if the checkpoint is unknown, or a flush broke it.
    pub fn read_checkpoint(&mut self, id: u128, bytes_max: usize, out: &mut Vec<u8>) -> Option<Reached> {
        let reached =
            self.with_checkpoint(id, |partition, checkpoint| checkpoint.read(partition, bytes_max, out))?;
        if reached == Reached::End {
            self.end_checkpoint(id);
        }
        Some(reached)
    }

    /// Appends the old values that changes have left, which frees them. `None` as for a read.
    pub fn take_checkpoint_copies(&mut self, id: u128, out: &mut Vec<u8>) -> Option<()> {
        self.with_checkpoint(id, |_, checkpoint| checkpoint.take_copies(out))
    }

    /// The memory that a checkpoint holds, and how much of that is its largest value.
    pub fn checkpoint_bytes(&mut self, id: u128) -> Option<(usize, usize)> {
        self.with_checkpoint(id, |_, Checkpoint { marks, copies, rest, largest_copy_bytes, .. }| {
            let bytes = marks.len() * MARK_BYTES + copies.values().map(Vec::len).sum::<usize>() + rest.len();
            (bytes, rest.len().max(*largest_copy_bytes))
        })
    }

    /// Call before a key changes.
    #[inline]
    pub(super) fn copy_on_write(&mut self, db: u8, key: &[u8], at: Locator) {
        if self.has_checkpoints() {
            self.with_checkpoints(|partition, all| {
                all.iter_mut().for_each(|it| it.copy(partition, db, key, at));
            });
        }
    }

    /// Call before a database is emptied.
    pub(super) fn copy_on_flush(&mut self, db: u8) {
        self.with_checkpoints(|partition, all| all.retain_mut(|it| it.copy_database(partition, db)));
    }

    fn with_checkpoint<T>(
        &mut self,
        id: u128,
        run: impl FnOnce(&Partition, &mut Checkpoint) -> T,
    ) -> Option<T> {
        self.with_checkpoints(|partition, all| Some(run(partition, all.iter_mut().find(|it| it.id == id)?)))
    }

    fn checkpoint_mark(&self, db: u8, key: &[u8]) -> Mark {
        (place_of(db, self.hash(key)), hash64(self.order(), key))
    }

    pub(super) fn record(&self, db: u8, key: &[u8]) -> Option<&KeyRecord> {
        self.database(db)?.table().find(self.hash(key).into(), key)
    }
}

impl Checkpoint {
    fn read(&mut self, partition: &Partition, bytes_max: usize, out: &mut Vec<u8>) -> Reached {
        let end = out.len() + bytes_max;
        out.extend_from_slice(&std::mem::take(&mut self.rest));
        if self.partial.is_some() {
            // Stop at its end, so that the reader can take old values between two large ones.
            self.continue_value(partition, bytes_max, out);
            return self.reached();
        }
        let mut selected = None;
        for _ in 0..HOMES_MAX {
            if self.partial.is_some() || out.len() >= end {
                break;
            }
            let Some((db, records, next)) = partition.home_between(self.cursor, PLACE_END) else {
                self.take_copies(out);
                return Reached::End;
            };
            if self.is_flushed(db) {
                self.cursor = place(db, POSITIONS);
                continue;
            }
            let mut visited = 0;
            for record in records {
                visited += 1;
                if !self.marks.is_empty() && self.marks.contains(&partition.checkpoint_mark(db, record.key()))
                {
                    continue;
                }
                if selected.replace(db) != Some(db) {
                    (self.encoding.database)(db, out);
                }
                if let Some(position) = self.encode(partition, db, record, 0, bytes_max, out) {
                    self.partial = Some((db, record.key().to_vec(), position));
                    break;
                }
            }
            if self.partial.is_none() {
                self.cursor = next;
            } else if let Some((_, records, _)) = partition.home_between(self.cursor, PLACE_END) {
                // The cursor stays before this home slot, whose first keys must not come again.
                self.marks
                    .extend(records.take(visited).map(|record| partition.checkpoint_mark(db, record.key())));
            }
        }
        self.marks = self.marks.split_off(&(self.cursor, 0));
        self.reached()
    }

    fn reached(&self) -> Reached {
        if self.partial.is_some() { Reached::WithinValue } else { Reached::NextKey }
    }

    fn continue_value(&mut self, partition: &Partition, bytes_max: usize, out: &mut Vec<u8>) {
        let Some((db, key, position)) = self.partial.take() else { return };
        let record = partition.record(db, &key).expect("a change would have encoded the rest");
        self.partial =
            self.encode(partition, db, record, position, bytes_max, out).map(|position| (db, key, position));
    }

    fn encode(
        &self,
        partition: &Partition,
        db: u8,
        record: &KeyRecord,
        position: u64,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> Option<u64> {
        let database = partition.database(db)?;
        if is_expired(record.expire_at(), self.at) || database.invalidation_of(record, self.serial).is_some()
        {
            return None;
        }
        if position == 0
            && let Some(attributes) = database.stored_attributes(record)
            && attributes.borrowed().are_given()
        {
            (self.encoding.attributes)(record.key(), attributes.borrowed(), out);
        }
        EntryRef::new(database, record, self.at)
            .read_once(|entry| (self.encoding.key)(record.key(), entry, position, bytes_max, out))
    }

    fn copy(&mut self, partition: &Partition, db: u8, key: &[u8], at: Locator) {
        if place_of(db, at.hash()) < self.cursor || self.is_flushed(db) {
            return;
        }
        if self.is_within(db, key) {
            let mut rest = Vec::new();
            self.continue_value(partition, usize::MAX, &mut rest);
            self.rest = rest;
        } else if self.marks.insert(partition.checkpoint_mark(db, key))
            && let Some(record) = partition.record(db, key)
        {
            let mut copies = self.copies.remove(&db).unwrap_or_default();
            let before = copies.len();
            self.encode(partition, db, record, 0, usize::MAX, &mut copies);
            self.largest_copy_bytes = self.largest_copy_bytes.max(copies.len() - before);
            self.copies.insert(db, copies);
        }
    }

    /// False if that would take too long.
    fn copy_database(&mut self, partition: &Partition, db: u8) -> bool {
        let is_unread = self.cursor < place(db, POSITIONS) && !self.is_flushed(db);
        if let Some(database) = partition.database(db).filter(|_| is_unread) {
            if database.bytes() + database.compressed_totals().saved_bytes() as usize > FLUSHED_BYTES_MAX {
                return false;
            }
            for key in database.table().iter().map(KeyRecord::key) {
                self.copy(partition, db, key, partition.hash(key).into());
            }
        }
        self.flushed.insert(db);
        true
    }

    /// Whether it has read only a part of this key.
    pub(super) fn is_within(&self, db: u8, key: &[u8]) -> bool {
        self.partial.as_ref().is_some_and(|partial| partial.0 == db && partial.1 == key)
    }

    fn is_flushed(&self, db: u8) -> bool {
        self.flushed.contains(db)
    }

    fn take_copies(&mut self, out: &mut Vec<u8>) {
        for (db, copies) in
            std::mem::take(&mut self.copies).into_iter().filter(|(_, copies)| !copies.is_empty())
        {
            (self.encoding.database)(db, out);
            out.extend_from_slice(&copies);
        }
        self.largest_copy_bytes = 0;
    }
}
