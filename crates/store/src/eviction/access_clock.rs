//! State shared by an evictor and its partitions: the LRU clock and an inbox.
//!
//! Redis's LRU clock ticks once a second, so a cache that turns over faster cannot tell used keys from unused
//! ones. This clock ticks by uses, and the evictor sets the uses per tick so that the whole cache spans a few
//! dozen ticks. A read costs a few instructions: it increments its partition's counter and stores the current
//! tick in the entry. Only sampled, new and removed keys are reported to the evictor, through the inbox.

use super::tick_times::TickTimes;
use crate::access::Access;
use crate::access::{Counting, Moment};
use crate::eviction::policy::{Policy, Rule, Scope};
use crate::eviction::token::{TICKS, Token};
use crossbeam_utils::CachePadded;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use stdx::PartitionId;

/// How many times per tick the partitions' local use counts are added to the shared count.
const SPILLS_PER_TICK: u32 = 256;
/// Inboxes of a sharded clock. A partition always uses the same, so the notes on a key stay in order.
const SHARDS: usize = 64;
/// Uses that a partition counts at least before it reports them to a sharded clock.
const SHARDED_SPILL_MIN: u32 = 64;
/// A tick lasts at least one use for so many enrolled keys.
const ENROLLED_PER_USE: u64 = 16;
/// No key is sampled.
const SAMPLE_NONE: u64 = u64::MAX;

/// A key event that the evictor has to know of.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Note {
    /// The key was inserted, with its size in bytes (0 if the policy ignores sizes).
    Inserted(Token, u32),
    /// The same for a key that was there before its partition was attached.
    Enrolled(Token, u32),
    /// The key was removed, or left the policy's scope.
    Removed(Token),
    /// A sampled key was overwritten.
    Written(Token),
    /// A sampled key was read; true on a hit.
    Read(Token, bool),
    /// A replica missed a sampled key that has been written since.
    MissedEarlier(Token),
    /// All keys of the token's partition and database are gone.
    Flushed(Token),
}

/// Shared by an evictor and its partitions: [`Partition::watch`](crate::Partition::watch) takes it.
#[derive(Debug)]
pub struct AccessClock {
    policy: Policy,
    tick: AtomicU32,
    tick_max: AtomicU32,
    uses_per_tick: AtomicU32,
    sample_mask: AtomicU64,
    spill: AtomicU32,
    shards: OnceLock<Box<[CachePadded<Inbox>]>>,
    told: CachePadded<Told>,
    times: TickTimes,
    /// Keys that attached partitions have brought along.
    enrolled: AtomicU64,
}

type Inbox = Mutex<Vec<Note>>;

/// Frequently written state, on a separate cache line from the frequently read.
#[derive(Debug, Default)]
struct Told {
    uses: AtomicU32,
    inbox: Inbox,
}

impl AccessClock {
    pub(crate) fn new(policy: Policy) -> AccessClock {
        let samples = matches!(policy, Policy::Evict(_, Rule::Adaptive));
        AccessClock {
            policy,
            tick: AtomicU32::new(0),
            tick_max: AtomicU32::new(TICKS - 2),
            uses_per_tick: AtomicU32::new(1),
            sample_mask: AtomicU64::new(if samples { 0 } else { SAMPLE_NONE }),
            spill: AtomicU32::new(1),
            shards: OnceLock::new(),
            told: CachePadded::default(),
            times: TickTimes::default(),
            enrolled: AtomicU64::new(0),
        }
    }

    /// Which keys the evictor has tokens of, if any.
    #[inline]
    pub(crate) fn tracked(&self) -> Option<Scope> {
        match self.policy {
            Policy::Evict(scope, Rule::Lru | Rule::S3Fifo | Rule::Gdsf | Rule::Adaptive) => Some(scope),
            Policy::Evict(Scope::Volatile, Rule::Lfu | Rule::Random) => Some(Scope::Volatile),
            Policy::NoEviction | Policy::Evict(_, Rule::Lfu | Rule::Random | Rule::Ttl) => None,
        }
    }

    #[inline]
    pub(crate) fn moment(&self, seconds: u32) -> Moment {
        let counting = match self.policy {
            Policy::Evict(_, Rule::Lru | Rule::S3Fifo | Rule::Adaptive) => {
                Counting::Ticks((self.tick.load(Relaxed) % TICKS) as u8)
            }
            Policy::Evict(_, Rule::Gdsf) => Counting::Linear,
            Policy::NoEviction | Policy::Evict(_, Rule::Lfu | Rule::Random | Rule::Ttl) => {
                Counting::Logarithmic
            }
        };
        Moment { seconds, counting }
    }

    /// Whether the shadow caches follow the key of this hash.
    #[inline]
    pub(crate) fn is_sampled(&self, hash: u64) -> bool {
        self.is_sampled_token(Token::new(PartitionId(0), 0, hash))
    }

    /// Like `is_sampled`, for a token.
    #[inline]
    pub(crate) fn is_sampled_token(&self, token: Token) -> bool {
        token.hash_bits() & self.sample_mask.load(Relaxed) == 0
    }

    /// One in 2^`shift` keys is sampled from now on.
    pub(crate) fn sample(&self, shift: u32) {
        let mask = (1 << shift) - 1;
        if self.sample_mask.load(Relaxed) != mask {
            self.sample_mask.store(mask, Relaxed);
        }
    }

    pub(crate) fn tick(&self) -> u32 {
        self.tick.load(Relaxed)
    }

    pub(crate) fn uses_per_tick(&self) -> u32 {
        self.uses_per_tick.load(Relaxed)
    }

    pub(crate) fn set_uses_per_tick(&self, uses: u32) {
        let least = if self.shards.get().is_some() { SHARDED_SPILL_MIN } else { 1 };
        update(&self.uses_per_tick, uses.max(1));
        update(&self.spill, least.max(1 << (uses / SPILLS_PER_TICK + 1).ilog2()));
    }

    /// The clock stops at this tick until the evictor has caught up.
    pub(crate) fn set_tick_max(&self, tick: u32) {
        update(&self.tick_max, tick);
    }

    /// How many uses a partition counts locally before it reports them: a power of two.
    #[inline]
    pub(crate) fn spill(&self) -> u32 {
        self.spill.load(Relaxed)
    }

    /// Counts uses. Two threads at once may tick once too often or too seldom, which does no harm.
    pub(crate) fn count(&self, uses: u32, seconds: u32) {
        let counted = self.told.uses.fetch_add(uses, Relaxed).wrapping_add(uses);
        let per_tick = self.uses_per_tick.load(Relaxed);
        if counted >= per_tick {
            self.told.uses.store(counted % per_tick, Relaxed);
            let tick = self.tick.load(Relaxed).wrapping_add(counted / per_tick);
            let ahead = self.tick_max.load(Relaxed).wrapping_sub(tick);
            let tick = if ahead < TICKS { tick } else { self.tick_max.load(Relaxed) };
            self.times.note(self.tick.swap(tick, Relaxed), tick, seconds);
        }
    }

    /// The second in which this tick last began.
    pub(crate) fn began(&self, tick: u8) -> u32 {
        self.times.began(tick)
    }

    /// Replaces the tick of a key, which is another clock's, by that of its last use.
    pub(crate) fn adopt(&self, access: Access, seconds: u32) -> Access {
        if !matches!(self.moment(seconds).counting, Counting::Ticks(_)) {
            return access;
        }
        access.with_tick(self.times.tick_of(access, self.tick(), seconds))
    }

    /// A partition brings keys along. A new clock is so fast that their ticks would be merged at once.
    pub(crate) fn attach(&self, keys: u64) {
        let keys = self.enrolled.fetch_add(keys, Relaxed) + keys;
        let uses = u32::try_from(keys / ENROLLED_PER_USE).unwrap_or(u32::MAX);
        self.set_uses_per_tick(uses.max(self.uses_per_tick()));
    }

    /// Undoes the count of `attach`.
    pub(crate) fn detach(&self, keys: u64) {
        self.enrolled.fetch_sub(keys, Relaxed);
    }

    /// Spreads notes over several inboxes from now on, so that threads rarely write to the same one. The
    /// notes of different partitions then reach the evictor in any order.
    pub(crate) fn shard(&self) {
        if self.shards.get().is_none() {
            let _switching = lock(&self.told.inbox);
            self.shards.get_or_init(|| (0..SHARDS).map(|_| CachePadded::default()).collect());
            self.set_uses_per_tick(self.uses_per_tick());
        }
    }

    pub(crate) fn note(&self, note: Note) {
        let common = self.shards.get().is_none().then(|| lock(&self.told.inbox));
        // Asked again under the lock: a note left there after the switch could be overtaken.
        if let Some(shards) = self.shards.get() {
            let (Note::Inserted(token, _)
            | Note::Enrolled(token, _)
            | Note::Removed(token)
            | Note::Written(token)
            | Note::Read(token, _)
            | Note::MissedEarlier(token)
            | Note::Flushed(token)) = note;
            lock(&shards[usize::from(token.partition().0) % SHARDS]).push(note);
        } else if let Some(mut inbox) = common {
            inbox.push(note);
        }
    }

    /// Moves the pending notes to an empty list.
    pub(crate) fn take_notes(&self, empty: &mut Vec<Note>) {
        /// Notes that an empty shard keeps room for.
        const KEPT: usize = 32;
        debug_assert!(empty.is_empty());
        std::mem::swap(&mut *lock(&self.told.inbox), empty);
        for shard in self.shards.get().into_iter().flatten() {
            let mut notes = lock(shard);
            empty.append(&mut notes);
            notes.shrink_to(KEPT);
        }
    }
}

fn lock(inbox: &Inbox) -> MutexGuard<'_, Vec<Note>> {
    // A push is never left half done, even if its thread panicked.
    inbox.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes only a new value: every request reads this cache line.
fn update(cell: &AtomicU32, value: u32) {
    if cell.load(Relaxed) != value {
        cell.store(value, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sharding_keeps_the_order_within_a_partition() {
        let (clock, mut notes) = (AccessClock::new(Policy::Evict(Scope::All, Rule::Lru)), Vec::new());
        let note = |id, number| clock.note(Note::Inserted(Token::new(PartitionId(id), 0, 7), number));
        note(9, 1);
        clock.shard();
        [(9, 2), (3, 3), (9, 4)].into_iter().for_each(|(id, number)| note(id, number));
        clock.take_notes(&mut notes);
        let numbers = notes.iter().map(|note| if let Note::Inserted(_, number) = note { *number } else { 0 });
        assert_eq!(numbers.collect::<Vec<_>>(), [1, 3, 2, 4]);
    }

    #[test]
    fn ticks_by_uses_up_to_the_limit() {
        let access_clock = AccessClock::new(Policy::Evict(Scope::All, Rule::Lru));
        access_clock.set_uses_per_tick(10);
        (0..25).for_each(|_| access_clock.count(1, 0));
        assert_eq!(access_clock.tick(), 2);
        access_clock.count(1_000_000, 0);
        assert_eq!(access_clock.tick(), TICKS - 2);
        access_clock.count(1_000_000, 0);
        assert_eq!(access_clock.tick(), TICKS - 2, "the evictor has not caught up");
        access_clock.set_tick_max(TICKS + 30);
        (0..100).for_each(|_| access_clock.count(1, 0));
        assert_eq!(access_clock.tick(), TICKS + 8);
        assert!(matches!(access_clock.moment(0).counting, Counting::Ticks(8)));
    }

    #[test]
    fn samples_by_hash() {
        let access_clock = AccessClock::new(Policy::default());
        let sampled = |access_clock: &AccessClock| {
            (0..1_000u64).filter(|i| access_clock.is_sampled(stdx::hash::mix64(*i))).count()
        };
        assert_eq!(sampled(&access_clock), 0);
        access_clock.sample(0);
        assert_eq!(sampled(&access_clock), 1_000);
        access_clock.sample(3);
        assert!((90..160).contains(&sampled(&access_clock)));
    }
}
