//! How a participant ends branches: prepare, commit, abort, and its part in recovery.
//!
//! Prepare records and votes wait for in-sync replicas whatever `acks` is: other partitions rely on them.

use super::completions::log_completions;
use super::{Step, UNAVAILABLE};
use crate::base::TransactionId;
use crate::execute::{Executed, Executor, Stop};
use crate::partition::{ALL_KEYS, LockedState, State, Vote, Votes};
use crate::transaction::locks::Activity;
use crate::transaction::message::{End, Kind, Response, decode_partitions};
use crate::wire::Route;
use cluster::FeatureLevel;
use std::time::Duration;
use stdx::{PartitionId, planted};

impl Executor<'_> {
    /// Ends a step after its operations. Returns how many commits its reply waits for.
    pub(super) fn end_step(&mut self, step: &mut Step, participants: &[u8]) -> Result<u32, Stop> {
        let (Kind::Step(end), id) = (step.header.kind, step.header.id) else { return Err(UNAVAILABLE) };
        if end == End::Continue {
            return self.await_staged(step);
        }

        let mut locked = self.lock(&step.routes).map_err(|_| Stop::Wait(None))?;
        let mut states = locked.states(&step.routes);
        self.validate(step, &states)?;
        if let Some(read) = step.header.read_time {
            states.iter_mut().for_each(|(_, state)| state.note_branch_time(id, read.last_us));
        }
        // The only participant may skip the prepare, unless a failure could split its writes.
        let is_committed = end == End::Decide && !self.needs_prepare(step, &mut states);
        let mut unchanged_for = Duration::MAX;
        let wakes_mover = states.iter().any(|(_, state)| state.will_wake_mover(id, self.wall))
            && self.routing.map.feature_level() >= FeatureLevel::V0_2;
        if wakes_mover && is_committed {
            states.iter_mut().for_each(|(_, state)| state.blocked.await_chains_of(id));
        }
        let mut written = None;
        if is_committed && step.has_completions() {
            written = states
                .iter_mut()
                .position(|(_, it)| it.branches.get_mut(id).is_some_and(|it| !it.touched().is_empty()));
        }
        let executed = match end {
            End::Unlocked => self.check_unchanged(step, &mut states, &mut unchanged_for),
            End::Prepare | End::Decide if !is_committed => {
                self.prepare(step, &decode_partitions(participants), &mut states)
            }
            _ => self.commit_branches(id, &mut states),
        };

        let has_stopped = states.iter().any(|(_, state)| state.is_stopped());
        Response::complete(&mut step.out, is_committed, unchanged_for);
        if wakes_mover && !is_committed {
            Response::announce_move(&mut step.out);
        }
        if step.has_completions() && !has_stopped {
            let logged = if is_committed { written.map_or(0..0, |at| at..at + 1) } else { 0..states.len() };
            log_completions(step, &mut states[logged], is_committed);
        }
        drop(states);
        let executed = self.finish(locked, executed);
        if executed.lease_lost || has_stopped {
            // Reads may be stale by now, and writes may or may not survive.
            step.out.clear();
        }
        Ok(executed.gates)
    }

    /// Undoes the transaction's operations on this node.
    pub(super) fn undo_branches(&mut self, step: &Step) -> Result<(), Stop> {
        let mut locked = self.lock(&step.routes).map_err(|_| Stop::Wait(None))?;
        let mut states = locked.states(&step.routes);
        self.admit_step(&step.header, &step.routes, &states)?;
        for (_, state) in states.iter_mut().filter(|_| !planted("keep-the-writes-of-a-wrong-guess")) {
            state.undo_branch(step.header.id, self.now);
        }
        Ok(())
    }

    /// Whether a transaction still holds all the locks that it was given here.
    fn validate(&self, step: &Step, states: &[LockedState<'_>]) -> Result<(), Stop> {
        self.admit_step(&step.header, &step.routes, states)?;
        let has_branches = states.iter().all(|(_, state)| state.branches.has(step.header.id));
        if step.is_unlocked() || has_branches && self.may_complete(step) { Ok(()) } else { Err(UNAVAILABLE) }
    }

    /// Whether a failure could leave the transaction partly applied if each partition logged it now.
    fn needs_prepare(&self, step: &Step, states: &mut [LockedState<'_>]) -> bool {
        let id = step.header.id;
        let mut written = 0;
        let mut is_kept = false;
        // Its locks in other partitions must outlast the way of its record to replicas that answer reads.
        let is_spread = states.len() > 1;
        let mut has_readers = false;
        for (_, state) in states {
            if state.branches.get_mut(id).is_some_and(|branch| branch.effects_len() > 0) {
                written += 1;
                is_kept |= state.is_kept();
                has_readers |= state.readers.exist(self.now);
            }
        }
        // Without a write, only a prepare record can show that its messages were sent.
        (written > 1 && is_kept || written == 0 && step.has_messages || is_spread && has_readers)
            && !planted("commit-without-prepare")
    }

    fn check_unchanged(
        &mut self,
        step: &Step,
        states: &mut [LockedState<'_>],
        unchanged_for: &mut Duration,
    ) -> Executed {
        // No commit follows. If the read is repeated, its coordinator says that it has been counted.
        self.release_lookups(true);
        // Under the mutexes, so that it is later than every change.
        let now = self.shared.node.clock.mono();
        let mut counters = vec![0; states.len()];
        for ((partition, key), db) in step.unlocked.iter().copied() {
            let Ok(at) = states.binary_search_by_key(&partition, |(id, _)| *id) else { continue };
            let state = &mut *states[at].1;
            *unchanged_for = state.unchanged_for(key, now).min(*unchanged_for);
            let counter =
                if key == ALL_KEYS { state.dirty_counter_of_all(db) } else { state.dirty_counter(db, key) };
            counters[at] = counter.max(counters[at]);
        }
        let seen = |id, _: &State| {
            step.routes.binary_search_by_key(&id, |route| route.partition).map_or(0, |at| counters[at])
        };
        self.close(states, seen)
    }

    fn prepare(
        &mut self,
        step: &Step,
        participants: &[PartitionId],
        states: &mut [LockedState<'_>],
    ) -> Executed {
        let id = step.header.id;
        let mut executed = Executed::default();
        let mut publication = &step.publication[..];
        for (partition, state) in states {
            debug_assert!(
                participants.contains(partition),
                "recovery must find every partition that prepares"
            );
            if state.prepare(id, participants, std::mem::take(&mut publication), self.now).is_err() {
                break;
            }
            state.invalidate_prepared(id, *partition, self.reply_to);
            state.branches.locks.prepared(id, step.header.has_all_locks);
            self.queue_replication(*partition, state);
            if !planted("acknowledge-an-unconfirmed-prepare") {
                executed.gates += self.gate_last(state);
            }
            if planted("release-before-commit") {
                self.unlock(id, *partition, state);
            }
        }
        executed
    }

    /// Commits the branches that a transaction has among these partitions, and unlocks its keys.
    fn commit_branches(&mut self, id: TransactionId, states: &mut [LockedState<'_>]) -> Executed {
        let mut moves = 0;
        for (partition, state) in states.iter_mut() {
            if let Some(branch) = state.branches.get_mut(id) {
                branch.lookups.count_in(self.stats);
            }
            // The callers see that the partition has stopped; its locks have gone with it.
            let Ok(mut events) = state.commit(id, self.now) else { continue };
            self.events.append(&mut events);
            let woken = self.woken.len();
            self.unlock(id, *partition, state);
            if state.touched.is_empty() {
                self.log_records(*partition, state);
            } else if self.woken.len() > woken {
                // A sweep has left these clients to the release of the lock, so the write finds them woken.
                moves += state.blocked.await_moves(&self.woken[woken..], self.reply_to);
            }
        }
        // It may have read anything.
        let mut executed = self.close(states, |_, state| state.last().counter);
        // A branch that wrote nothing may still have held large values.
        executed.garbage.extend(
            states
                .iter_mut()
                .filter(|(_, state)| state.store.has_garbage())
                .map(|(_, state)| state.store.take_garbage()),
        );
        executed.gates += moves;
        for (_, state) in states.iter_mut().filter(|(_, state)| !state.blocked.is_empty()) {
            state.end_attempts_of(id, self.wall, self.woken);
        }
        executed
    }

    /// Commits the prepared branches. Returns how many commits to wait for; `None` if not primary of all.
    pub(crate) fn commit(&mut self, id: TransactionId, routes: &[Route], is_awaited: bool) -> Option<u32> {
        let mut gates = 0;
        let mut is_whole = true;
        // With `acks primary`, WAIT counts the replicas that do not lag.
        self.defers_replication = self.shared.node.config.wait_for_in_sync && !is_awaited;
        for route in routes {
            let is_done = self.at_primary(*route, |executor, partition, state| {
                let mut states = [(partition, state)];
                let is_prepared = states[0].1.branches.get_mut(id).is_some_and(|branch| branch.is_prepared);
                let mut executed = Executed::default();
                if is_prepared {
                    if is_awaited {
                        states[0].1.blocked.await_chains_of(id);
                    }
                    executed = executor.commit_branches(id, &mut states);
                    states[0].1.trust_last_record();
                    states[0].1.change_times.stamp(|| executor.shared.node.clock.mono());
                }
                // Without that setting, it waits at most for woken clients so far.
                if executed.gates == 0 || !executor.waits_for_replicas {
                    executed.gates += executor.gate_last(states[0].1);
                }
                gates += executed.gates;
                // The others must keep their outcome records for this partition's next primary.
                is_whole &= !states[0].1.is_stopped();
                executed
            });
            is_whole &= is_done;
        }
        is_whole.then_some(gates)
    }

    /// Aborts a transaction here. With `fences` the coordinator may not know, so prepared branches stay.
    pub(crate) fn abort(&mut self, id: TransactionId, routes: &[Route], fences: bool) {
        for route in routes {
            self.at_primary(*route, |executor, partition, state| {
                let is_prepared = state.branches.get_mut(id).is_some_and(|branch| branch.is_prepared);
                match (fences, is_prepared) {
                    (true, true) if !planted("abort-a-prepare-alone") => return Executed::default(),
                    (true, _) => state.abort_and_fence(id, executor.now),
                    (false, _) => state.abort(id, executor.now),
                }
                executor.after_abort(id, partition, state)
            });
        }
    }

    /// Records that the coordinator is still active or, with `None`, has given up.
    pub(crate) fn hear(&mut self, id: TransactionId, routes: &[Route], activity: Option<Activity>) {
        for route in routes {
            self.at_primary(*route, |executor, _, state| {
                if let Some(branch) = state.branches.get_mut(id) {
                    branch.heard_at = activity.map(|_| executor.now);
                    state.branches.locks.note_activity(id, activity.unwrap_or_default(), executor.now);
                }
                Executed::default()
            });
        }
    }

    /// The response with these partitions' votes on a transaction, and how many commits it has to wait for.
    pub(crate) fn vote(&mut self, id: TransactionId, routes: &[Route]) -> Option<(Vec<u8>, u32)> {
        let mut locked = self.lock(routes).ok()?;
        let mut states = locked.states(routes);
        self.is_primary(routes, &states).ok()?;
        // A partition that has been drained for its hand-over logs nothing more.
        let is_drained =
            |(_, state): &LockedState<'_>| state.is_handing_over && state.branches.open.is_empty();
        if !self.shared.node.may_serve(self.now) || states.iter().any(is_drained) {
            return None;
        }
        let mut votes = Votes::default();
        let mut total = Executed::default();
        let cast: Vec<_> = states.iter_mut().map(|(_, state)| state.vote(id, self.now).ok()).collect();
        for ((partition, state), vote) in states.iter_mut().zip(&cast) {
            let Some(vote) = *vote else { continue };
            if vote == Vote::Absent {
                total.garbage.extend(self.after_abort(id, *partition, state).garbage);
            }
            votes.add(vote);
            if !cast.contains(&None) {
                total.gates += self.gate_last(state);
            }
        }
        let publication = states.iter().map(|(_, state)| state.publication_of(id)).find(|it| !it.is_empty());
        let response = Response::votes(votes, publication.unwrap_or_default());
        drop(states);
        let total = self.finish(locked, total);
        (!total.lease_lost && !cast.contains(&None)).then_some((response, total.gates))
    }

    /// Removes outcome records of a partition.
    pub(crate) fn forget(&mut self, route: Route, ids: impl Iterator<Item = TransactionId>) {
        self.defers_replication = self.shared.node.config.wait_for_in_sync;
        self.at_primary(route, |executor, partition, state| {
            if !state.is_handing_over {
                ids.for_each(|id| state.forget(id));
                executor.log_records(partition, state);
            }
            Executed::default()
        });
    }

    fn after_abort(&mut self, id: TransactionId, partition: PartitionId, state: &mut State) -> Executed {
        self.unlock(id, partition, state);
        self.queue_replication(partition, state);
        state.count_data();
        let mut executed = Executed::default();
        executed.garbage.extend(Some(state.store.take_garbage()).filter(|garbage| !garbage.is_empty()));
        executed
    }

    /// Runs `body` if this node is the primary in the route's primary epoch.
    fn at_primary(
        &mut self,
        route: Route,
        body: impl FnOnce(&mut Self, PartitionId, &mut State) -> Executed,
    ) -> bool {
        let Some(handle) = self.partition_locks.get(route.partition) else { return false };
        let mut state = handle.state.lock();
        if state.check_primary(route.primary_epoch).is_err() {
            return false;
        }
        let executed = body(self, route.partition, &mut state);
        drop(state);
        executed.garbage.into_iter().for_each(|garbage| self.shared.node.free(garbage));
        true
    }

    /// Logs records of transactions that come without a change of keys.
    fn log_records(&mut self, partition: PartitionId, state: &mut State) {
        if !state.record.is_empty() {
            state.log(self.now);
            self.queue_replication(partition, state);
        }
    }

    /// Makes the reply wait for all that a partition has logged; 1 if that is not confirmed yet.
    pub(super) fn gate_last(&mut self, state: &mut State) -> u32 {
        u32::from(state.wait_for(state.last().counter, self.reply_to, true))
    }

    fn unlock(&mut self, id: TransactionId, partition: PartitionId, state: &mut State) {
        debug_assert!(
            !state.branches.has(id) || planted("release-before-commit"),
            "keys stay locked until their branch has ended"
        );
        state.branches.locks.release(id, |worker| self.unlocked.push((worker, partition)));
        if !state.blocked.is_empty() {
            state.wake_blocked_on_unlocked(self.wall, self.woken);
        }
    }
}
