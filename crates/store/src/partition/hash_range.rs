//! Hash ranges of a partition: comparing two replicas range by range, and replacing the ranges that differ.
//!
//! A *place* is a point in snapshot order: the database in the upper bits, the position (the mark of a key's
//! hash) in the lower 32; 0 is the start. Replicas with the same hash seed have every key at the same place,
//! whatever their table layouts, so a range between two places covers the same keys in all of them. Comparing
//! its digests shows whether they agree without sending any key.
//!
//! No state is kept for this: a digest is computed by walking the range, and writes do no extra work.

use super::snapshot::entry_digest;
use crate::Partition;
use crate::database::Database;
use crate::key_record::KeyRecord;
use crate::segment::{MARK_BITS, mark_of};
use crate::table::POSITIONS;
use effect::{Cause, Effect, RecordBuilder};
use stdx::Wall;
use stdx::hash::mix64;

/// The place after all keys.
pub const PLACE_END: u64 = u64::MAX;

/// A summary of the keys between two places.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HashRange {
    /// Where it ends: the first place that is not in it.
    pub to: u64,
    /// The sums of two digests of each key with its value, its kind and its expiry time.
    pub digest: [u64; 2],
    /// Keys.
    pub keys: usize,
    /// Bytes of these keys and their values.
    pub bytes: usize,
    /// Whether a value is so large that its digest covers only its presence.
    pub has_large: bool,
}

/// A larger value is sent again rather than compared: reading all of it would block other clients.
const COMPARED_BYTES_MAX: usize = 1024 * 1024;

impl Partition {
    /// A number that two partitions share only if keys have the same places in both. Never 0.
    pub fn order(&self) -> u64 {
        mix64(self.hash_seed() ^ POSITIONS) | 1
    }

    /// Summarizes the keys from place `from` up to `to`, expired ones included. Stops early at `keys_max`
    /// keys or `bytes_max` bytes, but covers at least one home slot, which usually has one key.
    ///
    /// Digests of two partitions are comparable if they have the same [`Partition::order`] and `salt`. The
    /// order is secret, so a client cannot choose keys or values whose digests collide.
    pub fn hash_range(&self, from: u64, to: u64, keys_max: usize, bytes_max: usize, salt: u64) -> HashRange {
        let first = mix64(self.hash_seed() ^ mix64(salt));
        let seeds = [first, mix64(first)];
        let mut hash_range = HashRange { to: from, digest: [0; 2], keys: 0, bytes: 0, has_large: false };
        while let Some((db, records, next)) = self.home_between(hash_range.to, to) {
            for record in records {
                if record.logical_bytes() > COMPARED_BYTES_MAX {
                    let digest = mix64(self.hash(record.key()));
                    hash_range.digest = hash_range.digest.map(|sum| sum.wrapping_add(digest));
                    (hash_range.keys, hash_range.bytes) =
                        (hash_range.keys + 1, hash_range.bytes + record.key().len());
                    hash_range.has_large = true;
                    continue;
                }
                self.with_effects(db, record, &mut |effect| {
                    for (sum, seed) in hash_range.digest.iter_mut().zip(seeds) {
                        *sum = sum.wrapping_add(entry_digest(seed, &effect));
                    }
                    hash_range.bytes += content_bytes(&effect);
                });
                hash_range.keys += 1;
            }
            hash_range.to = next;
            if hash_range.keys >= keys_max || hash_range.bytes >= bytes_max {
                return hash_range;
            }
        }
        HashRange { to, ..hash_range }
    }

    /// Pushes exactly what is from place `from` up to `to`, expired keys included, as effects.
    pub fn snapshot_range(&self, from: u64, to: u64, out: &mut RecordBuilder) {
        let mut at = from;
        while let Some((db, records, next)) = self.home_between(at, to) {
            records.for_each(|record| self.with_effects(db, record, &mut |effect| out.push(&effect)));
            at = next;
        }
    }

    /// Removes every key from place `from` up to `to`. Takes time in proportion to their number.
    pub fn clear_range(&mut self, from: u64, to: u64, now: Wall) {
        let mut keys: Vec<(u8, Vec<u8>)> = Vec::new();
        let mut at = from;
        while let Some((db, records, next)) = self.home_between(at, to) {
            keys.extend(records.map(|record| (db, record.key().to_vec())));
            at = next;
        }
        for (db, key) in &keys {
            let hash = self.hash(key);
            self.apply(&Effect::Remove { db: *db, key, cause: Cause::Deleted }, hash, now);
        }
    }

    /// The keys of the first home slot at or after place `at`, limited to `at..to`, with their database and
    /// the next place; `None` if there is no home slot before `to`.
    pub(crate) fn home_between(
        &self,
        at: u64,
        to: u64,
    ) -> Option<(u8, impl Iterator<Item = &KeyRecord>, u64)> {
        let (db, database, at) = self.database_from(at).filter(|(_, _, at)| *at < to)?;
        let (records, next) = database.table().home_at(at % POSITIONS);
        let next = place(db, next).min(to);
        // A home may begin before `at`, and end behind `to`: tables of other sizes have other homes.
        let within = move |record: &&KeyRecord| (at..to).contains(&place_of(db, self.hash(record.key())));
        Some((db, records.filter(within), next))
    }

    /// The first existing database at or after place `at`, with `at` or that database's first place.
    pub(crate) fn database_from(&self, at: u64) -> Option<(u8, &Database, u64)> {
        let first = u8::try_from(at >> MARK_BITS).ok()?;
        let from = |db| Some((db, self.database(db)?, at.max(place(db, 0))));
        from(first).or_else(|| self.used_databases().filter(|db| *db > first).find_map(from))
    }
}

/// The place of a key with this hash.
pub(crate) fn place_of(db: u8, hash: u64) -> u64 {
    place(db, u64::from(mark_of(hash)))
}

pub(crate) fn place(db: u8, position: u64) -> u64 {
    (u64::from(db) << MARK_BITS) + position
}

fn content_bytes(effect: &Effect<'_>) -> usize {
    match *effect {
        Effect::SetString { key, value, .. } => key.len() + value.len(),
        Effect::SetFilter { key, filter, .. } => key.len() + filter.len(),
        Effect::SetCollection { key, elements, .. } => key.len() + elements.content_bytes(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bloom::BloomConfig;
    use std::collections::BTreeMap;
    use stdx::Random;

    const NOW: Wall = Wall(1_000);

    fn apply(partition: &mut Partition, effect: &Effect<'_>) {
        let hash = effect.key().map_or(0, |key| partition.hash(key));
        assert!(partition.apply(effect, hash, NOW));
    }

    fn set(partition: &mut Partition, db: u8, key: &str, value: &str, expire_at: Option<Wall>) {
        let (key, value) = (key.as_bytes(), value.as_bytes());
        apply(partition, &Effect::SetString { db, key, value, expire_at });
    }

    fn filled(keys: u32) -> Partition {
        let mut partition = Partition::new(5);
        for number in 0..keys {
            set(&mut partition, (number % 3) as u8 * 7, &format!("key:{number}"), "value", None);
        }
        partition
    }

    fn whole(partition: &Partition) -> HashRange {
        partition.hash_range(0, PLACE_END, usize::MAX, usize::MAX, 1)
    }

    #[test]
    fn stretches_cut_anywhere_add_up_to_the_whole() {
        let mut random = Random::seeded(3);
        let partition = filled(if cfg!(miri) { 60 } else { 3_000 });
        let all = whole(&partition);
        for _ in 0..if cfg!(miri) { 2 } else { 20 } {
            // Range ends that are not aligned with home slots, like those of another table.
            let mut at = 0;
            let (mut digest, mut keys, mut bytes) = ([0u64; 2], 0, 0);
            while at < PLACE_END {
                let to = if random.chance(0.01) { PLACE_END } else { at + 1 + random.below(POSITIONS / 8) };
                let keys_max = 1 + random.below(40) as usize;
                let bytes_max = 1 + random.below(2_000) as usize;
                let hash_range = partition.hash_range(at, to, keys_max, bytes_max, 1);
                assert!(hash_range.to > at && hash_range.to <= to);
                digest = [0, 1].map(|sum: usize| digest[sum].wrapping_add(hash_range.digest[sum]));
                (keys, bytes) = (keys + hash_range.keys, bytes + hash_range.bytes);
                at = hash_range.to;
            }
            assert_eq!((digest, keys, bytes), (all.digest, all.keys, all.bytes));
        }
    }

    #[test]
    fn everything_an_effect_says_is_in_the_digest() {
        let base = filled(10);
        let filter = |capacity| BloomConfig::new(capacity, 0.1, 2).expect("in range").header();
        let mut seen =
            vec![whole(&base).digest, base.hash_range(0, PLACE_END, usize::MAX, usize::MAX, 2).digest];
        let mut check = |change: &dyn Fn(&mut Partition)| {
            let mut partition = filled(10);
            change(&mut partition);
            let digest = whole(&partition).digest;
            assert!(!seen.contains(&digest));
            seen.push(digest);
        };
        check(&|partition| set(partition, 0, "key:0", "other", None));
        check(&|partition| set(partition, 0, "key:0", "value", Some(Wall(9))));
        check(&|partition| set(partition, 0, "key:0", "value", Some(Wall(10))));
        check(&|partition| set(partition, 0, "new", "value", None));
        check(&|partition| set(partition, 1, "new", "value", None));
        check(&|partition| {
            apply(partition, &Effect::Remove { db: 0, key: b"key:0", cause: Cause::Deleted });
        });
        for capacity in [100, 200] {
            check(&|partition| {
                let header = filter(capacity);
                apply(partition, &Effect::CreateFilter { db: 0, key: b"f", header: &header });
            });
        }
        check(&|partition| {
            apply(partition, &Effect::CreateFilter { db: 0, key: b"f", header: &filter(100) });
            let hashes = [7u64.to_le_bytes()];
            let hashes = effect::Hashes::new(&hashes);
            apply(partition, &Effect::AddToFilter { db: 0, key: b"f", revision: 0, hashes });
        });
        check(&|partition| {
            // The bytes of the filter, as a string.
            let mut other = Partition::new(5);
            apply(&mut other, &Effect::CreateFilter { db: 0, key: b"f", header: &filter(100) });
            other.for_each(&mut |effect| {
                if let Effect::SetFilter { filter, .. } = effect {
                    let value = filter;
                    apply(partition, &Effect::SetString { db: 0, key: b"f", value, expire_at: None });
                }
            });
        });
    }

    /// Two random partitions: the ranges of one find every difference, and replacing them makes both equal.
    #[test]
    fn replacing_the_stretches_that_differ_makes_partitions_equal() {
        let (rounds, keys): (u64, u64) = if cfg!(miri) { (1, 40) } else { (60, 800) };
        for seed in 0..rounds {
            let mut random = Random::seeded(seed);
            let (mut one, mut other) = (Partition::new(5), Partition::new(5));
            let mut model: BTreeMap<(u8, String), String> = BTreeMap::new();
            let share = [0.0, 0.02, 0.5, 1.0][random.below(4) as usize];
            // Tables of very different sizes, and now and then an empty one.
            let count = [0, keys / 20, keys][random.below(3) as usize];
            for number in 0..count {
                let (db, key) = (random.below(16) as u8, format!("key:{number}"));
                set(&mut one, db, &key, "value", None);
                model.insert((db, key.clone()), "value".to_owned());
                match random.below(3) {
                    _ if !random.chance(share) => set(&mut other, db, &key, "value", None),
                    0 => set(&mut other, db, &key, "value", Some(Wall(random.below(9)))),
                    1 => set(&mut other, db, &key, "stale", None),
                    _ => {}
                }
            }
            for number in 0..(keys as f64 * share) as u64 {
                set(&mut other, random.below(16) as u8, &format!("gone:{number}"), "value", None);
            }
            let mut at = 0;
            let mut replaced = 0;
            while at < PLACE_END {
                let hash_range = one.hash_range(at, PLACE_END, 5, usize::MAX, seed);
                let here = other.hash_range(at, hash_range.to, usize::MAX, usize::MAX, seed);
                assert_eq!(here.to, hash_range.to);
                if here.digest != hash_range.digest {
                    other.clear_range(at, hash_range.to, NOW);
                    let mut record = RecordBuilder::new();
                    one.snapshot_range(at, hash_range.to, &mut record);
                    for effect in effect::decode(record.bytes()) {
                        apply(&mut other, &effect.expect("it was just encoded"));
                    }
                    replaced += 1;
                }
                at = hash_range.to;
            }
            assert_eq!(one.digest(), other.digest(), "seed {seed}");
            assert_eq!(model.len() as u64, other.len_all());
            assert!(share > 0.0 || replaced == 0);
        }
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn what_is_large_is_there_and_no_more() {
        let (mut one, mut other) = (filled(10), filled(10));
        let value = "x".repeat(COMPARED_BYTES_MAX);
        set(&mut one, 0, "large", &value, None);
        set(&mut other, 0, "large", &value.replace('x', "y"), None);
        assert!(whole(&one).has_large && !whole(&filled(10)).has_large);
        assert_eq!(whole(&one), whole(&other));
        assert_ne!(whole(&one).digest, whole(&filled(10)).digest);
    }

    #[test]
    fn the_order_is_that_of_the_seed() {
        assert_eq!(Partition::new(5).order(), filled(10).order());
        assert_ne!(Partition::new(5).order(), Partition::new(6).order());
    }
}
