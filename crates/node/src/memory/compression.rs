//! When a node compresses, and how fast (`docs/internals/design/0033-compression.md`).
//!
//! A value goes from plain to compressed to evicted, and takes each step only for lack of room. A *review* turns
//! stores on and off, and a *survey* trains their dictionaries off the workers. Near a limit, a *pass* compresses the
//! coldest plain values. Once none are left, the partitions compress what is written by themselves.

mod codec;
mod pending;
mod review;
mod training;
mod work;

use self::work::Work;
use crate::memory::store_limits::StoreLimits;
use crate::memory::usage::Usage;
use crate::partition::State;
use crate::shared::local_node::LocalNode;
use cluster::ClusterMap;
use commands::info::CompressionInfo;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use stdx::{Mono, PartitionId};
use store::compression::{CompressedTotals, Compressor};

/// The bytes that one step compresses, in about 0.25 ms, and the pause after a step.
const STEP_COST: usize = 48 * 1024;
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// Locking a partition counts as compressing so many bytes.
const LOCK_COST: usize = 64;
/// How long a step waits for a partition: in the background, and when the alternative is to evict.
const LOCK_WAIT: Duration = Duration::from_millis(1);
const URGENT_LOCK_WAIT: Duration = Duration::from_millis(40);

/// Cold values are compressed from this share of a limit on, and writers help.
const TIGHT_FILL: f64 = 0.95;
/// From this one on, writers also do what frees little, unless keys may be evicted instead.
const CRITICAL_FILL: f64 = 0.98;
/// Most steps for one command, and the same if the limit is passed.
const STEPS_MAX: usize = 16;
const OVERDUE_STEPS_MAX: usize = 256;

/// The compression of a node.
pub(crate) struct Compression {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    store_limits: Arc<StoreLimits>,
    /// For jobs on other threads.
    this: Weak<Compression>,
    pub(crate) compressor: Arc<Compressor>,
    /// Locked before any partition.
    schedule: Mutex<Schedule>,
    /// Locked during a survey, and before `schedule`.
    surveying: Mutex<()>,
    rules: Mutex<review::Rules>,
    /// A limit or rule has changed since the last review.
    is_outdated: AtomicBool,
    /// A survey or a pass is under way.
    is_running: AtomicBool,
    /// A job for the long values is queued or running.
    has_long_job: AtomicBool,
    /// Above this usage a writer has to call [`Compression::compress_for`].
    urgent_above: AtomicU64,
    /// By database: whether much memory may still be freed by compression.
    may_gain: [AtomicBool; 256],
    /// By database: [`Work::saved_share`], as the bits of an `f32`.
    saved_shares: [AtomicU32; 256],
}

#[derive(Default)]
struct Schedule {
    /// The databases with data that compress or have compressed values.
    stores: BTreeMap<u8, Work>,
    /// Whether the partitions have the compressor.
    is_attached: bool,
    /// Whether the node is so full that `auto` trains dictionaries.
    is_tight: bool,
    review_at: Mono,
    /// The usage at the last review.
    reviewed_bytes: u64,
    step_at: Mono,
    /// The next partition whose hot values are reviewed.
    hot_cursor: Option<PartitionId>,
    /// Writes that go on during a pass must not take the node above its limit, or above this.
    ceiling: u64,
}

impl Compression {
    pub(super) fn new(
        node: &Arc<LocalNode>,
        usage: &Arc<Usage>,
        store_limits: &Arc<StoreLimits>,
    ) -> Arc<Compression> {
        Arc::new_cyclic(|this| Compression {
            this: Weak::clone(this),
            node: Arc::clone(node),
            usage: Arc::clone(usage),
            store_limits: Arc::clone(store_limits),
            compressor: Arc::clone(&usage.compressor),
            schedule: Mutex::default(),
            surveying: Mutex::default(),
            rules: Mutex::default(),
            is_outdated: true.into(),
            is_running: false.into(),
            has_long_job: false.into(),
            urgent_above: 0.into(),
            may_gain: [const { AtomicBool::new(false) }; _],
            saved_shares: [const { AtomicU32::new(0) }; _],
        })
    }

    /// Has the next writer, or else the next turn, begin a review.
    pub(crate) fn review_soon(&self) {
        self.is_outdated.store(true, Relaxed);
        self.urgent_above.store(0, Relaxed);
    }

    /// Whether a limit or rule has changed since the last review.
    #[inline]
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Relaxed)
    }

    pub(super) fn is_running(&self) -> bool {
        self.is_running.load(Relaxed) || self.compressor.pending().long_bytes() > 0
    }

    /// Whether [`Compression::compress_for`] has work at this usage.
    #[inline]
    pub(crate) fn is_urgent_at(&self, used: u64) -> bool {
        used > self.urgent_above.load(Relaxed)
            || self.compressor.pending().long_bytes() > 0 && self.fill_at(used) >= CRITICAL_FILL
    }

    /// Whether cold values are compressed once this share of a limit is used.
    pub(super) fn is_needed_at(fill: f64) -> bool {
        fill >= TIGHT_FILL
    }

    /// What other nodes count of a usage that is being compressed, so that they evict nothing for it.
    pub(super) fn expected(used: u64, limit: u64) -> u64 {
        used.min(share(limit, TIGHT_FILL))
    }

    /// About the memory that the cold values of a partition would free, if room were needed.
    pub(super) fn reducible_bytes(&self, store: &store::Partition) -> u64 {
        if self.usage.reducible_bytes() == 0 {
            return 0;
        }
        let of = |db: u8| {
            let saved_share = f32::from_bits(self.saved_shares[usize::from(db)].load(Relaxed));
            work::reducible_bytes(
                store.bytes_without_indexes(db),
                store.compressed_totals(db),
                saved_share.into(),
            )
        };
        store.used_databases().map(of).sum()
    }

    pub(crate) fn info(&self, values: CompressedTotals, mode: stdx::stores::Compression) -> CompressionInfo {
        CompressionInfo {
            mode: mode.name(),
            is_running: self.is_running(),
            values,
            hot_bytes: self.compressor.hot_bytes(),
            reducible_bytes: self.usage.reducible_bytes(),
            dictionaries: self.compressor.dictionaries(),
            dictionary_bytes: self.compressor.dictionary_bytes(),
        }
    }

    pub(crate) fn follow_map(&self, map: &ClusterMap, me: stdx::NodeId) {
        if self.rules.lock().follow_map(map, me) {
            self.review_soon();
        }
    }

    pub(super) fn follow_limits(&self, limits: &crate::Limits) {
        if self.rules.lock().follow_limits(limits) {
            self.review_soon();
        }
    }

    /// Does what is due in the background. Returns when to come again, and whether that is worth waking a worker.
    pub(crate) fn work_in_background(&self, now: Mono) -> (Mono, bool) {
        let Some(mut schedule) = self.schedule.try_lock() else {
            return (now + STEP_PAUSE, self.is_running.load(Relaxed));
        };
        if now >= schedule.review_at || self.is_outdated() {
            self.review_if_changed(&mut schedule, now);
        }
        let is_due = |db: u8, work: &Work| work.has_step(self.lacks_room(db, work));
        if now >= schedule.step_at && schedule.is_attached {
            schedule.step_at = now + STEP_PAUSE;
            self.review_hot_values(&mut schedule, Duration::ZERO);
            let due = schedule.stores.iter_mut().filter(|(db, work)| is_due(**db, work));
            if let Some((db, work)) = due.max_by_key(|(_, work)| work.priority()) {
                self.step(*db, work, self.lacks_room(*db, work), Duration::ZERO);
            }
            self.publish_urgency(&schedule);
        }
        let is_busy =
            schedule.hot_cursor.is_some() || schedule.stores.iter().any(|(db, work)| is_due(*db, work));
        let next = if is_busy { schedule.step_at } else { schedule.review_at };
        self.start_jobs(schedule, now);
        (next, is_busy)
    }

    /// Compresses for a moment, before `bytes` are stored. True if more will be freed soon, so that nothing has to
    /// be evicted. No partition may be locked.
    #[cold]
    pub(crate) fn compress_for(&self, bytes: u64, now: Mono) -> bool {
        let schedule = self.compress_urgently(None, now, &|| self.fill_at(self.usage.kept_bytes() + bytes));
        let most = self.usage.limit().max(schedule.ceiling);
        let goes_on = schedule.stores.values().any(Work::is_gaining) && self.usage.kept_bytes() <= most;
        self.start_jobs(schedule, now);
        goes_on
    }

    /// Makes a review that a change has asked for now. No partition may be locked.
    #[inline]
    pub(crate) fn heed_new_rules(&self) {
        if self.is_outdated() {
            self.review(&mut self.schedule.lock(), self.node.clock.mono(), LOCK_WAIT);
        }
    }

    /// Like [`Compression::compress_for`], for a store that is near its limit. True only while it is too full.
    pub(crate) fn compress_store(&self, db: u8, now: Mono) -> bool {
        let fill = || self.store_limits.fill(db).unwrap_or(0.0);
        let may_gain = self.may_gain(db) || self.is_outdated() || self.compressor.pending().long_bytes() > 0;
        if !may_gain || fill() < review::START_FILL {
            return false;
        }
        let schedule = self.compress_urgently(Some(db), now, &fill);
        let goes_on = schedule.stores.get(&db).is_some_and(Work::is_gaining) && fill() >= TIGHT_FILL;
        self.start_jobs(schedule, now);
        goes_on
    }

    /// Whether a store is about to get much smaller, or will if it fills up.
    pub(super) fn may_gain(&self, db: u8) -> bool {
        self.may_gain[usize::from(db)].load(Relaxed)
    }

    /// The share of `maxmemory` that this is; 0 without a limit.
    fn fill_at(&self, used: u64) -> f64 {
        Some(self.usage.limit()).filter(|limit| *limit > 0).map_or(0.0, |limit| used as f64 / limit as f64)
    }

    /// Whether the last review has found much memory free, so that it may have missed stores that fill the node now.
    fn had_room(&self, schedule: &Schedule) -> bool {
        self.fill_at(schedule.reviewed_bytes) < review::ROOMY_FILL
    }

    /// Whether the cold values of a store are to be compressed now.
    fn lacks_room(&self, db: u8, work: &Work) -> bool {
        work.is_eager
            || self.fill_at(self.usage.kept_bytes()) >= TIGHT_FILL
            || work.fill_of_copies.is_some_and(|of_copies| {
                of_copies.max(self.store_limits.fill(db).unwrap_or(0.0)) >= TIGHT_FILL
            })
    }

    /// Brings the `fill` of one store, or of the node, nearer to [`TIGHT_FILL`].
    fn compress_urgently(
        &self,
        only: Option<u8>,
        now: Mono,
        fill: &dyn Fn() -> f64,
    ) -> MutexGuard<'_, Schedule> {
        let is_meant = |db: &u8| only.is_none_or(|only| only == *db);
        let mut schedule = self.schedule.lock();
        let is_on = only.map_or(schedule.is_tight, |db| self.compressor.of(db).is_on());
        let has_grown = only.map_or(self.had_room(&schedule), |db| {
            !schedule.stores.contains_key(&db) && self.compressor.pending().take_use()
        });
        if (!is_on || has_grown) && fill() >= review::START_FILL
            || now >= schedule.review_at
            || self.is_outdated()
        {
            self.review(&mut schedule, now, URGENT_LOCK_WAIT);
        }
        if fill() >= TIGHT_FILL {
            let untrained = schedule.stores.iter().filter(|(db, work)| is_meant(db) && work.awaits_survey());
            let untrained: Vec<u8> = untrained.map(|(db, _)| *db).collect();
            if !untrained.is_empty() {
                MutexGuard::unlocked(&mut schedule, || self.await_first_surveys(&untrained));
            }
        }

        let allowed_fill = if only.is_none() { self.fill_at(schedule.ceiling).max(1.0) } else { 1.0 };
        for step in 0..OVERDUE_STEPS_MAX {
            let fill = fill();
            if fill < TIGHT_FILL || step >= STEPS_MAX && fill <= allowed_fill {
                break;
            }
            if !self.step_urgently(&mut schedule, &is_meant, fill >= CRITICAL_FILL) {
                break;
            }
        }
        self.publish_urgency(&schedule);
        schedule
    }

    /// False if nothing is left that a writer should wait for.
    fn step_urgently(
        &self,
        schedule: &mut MutexGuard<'_, Schedule>,
        is_meant: &dyn Fn(&u8) -> bool,
        is_critical: bool,
    ) -> bool {
        let refuses = schedule.stores.iter().any(|(db, work)| is_meant(db) && !work.evicts);
        if self.compressor.pending().long_bytes() > self.long_bytes_max(refuses) {
            return is_critical && MutexGuard::unlocked(schedule, || self.compress_long_value());
        }
        let is_due = |work: &Work| work.has_step(true) && (work.is_gaining() || is_critical && !work.evicts);
        let due = schedule.stores.iter_mut().filter(|(db, work)| is_meant(db) && work.is_on && is_due(work));
        if let Some((db, work)) = due.max_by_key(|(_, work)| work.priority()) {
            self.step(*db, work, true, URGENT_LOCK_WAIT);
            return true;
        }
        is_critical && self.give_up_hot_values(schedule, is_meant)
    }

    /// Tells writers from where on they have to help.
    fn publish_urgency(&self, schedule: &Schedule) {
        let Compression { urgent_above, may_gain, is_running, .. } = self;
        let runs = |(db, work): (&u8, &Work)| {
            work.has_step(self.lacks_room(*db, work)) || work.is_on && work.surveys.is_unfinished()
        };
        is_running.store(schedule.stores.iter().any(runs), Relaxed);
        for (db, work) in schedule.stores.iter().filter(|(_, work)| work.is_on) {
            may_gain[usize::from(*db)].store(work.is_gaining(), Relaxed);
            self.compressor.of(*db).set_writes(work.writes());
        }
        let has_reserve = |(db, work): (&u8, &Work)| {
            work.is_on && !work.evicts && (work.has_step(true) || self.compressor.of(*db).all_hot_bytes() > 0)
        };
        let limit = self.usage.limit();
        let above = match limit {
            _ if self.is_outdated() => 0,
            0 => u64::MAX,
            _ if !schedule.is_tight => share(limit, review::START_FILL),
            _ if self.had_room(schedule) || schedule.stores.values().any(Work::is_gaining) => {
                share(limit, TIGHT_FILL)
            }
            _ if schedule.stores.iter().any(has_reserve) => share(limit, CRITICAL_FILL),
            _ => u64::MAX,
        };
        // Every write reads it.
        if urgent_above.load(Relaxed) != above {
            urgent_above.store(above, Relaxed);
        }
    }

    /// Starts what runs on another thread.
    fn start_jobs(&self, schedule: MutexGuard<'_, Schedule>, now: Mono) {
        self.start_surveys(schedule, now);
        self.start_long_job();
    }

    /// `None` if the partition stays locked for longer than `wait`.
    fn recoding<T>(
        &self,
        id: PartitionId,
        wait: Duration,
        recode: impl FnOnce(&mut State) -> T,
    ) -> Option<T> {
        let locks = self.node.partition_locks();
        let mut state = locks.get(id)?.state.try_lock_for(wait)?;
        let result = recode(&mut state);
        state.recount_data();
        Some(result)
    }
}

fn share(bytes: u64, fill: f64) -> u64 {
    (bytes as f64 * fill) as u64
}
