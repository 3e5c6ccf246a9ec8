//! When a store is surveyed, and where the trainer gets its samples.

use super::review::Held;
use super::work::Work;
use super::{Compression, LOCK_WAIT, Schedule};
use crate::partition::{PartitionLocks, State};
use parking_lot::MutexGuard;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, PartitionId, Random};
use store::compression::{Codec, Sample, Samples, Trainer, Writes};

/// A survey is due once this share of a store has been written or removed; after a while, the second.
const TURNOVER: f64 = 1.0 / 16.0;
const SLOW_TURNOVER: f64 = 1.0 / 128.0;
const SLOW_PERIOD: Duration = Duration::from_secs(2);
/// A survey in vain doubles the first, up to so many times, and the next waits for so many times its duration,
/// for each store that has surveys to make.
const DOUBLINGS_MAX: u8 = 3;
const REST_FACTOR: u32 = 16;
const REST_MAX: Duration = Duration::from_secs(1);
/// In a store that is written while it evicts quickly or no longer grows, which may go on for ever, it doubles that rest too.
const STEADY_REST_MAX: Duration = Duration::from_secs(4);
/// One that evicts quickly updates its values only if that frees this share of it, or if former dictionaries take the
/// second share, or these bytes.
const OUTDATED_SHARE_MAX: f64 = 0.07;
const FORMER_SHARE: u64 = 64;
const FORMER_BYTES_MAX: u64 = 8 << 20;
/// What is copied under one lock, and most such steps of one draw.
const COPIED_COST: usize = 128 * 1024;
const COPIES_MAX: usize = 512;

/// The surveys of one database.
#[derive(Default)]
pub(super) struct Surveys {
    /// Since its compression began, or its last flush. Until then a pass would be in vain.
    pub(super) has_ended_once: bool,
    generation: u64,
    is_queued: bool,
    /// The last one has left families untried.
    has_more: bool,
    /// It has left outdated values to a pass that may have gone by them, so another follows that pass.
    follows_update: bool,
    /// The share of the data that has changed since the last one.
    turnover: f64,
    /// How many in a row have changed nothing.
    in_vain: u8,
    /// At the last review.
    keys: u64,
    bytes: u64,
    /// The keys when the last one began.
    surveyed_keys: u64,
    rests_until: Mono,
    trainer: Trainer,
}

impl Surveys {
    pub(super) fn note(&mut self, held: Held, generation: u64) {
        // A few large values may be most of a store.
        let by_keys = held.writes.max(self.keys.abs_diff(held.keys)) as f64 / held.keys as f64;
        self.turnover += by_keys.max(held.bytes.saturating_sub(self.bytes) as f64 / held.bytes as f64);
        (self.keys, self.bytes) = (held.keys, held.bytes);
        self.has_ended_once &= std::mem::replace(&mut self.generation, generation) == generation;
    }

    /// For a store that will soon refuse writes. If it has outgrown its last survey before the next is due, that is
    /// awaited like the first: a better dictionary may make room.
    pub(super) fn hurry(&mut self, now: Mono) {
        self.has_ended_once &= !self.has_grown() || now >= self.rests_until;
    }

    fn has_grown(&self) -> bool {
        self.keys as f64 > self.surveyed_keys as f64 * (1.0 + TURNOVER)
    }

    /// The database has another number, so a survey that was queued will not be its own.
    pub(super) fn forget_queued(&mut self) {
        self.is_queued = false;
    }

    pub(super) fn is_unfinished(&self) -> bool {
        let has_more = self.has_more || self.follows_update;
        !self.has_ended_once || self.is_queued || has_more || self.turnover >= self.turnover_max()
    }

    fn turnover_max(&self) -> f64 {
        TURNOVER * f64::from(1u8 << self.in_vain)
    }

    fn is_due(&self, now: Mono, is_updating: bool) -> bool {
        let enough =
            if now.since(self.rests_until) >= SLOW_PERIOD { SLOW_TURNOVER } else { self.turnover_max() };
        let has_more = self.has_more || self.follows_update && !is_updating;
        !self.is_queued
            && (!self.has_ended_once || now >= self.rests_until && (has_more || self.turnover >= enough))
    }
}

impl Compression {
    pub(super) fn start_surveys(&self, mut schedule: MutexGuard<'_, Schedule>, now: Mono) {
        let mut due = Vec::new();
        let is_due = |work: &Work| work.is_on && work.surveys.is_due(now, work.update.is_unfinished());
        for (db, work) in schedule.stores.iter_mut().filter(|(_, work)| is_due(work)) {
            work.surveys.is_queued = true;
            self.is_running.store(true, Relaxed);
            due.push(*db);
        }
        drop(schedule);
        for db in due {
            let this = std::sync::Weak::clone(&self.this);
            self.node.platform.run_in_background(Box::new(move || {
                let Some(this) = this.upgrade() else { return };
                if !this.survey(db, false) {
                    return;
                }
                this.compressor.pending().note_use();
                // A review looks at the tables of all stores, so one serves a row of surveys.
                let mut schedule = this.schedule.lock();
                if !schedule.stores.values().any(|work| work.surveys.is_queued) {
                    this.review(&mut schedule, this.node.clock.mono(), LOCK_WAIT);
                }
            }));
        }
    }

    /// Waits for the first surveys of these stores, or makes them on this thread.
    pub(super) fn await_first_surveys(&self, databases: &[u8]) {
        databases.iter().for_each(|db| _ = self.survey(*db, true));
        self.review(&mut self.schedule.lock(), self.node.clock.mono(), LOCK_WAIT);
    }

    /// Returns whether it has found something for a review.
    fn survey(&self, db: u8, is_only_first: bool) -> bool {
        let _surveying = self.surveying.lock();
        let (has_grown, turnover, mut trainer) = match self.schedule.lock().stores.get_mut(&db) {
            Some(work) if work.is_on && (work.awaits_survey() || !is_only_first) => {
                let (has_grown, surveys) = (work.surveys.has_grown(), &mut work.surveys);
                surveys.surveyed_keys = surveys.keys;
                (has_grown, std::mem::take(&mut surveys.turnover), std::mem::take(&mut surveys.trainer))
            }
            _ => return false,
        };
        let (locks, began) = (self.node.partition_locks(), self.node.clock.mono());
        let mut values = StoredValues::of(&locks, db);
        let survey = trainer.survey(&self.compressor, db, turnover, &mut values);

        let now = self.node.clock.mono();
        tracing::debug!(db, ?survey, time = ?now.since(began), "surveyed values for compression");
        let mut schedule = self.schedule.lock();
        let evicts_quickly = self.compressor.of(db).codec() == Codec::Lz4;
        let current_bytes = schedule.stores.keys().map(|db| self.compressor.of(*db).dictionary_bytes()).sum();
        let former_bytes = self.compressor.dictionary_bytes().saturating_sub(current_bytes);
        let others = schedule.stores.iter().filter(|(of, work)| **of != db && work.surveys.is_unfinished());
        let busy_stores = others.count() as u32 + 1;
        let Some(work) = schedule.stores.get_mut(&db).filter(|work| work.is_on) else { return false };
        let has_news = survey.has_changed || survey.has_plain || work.awaits_survey();
        let (has_changed, has_outdated) = if evicts_quickly {
            let are_former_large = former_bytes > FORMER_BYTES_MAX.min(values.sizes.0 / FORMER_SHARE);
            (survey.has_changed && are_former_large, survey.outdated_share > OUTDATED_SHARE_MAX)
        } else {
            (survey.has_changed, survey.has_outdated)
        };
        work.surveys.follows_update = has_outdated && !has_changed && work.update.is_unfinished();
        if has_changed || has_outdated && !work.update.is_unfinished() || work.awaits_survey() {
            work.update.begin(if values.sizes.1 > 0 || work.writes() != Writes::Plain {
                locks.len()
            } else {
                0
            });
        }
        if survey.has_plain && (survey.has_changed || !work.has_plain_values()) {
            work.expect_plain_values(locks.len());
        }
        let (bytes, saved) = values.sizes;
        work.saved_share = (saved + survey.reducible_bytes.min(bytes)) as f64 / (bytes + saved).max(1) as f64;
        let surveys = &mut work.surveys;
        surveys.in_vain = if survey.has_changed { 0 } else { DOUBLINGS_MAX.min(surveys.in_vain + 1) };
        (surveys.has_ended_once, surveys.trainer) = (true, trainer);
        surveys.is_queued &= is_only_first;
        surveys.has_more = survey.has_trained;
        let is_steady = turnover > 0.0 && (evicts_quickly || !has_grown && !surveys.has_more);
        let rest = now.since(began) * REST_FACTOR;
        let rest =
            if is_steady { (rest * (1 << surveys.in_vain)).min(STEADY_REST_MAX) } else { rest.min(REST_MAX) };
        surveys.rests_until = if survey.has_changed { now } else { now + rest * busy_stores };
        self.publish_urgency(&schedule);
        has_news
    }
}

/// The values of one database in all partitions.
struct StoredValues<'a> {
    locks: &'a PartitionLocks,
    db: u8,
    /// By partition.
    keys: Vec<u64>,
    /// Their memory, and what compression has saved of it.
    sizes: (u64, u64),
}

impl StoredValues<'_> {
    fn of(locks: &PartitionLocks, db: u8) -> StoredValues<'_> {
        let mut guard = crate::partition::CachedGuard::default();
        let mut values = StoredValues { locks, db, keys: vec![0; locks.len().into()], sizes: (0, 0) };
        for (id, keys) in (0..).zip(&mut values.keys) {
            let Some(State { store, .. }) = guard.switch_to(locks, PartitionId(id)) else { continue };
            *keys = store.len(db);
            values.sizes.0 += store.bytes_without_indexes(db);
            values.sizes.1 += store.compressed_totals(db).saved_bytes();
        }
        values
    }
}

impl Samples for StoredValues<'_> {
    /// Runs of neighbours, each from a partition that is chosen by the keys that it has left.
    fn draw(&mut self, visit: &mut dyn FnMut(Sample) -> ControlFlow<()>) -> f64 {
        // The same data gives the same samples, so that no chance is taken for drift.
        let mut random = Random::seeded(0);
        let (mut left, mut positions) = (self.keys.clone(), vec![0; self.keys.len()]);
        let mut seen = 0.0;
        for _ in 0..COPIES_MAX {
            let mut rank = random.below(left.iter().sum::<u64>().max(1));
            let chosen =
                left.iter().position(|keys| rank.checked_sub(*keys).map(|rest| rank = rest).is_none());
            let Some((at, handle)) =
                chosen.and_then(|at| Some((at, self.locks.get(PartitionId(at as u16))?)))
            else {
                break;
            };
            let mut samples = Vec::new();
            let walked =
                handle.state.lock().store.sample_values(self.db, positions[at], COPIED_COST, &mut samples);
            positions[at] = walked.next.unwrap_or(0);
            left[at] = walked.next.map_or(0, |_| left[at].saturating_sub(walked.keys));

            let len = samples.len();
            let last = samples.into_iter().position(|sample| visit(sample).is_break());
            seen += walked.keys as f64 * last.map_or(1.0, |last| (last + 1) as f64 / len as f64);
            if last.is_some() {
                break;
            }
        }
        self.keys.iter().sum::<u64>().max(1) as f64 / seen.max(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_ends_the_rest_but_churn_does_not() {
        for (keys, is_due) in [(1_000, false), (1_100, true)] {
            let mut surveys = Surveys {
                has_ended_once: true,
                turnover: 1.0,
                keys,
                surveyed_keys: 1_000,
                rests_until: Mono(2),
                ..Surveys::default()
            };
            surveys.hurry(Mono(1));
            assert_eq!(surveys.is_due(Mono(1), false), is_due);
        }
    }

    #[test]
    fn values_that_a_pass_may_have_missed_are_looked_for_when_it_ends() {
        let surveys = Surveys { has_ended_once: true, follows_update: true, ..Surveys::default() };
        assert!(surveys.is_unfinished() && !surveys.is_due(Mono(1), true) && surveys.is_due(Mono(1), false));
    }
}
