//! Whether a large value fits. A step waits while eviction, or the end of other commands, may make room.

use super::{Step, Stop};
use crate::base::TransactionId;
use crate::execute::Executor;
use crate::partition::{LockedState, State};
use crate::shared::LARGE_BYTES;
use crate::transaction::message::Refused;
use crate::transaction::parts::Need;
use std::time::Duration;
use stdx::Mono;

/// While a value is staged, a node may be this share above its limit: eviction lags, and sizes are estimates.
const LAG_SHARE: u64 = 16;
/// A part waits for a learner or a save that is so many parts behind, but not for long.
const UNSENT_PARTS_MAX: usize = 16;
const PACE_MAX: Duration = Duration::from_millis(50);

/// How long it takes until all copies, and their credits, show the room that a deletion has made.
const DELAY_MAX: Duration = Duration::from_millis(300);

/// The same for the copies alone.
const COMMIT_DELAY_MAX: Duration = Duration::from_millis(50);

/// Effects are in the branch, its undo log, the prepare record and the logs. The node may replicate as many more.
const EFFECT_COPIES: u64 = 8;
const UNLOGGED_COPIES: u64 = 2;

/// A step's wait for memory.
#[derive(Default)]
pub(crate) struct Shortage {
    since: Option<Mono>,
    /// The worker is to evict until so much is free.
    pub(crate) wanted_bytes: Option<u64>,
    /// It has found nothing to evict.
    pub(crate) is_exhausted: bool,
    /// The size of a result that did not fit.
    pub(super) result_bytes: Option<u64>,
}

impl Executor<'_> {
    /// Whether the copies of a partition have room for a value, or for its next part.
    pub(super) fn fits_in_store(&self, step: &mut Step, state: &State, need: Need) -> Result<bool, Stop> {
        if state.record_bytes() > UNSENT_PARTS_MAX * LARGE_BYTES {
            self.wait_up_to(step, PACE_MAX)?;
        }
        let limit = self.shared.memory.usage.limit();
        if limit == 0 {
            return Ok(true);
        }

        let lag = limit / LAG_SHARE;
        let evicts = self.shared.memory.eviction.evicts();
        let excess_max = need
            .freed_bytes
            .min(self.shared.memory.usage.excess_bytes_max())
            .max(if need.bytes == 0 { lag } else { 0 });
        let is_refused = |bytes| state.credits.iter().any(|credit| credit.shortfall(bytes) > excess_max);
        let above = |bytes: u64| bytes.saturating_sub(limit);
        let kept = self.shared.memory.usage.needed_bytes();
        self.await_freeing(step)?;
        // The transaction keeps its earlier values until it ends, even those that it has replaced.
        if need.earlier_bytes > 0
            && need.bytes > 0
            && above(kept + need.earlier_bytes + need.bytes)
                > self.shared.memory.usage.data.uncounted_bytes_max()
        {
            return Ok(false);
        }
        if !evicts {
            let fits = above(kept + self.shared.memory.usage.uncounted_bytes() + need.bytes) <= excess_max
                && !is_refused(need.bytes);
            if !fits {
                self.wait_up_to(step, DELAY_MAX)?;
            }
            return Ok(fits);
        }
        if need.bytes > 0 {
            return Ok(above(need.locked_bytes + need.bytes) <= excess_max);
        }
        step.shortage.wanted_bytes = Some(0);
        let at_replicas = state.credits.iter().filter_map(|credit| u64::try_from(credit.excess()?).ok());
        let fits = at_replicas.fold(above(kept), u64::max) <= excess_max && !is_refused(0);
        if !fits {
            self.wait_up_to(step, self.room_wait_max())?;
        }
        Ok(fits)
    }

    /// Waits while much that was deleted has yet to be freed.
    pub(super) fn await_freeing(&self, step: &mut Step) -> Result<(), Stop> {
        let limit = self.shared.memory.usage.limit();
        if limit > 0 && self.shared.node.platform.discarded_whole_bytes() > limit / LAG_SHARE {
            self.wait_up_to(step, self.room_wait_max())?;
        }
        Ok(())
    }

    /// Counts what a script has written, or a command has copied. A loop would fill the memory with effects.
    pub(super) fn count_effects(&self, id: TransactionId, states: &mut [LockedState<'_>]) -> Option<Refused> {
        for (_, state) in states.iter_mut().filter(|(_, state)| state.store.has_garbage()) {
            self.shared.node.free(state.store.take_garbage());
        }
        let bytes = states.iter_mut().filter_map(|(_, state)| state.measure_branch(id)).max()?;
        let copies =
            if states.iter().any(|(_, state)| state.is_logged()) { EFFECT_COPIES } else { UNLOGGED_COPIES };
        (!self.shared.memory.usage.may_keep_for_commit(bytes, copies)).then_some(Refused::NoRoom)
    }

    /// What a workspace may take without any eviction.
    pub(super) fn workspace_room_at_hand(&self) -> u64 {
        self.shared.memory.usage.room_up_to(self.shared.memory.usage.limit() / LAG_SHARE)
    }

    /// Whether a workspace that has `held` bytes may grow.
    pub(super) fn fits_in_workspace(&self, step: &mut Step, held: u64, need: Need) -> Result<bool, Stop> {
        let excess_max = self.shared.memory.usage.excess_bytes_max();
        if need.bytes <= self.workspace_room_at_hand() {
            return Ok(true);
        }
        if need.locked_bytes + held + need.bytes > self.shared.memory.usage.limit() + excess_max {
            return Ok(false);
        }
        let wanted_bytes = (held + need.bytes).saturating_sub(self.shared.memory.usage.limit() / LAG_SHARE);
        // No key is evicted for what could not be stored anyway.
        let evicts = self.shared.memory.eviction.evicts()
            && need.locked_bytes + need.bytes <= self.shared.memory.usage.limit();
        step.shortage.wanted_bytes = evicts.then_some(wanted_bytes);
        if evicts && !step.shortage.is_exhausted || self.shared.memory.usage.workspace_bytes() > held {
            self.wait_up_to(step, self.room_wait_max())?;
        }
        self.wait_up_to(step, COMMIT_DELAY_MAX)?;
        Ok(need.bytes <= self.shared.memory.usage.room_up_to(excess_max))
    }

    /// Less than the patience of a step.
    fn room_wait_max(&self) -> Duration {
        self.shared.node.config.forward_timeout / 2
    }

    fn wait_up_to(&self, step: &mut Step, longest: Duration) -> Result<(), Stop> {
        let since = *step.shortage.since.get_or_insert(self.now);
        if self.now.since(since) < longest { Err(Stop::Wait(None)) } else { Ok(()) }
    }
}
