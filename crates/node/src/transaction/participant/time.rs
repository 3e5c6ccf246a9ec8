//! A participant's part in the time of a transaction. [`crate::transaction::time`] has the rules.

use super::{Lock, Step, Stop};
use crate::execute::Executor;
use crate::partition::{ALL_KEYS, LockedState, State};
use crate::transaction::Conflict;
use crate::transaction::locks::Mode;
use crate::transaction::message::{End, Kind, Lateness, Refused};
use crate::transaction::partition::history::LockedKey;
use std::time::Duration;
use stdx::{Mono, Wall, planted};

/// How long a transaction that has used its time may wait for locks and keep it, unless it has run for longer.
const WAIT_MAX: Duration = Duration::from_millis(20);

/// What a step knows of its transaction's time.
#[derive(Default)]
pub(super) struct StepTime {
    /// The time of the transaction on this node, once an operation has used it.
    pub(super) frozen: Option<Wall>,
    /// Since when the step has waited for locks while the time was in use, and the last of those locks.
    pub(super) waiting: Option<(Mono, Lock)>,
}

impl Step {
    /// Whether any operation of the transaction, here or elsewhere, may have used its time by now.
    pub(super) fn has_used_time(&self) -> bool {
        let ends_here = self.header.kind != Kind::Step(End::Continue) && !self.held_locks;
        self.header.uses_time && (self.time.frozen.is_some() || !ends_here)
    }
}

impl Executor<'_> {
    /// Begins a step, or continues one that has waited.
    pub(super) fn resume_time(&mut self, step: &mut Step) -> Result<(), Stop> {
        // The turn may have begun long ago.
        self.wall = self.shared.node.clock.wall();
        if let Some((since, lock)) = step.time.waiting
            && self.now.since(since) > WAIT_MAX.max(step.header.elapsed)
            && !planted("keep-the-time-while-waiting")
        {
            return Err(late(step.conflict(lock), Lateness::Waited));
        }
        if step.header.is_continued && step.time.frozen.is_none() && step.routes.len() > 1 {
            // A new branch gets the time of the others on this node.
            let mut partition_locks =
                step.routes.iter().filter_map(|route| self.partition_locks.get(route.partition));
            step.time.frozen =
                partition_locks.find_map(|handle| handle.state.lock().branches.time_of(step.header.id));
        }
        Ok(())
    }

    /// The time of the transaction's next operation in these partitions.
    pub(super) fn time_of_step(&self, step: &Step, states: &[LockedState<'_>]) -> Wall {
        let of_branches =
            || states.iter().filter_map(|(_, state)| state.branches.time_of(step.header.id)).min();
        let elapsed_ms = u64::try_from(step.header.elapsed.as_millis()).unwrap_or(u64::MAX);
        step.time.frozen.or_else(of_branches).unwrap_or(Wall(self.wall.0.saturating_sub(elapsed_ms)))
    }

    /// Whether the transaction's `time` is too early for a key that it is about to lock in this `mode`.
    pub(super) fn is_too_early_for(
        &self,
        step: &Step,
        state: &mut State,
        key: LockedKey<'_>,
        mode: Mode,
        time: Wall,
    ) -> bool {
        let header = &step.header;
        let has_expiries = !step.only_overwrites && state.branches.history.has_expiries_after(time);
        if !header.uses_time || !has_expiries && header.read_time.is_none() || planted("lock-a-key-too-late")
        {
            return false;
        }
        let held = state.branches.locks.mode_held(header.id, step.name_of(key.hash));
        let clock = &self.shared.node.clock;
        // Nothing is removed or written under a lock, but others may list the keys under a shared one.
        let has_expired = has_expiries && {
            let now = clock.wall();
            held.is_none() && state.has_removed_since(key, time, now)
                || held < Some(mode) && state.has_hidden_since(key, time, now)
        };
        let read_time = header.read_time.filter(|_| held.is_none());
        has_expired || read_time.is_some_and(|it| state.time_after_writes_us(key.hash, clock) > it.first_us)
    }

    /// Answers with the earliest `TIME` that follows all that has happened in the step's partitions.
    pub(super) fn read_clock(&mut self, step: &mut Step) -> Result<(), Stop> {
        let mut locked = self.lock(&step.routes).map_err(|_| Stop::Wait(None))?;
        let mut states = locked.states(&step.routes);
        self.admit_step(&step.header, &step.routes, &states)?;
        let clock = &self.shared.node.clock;
        let elapsed = if step.header.uses_time { step.header.elapsed } else { Duration::ZERO };
        let began_us = clock.wall_us().saturating_sub(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX));
        let after_writes = states.iter_mut().map(|(_, state)| state.time_after_writes_us(ALL_KEYS, clock));
        step.out.extend_from_slice(&after_writes.fold(began_us, u64::max).to_le_bytes());
        Ok(())
    }
}

/// The refusal of a step for which a lock comes too late.
pub(super) fn late(lock: Conflict, lateness: Lateness) -> Stop {
    Stop::Refused(Refused::Late(lock, lateness))
}
