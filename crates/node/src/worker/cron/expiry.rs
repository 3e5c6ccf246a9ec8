//! Active expiry: expired keys are removed, as effects, from the partitions that this node is primary of.
//!
//! Twenty times a second a *round* begins, which goes through the worker's partitions until nothing is due.
//! On a node at rest it waits for the earliest deadline that the last round has seen.
//! It runs in slices, one per turn of the event loop, so that no client waits for more than one slice,
//! however many keys expire at the same moment. The loop does not sleep during a round.
//!
//! A slice is measured in keys, not time, so that simulations are deterministic. It grows with the time that
//! the rest of the turn took: a loop with long turns has few of them, and must not fall behind. A round that
//! has lasted long gets most of the time.
//!
//! All workers may write to one partition faster than its own worker can expire keys. When a partition has
//! had expired keys for as long, expiry is *behind*, and every worker goes through all partitions.
//!
//! Keys that were invalidated by tag or prefix go the same way, once a sweep has marked them as expired.

use crate::base::wakes;
use crate::partition::mutexes::PartitionHandle;
use crate::worker::cron::Cron;
use crate::worker::env::Env;
use crate::worker::notify::Notifications;
use crate::worker::queues::Queues;
use commands::events::Event;
use effect::INVALIDATED;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::{Mono, PartitionId, Wall};

/// Fewest keys per slice: about 50 us.
const KEYS_MIN: usize = 128;
/// Most keys per slice.
const KEYS_MAX: usize = 4_096;
/// Keys removed under one lock of a partition.
const KEYS_PER_LOCK_MAX: usize = 128;
/// Keys for each microsecond of other work: about a quarter of the thread's time.
const KEYS_PER_US: u64 = 1;
/// The rate once a round has lasted [`LONG_ROUND`]: over half of the time, and more than writes can add.
const KEYS_PER_US_LATE: u64 = 4;
/// Work, counted in keys, that may go into searching for a rare prefix until the next round is due.
const SEARCH_MAX: usize = 4_096;
const LONG_ROUND: Duration = Duration::from_secs(1);
/// Longest wait for a lock: a busy partition is seldom free but has most to expire; a script's is skipped.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

/// A worker's progress in expiry.
#[derive(Default)]
pub(crate) struct Expiry {
    /// When the current round began.
    round_at: Option<Mono>,
    /// When the last slice ended.
    slice_end: Mono,
    /// The partition of this worker, counted from its first, where the next slice begins.
    next: usize,
    /// Partitions in a row in which nothing more is due.
    clean: usize,
    /// Whether expiry was behind when a round was due last.
    is_behind: bool,
    /// A wait for a partition's lock timed out; do not wait again until the next round is due.
    is_impatient: bool,
    /// What was spent of [`SEARCH_MAX`].
    searched: usize,
    /// The earliest deadline in the partitions that the last round has looked at.
    next_due: Option<Wall>,
}

impl Expiry {
    pub(crate) fn is_under_way(&self) -> bool {
        self.round_at.is_some()
    }

    /// Starts a round with the next slice, unless one is in progress.
    fn begin(&mut self, now: Mono, is_behind: bool) {
        (self.is_impatient, self.is_behind, self.searched) = (false, is_behind, 0);
        if self.round_at.is_none() {
            (self.round_at, self.slice_end, self.clean) = (Some(now), now, 0);
            self.next_due = None;
        }
    }

    fn end(&mut self) {
        self.round_at = None;
    }

    /// Keys that the slice which begins now may remove.
    fn budget(&self, now: Mono) -> usize {
        let is_late = self.is_behind || self.round_at.is_some_and(|at| now.since(at) >= LONG_ROUND);
        let rate = if is_late { KEYS_PER_US_LATE } else { KEYS_PER_US };
        let others_us = now.as_micros().saturating_sub(self.slice_end.as_micros());
        usize::try_from(others_us.saturating_mul(rate)).unwrap_or(KEYS_MAX).clamp(KEYS_MIN, KEYS_MAX)
    }
}

impl Cron {
    /// Whether the last round has seen a deadline that is at most this far ahead.
    pub(crate) fn has_expiry_within(&self, env: &Env, time: Duration) -> bool {
        self.expiry.next_due.is_some_and(|at| Duration::from_millis(at.0.saturating_sub(env.wall.0)) <= time)
    }

    /// Begins a round if the partitions `may_have_changed`, or something in them is due.
    pub(crate) fn begin_expiry(&mut self, env: &Env, may_have_changed: bool) {
        if !may_have_changed && !self.has_expiry_within(env, Duration::ZERO) {
            return;
        }
        let is_behind = env.now.0 < env.shared.expiry_behind_until.load(Ordering::Relaxed);
        self.expiry.begin(env.now, is_behind);
    }

    /// Runs one slice of the current round; ends the round if nothing more is due.
    pub(crate) fn expire_slice(&mut self, env: &Env, queues: &mut Queues, notify: &mut Notifications) {
        let (me, workers) = if self.expiry.is_behind { (0, 1) } else { (env.index, env.node.config.workers) };
        let partition_locks = Arc::clone(&env.partition_locks);
        let mine = usize::from(partition_locks.len()).saturating_sub(me).div_ceil(workers);
        let mut budget = self.expiry.budget(env.now);
        while budget > 0 {
            if self.expiry.clean >= mine
                || !env.node.may_serve(env.now)
                || env.node.is_paused()
                || env.node.shortcuts.concern_site()
            {
                return self.expiry.end();
            }
            let index = self.expiry.next % mine;
            self.expiry.next = index + 1;
            let wanted = budget.min(KEYS_PER_LOCK_MAX);
            let id = u16::try_from(me + index * workers).expect("partitions are numbered by sixteen bits");
            let removed = partition_locks
                .get(PartitionId(id))
                .map_or(0, |handle| self.expire_in(env, queues, notify, handle, wanted));
            if removed > 0 {
                env.note_work();
            }
            budget = budget.saturating_sub(removed);
            self.expiry.clean = if removed < wanted { self.expiry.clean + 1 } else { 0 };
        }
        self.expiry.slice_end = env.node.clock.mono();
    }

    /// Removes up to `keys_max` expired keys and fields from one partition; returns the work in keys.
    fn expire_in(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        notify: &mut Notifications,
        handle: PartitionHandle<'_>,
        keys_max: usize,
    ) -> usize {
        let patience = if self.expiry.is_impatient { Duration::ZERO } else { LOCK_TIMEOUT };
        let Some(mut state) = handle.state.try_lock_for(patience) else {
            (self.expiry.is_impatient, self.expiry.next_due) = (true, Some(env.wall));
            return 0;
        };
        let swept = state.sweep(keys_max, self.expiry.searched < SEARCH_MAX, env.wall);
        self.expiry.searched += swept.searched;
        if state.primary().is_none() || state.is_handing_over {
            let garbage = state.store.take_garbage();
            drop(state);
            env.node.free(garbage);
            return swept.work;
        }
        state.maintain_cache_leases(env.wall);
        state.expire_invalidations(env.now);
        state.change_times.stamp(|| env.node.clock.mono());
        state.branches.history.forget_expired(env.wall);
        state.shrink_if_empty();
        let mut notes = env.node.events.enabled().is_on().then_some(notify.buffers().0);
        if let Some(notes) = &mut notes {
            notes.extend(swept.stale.iter().map(|(db, key)| Event::expired(*db, key)));
        }
        let removed =
            state.expire(env.wall, env.now, keys_max, env.node.stats.of(env.index), notes.as_deref_mut());
        let fields = state.expire_fields(env.wall, env.now, keys_max - removed, notes);
        self.expiry.next_due = self.expiry.next_due.into_iter().chain(state.store.next_due_of_any()).min();
        if removed + fields + swept.work == 0 {
            return 0;
        }
        if removed > 0 && swept.work > swept.searched && state.store.has_invalidations() {
            // Invalidated in a transaction, or under a former primary; the other partitions will be alike.
            env.memory.eviction.note_reclaimable(PartitionId(env.partition_locks.len() - 1));
        }
        let is_long_ago = |at: Wall| {
            at != INVALIDATED && Duration::from_millis(env.wall.0.saturating_sub(at.0)) >= LONG_ROUND
        };
        if removed == keys_max && state.store.next_deadline().is_some_and(is_long_ago) {
            env.shared.expiry_behind_until.store((env.now + LONG_ROUND).0, Ordering::Relaxed);
        }
        let to_replicate = state.has_peers() && !std::mem::replace(&mut state.is_replication_queued, true);
        let garbage = state.store.take_garbage();
        let mut woken = Vec::new();
        if !state.blocked.is_empty() {
            state.wake_blocked(env.wall, &mut woken);
        }
        env.node.events.note(notify.buffers().0);
        drop(state);
        queues.deliveries.extend(woken.into_iter().map(wakes));
        env.node.free(garbage);
        if to_replicate {
            queues.to_replicate.push(handle.id);
        }
        removed + fields + swept.work
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_grow_with_other_work_and_in_long_rounds() {
        let at = |us: u64| Mono(1_000_000_000 + us * 1_000);
        let mut expiry = Expiry::default();
        assert!(!expiry.is_under_way());
        expiry.begin(at(0), false);
        assert!(expiry.is_under_way());
        assert_eq!(expiry.budget(at(0)), KEYS_MIN);
        assert_eq!(expiry.budget(at(1_000)), 1_000);
        assert_eq!(expiry.budget(at(50_000)), KEYS_MAX);
        expiry.slice_end = at(1_000_000);
        expiry.begin(at(1_000_100), false);
        assert_eq!(expiry.budget(at(1_000_250)), 1_000, "the round has lasted for a second");
        expiry.end();
        assert!(!expiry.is_under_way());
        expiry.begin(at(2_000_000), false);
        assert_eq!(expiry.budget(at(2_000_200)), 200);
    }
}
