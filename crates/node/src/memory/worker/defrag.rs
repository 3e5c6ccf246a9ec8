//! Active defragmentation (`activedefrag`): passes over all partitions, in short steps between turns.
//!
//! Workers do it, not a dedicated thread, so that writers slow down when it falls behind.

use crate::base::Counter;
use crate::memory::defrag::{Defrag, LOOK_PERIOD_MAX};
use crate::worker::env::Env;
use std::time::Duration;
use stdx::Mono;

/// How long an urgent step waits for a partition, and the pause after any lock was busy.
const LOCK_WAIT: Duration = Duration::from_millis(1);
/// Well above the limit, a worker waits this long for another's step rather than write on. On a busy machine
/// that one may be without a core for several time slices.
const STEP_WAIT: Duration = Duration::from_millis(40);

/// One worker's timers for defragmentation.
#[derive(Default)]
pub(crate) struct Defragmenter {
    /// When this worker next releases its free pages, and the passes that had ended at the last time.
    release_at: Mono,
    released_passes: u64,
    /// When defragmentation is due, and when that is worth waking an idle worker.
    defrag_at: Mono,
    defrag_wake_at: Mono,
    is_defrag_urgent: bool,
}

impl Defragmenter {
    pub(crate) fn next_tick(&self, now: Mono) -> Mono {
        if now >= self.defrag_at { self.defrag_at } else { self.defrag_wake_at }
    }

    /// Checks whether a pass is due, and runs a step of the current one.
    pub(crate) fn tick(&mut self, env: &Env) {
        if env.now < self.defrag_at {
            return;
        }
        let wait = if self.is_defrag_urgent { STEP_WAIT } else { Duration::ZERO };
        let Some(mut defrag) = env.memory.defrag.try_lock_for(wait) else {
            (self.defrag_at, self.defrag_wake_at) = (env.now + LOCK_WAIT, env.now + LOCK_WAIT);
            return;
        };
        if env.now >= defrag.look_at {
            defrag.look(env.now, env.node.platform.fragmentation());
        }
        let passes = defrag.passes;
        step(&mut defrag, env);
        if defrag.passes != passes && defrag.is_urgent() {
            // The next pass may begin before the memory thread runs, and its copies would come on top.
            env.node.platform.purge_memory();
        }
        self.is_defrag_urgent = defrag.is_urgent();
        (self.defrag_at, self.defrag_wake_at) = match &defrag.pass {
            Some(pass) => (pass.step_at, pass.step_at),
            None => (defrag.look_at, defrag.look_at.max(env.now + LOOK_PERIOD_MAX)),
        };
        let has_pass_ended = std::mem::replace(&mut self.released_passes, defrag.passes) != defrag.passes;
        drop(defrag);
        if has_pass_ended || env.now >= self.release_at {
            self.release_at = env.now + LOOK_PERIOD_MAX;
            env.node.platform.release_thread_memory();
        }
        if has_pass_ended {
            env.node.platform.purge_memory_soon();
        }
    }
}

fn step(defrag: &mut Defrag, env: &Env) {
    let (mut budget, pause) = defrag.pace();
    let Some(pass) = defrag.pass.as_mut().filter(|pass| env.now >= pass.step_at) else { return };
    pass.step_at = env.now + pause;
    pass.is_disturbed |= env.memory.usage.uncounted_bytes() + env.node.platform.discarded_bytes() > 0;
    while budget > 0 {
        let Some(handle) = env.partition_locks.get(pass.partition) else { return defrag.finish(env.now) };
        let wait = if pause.is_zero() { LOCK_WAIT } else { Duration::ZERO };
        let Some(mut state) = handle.state.try_lock_for(wait) else {
            pass.step_at = env.now + wait + LOCK_WAIT;
            return;
        };
        let (done, next) = state.store.defragment(std::mem::take(&mut pass.cursor), budget, pass.selection);
        match next {
            Some(cursor) => pass.cursor = cursor,
            None => pass.partition.0 += 1,
        }
        budget = budget.saturating_sub(done.cost);
        env.stat(Counter::Defragmented, done.keys);
    }
}
