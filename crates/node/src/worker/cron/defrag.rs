//! When keys are moved together (`activedefrag`): in passes over all partitions, of which the workers take short steps between their turns.
//!
//! Workers do it, and no thread of its own, because an allocator gives each thread its own pages: only they can fill the gaps in theirs.

use crate::base::stats::Counter;
use crate::worker::Worker;
use std::time::Duration;
use stdx::PartitionId;
use store::DefragCursor;

/// How often fragmentation is looked at.
const LOOK_PERIOD: Duration = Duration::from_secs(1);
/// Work of one step, as [`store::Partition::defragment`] counts it, and the pause behind it: some 0.1 ms of every millisecond.
const STEP_BYTES: usize = 512 * 1024;
const STEP_PAUSE: Duration = Duration::from_millis(1);

impl Worker {
    /// Takes a step of the pass under way, or looks whether one is due.
    pub(crate) fn defragment(&mut self) {
        self.defrag_at = self.now + STEP_PAUSE;
        let Some(mut defrag) = self.shared.defrag.try_lock() else { return };
        let fragmentation = self.shared.platform.fragmentation();
        let Some((id, at)) = defrag.next.take().filter(|_| fragmentation.is_some()) else {
            self.defrag_at = self.now + LOOK_PERIOD;
            let has_just_ended = defrag.stubborn_bytes > 0 && self.now.since(defrag.ended) <= 2 * LOOK_PERIOD;
            fragmentation.into_iter().for_each(|fragmentation| defrag.look(fragmentation));
            drop(defrag);
            if has_just_ended {
                // Pages of this thread that others have emptied.
                self.shared.platform.purge_memory();
            }
            return;
        };
        let Some(cell) = self.cells.get(id) else {
            defrag.ended = self.now;
            return;
        };
        let (keys, next) =
            cell.state.try_lock().map_or((0, Some(at)), |mut state| state.store.defragment(at, STEP_BYTES));
        defrag.next = Some(next.map_or((PartitionId(id.0 + 1), DefragCursor::default()), |at| (id, at)));
        self.stat(Counter::Defragmented, keys);
    }
}
