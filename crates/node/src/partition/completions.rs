//! The completion records of one copy of a partition (`docs/internals/design/0030-exactly-once.md`).
//!
//! They reach replicas at the end of the log record of a write, so a copy has both or neither. They never reach
//! the disk. Each copy drops them by itself, once their senders are done with them.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use effect::Metadata;
use stdx::{Mono, planted};

use crate::base::{Completion, RequestId, RequestSet};
use crate::partition::{Role, State};

/// In place of a sender: the log record has all that the primary keeps.
const ALL: [u8; 8] = [0; 8];

#[derive(Default)]
pub(crate) struct Completions {
    /// Encoded, oldest first.
    bytes: Vec<u8>,
    /// Those from here on are of requests that have changed nothing. They go along with the next write.
    logged_len: usize,
    /// For how long this copy had missed no record at `measured_at`.
    complete_for: Duration,
    measured_at: Option<Mono>,
    /// The same for a primary whose records have arrived since.
    inherited: Duration,
}

/// When records go although their senders are not done with them.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    /// How much older they have become since the last sweep.
    pub(crate) passed_seconds: u16,
    pub(crate) seconds_max: u16,
    pub(crate) bytes_max: usize,
}

impl Completions {
    pub(crate) fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    #[inline]
    pub(crate) fn add(&mut self, completion: Completion<'_>) {
        completion.encode(&mut self.bytes);
    }

    /// At a replica: takes those of a log record.
    #[inline]
    pub(super) fn follow(&mut self, encoded: &[u8]) {
        if let Some((millis, all)) = encoded.strip_prefix(&ALL).and_then(<[u8]>::split_first_chunk) {
            self.inherited = Duration::from_millis(u64::from_le_bytes(*millis));
            self.bytes = [all, &self.bytes].concat();
        } else {
            self.bytes.extend_from_slice(encoded);
        }
        self.logged_len = self.bytes.len();
    }

    /// This node is no longer the primary. What it has only read may have been out of date.
    pub(super) fn drop_unlogged(&mut self) {
        self.bytes.truncate(self.logged_len);
    }

    /// A request that was sent within this time, and has no record here, has not run here.
    pub(crate) fn complete_for(&mut self, now: Mono) -> Duration {
        let before = self.measured_at.unwrap_or(now);
        self.measured_at = Some(before.max(now));
        self.complete_for =
            self.complete_for.saturating_add(now.since(before)).max(std::mem::take(&mut self.inherited));
        self.complete_for
    }

    /// Appends the records of these requests, one for each attempt.
    pub(crate) fn find(&self, requests: &RequestSet, out: &mut Vec<u8>) {
        let mut seen = BTreeSet::new();
        Completion::all_in(&self.bytes)
            .filter(|it| requests.contains(it.id) && seen.insert((it.id.sequence, it.attempt)))
            .for_each(|it| it.encode(out));
    }

    /// Drops the records that are no longer needed, or no longer kept.
    pub(crate) fn sweep(
        &mut self,
        now: Mono,
        retention: Retention,
        mut is_done: impl FnMut(RequestId) -> bool,
    ) {
        self.complete_for(now);
        self.bytes.shrink_to(4 * self.bytes.len());
        self.retain(retention.passed_seconds, |it| !is_done(it.id));
        let is_old = |it: &Completion<'_>| it.age_seconds > retention.seconds_max;
        let mut excess = self.bytes.len().saturating_sub(retention.bytes_max);
        if excess == 0 && !Completion::decode(&self.bytes).is_some_and(|oldest| is_old(&oldest)) {
            return;
        }
        let mut complete_for = self.complete_for;
        self.retain(0, |it| {
            let goes = excess > 0 || is_old(it);
            if goes {
                excess = excess.saturating_sub(it.len_bytes());
                complete_for = complete_for.min(Duration::from_secs(u64::from(it.age_seconds) / 2));
            }
            !goes
        });
        self.complete_for = complete_for;
    }

    fn retain(&mut self, passed_seconds: u16, mut stays: impl FnMut(&Completion<'_>) -> bool) {
        let (mut from, mut to, mut logged_len) = (0, 0, 0);
        while let Some(completion) = Completion::decode(&self.bytes[from..]) {
            let (len, age) = (completion.len_bytes(), completion.age_seconds);
            if stays(&completion) {
                self.bytes.copy_within(from..from + len, to);
                Completion::set_age(&mut self.bytes[to..], age.saturating_add(passed_seconds));
                to += len;
                if from < self.logged_len {
                    logged_len = to;
                }
            }
            from += len;
        }
        if from < self.bytes.len() {
            tracing::error!("a completion record is corrupt: the outcome of earlier requests is unknown");
            self.complete_for = Duration::ZERO;
        }
        self.bytes.truncate(to);
        self.logged_len = logged_len;
    }
}

impl State {
    /// For a replica that has just got in sync, and lacks the records from before its sync or restart.
    pub(super) fn log_all_completions(&mut self, now: Mono) {
        if !self.meter.knows_parts.load(Relaxed) {
            return;
        }
        let millis = u64::try_from(self.completions.complete_for(now).as_millis()).unwrap_or(u64::MAX);
        let all =
            [&ALL, &millis.to_le_bytes(), &self.completions.bytes[..self.completions.logged_len]].concat();
        self.log(now);
        if let Role::Primary(primary) = &mut self.role {
            primary.extend_last(Metadata::encoded_len(&all), |log| {
                Metadata::Completions.write(log, &all);
            });
        }
    }

    /// Adds the new completions to the last log record. The lock must have been held since that was written.
    #[inline]
    pub(crate) fn log_completions(&mut self) {
        let Completions { bytes, logged_len, .. } = &mut self.completions;
        let new = &bytes[std::mem::replace(logged_len, bytes.len())..];
        if let Role::Primary(primary) = &mut self.role
            && !planted("complete-without-replicas")
        {
            primary.extend_last(Metadata::encoded_len(new), |log| {
                Metadata::Completions.write(log, new);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEPT: Retention = Retention { passed_seconds: 1, seconds_max: 10, bytes_max: 1_000 };

    fn at(seconds: u64) -> Mono {
        Mono(0) + Duration::from_secs(seconds)
    }

    fn with(count: u64) -> Completions {
        let mut table = Completions::default();
        table.complete_for(at(0));
        (0..count)
            .for_each(|sequence| table.add(Completion::of_write(RequestId { sender: 1, sequence }, b"ok")));
        table
    }

    #[test]
    fn records_that_are_done_leave_no_memory_and_no_gap() {
        let mut table = with(100);
        table.sweep(at(60), KEPT, |id| id.sequence != 7);
        assert_eq!(Completion::all_in(&table.bytes).map(|it| it.id.sequence).collect::<Vec<_>>(), [7]);
        (0..2).for_each(|_| table.sweep(at(60), KEPT, |_| true));
        assert_eq!((table.bytes.capacity(), table.complete_for(at(60)).as_secs()), (0, 60));
    }

    #[test]
    fn a_copy_knows_since_when_it_has_dropped_nothing_else() {
        let mut full = with(100);
        full.sweep(at(60), KEPT, |_| false);
        assert_eq!((full.len_bytes(), full.complete_for(at(61)).as_secs()), (990, 1));
        let mut old = with(1);
        (60..=70).for_each(|second| old.sweep(at(second), KEPT, |_| false));
        assert_eq!((old.len_bytes(), old.complete_for(at(70)).as_secs()), (0, 5));
    }
}
