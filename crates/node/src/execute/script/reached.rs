//! The partitions that a MULTI or a script has locked; a script adds more on demand.

use super::time::ScriptTime;
use crate::base::Published;
use crate::execute::Executor;
use crate::partition::{Locked, LockedState, Refusal, State};
use crate::transaction::publication::needs_transaction;
use crate::wire::Route;
use smallvec::SmallVec;
use stdx::PartitionId;

/// Locked partitions on which commands may run.
pub(crate) struct LockSet<'a> {
    pub(crate) locked: Locked<'a>,
    /// Ascending.
    routes: SmallVec<Route, 2>,
    /// While an undo log is kept: the pending output from before it began.
    before: Option<Untold>,
    pub(super) time: ScriptTime,
}

/// What a worker has yet to publish.
struct Untold {
    events: usize,
    refused: usize,
}

impl LockSet<'_> {
    /// All of them.
    pub(crate) fn all(&mut self) -> SmallVec<LockedState<'_>, 1> {
        self.locked.states(&self.routes)
    }

    /// Whether there is more than one.
    pub(crate) fn holds_several(&self) -> bool {
        self.routes.len() > 1
    }

    /// One of them.
    pub(crate) fn one(&mut self, id: PartitionId) -> Option<&mut State> {
        if self.has(id) { self.locked.state(id) } else { None }
    }

    /// Those among `ids`.
    pub(crate) fn some(&mut self, ids: &[PartitionId]) -> SmallVec<LockedState<'_>, 1> {
        let mut ids: SmallVec<PartitionId, 2> = SmallVec::from(ids);
        ids.sort_unstable();
        ids.dedup();
        let at = |id: &PartitionId| self.routes.binary_search_by_key(id, |route| route.partition).ok();
        let routes: SmallVec<Route, 2> = ids.iter().filter_map(at).map(|at| self.routes[at]).collect();
        self.locked.states(&routes)
    }

    pub(crate) fn has(&self, id: PartitionId) -> bool {
        self.routes.binary_search_by_key(&id, |route| route.partition).is_ok()
    }
}

impl<'a> Executor<'a> {
    /// Locks partitions for a group of commands. If `is_undoable`, end with [`Executor::keep_or_undo`].
    pub(crate) fn hold(&mut self, routes: &[Route], is_undoable: bool) -> Result<LockSet<'a>, Refusal> {
        let mut locked = self.lock(routes)?;
        let mut states = locked.states(routes);
        self.admit(routes, &states)?;
        let before = is_undoable.then(|| {
            states.iter_mut().for_each(|(_, state)| state.store.begin_new_undo());
            self.held_lookups.get_or_insert_default();
            Untold { events: self.events.len(), refused: self.refused.len() }
        });
        drop(states);
        let time = if is_undoable { self.begin_script_time() } else { ScriptTime::default() };
        Ok(LockSet { locked, routes: SmallVec::from(routes), before, time })
    }

    /// Keeps the commands' changes if they `have_ended` and fit in one step; otherwise undoes them.
    pub(crate) fn keep_or_undo(
        &mut self,
        reached: &mut LockSet<'a>,
        have_ended: bool,
    ) -> Result<(), Refusal> {
        let Some(before) = reached.before.take() else {
            return if have_ended { Ok(()) } else { Err(Refusal::NeedsTransaction) };
        };
        let time_us = reached.time.read_us();
        let mut states = reached.all();
        let writes_several = states.iter().filter(|(_, state)| !state.touched.is_empty()).count() > 1;
        let has_published = !self.published.is_empty();
        let is_spread = states.len() > 1 || has_published;
        let is_kept = have_ended
            && !(has_published && needs_transaction(self.shared, self.routing, self.published))
            && !(writes_several && self.shared.needs_prepare()
                || is_spread && self.has_outrun_readers(&states));
        self.release_lookups(is_kept);
        if has_published {
            self.end_messages(is_kept);
        }
        for (_, state) in &mut states {
            if is_kept {
                state.store.keep_changes();
            } else {
                let undo = state.store.end_undo();
                state.store.roll_back(undo, self.wall);
                state.record.clear();
                state.touched.clear();
            }
        }
        if is_kept {
            if let Some(time_us) = time_us {
                self.end_script_time(&mut states, time_us);
            }
            return Ok(());
        }
        self.events.truncate(before.events);
        self.refused.truncate(before.refused);
        Err(Refusal::NeedsTransaction)
    }

    /// Publishes the messages of a request whose partitions are still locked, or drops them.
    #[inline(never)]
    fn end_messages(&mut self, is_kept: bool) {
        let published: Published = std::mem::take(self.published);
        if is_kept {
            self.outgoing.publish(self.shared, usize::from(self.reply_to.worker), published.iter());
        }
    }

    /// Locks one more partition for a script.
    pub(crate) fn reach(&self, reached: &mut LockSet<'a>, route: Route) -> Result<(), Refusal> {
        if !self.partition_locks.lock_more(&mut reached.locked, route) {
            return Err(Refusal::NeedsTransaction);
        }
        self.admit(&[route], &reached.locked.states(&[route]))?;
        if let Err(at) = reached.routes.binary_search_by_key(&route.partition, |held| held.partition) {
            reached.routes.insert(at, route);
            reached.time.note_reached(route.partition);
            reached.one(route.partition).into_iter().for_each(|state| state.store.begin_new_undo());
        }
        Ok(())
    }
}
