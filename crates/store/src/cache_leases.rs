//! The cache leases of a partition: which tokens may still fill a key.
//!
//! A token is valid only while this table has it, so forgetting is always safe: it costs a refused fill. That
//! is why the table is neither replicated nor persisted, and how it keeps within its limits. It has nothing
//! to do with the lease under which a primary serves.
//!
//! The time of a lease decides only when the next client gets a token. Earlier tokens stay valid beside that
//! one, or a loader that is always slower than its lease would never fill a busy key.

mod invalidated_tags;
#[cfg(test)]
mod tests;

use invalidated_tags::{InvalidatedTags, PARTITION_TAGS_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard};
use stdx::hash::mix64;
use stdx::{Wall, planted};

/// Keys with a lease on one node. Beyond it, a new lease replaces the one of its partition that ends first.
const NODE_KEYS_MAX: u64 = 100_000;
/// Leases that a partition may have however many the others hold.
const PARTITION_KEYS_MIN: usize = 64;
/// Valid tokens of one key.
const TOKENS_MAX: usize = 8;
/// How long a token stays valid after the time of its lease.
const LATE_MS_MAX: u64 = 60_000;
/// Bytes of a key that are kept to compare with prefixes. A longer prefix is cut to match more keys.
const KEY_START_BYTES_MAX: usize = 128;
/// Leases that one call of [`CacheLeases::expire`] removes.
const EXPIRED_PER_CALL_MAX: usize = 1_024;

/// Database and hash of a key.
type Place = (u8, u64);

/// The counters of all partitions of a node, and their older invalidations.
#[derive(Debug, Default)]
pub struct CacheLeaseCounters {
    keys: AtomicU64,
    counts: [AtomicU64; 4],
    /// The number of the last token. An invalidation voids the tokens up to it.
    sequence: AtomicU64,
    tags: Mutex<InvalidatedTags>,
}

/// A reading of [`CacheLeaseCounters`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CacheLeaseFigures {
    /// Keys that have a valid token.
    pub keys: u64,
    /// Tokens given.
    pub granted: u64,
    /// Leases dropped because the node had too many.
    pub evicted: u64,
    /// Fills that were accepted.
    pub fills: u64,
    /// Fills that were refused.
    pub refused_fills: u64,
}

/// An index of [`CacheLeaseCounters::counts`].
#[derive(Clone, Copy, Debug)]
enum Count {
    Granted,
    Evicted,
    Fills,
    RefusedFills,
}

impl CacheLeaseCounters {
    /// The current values.
    pub fn figures(&self) -> CacheLeaseFigures {
        let [granted, evicted, fills, refused_fills] =
            self.counts.each_ref().map(|count| count.load(Relaxed));
        CacheLeaseFigures { keys: self.keys.load(Relaxed), granted, evicted, fills, refused_fills }
    }

    fn tags(&self) -> MutexGuard<'_, InvalidatedTags> {
        self.tags.lock().expect("nothing panics under this lock")
    }

    /// Like [`CacheLeases::invalidate_tag`], for each partition that then calls [`CacheLeases::follow_node`].
    pub fn invalidate_tags(&self, db: u8, tags: &[u64]) {
        let sequence = self.sequence.load(Relaxed);
        self.tags().take_over(tags.iter().map(|tag| ((db, *tag), sequence)));
    }

    /// Sets all but the number of keys to 0.
    pub fn reset(&self) {
        self.counts.iter().for_each(|count| count.store(0, Relaxed));
    }
}

/// One token.
#[derive(Clone, Copy, Debug)]
struct Grant {
    sequence: u64,
    until: Wall,
}

#[derive(Clone, Debug)]
struct Lease {
    key_start: Box<[u8]>,
    /// Oldest first; never empty.
    grants: Vec<Grant>,
}

impl Lease {
    fn until(&self) -> Wall {
        self.grants.last().map_or(Wall(0), |grant| grant.until)
    }
}

fn is_too_late(until: Wall, now: Wall) -> bool {
    now.0.saturating_sub(until.0) >= LATE_MS_MAX
}

/// What a script or transaction has done to the table, which must be undone if it starts again.
#[derive(Debug, Default)]
pub(crate) struct LeaseUndo {
    /// Each key's lease before its first change.
    former: BTreeMap<Place, Option<Lease>>,
    counts: [u64; 4],
}

/// The table of one partition.
#[derive(Debug, Default)]
pub struct CacheLeases {
    leases: BTreeMap<Place, Lease>,
    by_end: BTreeSet<(Wall, Place)>,
    tags: InvalidatedTags,
    /// Whether the node may have invalidations that concern its tokens.
    has_older_tags: bool,
    /// Makes the tokens differ from those of other partitions, primaries and processes.
    nonce: u64,
    /// See [`CacheLeases::inherited_up_to`].
    inherited_up_to: Option<u64>,
    is_recording: bool,
    undo: Option<Box<LeaseUndo>>,
    counters: Arc<CacheLeaseCounters>,
}

impl CacheLeases {
    /// Counts in the node's counters from now on. The table must be empty.
    pub fn count_in(&mut self, counters: Arc<CacheLeaseCounters>) {
        debug_assert!(self.is_empty());
        self.counters = counters;
    }

    /// Voids all tokens for good, because the partition's primary has changed. `nonce` must be new.
    pub fn restart(&mut self, nonce: u64) {
        self.void_prefix(None, b"");
        self.nonce = nonce;
    }

    /// The last record that this primary took over, until the replicas have confirmed a later one.
    ///
    /// Until then a replica may hold a fill that this primary never got, and bring it back in another
    /// failover. So a delete must reach the replicas even if it finds nothing.
    pub fn inherited_up_to(&self) -> Option<u64> {
        self.inherited_up_to
    }

    /// Sets [`CacheLeases::inherited_up_to`].
    pub fn set_inherited_up_to(&mut self, counter: Option<u64>) {
        self.inherited_up_to = counter;
    }

    /// Whether no token is valid.
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Whether a client has a token for this key, and time left.
    pub fn is_held(&self, place: Place, now: Wall) -> bool {
        self.leases.get(&place).is_some_and(|lease| now < lease.until())
    }

    /// A new token for a key, unless its lease is held.
    pub fn grant(&mut self, place: Place, key: &[u8], now: Wall, lease_ms: u64) -> Option<u64> {
        if self.is_held(place, now) {
            return None;
        }
        let mut lease = self.take(place).unwrap_or_else(|| {
            self.make_room();
            Lease { key_start: start_of(key).into(), grants: Vec::with_capacity(1) }
        });
        lease.grants.retain(|grant| !is_too_late(grant.until, now));
        // The oldest stay: their loaders are the closest to an end.
        lease.grants.truncate(TOKENS_MAX - 1);
        let sequence = self.counters.sequence.fetch_add(1, Relaxed) + 1;
        let grant = Grant { sequence, until: Wall(now.0.saturating_add(lease_ms)) };
        lease.grants.push(grant);
        self.insert(place, lease);
        self.count(Count::Granted);
        Some(self.token_of(grant))
    }

    /// Uses a token up; whether it may fill its key with a value that has the tags of these hashes.
    pub fn redeem(
        &mut self,
        place: Place,
        token: Option<u64>,
        mut tags: impl Iterator<Item = u64>,
        now: Wall,
    ) -> bool {
        let is_accepted = token.and_then(|token| self.take_grant(place, token, now)).is_some_and(|grant| {
            planted("fill-despite-an-invalidated-tag")
                || tags.all(|tag| self.latest_invalidation((place.0, tag)) < grant.sequence)
        });
        self.count(if is_accepted { Count::Fills } else { Count::RefusedFills });
        is_accepted
    }

    /// Gives a token back; whether it was valid.
    pub fn release(&mut self, place: Place, token: u64, now: Wall) -> bool {
        self.take_grant(place, token, now).is_some()
    }

    /// Voids the tokens of a key; whether it had any.
    pub fn void(&mut self, place: Place) -> bool {
        self.leases.contains_key(&place) && self.take(place).is_some()
    }

    /// Voids the tokens of the keys with this prefix, in one database or in all; whether there were any.
    pub fn void_prefix(&mut self, db: Option<u8>, prefix: &[u8]) -> bool {
        let leases = self.leases.range((db.unwrap_or(0), 0)..=(db.unwrap_or(u8::MAX), u64::MAX));
        let matching = leases.filter(|(_, lease)| lease.key_start.starts_with(start_of(prefix)));
        let places: Vec<Place> = matching.map(|(place, _)| *place).collect();
        for place in &places {
            self.take(*place);
        }
        !places.is_empty()
    }

    /// No token given so far may fill a key of this database with the tag of this hash.
    pub fn invalidate_tag(&mut self, db: u8, tag: u64) {
        let sequence = self.counters.sequence.load(Relaxed);
        if self.is_empty() {
            self.tags.forget_up_to(sequence);
        } else if let Some(older) = self.tags.add((db, tag), sequence, PARTITION_TAGS_MAX) {
            self.counters.tags().take_over(older);
            self.has_older_tags = true;
        }
    }

    /// See [`CacheLeaseCounters::invalidate_tags`].
    pub fn follow_node(&mut self) {
        self.has_older_tags = true;
    }

    /// Frees what dead holders have left.
    pub fn expire(&mut self, now: Wall) {
        for _ in 0..EXPIRED_PER_CALL_MAX {
            match self.by_end.first() {
                Some(&(until, place)) if is_too_late(until, now) => self.remove(place),
                _ => break,
            };
        }
        if self.is_empty() {
            self.tags.forget_all();
            if self.has_older_tags && self.counters.keys.load(Relaxed) == 0 {
                // A rollback may yet restore a token that only the node's invalidations void.
                self.tags.forget_up_to(self.counters.sequence.load(Relaxed));
                self.has_older_tags = false;
                self.counters.tags().forget_all();
            }
        }
    }

    pub(crate) fn begin_undo(&mut self, undo: Option<Box<LeaseUndo>>) {
        (self.is_recording, self.undo) = (true, undo);
    }

    pub(crate) fn end_undo(&mut self) -> Option<Box<LeaseUndo>> {
        self.is_recording = false;
        self.undo.take()
    }

    /// Restores leases, whose keys the caller has kept locked. Invalidated tags stay so, which is safe.
    pub(crate) fn roll_back(&mut self, undo: LeaseUndo) {
        for (place, former) in undo.former {
            self.remove(place);
            if let Some(lease) = former {
                self.insert(place, lease);
            }
        }
    }

    /// The recorded changes stay, and so are counted.
    pub(crate) fn keep(&self, undo: &LeaseUndo) {
        for (total, count) in self.counters.counts.iter().zip(undo.counts) {
            total.fetch_add(count, Relaxed);
        }
    }

    fn count(&mut self, count: Count) {
        if self.is_recording {
            self.undo.get_or_insert_default().counts[count as usize] += 1;
        } else {
            self.counters.counts[count as usize].fetch_add(1, Relaxed);
        }
    }

    fn latest_invalidation(&self, tag: Place) -> u64 {
        let older = if self.has_older_tags { self.counters.tags().latest(tag) } else { 0 };
        self.tags.latest(tag).max(older)
    }

    fn token_of(&self, grant: Grant) -> u64 {
        mix64(self.nonce.wrapping_add(grant.sequence))
    }

    fn take_grant(&mut self, place: Place, token: u64, now: Wall) -> Option<Grant> {
        let is_it = |grant: &Grant| self.token_of(*grant) == token && !is_too_late(grant.until, now);
        let at = self.leases.get(&place)?.grants.iter().position(is_it)?;
        let mut lease = self.take(place)?;
        let grant = lease.grants.remove(at);
        if !lease.grants.is_empty() {
            self.insert(place, lease);
        }
        Some(grant)
    }

    fn make_room(&mut self) {
        if self.leases.len() >= PARTITION_KEYS_MIN
            && self.counters.keys.load(Relaxed) >= NODE_KEYS_MAX
            && let Some(&(_, place)) = self.by_end.first()
        {
            // Never undone: that key is not locked, so it may be written before a rollback.
            self.remove(place);
            self.count(Count::Evicted);
        }
    }

    /// Removes a lease so that a rollback restores it, or its absence.
    fn take(&mut self, place: Place) -> Option<Lease> {
        let lease = self.remove(place);
        if self.is_recording {
            self.undo.get_or_insert_default().former.entry(place).or_insert_with(|| lease.clone());
        }
        lease
    }

    fn remove(&mut self, place: Place) -> Option<Lease> {
        let lease = self.leases.remove(&place)?;
        self.by_end.remove(&(lease.until(), place));
        self.counters.keys.fetch_sub(1, Relaxed);
        Some(lease)
    }

    fn insert(&mut self, place: Place, lease: Lease) {
        self.by_end.insert((lease.until(), place));
        self.leases.insert(place, lease);
        self.counters.keys.fetch_add(1, Relaxed);
    }
}

fn start_of(key: &[u8]) -> &[u8] {
    key.get(..KEY_START_BYTES_MAX).unwrap_or(key)
}
