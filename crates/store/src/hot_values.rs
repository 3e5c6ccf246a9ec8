//! Which values of a database stay plain because they are in frequent use.
//!
//! A key's access data cannot tell that: what it counts depends on the eviction policy. A value is hot once it is used
//! several times before another takes its counter. So it goes by the order of uses, whatever their rate.

use crate::compression::{Reuse, StoreCompressor, ValueId};
use smallvec::SmallVec;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::PartitionId;

/// A value is hot at this count. The use of a part counts twice; once would let a scan of all keys make them plain.
const HOT_COUNT: u16 = 4;
/// There is a counter for about so many keys, within these bounds.
const KEYS_PER_COUNTER: u64 = 8;
const COUNTERS_MIN: usize = 8;
const COUNTERS_MAX: u64 = 4_096;
/// The bits of a counter that count. The others are from the key's hash.
const COUNT_MASK: u16 = 7;
/// A hot value is counted with this share more than it has, so that it can grow without a new count.
const GROWTH_SHARE: usize = 16;

/// Keys are known by their hashes. Every table has one of these, so it is small while that is.
pub(crate) struct HotValues {
    store: Arc<StoreCompressor>,
    partition: PartitionId,
    /// A power of two.
    counters: SmallVec<Cell<u16>, COUNTERS_MIN>,
    plain: Option<Box<PlainValues>>,
}

#[derive(Default)]
struct PlainValues {
    /// With their memory. Some may have been removed since.
    by_hash: BTreeMap<u64, (Reuse, u32)>,
    /// The hand of a clock over them.
    hand: u64,
}

impl HotValues {
    pub(crate) fn new(store: &Arc<StoreCompressor>, partition: PartitionId) -> HotValues {
        let counters = SmallVec::inline([const { Cell::new(0) }; COUNTERS_MIN]);
        HotValues { store: Arc::clone(store), partition, counters, plain: None }
    }

    /// Lets the counters grow with the database.
    #[inline]
    pub(crate) fn allow_for(&mut self, keys: u64) {
        let wanted = (keys / KEYS_PER_COUNTER).min(COUNTERS_MAX) as usize;
        if wanted > self.counters.len() {
            self.counters = vec![Cell::new(0); wanted.next_power_of_two()].into();
        }
    }

    /// Counts a use; true if that makes the value hot.
    pub(crate) fn count_use(&self, hash: u64, reuse: Reuse) -> bool {
        let counter = &self.counters[(hash >> u16::BITS) as usize & (self.counters.len() - 1)];
        let tag = hash as u16 & !COUNT_MASK;
        let before = if counter.get() & !COUNT_MASK == tag { counter.get() & COUNT_MASK } else { 0 };
        let count = before + if reuse == Reuse::Part { 2 } else { 1 };
        counter.set(tag | count.min(HOT_COUNT));
        count >= HOT_COUNT
    }

    /// Counts the read of a compressed value of this plain size, and asks the node to decompress a hot one.
    pub(crate) fn count_read(&self, hash: u64, reuse: Reuse, bytes: usize) {
        if !self.count_use(hash, reuse) || !self.store.is_on() {
            return;
        }
        if self.has_room(reuse, bytes) {
            self.store
                .pending
                .push_hot(ValueId { partition: self.partition, db: self.store.db, hash }, reuse);
        } else {
            self.store.pending.note_use();
        }
    }

    /// Asks the node to free the plain copies that readers have made here.
    pub(crate) fn note_copy(&self) {
        self.store.pending.push_copies(self.partition, self.store.db);
    }

    pub(crate) fn len(&self) -> usize {
        self.plain.as_ref().map_or(0, |plain| plain.by_hash.len())
    }

    /// Why a value is among the plain ones, and how large it may be.
    pub(crate) fn get(&self, hash: u64) -> Option<(Reuse, usize)> {
        self.plain.as_ref()?.by_hash.get(&hash).map(|(reuse, bytes)| (*reuse, *bytes as usize))
    }

    /// Counts a value among the plain ones; false if there is no room.
    pub(crate) fn insert(&mut self, hash: u64, reuse: Reuse, bytes: usize) -> bool {
        self.remove(hash);
        let has_room = self.has_room(reuse, bytes);
        if has_room {
            let bytes = with_growth(reuse, bytes);
            self.plain.get_or_insert_default().by_hash.insert(hash, (reuse, bytes));
            self.store.count_hot(reuse, bytes.into());
        }
        has_room
    }

    pub(crate) fn remove(&mut self, hash: u64) {
        if let Some((reuse, bytes)) = self.plain.as_mut().and_then(|plain| plain.by_hash.remove(&hash)) {
            self.plain.take_if(|plain| plain.by_hash.is_empty());
            self.store.count_hot(reuse, u64::from(bytes).wrapping_neg());
        }
    }

    /// Each of the plain ones in turn.
    pub(crate) fn advance(&mut self) -> Option<(u64, Reuse)> {
        let PlainValues { by_hash, hand } = self.plain.as_deref_mut()?;
        let (&hash, &(reuse, _)) = by_hash.range(*hand..).chain(&*by_hash).next()?;
        *hand = hash.wrapping_add(1);
        Some((hash, reuse))
    }

    fn has_room(&self, reuse: Reuse, bytes: usize) -> bool {
        self.store.has_hot_room(reuse, with_growth(reuse, bytes).into())
    }
}

fn with_growth(reuse: Reuse, bytes: usize) -> u32 {
    u32::try_from(bytes + if reuse == Reuse::Part { bytes / GROWTH_SHARE } else { 0 }).unwrap_or(u32::MAX)
}

impl Drop for HotValues {
    fn drop(&mut self) {
        for (reuse, bytes) in self.plain.iter().flat_map(|plain| plain.by_hash.values()) {
            self.store.count_hot(*reuse, u64::from(*bytes).wrapping_neg());
        }
    }
}
