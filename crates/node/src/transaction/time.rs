//! One time for a transaction, which follows the serial order.
//!
//! A transaction's time is the moment at which it first runs an operation. Each participant finds that moment
//! on its own clock, from how long the attempt has run, and expires its keys by it. Rounds that only take
//! locks come before it.
//!
//! `TIME` needs one value for all. So the first script that asks locks its declared keys, and gets the latest of
//! its participants' clocks. That is no earlier than the `TIME` of any script that has used their partitions
//! before (`transaction::partition::history`).
//!
//! A key that is locked later must not contradict that time. Its primary refuses the lock if the transaction
//! has waited long for it, if the key has expired since, or if it was written after the `TIME`. The transaction
//! then starts again, and takes that lock and those of its named keys first. One that keeps finding new such
//! keys locks their partitions, and at last all partitions, so it always ends.
//!
//! # Left out
//!
//! An order between transactions that share no partition: with skewed clocks it would take a wait for each.

use crate::partition::ALL_KEYS;
use crate::transaction::Conflict;
use crate::transaction::message::{Lateness, ReadTime};
use std::time::Duration;
use stdx::planted;

/// After this long `TIME` goes on, as in Redis at its default `busy-reply-threshold`: a script may wait for it.
const FROZEN_MAX: Duration = Duration::from_secs(5);
/// The clock rates of two nodes may differ by one part in this many.
const DRIFT_SHARE: u32 = 10;
/// Restarts for changed keys after which their whole partitions are locked, and after which all are.
const RESTARTS_FOR_KEYS_MAX: u8 = 2;
const RESTARTS_FOR_PARTITIONS_MAX: u8 = 4;

/// The locks that have come too late for the earlier attempts of a transaction.
#[derive(Default)]
pub(crate) struct LateLocks {
    pub(crate) locks: Vec<Conflict>,
    restarts: u8,
    /// Whether the next attempt locks all partitions.
    pub(crate) needs_all: bool,
}

impl LateLocks {
    /// The database of all these locks, if they have the same.
    pub(crate) fn database(&self) -> Option<u8> {
        self.locks.first()?.db.filter(|db| self.locks.iter().all(|lock| lock.db == Some(*db)))
    }

    pub(crate) fn add(&mut self, mut lock: Conflict, lateness: Lateness) {
        // Only a command on all keys asks for such a lock, and it needs those of the other partitions too.
        self.needs_all |= lock.key == ALL_KEYS;
        // A wait says nothing about other keys, and locking more would only lead to more waits.
        if lateness == Lateness::Changed {
            self.restarts = self.restarts.saturating_add(1);
            if self.restarts > RESTARTS_FOR_KEYS_MAX {
                lock.key = ALL_KEYS;
            }
            self.needs_all |= self.restarts > RESTARTS_FOR_PARTITIONS_MAX;
        }
        if !self.locks.contains(&lock) {
            self.locks.push(lock);
        }
    }
}

/// What `TIME` answers in one attempt.
#[derive(Clone, Copy)]
pub(crate) struct ScriptClock {
    pub(crate) read: ReadTime,
    /// How often the present run has asked, and how many of any run's first answers were frozen.
    asked: u64,
    frozen: u64,
}

impl ScriptClock {
    pub(crate) fn new(time_us: u64) -> ScriptClock {
        ScriptClock { read: ReadTime { first_us: time_us, last_us: time_us }, asked: 0, frozen: 0 }
    }

    /// The scripts start again, and get the frozen answers that they got before.
    pub(crate) fn run_again(&mut self) {
        self.asked = 0;
    }

    /// The answer for a request, when the attempt has run for `elapsed`. Scripts use it as a unique name, so
    /// each request of a group gets its own, and the same when it runs again.
    pub(crate) fn time_us(&mut self, member: u16, elapsed: Duration) -> u64 {
        self.asked += 1;
        if elapsed <= FROZEN_MAX {
            self.frozen = self.frozen.max(self.asked);
        }
        let passed_us =
            if self.asked > self.frozen { u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX) } else { 0 };
        let time_us = self.read.first_us.saturating_add(passed_us).saturating_add(member.into());
        self.read.last_us = self.read.last_us.max(time_us);
        time_us
    }
}

/// Whether values that were `unchanged` for this long when read were all current when the round trip began.
pub(crate) fn outlasts(unchanged: Duration, round_trip: Duration) -> bool {
    unchanged > round_trip + round_trip / DRIFT_SHARE || planted("trust-an-unlocked-read")
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::PartitionId;

    #[test]
    fn time_stands_still_for_a_request_until_it_has_run_very_long() {
        let mut clock = ScriptClock::new(1_000);
        let after = Duration::from_secs;
        let times =
            [(0, 0), (0, 4), (3, 4), (0, 4), (3, 6)].map(|(member, at)| clock.time_us(member, after(at)));
        assert_eq!(times, [1_000, 1_000, 1_003, 1_000, 6_001_003]);
        clock.run_again();
        assert_eq!([(); 5].map(|()| clock.time_us(0, after(7))), [1_000, 1_000, 1_000, 1_000, 7_001_000]);
    }

    #[test]
    fn changed_keys_lead_to_wider_locks_and_waits_do_not() {
        let mut late = LateLocks::default();
        let lock = |key| Conflict { partition: PartitionId(1), key, db: None };
        (0..9).for_each(|_| late.add(lock(7), Lateness::Waited));
        (1..5).for_each(|key| late.add(lock(key), Lateness::Changed));
        assert_eq!((&late.locks[..], late.needs_all), (&[7, 1, 2, ALL_KEYS].map(lock)[..], false));
        late.add(lock(5), Lateness::Changed);
        assert!(late.needs_all);
    }
}
