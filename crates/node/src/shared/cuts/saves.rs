//! Nodes without a log save together, so that their snapshots end with the same cut.

use super::Progress;
use crate::shared::Shared;

/// That cut comes so many after the last node has read its partitions. All must know it before it begins.
const NOTICE_CUTS: u64 = 12;

impl Progress {
    /// The number of a save that other nodes have begun without this one.
    fn save_of_others(&self) -> Option<u64> {
        let latest = self.peers.values().filter(|it| it.is_saving).filter_map(|it| it.save).max();
        latest.filter(|number| *number > self.own.save.unwrap_or(0))
    }
}

impl Shared {
    /// Says whether this node takes part in the saves of others. Returns whether they wait for it now.
    pub fn offer_saves(&self, takes_part: bool) -> bool {
        let mut progress = self.cuts.progress.lock();
        progress.own.save = takes_part.then(|| progress.own.save.unwrap_or(0));
        takes_part && progress.save_of_others().is_some()
    }

    /// Begins or joins a save; false if no other node would take part.
    pub fn begin_common_save(&self) -> bool {
        let mut progress = self.cuts.progress.lock();
        let Some(theirs) = progress.peers.values().filter_map(|it| it.save).max() else { return false };
        let next = theirs.max(progress.own.save.unwrap_or(0)) + 1;
        progress.own.save = Some(progress.save_of_others().unwrap_or(next));
        (progress.own.copied, progress.own.is_saving, progress.own.wanted) = (0, true, self.present_cut());
        self.choose_marks(&progress);
        true
    }

    /// Once this node has read its partitions: whether their tails have all records of the common cut, and no more.
    pub fn has_reached_common_cut(&self) -> bool {
        let mut progress = self.cuts.progress.lock();
        if progress.own.copied == 0 {
            progress.own.copied = self.present_cut();
        }
        let own = progress.own;
        if own.wanted > own.copied {
            return progress.closed() >= own.wanted;
        }
        let partners = || progress.reports().filter(|it| it.save.is_some() && it.save <= own.save);
        if partners().all(|it| it.save == own.save && it.copied > 0) {
            let cut = partners().map(|it| it.copied).fold(0, u64::max) + NOTICE_CUTS;
            progress.own.wanted = cut;
            drop(progress);
            for handle in self.partition_locks().iter() {
                handle.state.lock().copying.iter_mut().for_each(|copying| copying.last_cut = Some(cut));
            }
        }
        false
    }

    /// The save has its data, or has failed.
    pub fn end_common_save(&self) {
        let mut progress = self.cuts.progress.lock();
        (progress.own.is_saving, progress.own.copied) = (false, progress.own.copied.max(1));
        self.choose_marks(&progress);
    }
}
