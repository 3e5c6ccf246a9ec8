//! What a node calls to compress the values of a partition. None of it changes the content.

#[cfg(all(test, not(miri)))]
mod tests;

use super::Partition;
use crate::access::seconds_of;
use crate::compression::frame::{Frame, Plain};
use crate::compression::{
    Codec, CompressedTotals, Compressor, Families, LONG_BYTES, Reuse, Sample, ValueId, Writes,
};
use crate::database::{Database, RECODE_COST, Recoder, VISIT_COST, Written};
use crate::key_record::KeyRecord;
use crate::locator::Locator;
use crate::plain_record::flatten;
use crate::table::POSITIONS;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use stdx::hash::hash64;
use stdx::{PartitionId, Wall};

/// A partition's connection to the compressor of its node.
#[derive(Debug)]
pub(super) struct Attachment {
    compressor: Arc<Compressor>,
    partition: PartitionId,
    /// The families of the database that it has compressed for last, so that a write takes no lock.
    families: Option<(u8, Arc<Families>)>,
    swap_count: u64,
}

/// How far a walk over a database has come.
#[derive(Clone, Copy, Debug, Default)]
pub struct Walked {
    /// Where to go on, if anywhere.
    pub next: Option<u64>,
    /// The keys that it has looked at.
    pub keys: u64,
    /// Its work, as the bytes that can be compressed in that time.
    pub cost: usize,
}

/// Which plain values a walk takes for cold: the longer idle half of those that it has seen last.
#[derive(Debug, Default)]
pub struct Coldness {
    idle_seconds: VecDeque<u32>,
    /// It takes all.
    pub is_indifferent: bool,
}

impl Coldness {
    const REMEMBERED: usize = 128;

    /// From how many seconds without a use on a value is cold. At first none is.
    pub fn idle_seconds_min(&self) -> u32 {
        let mut seen: Vec<u32> = self.idle_seconds.iter().copied().collect();
        match seen.len() {
            _ if self.is_indifferent => 0,
            0 => u32::MAX,
            len => *seen.select_nth_unstable(len / 2).1,
        }
    }

    fn note(&mut self, idle_seconds: u32) {
        if self.idle_seconds.len() == Coldness::REMEMBERED {
            self.idle_seconds.pop_front();
        }
        self.idle_seconds.push_back(idle_seconds);
    }
}

/// The copy of a long string, to be compressed while its partition is not locked.
pub struct LongValue {
    id: ValueId,
    plain: Plain<'static>,
    codec: Codec,
    stored: Option<Vec<u8>>,
}

impl LongValue {
    /// It takes up to some milliseconds.
    pub fn compress(&mut self) {
        self.stored =
            Some(self.plain.compressed(self.codec, None)).filter(|it| self.plain.is_worth(it.len()));
    }
}

impl Partition {
    /// Attaches the partition with this id to its node's compressor, or detaches it. Compressed values stay readable.
    pub fn set_compressor(&mut self, compressor: Option<&Arc<Compressor>>, partition: PartitionId) {
        if self.compression.is_some() != compressor.is_some() {
            self.compression = compressor.cloned().map(|compressor| {
                let swap_count = compressor.swap_count();
                Box::new(Attachment { compressor, partition, families: None, swap_count })
            });
            for db in self.used_databases() {
                self.databases.get_mut(db).into_iter().for_each(Database::end_compression);
            }
            self.refresh_write_path();
        }
    }

    /// The compressed values of a database.
    pub fn compressed_totals(&self, db: u8) -> CompressedTotals {
        self.database(db).map(Database::compressed_totals).unwrap_or_default()
    }

    /// Takes the count of a database's writes under a compressor, and frees what that no longer needs.
    pub fn tidy_compression(&mut self, db: u8) -> u64 {
        let Some(database) = self.databases.get_mut(db) else { return 0 };
        if let Some(attachment) = &mut self.compression {
            let store = attachment.compressor.of(db);
            attachment.families.take_if(|(of, families)| *of == db && !store.is_current(families));
            if store.is_on() {
                database.tidy_compression();
            } else {
                database.end_compression();
            }
        }
        std::mem::take(&mut database.writes).into()
    }

    /// Frees the plain copies that reads of hashes and documents have left, `but` for that of a key about to be read.
    #[inline(always)]
    pub fn free_plain_copies(&mut self, db: u8, but: Option<&[u8]>) {
        if self.compression.is_some()
            && let Some(database) = self.databases.get_mut(db)
        {
            database.free_lent(but);
        }
    }

    /// From position `from` on (at first 0), compresses the plain values that are cold.
    pub fn compress_cold(
        &mut self,
        db: u8,
        from: u64,
        budget: usize,
        coldness: &mut Coldness,
        now: Wall,
    ) -> Walked {
        let (hash_seed, idle_min) = (self.hash_seed, coldness.idle_seconds_min());
        self.with_recoder(db, |database, recoder| {
            let mut cold = Vec::new();
            let walked = walk(database, from, budget, |record| {
                let hash = recoder.form_of(record).map(|_| hash64(hash_seed, record.key()));
                let Some(hash) = hash.filter(|hash| !database.is_hot(*hash)) else { return false };
                let idle = record.access().idle_seconds(seconds_of(now));
                coldness.note(idle);
                cold.extend((idle >= idle_min).then_some(hash));
                idle >= idle_min
            });
            cold.into_iter().for_each(|hash| _ = database.cool(hash, recoder));
            walked
        })
    }

    /// Likewise gives compressed values the current dictionary of their family. If their store does not compress, it
    /// makes them plain.
    pub fn update_compressed(&mut self, db: u8, from: u64, budget: usize) -> Walked {
        let hash_seed = self.hash_seed;
        self.with_recoder(db, |database, recoder| {
            let is_on = recoder.store.is_on();
            let mut keys = Vec::new();
            let walked = walk(database, from, budget, |record| {
                let is_due = record.frame().is_some_and(|frame| !is_on || frame.plain_bytes() <= LONG_BYTES);
                keys.extend((is_due && !(recoder.is_pinned)(record.key())).then(|| record.key().to_vec()));
                is_due
            });
            for key in keys {
                let at = hash64(hash_seed, &key).into();
                if is_on {
                    database.update(at, &key, recoder);
                } else {
                    database.decompress(at, &key);
                }
            }
            walked
        })
    }

    /// Decompresses a value that readers have found hot, unless the cold values have yet to make room for it.
    pub fn make_plain(&mut self, id: ValueId, reuse: Reuse) {
        if !self.room.as_ref().is_some_and(|room| room.is_exceeded()) {
            self.with_recoder(id.db, |database, recoder| database.make_plain(id.hash, reuse, recoder));
        }
    }

    /// Compresses some values that are no longer hot. Returns the cost.
    pub fn review_hot_values(&mut self, db: u8, now: Wall, budget: usize) -> usize {
        self.with_recoder(db, |database, recoder| database.review_hot(seconds_of(now), budget, recoder))
    }

    /// Copies a long value that waits for compression, if it is still there and cold.
    pub fn copy_long(&mut self, id: ValueId) -> Option<LongValue> {
        self.with_recoder(id.db, |database, recoder| {
            let record = database.find_cold(id.hash, recoder).filter(|_| recoder.store.is_on())?;
            let plain = flatten(record, recoder.form_of(record)?).into_owned();
            Some(LongValue { id, plain, codec: recoder.store.codec(), stored: None })
        })
    }

    /// Stores it compressed, unless it has changed meanwhile.
    pub fn replace_long(&mut self, value: &LongValue) {
        let LongValue { id, plain, stored, .. } = value;
        self.with_recoder(id.db, |database, recoder| {
            let is_same = |it: &&KeyRecord| {
                plain.form.is_string()
                    && recoder.form_of(it) == Some(plain.form)
                    && it.stored() == &*plain.bytes
            };
            if let Some(record) = database.find_cold(id.hash, recoder).filter(is_same) {
                let new = stored.as_ref().map(|stored| (record.with_frame(Frame(stored)), None));
                database.take_compressed(id.hash.into(), new, recoder);
            }
        });
    }

    /// Copies values for the trainer, from position `from` on. Their order is that of a hash, and so random.
    pub fn sample_values(&mut self, db: u8, from: u64, budget: usize, samples: &mut Vec<Sample>) -> Walked {
        self.with_recoder(db, |database, recoder| {
            walk(database, from, budget, |record| {
                database.sample(record, recoder).map(|it| samples.push(it)).is_some()
            })
        })
    }

    #[inline]
    pub(super) fn place_written(&mut self, db: u8, key: &[u8], at: Locator, is_part: bool) {
        let (Some(attachment), Some(database)) = (&self.compression, self.databases.get_mut(db)) else {
            return;
        };
        let store = attachment.compressor.of(db);
        store.pending.note_use();
        database.writes = database.writes.saturating_add(1);
        // MOVE and the like are not refused when the node is full, and must not take it ever further above its limit.
        let is_urgent =
            self.room.as_ref().is_some_and(|room| room.is_exceeded() && (store.is_on() || !room.evicts()));
        if (is_urgent || matches!(store.writes(), Writes::Queued | Writes::Compressed))
            && database.tries_write()
        {
            let written = Written { key, at, is_part, is_urgent };
            self.with_recoder(db, |database, recoder| database.place_written(written, recoder));
        }
    }

    /// After two databases have exchanged their numbers.
    pub(super) fn swap_compressed(&mut self, db: u8, other: u8) {
        if let Some(attachment) = &mut self.compression {
            attachment.swap_count += 1;
            attachment.compressor.follow_swap(attachment.swap_count, db, other);
        }
        [db, other].into_iter().for_each(|db| self.with_recoder(db, Database::change_store));
    }

    /// Dictionaries hold pieces of values, so they go with a flush.
    pub(super) fn drop_dictionaries(&mut self, db: u8) {
        if let Some(attachment) = &mut self.compression {
            attachment.families = None;
            attachment.compressor.of(db).drop_dictionaries();
        }
    }

    /// A plain copy without attributes, if this record of the database is compressed.
    #[inline]
    pub(super) fn plain_copy(&self, db: u8, record: &KeyRecord) -> Option<KeyRecord> {
        self.database(db)?.plain_copy(record)
    }

    /// A value that a backup is in the middle of is pinned: a rebuilt table may have other positions.
    #[inline]
    fn with_recoder<T: Default>(&mut self, db: u8, run: impl FnOnce(&mut Database, &Recoder<'_>) -> T) -> T {
        let (Some(attachment), Some(database)) =
            (self.compression.as_deref_mut(), self.databases.get_mut(db))
        else {
            return T::default();
        };
        let store = attachment.compressor.of(db);
        attachment.families.take_if(|(of, families)| *of != db || !store.is_current(families));
        let (_, families) = attachment.families.get_or_insert_with(|| (db, store.families()));
        let is_pinned = &|key: &[u8]| self.checkpoints.iter().any(|it| it.is_within(db, key));
        run(database, &Recoder { store, families, partition: attachment.partition, is_pinned })
    }
}

/// `visit` says whether it has work with a record.
fn walk(database: &Database, from: u64, budget: usize, mut visit: impl FnMut(&KeyRecord) -> bool) -> Walked {
    let (mut keys, mut cost) = (0, 0);
    let next = database.table().walk(from..POSITIONS, |record| {
        keys += 1;
        cost += if visit(record) { RECODE_COST + record.logical_bytes() } else { VISIT_COST };
        if cost < budget { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    Walked { next: (next < POSITIONS).then_some(next), keys, cost }
}
