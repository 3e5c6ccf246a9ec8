//! What a primary remembers of the recent past, so that time follows the serial order (`transaction::time`).
//!
//! A transaction keeps one time, but locks its keys one after another. A key that it locks late may have
//! expired since, or have been written by a script with a later `TIME`. An answer here may restart a
//! transaction without need, but never lets one go on that has to restart.

use crate::base::TransactionId;
use crate::partition::{ALL_KEYS, State};
use commands::context::Touched;
use effect::{Effect, Metadata};
use std::collections::VecDeque;
use stdx::{Clock, Wall, planted};

/// How many expired keys a partition remembers.
const EXPIRED_KEYS_MAX: usize = 256;
/// They are forgotten once none has expired for this long. Few transactions are older.
const EXPIRED_LIFE_MS: u64 = 1_000;
/// A `TIME` this far ahead of the primary's clock came from a wrong clock, and does not hold later ones back.
const SKEW_US_MAX: u64 = 60_000_000;
/// The two clocks are not read at one instant. No client gets a reply and sends a write in this time.
const READING_ERROR_US: u64 = 10;
const BUCKETS: usize = 64;

/// The past of one partition since this node became its primary.
#[derive(Default)]
pub(crate) struct History {
    /// The hashes of the keys that were removed last, each with its expiry time.
    expired: VecDeque<(u64, Wall)>,
    /// The latest of those times.
    expired_at: Wall,
    /// Keys that expired up to this time may be missing from `expired`.
    forgotten_until: Wall,
    /// The last time at which a command has passed over expired keys that stayed.
    hidden_at: Wall,
    /// The latest `TIME` of any script that has used the partition, and of one under an earlier primary.
    latest_us: u64,
    inherited_us: u64,
    /// The same for the scripts that have written a key, by its hash.
    written_us: Option<Box<[u64; BUCKETS]>>,
}

impl History {
    /// A key, or some of its fields, expired at `at` and is being removed at `now`.
    pub(crate) fn note_expired(&mut self, hash: u64, at: Wall, now: Wall) {
        if self.expired.len() == EXPIRED_KEYS_MAX
            && let Some((_, oldest)) = self.expired.pop_front()
        {
            // Capped, so that a time from before the clock was set back does not mask later ones.
            self.forgotten_until = self.forgotten_until.max(oldest).min(now);
        }
        self.expired.push_back((hash, at));
        self.expired_at = self.expired_at.max(at);
    }

    /// Frees the list of expired keys once it is old.
    pub(crate) fn forget_expired(&mut self, now: Wall) {
        if !self.expired.is_empty() && now.0.saturating_sub(self.expired_at.0) > EXPIRED_LIFE_MS {
            self.forgotten_until = self.forgotten_until.max(self.expired_at).min(now);
            self.expired = VecDeque::new();
        }
    }

    /// A command has seen the keys that expired by `now` as missing, and has not removed them all.
    pub(crate) fn note_hidden(&mut self, now: Wall) {
        self.hidden_at = self.hidden_at.max(now);
    }

    /// False if no key has been seen to expire after `time`.
    #[inline]
    pub(crate) fn has_expiries_after(&self, time: Wall) -> bool {
        self.expired_at.max(self.forgotten_until).max(self.hidden_at) > time
    }

    fn note_script(&mut self, time_us: u64, written: &[Touched]) {
        // The newer time wins over one that it was allowed to ignore.
        let raise = |known_us: &mut u64| *known_us = trusted(*known_us, time_us).max(time_us);
        raise(&mut self.latest_us);
        for touched in written {
            let buckets = self.written_us.get_or_insert_with(|| Box::new([0; BUCKETS]));
            match touched.place.1 {
                ALL_KEYS => buckets.iter_mut().for_each(raise),
                hash => raise(&mut buckets[bucket_of(hash)]),
            }
        }
    }
}

/// A key that a transaction has just locked.
#[derive(Clone, Copy)]
pub(crate) struct LockedKey<'a> {
    pub(crate) db: u8,
    /// Its hash, or [`ALL_KEYS`].
    pub(crate) hash: u64,
    /// `None` if only the hash is known.
    pub(crate) name: Option<&'a [u8]>,
}

impl State {
    /// This node has become the primary: it cannot tell which keys its predecessor has used, or removed.
    pub(super) fn inherit_history(&mut self, now: Wall) {
        let history = &mut self.branches.history;
        history.inherited_us =
            if planted("forget-the-time-at-failover") { 0 } else { self.store.script_time_us() };
        history.latest_us = history.inherited_us;
        if self.store.used_databases().any(|db| self.store.may_have_due(db, now)) {
            history.forgotten_until = now;
        }
    }

    /// Whether a key may have been removed that was still alive at `time`.
    pub(crate) fn has_removed_since(&self, key: LockedKey<'_>, time: Wall, now: Wall) -> bool {
        let history = &self.branches.history;
        let is_since = |at: Wall| time < at && at <= now;
        let is_missing =
            || key.name.is_none_or(|name| self.store.peek(key.db, name, key.hash, time).is_none());
        let is_it = |(hash, at): &(u64, Wall)| (*hash == key.hash || key.hash == ALL_KEYS) && is_since(*at);
        history.expired_at > time && history.expired.iter().any(is_it)
            || is_since(history.forgotten_until) && is_missing()
    }

    /// Whether a command may have seen a key as expired that is still stored, and alive at `time`.
    pub(crate) fn has_hidden_since(&self, key: LockedKey<'_>, time: Wall, now: Wall) -> bool {
        let hidden_at = self.branches.history.hidden_at;
        match key.name {
            Some(name) => {
                self.store.due_since(key.db, name, key.hash, hidden_at.min(now)).is_some_and(|at| at > time)
            }
            None => time < hidden_at && hidden_at <= now,
        }
    }

    /// The earliest `TIME` that follows every script which has used the partition, if the clock shows `now_us`.
    pub(crate) fn next_script_time_us(&self, now_us: u64) -> u64 {
        trusted(self.branches.history.latest_us, now_us) + 1
    }

    /// The earliest `TIME` that follows every write of the key of this hash, or of any key.
    pub(crate) fn time_after_writes_us(&mut self, hash: u64, clock: &Clock) -> u64 {
        // In this order a pause between the two readings makes the result later, never earlier.
        let unchanged = self.change_times.unchanged_for(hash, clock.mono());
        let now_us = clock.wall_us();
        let history = &self.branches.history;
        let written_us = match (hash, &history.written_us) {
            (ALL_KEYS, _) => history.latest_us,
            (_, Some(buckets)) => buckets[bucket_of(hash)],
            (_, None) => 0,
        };
        let scripted_us = trusted(written_us, now_us).max(trusted(history.inherited_us, now_us)) + 1;
        let unchanged_us = u64::try_from(unchanged.as_micros()).unwrap_or(u64::MAX);
        let error_us = if hash == ALL_KEYS { 0 } else { READING_ERROR_US };
        now_us.saturating_sub(unchanged_us.saturating_add(error_us)).max(scripted_us)
    }

    /// A script that has read `time_us` has just run as one step. `replicates`: all nodes know the record.
    pub(crate) fn note_script_time(&mut self, time_us: u64, replicates: bool) {
        self.branches.history.note_script(time_us, &self.touched);
        if replicates && !self.touched.is_empty() {
            self.record_script_time();
        }
    }

    /// The same for a transaction that is about to prepare or commit. If it aborts, later times only rise.
    pub(crate) fn note_branch_time(&mut self, id: TransactionId, time_us: u64) {
        let branches = &mut *self.branches;
        let Some(branch) = branches.open.iter().find(|branch| branch.id == id) else { return };
        branches.history.note_script(time_us, branch.touched());
        if !branch.touched().is_empty() {
            self.record_script_time();
        }
    }

    /// Adds the latest time to the next record, for the partition's next primary.
    fn record_script_time(&mut self) {
        let effect = Effect::Metadata {
            kind: Metadata::ScriptTime,
            record: &self.branches.history.latest_us.to_le_bytes(),
        };
        self.store.apply(&effect, 0, Wall(0));
        if self.is_logged() {
            self.record.push(&effect);
        }
    }
}

/// `time_us`, or 0 if it is too far ahead of `now_us`.
fn trusted(time_us: u64, now_us: u64) -> u64 {
    if time_us <= now_us.saturating_add(SKEW_US_MAX) { time_us } else { 0 }
}

fn bucket_of(hash: u64) -> usize {
    (hash % BUCKETS as u64) as usize
}
