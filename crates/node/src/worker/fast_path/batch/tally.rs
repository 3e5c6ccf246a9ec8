//! Statistics are written once per batch, not per command.

use crate::base::Stats;
use commands::Command;
use smallvec::SmallVec;

/// Statistics of a batch, accumulated until it ends.
pub(crate) struct Tally<'s> {
    stats: &'s crate::base::stats::Stats,
    /// The command that ran last, how often in a row, and how many of these failed.
    last: (Option<&'static Command>, u64, u64),
    /// Earlier commands: each with its counts of calls and failures.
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

    /// Counts `count` successful calls of a command.
    #[inline(always)]
    pub(super) fn add_several(&mut self, command: Option<&'static Command>, count: u64) {
        if command.map(std::ptr::from_ref) != self.last.0.map(std::ptr::from_ref) {
            self.turn_to(command);
        }
        self.last.1 += count;
    }

    /// Switches to counting another command, or none.
    fn turn_to(&mut self, next: Option<&'static Command>) {
        let (last, count, failed) = std::mem::replace(&mut self.last, (next, 0, 0));
        let Some(last) = last else { return };
        match self.runs.iter_mut().find(|(other, ..)| std::ptr::eq(*other, last)) {
            Some((_, sum, failures)) => (*sum, *failures) = (*sum + count, *failures + failed),
            None => self.runs.push((last, count, failed)),
        }
    }

    /// The clock was read once, so each command gets the batch's average time. `note` is e.g. [`Stats::ran`].
    pub(crate) fn close(mut self, nanos: u64, note: impl Fn(&Stats, usize, u64, u64, u64)) {
        self.turn_to(None);
        let commands: u64 = self.runs.iter().map(|(_, count, _)| count).sum();
        let each = nanos / commands.max(1);
        for (command, count, failed) in &self.runs {
            note(self.stats, command.index(), *count, each, *failed);
        }
    }
}
