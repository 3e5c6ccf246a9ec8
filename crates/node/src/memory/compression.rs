//! When a node compresses, and how fast (`docs/design/0033-compression.md`).
//!
//! Writes compress their own values. This drives the rest: a *review* turns stores on and off, a *survey* trains
//! their dictionaries off the workers, and a *pass* brings older values up to date.

mod review;
mod training;

use crate::memory::store_limits::StoreLimits;
use crate::memory::usage::Usage;
use crate::partition::State;
use crate::shared::local_node::LocalNode;
use cluster::ClusterMap;
use commands::info::CompressionInfo;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;
use stdx::{Mono, PartitionId};
use store::compression::{CompressedTotals, Compressor, Trainer};

/// The bytes that one step compresses, in about 0.25 ms, and the pause after a step.
const STEP_COST: usize = 48 * 1024;
const STEP_PAUSE: Duration = Duration::from_millis(1);
/// Locking a partition counts as compressing so many bytes.
const LOCK_COST: usize = 64;
/// How long a step waits for a partition: in the background, and when the alternative is to evict.
const LOCK_WAIT: Duration = Duration::from_millis(1);
const URGENT_LOCK_WAIT: Duration = Duration::from_millis(40);

/// From this fill on, writers do as much of a pass as frees what they write.
const URGENT_FILL: f64 = 0.8;
/// From this fill on, writers free more than they write, and wait for the first dictionary.
const CRITICAL_FILL: f64 = 0.95;
/// Most steps for one command, at an urgent and at a critical fill.
const URGENT_STEPS_MAX: usize = 2;
const CRITICAL_STEPS_MAX: usize = 16;
/// A pass is left to the background while so many steps in a row have freed less than this share of their cost.
const POOR_STEPS_MAX: u32 = 16;
const POOR_SHARE: usize = 16;

/// The compression of a node.
pub(crate) struct Compression {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    store_limits: Arc<StoreLimits>,
    /// For surveys on other threads.
    this: Weak<Compression>,
    pub(crate) compressor: Arc<Compressor>,
    /// Locked before any partition.
    schedule: Mutex<Schedule>,
    /// Locked during a survey, and before `schedule`.
    trainers: Mutex<BTreeMap<u8, Trainer>>,
    rules: Mutex<review::Rules>,
    /// A limit or rule has changed since the last review.
    is_outdated: AtomicBool,
    /// A survey or a pass is under way.
    is_running: AtomicBool,
    /// Above this usage a writer has to call [`Compression::compress_for`].
    urgent_above: AtomicU64,
    /// By database: whether much memory may still be freed by compression.
    may_gain: [AtomicBool; 256],
}

#[derive(Default)]
struct Schedule {
    /// The databases with data that compress or have compressed values.
    stores: BTreeMap<u8, Work>,
    /// Whether the partitions have the compressor.
    is_attached: bool,
    /// Whether the node is so full that `auto` compresses.
    is_tight: bool,
    review_at: Mono,
    step_at: Mono,
    /// The next partition whose hot values are reviewed.
    hot_cursor: Option<PartitionId>,
    /// Writes that go on during a pass must not take the node above its limit, or above this.
    ceiling: u64,
}

/// What is to be done for one database.
#[derive(Default)]
struct Work {
    is_on: bool,
    /// The pass goes round the partitions, so that a new request repeats last what it has just done.
    partition: u16,
    position: u64,
    partitions_left: u32,
    poor_steps: u32,
    surveys: training::Surveys,
}

impl Work {
    fn begin_pass(&mut self, partitions: u16) {
        self.partitions_left = u32::from(partitions) + u32::from(self.position > 0);
        self.poor_steps = 0;
    }

    fn awaits_survey(&self) -> bool {
        self.is_on && !self.surveys.has_ended_once
    }

    fn has_step(&self) -> bool {
        self.partitions_left > 0 && !self.awaits_survey()
    }

    fn is_gaining(&self) -> bool {
        self.awaits_survey() || self.is_on && self.partitions_left > 0 && self.poor_steps < POOR_STEPS_MAX
    }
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
            trainers: Mutex::default(),
            rules: Mutex::default(),
            is_outdated: true.into(),
            is_running: false.into(),
            urgent_above: 0.into(),
            may_gain: [const { AtomicBool::new(false) }; _],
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
        self.is_running.load(Relaxed)
    }

    /// Whether [`Compression::compress_for`] has work at this usage.
    #[inline]
    pub(crate) fn is_urgent_at(&self, used: u64) -> bool {
        used > self.urgent_above.load(Relaxed)
    }

    /// Whether a store is about to get much smaller, or will if it fills up.
    pub(crate) fn may_gain(&self, db: u8) -> bool {
        self.may_gain[usize::from(db)].load(Relaxed)
    }

    /// Whether this node is compressing its part of a store.
    pub(super) fn is_shrinking(&self, db: u8) -> bool {
        self.may_gain(db) && self.compressor.of(db).is_on.load(Relaxed)
    }

    /// What other nodes are told of a usage that is being compressed, so that they evict nothing for it.
    pub(super) fn expected(used: u64, limit: u64) -> u64 {
        used.min(share(limit, CRITICAL_FILL))
    }

    pub(crate) fn info(&self, values: CompressedTotals, mode: stdx::stores::Compression) -> CompressionInfo {
        CompressionInfo {
            mode: mode.name(),
            is_running: self.is_running(),
            values,
            hot_bytes: self.compressor.hot_bytes(),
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
            return (now + STEP_PAUSE, true);
        };
        if now >= schedule.review_at || self.is_outdated() {
            self.review(&mut schedule, now, LOCK_WAIT);
        }
        if now >= schedule.step_at && schedule.is_attached {
            schedule.step_at = now + STEP_PAUSE;
            self.review_hot_values(&mut schedule);
            let due = schedule.stores.iter_mut().filter(|(_, work)| work.has_step());
            if let Some((db, work)) = due.min_by_key(|(_, work)| work.poor_steps) {
                self.step_pass(*db, work, Duration::ZERO);
            }
            self.publish_urgency(&schedule, None);
        }
        let is_busy = schedule.hot_cursor.is_some() || schedule.stores.values().any(Work::has_step);
        let next = if is_busy { schedule.step_at } else { schedule.review_at };
        self.start_surveys(schedule, now);
        (next, is_busy)
    }

    /// Compresses for a moment, before `bytes` are stored. True if more will be freed soon, so that nothing has to
    /// be evicted. No partition may be locked.
    #[cold]
    pub(crate) fn compress_for(&self, bytes: u64, now: Mono) -> bool {
        let limit = Some(self.usage.limit()).filter(|limit| *limit > 0).unwrap_or(u64::MAX);
        let before = self.usage.kept_bytes();
        let fill = || (self.usage.kept_bytes() + bytes) as f64 / limit as f64;
        let schedule = self.compress_urgently(None, now, &fill);
        self.publish_urgency(&schedule, Some(before));
        let goes_on = schedule.stores.values().any(Work::is_gaining)
            && self.usage.kept_bytes() <= limit.max(schedule.ceiling);
        self.start_surveys(schedule, now);
        goes_on
    }

    /// Makes a review that a change has asked for now. No partition may be locked.
    #[inline]
    pub(crate) fn heed_new_rules(&self) {
        if self.is_outdated() {
            self.review(&mut self.schedule.lock(), self.node.clock.mono(), LOCK_WAIT);
        }
    }

    /// Like [`Compression::compress_for`], for a store that is near its limit.
    pub(crate) fn compress_store(&self, db: u8, now: Mono) -> bool {
        let fill = || self.store_limits.fill(db).unwrap_or(0.0);
        if !(self.may_gain(db) || self.is_outdated()) || fill() < review::START_FILL {
            return false;
        }
        let schedule = self.compress_urgently(Some(db), now, &fill);
        self.publish_urgency(&schedule, None);
        let goes_on = schedule.stores.get(&db).is_some_and(Work::is_gaining);
        self.start_surveys(schedule, now);
        goes_on
    }

    /// Brings the `fill` of one store, or of the node, nearer to [`URGENT_FILL`].
    fn compress_urgently(
        &self,
        only: Option<u8>,
        now: Mono,
        fill: &dyn Fn() -> f64,
    ) -> parking_lot::MutexGuard<'_, Schedule> {
        let is_meant = |db: &u8| only.is_none_or(|only| only == *db);
        let mut schedule = self.schedule.lock();
        let is_on = only.map_or(schedule.is_tight, |db| self.compressor.of(db).is_on.load(Relaxed));
        if !is_on && fill() >= review::START_FILL || now >= schedule.review_at || self.is_outdated() {
            self.review(&mut schedule, now, URGENT_LOCK_WAIT);
        }

        let is_critical = fill() >= CRITICAL_FILL;
        if is_critical {
            let untrained = schedule.stores.iter().filter(|(db, work)| is_meant(db) && work.awaits_survey());
            let untrained: Vec<u8> = untrained.map(|(db, _)| *db).collect();
            parking_lot::MutexGuard::unlocked(&mut schedule, || {
                untrained.into_iter().for_each(|db| self.await_first_survey(db));
            });
        }
        let steps = if is_critical { CRITICAL_STEPS_MAX } else { URGENT_STEPS_MAX };
        let aim = if is_critical { CRITICAL_FILL } else { URGENT_FILL };
        for _ in (0..steps).take_while(|_| fill() >= aim) {
            let mut due = schedule.stores.iter_mut().filter(|(db, work)| is_meant(db) && work.has_step());
            let Some((db, work)) = due.find(|(_, work)| work.is_gaining()) else { break };
            self.step_pass(*db, work, URGENT_LOCK_WAIT);
        }
        schedule
    }

    /// Tells writers from where on they have to help. After their help, they may use up what it has freed.
    fn publish_urgency(&self, schedule: &Schedule, used_before_help: Option<u64>) {
        let Compression { urgent_above, may_gain, is_running, .. } = self;
        is_running.store(
            schedule
                .stores
                .values()
                .any(|work| work.has_step() || work.is_on && work.surveys.is_unfinished()),
            Relaxed,
        );
        for (db, work) in schedule.stores.iter().filter(|(_, work)| work.is_on) {
            may_gain[usize::from(*db)].store(work.is_gaining(), Relaxed);
        }
        let limit = self.usage.limit();
        let (urgent, critical) = (share(limit, URGENT_FILL), share(limit, CRITICAL_FILL));
        let mut gaining = schedule.stores.values().filter(|work| work.is_gaining());
        let above = match used_before_help.unwrap_or(urgent_above.load(Relaxed)) {
            _ if self.is_outdated() => 0,
            _ if limit == 0 => u64::MAX,
            _ if !schedule.is_tight => share(limit, review::START_FILL),
            used if gaining.clone().any(Work::has_step) => used.clamp(urgent, critical),
            _ if gaining.next().is_some() => critical,
            _ => u64::MAX,
        };
        urgent_above.store(above, Relaxed);
    }

    fn step_pass(&self, db: u8, work: &mut Work, wait: Duration) {
        let partitions = self.node.partition_locks().len();
        let (mut cost, mut freed) = (0, 0);
        while cost < STEP_COST && work.partitions_left > 0 {
            let walked = self.recoding(PartitionId(work.partition), wait, |state| {
                let before = state.store.data_bytes(db);
                let walked = state.store.recompress(db, work.position, STEP_COST - cost);
                freed += before.saturating_sub(state.store.data_bytes(db));
                walked
            });
            let Some(walked) = walked else { return };
            cost += walked.cost + LOCK_COST;
            work.position = walked.next.unwrap_or(0);
            if walked.next.is_none() {
                work.partition = (work.partition + 1) % partitions;
                work.partitions_left -= 1;
            }
        }
        work.poor_steps =
            if freed < (cost / POOR_SHARE) as u64 { work.poor_steps.saturating_add(1) } else { 0 };
    }

    fn review_hot_values(&self, schedule: &mut Schedule) {
        let (wall, partitions) = (self.node.clock.wall(), self.node.partition_locks().len());
        let mut cost = 0;
        while let Some(id) = schedule.hot_cursor.filter(|_| cost < STEP_COST) {
            self.recoding(id, Duration::ZERO, |state| {
                for db in state.store.used_databases() {
                    cost += state.store.review_hot_values(
                        db,
                        wall,
                        STEP_COST.saturating_sub(cost).max(STEP_COST / 2),
                    );
                }
            });
            cost += LOCK_COST;
            schedule.hot_cursor = (id.0 + 1 < partitions).then_some(PartitionId(id.0 + 1));
        }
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
