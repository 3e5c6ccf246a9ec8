//! Nodes without a log save together, so that their snapshots end with the same cut.
//!
//! The map says which save is in progress and whom it waits for. Below feature level 9 it cannot, so there
//! the nodes that keep snapshots [offer](Cuts::offer_saves) to take part, and join a save that they hear of.

use super::Progress;
use crate::cuts::Cuts;
use crate::cuts::wire::Report;

/// That cut comes so many after the last node has read its partitions. All must know it before it begins.
const NOTICE_CUTS: u64 = 12;
/// The notice doubles with each save that fails, in case a node has learned the cut too late; but only so often.
const NOTICE_DOUBLINGS_MAX: u64 = 4;

impl Progress {
    /// The number of a save that other nodes have begun without this one.
    fn save_of_others(&self) -> Option<u64> {
        let latest = self.peers.values().filter(|it| it.is_saving).filter_map(|it| it.save).max();
        latest.filter(|number| *number > self.own.save.unwrap_or(0))
    }
}

impl Cuts {
    /// Says whether this node takes part in the saves of others. Returns whether they wait for it now.
    pub(crate) fn offer_saves(&self, takes_part: bool) -> bool {
        let mut progress = self.progress.lock();
        progress.own.save = takes_part.then(|| progress.own.save.unwrap_or(0));
        takes_part && progress.save_of_others().is_some()
    }

    /// The number of the save to begin or join, by the offers; `None` if no other node would take part.
    pub(crate) fn offered_save(&self) -> Option<u64> {
        let progress = self.progress.lock();
        let theirs = progress.peers.values().filter_map(|it| it.save).max()?;
        Some(progress.save_of_others().unwrap_or(theirs.max(progress.own.save.unwrap_or(0)) + 1))
    }

    /// Before this node reads its partitions for the save `number`.
    pub(crate) fn begin_common_save(&self, number: u64) {
        let mut progress = self.progress.lock();
        progress.own.save = Some(number);
        (progress.own.copied, progress.own.is_saving, progress.own.wanted) = (0, true, self.present());
        self.choose_marks(&progress);
    }

    /// Once this node has read its partitions: the common cut, if their tails have all records up to it.
    pub(crate) fn reached_common_cut(&self) -> Option<u64> {
        let map = self.node.map();
        let saves = map.saves();
        let mut progress = self.progress.lock();
        if progress.own.copied == 0 {
            progress.own.copied = self.present();
        }
        let own = progress.own;
        if own.wanted > own.copied {
            return (progress.closed() >= own.wanted).then_some(own.wanted);
        }
        let has_read = |it: &Report| it.save == own.save && it.copied > 0;
        let have_all_read = match saves.running() {
            Some(_) => saves.awaited().all(|node| progress.peers.get(&node).is_none_or(has_read)),
            None => progress.reports().filter(|it| it.save.is_some() && it.save <= own.save).all(has_read),
        };
        if have_all_read {
            let last_read =
                progress.reports().filter(|it| has_read(it)).map(|it| it.copied).fold(0, u64::max);
            let cut = last_read + (NOTICE_CUTS << saves.failures().min(NOTICE_DOUBLINGS_MAX));
            progress.own.wanted = cut;
            drop(progress);
            for handle in self.node.partition_locks().iter() {
                let mut state = handle.state.lock();
                let is_late = state.store.cut() > cut;
                state.copying.iter_mut().for_each(|it| (it.last_cut, it.is_outrun) = (Some(cut), is_late));
            }
        }
        None
    }

    /// The save has its data, or has failed.
    pub(crate) fn end_common_save(&self) {
        let mut progress = self.progress.lock();
        (progress.own.is_saving, progress.own.copied) = (false, progress.own.copied.max(1));
        self.choose_marks(&progress);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::testing::node;

    #[test]
    fn the_notice_of_a_cut_does_not_make_it_begin() {
        let (first, second) = (node(1), node(2));
        first.cuts.begin_common_save(1);
        assert_eq!(first.cuts.reached_common_cut(), None);
        let report = first.cuts.progress.lock().own;
        second.cuts.take_report(first.me(), report, second.clock().mono());
        assert_eq!(second.cuts.usage.data.clock.get() + NOTICE_CUTS, report.wanted);
    }
}
