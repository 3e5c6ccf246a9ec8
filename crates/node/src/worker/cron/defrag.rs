//! Active defragmentation (`activedefrag`): passes over all partitions, in short steps between turns.
//!
//! Workers do it, not a dedicated thread: allocator pages are per thread, so only their owner can fill gaps.

use crate::base::Counter;
use crate::worker::{Cron, Env};
use std::time::Duration;
use stdx::PartitionId;
use store::DefragCursor;

/// How often fragmentation is checked, and a worker releases its free pages.
const LOOK_PERIOD: Duration = Duration::from_secs(1);
/// Work per step, as [`store::Partition::defragment`] counts it, and the pause after it: about 0.1 ms per ms.
const STEP_BYTES: usize = 512 * 1024;
const STEP_PAUSE: Duration = Duration::from_millis(1);

impl Cron {
    /// Runs a step of the current pass, or checks whether a pass is due.
    pub(crate) fn defragment(&mut self, env: &Env) {
        self.defrag_at = env.now + STEP_PAUSE;
        let Some(mut defrag) = env.shared.defrag.try_lock() else { return };
        let fragmentation = env.shared.platform.fragmentation();
        let Some((id, at)) = defrag.next.take().filter(|_| fragmentation.is_some()) else {
            self.defrag_at = env.now + LOOK_PERIOD;
            fragmentation.into_iter().for_each(|fragmentation| defrag.look(fragmentation));
            drop(defrag);
            env.shared.platform.release_thread_memory();
            return;
        };
        let Some(cell) = env.cells.get(id) else { return };
        let (keys, next) =
            cell.state.try_lock().map_or((0, Some(at)), |mut state| state.store.defragment(at, STEP_BYTES));
        defrag.next = Some(next.map_or((PartitionId(id.0 + 1), DefragCursor::default()), |at| (id, at)));
        env.stat(Counter::Defragmented, keys);
    }
}
