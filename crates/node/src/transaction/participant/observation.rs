//! An operation's events, hits and misses wait in its branches: the transaction may start again.

use crate::execute::Executor;
use crate::partition::LockedState;
use crate::transaction::participant::{Step, Wanted};
use commands::events::Event;
use stdx::hash::hash64;
use stdx::planted;

impl Executor<'_> {
    /// Keeps what the operation that has just run is to show at the commit.
    pub(super) fn keep_observed(
        &mut self,
        step: &Step,
        locks: &[Wanted<'_>],
        states: &mut [LockedState<'_>],
    ) {
        if let ([Wanted { key: Some(key), .. }], true) = (locks, step.orders_events) {
            self.chain_events(step, key);
        }
        self.keep_events(step, states);
        self.keep_lookups(step, states);
    }

    /// Puts an operation's events, if it has any, between those of the requests before and after it.
    fn chain_events(&mut self, step: &Step, key: &[u8]) {
        if !self.notes_events || planted("raise-the-events-of-a-pipeline-by-partition") {
            return;
        }
        let id_of = |member: u16| hash64(member.into(), &step.header.id.to_bytes());
        if let Some(before) = step.member.checked_sub(1) {
            self.events.insert(0, Event::wait(self.db, key, id_of(before)));
        }
        self.events.push(Event::signal(self.db, key, id_of(step.member)));
    }

    /// Moves an operation's events to its branches. Those of copied keys are raised by their own primaries.
    fn keep_events(&mut self, step: &Step, states: &mut [LockedState<'_>]) {
        for mut event in self.events.drain(..) {
            event.rename_id =
                event.rename_id.or(step.rename_id.filter(|_| event.is_rename_from() || event.is_rename_to()));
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
