//! The cut of each record, and up to which cut a primary's records are confirmed.

use crate::partition::{Role, State};
use effect::{Effect, Metadata};
use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use stdx::{Mono, Wall};

/// At a primary: the first record of each cut that may be unconfirmed, as its counter and the cut.
pub(crate) type OpenCuts = VecDeque<(u64, u64)>;

impl State {
    /// Before a record is logged while the clock runs: adds a mark to it if it is the first of its cut.
    #[inline(never)]
    pub(crate) fn mark_cut(&mut self, has_effects: bool, now: Mono) {
        let cut = self.meter.clock.get();
        if self.open_cuts.back().is_none_or(|(_, last)| *last < cut) {
            self.first_unconfirmed();
            self.open_cuts.push_back((self.last().counter + 1, cut));
        }
        let mark = (self.backlog.is_some() || self.meter.marks_cuts.load(Relaxed)).then_some(cut);
        if !has_effects || mark.unwrap_or(0) == self.store.cut() {
            return;
        }
        if self.meter.last_mark.load(Relaxed) < cut {
            self.meter.last_mark.fetch_max(cut, Relaxed);
        }
        let bytes = mark.map(u64::to_le_bytes);
        let effect = Effect::Metadata { kind: Metadata::Cut, record: bytes.as_ref().map_or(&[], |it| it) };
        self.store.apply(&effect, 0, Wall(0));
        if self.record.bytes().len() <= replication::RECORDS_BYTES_MAX {
            return self.record.push(&effect);
        }
        // A long record would be copied to make room, so the mark goes ahead in one of its own.
        let long =
            (std::mem::take(&mut self.record), std::mem::take(&mut self.touched), self.invalidations.take());
        self.record.push(&effect);
        self.log_marked(None, now);
        (self.record, self.touched, self.invalidations) = long;
    }

    /// At a primary: the last cut whose records all in-sync replicas have. `present` was read before the lock.
    pub(crate) fn closed_cut(&mut self, present: u64) -> u64 {
        self.first_unconfirmed().map_or(present, |cut| cut.min(present)).saturating_sub(1)
    }

    /// The cut of the first unconfirmed record; 0 for one of a former primary.
    fn first_unconfirmed(&mut self) -> Option<u64> {
        let Role::Primary(primary) = &self.role else { return None };
        let first = primary.committed() + 1;
        while self.open_cuts.get(1).is_some_and(|(counter, _)| *counter <= first) {
            self.open_cuts.pop_front();
        }
        let known = self.open_cuts.front().filter(|(counter, _)| *counter <= first);
        (first <= primary.last().counter).then(|| known.map_or(0, |(_, cut)| *cut))
    }
}
