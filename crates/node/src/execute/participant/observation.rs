//! An operation's events, hits and misses wait in its branches: the transaction may start again.

use crate::execute::participant::Step;
use crate::execute::{Executor, LockedState};

impl Executor<'_> {
    /// Keeps what the operation that has just run is to show at the commit.
    pub(super) fn keep_observed(&mut self, step: &Step, states: &mut [LockedState<'_>]) {
        self.keep_events(step, states);
        self.keep_lookups(step, states);
    }

    /// Moves an operation's events to its branches. Those of copied keys are raised by their own primaries.
    fn keep_events(&mut self, step: &Step, states: &mut [LockedState<'_>]) {
        for mut event in self.events.drain(..) {
            event.rename_id = step.rename_id.filter(|_| event.is_rename_from() || event.is_rename_to());
            let partition = self.layout.partition_of(event.db, &event.key);
            let state = states.iter_mut().find(|(other, _)| *other == partition);
            if let Some(branch) = state.and_then(|(_, state)| state.branches.get_mut(step.header.id)) {
                branch.events.push(event);
            }
        }
    }

    /// Moves its hits and misses to one of them.
    fn keep_lookups(&mut self, step: &Step, states: &mut [LockedState<'_>]) {
        if let (Some(held), [(_, state), ..]) = (&mut self.held_lookups, states)
            && let Some(branch) = state.branches.get_mut(step.header.id)
        {
            branch.lookups.append(held);
        }
    }
}
