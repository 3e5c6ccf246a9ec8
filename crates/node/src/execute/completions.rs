//! Completion records: written with the effects of a forwarded request, and looked up for its sender.

use std::time::Duration;

use smallvec::SmallVec;
use stdx::PartitionId;

use crate::base::{Completion, RequestId, RequestSet};
use crate::execute::{Executed, Executor};
use crate::partition::{LockedState, Refusal, State};
use crate::transaction::message::Response;
use crate::wire::Route;

impl Executor<'_> {
    /// Like [`Executor::close`], for a whole request with this reply.
    #[inline]
    pub(crate) fn close_request(
        &mut self,
        states: &mut [LockedState<'_>],
        reply: &[u8],
        seen: impl Fn(PartitionId, &State) -> u64,
    ) -> Result<Executed, Refusal> {
        match *self.request_id {
            None => Ok(self.close(states, seen)),
            Some(id) => self.close_forwarded(id, states, reply, &seen),
        }
    }

    /// Leaves the id to the worker if nothing has to be recorded under these locks.
    #[inline(never)]
    fn close_forwarded(
        &mut self,
        id: RequestId,
        states: &mut [LockedState<'_>],
        reply: &[u8],
        seen: &dyn Fn(PartitionId, &State) -> u64,
    ) -> Result<Executed, Refusal> {
        let written: SmallVec<usize, 2> =
            (0..states.len()).filter(|at| !states[*at].1.touched.is_empty()).collect();
        if written.is_empty()
            && states.len() > 1
            && !reply.is_empty()
            && states.iter().any(|(id, state)| seen(*id, state) > 0)
        {
            // One partition could keep the reply while another loses a write that it shows. A transaction waits for that.
            return Err(Refusal::NeedsTransaction);
        }
        let executed = self.close(states, seen);
        for at in written {
            states[at].1.completions.add(Completion::of_write(id, reply));
            states[at].1.log_completions();
            *self.request_id = None;
        }
        Ok(executed)
    }

    /// The records of these requests, and how many commits that answer has to wait for.
    pub(crate) fn find_completions(
        &mut self,
        requests: &RequestSet,
        routes: &[Route],
    ) -> Option<(Vec<u8>, u32)> {
        self.shared.senders.fence(requests, self.now);
        let mut locked = self.lock(routes).ok()?;
        let mut states = locked.states(routes);
        self.admit(routes, &states).ok()?;
        let mut found = Vec::new();
        let mut complete_for = Duration::MAX;
        let mut executed = Executed::default();
        for (partition, state) in &mut states {
            let before = found.len();
            state.completions.find(requests, &mut found);
            // With its reply, the client could publish ahead of messages that are still to be recovered.
            if Completion::all_in(&found[before..]).any(|it| state.has_unpublished(it.attempt)) {
                return None;
            }
            complete_for = state.completions.complete_for(self.now).min(complete_for);
            if state.last().epoch != state.primary_epoch {
                // A replica with further records of a former primary cannot confirm this, so cannot take over.
                state.log(self.now);
            }
            self.queue_replication(*partition, state);
            executed.gates += u32::from(state.wait_for(state.last().counter, self.reply_to, false));
        }
        drop(states);
        let executed = self.finish(locked, executed);
        (!executed.lease_lost).then(|| (Response::completions(complete_for, &found), executed.gates))
    }
}
