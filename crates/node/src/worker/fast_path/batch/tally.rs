//! Statistics are written once for a run, not for each of its commands.

use crate::base::stats::{Counter, Stats};
use commands::Command;
use smallvec::SmallVec;

/// Statistics of a run, kept until it is over.
pub(crate) struct Tally<'s> {
    stats: &'s crate::base::stats::Stats,
    /// The command that ran last, how often in a row, and how many of these failed.
    last: (Option<&'static Command>, u64, u64),
    /// Those before: which, how often, how many of them failed.
    runs: SmallVec<[(&'static Command, u64, u64); 4]>,
}

impl<'s> Tally<'s> {
    pub(crate) fn new(stats: &'s crate::base::stats::Stats) -> Tally<'s> {
        Tally { stats, last: (None, 0, 0), runs: SmallVec::new() }
    }

    /// One more command ran.
    #[inline(always)]
    pub(crate) fn add(&mut self, command: Option<&'static Command>, failed: bool) {
        self.add_several(command, 1);
        self.last.2 += u64::from(failed);
    }

    /// A command ran so many times more, and did not fail.
    #[inline(always)]
    pub(super) fn add_several(&mut self, command: Option<&'static Command>, count: u64) {
        if command.map(std::ptr::from_ref) != self.last.0.map(std::ptr::from_ref) {
            self.turn_to(command);
        }
        self.last.1 += count;
    }

    /// Another command than before comes next, or none.
    fn turn_to(&mut self, next: Option<&'static Command>) {
        let (last, count, failed) = std::mem::replace(&mut self.last, (next, 0, 0));
        let Some(last) = last else { return };
        match self.runs.iter_mut().find(|(other, ..)| std::ptr::eq(*other, last)) {
            Some((_, sum, failures)) => (*sum, *failures) = (*sum + count, *failures + failed),
            None => self.runs.push((last, count, failed)),
        }
    }

    /// Every command of a run is said to have taken the same time: the clock was read once. `note` is [`Stats::ran`] or its like.
    pub(crate) fn close(
        mut self,
        nanos: u64,
        (hits, misses): (u64, u64),
        note: impl Fn(&Stats, usize, u64, u64, u64),
    ) {
        self.turn_to(None);
        let commands: u64 = self.runs.iter().map(|(_, count, _)| count).sum();
        let each = nanos / commands.max(1);
        for (command, count, failed) in &self.runs {
            note(self.stats, command.index(), *count, each, *failed);
        }
        if hits > 0 {
            self.stats.add(Counter::Hits, hits);
        }
        if misses > 0 {
            self.stats.add(Counter::Misses, misses);
        }
    }
}
