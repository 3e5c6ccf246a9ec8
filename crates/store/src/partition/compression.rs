//! What a node calls to compress the values of a partition. None of it changes the content.

#[cfg(all(test, not(miri)))]
mod tests;

use super::Partition;
use crate::access::seconds_of;
use crate::compression::{CompressedTotals, Compressor, Sample, StoreCompressor};
use crate::database::{Database, IsPinned, RECODE_COST, VISIT_COST};
use crate::key_record::KeyRecord;
use crate::locator::Locator;
use crate::table::POSITIONS;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::Wall;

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

impl Partition {
    /// Attaches the partition to its node's compressor, or detaches it. Compressed values stay readable.
    pub fn set_compressor(&mut self, compressor: Option<&Arc<Compressor>>) {
        if self.compressor.is_some() != compressor.is_some() {
            self.compressor = compressor.cloned();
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

    /// Takes the count of a database's writes while it was being compressed.
    pub fn take_write_count(&mut self, db: u8) -> u64 {
        self.databases
            .get_mut(db)
            .map_or(0, |it| it.writes.wrapping_sub(std::mem::replace(&mut it.writes_taken, it.writes)).into())
    }

    /// Frees the plain copies that reads of compressed hashes and documents have left.
    #[inline(always)]
    pub fn free_plain_copies(&mut self, db: u8) {
        if self.compressor.is_some()
            && let Some(database) = self.databases.get_mut(db)
        {
            database.free_lent();
        }
    }

    /// From position `from` on (at first 0), gives values the current dictionary of their family. If their store does
    /// not compress, it makes them plain.
    pub fn recompress(&mut self, db: u8, from: u64, budget: usize) -> Walked {
        let hash_seed = self.hash_seed;
        self.with_compressor(db, |database, store, is_pinned| {
            let is_on = store.is_on.load(Relaxed);
            let mut keys = Vec::new();
            let walked = walk(database, from, budget, |record| {
                let is_due =
                    if is_on { database.may_compress(record, store) } else { record.frame().is_some() };
                keys.extend((is_due && !is_pinned(record.key())).then(|| record.key().to_vec()));
                is_due
            });
            for key in keys {
                let at = stdx::hash::hash64(hash_seed, &key).into();
                if is_on {
                    database.compress(at, &key, store);
                } else {
                    database.decompress(at, &key);
                }
            }
            walked
        })
    }

    /// Decompresses values that have become hot, and compresses some that no longer are. Returns the cost.
    pub fn review_hot_values(&mut self, db: u8, now: Wall, budget: usize) -> usize {
        self.with_compressor(db, |database, store, is_pinned| {
            if store.is_on.load(Relaxed) {
                return database.review_hot(seconds_of(now), budget, store, is_pinned);
            }
            database.end_compression();
            0
        })
    }

    /// Copies values for the trainer, from position `from` on. Their order is that of a hash, and so random.
    pub fn sample_values(&mut self, db: u8, from: u64, budget: usize, samples: &mut Vec<Sample>) -> Walked {
        self.with_compressor(db, |database, store, _| {
            walk(database, from, budget, |record| {
                database.sample(record, store).map(|it| samples.push(it)).is_some()
            })
        })
    }

    #[inline]
    pub(super) fn compress_written(&mut self, db: u8, key: &[u8], at: Locator) {
        self.with_compressor(db, |database, store, is_pinned| {
            if database.tries_write() && store.is_on.load(Relaxed) {
                database.compress_written(at, key, store, is_pinned);
            }
        });
    }

    /// A plain copy without attributes, if this record of the database is compressed.
    #[inline]
    pub(super) fn plain_copy(&self, db: u8, record: &KeyRecord) -> Option<KeyRecord> {
        self.database(db)?.plain_copy(record)
    }

    /// A value that a backup is in the middle of is pinned: a rebuilt table may have other positions.
    #[inline]
    fn with_compressor<T: Default>(
        &mut self,
        db: u8,
        run: impl FnOnce(&mut Database, &Arc<StoreCompressor>, IsPinned<'_>) -> T,
    ) -> T {
        let (Some(compressor), Some(database)) = (&self.compressor, self.databases.get_mut(db)) else {
            return T::default();
        };
        run(database, compressor.of(db), &|key| self.checkpoints.iter().any(|it| it.is_within(db, key)))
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
