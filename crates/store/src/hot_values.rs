//! Which values of a database stay plain because they are in frequent use.
//!
//! A key's access data cannot tell that: what it counts depends on the eviction policy.

use crate::compression::StoreCompressor;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A value is hot at so many uses within one or two seconds, while no other takes its counter.
const HOT_USES: u16 = 4;
const COUNTERS: usize = 128;
/// The bits of a counter that count. The others are from the key's hash.
const COUNT_MASK: u16 = 7;
/// Most values that wait to be decompressed.
const WANTED_MAX: usize = 64;

/// Keys are known by their hashes.
pub(crate) struct HotValues {
    store: Arc<StoreCompressor>,
    counters: [Cell<u16>; COUNTERS],
    cleared_at_seconds: u32,
    /// Compressed values that readers have found hot. A reader cannot change a record.
    wanted: RefCell<Vec<u64>>,
    /// The plain ones with their memory. Some may have been removed since.
    plain: BTreeMap<u64, u32>,
    /// The hand of a clock over those.
    hand: u64,
}

impl HotValues {
    pub(crate) fn new(store: &Arc<StoreCompressor>) -> HotValues {
        HotValues {
            store: Arc::clone(store),
            counters: [const { Cell::new(0) }; _],
            cleared_at_seconds: 0,
            wanted: RefCell::default(),
            plain: BTreeMap::new(),
            hand: 0,
        }
    }

    /// Counts a use; true if that makes the value hot.
    pub(crate) fn count_use(&self, hash: u64) -> bool {
        let counter = &self.counters[(hash >> u16::BITS) as usize % COUNTERS];
        let tag = hash as u16 & !COUNT_MASK;
        let uses = if counter.get() & !COUNT_MASK == tag { (counter.get() & COUNT_MASK) + 1 } else { 1 };
        counter.set(tag | uses.min(HOT_USES));
        uses >= HOT_USES
    }

    pub(crate) fn count_read(&self, hash: u64) {
        if self.count_use(hash) {
            let mut wanted = self.wanted.borrow_mut();
            if wanted.len() < WANTED_MAX && !wanted.contains(&hash) {
                wanted.push(hash);
            }
        }
    }

    /// The values that readers have asked for. Also lets the counts lapse.
    pub(crate) fn take_wanted(&mut self, seconds: u32) -> Vec<u64> {
        if seconds.abs_diff(self.cleared_at_seconds) > 1 {
            self.cleared_at_seconds = seconds;
            self.counters.fill(Cell::new(0));
        }
        self.wanted.take()
    }

    pub(crate) fn len(&self) -> usize {
        self.plain.len()
    }

    pub(crate) fn bytes_of(&self, hash: u64) -> Option<usize> {
        self.plain.get(&hash).map(|bytes| *bytes as usize)
    }

    pub(crate) fn insert(&mut self, hash: u64, bytes: usize) {
        self.remove(hash);
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.plain.insert(hash, bytes);
        self.store.hot_bytes.fetch_add(bytes.into(), Relaxed);
    }

    /// Whether it was among the plain ones.
    pub(crate) fn remove(&mut self, hash: u64) -> bool {
        self.plain.remove(&hash).map(|bytes| self.store.hot_bytes.fetch_sub(bytes.into(), Relaxed)).is_some()
    }

    /// Each of the plain ones in turn.
    pub(crate) fn advance(&mut self) -> Option<u64> {
        let hash = *self.plain.range(self.hand..).chain(&self.plain).next()?.0;
        self.hand = hash.wrapping_add(1);
        Some(hash)
    }
}

impl Drop for HotValues {
    fn drop(&mut self) {
        self.store.hot_bytes.fetch_sub(self.plain.values().copied().map(u64::from).sum(), Relaxed);
    }
}
