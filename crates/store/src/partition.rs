//! One partition: its databases, allocated when first written, and the garbage that changes leave.
//!
//! Callers hold a partition's lock while they use it, so nothing here blocks or takes long: see the limits in
//! `table` and `segment`. Reads are given the command's time and hide keys that have expired by then; only
//! [`Effect::Remove`] removes them.

mod attributes;
mod batch;
mod by_database;
mod changes;
mod checkpoint;
mod compression;
mod databases;
mod due;
mod eviction_hooks;
mod export;
mod hash_range;
mod indexed;
mod invalidation;
mod loading;
mod lookup;
mod moved;
mod prefetch;
mod prefixes;
mod probes;
#[cfg(test)]
mod random_effects;
mod recording;
mod replica_reads;
mod snapshot;
mod staging;
mod swap;
#[cfg(test)]
mod tests;
mod transactions;
pub(crate) mod uses;

pub use self::attributes::Hidden;
pub use self::batch::{Wanted, get_many};
use self::changes::{KeyChange, Notice};
use self::checkpoint::Checkpoint;
pub use self::checkpoint::{Encoding, Reached};
pub use self::compression::{Coldness, LongValue, Walked};
use self::eviction_hooks::Hooks;
pub use self::hash_range::{HashRange, PLACE_END};
pub use self::indexed::{IndexChanges, IndexNews, IndexTable, IndexedKeys};
pub use self::invalidation::Swept;
pub use self::lookup::Reader;
pub use self::moved::Moved;
pub use self::prefixes::Obstacle;
pub use self::probes::{Probed, Reading};
pub use self::snapshot::Receiver;
use crate::access::{Access, Moment, seconds_of};
use crate::cache_leases::CacheLeases;
use crate::collection::Change;
use crate::database::Database;
use crate::filter::FilterUndo;
use crate::key_record::{self, KeyRecord};
use crate::table::POSITIONS;
use crate::tag_writes::TagWrites;
use crate::undo::Inverse;
use crate::{EntryRef, Filter, FilterMut, FilterTotals, Garbage, Locator, Undo};
use databases::Databases;
use effect::{Effect, INVALIDATED, Kind};
use std::cell::Cell;
use std::sync::Arc;
use stdx::hash::{hash64, mix64};
use stdx::{Random, Wall};
use transactions::Transactions;

/// Home slots that one SCAN step looks at per key asked for, as Redis's limit of empty buckets.
const SCAN_HOMES_PER_KEY: usize = 10;

/// Before a string of this size is stored, the one that it replaces is freed.
const HUGE_BYTES: usize = 4 * 1024 * 1024;

const _: () = assert!(size_of::<Partition>() <= 1024, "a node has hundreds of empty partitions");

/// The data of one partition.
// What a look-up in the first database needs is within one cache line.
#[derive(Debug)]
#[repr(C, align(64))]
pub struct Partition {
    hooks: Hooks,
    /// State of the random numbers that frequencies need.
    noise: Cell<u64>,
    /// Changes append their inverses to `undo`.
    is_recording: bool,
    /// It is recording, or has invalidations or [observers](changes): one test for every write.
    has_slow_writes: Cell<bool>,
    /// Some database may have invalidations that are not settled: one test for every read.
    has_invalidations: bool,
    has_default_ttls: bool,
    /// Uses of keys, modulo its range.
    look_ups: Cell<u32>,
    /// `Some` while any store of its node compresses, or has compressed values.
    compression: Option<Box<compression::Attachment>>,
    databases: Databases,
    /// Databases with a default TTL, and its seconds.
    default_ttls: Box<[(u8, u64)]>,
    marks_default_ttls: bool,
    /// See [`Partition::allow_swaps`].
    swappable: Option<stdx::DatabaseSet>,
    hash_seed: u64,
    /// Where the next search for expired keys begins, so that no database starves.
    expiry_turn: u8,
    garbage: Garbage,
    /// Which tokens may fill keys. Not part of the content: only a primary has any.
    pub cache_leases: CacheLeases,
    /// Shared with the other partitions of the node.
    pub tag_writes: Arc<TagWrites>,
    /// Likewise, if it belongs to a node.
    pub room: Option<Arc<dyn crate::Room>>,
    undo: Undo,
    transactions: Transactions,
    /// Staged values by their names, if there are any.
    staged: Option<Box<Partition>>,
    incoming: Option<Box<loading::Incoming>>,
    outgoing: loading::Outgoing,
    checkpoints: Vec<Checkpoint>,
    indexed: indexed::Indexes,
    /// Numbers invalidations, labels and the versions of probes.
    serial: u64,
    probes: Option<Box<probes::Probes>>,
}

impl Partition {
    /// An empty partition whose look-ups hash keys under `hash_seed`.
    pub fn new(hash_seed: u64) -> Partition {
        Partition {
            hash_seed,
            noise: Cell::new(mix64(hash_seed)),
            expiry_turn: 0,
            look_ups: Cell::new(0),
            databases: Databases::default(),
            garbage: Garbage::default(),
            cache_leases: CacheLeases::default(),
            tag_writes: Arc::default(),
            room: None,
            indexed: indexed::Indexes::default(),
            compression: None,
            hooks: Hooks::default(),
            has_default_ttls: false,
            marks_default_ttls: false,
            swappable: None,
            default_ttls: Box::default(),
            is_recording: false,
            has_slow_writes: Cell::new(false),
            staged: None,
            incoming: None,
            outgoing: loading::Outgoing::default(),
            has_invalidations: false,
            serial: 0,
            probes: None,
            checkpoints: Vec::new(),
            undo: Undo::default(),
            transactions: Transactions::default(),
        }
    }

    /// Makes this partition's random numbers differ from those of others with the same seed.
    pub fn set_number(&mut self, number: u16) {
        self.noise.set(mix64(self.noise.get().wrapping_add(u64::from(number))));
    }

    /// The hash of a key that all other methods ask for: computed once per command.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        hash64(self.hash_seed, key)
    }

    pub(crate) fn hash_seed(&self) -> u64 {
        self.hash_seed
    }

    /// Steps of the golden ratio, as a Weyl sequence.
    #[inline(always)]
    fn next_noise(&self) -> u64 {
        self.noise.set(self.noise.get().wrapping_add(0x9e37_79b9_7f4a_7c15));
        self.noise.get()
    }

    /// Applies an effect. `locator` is that of its key, and ignored by effects without one; `now` only sets
    /// the access clock. The same effects in the same order give the same content.
    ///
    /// A splice of an expired key changes the expired value: the command removes the key first.
    ///
    /// False, and nothing is changed, for an invalid filter or JSON document, which no partition produces.
    #[inline]
    pub fn apply(&mut self, effect: &Effect<'_>, locator: impl Into<Locator>, now: Wall) -> bool {
        let at: Locator = locator.into();
        debug_assert!(
            effect.key().is_none_or(|key| at.hash() == self.hash(key)),
            "the hash is that of the key"
        );
        if self.has_slow_writes.get() || self.indexed.may_concern(effect) {
            self.apply_slowly(effect, at, now)
        } else {
            self.apply_unrecorded(effect, at, Moment::plain(seconds_of(now)))
        }
    }

    /// [`Partition::apply`] with all that may have to precede or follow a change.
    #[inline(never)]
    fn apply_slowly(&mut self, effect: &Effect<'_>, at: Locator, now: Wall) -> bool {
        let Some(notice) = Notice::of(effect, at) else {
            if let Effect::RemovePrefix { db, .. } = *effect {
                self.pace_tombstones(db, now);
            }
            self.record_position(effect);
            if !self.indexed.is_empty() && effect.is_invalidation() {
                self.note_hidden_for_indexes(effect);
            }
            return self.apply_unrecorded(effect, at, Moment::plain(seconds_of(now)));
        };
        if let Notice::Key { db, key, .. } = notice {
            self.settle_for_write(db, key, at, now);
        }
        if let Some(incoming) = &mut self.incoming {
            incoming.note(effect);
        }
        let moment = self.moment(effect.db(), now);
        self.notifying(notice, |partition| match partition.is_recording {
            true => partition.apply_recorded(effect, at, moment),
            false => partition.apply_unrecorded(effect, at, moment),
        })
    }

    /// Changes the content, without a notification or the inverse of a key.
    #[inline]
    fn apply_unrecorded(&mut self, effect: &Effect<'_>, at: Locator, moment: Moment) -> bool {
        match *effect {
            Effect::SetString { db, key, value, expire_at } => {
                if value.len() > HUGE_BYTES && !self.is_recording {
                    self.free_string(db, key, at, moment);
                }
                let former = self.database_mut(db).set(at, key, value, expire_at, moment);
                self.garbage.discard_record(former);
            }
            Effect::Splice { db, key, offset, bytes } => {
                let offset =
                    usize::try_from(offset).expect("the decoder and the commands bound the end of a splice");
                self.database_mut(db).splice(at, key, offset, bytes, moment);
            }
            Effect::Remove { db, key, .. } => self.remove(db, key, at.mark()),
            Effect::ExpireAt { db, key, at: deadline } => {
                if let Some(database) = self.databases.get_mut(db) {
                    database.expire_at(at, key, deadline);
                }
            }
            Effect::Flush { db } => {
                self.drop_dictionaries(db);
                self.flush(db);
            }
            Effect::Swap { db, other } => self.apply_swap(db, other),
            Effect::SetAttributes { db, key, attributes } => {
                self.tag_writes.note(attributes.tags.iter().map(|tag| self.hash(tag)));
                if let Some(database) = self.databases.get_mut(db) {
                    database.set_attributes(at, key, attributes, &mut self.serial);
                }
            }
            Effect::InvalidateTag { db, tag, stale_until } => {
                self.invalidate_tag(db, tag, stale_until.unwrap_or(INVALIDATED));
            }
            Effect::RemovePrefix { db, prefix } => {
                self.remove_prefix(db, prefix);
            }
            Effect::SetCollection { kind: Kind::Json, elements, .. }
                if crate::json::root_of_whole(elements).is_none() =>
            {
                return false;
            }
            Effect::SetCollection { db, key, kind, elements, expire_at } => {
                let hash_seed = self.hash_seed;
                self.set_record(db, key, at, moment, |access| {
                    key_record::of_elements(key, kind, elements, expire_at, access, hash_seed)
                });
            }
            Effect::Stage { db, effects } => return self.stage(db, effects),
            Effect::Load { db, effects } => return self.load(db, effects),
            Effect::Install { .. } => self.install(effect, at, moment),
            Effect::Metadata { kind: effect::Metadata::KeyUses, record } => self.take_uses(record),
            Effect::Metadata { kind, record } => self.transactions.set_metadata(kind, record),
            Effect::Transaction { id, record } => self.transactions.set(id, record),
            _ => {
                if let (Some((kind, change)), Some(key)) = (Change::of(effect), effect.key()) {
                    let database = self.databases.get_or_create(effect.db(), self.hash_seed);
                    database.change_collection(at, key, kind, change, moment, &mut self.garbage.remains);
                } else if !self.apply_to_filter(effect, at, moment) {
                    return false;
                }
            }
        }

        true
    }

    /// That takes less time than storing the next one, so it is done under the lock.
    #[cold]
    fn free_string(&mut self, db: u8, key: &[u8], at: Locator, moment: Moment) {
        if self.record(db, key).is_some_and(|record| record.string().is_some()) {
            drop(self.database_mut(db).set(at, key, b"", None, moment));
        }
    }

    /// The effects on filters.
    #[cold]
    fn apply_to_filter(&mut self, effect: &Effect<'_>, at: Locator, moment: Moment) -> bool {
        let (db, key, filter, expire_at) = match *effect {
            Effect::SetFilter { db, key, filter, expire_at } => (db, key, Filter::decode(filter), expire_at),
            Effect::CreateFilter { .. } if stdx::planted("refuse-a-new-filter") => return false,
            Effect::CreateFilter { db, key, header } => (db, key, Filter::decode_empty(header), None),
            Effect::AddToFilter { db, key, revision, hashes } => {
                self.change_filter_recorded(db, key, at, moment, |filter| filter.add_from(revision, hashes));
                return true;
            }
            Effect::DeleteFromFilter { db, key, revision, hashes } => {
                self.change_filter_recorded(db, key, at, moment, |filter| {
                    filter.delete_from(revision, hashes);
                });
                return true;
            }
            Effect::LoadFilter { db, key, offset, bytes } => {
                // A piece out of sequence was already loaded, or will arrive with the whole filter.
                self.change_filter_recorded(db, key, at, moment, |filter| filter.load(offset, bytes).is_ok());
                return true;
            }
            _ => return true,
        };
        let Ok(filter) = filter else { return false };
        self.set_record(db, key, at, moment, |access| key_record::of_filter(key, filter, expire_at, access));
        true
    }

    /// Runs `change` on the key's filter and returns its result; `None` if the key holds no filter.
    ///
    /// For changes whose outcome is known only by trying. Unlike with [`Partition::apply`], the caller must
    /// then log the effect that repeats the change.
    pub fn change_filter<T>(
        &mut self,
        db: u8,
        key: &[u8],
        locator: impl Into<Locator>,
        now: Wall,
        change: impl FnOnce(&mut FilterMut<'_>) -> T,
    ) -> Option<T> {
        let moment = self.moment(db, now);
        let at = locator.into();
        self.notifying(Notice::Key { db, key, at, change: KeyChange::Edit }, |partition| {
            partition.change_filter_recorded(db, key, at, moment, change)
        })
    }

    fn change_filter_recorded<T>(
        &mut self,
        db: u8,
        key: &[u8],
        at: Locator,
        moment: Moment,
        change: impl FnOnce(&mut FilterMut<'_>) -> T,
    ) -> Option<T> {
        let mut undo = self.needs_inverse(db, key, at).then(FilterUndo::default);
        let database = self.databases.get_mut(db)?;
        let remains = &mut self.garbage.remains;
        let changed = database.change_filter(at, key, moment, |filter| {
            change(&mut FilterMut { filter, remains, undo: undo.as_mut() })
        });
        if let Some(undo) = undo.filter(|undo| !undo.is_empty()) {
            self.undo.push(db, key, at.hash(), Inverse::Filter(undo));
        }
        changed
    }

    /// Makes the next draws depend only on `seed`.
    pub fn seed_draws(&mut self, seed: u64) {
        self.noise.set(seed);
    }

    /// A random seed for commands that choose at random.
    pub fn draw(&mut self) -> u64 {
        mix64(self.next_noise())
    }

    /// Whether there is something to be freed elsewhere.
    #[inline]
    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// Takes what is to be freed elsewhere; cheap when there is nothing.
    pub fn take_garbage(&mut self) -> Garbage {
        std::mem::take(&mut self.garbage)
    }

    /// Keys of a database, expired ones that are not removed yet included (as DBSIZE counts).
    pub fn len(&self, db: u8) -> u64 {
        self.database(db).map_or(0, |database| database.table().len())
    }

    /// Keys of a database that have a TTL.
    pub fn expires_len(&self, db: u8) -> u64 {
        self.database(db).map_or(0, |database| database.deadlines().len())
    }

    /// The sum of the expiry times of the keys that [`Partition::expires_len`] counts, in milliseconds.
    pub fn expiry_time_sum(&self, db: u8) -> u128 {
        self.database(db).map_or(0, Database::expiry_time_sum)
    }

    /// The databases that were ever written, in ascending order.
    pub fn used_databases(&self) -> impl Iterator<Item = u8> + Clone + use<> {
        self.databases.used().iter()
    }

    /// For each allocated database: its number, its keys (as [`Partition::len`]) and its keys with a TTL.
    pub fn lens(&self) -> impl Iterator<Item = (u8, u64, u64)> {
        let used = self.used_databases().filter_map(|db| Some((db, self.database(db)?)));
        used.map(|(db, database)| (db, database.table().len(), database.deadlines().len()))
    }

    /// Bytes of a database's table of keys, and of its index of expiry times.
    pub fn index_bytes(&self, db: u8) -> (u64, u64) {
        self.database(db).map_or((0, 0), |it| (it.table().bytes() as u64, it.deadlines().bytes() as u64))
    }

    /// Whether no database has a key.
    pub fn is_empty(&self) -> bool {
        self.databases.len() == 0
    }

    /// Memory that keys, values, tables and search indexes take, as an allocator would count it; garbage, undo logs and
    /// transaction records are not in it.
    pub fn memory_bytes(&self) -> u64 {
        let unfinished =
            if self.staged.is_some() || self.incoming.is_some() { self.unfinished_bytes() } else { 0 };
        self.databases.bytes() as u64 + unfinished + self.search_bytes(None)
    }

    /// Filter metrics over all databases.
    pub fn filter_totals(&self) -> FilterTotals {
        self.databases.iter().fold(FilterTotals::default(), |mut totals, database| {
            totals += database.filters();
            totals
        })
    }

    /// Visits about `count` keys from `cursor` (0 at the start) on and gives the next cursor, 0 at the end.
    /// Cursors take 32 bits. A key that is there from the first call to the last is visited at least once,
    /// whatever else changes in between.
    pub fn scan(
        &self,
        db: u8,
        cursor: u64,
        count: usize,
        now: Wall,
        visit: &mut dyn FnMut(&[u8], EntryRef<'_>),
    ) -> u64 {
        self.scan_records(db, cursor, count, |database, record| {
            if self.shows(db, record, now) {
                visit(record.key(), EntryRef::new(database, record, now));
            }
        })
    }

    /// As [`Partition::scan`], with the keys that no command sees any more.
    fn scan_records(
        &self,
        db: u8,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(&Database, &KeyRecord),
    ) -> u64 {
        let Some(database) = self.database(db) else { return 0 };
        let count = count.max(1);
        let mut position = cursor;
        let (mut met, mut homes) = (0, 0);
        // Count expired keys too: a run of them must not make one step long.
        while position < POSITIONS && met < count && homes < count.saturating_mul(SCAN_HOMES_PER_KEY) {
            let (records, next) = database.table().home_at(position);
            for record in records {
                met += 1;
                visit(database, record);
            }
            homes += 1;
            position = next;
        }
        if position < POSITIONS { position } else { 0 }
    }

    /// Visits all keys. It costs half of what [`Partition::scan`] does for them, and cannot be interrupted.
    pub fn visit_all(&self, db: u8, now: Wall, visit: &mut dyn FnMut(&[u8], EntryRef<'_>)) {
        let Some(database) = self.database(db) else { return };
        for record in database.table().iter().filter(|record| self.shows(db, record, now)) {
            visit(record.key(), EntryRef::new(database, record, now));
        }
    }

    /// A key that is not expired, each about equally likely; `None` if there is none, or none was met in
    /// bounded time among many expired ones.
    pub fn random_key(&self, db: u8, random: &mut Random, now: Wall) -> Option<&[u8]> {
        let table = self.database(db)?.table();
        table.random(random, |record| self.shows(db, record, now)).map(KeyRecord::key)
    }

    /// Removes everything, leaving the state of [`Partition::new`] plus garbage.
    pub fn clear(&mut self) {
        self.clear_transactions();
        for db in self.used_databases() {
            self.notifying(Notice::Database { db }, |partition| partition.flush(db));
        }
    }

    #[inline]
    pub(crate) fn database(&self, db: u8) -> Option<&Database> {
        self.databases.get(db)
    }

    /// Whether a backup has yet to read it.
    #[inline]
    pub fn has_checkpoints(&self) -> bool {
        !self.checkpoints.is_empty()
    }

    /// Lends the checkpoints beside the content.
    pub(crate) fn with_checkpoints<T>(
        &mut self,
        run: impl FnOnce(&Partition, &mut Vec<Checkpoint>) -> T,
    ) -> T {
        let mut checkpoints = std::mem::take(&mut self.checkpoints);
        let result = run(self, &mut checkpoints);
        if !checkpoints.is_empty() {
            self.checkpoints = checkpoints;
        }
        self.refresh_write_path();
        result
    }

    /// Counts a use, and returns what to record in the entry.
    #[inline]
    fn moment(&self, db: u8, now: Wall) -> Moment {
        let seconds = seconds_of(now);
        self.hooks.of(db).map_or(Moment::plain(seconds), |hooks| hooks.use_at(seconds))
    }

    #[inline]
    fn database_mut_if_any(&mut self, db: u8) -> Option<&mut Database> {
        self.databases.get_mut(db)
    }

    #[inline]
    fn database_mut(&mut self, db: u8) -> &mut Database {
        self.databases.get_or_create(db, self.hash_seed)
    }

    fn remove(&mut self, db: u8, key: &[u8], mark: u32) {
        let removed = self.unlink(db, key, mark);
        self.garbage.discard_record(removed);
    }

    /// Removes a key and returns its record.
    fn unlink(&mut self, db: u8, key: &[u8], mark: u32) -> Option<KeyRecord> {
        let removed = self.databases.get_mut(db)?.remove(mark, key);
        self.free_if_empty(db);
        removed
    }

    /// After its last key, a big table is freed as a whole; a small one is kept for reuse. Tombstones stay
    /// for the keys that a rollback may restore.
    #[inline]
    fn free_if_empty(&mut self, db: u8) {
        let is_spent =
            |it: &Database| it.table().len() == 0 && it.table().is_big() && it.tombstones().is_none();
        if self.database(db).is_some_and(is_spent) {
            self.flush(db);
        }
    }

    /// Replaces the key's record by the one that `make` builds from the access data.
    fn set_record(
        &mut self,
        db: u8,
        key: &[u8],
        at: Locator,
        moment: Moment,
        make: impl FnOnce(Access) -> KeyRecord,
    ) {
        let former = self.database_mut(db).set_record(at, key, moment, make);
        self.garbage.discard_record(former);
    }

    fn flush(&mut self, db: u8) {
        self.garbage.discard_database(self.databases.take(db));
    }
}
