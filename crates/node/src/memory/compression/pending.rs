//! Hot values, which become plain and later cool down, and long ones, which are compressed off the workers.

use super::{Compression, LOCK_COST, LOCK_WAIT, STEP_COST, Schedule, URGENT_LOCK_WAIT};
use std::sync::Weak;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::PartitionId;
use store::compression::Reuse;

/// In a cache, writers help with the long values once those that wait take this share of the limit.
const LONG_SHARE: u64 = 32;
/// A job for the long values lets other jobs run after so many.
const LONG_VALUES_MAX: usize = 32;

impl Compression {
    /// Whether [`Compression::follow_partitions`] has work.
    #[inline]
    pub(crate) fn has_news(&self) -> bool {
        self.compressor.pending().has_news()
    }

    /// Makes the values plain that readers have found hot, which costs less than they have spent on them, frees their
    /// plain copies of the others, and starts on the long ones. No partition may be locked.
    pub(crate) fn follow_partitions(&self) {
        let pending = self.compressor.pending();
        for (id, reuse) in pending.take_hot() {
            self.recoding(id.partition, Duration::ZERO, |state| state.store.make_plain(id, reuse));
        }
        for (id, db) in pending.take_copies() {
            if self.recoding(id, Duration::ZERO, |state| state.store.free_plain_copies(db, None)).is_none() {
                // The next review frees them. To ask again would keep this worker busy as long as the lock is held.
                pending.note_use();
            }
        }
        self.start_long_job();
    }

    /// A step of the review of hot values, if one has begun.
    pub(super) fn review_hot_values(&self, schedule: &mut Schedule, wait: Duration) {
        let (wall, partitions) = (self.node.clock.wall(), self.node.partition_locks().len());
        let is_due =
            |(db, work): &(&u8, &super::Work)| work.is_on && self.compressor.of(**db).all_hot_bytes() > 0;
        let mut cost = 0;
        while let Some(id) = schedule.hot_cursor.filter(|_| cost < STEP_COST) {
            self.recoding(id, wait, |state| {
                for (db, _) in schedule.stores.iter().filter(is_due) {
                    let budget = STEP_COST.saturating_sub(cost).max(STEP_COST / 2);
                    cost += state.store.review_hot_values(*db, wall, budget);
                }
            });
            cost += LOCK_COST;
            schedule.hot_cursor = (id.0 + 1 < partitions).then_some(PartitionId(id.0 + 1));
        }
    }

    /// A step towards no hot values in the stores that would refuse writes for them. False if they have none.
    pub(super) fn give_up_hot_values(&self, schedule: &mut Schedule, is_meant: &dyn Fn(&u8) -> bool) -> bool {
        let mut has_any = false;
        for (db, _) in schedule.stores.iter().filter(|(db, work)| is_meant(db) && work.is_on && !work.evicts)
        {
            let store = self.compressor.of(*db);
            Reuse::ALL.into_iter().for_each(|reuse| store.set_hot_bytes_max(reuse, 0));
            has_any |= store.all_hot_bytes() > 0;
        }
        if has_any {
            schedule.hot_cursor.get_or_insert_default();
            self.review_hot_values(schedule, LOCK_WAIT);
        }
        has_any && schedule.hot_cursor.is_some()
    }

    /// The long values that may wait without the help of writers.
    pub(super) fn long_bytes_max(&self, refuses_writes: bool) -> u64 {
        if refuses_writes { 0 } else { self.usage.limit() / LONG_SHARE }
    }

    /// Compresses a long value on this thread, and locks its partition only to copy it. False if none waits.
    pub(super) fn compress_long_value(&self) -> bool {
        let Some(id) = self.compressor.pending().take_long() else { return false };
        if let Some(mut value) =
            self.recoding(id.partition, URGENT_LOCK_WAIT, |state| state.store.copy_long(id)).flatten()
        {
            value.compress();
            self.recoding(id.partition, URGENT_LOCK_WAIT, |state| state.store.replace_long(&value));
        }
        true
    }

    pub(super) fn start_long_job(&self) {
        if self.compressor.pending().long_bytes() == 0 || self.has_long_job.swap(true, Relaxed) {
            return;
        }
        let this = Weak::clone(&self.this);
        self.node.platform.run_in_background(Box::new(move || {
            let Some(this) = this.upgrade() else { return };
            (0..LONG_VALUES_MAX).all(|_| this.compress_long_value());
            this.has_long_job.store(false, Relaxed);
            this.start_long_job();
        }));
    }
}
