//! The completion records of a transaction's last step: its own, and those of requests that its coordinator
//! runs for other nodes. They go with the prepare records, which are the decision.

use super::Step;
use crate::base::Completion;
use crate::execute::Executor;
use crate::partition::LockedState;

impl Step {
    pub(super) fn has_completions(&self) -> bool {
        self.request_id.is_some() || !self.completions.is_empty()
    }
}

impl Executor<'_> {
    /// Whether no sender has given up what the step would complete.
    pub(super) fn may_complete(&self, step: &Step) -> bool {
        let mut ids = Completion::all_in(&step.completions).map(|it| it.id).chain(step.request_id);
        ids.all(|id| self.shared.senders.may_run(self.reply_to.worker, id))
    }
}

/// Each of these partitions has just logged a record: a prepare, or the only one of a step that `is_committed`.
pub(super) fn log_completions(step: &Step, states: &mut [LockedState<'_>], is_committed: bool) {
    let parts = states.len() as u16;
    let own = step.request_id.map(|id| Completion { parts, ..Completion::of_write(id, &step.out) });
    for (at, (_, state)) in states.iter_mut().enumerate() {
        for whole in Completion::all_in(&step.completions).chain(own) {
            let reply = if at == 0 { whole.reply } else { &[] };
            state.completions.add(Completion {
                reply,
                parts: if is_committed { 1 } else { whole.parts },
                ..whole
            });
        }
        state.log_completions();
    }
}
